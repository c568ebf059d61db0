"""Compares a new configuration with the active one, and refuses changes that a running node cannot apply.

clusterd can change more keys at run time than corosync can.
"""

from __future__ import annotations

import re
from collections.abc import Mapping
from dataclasses import dataclass
from shlex import quote

from clusterd.config.outdated import has_same_voters
from clusterd.config.schema import ClusterConfig
from transport.config import NodeConfig, TransportConfig
from transport.ids import NodeId

# Patterns for the dotted paths of keys that cannot be changed in a running cluster, with the reason.
_REFUSED = {
    r"totem\.transport|totem\.version|quorum\.provider": "cannot be changed at runtime",
}
# Pattern for the dotted paths of keys that the daemon only reads at startup.
_RESTART = (
    r"quorum\.(wait_for_all|last_man_standing|last_man_standing_window|auto_tie_breaker|auto_tie_breaker_node"
    r"|allow_downscale|expected_votes_tracking)"
    r"|store\.durability|logging\..*|system\.(?!firewall$).*|totem\.keyfile"
)
_LISTED = 4  # addresses in the sentence about a new link
_SECRET = re.compile(r"totem\.key$")
_MAX_TOKEN = 60.0
"""The longest token timeout, in seconds, that a change may set.

A lost message stops the ring for a part of this time, and a change is rolled back after three times as long. After a
reduction, the nodes still wait for silent ones as long as before.
"""


@dataclass(frozen=True, slots=True)
class ConfigDifference:
    """The differences between two configurations.

    changed:       all differences, as text.
    needs_restart: differences that do not take effect until the daemon restarts.
    refused:       reasons why the new configuration cannot replace the active one.
    paths:         the paths of the changed keys, excluding the keys of added and removed nodes.
    summary:       the same as `changed`, but with only one entry for each added or removed link.
    """

    changed: tuple[str, ...]
    needs_restart: tuple[str, ...]
    refused: tuple[str, ...]
    paths: tuple[str, ...] = ()
    summary: tuple[str, ...] = ()


def compare_configs(old: ClusterConfig, new: ClusterConfig) -> ConfigDifference:
    """Return the differences between two configurations. A different config_version alone does not count."""
    by_path: dict[str, str] = {}
    restart: list[str] = []
    refused: list[str] = []
    for path in sorted({*old.flat, *new.flat}):
        before, after = old.flat.get(path), new.flat.get(path)
        if before == after or path == "totem.config_version" or _belongs_to_changed_node(path, old, new):
            continue
        shown = "changed" if _SECRET.search(path) else f"{before or '(not set)'} -> {after or '(not set)'}"
        sentence = f"{_describe_path(path, old, new)}: {shown}"
        reason = next((why for pattern, why in _REFUSED.items() if re.fullmatch(pattern, path)), None)
        if reason:
            refused.append(f"{sentence}: {reason}")
            continue
        by_path[path] = sentence
        if re.fullmatch(_RESTART, path):
            restart.append(sentence)
    if new.text != old.text and new.config_version <= old.config_version:
        refused.append(_describe_low_version(old, new))
    nodes, links = _nodes(old, new), _whole_links(old, new)
    others = [sentence for path, sentence in by_path.items() if _link_of(path) not in links]
    return ConfigDifference(
        changed=(*nodes, *by_path.values()),
        needs_restart=() if refused else tuple(restart),
        refused=tuple(refused),
        paths=tuple(by_path),
        summary=(*nodes, *links.values(), *others),
    )


def _describe_low_version(old: ClusterConfig, new: ClusterConfig) -> str:
    """Explain why the version is refused. An outdated text with a higher version would undo the changes since."""
    advice = "make your change in the active configuration, with `clusterctl config edit`"
    if new.config_version == old.config_version and has_same_voters(old, new):
        advice = f"raise it to {old.config_version + 1} or more"
    return f"config_version is {new.config_version}, but {old.config_version} is active: {advice}"


def replaced_nodes(old: Mapping[NodeId, NodeConfig], new: Mapping[NodeId, NodeConfig]) -> list[str]:
    """Return the reasons why a running cluster cannot change from the old nodelist to the new one in one step.

    A change of a node's id or identity would remove the node and add another one.
    """
    reasons: list[str] = []
    for ident, node in sorted(old.items()):
        same = [one for one in new.values() if one.identity == node.identity]
        if ident not in new:
            same += [one for one in new.values() if one.id not in old and one.name == node.name]
        changed = ""
        if same and same[0].id != ident:
            changed = f"the id of {node.name} cannot be changed from {ident} to {same[0].id}"
        elif not same and ident in new:
            changed = f"the identity of {node.name} cannot be changed"
        if changed:
            reasons.append(f"{changed}; remove the node and add it again")
    return reasons


