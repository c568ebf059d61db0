"""Checks ports, the firewall, network interfaces, addresses and clocks."""

from __future__ import annotations

import contextlib
import os
import subprocess
from collections.abc import Mapping, Sequence
from pathlib import Path
from types import MappingProxyType

from clusterd.admin.doctor.node_facts import NodeFacts
from clusterd.admin.doctor.result import Passed, Result, ok, problem, skipped, warning
from clusterd.control.hints import after_quorum
from clusterd.firewall.blocked_ports import allow_ports, saved_rules
from clusterd.firewall.packet_filter import Fate, Packet, PacketFilter
from clusterd.host import interfaces, sockets
from clusterd.text import printable


def _own_links(facts: NodeFacts) -> list[tuple[int, str, int]]:
    """Return (link, address, port) for each of this node's links.

    A link that is configured with a host name is omitted unless the daemon reports its address.
    """
    from clusterd.config.values import parse_ip

    assert facts.config is not None
    transport = facts.config.transport
    found = []
    for link, text in sorted(transport.nodes[transport.me].addresses.items()):
        address = parse_ip(text) or next((p["local"].rpartition(":")[0] for p in facts.links if p["link"] == link), "")
        if address:
            found.append((link, address.strip("[]").partition("%")[0], transport.links[link].port))
    return found


def ports(facts: NodeFacts) -> Result:
    """Check that the daemon has opened each link's UDP port or, if it is not running, that the ports are free."""
    if facts.config is None:
        return skipped("no valid configuration")
    if facts.status is None and facts.is_hung:  # it has the ports, but cannot tell its process id
        return skipped("no daemon")
    try:
        bound = sockets.udp_sockets()
    except OSError as error:
        return skipped(str(error))
    shown, unseen = list[str](), False
    for link, address, port in _own_links(facts):
        inodes = [one.inode for one in bound if one.receives(address, port)]
        owners = sockets.socket_owners(inodes) if inodes else {}
        if inodes and facts.pid not in owners and (owners or facts.status is None):
            user = ", ".join(f"{printable(name)} (pid {pid})" for pid, name in owners.items()) or "another program"
            advice = "Stop that program"
            if facts.status is not None and facts.status["quorum"]["quorate"]:
                advice += f", or run `clusterctl link set {link} --port N`"
            return problem(f"link {link}: UDP port {port} of {address} is used by {user}", advice)
        if not inodes and facts.status is not None:
            why = next((p["reason"] for p in facts.links if p["link"] == link and p["state"] == "disabled"), None)
            advice = "Check the log: journalctl -u clusterd"
            return problem(f"link {link}: UDP port {port} of {address} is not open{f': {why}' if why else ''}", advice)
        unseen = unseen or (bool(inodes) and not owners)
        shown.append(str(port))
    if not shown:
        return skipped("this node's addresses are unknown")
    if unseen:
        return skipped(f"UDP {', '.join(shown)} open, but only root can see the owning process")
    return ok(f"UDP {', '.join(shown)} {'free' if facts.status is None else 'open'}")


def firewall(facts: NodeFacts) -> Result:
    """Check that nftables accepts the cluster traffic between this node and the other nodes."""
    if facts.config is None:
        return skipped("no valid configuration")
    if facts.links and all(path["state"] == "up" or path["reason_code"] == "lossy" for path in facts.links):
        return ok("does not block the links: packets arrive on all of them")
    packets = _packets(facts)
    if not packets:
        return skipped("no other node has a known address")
    try:
        done = subprocess.run(["nft", "-j", "list", "ruleset"], capture_output=True, text=True, timeout=10, check=False)
    except FileNotFoundError:
        return skipped("nft is not installed")
    except (OSError, subprocess.TimeoutExpired) as error:
        return skipped(str(error))
    if done.returncode:
        lines = [*done.stderr.strip().splitlines(), f"nft failed with status {done.returncode}"]
        return skipped("only root may read the rules" if os.geteuid() else printable(lines[0]))
    found = check_ruleset(done.stdout, packets, saved_rules() if '"xt"' in done.stdout else {})
    if isinstance(found, Passed) and found.skipped is None and (tables := _legacy_tables()):
        return skipped(f"nftables accepts the cluster's ports, but iptables-legacy also has rules: {tables}")
    return found


def _legacy_tables() -> str:
    """Return the tables of iptables-legacy, which nft does not list."""
    found = []
    for name in ("ip_tables_names", "ip6_tables_names"):
        with contextlib.suppress(OSError):
            found += Path(f"/proc/net/{name}").read_text().split()
    return ", ".join(sorted(set(found)))


def _packets(facts: NodeFacts) -> list[Packet]:
    """Return sample packets for the firewall check: one inbound and one outbound for each peer and link."""
    from clusterd.config.values import parse_ip

    assert facts.config is not None
    transport, found = facts.config.transport, []
    try:
        names = {each.ip.partition("%")[0]: each.interface for each in interfaces.list_addresses()}
    except OSError:
        names = {}
    for link, own, port in _own_links(facts):
        for node, config in sorted(transport.nodes.items()):
            peer = parse_ip(config.addresses.get(link, ""))
            if node != transport.me and peer:
                peer, interface = peer.partition("%")[0], names.get(own, "")
                found.append(Packet(True, peer, own, port, port, interface))
                found.append(Packet(False, own, peer, port, port, interface))
    return found


