"""Defines the directories and addresses of labs, and the file `lab.json` that describes a lab.

    /var/tmp/clusterd-lab-UID/NAME/          the lab, or a symbolic link to the directory given with `--dir`
        lab.json  cuts.json  delays.json     the lab's settings, and its simulated link failures and distances
        arbiter/                             like a node's directory, but without configuration and keys
                                             (only with `--arbiter`)
        n1/ n2/ ...                          corosync.conf authkey identity.key clusterd.sock clusterd.log pid state/
                                             run.json ended.json exit.json (clusterd/lab/process.py)
                                             web.json clusterd-web.log: the port and the output of the web interface
                                             services.log: the output of the services selected with `--with`
    /var/tmp/clusterd-lab-UID/NAME.lock      locked while a command changes the lab

Only the user who created a lab can read its directory. This module avoids slow imports, so that commands start quickly.
"""

from __future__ import annotations

import contextlib
import fcntl
import json
import os
import stat
from collections.abc import Iterator
from typing import Any

from clusterd.client.errors import Denied, Failed, NotFound, Timeout, UsageError
from clusterd.control.codes import ARBITER
from clusterd.host.waiting import Deadline

MAX_NAME = 32
DEFAULT = "default"  # the lab used without --lab
_ARBITER_HOST = 99
"""The last number of the arbiter's address, which no node has."""


class Lab:
    """A test cluster, as described by `lab.json`.

    ids:             the nodes' ids, 1 to N.
    arbiter:         True if the lab includes an arbiter.
    services:        the extra services that run on each node (clusterd/host/extensions.py).
    sites:           a letter for each node, which is the name of its site; or "".
    votes, settings: the values passed to `lab up`.
    """

    def __init__(self, name: str, directory: str, shape: dict[str, Any]) -> None:
        self.name = name
        self.directory = directory
        self.base: int = shape["base"]
        self.links: int = shape["links"]
        self.votes: list[int] = shape["votes"]
        self.settings: list[str] = shape["set"]
        self.arbiter = bool(shape.get("arbiter"))
        self.services: list[str] = shape.get("with", [])
        self.sites: str = shape.get("sites", "")
        self.ids = list(range(1, shape["nodes"] + 1))

    def shape(self) -> dict[str, Any]:
        return {
            "base": self.base,
            "nodes": len(self.ids),
            "links": self.links,
            "votes": self.votes,
            "set": self.settings,
            "arbiter": self.arbiter,
            "with": self.services,
            "sites": self.sites,
        }

    @property
    def processes(self) -> list[int]:
        """The ids of all daemons in the lab: the arbiter, if there is one, and the nodes."""
        return [*([ARBITER] if self.arbiter else []), *self.ids]

    def node(self, text: str) -> int:
        """Return the id for a node's number, a node's name or the word `arbiter`.

        Raises NotFound if the lab has no such node or no arbiter.
        """
        if text == "arbiter" and self.arbiter:
            return ARBITER
        number = text.removeprefix("n")
        if number.isascii() and number.isdigit() and int(number) in self.ids:
            return int(number)
        if text == "arbiter":
            raise NotFound(f"lab {self.name!r} has no arbiter", f"create the lab with {self.command('up N --arbiter')}")
        raise NotFound(
            f"lab {self.name!r} has no node {text!r}",
            f"its nodes are 1 to {len(self.ids)}{' and arbiter' if self.arbiter else ''}",
        )

    def nodes(self, texts: list[str]) -> list[int]:
        """Return the sorted, unique ids of nodes given by id, name, site, comma-separated list or `all`.

        `all` means all nodes, without the arbiter. Raises NotFound.
        """
        words = [word for text in texts for word in text.split(",")]
        groups = {"all": self.ids} | {site: [n for n in self.ids if self.sites[n - 1] == site] for site in self.sites}
        return sorted({node for word in words for node in groups.get(word) or [self.node(word)]})

    def command(self, words: str) -> str:
        """Return a `clusterctl lab` command for this lab, for use in hints."""
        return command(self.name, words)

    def node_dir(self, ident: int) -> str:
        return f"{self.directory}/{'arbiter' if ident == ARBITER else f'n{ident}'}"

    def socket(self, ident: int) -> str:
        return f"{self.node_dir(ident)}/clusterd.sock"

    def log(self, ident: int) -> str:
        return f"{self.node_dir(ident)}/clusterd.log"

    def config(self, ident: int) -> str:
        return f"{self.directory}/n{ident}/corosync.conf"

    def web_port(self, ident: int) -> int | None:
        """Return the port of a node's web interface, or None if the node was never started."""
        port = read_json(f"{self.node_dir(ident)}/web.json")
        return port if isinstance(port, int) else None

    def web_address(self, ident: int) -> str | None:
        """Return the address of a node's web interface, or None if the node was never started."""
        port = self.web_port(ident)
        return None if port is None else f"https://{self.addresses(ident)[0]}:{port}/"

    @property
    def cuts_file(self) -> str:
        return f"{self.directory}/cuts.json"

    @property
    def arbiter_address(self) -> str:
        return f"127.{self.base}.0.{_ARBITER_HOST}"

    def addresses(self, ident: int) -> list[str]:
        return [f"127.{self.base}.{link}.{ident}" for link in range(self.links)]


