"""Decides which requests belong in the audit log, and describes them in words.

Every operation that needs more than read permission is recorded, unless it is declared as `unrecorded`. If an operation
defines no `action` text, the log shows its name. Only names, paths and roles are taken from a request, because its data
may be secret.
"""

from __future__ import annotations

import json
import re
from collections.abc import Callable, Iterator, Mapping
from typing import Any, NamedTuple

import msgpack

from cfs.tree.leases import DIRECTORY as LEASES
from cfs.tree.locks import LOCK_DIRECTORY
from cfs.tree.permissions import is_key, is_private, may_contain_private
from clusterd.control.log_kinds import Topic
from clusterd.control.requests.base import Operation, Request
from clusterd.control.requests.cluster import ConfigChange
from clusterd.control.requests.files import (
    FileChange,
    Files,
    FilesAt,
    FollowTree,
    MakeDirectory,
    Move,
    Part,
    PathRequest,
    ReadDiscarded,
    Remove,
    Transaction,
)
from clusterd.control.requests.groups import Lease, ReleaseLease, SendToGroup
from clusterd.control.requests.values import SetValue
from clusterd.paths import API_TOKENS, HA_FOLDER, JOIN_PASSWORD, JOIN_TOKENS, NODES_FOLDER, RESERVED_IDS, WEB_USERS

GUESTS_GROUP = "clusterd-guests"
_NAMED = {WEB_USERS: "the user {}", API_TOKENS: "the API token {}", JOIN_TOKENS: "a join token"}
_BUSY = (f"{NODES_FOLDER}/", f"{HA_FOLDER}/", RESERVED_IDS)
"""The guests' daily changes must not use up the allowance for users and keys."""
_HEARTBEATS = ("lrm_status", "manager_status")  # Proxmox VE writes them every few seconds
_GUEST_QUESTIONS = ("ping", "log", "check-arrival", "check-standby", "list-backups")
_ROUTINE = (Lease, SetValue)
_PAST = {"read": "read", "set": "set", "write": "wrote", "take": "took", "log": "logged", "send": "sent"}
_MAX_USER_FILE = 4096  # bytes
_MAX_LIST = 250  # characters of a list of changes in one entry

Answer = Mapping[str, Any] | None
"""The answer to a request that has succeeded; None for any other."""
_INTERPRETED = frozenset(
    {"nodes", "priv", "ha", "sdn", "firewall", "mapping", "virtual-guest", "notification-templates", "reserved-ids"}
    | {"local", "qemu-server", "lxc", "openvz"}
)
"""Names in the root directory that clusterd or Proxmox VE acts on, with everything below them."""
_INTERPRETED_PREFIXES = ("clusterd", "corosync", "ceph", "vzdump", "pve-", "authkey", ".")
"""The dot is for special files, and for the temporary files of rsync and editors."""
_INTERPRETED_PATTERN = re.compile(r"\.cfg\b|\Ased[A-Za-z0-9]{6}\Z").search
"""Includes the temporary files that are about to replace such a file: `user.cfg.tmp.PID`, and that of `sed -i`."""


class Action(NamedTuple):
    """An action to record in the audit log.

    text: the description, starting with a verb in its base form, such as "remove".
    """

    topic: Topic
    text: str

    @property
    def done(self) -> str:
        """The description of the action in the past tense."""
        verb, _, rest = self.text.partition(" ")
        return f"{_PAST.get(verb, verb.removesuffix('e') + 'ed')} {rest}"


def is_changing(operation: Operation) -> bool:
    """Return True if this operation is declared to need an audit log entry, regardless of who calls it."""
    return operation.permission not in ("read", "group") and not operation.unrecorded


def _is_interpreted(path: str) -> bool:
    first = path.partition("/")[0]
    if not first or first in _INTERPRETED or first.startswith(_INTERPRETED_PREFIXES):
        return True
    return is_key(first) or _INTERPRETED_PATTERN(first) is not None


def is_secret(path: str) -> bool:
    return is_private(path) or is_key(path)


def topic_of(path: str) -> Topic | None:
    """Return the audit log topic for changes to this path.

    Return None if changes that local programs make to this path are not recorded.
    """
    if not _is_interpreted(path):
        return None
    if is_secret(path):
        return None if f"{path}/".startswith((f"{LOCK_DIRECTORY}/", f"{LEASES}/")) else "change"
    if may_contain_private(path) or not path.startswith(_BUSY):
        return "change"
    return None if path.rpartition("/")[2].startswith(_HEARTBEATS) else "file"


def may_matter(operation: Operation, request: Request, remote: bool) -> bool:
    """Return True if a request may need an audit log entry. This is a fast pre-check that runs on every request."""
    if isinstance(request, FileChange | Transaction):
        return remote or any(map(topic_of, request.touched()))
    if isinstance(request, SendToGroup):
        return remote or request.group == GUESTS_GROUP
    if is_changing(operation):
        return not getattr(request, "dry_run", False)
    return remote and bool(request.read())


def describe(operation: Operation, request: Request, answer: Answer, remote: bool, trusted: bool) -> Iterator[Action]:
    """Yield audit log actions for what a request did or, if it failed, what it tried to do.

    remote:  True if the request came over the network. If False, reads, leases and status values are omitted.
    trusted: True if the request came from root or the daemon's user on this host.
    """
    if isinstance(request, FileChange | Transaction):
        yield from _file_changes(request, remote)
    elif isinstance(request, SendToGroup):
        if request.group == GUESTS_GROUP:
            yield from _guest_requests(request.messages, trusted)
        else:
            yield Action("file", f"send messages to the group {request.group}")
    elif isinstance(request, FollowTree | ReadDiscarded) or not is_changing(operation):
        yield from _reads(request, answer) if remote else ()
    elif isinstance(request, _ROUTINE):
        yield from [Action("file", request.action())] if remote else ()
    elif isinstance(request, ConfigChange):
        yield from _configuration_changes(request.action(), answer)
    elif isinstance(request, ReleaseLease):
        holder = answer and answer["holder"]
        yield Action("change", f"take the lock {request.name} from {holder['node_name'] if holder else 'its holder'}")
    else:
        yield Action("change", request.action() or f"call {operation.name}")


