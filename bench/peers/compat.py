"""Measures clusterd through libcpg, with the same agents as corosync (agent_ring.py)."""

from __future__ import annotations

import os
import subprocess
import sys
import time
from pathlib import Path
from typing import Self

from bench.cluster import Cluster
from bench.peers.agent_ring import AgentRing
from bench.peers.processes import kill_all
from bench.place import Place, Trouble
from clusterd import __version__
from tests.harness.processes import DIE_WITH_US, uninterrupted

_PATIENCE = 30.0  # seconds for all agents to join their group


class ClusterdWithClients(AgentRing):
    """A ring of clusterd daemons, each with clusterd-compat and an agent. Enter it in the main thread."""

    name = "clusterd"
    version = __version__

    def __init__(self, place: Place, directory: Path, settings: tuple[str, ...], code: Path | None) -> None:
        """Create the ring. code: a compiled copy to run instead of the sources (packaging/compile/product.py)."""
        super().__init__(place)
        self._cluster = Cluster(directory, settings, len(place.ids), place=place, code=code)
        self._listeners: list[subprocess.Popen[bytes]] = []

    def __enter__(self) -> Self:
        self._cluster.__enter__()
        try:
            directory = Path(self._cluster.lab.directory)
            self._build_agents(directory)
            for node in self.ids:
                self._start_agent(node, directory / f"agent{node}.log")
                self._start_listener(node, directory / f"listener{node}.log")
            give_up = time.monotonic() + _PATIENCE
            for node in self.ids:
                while lacking := self._agent_lacks(node):
                    if time.monotonic() > give_up:
                        raise Trouble(f"the agents are not complete after {_PATIENCE:g} s: {lacking}")
                    time.sleep(0.05)
        except BaseException:
            self.__exit__()
            raise
        return self

    def __exit__(self, *_: object) -> None:
        with uninterrupted():
            kill_all([*self._listeners, *(agent.process for agent in self._agents.values())])
            self._cluster.__exit__(None, None, None)

    def _start_listener(self, node: int, log: Path) -> None:
        """Start clusterd-compat in the agent's namespaces, because both need the same /dev/shm."""
        program = [sys.executable, "-m", "clusterd.compat.listener", "corosync"]
        command = [*DIE_WITH_US, *self._enter(node), *program, "--socket", self._cluster.lab.socket(node)]
        environment = {**os.environ, "PYTHONPATH": self._cluster.code_path, "PYTHONSAFEPATH": "1"}
        with log.open("ab") as file:
            self._listeners.append(
                subprocess.Popen(command, stdin=subprocess.DEVNULL, stdout=file, stderr=file, env=environment)
            )

    def processes(self, node: int) -> list[int]:
        return [self._cluster.pid(node)]
