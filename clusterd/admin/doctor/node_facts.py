"""Collects facts about the checked node from its daemon, files and process."""

from __future__ import annotations

import os
from collections.abc import Callable, Iterator
from contextlib import ExitStack, contextmanager
from functools import cached_property
from itertools import pairwise
from pathlib import Path
from typing import TYPE_CHECKING, Any, Protocol

from clusterd.admin.cluster.status import full_status
from clusterd.client.errors import ClientError, NoDaemon
from clusterd.control.codes import DEFAULT_SOCKET
from clusterd.host import owner
from clusterd.host.presence import is_missing
from clusterd.state.config_files import DaemonOptions, read_config
from clusterd.state.node_paths import DEFAULT_CONFIG, DEFAULT_STATE

if TYPE_CHECKING:
    from clusterd.client import Client
    from clusterd.config.schema import ClusterConfig
    from clusterd.control.responses.status import Link, Metric, Status


class Repairable(Protocol):
    def hint(self) -> str:
        """Return a hint naming the damaged file that keeps the daemon from starting, and the fix; "" if none."""


class SelectedNode(Protocol):
    """The node to check, either on this host or in a lab. The CLI's Terminal implements this protocol."""

    node: str | None

    @property
    def lab_name(self) -> str: ...
    def socket(self) -> str: ...
    def client(self) -> Client: ...
    def hint_for(self, error: ClientError) -> str: ...
    def stopped_node(self) -> Repairable | None: ...


def _read_options(pid: int) -> DaemonOptions:
    """Return the options of a running daemon, or the defaults if its command line cannot be read."""
    try:
        line = Path(f"/proc/{pid}/cmdline").read_bytes().decode(errors="replace").split("\0")
    except OSError:
        line = []
    words = [part for word in line for part in (word.split("=", 1) if word.startswith("--") else [word])]
    given = dict(pairwise(words))
    paths = {name: Path(given[f"--{name}"]) for name in ("config", "state", "key", "identity") if f"--{name}" in given}
    return DaemonOptions(
        config=paths.get("config", DEFAULT_CONFIG),
        state=paths.get("state", DEFAULT_STATE),
        node=given.get("--node"),
        key=paths.get("key"),
        identity=paths.get("identity"),
        socket=given.get("--socket", DEFAULT_SOCKET),
        lab="--lab" in words,
    )


