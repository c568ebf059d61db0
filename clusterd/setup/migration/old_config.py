"""Converts corosync.conf between corosync and clusterd. Names, ids, addresses, votes and options stay the same."""

from __future__ import annotations

import re
import socket
from collections.abc import Mapping
from pathlib import Path

from clusterd.client import Conflict
from clusterd.config import amend
from clusterd.config.draft import ConfigDraft
from clusterd.config.parser import ConfigError
from clusterd.config.schema import ClusterConfig, NodeSelector, load_config
from clusterd.config.version import equal_except_version, increment_version, version_of, with_version
from clusterd.host import resolver
from clusterd.setup.migration import programs
from transport.errors import BadArgument
from transport.ids import NodeId
from transport.io.files import write_durably

CONFIG = Path("/etc/corosync/corosync.conf")
ORIGINAL = Path("/etc/corosync/corosync.conf.before-import")
AUTHKEY = Path("/etc/corosync/authkey")


def convert(text: bytes, identities: Mapping[NodeId, str]) -> bytes:
    """Return the configuration for clusterd.

    identities: the public key of each node, as hex digits.
    Raises ConfigError, or BadArgument for a node without id.
    """
    draft = ConfigDraft(text)
    for node, identity in sorted(identities.items()):
        amend.set_node(draft, node, "identity", identity)
    totem = draft.root.merged("totem")
    for key, without in (("secauth", ("off", "no", "0")), ("crypto_cipher", ("none",)), ("crypto_hash", ("none",))):
        if amend.last_value(totem, key) in without:  # clusterd always encrypts
            amend.set_key(draft, f"totem.{key}", None)
    return increment_version(draft.text)


def check(text: bytes) -> ClusterConfig:
    """Return the configuration as clusterd will use it, but without the real public keys.

    Raises Conflict if clusterd cannot use it.
    """
    try:
        nodes = ConfigDraft(text).sections("nodelist", "node")
        ids = [int(amend.last_value(one, "nodeid", "0")) for one in nodes]
        if not all(ids):
            raise BadArgument("every node needs a nodeid")
        host = NodeSelector(hostname=socket.gethostname(), addresses=resolver.find_local(_addresses(text)))
        found = load_config(convert(text, {node: f"{node:064x}" for node in ids}), host)
    except (ConfigError, BadArgument, ValueError) as error:
        reason = error.problems[0].sentence if isinstance(error, ConfigError) else str(error)
        hint = "change the file on all nodes, run corosync-cfgtool -R, then try again"
        raise Conflict(f"clusterd cannot use {CONFIG}: {reason}", hint) from None
    if found.device is not None:
        hint = "remove it first, then run clusterctl qdevice setup after the import"
        raise Conflict("the cluster has a quorum device, which needs new certificates", hint)
    return found


def is_package_default() -> bool:
    """Return True if corosync is configured as by Debian's package: its only address is on loopback."""
    try:
        return _addresses(CONFIG.read_bytes()) == {"127.0.0.1"}
    except (OSError, ConfigError):
        return False


def _addresses(text: bytes) -> set[str]:
    """Return the addresses of all nodes. Raises ConfigError."""
    nodes = ConfigDraft(text).sections("nodelist", "node")
    return {key.value for one in nodes for key in one.keys if key.name.endswith("_addr")}


def convert_back(current: bytes, original: bytes) -> bytes:
    """Return the configuration for corosync.

    current:  clusterd's configuration.
    original: the file before the import. It is returned unless the configuration has changed since.
    """
    draft = ConfigDraft(current)
    identities = {
        int(amend.last_value(one, "nodeid")): amend.last_value(one, "identity")
        for one in draft.sections("nodelist", "node")
    }
    try:
        if equal_except_version(convert(original, identities), current):
            return original
    except (ConfigError, BadArgument):  # other nodes
        pass
    for at in range(len(identities)):
        draft.unset(draft.sections("nodelist", "node")[at], "identity")
    return with_version(draft.text, max(version_of(current), version_of(original)) + 1)


def write(text: bytes) -> None:
    """Replace corosync's configuration. Raises OSError."""
    write_durably(CONFIG, text, 0o644)


def read_members() -> tuple[bool, set[NodeId]]:
    """Return True if corosync is quorate, and the nodes in its membership. Without a reply, there are none."""
    output = programs.read_output("corosync-quorumtool", "-si")
    # fixed format
    members = re.findall(r"^ *(\d+) +\d+ .*$", output.partition("Membership information")[2], re.MULTILINE)
    return bool(re.search(r"^Quorate: +Yes", output, re.MULTILINE)), {int(node) for node in members}
