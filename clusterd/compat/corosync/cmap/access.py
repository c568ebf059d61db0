"""Decides which users and groups may use corosync's services, based on the cmap keys `uidgid.*`.

Root and its group always have access. Other users and groups need one of the following:
- A `uidgid` section in corosync.conf, or in a file in the directory `uidgid.d`.
- A `uidgid.*` key that another program has set. Pacemaker grants its own daemons access in this way.

Only root on this host controls `uidgid.d` and the cmap keys. Users admitted through either of them therefore get more
rights than users listed in corosync.conf (docs/reference/security.md).
"""

from __future__ import annotations

import grp
import pwd
from asyncio import AbstractEventLoop, TimerHandle
from collections.abc import Collection, Iterable
from pathlib import Path

from clusterd.compat.corosync.cmap.keys import Keys
from clusterd.compat.corosync.cmap.values import Value, u8
from clusterd.compat.programs import UIDGID_DIRECTORY
from clusterd.compat.service import Credentials
from clusterd.config.parser import Key, Problems, parse
from transport.core import Log

CONFIGURED = "uidgid.config."
_MAX_FILES = 1000
_PAUSE = 5.0  # seconds between two readings of the directory
_WATCHED = 600.0  # seconds for which it is read again and again after a refusal
_ALLOWED = u8(1)


class AccessList:
    """Keeps the cmap keys `uidgid.config.*` up to date, and decides which programs may connect.

    keys:    the keys of the default map.
    loading: True while users and groups are being read.
    """

    def __init__(self, keys: Keys, loop: AbstractEventLoop, log: Log, directory: Path = Path(UIDGID_DIRECTORY)) -> None:
        self.keys = keys
        self._loop = loop
        self._log = log
        self._directory = directory
        self._text = b""
        self._in_files: Collection[str] = ()  # the keys that the directory defines
        self._problems: list[str] = []
        self.loading = False
        self._watch_until = 0.0
        self._pause: TimerHandle | None = None  # from the end of a reading

    def load(self, text: bytes) -> None:
        """Read the allowed users and groups from the configuration `text` and `uidgid.d`, in a worker thread."""
        self._text, self.loading = text, True
        reading = self._loop.run_in_executor(None, self._read, text)
        reading.add_done_callback(lambda done: self._on_loaded(text, *done.result()))

    def _read(self, text: bytes) -> tuple[dict[str, Value], list[str], Collection[str]]:
        return *configured_ids(text, self._directory), configured_ids(b"", self._directory)[0]

    def _on_loaded(self, text: bytes, ids: dict[str, Value], problems: list[str], in_files: Collection[str]) -> None:
        if text is self._text:
            self.loading, self._in_files = False, in_files
            self.keys.replace((CONFIGURED,), ids)
            for problem in problems:
                if problem not in self._problems:
                    self._log.warning(problem)
            self._problems = problems
            if self._pause is not None:
                self._pause.cancel()
            self._pause = self._loop.call_later(_PAUSE, self._on_pause_over)

    def _on_pause_over(self) -> None:
        self._pause = None
        if not self.loading and self._loop.time() < self._watch_until:
            self.load(self._text)

    def admits(self, who: Credentials) -> bool:
        """Return True if a `uidgid.*` key grants access to this user or its group.

        After a refusal, `uidgid.d` is reread every few seconds, so that a newly added file applies to the next attempt.
        """
        wanted = f"uid.{who.uid}", f"gid.{who.gid}"
        if any(self.keys.get(f"{prefix}{name}") == _ALLOWED for prefix in ("uidgid.", CONFIGURED) for name in wanted):
            return True
        self._watch_directory()
        return False

    def trusts(self, who: Credentials) -> bool:
        """Return True if this user or its group has access through `uidgid.d` or a key set by a program."""
        for name in (f"uid.{who.uid}", f"gid.{who.gid}"):
            if f"{CONFIGURED}{name}" in self._in_files or self.keys.get(f"uidgid.{name}") == _ALLOWED:
                return True
        self._watch_directory()
        return False

    def _watch_directory(self) -> None:
        self._watch_until = self._loop.time() + _WATCHED
        if not self.loading and self._pause is None:
            self.load(self._text)


def configured_ids(text: bytes, directory: Path) -> tuple[dict[str, Value], list[str]]:
    """Return the cmap keys for the users and groups that are granted access, and a list of the problems found.

    This may be slow, because the names may have to be looked up on a server.

    text:      the content of corosync.conf.
    directory: the directory with further `uidgid` sections.
    """
    keys: dict[str, Value] = {}
    problems: list[str] = []
    for file, content in [("corosync.conf", text), *_files(directory, problems)]:
        found = Problems()
        for section in parse(content, found).named("uidgid"):
            for key in section.keys:
                ident = _number(key)
                if ident is None:
                    problems.append(f"{file}:{key.line}: unknown {key.name}: {key.value}")
                else:
                    keys[f"{CONFIGURED}{key.name}.{ident}"] = _ALLOWED
        problems += found.lines(file)
    return keys, problems


def _files(directory: Path, problems: list[str]) -> Iterable[tuple[str, bytes]]:
    try:
        paths = sorted(path for path in directory.iterdir() if path.is_file())[:_MAX_FILES]
    except OSError:  # the directory is optional
        return
    for path in paths:
        try:
            yield str(path), path.read_bytes()
        except OSError as error:
            problems.append(f"cannot read {path}: {error.strerror}")


def _number(key: Key) -> int | None:
    """Return the id of a user or group, which may be given as a name."""
    try:
        if key.name == "uid":
            return int(key.value) if key.value.isdecimal() else pwd.getpwnam(key.value).pw_uid
        if key.name == "gid":
            return int(key.value) if key.value.isdecimal() else grp.getgrnam(key.value).gr_gid
    except (KeyError, ValueError):  # ValueError: a name with invalid characters
        pass
    return None
