"""Actions that a test schedules for specific points inside a handler."""

from collections import Counter
from collections.abc import Callable
from typing import Literal

from leaselib._util.validation import check_int
from leaselib.errors import ConfigurationError

Point = Literal["check", "checkpoint"]


class Triggers:
    """The trigger methods of `Simulation` and `FakeContext`."""

    def __init__(self) -> None:
        self._times_reached: Counter[Point] = Counter()
        self._actions: dict[tuple[Point, int], list[Callable[[], object]]] = {}

    def at_check(self, number: int, action: Callable[[], object]) -> None:
        """Call a function at the start of a later check.

        Each call of `ctx.check`, `sleep`, `confirm`, `finish`, `signal.is_set` or `signal.wait` makes one check.

        Args:
            number: Which check, counted from now. The next one is 1.
            action: A function without arguments.

        Raises:
            ConfigurationError: An argument is invalid.
        """
        self._add_trigger("check", number, action)

    def after_checkpoint(self, number: int, action: Callable[[], object]) -> None:
        """Call a function at the end of a later call of `ctx.checkpoint`.

        Args:
            number: Which call, counted from now. The next one is 1.
            action: A function without arguments.

        Raises:
            ConfigurationError: An argument is invalid.
        """
        self._add_trigger("checkpoint", number, action)

    def _add_trigger(self, point: Point, number: int, action: Callable[[], object]) -> None:
        if not callable(action):
            raise ConfigurationError(
                f"action must be callable, got {action!r:.100}. Pass simulation.kill without calling it, or use a "
                f"lambda, as in lambda: ctx.abort('refused')."
            )
        occurrence = self._times_reached[point] + check_int("number", number, minimum=1)
        self._actions.setdefault((point, occurrence), []).append(action)

    def _awaits_check(self) -> bool:
        return any(point == "check" for point, _ in self._actions)

    def _fire_triggers(self, point: Point) -> None:
        self._times_reached[point] += 1
        for action in self._actions.pop((point, self._times_reached[point]), []):
            action()
