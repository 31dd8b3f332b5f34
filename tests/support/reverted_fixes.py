"""Source edits that bring back serious defects, to show that the stress tests and the simulation detect them."""

from typing import NamedTuple


class Edit(NamedTuple):
    """A text replacement in one file. The path is relative to the leaselib package."""

    path: str
    original: str
    replacement: str


DEFECTS = {
    # A worker exits after its idle timeout without checking for a wake-up that arrived at the same moment.
    "lost wake-up": [
        Edit(
            "_runtime/worker_pool.py",
            "self._idle_workers -= 1\n",
            "self._idle_workers -= 1\n            if timed_out: return False\n",
        ),
    ],
    # Redis indexes a run only when it is released or a second instance asks about it.
    "incomplete lease index": [
        Edit(
            "stores/redis/lua/claim_apply.lua",
            "if run.status == 'running' then index_run(runs_key, field, run) end",
            "",
        ),
        Edit(
            "stores/redis/lua/attempts.lua",
            "  index_run(runs_key, field, run)\n",
            "  if run.released then index_run(runs_key, field, run) end\n",
        ),
    ],
    # An attempt that could not renew its lease is handed over, so it does not count against max_attempts.
    "unlimited hand-overs": [
        Edit(
            "_core/attempts.py",
            'if attempt.abort_reason == "stopping" and not attempt.hung:',
            'if attempt.abort_reason in ("stopping", "unreachable") and not attempt.hung:',
        ),
    ],
}


def replace_once(source: str, original: str, replacement: str) -> str:
    """Return the source with the replacement made. Fail unless the original text occurs exactly once."""
    assert source.count(original) == 1, f"The source no longer contains {original!r} exactly once. Update DEFECTS."
    return source.replace(original, replacement)
