"""Creates the corosync.conf of a new cluster with one node, in the layout that Proxmox VE uses."""

from __future__ import annotations

from collections.abc import Mapping
from dataclasses import dataclass

from clusterd.admin.shared.addresses import DEFAULT_IP_VERSION
from clusterd.admin.shared.names import LinkAddress
from clusterd.config.parser import Key, Section, write


@dataclass(frozen=True, slots=True)
class NewCluster:
    """The options of `clusterctl create`.

    node:     name of the first node, this host.
    links:    link -> this host's address.
    password: the password for adding nodes; "" for none.
    """

    cluster: str
    node: str
    links: Mapping[int, LinkAddress]
    nodeid: int = 1
    votes: int = 1
    password: str = ""
    site: str = ""


def create_config(new: NewCluster, identity: bytes, version: int = 1) -> bytes:
    """Return the text of a new cluster's corosync.conf.

    identity: public half of the node's key.
    version:  the initial config_version.
    """
    links = sorted(new.links.items())
    node = {
        "identity": identity.hex(),
        "name": new.node,
        "nodeid": str(new.nodeid),
        "quorum_votes": str(new.votes),
        **{f"ring{link}_addr": one.address for link, one in links},
        **({"site": new.site} if new.site else {}),
    }
    interfaces = [_section("interface", _interface(link, one)) for link, one in links]
    totem = {
        "cluster_name": new.cluster,
        "config_version": str(version),
        "ip_version": DEFAULT_IP_VERSION,
        "link_mode": "passive",
        "secauth": "on",
        "version": "2",
    }
    root = Section(
        "",
        sections=[
            _section("logging", {"debug": "off", "to_syslog": "yes"}),
            _section("nodelist", {}, _section("node", node)),
            _section("quorum", {"provider": "corosync_votequorum"}),
            _section("totem", totem, *interfaces),
        ],
    )
    return write(root).lstrip("\n").encode()


def _interface(link: int, one: LinkAddress) -> dict[str, str]:
    priority = {} if one.priority is None else {"knet_link_priority": str(one.priority)}
    return {**priority, "linknumber": str(link)}


def _section(name: str, keys: Mapping[str, str], *below: Section) -> Section:
    return Section(name, keys=[Key(key, value, 0) for key, value in keys.items()], sections=list(below))
