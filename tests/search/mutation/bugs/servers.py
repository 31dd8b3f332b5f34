"""Deliberate bugs in the Lua and SQL code, which mutmut cannot mutate."""

from tests.search.mutation.detectors import FailingTest, LeaseRules, SeededCoreOnStore, Stress
from tests.search.mutation.table import bug, edit, edit_source

edit(
    "lua_heartbeat_ignores_the_token",
    "lua",
    "run.token ~= token or not is_held(run)",
    "not is_held(run)",
    LeaseRules("redis"),
)
edit(
    "lua_takes_over_a_live_lease",
    "lua",
    "if is_live(run) then return 'running', run end",
    "",
    LeaseRules("redis"),
)
edit(
    "lua_allows_one_attempt_too_many",
    "lua",
    ">= request.max_attempts",
    "> request.max_attempts",
    LeaseRules("redis"),
)
edit(
    "lua_takeover_ignores_another_live_run",
    "lua",
    "if live_run then return 'overlap', live_run end",
    "",
    LeaseRules("redis"),
)
edit(
    "lua_resent_claim_renews_a_released_lease",
    "lua",
    "if run.released then return 'running', run end",
    "",
    LeaseRules("redis"),
)
edit(
    "lua_ignores_overlaps",
    "lua",
    "find_blocking_run(snapshot.running, request)",
    "nil",
    LeaseRules("redis"),
)
edit(
    "lua_new_run_supersedes_newer_runs",
    "lua",
    "dead_run.slot < started.slot",
    "dead_run.slot > started.slot",
    LeaseRules("redis"),
)
edit(
    "lua_shortened_lease_stays_late_in_the_index",
    "lua",
    "index_run(runs_key, field, run)\n  end\n  call('HSET', runs_key, field, text)",
    "if not is_shortened then index_run(runs_key, field, run) end\n  end\n  call('HSET', runs_key, field, text)",
    LeaseRules("redis"),
)
edit(
    "lua_ignores_the_version_of_a_stored_job",
    "lua",
    "if request.version ~= metadata.version then return 'rescheduled' end",
    "",
    FailingTest("contract/test_job_record.py", "redis"),
)
edit(
    "lua_one_off_supersedes_a_dead_run",
    "lua",
    "(request.reason == 'manual' or request.is_one_off)",
    "(request.reason == 'manual')",
    FailingTest("contract/test_job_record.py::test_one_off_waits_until_every_other_run_has_ended", "redis"),
)
edit(
    "lua_replaces_an_overlap_skip",
    "lua",
    " or skip.reason == 'overlap' then return end",
    " then return end",
    FailingTest(
        "contract/test_job_metadata.py::test_second_refusal_of_a_slot_replaces_any_reason_but_overlap", "redis"
    ),
)
edit(
    "lua_trims_the_last_success",
    "lua",
    " and field ~= last_success",
    "",
    FailingTest("contract/test_job_record.py::test_last_success_outlives_later_failures_and_reruns", "redis"),
)
edit(
    "sql_renews_and_finishes_a_released_run",
    "sql",
    "r.token = p_token AND r.status = 'running' AND NOT r.released",
    "r.token = p_token AND r.status = 'running'",
    LeaseRules("postgres"),
)
edit(
    "sql_takeover_ignores_another_live_run",
    "sql",
    "WHEN request.skip_overlap AND (snapshot.live_run).slot_ms IS NOT NULL THEN 'overlap'",
    "",
    LeaseRules("postgres"),
)
edit(
    "sql_resent_claim_renews_a_released_lease",
    "sql",
    "CASE WHEN run.released THEN 'running' ELSE 'renew' END",
    "'renew'",
    LeaseRules("postgres"),
)
edit(
    "sql_ignores_the_token",
    "sql",
    "r.token = p_token",
    "true",
    LeaseRules("postgres"),
)
edit(
    "sql_new_run_supersedes_newer_runs",
    "sql",
    "dead_slot_ms < request.slot_ms",
    "dead_slot_ms > request.slot_ms",
    LeaseRules("postgres"),
)
edit(
    "sql_counts_a_resent_release_twice",
    "sql",
    "ELSIF v_run.released THEN",
    "ELSIF v_run.status <> 'running' THEN",
    LeaseRules("postgres"),
)
edit(
    "sql_counts_hand_overs_as_attempts",
    "sql",
    "run.attempt - run.handovers >=",
    "run.attempt >=",
    LeaseRules("postgres"),
)
edit(
    "sql_ignores_the_version",
    "sql",
    "WHEN request.version IS DISTINCT FROM p_metadata ->> 'version' THEN 'rescheduled'",
    "",
    FailingTest("contract/test_job_record.py", "postgres"),
)
edit(
    "sql_accepts_late_claims",
    "sql",
    "c_late_tolerance_ms THEN 'late'",
    "c_late_tolerance_ms THEN 'start_run'",
    LeaseRules("postgres", file="test_11_late_claims.py"),
)


@bug(Stress("L2", "restarts", "redis"), SeededCoreOnStore("L2", "redis"))
def lua_lease_index_is_incomplete(patch):
    """Index a run only when it is released."""
    edit_source(patch, "lua", "if run.status == 'running' then index_run(runs_key, field, run) end", "")
    edit_source(
        patch,
        "lua",
        "  index_run(runs_key, field, run)\n",
        "  if run.released then index_run(runs_key, field, run) end\n",
    )
