"""Classifies cluster log entries by their tag, so that users can filter the log."""

from __future__ import annotations

from typing import Final, Literal, get_args

LogKind = Literal["membership", "quorum", "link", "store", "admin", "program"]
"""The subject of an entry.

membership, quorum: nodes that joined or left, and whether they may act. One node reports for all members.
link, store:        a node's own links and its own copy of the tree.
admin:              the record (clusterd/server/handlers/record.py), and the notes of clusterd's own programs.
program:            entries of all other programs.
"""
KINDS: Final[tuple[LogKind, ...]] = get_args(LogKind)
EVENTS: Final = tuple(kind for kind in KINDS if kind != "program")
"""The kinds that concern the cluster itself."""
Topic = Literal["change", "file", "read", "login", "refused", "summary", "note"]
"""The subject of an entry in the record. change: an administrative one. file: an ordinary one."""
TOPIC_TAGS: Final[dict[Topic, str]] = {
    "change": "clusterd",
    "file": "clusterd/file",
    "read": "clusterd/read",
    "login": "clusterd/login",
    "refused": "clusterd/refused",
    "summary": "clusterd/summary",
}
_TAGS: Final[dict[str, LogKind]] = {
    **dict.fromkeys(TOPIC_TAGS.values(), "admin"),
    "clusterd/membership": "membership",
    "clusterd/quorum": "quorum",
    "clusterd/link": "link",
    "clusterd/store": "store",
    "clusterctl": "admin",
    "clusterd-guests": "admin",
    "clusterd-terminal": "admin",
    "recover": "admin",
}


def tag_of(kind: LogKind) -> str:
    """Return the tag of the daemon's own entries of this kind: `clusterd/membership`, for example."""
    return "clusterd" if kind == "admin" else f"clusterd/{kind}"


def is_daemon_tag(tag: str) -> bool:
    """Return True for the tags that only the daemon's own entries have."""
    return tag.partition("/")[0] in ("clusterd", "recover")


def kind_of(tag: str) -> LogKind:
    """Return the kind of the entries with this tag."""
    return _TAGS.get(tag, "program")
