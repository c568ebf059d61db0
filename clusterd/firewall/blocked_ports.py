"""Checks whether this host's firewall blocks ports, and builds the command that opens them."""

from __future__ import annotations

import contextlib
import subprocess
from collections.abc import Sequence

from clusterd.firewall.packet_filter import Fate, Packet, PacketFilter
from clusterd.host import interfaces


def find_blocked_ports(address: str, ports: Sequence[int]) -> str:
    """Check whether this host's firewall drops connections to these TCP ports.

    If it does, return a warning that includes the command to open them. Otherwise, return "".

    address: the address at which browsers reach this host. They are assumed to connect from the same network.
    """
    with contextlib.suppress(OSError, subprocess.SubprocessError, ValueError):
        done = subprocess.run(["nft", "-j", "list", "ruleset"], capture_output=True, text=True, timeout=10, check=True)
        interface = next((one.interface for one in interfaces.list_addresses() if one.ip == address), "")
        packet = Packet(True, address, address, 40000, 0, interface, protocol="tcp")
        return check_ports(done.stdout, saved_rules() if '"xt"' in done.stdout else {}, packet, ports)
    return ""


def check_ports(ruleset: str, saved: dict[str, str], packet: Packet, ports: Sequence[int]) -> str:
    """Check whether a firewall ruleset blocks any of these TCP ports.

    If it does, return a warning that includes the command to open them. Otherwise, return "".

    ruleset, saved: the outputs of nft and iptables-save (see `PacketFilter`).
    packet:         a sample of a connection's first packet. It is tested with each of `ports` as its destination.
    Raises ValueError if the ruleset is invalid.
    """
    rules = PacketFilter(ruleset, saved)
    fates = {port: rules.fate(packet._replace(target_port=port)) for port in ports}
    blocked = {port: chain for port, (fate, chain) in fates.items() if fate is Fate.DROPPED}
    if not blocked:
        return ""
    listed, chain = [str(port) for port in blocked], next(iter(blocked.values()))
    command = allow_ports(listed, chain, inward=True, ufw="ufw-user-input" in ruleset, protocol="tcp")
    return f"this host's firewall blocks browsers on TCP {' and '.join(listed)}; to accept them, run: {command}"


def saved_rules() -> dict[str, str]:
    """Return the output of `iptables-save` for each address family.

    This is needed because nft does not show the details of iptables rules.
    """
    found = {}
    for family, program in (("ip", "iptables-nft-save"), ("ip6", "ip6tables-nft-save")):
        with contextlib.suppress(OSError, subprocess.SubprocessError):
            found[family] = subprocess.run([program], capture_output=True, text=True, timeout=10, check=True).stdout
    return found


def allow_ports(ports: list[str], chain: str, inward: bool, ufw: bool, protocol: str = "udp") -> str:
    """Return the shell command that opens these ports in the firewall.

    The command inserts its rule at the start of the chain, because the chain's last rule may drop everything.

    ufw: True if ufw manages the iptables rules.
    """
    if ufw and chain.startswith("ip"):
        return f"ufw prepend allow {'' if inward else 'out '}{','.join(ports)}/{protocol}"
    if chain.startswith("inet firewalld ") and inward:  # fixed format
        added = " ".join(f"--add-port={port}/{protocol}" for port in ports)
        return f"firewall-cmd --permanent {added} && firewall-cmd --reload"
    wanted = f"{{ {', '.join(ports)} }}" if len(ports) > 1 else ports[0]
    return f"nft insert rule {chain} {protocol} dport {wanted} accept"
