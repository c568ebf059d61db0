"""Creates networks on one machine, as root: single namespaces, or wired nodes with a switch for each link.

Namespaces are named PREFIX-PID-TURN-NUMBER, so that those of a killed run can be recognized and removed. The switches
are in a namespace too, so the machine's own network does not change.
"""

from __future__ import annotations

import ctypes
import itertools
import json
import os
import shutil
import subprocess
import sys
from collections.abc import Iterable, Iterator, Mapping, Sequence
from contextlib import contextmanager
from pathlib import Path
from typing import Any, Self

from tests.harness.processes import ROOT, uninterrupted

PREFIX = "clusterd-test"
TOOLS = {"ip": "iproute2", "nft": "nftables"}
"""Required programs, with their Debian packages."""
MTU = 1500  # bytes, of a new interface
_turns = itertools.count()  # a process may create several


def ip(*words: str) -> None:
    run(["ip", *words])


@contextmanager
def namespaces(count: int) -> Iterator[list[str]]:
    """Yield the names of this many new namespaces, whose loopback interfaces are up."""
    turn = next(_turns)
    names = [f"{PREFIX}-{os.getpid()}-{turn}-{number}" for number in range(count)]
    try:
        for name in names:
            _add(name)
        yield names
    finally:
        for name in names:
            _delete(name)


def connect(spaces: Sequence[str], interface: str, addresses: Sequence[str], mtu: int = MTU) -> None:
    """Connect two namespaces with a cable. Each end has this interface name, and an address with its prefix length."""
    end = [interface, "mtu", str(mtu), "netns"]
    ip("link", "add", *end, spaces[0], "type", "veth", "peer", "name", *end, spaces[1])
    for space, own in zip(spaces, addresses, strict=True):
        _ip(space, [f"addr add {own} dev {interface}{' nodad' if ':' in own else ''}", f"link set {interface} up"])


@contextmanager
def enter_namespace(name: str) -> Iterator[None]:
    """Move this thread to a namespace. The sockets, threads and processes that it creates meanwhile stay there."""
    with Path("/proc/thread-self/ns/net").open() as outer, Path("/run/netns", name).open() as inner:
        _set_namespace(inner.fileno())
        try:
            yield
        finally:
            _set_namespace(outer.fileno())


def _set_namespace(descriptor: int) -> None:
    if ctypes.CDLL(None, use_errno=True).setns(descriptor, 0) != 0:  # Python has os.setns only since 3.12
        raise OSError(ctypes.get_errno(), "setns")


def run_inside(name: str, *command: str, **how: Any) -> subprocess.CompletedProcess[str]:
    """Run a command in a namespace and wait until it ends. It must succeed."""
    words = ["ip", "netns", "exec", name, *command]
    done = subprocess.run(words, capture_output=True, text=True, timeout=60, cwd=ROOT, check=False, **how)
    assert done.returncode == 0, (command, done.stdout, done.stderr)
    return done


def clusterctl_inside(name: str, *words: str) -> str:
    return run_inside(name, sys.executable, "-m", "clusterd.cli.main", *words).stdout


def address(link: int, node: int, ipv6: bool = False) -> str:
    """Return the address of a wired node. Instances can use the same addresses because they are isolated."""
    return f"fd77:{link}::{node}" if ipv6 else f"10.77.{link}.{node}"


