"""Gives each daemon its own disk and network namespace, with one switch per link between them. Needs root.

nft rules drop incoming packets or limit their rate; the state directory is a small tmpfs. All names contain the id of
this process, so that the next run can remove what a killed run left behind.
"""

from __future__ import annotations

import contextlib
import shutil
import subprocess
from collections import defaultdict
from pathlib import Path
from typing import Any

from clusterd.lab.layout import Lab
from tests.harness import networks
from tests.harness.networks import Wires, address
from tests.torture.plan import KINDS, Step
from tests.torture.testbed import Testbed

PREFIX = "clusterd-torture"
DISK = "192m"  # enough for the quarantined data of an hour
TOOLS = networks.TOOLS | {"mount": "mount", "umount": "mount"}


class NamespaceTestbed(Testbed):
    """Nodes 1..n, each in a network namespace with address 10.77.LINK.NODE, and a switch for each link.

    Needs root, ip and nft.
    """

    kind = "network namespaces, a virtual switch per link, nft rules, state on tmpfs"
    can = frozenset(KINDS)

    def _lab(self, shape: dict[str, Any]) -> Lab:
        remove_stale()
        self._wires: Wires | None = None
        self._mounts: list[Path] = []
        self._active_rules: dict[int, str] = {}  # node -> its active rules
        return _NamespaceLab("torture", str(self.directory), shape)

    def build(self) -> None:
        """Create namespaces, switches, cables and disks. Raises CalledProcessError."""
        self._wires = Wires(PREFIX, self.ids, self.lab.links)
        for node in self.ids:
            state = Path(self.lab.node_dir(node)) / "state"
            subprocess.run(["mount", "-t", "tmpfs", "-o", f"size={DISK},mode=700", "none", state], check=True)
            self._mounts.append(state)

    @property
    def wires(self) -> Wires:
        assert self._wires is not None, "not built"
        return self._wires

    def _wrap(self, node: int) -> list[str]:
        return self.wires.command(node)

    def _obstruct_now(self) -> None:
        for node in self.ids:
            rules = self._rules(node)
            if self._active_rules.get(node, "") != rules:
                self.wires.obstruct(node, rules)
                self._active_rules[node] = rules

    def _rules(self, node: int) -> str:
        """Return the nft rules for packets arriving at a node, one for each link of each fault."""
        rules = []
        for step in self.obstacles:
            sources: dict[int, list[str]] = defaultdict(list)
            for source, to, link in sorted(step.ways):
                if to == node:
                    sources[link].append(self.lab.addresses(source)[link])
            for link, addresses in sorted(sources.items()):
                rules.append(f'iifname "eth{link}" ip saddr {{ {", ".join(addresses)} }} {_dropped(step)}')
        return "; ".join(rules)

    def fill(self, node: int) -> None:
        with contextlib.suppress(OSError), self._ballast(node).open("wb", buffering=0) as file:
            for size in (1 << 16, 1 << 12):
                with contextlib.suppress(OSError):
                    while True:
                        file.write(b"\0" * size)

    def free(self, node: int) -> None:
        self._ballast(node).unlink(missing_ok=True)

    def _ballast(self, node: int) -> Path:
        return Path(self.lab.node_dir(node)) / "state" / "ballast"

    def _undo(self, keep_state: bool) -> None:
        for state in self._mounts:
            if keep_state:
                ignored = shutil.ignore_patterns("ballast")
                shutil.copytree(state, state.with_name("state.kept"), ignore=ignored, dirs_exist_ok=True)
            subprocess.run(["umount", "-l", state], check=False)
        if self._wires is not None:
            self._wires.close()


def _dropped(step: Step) -> str:
    """Return the end of a rule, which selects the datagrams to drop."""
    match step.kind:
        case "loss":
            return f"numgen random mod 100 < {step.amount} drop"
        case "limit":
            return f"limit rate over {step.amount} kbytes/second burst 32 kbytes drop"
    return "drop"


class _NamespaceLab(Lab):
    def addresses(self, ident: int) -> list[str]:
        return [address(link, ident) for link in range(self.links)]


def remove_stale() -> None:
    """Remove namespaces and disks of killed runs. Their names contain the id of a process that no longer exists."""
    networks.remove_stale(PREFIX)
    for line in Path("/proc/mounts").read_text().splitlines():
        mount = line.split()[1]
        if mount.startswith(f"/var/tmp/{PREFIX}-") and networks.left_behind(PREFIX, mount.split("/")[3]):
            subprocess.run(["umount", "-l", mount], check=False, capture_output=True)


def why_no_namespaces() -> str:
    """Return the reason why the nodes cannot have networks of their own, "" if they can."""
    return networks.why_not(PREFIX, TOOLS)


def create_testbed(directory: Path, nodes: int, links: int, settings: list[str], reason: str) -> Testbed:
    """Return the best testbed for this user, with no daemons running.

    reason: the result of `why_no_namespaces`.
    """
    if reason:
        testbed = Testbed(directory, nodes, links, settings)
        testbed.kind += f" ({reason})"
        return testbed
    testbed = NamespaceTestbed(directory, nodes, links, settings)
    try:
        testbed.build()
    except BaseException:
        testbed.close(keep_state=False)
        raise
    return testbed