def renamed_nodes(old: Mapping[NodeId, NodeConfig], new: Mapping[NodeId, NodeConfig]) -> list[str]:
    """Return an error message for each node that the new nodelist renames.

    Nodes cannot be renamed by editing, because their files would stay under the old name.
    """
    return [
        f"the name of {old[ident].name} cannot be changed by editing, because its files would stay in "
        f"nodes/{old[ident].name}: run `clusterctl node rename {quote(old[ident].name)} {quote(new[ident].name)}`"
        for ident in sorted(old.keys() & new.keys())
        if old[ident].name != new[ident].name
    ]


def renamed_cluster(old: ClusterConfig, new: ClusterConfig) -> list[str]:
    """Return an error message if the new configuration renames a cluster that has an arbiter.

    The cluster's certificate for the arbiter contains the old name.
    """
    if old.cluster_name == new.cluster_name or old.device is None or new.device is None:
        return []
    return [
        f"the arbiter {old.device.host} knows this cluster as {old.cluster_name}: "
        "run `clusterctl arbiter remove`, rename the cluster, then set up the arbiter again"
    ]


def excessive_times(old: TransportConfig, new: TransportConfig) -> list[str]:
    """Return an error message if the new configuration sets a timeout so long that the change would be hard to undo.

    A cluster that already has such a timeout can keep or reduce it.
    """
    before = _reaction_times(old)
    reasons = [
        f"The {what} must be at most {limit * 1000:.0f} ms, not {seconds * 1000:.0f} ms"
        for what, (seconds, limit) in _reaction_times(new).items()
        if seconds > max(limit, before.get(what, (0.0, 0.0))[0])
    ]
    return reasons[:1]  # the defaults of the other times depend on the token timeout, which is the first


def _reaction_times(config: TransportConfig) -> dict[str, tuple[float, float]]:
    """Return the timeouts that determine how fast the cluster reacts: name -> (value, allowed maximum), in seconds."""
    totem = config.totem
    times = {
        "token timeout": (totem.token, _MAX_TOKEN),
        "consensus timeout": (totem.consensus, 1.2 * _MAX_TOKEN),
        "merge timeout": (totem.merge, _MAX_TOKEN),
    }
    for number, link in sorted(config.links.items()):
        times[f"ping timeout of link {number}"] = link.ping_timeout, _MAX_TOKEN
        times[f"time in which link {number} comes up"] = link.pong_count * link.ping_interval, _MAX_TOKEN
    return times


def _nodes(old: ClusterConfig, new: ClusterConfig) -> list[str]:
    before, after = old.transport.nodes, new.transport.nodes
    sentences = [f"node {before[n].name} (id {n}) removed" for n in sorted(before.keys() - after.keys())]
    sentences += [f"node {after[n].name} (id {n}) added" for n in sorted(after.keys() - before.keys())]
    return sentences


def _whole_links(old: ClusterConfig, new: ClusterConfig) -> dict[int, str]:
    """Return a one-sentence description of each link that the new configuration adds or removes."""
    found = {link: f"link {link} removed" for link in sorted(old.transport.links.keys() - new.transport.links.keys())}
    for link in sorted(new.transport.links.keys() - old.transport.links.keys()):
        nodes = [node for _, node in sorted(new.transport.nodes.items()) if link in node.addresses]
        listed = ", ".join(f"{node.name} {node.addresses[link]}" for node in nodes[:_LISTED])
        more = f" and {len(nodes) - _LISTED} more" if len(nodes) > _LISTED else ""
        found[link] = f"link {link} added ({listed}{more})"
    return found


def _link_of(path: str) -> int | None:
    """Return the number of the link that a configuration key belongs to, or None if it belongs to no link."""
    match = re.fullmatch(r"nodelist\.node\.\d+\.ring(\d)_addr|totem\.interface\.(\d+)\..+", path)
    return int(match[1] or match[2]) if match else None


def _belongs_to_changed_node(path: str, old: ClusterConfig, new: ClusterConfig) -> bool:
    """Return True if the key belongs to an added or removed node, which is reported as a single change."""
    match = re.match(r"nodelist\.node\.(\d+)\.", path)
    if match is None:
        return False
    node = int(match[1])
    return (node in old.transport.nodes) != (node in new.transport.nodes)


def _describe_path(path: str, old: ClusterConfig, new: ClusterConfig) -> str:
    """Return a readable name for a node's or link's key, such as `node n2: ring1_addr`. Leave other paths unchanged."""
    if match := re.match(r"nodelist\.node\.(\d+)\.(.+)", path):
        known = new.transport.nodes.get(int(match[1])) or old.transport.nodes.get(int(match[1]))
        return f"node {known.name if known else match[1]}: {match[2]}"
    if match := re.match(r"totem\.interface\.(\d+)\.(.+)", path):
        return f"link {match[1]}: {match[2]}"
    return path
