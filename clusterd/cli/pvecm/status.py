"""`pvecm status`, `nodes` and `apiver`: show the cluster's state and the version of the join API."""

from __future__ import annotations

import os
import time
from typing import TYPE_CHECKING

from clusterd.auth.audit import find_origin
from clusterd.cli.output import write, write_stderr
from clusterd.cli.pvecm import render
from clusterd.cli.pvecm.syntax import Failure
from clusterd.client import Client, NoDaemon
from clusterd.config.defaults import CONFIG_FILE
from clusterd.control.codes import DEFAULT_SOCKET
from clusterd.host.owner import rights_of_owner

if TYPE_CHECKING:
    from clusterd.config.parser import Section
    from clusterd.control.responses.status import Links, Status

JOIN_API = 1
"""Version of the join API that Proxmox VE expects."""
NO_CLUSTER = "Error: Corosync config '/etc/pve/corosync.conf' does not exist - is this node part of a cluster?"
NO_DAEMON = "Cannot initialize CMAP service"


def connect() -> Client:
    return Client(os.environ.get("CLUSTERD_SOCKET") or DEFAULT_SOCKET, name="pvecm", origin=find_origin())


def status() -> int:
    """Print the cluster's status. Return 0 if quorate, else 2.

    If the daemon does not answer, print the values in the configuration file, and raise Failure with exit status 1.
    """
    try:
        with connect() as client:
            now = client.status()
            links = client.links()
    except NoDaemon:
        write(_read_file() + "\n")
        raise Failure(NO_DAEMON, 1) from None
    about, verdict = now["cluster"], now["quorum"]
    if about["standalone"]:
        raise Failure(NO_CLUSTER)
    head = render.cluster(about["name"], about["config_version"], about["transport"], about["secure_auth"])
    table = render.members(_members(now, links), True, now["qdevice"])
    write("\n".join([head, render.quorum(verdict), table]))
    if removed := about["removed"]:
        when = time.strftime("%Y-%m-%d %H:%M", time.localtime(removed["time"]))
        write_stderr(f"This node was removed from the cluster on {when} by {removed['by']}.")
        write_stderr("To use this host again, run: clusterctl leave")
    return 0 if verdict["quorate"] else 2


def cluster_status() -> Status:
    """Return the cluster's status. Raises Failure if this host is not in a cluster or the daemon does not answer."""
    try:
        with connect() as client:
            now = client.status()
    except NoDaemon:
        _read_file()  # raises Failure if this host is not in a cluster
        raise Failure(NO_DAEMON, 1) from None
    if now["cluster"]["standalone"]:
        raise Failure(NO_CLUSTER)
    return now


def nodes() -> int:
    """Print the members with their names."""
    now = cluster_status()
    write("\n" + render.members(_members(now, None), False, now["qdevice"]))
    return 0


def api_version() -> int:
    write(f"{JOIN_API}\n")
    return 0


def _members(now: Status, links: Links | None) -> list[render.Member]:
    """Return the rows of the membership table. If `links` is given, show each member's link 0 address, not its name."""
    listed = {node["id"]: node for node in now["nodes"]}
    # Host names in the nodelist are shown as the addresses that they resolve to.
    found = {path["peer"]: path["remote"] for path in reversed(links["links"])} if links is not None else {}
    own = next((path["local"] for path in links["links"]), "") if links is not None else ""
    rows = []
    for ident in now["quorum"]["members"]:
        node = listed.get(ident)
        local = ident == now["node"]["id"]
        name = "" if node is None else node["name"]
        if links is not None and node is not None:
            address = node["addresses"][0]
            known = own if local else found.get(ident, "")
            name = address if _numeric(address) or not known else known.rpartition(":")[0].strip("[]")
        if node is None:
            rows.append(render.Member(ident, 0, name, local))
        else:
            rows.append(render.Member(ident, node["votes"], name, local, node["qdevice"] or "NR"))
    return rows


def _numeric(address: str) -> bool:
    return ":" in address or address.replace(".", "").isdecimal()


def _read_file() -> str:
    """Return the `Cluster information` block, based on corosync.conf. Raises Failure if that file cannot be read."""
    from clusterd.config.parser import Problem, parse

    try:
        with rights_of_owner(os.path.dirname(CONFIG_FILE)), open(CONFIG_FILE, "rb") as file:
            text = file.read()
    except FileNotFoundError:
        raise Failure(NO_CLUSTER) from None
    except OSError as error:
        raise Failure(f"Error: {CONFIG_FILE}: {error.strerror}") from None
    problems: list[Problem] = []
    root = parse(text, problems)
    for problem in problems:
        write_stderr(problem.at(CONFIG_FILE))
    version = _value(root, "config_version")
    return render.cluster(
        _value(root, "cluster_name") or "UNKOWN?",  # spelled this way in Proxmox VE
        int(version) if version.isdecimal() else -1,
        _value(root, "transport") or "knet",
        secure=True,  # there is no plaintext mode
    )


def _value(root: Section, name: str) -> str:
    """Return a key's last value in the totem section, or ""."""
    return next((k.value for s in reversed(root.named("totem")) for k in reversed(s.keys) if k.name == name), "")
