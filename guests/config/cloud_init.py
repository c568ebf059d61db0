"""Turns a guest's keys for cloud-init into the files of a NoCloud seed. No I/O.

The files are JSON, which is valid YAML, so no value needs quoting rules of its own. Sources: qm.conf(5) of Proxmox VE;
"NoCloud" and "Networking config Version 1" in cloud-init's reference.
"""

from __future__ import annotations

import hashlib
import ipaddress
import json
import re
from collections.abc import Callable, Iterable, Mapping
from typing import Any
from urllib.parse import unquote

from guests.config.devices import Nic
from guests.config.syntax import parse_flag, refuse_others, require_match, split_properties

KEY = re.compile(r"ci(user|password|type|upgrade)|sshkeys|nameserver|searchdomain|ipconfig[0-5]")
_AUTOMATIC = {("ip", "dhcp"): "dhcp4", ("ip6", "dhcp"): "dhcp6", ("ip6", "auto"): "ipv6_slaac"}


def parse_setting(key: str, text: str) -> tuple[str, Any]:
    """Return a key that matches KEY, and its parsed value. Raises ValueError, which never quotes a password."""
    parsers: dict[str, Callable[[str], object]] = {
        "ciuser": lambda text: require_match(r"\w[\w.-]{0,31}", text),
        "cipassword": str,
        "citype": lambda text: require_match("nocloud", text),
        "ciupgrade": parse_flag,
        "sshkeys": lambda text: [line for line in unquote(text).splitlines() if line.strip() and line[0] != "#"],
        "nameserver": lambda text: [str(ipaddress.ip_address(one)) for one in text.replace(",", " ").split()],
        "searchdomain": lambda text: [require_match(r"[\w.-]+", one) for one in text.replace(",", " ").split()],
    }
    return key, parsers.get(key, _parse_subnets)(text)


def seed_files(name: str, settings: Mapping[str, Any], nics: Iterable[Nic]) -> dict[str, str]:
    """Return the name and the text of each file of a guest's seed.

    The instance ID is a hash of the other files. So cloud-init runs again after a change, but not after a migration.

    settings: the results of `parse_setting`.
    """
    user = {
        "hostname": name.partition(".")[0],
        "fqdn": name if "." in name else ".".join([name, *settings.get("searchdomain", ())[:1]]),
        "manage_etc_hosts": True,
        "user": "ciuser" in settings and {"name": settings["ciuser"]},  # a plain name is deprecated
        "password": settings.get("cipassword"),
        "chpasswd": {"expire": False},
        "ssh_authorized_keys": settings.get("sshkeys"),
        "package_upgrade": settings.get("ciupgrade", True),
    }
    network: list[dict[str, object]] = [
        {"type": "physical", "name": f"eth{nic.index}", "mac_address": nic.mac.lower(), "subnets": subnets}
        for nic in nics
        if (subnets := settings.get(f"ipconfig{nic.index}"))
    ]
    files = {"user-data": "#cloud-config\n" + json.dumps({key: value for key, value in user.items() if value})}
    if network:  # otherwise, cloud-init uses DHCP
        resolver = {"address": settings.get("nameserver", []), "search": settings.get("searchdomain", [])}
        if any(resolver.values()):
            network.append({"type": "nameserver", **resolver})
        files["network-config"] = json.dumps({"version": 1, "config": network})

    instance_id = hashlib.sha256(ascii(files).encode()).hexdigest()[:40]
    return files | {"meta-data": json.dumps({"instance-id": instance_id})}


def _parse_subnets(text: str) -> list[dict[str, str]]:
    """Parse a value such as `ip=192.0.2.10/24,gw=192.0.2.1,ip6=auto`."""
    given = split_properties(text)
    subnets = []
    for suffix, interface in (("", ipaddress.IPv4Interface), ("6", ipaddress.IPv6Interface)):
        address = given.pop(f"ip{suffix}", "")
        if kind := _AUTOMATIC.get((f"ip{suffix}", address)):
            subnets.append({"type": kind})
        elif address:
            if "/" not in address:
                raise ValueError(f"expected dhcp, or an address with its prefix length, not {address[:50]!r}")
            subnets.append({"type": f"static{suffix}", "address": str(interface(address))})
            if gateway := given.pop(f"gw{suffix}", ""):
                subnets[-1]["gateway"] = str(interface(gateway).ip)
    refuse_others(given)
    return subnets
