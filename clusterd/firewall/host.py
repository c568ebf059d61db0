"""Runs nft and firewall-cmd on this host, and watches the kernel's rules."""

from __future__ import annotations

import errno
import json
import shutil
import socket
import subprocess

from clusterd.client.errors import Failed
from clusterd.firewall.packet_filter import Packet
from clusterd.firewall.plan import plan_rules, plan_zones

_NETLINK_NETFILTER, _CHANGES = 12, 1 << 6  # NFNLGRP_NFTABLES, linux/netfilter/nfnetlink.h
_TIMEOUT = 20.0


class HostFirewall:
    """Keeps this host's firewall open for the cluster's packets. Does nothing if there is no firewall or no nft."""

    def __init__(self) -> None:
        self._zones_for: frozenset[Packet] | None = None  # the packets for which firewalld's zones are open

    def adapt(self, packets: frozenset[Packet]) -> list[str]:
        """Open the firewall for these packets, and remove any rules that clusterd has added for other packets.

        Return a description of each rule that still blocks the packets because clusterd does not override it.
        Raises Failed if the rules cannot be read or changed.
        """
        if shutil.which("nft") is None:
            return []
        try:
            plan = plan_rules(_run("nft", "-j", "list", "ruleset"), sorted(packets))
        except ValueError as error:
            raise Failed(str(error)) from None
        if plan.commands:
            _run("nft", "-j", "-f", "-", stdin=json.dumps({"nftables": plan.commands}))
        if plan.firewalld is None:
            self._zones_for = None
        elif plan.firewalld or self._zones_for != packets:
            zones, default = _run("firewall-cmd", "--list-all-zones"), _run("firewall-cmd", "--get-default-zone")
            for options in plan_zones(zones, default.strip(), packets):
                _run("firewall-cmd", *options)
            self._zones_for = packets
        return plan.obstacles


def watch_rules() -> socket.socket:
    """Return a socket that receives messages whenever any program changes the rules of nftables. Raises OSError."""
    kernel = socket.socket(socket.AF_NETLINK, socket.SOCK_RAW | socket.SOCK_NONBLOCK, _NETLINK_NETFILTER)
    kernel.bind((0, _CHANGES))
    return kernel


def drain(kernel: socket.socket) -> None:
    """Discard all pending messages on the socket that reports firewall rule changes."""
    while True:
        try:
            kernel.recv(1 << 16)
        except OSError as error:
            if error.errno != errno.ENOBUFS:  # the kernel has discarded messages, but more can be read
                return


def is_restarting(unit: str) -> bool:
    """Return True if systemd is stopping a unit only to start it again."""
    try:
        return " restart " in _run("systemctl", "list-jobs", "--plain", "--no-legend", unit)
    except Failed:
        return False


def _run(*command: str, stdin: str = "") -> str:
    """Run a command and return its output. Raises Failed."""
    try:
        done = subprocess.run(command, input=stdin, capture_output=True, text=True, timeout=_TIMEOUT, check=False)
    except FileNotFoundError:
        raise Failed(f"{command[0]} is not installed") from None
    except (OSError, subprocess.TimeoutExpired) as error:
        raise Failed(str(error)) from None
    if done.returncode:
        reason = (done.stderr.strip() or f"exit status {done.returncode}").splitlines()[0]
        raise Failed(f"{command[0]}: {reason}")
    return done.stdout
