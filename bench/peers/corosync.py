"""Adapts corosync to the interface that the suites use (bench/subjects.py).

It runs Debian's daemon, encrypted, with its default timeouts. Each node has its own network, /run and /dev/shm
(agent_ring.py), so three daemons on one machine can communicate only over their links.
"""

from __future__ import annotations

import os
import shutil
import signal
import subprocess
import time
from pathlib import Path
from typing import Self

from bench import place as places
from bench.peers import compiled
from bench.peers.agent_ring import AgentRing
from bench.peers.processes import kill_all, last_words
from bench.place import Place, Trouble, why_not_wired
from tests.harness.processes import DIE_WITH_US, uninterrupted

_HEADERS = ("/usr/include/corosync/cpg.h", "/usr/include/corosync/quorum.h")
_PATIENCE = 60.0  # seconds for a cluster to form: with default timeouts a returning node may need ten


def configuration(place: Place, directory: Path) -> str:
    """Return corosync.conf, identical for all nodes except for the directory."""
    nodes = []
    for node in place.ids:
        addresses = [f"ring{link}_addr: {place.address(link, node)}" for link in range(place.links)]
        nodes.append("\n    ".join(["  node {", f"nodeid: {node}", f"name: n{node}", *addresses]) + "\n  }")
    return f"""totem {{
  version: 2
  cluster_name: bench
  transport: knet
  crypto_cipher: aes256
  crypto_hash: sha256
  keyfile: {directory.parent}/authkey
}}
nodelist {{
{chr(10).join(nodes)}
}}
quorum {{
  provider: corosync_votequorum
}}
system {{
  state_dir: {directory}
}}
resources {{
  watchdog_device: off
}}
logging {{
  to_stderr: yes
  to_syslog: no
}}
"""


def all_links_up(told: str, others: int, links: int) -> bool:
    """Return True if `corosync-cfgtool -n` reports every link to every other node as connected."""
    found = [line for line in told.splitlines() if line.lstrip().startswith("LINK:")]
    return len(found) == others * links and all(" enabled connected " in line for line in found)


class Corosync(AgentRing):
    """A ring of corosync daemons; see bench.subjects.Ring. It ends with the thread that has entered it."""

    name = "corosync"

    def __init__(self, place: Place, directory: Path, agents: bool = True) -> None:
        """Create the ring.

        agents: ignored. The agents always run, because they hold the namespaces; they sleep while idle.
        """
        super().__init__(place)
        self.version = version()
        self._parent = directory
        self._directory: Path
        self._daemons: dict[int, subprocess.Popen[bytes]] = {}
        self._ending: set[int] = set()

    @staticmethod
    def missing() -> str:
        if reason := why_not_wired():
            return f"corosync needs a network for each node: {reason}"
        if shutil.which("corosync") is None or not all(map(os.path.exists, _HEADERS)):
            return "corosync or its headers are not installed: run make bench-peers"
        return compiled.missing()

    def __enter__(self) -> Self:
        self._directory = places.directory(self._parent)
        try:
            if self._directory.resolve().is_relative_to("/run") or self._directory.resolve().is_relative_to("/dev/shm"):
                raise Trouble(f"corosync cannot be measured with its files in {self._parent}: choose another --dir")
            self._build_agents(self._directory)
            (self._directory / "authkey").write_bytes(os.urandom(256))
            for node in self.ids:
                home = self._home(node)
                home.mkdir()
                (home / "corosync.conf").write_text(configuration(self.place, home), encoding="utf-8")
                self._start_agent(node, home / "log")
            for node in self.ids:
                self._start(node)
            self.whole()
        except BaseException:
            self.__exit__()
            raise
        return self

    def __exit__(self, *_: object) -> None:
        with uninterrupted():
            kill_all([*self._daemons.values(), *(agent.process for agent in self._agents.values())])
            shutil.rmtree(self._directory, ignore_errors=True)

    def _home(self, node: int) -> Path:
        return self._directory / f"n{node}"

    def _start(self, node: int) -> None:
        home = self._home(node)
        command = [*DIE_WITH_US, *self._enter(node), "corosync", "-f", "-c", str(home / "corosync.conf")]
        with (home / "log").open("ab") as log:
            self._daemons[node] = subprocess.Popen(
                command, stdin=subprocess.DEVNULL, stdout=log, stderr=log, start_new_session=True
            )

    # -- faults ----------------------------------------------------------------------------------------------

    def processes(self, node: int) -> list[int]:
        return [self._daemons[node].pid]

    def kill(self, node: int) -> None:
        self._ending.add(node)
        self._daemons[node].kill()

    def pause(self, node: int) -> None:
        self._daemons[node].send_signal(signal.SIGSTOP)

    def resume(self, node: int) -> None:
        self._daemons[node].send_signal(signal.SIGCONT)

    def leave(self, node: int) -> None:
        self._ending.add(node)
        self._daemons[node].terminate()

    def cut_off(self, node: int) -> None:
        self.place.cut([(node, other) for other in self.ids if other != node], range(self.place.links))

    def mend(self, node: int) -> None:
        self.place.heal()
        self.resume(node)
        if node in self._ending:
            self._ending.remove(node)
            self._daemons[node].wait()
            self._start(node)

    def revive(self, node: int) -> None:
        self.mend(node)
        self.whole()

    def whole(self) -> None:
        give_up = time.monotonic() + _PATIENCE
        for node in self.ids:
            while lacking := self._lacks(node):
                if self._daemons[node].poll() is not None:
                    words = last_words(self._home(node) / "log")
                    raise Trouble(f"corosync at node {node} has ended; end of its log:\n{words}")
                if time.monotonic() > give_up:
                    raise Trouble(f"no complete corosync cluster after {_PATIENCE:g} s: {lacking}")
                time.sleep(0.05)

    def _lacks(self, node: int) -> str:
        if lacking := self._agent_lacks(node):
            return lacking
        command = [*self._enter(node), "corosync-cfgtool", "-n"]
        told = subprocess.run(command, capture_output=True, text=True, check=False).stdout
        return "" if all_links_up(told, len(self.ids) - 1, self.place.links) else f"links of node {node}:\n{told}"


def version() -> str:
    """Return the version reported by the daemon, or ""."""
    try:
        told = subprocess.run(["corosync", "-v"], capture_output=True, text=True, check=False).stdout
    except FileNotFoundError:
        return ""
    return told.partition("version '")[2].partition("'")[0]
