"""A schedule whose calculations can be made to fail."""

from leaselib.schedules import Every, Schedule


class FaultySchedule(Schedule):
    """Due every ten seconds. `fault(method_name)` runs before each calculation."""

    def __init__(self, fault):
        self.fault = fault
        self.interval = Every(10)

    def next_ms(self, after_ms):
        self.fault("next_ms")
        return self.interval.next_ms(after_ms)

    def latest_ms(self, at_ms):
        self.fault("latest_ms")
        return self.interval.latest_ms(at_ms)

    def count_ms(self, first_ms, last_ms, limit):
        self.fault("count_ms")
        return self.interval.count_ms(first_ms, last_ms, limit)

    def local(self, slot_ms):
        self.fault("local")

    def describe(self):
        return "faulty"