class Wires:
    """Nodes with a namespace each, and with an interface `eth{link}` for each link. The switches are in namespace 0."""

    def __init__(
        self,
        prefix: str,
        ids: Iterable[int],
        links: int,
        ipv6: bool = False,
        mtus: Mapping[tuple[int, int], int] | None = None,
    ) -> None:
        """Create everything. Raises CalledProcessError, after removing what has been created.

        mtus: (link, node) -> the MTU of that interface, if it is not the default. The switches pass the largest one.
        """
        self.ids = list(ids)
        self.links = links
        self._ipv6, self._mtus = ipv6, mtus or {}
        self._switch_mtu = max([MTU, *self._mtus.values()])
        self._prefix = f"{prefix}-{os.getpid()}-{next(_turns)}"
        self._spaces: list[str] = []
        try:
            bridges = [f"link add br{link} up mtu {self._switch_mtu} type bridge" for link in range(links)]
            _ip(self._add_space(0), bridges)
            for node in self.ids:
                self.plug_in(node)
        except BaseException:
            self.close()
            raise

    def __enter__(self) -> Self:
        return self

    def __exit__(self, *_: object) -> None:
        self.close()

    def plug_in(self, node: int, clone_of: int | None = None) -> None:
        """Create a node and connect it to every switch. clone_of: the node whose IP and MAC addresses it gets."""
        space, ports, ends, like = self._add_space(node), [], [], clone_of or node
        for link in range(self.links):
            port, end = f"p{link}n{node}", f"eth{link}"
            peer = f"name {end} address 02:77:00:00:{link:02x}:{like:02x} mtu {self._mtus.get((link, like), MTU)}"
            ports.append(f"link add {port} mtu {self._switch_mtu} type veth peer {peer} netns {space}")
            ports.append(f"link set {port} master br{link} up")
            if clone_of:  # otherwise, the timing of the pings decides whether one of the two gets any packets
                ports.append(f"link set br{link} type bridge ageing_time 0")
            network = f"/64 dev {end} nodad" if self._ipv6 else f"/24 dev {end}"
            ends += [f"addr add {address(link, like, self._ipv6)}{network}", f"link set {end} up"]
        _ip(self.space(0), ports)
        _ip(space, ends)

    def _add_space(self, number: int) -> str:
        self._spaces.append(name := self.space(number))
        _add(name)
        return name

    def space(self, node: int) -> str:
        """Return the name of the node's namespace."""
        return f"{self._prefix}-{node}"

    def command(self, node: int) -> list[str]:
        """Return a command prefix that runs a program in the node's network. The pid does not change."""
        return ["ip", "netns", "exec", self.space(node)]

    def obstruct(self, node: int, rules: str) -> None:
        """Replace the rules for packets that arrive at a node, in nft syntax; "" for none."""
        text = "add table inet obstacles\ndelete table inet obstacles\n"
        if rules:
            text += f"table inet obstacles {{ chain coming {{ type filter hook input priority 0; {rules}; }}; }}\n"
        run([*self.command(node), "nft", "-f", "-"], text)

    def set_mtu(self, link: int, mtu: int) -> None:
        """Silently drop longer packets in the switch of a link. The nodes' own interfaces stay unchanged.

        The kernel can pass on several segments as one large packet (GSO), whose length no virtual interface checks.
        Therefore, while the MTU is reduced, packets are segmented before they reach the interface.
        """
        _ip(self.space(0), [f"link set p{link}n{node} mtu {mtu}" for node in self.ids])
        segments = 1 if mtu < MTU else 65535
        for node in self.ids:
            _ip(self.space(node), [f"link set eth{link} gso_max_segs {segments}"])

    def count(self) -> None:
        """Start counting what each node sends. The queue that counts knows the number of segments in a large packet."""
        for node in self.ids:
            for link in range(self.links):
                run([*self.command(node), "tc", "qdisc", "replace", "dev", f"eth{link}", "root", "pfifo"])

    def sent(self, node: int) -> tuple[int, int]:
        """Return the packets and bytes, with Ethernet headers, that a node sent since `count` was called."""
        told = subprocess.run([*self.command(node), "tc", "-s", "-j", "qdisc"], check=True, capture_output=True)
        rows = [row for row in json.loads(told.stdout) if row["kind"] == "pfifo"]
        return sum(row["packets"] for row in rows), sum(row["bytes"] for row in rows)

    def close(self) -> None:
        """Remove all namespaces. A process that still runs in one keeps its network until it ends."""
        with uninterrupted():
            while self._spaces:
                _delete(self._spaces.pop())


def _add(name: str) -> None:
    ip("netns", "add", name)
    ip("-n", name, "link", "set", "lo", "up")


def _ip(space: str, lines: list[str]) -> None:
    run(["ip", "-n", space, "-batch", "-"], "\n".join(lines) + "\n")


def run(command: list[str], text: str = "") -> None:
    """Run a command. Raises CalledProcessError with its output."""
    subprocess.run(command, input=text, text=True, check=True, capture_output=True)


def remove_stale(prefix: str) -> None:
    """Remove the namespaces of killed processes."""
    try:
        names = os.listdir("/run/netns")  # noqa: PTH208  names, not paths
    except OSError:
        return
    for name in names:
        if left_behind(prefix, name):
            _delete(name)


def _delete(name: str) -> None:
    """Delete a namespace in a process group of its own, so that Ctrl-C at the terminal does not stop it."""
    subprocess.run(["ip", "netns", "del", name], check=False, capture_output=True, process_group=0)


def left_behind(prefix: str, name: str) -> bool:
    """Return True if the name has the form PREFIX-PID-ANYTHING and that process has ended."""
    pid = name.removeprefix(f"{prefix}-").partition("-")[0]
    return name.startswith(f"{prefix}-") and pid.isdigit() and not Path(f"/proc/{pid}").exists()


def why_not(prefix: str, tools: Mapping[str, str] = TOOLS) -> str:
    """Return the reason why nodes cannot have their own networks, or "".

    tools: the required programs, with their Debian packages.
    """
    if os.geteuid() != 0:
        return "not root"
    for tool, package in tools.items():
        if shutil.which(tool, path=os.environ.get("PATH", "") + ":/usr/sbin:/sbin") is None:
            return f"{tool} is missing (apt install {package})"
    probe = f"{prefix}-{os.getpid()}-probe"
    rules = 'iifname "lo" numgen random mod 100 < 1 drop; limit rate over 1 kbytes/second drop'
    try:
        run(["ip", "netns", "add", probe])
        try:
            text = f"table inet probe {{ chain coming {{ type filter hook input priority 0; {rules}; }}; }}\n"
            run(["ip", "netns", "exec", probe, "nft", "-f", "-"], text)
        finally:
            run(["ip", "netns", "del", probe])
    except subprocess.CalledProcessError as error:
        return f"the kernel or this container does not let root create networks: {error.stderr.strip()}"
    return ""
