"""Lists the secrets that a removed node knows and the settings it could have changed, for an administrator to review.

Every node has all files and may change them. The removal itself replaces only the secrets that clusterd can replace
automatically.
"""

from __future__ import annotations

import json
import re
from collections.abc import Iterator
from typing import NamedTuple

from cfs.tree.permissions import is_private
from clusterd.auth import totp, web_users
from clusterd.client import Client, ClientError, NotFound
from clusterd.config.draft import ConfigDraft
from clusterd.paths import (
    API_TOKENS,
    AUTHORITY_KEY,
    AUTHORIZED_KEYS,
    JOIN_PASSWORD,
    JOIN_TOKENS,
    JOINING_FOLDER,
    KNOWN_HOSTS,
    LEASES,
    LEAVING_FOLDER,
    LOCKS,
    NODES_FOLDER,
    PRIVATE_FOLDER,
    RENAMING,
    STORAGES,
    WEB_FOLDER,
    WEB_USERS,
)
from quorum.device.credentials import PATH as DEVICE_KEY
from quorum.device.credentials import DeviceCredentials

_OWN_KEY = "pveproxy-ssl.key"
_SHOW_CONFIG = "clusterctl fs cat corosync.conf"
_COVERED = (
    *(JOIN_PASSWORD, WEB_FOLDER, AUTHORIZED_KEYS, KNOWN_HOSTS, DEVICE_KEY),  # have their own items
    *(AUTHORITY_KEY, JOIN_TOKENS),  # are replaced
    *(JOINING_FOLDER, LEAVING_FOLDER, RENAMING, LOCKS, LEASES),  # contain no secret
)


class Exposure(NamedTuple):
    """One category of secrets or settings to review after a node's removal, such as API tokens.

    code:    a stable identifier of the category, for use by programs.
    names:   the names of the affected items. Empty if the category is a single item, such as the cluster's password.
    command: the command that shows or replaces the items.
    """

    code: str
    what: str
    names: tuple[str, ...]
    command: str


def find_exposures(client: Client, node: str) -> list[Exposure]:
    """Return the secrets and settings to review after removing a node. A read error becomes an item in the list."""
    found: list[Exposure] = []
    try:
        found += _find_secrets(client, node)
        found += _find_settings(client, node)
    except ClientError as error:
        found.append(Exposure("unreadable", f"what could not be read ({error.message})", (), "clusterctl fs ls -R"))
    return [*found, Exposure("changes", "recent changes to all other files", (), "clusterctl fs log")]


def _find_secrets(client: Client, node: str) -> Iterator[Exposure]:
    private = _list_files(client, PRIVATE_FOLDER)
    users, api_tokens = (_names_in(private, folder) for folder in (WEB_USERS, API_TOKENS))
    if JOIN_PASSWORD in private:
        yield Exposure("password", "the cluster's password", (), "clusterctl password")
    accounts = [web_users.ADMIN, *users]
    factors = tuple(name for name in accounts if totp.read_factor(_read(client, web_users.user_path(name)).encode()))
    lines = [line.split() for line in _read(client, AUTHORIZED_KEYS).splitlines() if not line.startswith("#")]
    ssh = tuple(words[-1][-40:] for words in lines if words and words[-1] != f"root@{node}")
    of_nodes = _list_files(client, NODES_FOLDER)
    own = tuple(path.split("/")[1] for path in of_nodes if path.endswith(f"/{_OWN_KEY}"))
    other = tuple(path for path in private if not any(f"{path}/".startswith(f"{one}/") for one in _COVERED))
    other += tuple(filter(is_private, of_nodes))
    yield from _present(
        Exposure("users", "users and their passwords", users, "clusterctl user list"),
        Exposure("second_factors", "secrets of second factors", factors, "clusterctl user reset-totp NAME"),
        Exposure("api_tokens", "API tokens", api_tokens, "clusterctl api-token list"),
        Exposure("ssh_keys", "SSH keys of root", ssh, f"clusterctl fs cat {AUTHORIZED_KEYS}"),
        Exposure("own_certificates", "keys of your own certificates", own, "clusterctl certificate show"),
        Exposure("private_files", "other private files", other, "clusterctl fs ls -R priv"),
    )
    if DEVICE_KEY in private and not _is_replaceable(_read(client, DEVICE_KEY)):
        what = "the key for the arbiter, which only its administrator can replace"
        yield Exposure("arbiter_key", what, (), "clusterctl arbiter status")


def _is_replaceable(credentials: str) -> bool:
    """Return True if the cluster can replace these arbiter credentials without an administrator."""
    try:
        return bool(DeviceCredentials.decode(credentials.encode()).nodes)
    except ValueError:
        return False


def _find_settings(client: Client, node: str) -> Iterator[Exposure]:
    config = ConfigDraft(client.config_text()["text"].encode())
    heuristics = [key for section in config.sections("quorum", "device", "heuristics") for key in section.keys]
    commands = tuple(key.name for key in heuristics if key.name.startswith("exec_"))
    access = tuple(f"{key.name} {key.value}" for section in config.sections("uidgid") for key in section.keys)
    storages = tuple(re.findall(r"^\w+: *(\S+)", _read(client, STORAGES), re.MULTILINE))
    guests = tuple(sorted(json.loads(client.special(".vmlist")["text"]).get("ids", {}), key=int))
    status = client.status()
    nodes = tuple(one["name"] for one in status["nodes"] if one["name"] != node and not one["local"])
    yield from _present(
        Exposure("nodes", "other nodes", nodes, "clusterctl node list"),
        Exposure("heuristics", "commands of the heuristics", commands, _SHOW_CONFIG),
        Exposure("uidgid", "local accounts with access", access, _SHOW_CONFIG),
        Exposure("storages", "storages", storages, f"clusterctl fs cat {STORAGES}"),
        Exposure("guests", "guests", guests, "clusterctl guest list"),
    )
    if status["cluster"]["terminal"]:
        yield Exposure("terminal", "terminals in the web interface", (), "clusterctl config set web.terminal off")


def _present(*exposures: Exposure) -> Iterator[Exposure]:
    return (one for one in exposures if one.names)


def _names_in(paths: list[str], folder: str) -> tuple[str, ...]:
    return tuple(path.removeprefix(f"{folder}/") for path in paths if path.startswith(f"{folder}/"))


def _list_files(client: Client, folder: str) -> list[str]:
    try:
        return [entry["path"] for entry in client.ls(folder, recursive=True)["entries"] if entry["type"] != "dir"]
    except NotFound:
        return []


def _read(client: Client, path: str) -> str:
    """Return the text of a file, or "" if it does not exist."""
    return "".join(file["data"].decode(errors="replace") for file in client.files([path])["files"])
