"""Switches this host's cluster stack, in step with all other nodes.

Resources keep running meanwhile, but nothing manages them: Pacemaker is in maintenance mode, and the resource managers
of Proxmox VE are stopped. lockstep.py explains why two clusters are never quorate over the same resources.

Every step can be repeated. After a killed command, a new one can therefore continue or reverse the switch.
"""

from __future__ import annotations

from abc import ABC, abstractmethod
from collections.abc import Iterator
from typing import ClassVar

from clusterd.admin.importing.lockstep import Lockstep, Stack, Stage
from transport.ids import NodeId


class Changeover(ABC):
    """Defines the order of the steps that switch the cluster stack. Subclasses implement the steps."""

    target: ClassVar[Stack]

    def __init__(self, lockstep: Lockstep) -> None:
        self.lockstep = lockstep

    def run(self) -> Iterator[list[NodeId]]:
        """Run all steps on a host that has passed its checks. While waiting for other nodes, yield their ids.

        Raises ClientError and OSError.
        """
        if not self.is_cleared():
            yield from self._complete(Stage.READY)
            self.compare()
            if not self.has_stayed():
                yield from self._switch()
            self.clear()
        self.lockstep.stage = Stage.STOPPED  # nodes that continue later need this report
        self.start_stack()
        while missing := self.find_missing(quorate=True):
            yield missing
        self.start_managers()
        while missing := self.lockstep.unfinished() or self.find_missing(quorate=False):
            yield missing
        while not self.resume_management():
            yield []
        self.finish()

    def has_stayed(self) -> bool:
        """Return True if this host is still a part of a running cluster of the target stack, and need not switch."""
        return False

    def _switch(self) -> Iterator[list[NodeId]]:
        self.begin()  # from here on, this host has been changed
        self.release_resources()
        yield from self._complete(Stage.RELEASED)
        self.stop_managers()
        yield from self._complete(Stage.UNMANAGED)
        self.stop_stacks()
        self.describe()
        yield from self._complete(Stage.STOPPED)
        self.prepare()

    def _complete(self, stage: Stage) -> Iterator[list[NodeId]]:
        """Report that this node has completed a stage, and wait until all other nodes have completed it too."""
        self.lockstep.stage = stage
        while behind := self.lockstep.behind(stage):
            yield behind

    @abstractmethod
    def is_cleared(self) -> bool:
        """Return True if this host may start the target stack, because an earlier run has called `clear`."""

    @abstractmethod
    def describe(self) -> None:
        """Collect the data about this host that the other nodes need. It is sent to them in Report.facts."""

    @abstractmethod
    def compare(self) -> None:
        """Compare the reports of all nodes. This is the last check before the host is changed.

        Raises ClientError. If the check fails on one node, it fails on all of them.
        """

    @abstractmethod
    def begin(self) -> None:
        """Record that this host is switching to the target stack. Revoke any permission to start the other stack."""

    @abstractmethod
    def release_resources(self) -> None:
        """Make sure that the resources keep running without the programs that manage them."""

    @abstractmethod
    def stop_managers(self) -> None:
        """Stop the last programs that manage resources."""

    @abstractmethod
    def stop_stacks(self) -> None:
        """Stop whichever cluster stack is running on this host, and prevent the old stack from starting at boot."""

    @abstractmethod
    def prepare(self) -> None:
        """Write the files for the new stack."""

    @abstractmethod
    def clear(self) -> None:
        """Record that this host may start the new stack."""

    @abstractmethod
    def start_stack(self) -> None:
        """Start the new stack. Do nothing if it is running."""

    @abstractmethod
    def find_missing(self, quorate: bool) -> list[NodeId]:
        """Return the nodes that this node is still waiting for after starting the new stack.

        quorate: if True, wait only until this node is quorate. If False, wait for all nodes.
        """

    @abstractmethod
    def start_managers(self) -> None:
        """Start the programs that manage resources."""

    @abstractmethod
    def resume_management(self) -> bool:
        """Let the resource managers take control again. Return False if they have not found all resources yet."""

    @abstractmethod
    def finish(self) -> None:
        """Carry out the final steps of the changeover on this host. No other node waits for them."""