def check_ruleset(ruleset: str, packets: Sequence[Packet], saved: Mapping[str, str] = MappingProxyType({})) -> Result:
    """Check that a firewall ruleset accepts these packets.

    ruleset: the output of `nft -j list ruleset`.
    saved:   the output of `iptables-save` for each address family (see `PacketFilter`).
    """
    try:
        rules = PacketFilter(ruleset, saved)
    except ValueError as error:
        return skipped(printable(str(error)))
    fates = [(packet, *rules.fate(packet)) for packet in packets]
    ports = {str(packet.target_port): None for packet, fate, _ in fates if fate is Fate.DROPPED}
    if ports:
        packet, _, chain = next(one for one in fates if one[1] is Fate.DROPPED)
        listed = ", ".join(ports)
        way = "from" if packet.inward else "to"
        text = f"chain {chain} drops UDP {listed} {way} {packet.source if packet.inward else packet.target}"
        advice = allow_ports(list(ports), chain, packet.inward, ufw="ufw-user-input" in ruleset)
        if all(rules.fate(one._replace(state="established"))[0] is Fate.ACCEPTED for one in packets):
            # Every node sends to all others, so each packet may count as a reply.
            return warning(printable(f"{text}, unless this node has sent a packet first"), printable(advice))
        return problem(printable(text), printable(advice))
    if doubtful := next((chain for _, fate, chain in fates if fate is Fate.UNKNOWN), None):
        return skipped(printable(f"cannot determine whether chain {doubtful} accepts the cluster's ports"))
    return ok(f"nftables accepts UDP {', '.join(sorted({str(packet.target_port) for packet in packets}))}")


def shared_interfaces(facts: NodeFacts) -> Result:
    """Check that there are at least two links, and that no two links share a network card.

    The failure of a shared card would take down both links.
    """
    if facts.config is None:
        return skipped("no valid configuration")
    own = _own_links(facts)
    links = facts.config.transport.links
    if len(links) < 2:
        command = f"clusterctl link add {0 if 1 in links else 1} --network CIDR"
        advice = after_quorum(f"To survive a link failure, add a link on another network: {command}", facts.status)
        return warning("there is only one link", advice)
    if len(own) < 2:
        return skipped("this node's addresses are unknown")
    try:
        names = {each.ip.partition("%")[0]: each.interface for each in interfaces.list_addresses()}
    except OSError as error:
        return skipped(str(error))
    used: dict[str, int] = {}
    unknown = [str(link) for link, address, _ in own if address not in names and not address.startswith("127.")]
    if unknown:
        return skipped(f"this host does not have the address of link {', '.join(unknown)}")
    for link, address, _ in own:
        if address.startswith("127."):
            return ok("all links use loopback addresses: this is a lab")
        cards = physical_interfaces(names[address])
        if shared := sorted(cards & used.keys()):
            advice = "Use separate network interfaces and switches, so that one failure cannot break both"
            return warning(f"links {used[shared[0]]} and {link} share {printable(shared[0])}", advice)
        used.update(dict.fromkeys(sorted(cards), link))
    return ok(f"{len(own)} links over {', '.join(map(printable, used))}")


def physical_interfaces(interface: str, net: Path = Path("/sys/class/net")) -> set[str]:
    """Return the network cards underneath a bridge, bond or VLAN. For any other interface, return the interface itself.

    A bridge port that has neither a hardware device nor an underlying interface belongs to a guest, and is omitted.
    If all ports of a bridge are of this kind, as in a container, they are treated as network cards.
    """
    lower = [entry.name.removeprefix("lower_") for entry in (net / interface).glob("lower_*")]
    own = [one for one in lower if (net / one / "device").exists() or any((net / one).glob("lower_*"))]
    return set[str]().union(*(physical_interfaces(one, net) for one in own or lower)) if lower else {interface}


def clocks(facts: NodeFacts) -> Result:
    """Check that the other online nodes have reported their time.

    Excessive clock differences are not checked here, because the daemon reports them as problems.
    """
    from clusterd.health.clock_report import read_reports

    if facts.status is None:
        return skipped("no daemon")
    if facts.clock_reports is None:
        return skipped(facts.query_error)
    others = [node["name"] for node in facts.status["nodes"] if node["online"] and not node["local"]]
    if not others:
        return skipped("no other node is online")
    reports = [
        read_reports((line["time"], line["text"]) for line in facts.clock_reports.get(name, [])) for name in others
    ]
    ahead = [found.ahead for found in reports if found is not None and found.ahead is not None]
    if len(ahead) < len(others):
        missing = [name for name, found in zip(others, reports, strict=True) if found is None or found.ahead is None]
        return skipped(f"not enough reports yet from {printable(', '.join(missing))}", "Try again in 30 seconds")
    return ok(f"differ by at most {max(0.01, *map(abs, ahead)):.2f} s")


def duplicates(facts: NodeFacts) -> Result:
    """Check by ARP that no other machine, such as a clone, uses this node's addresses."""
    from clusterd.host import duplicate_addresses

    if facts.config is None:
        return skipped("no valid configuration")
    try:
        local = {each.ip: each.interface for each in interfaces.list_addresses() if not each.loopback}
        checked = {address: local[address] for _, address, _ in _own_links(facts) if address in local}
        found = duplicate_addresses.find_duplicates(checked)
    except PermissionError:
        return skipped("only root may send ARP packets")
    except OSError as error:
        return skipped(str(error))
    if found:
        address, hardware = next(iter(found.items()))
        advice = "Give one of the machines another address; if one is a clone, run `clusterctl stop` on it"
        return problem(f"another machine ({hardware}) also uses {address}", advice)
    if not checked:
        return skipped("no link uses an Ethernet interface")
    return ok(f"no other machine uses {', '.join(checked)}")
