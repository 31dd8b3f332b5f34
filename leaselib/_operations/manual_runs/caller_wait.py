"""How long a caller waits for its run to start."""

from leaselib._util import clock

POLL_INTERVAL_S = 0.1


class CallerWait:
    """A caller's `wait`, which all steps of its request share.

    Attributes:
        total_ms: The length of the wait.
    """

    def __init__(self, total_ms: int) -> None:
        self.total_ms = total_ms
        self.restart()

    def restart(self) -> None:
        self._ends_boot_ms = clock.SYSTEM.boot_ms() + self.total_ms

    def left_ms(self) -> int:
        return max(0, self._ends_boot_ms - clock.SYSTEM.boot_ms())

    def is_over(self) -> bool:
        return self.left_ms() == 0
