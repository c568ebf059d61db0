"""Converts corosync.conf to cmap keys, with the same types that corosync uses (see corosync's coroparse.c).

As in corosync, nodes are numbered in the order in which they appear in the file. Additional keys give this node's
position in that order and its addresses.
"""

from __future__ import annotations

from clusterd.compat.corosync.cmap.keys import is_valid_name
from clusterd.compat.corosync.cmap.values import Kind, Value, number, string, u32, u64
from clusterd.config.parser import Section, parse
from clusterd.config.schema import ClusterConfig

PREFIXES = ("logging.", "nodelist.", "nozzle.", "quorum.", "store.", "system.", "totem.", "web.")
"""The prefixes of keys that are deleted when they are no longer in the file."""
_U32 = {
    "pload": "count size",
    "quorum": "expected_votes votes last_man_standing_window leaving_timeout",
    "quorum.device": "timeout sync_timeout votes",
    "totem": (
        "version nodeid threads token token_coefficient token_retransmit token_warning hold join send_join consensus "
        "token_retransmits_before_loss_const merge downcheck fail_recv_const seqno_unchanged_const max_messages "
        "heartbeat_failures_allowed max_network_delay window_size miss_count_const knet_pmtud_interval knet_mtu "
        "knet_compression_threshold netmtu"
    ),
    "totem.interface": "knet_ping_interval knet_ping_timeout knet_ping_precision knet_pong_count",
    "nodelist.node": "nodeid quorum_votes",
    "resources": "watchdog_timeout",
}
_U8 = {
    "quorum": "two_node expected_votes_tracking allow_downscale wait_for_all auto_tie_breaker last_man_standing",
    "quorum.device": "master_wins",
    "totem.interface": "ttl knet_link_priority",
}
_KINDS = {
    **{f"{section}.{name}": Kind.UINT32 for section, names in _U32.items() for name in names.split()},
    **{f"{section}.{name}": Kind.UINT8 for section, names in _U8.items() for name in names.split()},
    "totem.interface.mcastport": Kind.UINT16,
    "totem.knet_compression_level": Kind.INT32,
    "totem.config_version": Kind.UINT64,
    "resources.system.poll_period": Kind.UINT64,
    "resources.system.memory_used.poll_period": Kind.UINT64,
    "resources.process.poll_period": Kind.UINT64,
    "resources.process.memory_used.poll_period": Kind.UINT64,
}
"""Key, without the numbers of nodes and links -> type. All other keys are strings."""
_SWITCHES = {"yes": 1, "on": 1, "no": 0, "off": 0}
_NAMED = {"logger_subsys": "subsys", "logging_daemon": "name"}
"""Repeated sections -> the key whose value becomes a part of the path."""


def configured_keys(config: ClusterConfig) -> dict[str, Value]:
    """Return the cmap keys for a configuration, excluding the `uidgid` sections, which list users and groups."""
    keys: dict[str, Value] = {"quorum.provider": string("corosync_votequorum"), "totem.version": u32(2)}
    root = parse(config.text, [])
    for name in {section.name for section in root.sections} - {"uidgid"}:
        _add(root.merged(name), f"{name}.", f"{name}.", keys)
    keys["totem.cluster_name"] = string(config.cluster_name)
    keys["totem.config_version"] = u64(config.config_version)
    for link, address in config.transport.nodes[config.me].addresses.items():
        keys[f"totem.interface.{link}.bindnetaddr"] = string(address)
    keys["nodelist.local_node_pos"] = u32(list(config.transport.nodes).index(config.me))
    return {key: value for key, value in keys.items() if is_valid_name(key)}


def _add(section: Section, path: str, plain: str, keys: dict[str, Value]) -> None:
    """Add the keys of a section and its subsections to `keys`.

    path:  the section's dotted path, such as `nodelist.node.0.`.
    plain: the same path without node and link numbers, such as `nodelist.node.`.
    """
    for key in section.keys:
        if plain != "totem.interface." or key.name != "linknumber":  # the number is a part of the path
            keys[f"{path}{key.name}"] = _typed(f"{plain}{key.name}", key.value)
    nodes = 0
    for sub in section.sections:
        label = sub.name
        if plain == "nodelist." and sub.name == "node":
            label, nodes = f"node.{nodes}", nodes + 1
        elif plain == "totem." and sub.name == "interface":
            label = f"interface.{_last(sub, 'linknumber', '0')}"
        elif plain == "logging." and sub.name in _NAMED:
            label = f"{sub.name}.{_last(sub, _NAMED[sub.name], '')}"
        _add(sub, f"{path}{label}.", f"{plain}{sub.name}.", keys)


def _last(section: Section, name: str, default: str) -> str:
    return next((key.value for key in reversed(section.keys) if key.name == name), default)


def _typed(key: str, text: str) -> Value:
    """Convert `text` to a Value of the type that corosync uses for `key`, a path without node or link numbers."""
    kind = _KINDS.get(key)
    if kind is not None and text.isdecimal():
        return number(kind, int(text))
    if kind is Kind.UINT8 and text in _SWITCHES:  # corosync accepts only numbers for these
        return number(kind, _SWITCHES[text])
    return string(text)