def describe(ident: int, article: str = "the ") -> str:
    """Return `node N` or `the arbiter`."""
    return f"{article}arbiter" if ident == ARBITER else f"node {ident}"


def command(name: str, words: str) -> str:
    """Return `clusterctl --lab NAME lab WORDS`, omitting the option for the default lab."""
    return f"clusterctl{'' if name == DEFAULT else f' --lab {name}'} lab {words}"


def labs_directory() -> str:
    """Return the path of the directory that contains this user's labs."""
    return f"/var/tmp/clusterd-lab-{os.geteuid()}"


def path_of_lab(name: str) -> str:
    """Return the path of a lab's directory, or of the link to it. Raises UsageError for an invalid name."""
    plain = name.replace("-", "").replace("_", "").replace(".", "")
    if not (plain.isascii() and plain.isalnum() and len(name) <= MAX_NAME and name[0] not in "-."):
        raise UsageError(f"invalid lab name {name!r}: use at most {MAX_NAME} letters, digits, `-`, `_` and `.`")
    return f"{labs_directory()}/{name}"


def make_labs_directory() -> str:
    """Create this user's labs directory. If it exists, check its owner, because anyone can write to /var/tmp."""
    path = labs_directory()
    with contextlib.suppress(FileExistsError):
        os.mkdir(path, 0o700)
    found = os.lstat(path)
    if not stat.S_ISDIR(found.st_mode) or found.st_uid != os.geteuid() or found.st_mode & 0o022:
        raise Denied(f"{path} must be a directory that only this user can write to", "move it away")
    return path


def load(name: str) -> Lab | None:
    """Return the lab, or None if it does not exist. Raises Failed if its files are damaged."""
    directory = os.path.realpath(path_of_lab(name))
    try:
        with open(f"{directory}/lab.json", encoding="utf-8") as file:
            return Lab(name, directory, json.load(file))
    except (FileNotFoundError, NotADirectoryError):
        return None
    except (OSError, ValueError, KeyError, TypeError) as error:
        raise Failed(f"{directory}/lab.json cannot be read: {error}", command(name, "down")) from None


def load_damaged(name: str) -> Lab:
    """Return a minimal Lab object for a lab whose lab.json is unreadable, so that `lab down` can remove the lab.

    Only the number of nodes is filled in.
    """
    directory = os.path.realpath(path_of_lab(name))
    nodes = sum(entry.startswith("n") for entry in os.listdir(directory))
    return Lab(name, directory, {"base": 0, "nodes": nodes, "links": 0, "votes": [], "set": []})


def load_existing(name: str) -> Lab:
    """Return the lab. Raises NotFound if it does not exist."""
    lab = load(name)
    if lab is None:
        raise NotFound(f"lab {name!r} does not exist", command(name, "up"))
    return lab


def lab_names() -> list[str]:
    """Return the names of this user's labs."""
    try:
        found = sorted(os.listdir(labs_directory()))
    except OSError:
        return []
    return [name for name in found if os.path.exists(f"{labs_directory()}/{name}/lab.json")]


def reserved_bases() -> set[int]:
    """Return the address bases of this user's labs, including stopped ones, which will need them later.

    Damaged labs are skipped, because they can only be removed.
    """
    found: set[int] = set()
    for name in lab_names():
        with contextlib.suppress(Failed):
            lab = load(name)
            found |= {lab.base} if lab is not None else set()
    return found


LOCK_TIMEOUT = 120.0
"""Seconds to wait for another command that is changing the lab."""


@contextlib.contextmanager
def locked(name: str) -> Iterator[None]:
    """Lock the lab against other commands. The kernel releases the lock if this process exits.

    Raises Timeout if another command holds the lock for longer than LOCK_TIMEOUT.
    """
    path = path_of_lab(name) + ".lock"
    make_labs_directory()
    deadline = Deadline(LOCK_TIMEOUT)
    while True:
        with open(path, "w", encoding="utf-8") as file:
            try:
                fcntl.flock(file, fcntl.LOCK_EX | fcntl.LOCK_NB)
            except BlockingIOError:
                if not deadline.sleep():
                    text = f"another command has been using lab {name!r} for more than {LOCK_TIMEOUT:g} s"
                    raise Timeout(text, f"nothing was changed; to find it, run `fuser -v {path}`") from None
                continue
            if not _is_current(path, file.fileno()):
                continue  # `lab down` has removed this lock file in the meantime: use a new one
            try:
                yield
            finally:
                if not os.path.lexists(path_of_lab(name)):
                    os.unlink(path)
            return


def _is_current(path: str, descriptor: int) -> bool:
    try:
        return os.path.samestat(os.stat(path), os.fstat(descriptor))
    except FileNotFoundError:
        return False


def write_json(path: str, value: object) -> None:
    """Write a value to a small JSON file, replacing the file atomically."""
    fresh = f"{path}.{os.getpid()}"
    with open(fresh, "w", encoding="utf-8") as file:
        json.dump(value, file)
    os.replace(fresh, path)


def read_json(path: str) -> Any:
    """Return the value in a JSON file, or None if the file is missing or invalid."""
    try:
        with open(path, encoding="utf-8") as file:
            return json.load(file)
    except (OSError, ValueError):
        return None