class NodeFacts:
    """Collects facts about the node being checked. Each fact is loaded on first use, and is None if it is unknown.

    If the daemon does not answer, only the method `client` raises an error. Facts that depend on `options` raise
    NotFound if the selected lab or lab node does not exist.

    config_errors: the errors in the configuration file.
    query_error:   the error message of the last failed query, or "".
    query_hint:    the hint of the last failed query, or "".
    verify_error:  the reason why `verify_store` failed, or "".
    is_hung:       True if the daemon's socket is open, but the last failed query got no answer.
    """

    def __init__(self, selected: SelectedNode) -> None:
        self._selected = selected
        self.config_errors: list[str] = []
        self.query_error = ""
        self.query_hint = ""
        self.verify_error = ""
        self.is_hung = False

    # -- the daemon ------------------------------------------------------------------------------------------

    def client(self) -> Client:
        """Return a connection for checks that make several queries. Raises ClientError."""
        return self._selected.client()

    def query(self, operation: str, *arguments: Any, **named: Any) -> Any:
        """Call the client method named `operation`, and return its result, or None if the call fails."""
        return self._ask(lambda client: getattr(client, operation)(*arguments, **named))

    def verify_store(self) -> None:
        """Make the daemon verify its store on disk. Call this before reading `status`, which contains the result."""
        if self.query("verify_store") is None:
            self.verify_error = self.query_error

    def _ask(self, ask: Callable[[Client], Any]) -> Any:
        try:
            with self._selected.client() as client:
                return ask(client)
        except ClientError as error:
            self.query_error, self.query_hint = error.message, self._selected.hint_for(error)
            self.is_hung = isinstance(error, NoDaemon) and error.reason == "silent"
            return None

    @cached_property
    def status(self) -> Status | None:
        answer: Status | None = self._ask(full_status)
        return answer

    @cached_property
    def links(self) -> list[Link]:
        found = self.query("links") if self.status is not None else None
        return found["links"] if found is not None else []

    @cached_property
    def active_text(self) -> str | None:
        """The text of the active configuration."""
        found = self.query("config_text") if self.status is not None else None
        return found["text"] if found is not None else None

    @cached_property
    def clock_reports(self) -> dict[str, list[Metric]] | None:
        """The nodes' reports about their versions and clocks from the last few minutes, by node name."""
        from clusterd.health.clock_report import KEY

        found = self.query("metrics", KEY, history=True) if self.status is not None else None
        if found is None:
            return None
        reports: dict[str, list[Metric]] = {}
        for line in found["metrics"]:
            reports.setdefault(line["node"], []).append(line)
        return reports

    @cached_property
    def pid(self) -> int | None:
        """The daemon's process id, or None if there is no daemon or if its process is not visible from here."""
        pid = self.status["node"]["pid"] if self.status is not None else None
        return pid if pid is not None and os.path.exists(f"/proc/{pid}") else None  # noqa: PTH110

    # -- the files -------------------------------------------------------------------------------------------

    @cached_property
    def options(self) -> DaemonOptions:
        """The options of the running daemon.

        If no daemon is running, these are the options of the selected lab node or, outside a lab, the defaults.
        """
        if self.pid is not None:
            return _read_options(self.pid)
        if self._selected.node:
            from clusterd.lab.layout import load_existing

            lab = load_existing(self._selected.lab_name)
            folder = Path(lab.node_dir(lab.node(self._selected.node)))
            return DaemonOptions(folder / "corosync.conf", folder / "state", node=folder.name)
        return DaemonOptions(DEFAULT_CONFIG, DEFAULT_STATE, node=None)

    @property
    def lab(self) -> bool:
        """True if the checked node belongs to a lab."""
        return bool(self._selected.node) or self.options.lab

    @contextmanager
    def owner_rights(self) -> Iterator[None]:
        """Access the daemon's files with the rights of its user inside the `with` block (clusterd/host/owner.py)."""
        directory = self.options.config.parent
        with ExitStack() as rights:
            if self.pid is not None:  # whoever controls the socket has chosen the process, and thus the paths
                rights.enter_context(owner.rights_of_owner(Path(self._selected.socket()).absolute().parent))
            rights.enter_context(owner.rights_of_owner(directory))
            yield

    @property
    def is_host(self) -> bool:
        """True if the checked daemon is this host's regular daemon: it uses the default socket and is not in a lab."""
        return not self.lab and self.options.socket == DEFAULT_SOCKET

    @cached_property
    def file_text(self) -> str | None:
        """The text of corosync.conf on disk, or None if it cannot be read."""
        try:
            with self.owner_rights():
                return str(self.options.config.read_bytes().decode("utf-8", "replace"))
        except OSError:
            return None

    @cached_property
    def damage_hint(self) -> str:
        """A hint naming the damaged file that keeps the daemon from starting, and the fix; "" if there is none."""
        node = self._selected.stopped_node() if self.status is None else None
        return node.hint() if node is not None else ""

    @property
    def no_cluster(self) -> bool:
        """True if neither corosync.conf nor its backup copy exists. False if this user lacks permission to check."""
        return is_missing(str(self.options.config)) and not self.damage_hint

    @cached_property
    def config(self) -> ClusterConfig | None:
        """The configuration with which the daemon would start, or None if it would reject the file."""
        from clusterd.config.parser import ConfigError

        try:
            return read_config(self.options.config, self.options.state, self.options.node, rights=self.owner_rights())
        except ConfigError as error:
            self.config_errors = error.lines
            return None
