"""The variables of a crontab, each of which applies to the jobs below its line."""

from bisect import bisect_left
from collections.abc import Iterator, Mapping

from leaselib.errors import ConfigurationError

MAX_VARIABLES = 1_000
MAX_TOTAL_LENGTH = 256 * 1024


class Variables:
    """Keeps every assignment with its line number, so that no job needs a copy of the variables."""

    def __init__(self) -> None:
        self._assignments: dict[str, list[tuple[int, str]]] = {}
        self._total_length = 0

    def assign(self, line: int, name: str, value: str) -> None:
        """Set a variable from a line on, or raise ConfigurationError if that exceeds a limit."""
        earlier = self._assignments.get(name)
        growth = len(value) - len(earlier[-1][1]) if earlier else len(name) + len(value)
        is_one_too_many = not earlier and len(self._assignments) == MAX_VARIABLES
        if is_one_too_many or self._total_length + growth > MAX_TOTAL_LENGTH:
            raise ConfigurationError(
                f"A crontab can have at most {MAX_VARIABLES:,} variables, with {MAX_TOTAL_LENGTH:,} characters "
                "together. Move them to a file that the commands read."
            )
        self._assignments.setdefault(name, []).append((line, value))
        self._total_length += growth

    def above(self, line: int) -> Mapping[str, str]:
        """Return the variables that apply to a line."""
        return _VariablesAbove(self._assignments, line)


class _VariablesAbove(Mapping[str, str]):
    def __init__(self, assignments: Mapping[str, list[tuple[int, str]]], line: int) -> None:
        self._assignments = assignments
        self._line = line

    def __getitem__(self, name: str) -> str:
        assignments = self._assignments[name]
        count = bisect_left(assignments, (self._line, ""))
        if count == 0:
            raise KeyError(name)
        return assignments[count - 1][1]

    def __iter__(self) -> Iterator[str]:
        return (name for name in self._assignments if name in self)

    def __len__(self) -> int:
        return sum(1 for _ in self)
