"""Starts and ends the faults of the arbiter and of its connections. tests/sim/fault_plan.py draws them."""

from __future__ import annotations

from tests.sim.arbiter.machine import ArbiterMachine
from tests.sim.arbiter.streams import Path
from tests.sim.fault_plan import Fault


class ArbiterFaults:
    """The faults whose kinds begin with `device-`."""

    def __init__(self, arbiter: ArbiterMachine) -> None:
        self._arbiter = arbiter

    def start(self, fault: Fault) -> None:
        arbiter = self._arbiter
        match fault.kind:
            case "device-cut" | "device-one-way":
                for path in self._paths(fault):
                    path.cut += 1
            case "device-slow":
                for path in self._paths(fault):
                    path.extra += fault.amount
            case "device-down":
                arbiter.kill()
            case "device-power":
                arbiter.kill(power=True)
            case "device-lost":
                arbiter.kill()
                arbiter.lose_records()
            case "device-pause":
                arbiter.pause()
            case "device-disk":
                arbiter.full, arbiter.broken, arbiter.hung = (fault.amount == way for way in range(3))
            case _:
                raise AssertionError(fault.kind)

    def end(self, fault: Fault) -> None:
        arbiter = self._arbiter
        match fault.kind:
            case "device-cut" | "device-one-way":
                for path in self._paths(fault):
                    path.cut = max(0, path.cut - 1)
            case "device-slow":
                for path in self._paths(fault):
                    path.extra = max(0.0, path.extra - fault.amount)
            case "device-down" | "device-power" | "device-lost":
                arbiter.start()
            case "device-pause":
                arbiter.resume()
            case "device-disk":
                arbiter.repair_disk()

    def count(self, fault: Fault) -> int:
        """Return the number of effects so far that are specific to this fault."""
        did = self._arbiter.did
        match fault.kind:
            case "device-cut" | "device-one-way":
                return sum(path.lost for path in self._paths(fault))
            case "device-slow":
                return sum(path.delayed for path in self._paths(fault))
            case "device-lost":
                return did["lost records"]
            case "device-pause":
                return did["paused"]
            case "device-disk":
                return did["refused"] + did["held"]
        return did["killed"]

    def _paths(self, fault: Fault) -> list[Path]:
        """Return the affected paths. Only `device-one-way` affects a single direction, to the arbiter or back."""
        up = [self._arbiter.to_arbiter[node] for node in fault.where]
        down = [self._arbiter.to_node[node] for node in fault.where]
        if fault.kind == "device-one-way":
            return down if fault.amount else up
        return up + down
