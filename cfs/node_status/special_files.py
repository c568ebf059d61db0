"""Formats the special files: `.members`, `.vmlist`, `.version`, `.clusterlog`, `.rrd` and `.debug`.

Programs parse these files as JSON, or sometimes line by line, so names, order and line breaks match those of pmxcfs.
Additional fields come at the end of an object. `.rrd` and `.debug` are plain text. Unlike in pmxcfs, the other files
are always valid JSON, even if they contain backslashes.
"""

from __future__ import annotations

import json
import re
import sys
from collections.abc import Iterable, Mapping
from dataclasses import dataclass

from cfs.node_status.cluster_log import ClusterLogEntry

SPECIAL_FILES = (".members", ".vmlist", ".version", ".clusterlog", ".rrd", ".debug")
LINKS = {"local": "nodes/{}", "qemu-server": "nodes/{}/qemu-server", "lxc": "nodes/{}/lxc", "openvz": "nodes/{}/openvz"}
"""Symbolic links in the root directory of the mounted tree. They point to this node's own directories."""

_CONTROL = re.compile(r"[\0-\x1f]")


@dataclass(frozen=True, slots=True)
class ClusterInfo:
    """The cluster as shown in `.members`.

    version: the configuration's version.
    nodes:   the number of configured nodes.
    """

    name: str
    version: int
    nodes: int
    quorate: bool


@dataclass(frozen=True, slots=True)
class MemberInfo:
    """A configured node as shown in `.members`.

    online: True if the node participates in the cluster; docs/reference/python-client.md has the exact rule.
    ip:     None if no address is known.
    """

    name: str
    id: int
    online: bool
    ip: str | None


def format_members(
    node: str, version: int, cluster: ClusterInfo | None = None, nodes: Iterable[MemberInfo] = (), stale: bool = False
) -> str:
    """Return the text of `.members`.

    cluster: None for a node that is not in a cluster.
    stale:   True if the data may be outdated, because the daemon is not answering.
    """
    lines = [f'"nodename": {_text(node)}', f'"version": {version}']
    if cluster is not None:
        lines.append(
            f'"cluster": {{ "name": {_text(cluster.name)}, "version": {cluster.version}, '
            f'"nodes": {cluster.nodes}, "quorate": {cluster.quorate:d} }}'
        )
        lines.append(f'"nodelist": {{\n{_lines(map(_member, nodes))}  }}')
    text = _object(lines)
    return mark_stale(text) if stale else text


def _member(member: MemberInfo) -> str:
    ip = "" if member.ip is None else f', "ip": {_text(member.ip)}'
    return f'  {_text(member.name)}: {{ "id": {member.id}, "online": {member.online:d}{ip}}}'


def mark_stale(text: str) -> str:
    """Add `"stale": 1` to the JSON object in a special file. Used while the daemon is not answering."""
    return text.removesuffix("\n}\n") + ',\n"stale": 1\n}\n'


def format_vmlist(version: int, guests: Iterable[tuple[int, str, str, int]]) -> str:
    """Return the text of `.vmlist`.

    guests: number, node, kind (qemu, lxc, openvz) and version of each guest.
    """
    listed = sorted(guests)
    nodes = {node: _text(node) for node in {guest[1] for guest in listed}}
    rows = [
        f'"{number}": {{ "node": {nodes[node]}, "type": "{kind}", "version": {changed} }}'
        for number, node, kind, changed in listed
    ]
    return _object([f'"version": {version}', *([f'"ids": {{\n{_lines(rows)}}}'] if rows else [])])


def format_version(
    starttime: int,
    clinfo: int,
    vmlist: int,
    files: Mapping[str, int],
    values: Mapping[str, Mapping[str, int]],
) -> str:
    """Return the text of `.version`.

    starttime: the daemon's start time in Unix seconds.
    files:     the change counter of each observed file, by path.
    values:    the change counter of each status value, by node name and key.
    """
    rows = [
        f"{_text(node)}: {{ {', '.join(f'{_text(key)}: {count}' for key, count in counters.items())} }}"
        for node, counters in values.items()
        if counters
    ]
    heads = [f'"starttime": {starttime}', f'"clinfo": {clinfo}', f'"vmlist": {vmlist}']
    counted = [f"{_text(path)}: {count}" for path, count in files.items()]
    return _object([*heads, *counted, f'"kvstore": {{\n{_lines(rows)}}}'])


def format_clusterlog(entries: Iterable[tuple[str, ClusterLogEntry]], size: int = sys.maxsize) -> str:
    """Return the text of `.clusterlog`.

    entries: (node name, log entry) pairs, newest first.
    size:    the maximum size of the text. The oldest entries are omitted if necessary.
    """
    rows = []
    size -= len(_object(['"data": [\n]']))
    for node, entry in entries:
        row = (
            f'{{"uid": {entry.number}, "time": {entry.time // 1_000_000}, "pri": {entry.priority}, '
            f'"tag": {_text(entry.tag)}, "pid": {entry.pid}, "node": {_text(node)}, "user": {_text(entry.user)}, '
            f'"msg": {_text(entry.text)}}}'
        )
        size -= len(row) + 2  # and a separator
        if size < 0:
            break
        rows.append(row)
    return _object([f'"data": [\n{_lines(rows)}]'])


def format_rrd(lines: Iterable[tuple[str, str]]) -> str:
    """Return the text of `.rrd`: one line `key:value:value...` per key. It is not JSON."""
    return "".join(f"{key}:{text}\n" for key, text in lines)


def format_debug(on: bool) -> str:
    """Return the text of `.debug`."""
    return f"{on:d}\n"


def _object(fields: list[str]) -> str:
    return "{\n" + ",\n".join(fields) + "\n}\n"


def _lines(rows: Iterable[str]) -> str:
    """Join the rows with commas, putting each row on its own line."""
    text = ",\n".join(rows)
    return f"{text}\n" if text else ""


def _text(value: str) -> str:
    """Return the value as an ASCII-only JSON string.

    Control characters become `#` and three decimal digits, as in pmxcfs.
    """
    return json.dumps(_CONTROL.sub(_number, value)).replace("\x7f", "\\u007f")


def _number(found: re.Match[str]) -> str:
    return f"#{ord(found[0]):03d}"