def _configuration_changes(what: str, answer: Answer) -> Iterator[Action]:
    """Yield audit log actions for a configuration change. A long list of changes is split so that none is cut off."""
    if answer is None:
        yield Action("change", what)
        return
    lists: list[str] = []
    for change in answer["changed"]:
        if lists and len(lists[-1]) + len(change) < _MAX_LIST:
            lists[-1] += f"; {change}"
        else:
            lists.append(change)
    for changes in lists:
        yield Action("change", f"{what} (version {answer['config_version']}): {changes}")


def _reads(request: Request, answer: Answer) -> Iterator[Action]:
    if isinstance(request, FollowTree):
        yield Action("read", "read all of /etc/pve, including the private files")
    elif isinstance(request, ReadDiscarded):
        yield from [Action("read", f"read {request.path} in the quarantine {request.id}")] if request.path else ()
    else:
        paths, when = list(request.read()), ""
        if isinstance(request, FilesAt):
            when = f" as of revision {request.revision}"
            paths = paths if answer is None else [one["path"] for one in answer["entries"] if one["type"] == "file"]
        elif isinstance(request, Files) and answer is not None:
            paths = [one["path"] for one in answer["files"]]
        yield from (Action("read", f"read {path}{when}") for path in paths if is_secret(path))


def _file_changes(request: FileChange | Transaction, remote: bool) -> Iterator[Action]:
    for part in request.parts if isinstance(request, Transaction) else [request]:
        to: str | None = getattr(part, "to", None)
        verb = _verb(part)
        if isinstance(part, MakeDirectory) or getattr(part, "op", "") == "mkdir":
            if remote and not any(f"{folder}/".startswith(f"{part.path}/") for folder in _NAMED):
                yield Action("file", f"{verb} {part.path}")
        elif (topics := {topic_of(path) for path in (part.path, to) if path}) != {None} or remote:
            text = f"{verb} {_name(part.path)}{_rights(part) if to is None else f' to {_name(to)}'}"
            yield Action("change" if "change" in topics else "file", text)


def _verb(part: PathRequest) -> str:
    kinds = {Remove: "rm", MakeDirectory: "mkdir", Move: "mv"}
    kind = part.op if isinstance(part, Part) else kinds.get(type(part), "put")
    if kind in ("put", "write"):
        revision = getattr(part, "revision", None)
        return "write" if revision is None else "change" if revision else "add"
    return {"rm": "remove", "mkdir": "create the directory", "mv": "move", "touch": "touch"}[kind]


def _name(path: str) -> str:
    folder, _, name = path.rpartition("/")
    if folder in _NAMED:
        return _NAMED[folder].format(_short(name))
    return "the cluster's password" if path == JOIN_PASSWORD else _short(path)


def _rights(part: PathRequest) -> str:
    """Return a log suffix such as " (role admin, no second factor)" for a write to a user or token file.

    Return "" for any other change.
    """
    data = getattr(part, "data", b"")
    if part.path != JOIN_PASSWORD and part.path.rpartition("/")[0] not in (WEB_USERS, API_TOKENS):
        return ""
    try:
        fields = json.loads(bytes(data)) if len(data) <= _MAX_USER_FILE else {}
        facts = [f"role {role}" for role in ("admin", "viewer") if fields.get("role") == role]
        facts += [f"{'with' if 'totp' in fields else 'no'} second factor"] * ("kdf" in fields)
    except (ValueError, AttributeError, RecursionError):
        return ""
    return f" ({', '.join(facts)})" if facts else ""


def _short(path: str) -> str:
    """Shorten a long path in the middle, so that the text after the path still fits in the log entry."""
    return path if len(path) <= 120 else f"{path[:60]}...{path[-57:]}"


def _guest_requests(messages: list[bytes], trusted: bool) -> Iterator[Action]:
    """Yield an audit log action for each request to the guest service in these messages (guests/cluster/calls.py).

    Calls from one node's guest service to another's are skipped. They are recognized because they name no user.
    """
    for data in messages:
        if trusted and b"request" not in data[:64]:
            continue
        try:
            _, _, _, _, kind, fields = msgpack.unpackb(data)
        except (ValueError, TypeError):
            continue
        if kind != "request" or not isinstance(fields, dict):
            continue
        name, arguments = fields.get("operation"), fields.get("arguments")
        if not isinstance(name, str) or name in _GUEST_QUESTIONS or not isinstance(arguments, dict):
            continue
        if not trusted or fields.get("user") or name == "console":
            vmid = arguments.get("vmid")
            guest = f"guest {vmid}" if isinstance(vmid, int | str) else "a guest"
            yield Action("change", f"request `{name[:40]}` for {guest[:40]}")


def known_name(name: str, folder: str, exists: Callable[[str], bool]) -> str:
    """Return `name` if it is a plain word and a user or token with that name exists in `folder`; otherwise ""."""
    is_plain = name.isascii() and name.translate(str.maketrans("", "", "_.-")).isalnum()
    return name if is_plain and ((name, folder) == ("admin", WEB_USERS) or exists(f"{folder}/{name}")) else ""
