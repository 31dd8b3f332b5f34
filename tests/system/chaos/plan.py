"""Derive the faults of a chaos test from a seed."""

import random
from dataclasses import dataclass
from typing import Literal

MEMBERS = 4
FIRST_FAULT_S = 2.0
"""The time that jobs get to start before the first fault."""
DirectionName = Literal["requests", "responses", "both"]

PROCESS_FAULTS = ("kill", "kill-during-manual-run", "freeze", "terminate")
NETWORK_FAULTS = ("cut", "delay", "blackhole", "drop-responses", "cut-midway")
SERVER_FAULTS = ("server-kill", "server-freeze")
STORE_FAULTS = (*SERVER_FAULTS, "migration", "failover", "file-lock")
WEIGHTS = {
    "kill": 5,
    "kill-during-manual-run": 2,
    "freeze": 6,
    "terminate": 3,
    "cut": 3,
    "delay": 2,
    "blackhole": 5,
    "drop-responses": 4,
    "cut-midway": 2,
    "clock": 3,
    "server-kill": 2,
    "server-freeze": 2,
    "migration": 6,
    "failover": 3,
    "file-lock": 5,
}
STORE_TARGET = -1
"""The target of a fault that affects the store instead of one instance."""


@dataclass(frozen=True)
class Fault:
    """One fault.

    Attributes:
        at_s: Seconds from the start of the test.
        target: The number of an instance, or STORE_TARGET.
        seconds: The time until the fault is undone, for example by restarting a killed process.
        amount: Seconds for `clock` and `delay`, delivered bytes for `cut-midway`, and a count for `drop-responses`.
            For `blackhole`, 1 resets the connections at the end and 0 delivers the held data.
    """

    at_s: float
    kind: str
    target: int
    seconds: float
    amount: float = 0.0
    direction: DirectionName = "both"

    def __str__(self) -> str:
        target = "" if self.target == STORE_TARGET else f" of instance {self.target}"
        return f"{self.at_s:7.2f} s {self.kind}{target} for {self.seconds:.2f} s, {self.direction}, {self.amount:g}"


def fault_kinds(store: str) -> list[str]:
    if store == "sqlite":
        return [*PROCESS_FAULTS, "file-lock", "clock"]
    if store == "sentinel":
        return [*PROCESS_FAULTS, "failover", "clock"]
    if store == "cluster":
        return [*PROCESS_FAULTS, *NETWORK_FAULTS, *SERVER_FAULTS, "migration", "clock"]
    if store == "cluster-with-replica":
        return [*PROCESS_FAULTS, *NETWORK_FAULTS, "failover", "clock"]
    return [*PROCESS_FAULTS, *NETWORK_FAULTS, *SERVER_FAULTS, "clock"]


def make_faults(seed: int, store: str, seconds: float) -> list[Fault]:
    """Return faults, in order, that end within the first two thirds of `seconds`."""
    rng = random.Random(f"{store} {seed}")
    kinds = fault_kinds(store)
    weights = [WEIGHTS[kind] for kind in kinds]
    busy_until: dict[tuple[int, str], float] = {}
    faults: list[Fault] = []
    at_s = FIRST_FAULT_S
    end_s = seconds * 2 / 3
    while at_s < end_s - 0.2:
        kind = rng.choices(kinds, weights)[0]
        fault = _make_fault(rng, kind, at_s, end_s)
        key = (fault.target, _group(kind))
        if busy_until.get(key, 0.0) > at_s:  # A target has one fault of each group at a time.
            at_s += 0.05
            continue
        busy_until[key] = at_s + fault.seconds + 0.3
        faults.append(fault)
        at_s += rng.uniform(0.05, 1.1)
    return faults


def _group(kind: str) -> str:
    if kind in PROCESS_FAULTS:
        return "process"
    return "network" if kind in NETWORK_FAULTS else "other"


def _make_fault(rng: random.Random, kind: str, at_s: float, end_s: float) -> Fault:
    target = STORE_TARGET if kind in STORE_FAULTS else rng.randrange(MEMBERS)
    # Shorter than the lease of 1 s, or longer.
    seconds = rng.uniform(0.1, 0.8) if rng.random() < 0.5 else rng.uniform(1.1, 3.0)
    direction: DirectionName = rng.choice(("requests", "responses", "both"))
    amount = {
        "delay": rng.uniform(0.02, 0.4),
        "cut-midway": float(rng.randrange(0, 900)),
        "drop-responses": float(rng.randrange(1, 5)),
        "blackhole": float(rng.randrange(2)),
        "clock": rng.choice((-1, 1)) * 3600 ** rng.random(),
    }.get(kind, 0.0)
    if kind in ("clock", "drop-responses", "cut-midway"):
        seconds = 0.3
    return Fault(
        at_s=at_s,
        kind=kind,
        target=target,
        seconds=min(seconds, max(0.1, end_s - at_s)),
        amount=amount,
        direction=direction,
    )
