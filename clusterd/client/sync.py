# Generated from aio.py: change that file, then run .venv/bin/python -m compile.unasync
"""Provides the blocking client, with one method for each daemon operation.

    with Client() as cluster:
        verdict = cluster.quorum()
        if verdict["quorate"]:
            cluster.put("notes/today", b"hello")

The client connects on the first call, and reconnects if the connection is lost. Each stream (`watch`, `watch_quorum`,
`events`, `join_group` ...) has its own connection, so other calls can be made while the stream is being read.
"""

from __future__ import annotations

import contextlib
import time
from collections.abc import Generator, Iterator, Mapping, Sequence
from typing import TYPE_CHECKING, Any, cast

from clusterd.client.calls import Calls
from clusterd.client.errors import Missed, NoDaemon
from clusterd.client.protocol import GRACE, WRITE_TIMEOUT
from clusterd.control.codes import CHANGE_TIMEOUT, CONFIRM_TIMEOUT

if TYPE_CHECKING:
    from clusterd.client.lease import Lease
    from clusterd.control.responses import cluster, device, network
    from clusterd.control.responses import files as file_types
    from clusterd.control.responses import recovery as recovery_types
    from clusterd.control.responses import status as responses
    from clusterd.control.responses import tasks as task_responses
    from clusterd.control.responses.programs import Programs
    from clusterd.control.responses.shutdown import ShutdownState

_RETRY = 0.1  # seconds before the second attempt to reconnect; the first is immediate
_READING = 30.0  # seconds for a search in the history
_FIRST_TREE = 30.0  # seconds for a node that has just started to catch up
_QUARANTINE = 40.0  # seconds for loading a quarantined store
_MEASURING = 60.0  # extra seconds for measurements, because only a few paths are measured at a time


class Client(Calls):
    """A client for the daemon on this host. For use in one thread, one call at a time.

    path:       the path of the daemon's socket.
    timeout:    seconds to wait for the response to a read-only call.
    name:       the program's name, which is sent to the daemon.
    credential: a user's session ticket or API token, or "". If given, the client has that user's permissions.
    origin:     for the audit log, either that user's address or the name of the user who ran sudo. The daemon accepts
                this value only from root and from clusterd's services.

    Every method may raise a ClientError. NoDaemon means that nothing was changed. See errors.py for the other errors.
    """

    # cluster state

    def ping(self) -> responses.Pong:
        return cast("responses.Pong", self._query("ping"))

    def status(self) -> responses.Status:
        return cast("responses.Status", self._query("status"))

    def quorum(self) -> responses.Quorum:
        """Return whether this node has quorum, and why. The result is valid for `lease_s` seconds."""
        return cast("responses.Quorum", self._query("quorum"))

    def qdevice(self) -> device.DeviceStatus:
        """Return the state of the quorum device, as this node sees it."""
        return cast("device.DeviceStatus", self._query("qdevice"))

    def nodes(self) -> responses.Nodes:
        return cast("responses.Nodes", self._query("nodes"))

    def links(self) -> responses.Links:
        return cast("responses.Links", self._query("links"))

    def config_text(self) -> cluster.ConfigText:
        """Return this node's active corosync.conf."""
        return cast("cluster.ConfigText", self._query("config_text"))

    def watch_quorum(self) -> Iterator[responses.Quorum]:
        """Yield the current quorum state, then every change to it.

        Raises NoDaemon if the daemon exits. From then on the state is unknown: treat the node as not quorate.
        """
        while True:
            try:
                with contextlib.closing(self._stream("quorum_watch", {})) as verdicts:
                    for verdict in verdicts:
                        yield cast("responses.Quorum", verdict)
            except Missed:
                continue  # read too slowly; the next subscription starts with the current verdict

    def past_events(self) -> responses.PastEvents:
        """Return the latest events since the start of this node's daemon (at most 200), oldest first."""
        return cast("responses.PastEvents", self._query("past_events"))

    def events(self, past: int = 0) -> Iterator[responses.Event]:
        """Yield the latest `past` events (at most 200), then each new one.

        Raises Missed if they are read too slowly, or NoDaemon if the daemon exits.
        """
        return cast("Iterator[responses.Event]", self._stream("events", {"past": past}))

    # cluster changes; with dry_run, only report what would change

    def set_expected(self, votes: int, timeout: float = CHANGE_TIMEOUT, *, dry_run: bool = False) -> responses.Quorum:
        return cast("responses.Quorum", self._change("expected", {"votes": votes, "dry_run": dry_run}, timeout))

    def reload(self, timeout: float = CHANGE_TIMEOUT, *, dry_run: bool = False) -> cluster.Reloaded:
        """Apply this node's configuration file on all nodes.

        Raises ConfigRefused if the configuration is rejected. The error lists all problems.
        """
        return cast("cluster.Reloaded", self._change("reload", {"dry_run": dry_run}, timeout))

    def configure(
        self, text: str, version: int, *, dry_run: bool = False, timeout: float = CHANGE_TIMEOUT
    ) -> cluster.Reloaded:
        """Apply `text` as the new corosync.conf on all nodes.

        version: the version of the configuration on which the text is based (see `config_text`).
        Raises Conflict if another configuration has become active in the meantime.
        Raises ConfigRefused if the text is rejected. The error lists all problems.
        """
        arguments = {"text": text, "version": version, "dry_run": dry_run}
        return cast("cluster.Reloaded", self._change("configure", arguments, timeout))

    def config_confirmed(self, timeout: float = CONFIRM_TIMEOUT) -> cluster.Confirmed:
        """Wait until the unconfirmed configuration change, if any, has been confirmed by all nodes or rolled back."""
        seconds = timeout + GRACE
        return cast("cluster.Confirmed", self._query("config_confirmed", {"timeout": timeout}, seconds))

    def config_back(self, timeout: float = CHANGE_TIMEOUT, *, dry_run: bool = False) -> cluster.Reloaded:
        """Roll back the unconfirmed configuration change now. Raises Failed if there is none."""
        return cast("cluster.Reloaded", self._change("config_back", {"dry_run": dry_run}, timeout))

    def config_rewrite(self, timeout: float = CHANGE_TIMEOUT, *, dry_run: bool = False) -> cluster.Rewritten:
        """Replace this node's corosync.conf with the active configuration. Raises Failed if it cannot be written."""
        return cast("cluster.Rewritten", self._change("config_rewrite", {"dry_run": dry_run}, timeout))

    def rotate_key(self, timeout: float = CHANGE_TIMEOUT, *, dry_run: bool = False) -> cluster.Reloaded:
        return cast("cluster.Reloaded", self._change("key_rotate", {"dry_run": dry_run}, timeout))

    def recovery(self) -> recovery_types.Recovery:
        """Describe the members and data that remain after the cluster has lost its majority.

        Review the result before passing it to `recover`.
        """
        return cast("recovery_types.Recovery", self._query("recovery"))

    def recover(self, seen: recovery_types.Recovery, *, timeout: float = 120.0) -> recovery_types.Recovered:
        """Recover a cluster that has lost its majority, permanently keeping only the surviving members and data.

        seen: the result of `recovery`, which lists those members and the revision of the tree.
        """
        arguments = {"members": seen["members"], "revision": seen["revision"]}
        return cast("recovery_types.Recovered", self._change("recover", arguments, timeout))

    def shut_down(self, within: float, timeout: float = CHANGE_TIMEOUT) -> ShutdownState:
        """Begin to stop all guests, and to power off all hosts within `within` seconds. Needs no quorum."""
        return cast("ShutdownState", self._change("shutdown", {"within": within}, timeout))

    def watch_shutdown(self, timeout: float | None = None) -> Generator[ShutdownState, None, None]:
        """Yield this node's part in a shutdown: now, at each change, and every second while one is in progress.

        Raises Timeout if nothing arrives for `timeout` seconds, or NoDaemon if the daemon exits.
        """
        return cast("Generator[ShutdownState, None, None]", self._stream("shutdown_watch", {}, limit=lambda: timeout))

    def verify_store(self, timeout: float = 1200.0) -> responses.Verification:
        """Have the node read its store back from disk, and repair it if it is damaged."""
        return cast("responses.Verification", self._query("verify_store", {}, timeout))

    def set_cuts(self, cuts: list[responses.Cut], delays: list[responses.Delay] | None = None) -> None:
        """Cut or delay these paths, and restore all others. Requires a daemon started with --lab."""
        self._query("lab_cuts", {"cuts": cuts, "delays": delays} if delays else {"cuts": cuts})

    # requests from joining hosts, forwarded by the web service (fields: clusterd/control/requests/joining.py)

    def join_check(self, request: Mapping[str, Any], timeout: float = CHANGE_TIMEOUT) -> cluster.JoinCheck:
        return cast("cluster.JoinCheck", self._change("join_check", request, timeout))

    def join_measure(self, request: Mapping[str, Any], timeout: float = CHANGE_TIMEOUT) -> network.JoinProbes:
        return cast("network.JoinProbes", self._change("join_measure", request, timeout))

    def join(self, request: Mapping[str, Any], timeout: float = CHANGE_TIMEOUT) -> cluster.Joined:
        return cast("cluster.Joined", self._change("join", request, timeout))

    def join_back(self, request: Mapping[str, Any], timeout: float = CHANGE_TIMEOUT) -> cluster.TakenBack:
        return cast("cluster.TakenBack", self._change("join_back", request, timeout))

    def web_identity(self) -> cluster.WebIdentity:
        """Return this node's certificate and key for HTTPS. Raises NotFound if it has none."""
        return cast("cluster.WebIdentity", self._query("web_identity"))

    def programs(self) -> Programs:
        """Return the corosync and pmxcfs client programs that are connected to this node or were refused by it."""
        return cast("Programs", self._query("programs"))

    def qdevice_check(self, host: str, port: int) -> device.ArbiterPaths:
        """Test the connection from every member to an arbiter, and return each member's round-trip time."""
        return cast("device.ArbiterPaths", self._query("qdevice_check", {"host": host, "port": port}, 15.0))

    # network measurements from the daemon's own ports

    def ports(self) -> network.Ports:
        """Return the addresses at which this node receives datagrams from the other nodes."""
        return cast("network.Ports", self._query("ports"))

    def probe_members(self, seconds: float = 1.0) -> network.Probes:
        """Measure every path from this node to the other nodes, each for `seconds`."""
        limit = _MEASURING + 10 * seconds
        return cast("network.Probes", self._query("probe_members", {"seconds": seconds}, limit))

    def probe(self, targets: list[network.ProbeTarget], secret: bytes, seconds: float = 1.0) -> network.Probes:
        """Measure the paths to hosts that answer probes signed with `secret`, which is 10 to 64 random bytes."""
        arguments = {"targets": targets, "secret": secret, "seconds": seconds}
        return cast("network.Probes", self._query("probe", arguments, _MEASURING + 10 * seconds))

    def probe_listen(self, secret: bytes, seconds: float, *, once: bool = False) -> network.ProbesHeard:
        """Answer network probes for the given number of seconds, and return the hosts that sent them.

        secret: only probes signed with this secret are answered.
        once:   True to stop when the first measurement has ended.
        """
        arguments = {"secret": secret, "seconds": seconds, "once": once}
        return cast("network.ProbesHeard", self._query("probe_listen", arguments, _MEASURING + seconds))

    # files; to repeat an operation safely after OutcomeUnknown, pass that error's operation_id

    def put(
        self, path: str, data: bytes, *, timeout: float = WRITE_TIMEOUT, operation_id: str | None = None
    ) -> file_types.Written:
        """Create or replace a file. Its parent directory must exist.

        The result's `durable_on` lists the nodes that have stored the file on disk.
        """
        return cast("file_types.Written", self._write("fs_put", {"path": path, "data": data}, timeout, operation_id))

    def cas(
        self, path: str, data: bytes, revision: int, *, timeout: float = WRITE_TIMEOUT, operation_id: str | None = None
    ) -> file_types.Written:
        """Write a whole file, but only if it has the expected revision (compare-and-set).

        revision: the expected revision, or 0 if the file must not exist.
        Raises Conflict if the revision differs. The error contains the current revision.
        """
        arguments = {"path": path, "data": data, "revision": revision}
        return cast("file_types.Written", self._write("fs_cas", arguments, timeout, operation_id))

    def write(
        self,
        path: str,
        offset: int,
        data: bytes,
        *,
        truncate: bool = False,
        timeout: float = WRITE_TIMEOUT,
        operation_id: str | None = None,
    ) -> file_types.Written:
        """Write `data` at `offset` in an existing file.

        truncate: True to end the file after `data`.
        """
        arguments = {"path": path, "offset": offset, "data": data, "truncate": truncate}
        return cast("file_types.Written", self._write("fs_write", arguments, timeout, operation_id))

    def remove(
        self, path: str, *, recursive: bool = False, timeout: float = WRITE_TIMEOUT, operation_id: str | None = None
    ) -> file_types.Changed:
        arguments = {"path": path, "recursive": recursive}
        return cast("file_types.Changed", self._write("fs_rm", arguments, timeout, operation_id))

    def mkdir(
        self, path: str, *, parents: bool = False, timeout: float = WRITE_TIMEOUT, operation_id: str | None = None
    ) -> file_types.Changed:
        """Create a directory.

        parents: True to create missing parent directories too, and to succeed if the directory already exists.
        """
        arguments = {"path": path, "parents": parents}
        return cast("file_types.Changed", self._write("fs_mkdir", arguments, timeout, operation_id))

    def move(
        self, path: str, to: str, *, timeout: float = WRITE_TIMEOUT, operation_id: str | None = None
    ) -> file_types.Changed:
        return cast("file_types.Changed", self._write("fs_mv", {"path": path, "to": to}, timeout, operation_id))

    def transaction(
        self,
        parts: Sequence[Mapping[str, Any]],
        conditions: Mapping[str, int] | None = None,
        *,
        timeout: float = WRITE_TIMEOUT,
        operation_id: str | None = None,
    ) -> file_types.Done:
        """Make several changes in order, either all of them or none.

        The changes can contain up to 256 KiB of data in total. A transaction with a single `put` can contain a whole
        file.

        parts:      `{"op": "put", "path": "a", "data": b"x"}` and so on (`Part` in clusterd/control/requests/files.py).
        conditions: path -> the revision that the entry must have before the first change, or 0 if it must not exist.
        Raises Conflict if a condition is not met.
        """
        arguments = {"parts": parts, "conditions": conditions or {}}
        return cast("file_types.Done", self._write("fs_transaction", arguments, timeout, operation_id))

    def follow(
        self, known: Mapping[str, Any] | None = None, *, timeout: float | None = _FIRST_TREE
    ) -> Generator[file_types.FollowEvent, None, None]:
        """Yield the whole tree and then every change, so that the caller can maintain a copy.

        The events are described in server/handlers/tree_stream.py. A `mark` event means that the copy is complete up to
        a certain revision. Only root and the daemon's user may call this method.

        known:   the last `mark` event of an earlier connection, to resume from that revision.
        timeout: seconds to wait for each event, or None for no limit. It applies only until the first `mark`.
        Raises Timeout if no event arrives in time, as happens with a damaged store.
        Raises NoDaemon if the daemon exits.
        """
        with contextlib.closing(self._stream("fs_follow", {"known": known}, limit=lambda: timeout)) as events:
            for event in events:
                if "mark" in event:
                    timeout = None
                yield cast("file_types.FollowEvent", event)

    def cat(self, path: str, *, linearizable: bool = False, timeout: float = WRITE_TIMEOUT) -> file_types.FileData:
        """Read a file.

        linearizable: True to include every write acknowledged on any node before this call. Requires quorum.
        """
        arguments = {"path": path, "linearizable": linearizable, "timeout": timeout}
        return cast("file_types.FileData", self._query("fs_cat", arguments, timeout + GRACE))

    def files(
        self, paths: Sequence[str], *, linearizable: bool = False, timeout: float = WRITE_TIMEOUT
    ) -> file_types.Files:
        """Read up to 1000 files of at most 8 MiB in total, all at the same tree revision."""
        arguments = {"paths": paths, "linearizable": linearizable, "timeout": timeout}
        return cast("file_types.Files", self._query("fs_files", arguments, timeout + GRACE))

    def stat(self, path: str) -> file_types.Entry:
        return cast("file_types.Entry", self._query("fs_stat", {"path": path}))

    def ls(self, path: str = "", *, recursive: bool = False) -> file_types.Listing:
        """List a directory.

        More than 1000 entries are fetched in several calls. In that case, `revision` comes from the first call, and
        some entries may be newer. A watch that starts at this revision misses no changes.
        """
        pages = self.pages(path, recursive=recursive)
        listing = next(pages)
        for page in pages:
            listing["entries"] += page["entries"]
        listing["more"] = False
        return listing

    def pages(self, path: str = "", *, recursive: bool = False) -> Iterator[file_types.Listing]:
        """List a directory in pages of 1000 entries, fetched on demand, so that only one page is in memory."""
        arguments: dict[str, Any] = {"path": path, "recursive": recursive}
        while True:
            page = cast("file_types.Listing", self._query("fs_ls", arguments))
            after = page["entries"][-1]["path"] if page["more"] else None
            yield page
            if after is None:
                return
            arguments["after"] = after

    def watch(
        self, path: str = "", revision: int | None = None, *, reconnect: bool = True
    ) -> Iterator[file_types.Change]:
        """Yield the changes below `path`, each once and in order.

        revision:  yield the changes after this revision, or only new ones if it is None.
        reconnect: if the daemon exits, wait for it and continue after the last change, instead of raising NoDaemon.
        Raises Failed if the store no longer has the next changes when the watch starts or reconnects, or Missed if
        changes are lost at any other time.
        """
        if revision is None:
            listing = self._query("fs_ls", {"limit": 1})
            revision = listing["revision"]
        delay = 0.0
        while True:
            try:
                arguments = {"path": path, "revision": revision}
                with contextlib.closing(self._stream("fs_watch", arguments)) as changes:
                    for change in changes:
                        delay = 0.0
                        revision = change["revision"]
                        yield cast("file_types.Change", change)
            except NoDaemon:
                if not reconnect:
                    raise
                time.sleep(delay)
                delay = min(2.0, delay * 2 or _RETRY)

    def history(self, path: str = "", limit: int = 1000) -> file_types.PastChanges:
        """Return the latest changes to an entry and everything below it, newest first, as recorded by this node."""
        return cast("file_types.PastChanges", self._query("fs_log", {"path": path, "limit": limit}, _READING))

    def at(self, path: str, revision: int) -> list[file_types.PastEntry]:
        """Return an entry and everything below it as they were at an earlier revision, sorted by path."""
        found: list[file_types.PastEntry] = []
        after: str | None = ""
        while after is not None:
            arguments = {"path": path, "revision": revision, "after": after}
            page = cast("file_types.PastEntries", self._query("fs_at", arguments, _READING))
            found += page["entries"]
            after = page["after"]
        return found

    def discarded(self) -> file_types.Discarded:
        """Return descriptions of the data that this node has quarantined."""
        return cast("file_types.Discarded", self._query("fs_discarded"))

    def read_discarded(self, ident: str, path: str = "") -> file_types.Quarantined:
        """Return the files in one item of quarantined data, or the content of one file if `path` is given.

        Only administrators may call this method.
        """
        arguments = {"id": ident, "path": path}
        return cast("file_types.Quarantined", self._query("fs_discarded_read", arguments, _QUARANTINE))

    def outcome(self, operation_id: str) -> file_types.Outcome:
        """Return the outcome of an operation that raised OutcomeUnknown."""
        return cast("file_types.Outcome", self._query("fs_outcome", {"operation_id": operation_id}))

    # users of the web interface

    def log_in(self, address: str, user: str, secret: str, code: str = "") -> cluster.LoggedIn:
        """Log in a user and return a session ticket. Only the web service and administrators may call this method.

        address: the address from which the user connected.
        user:    the user's name, or "" if the secret comes from a one-time link.
        code:    the current TOTP code, if the user has a second factor.
        Raises Denied if the secret is wrong, or after too many failed attempts.
        """
        arguments = {"address": address, "user": user, "secret": secret, **({"code": code} if code else {})}
        return cast("cluster.LoggedIn", self._query("web_login", arguments))

    def change_totp(self, address: str, ticket: str, secret: str, code: str, key: str) -> cluster.LoggedIn:
        """Enable or remove the second factor of a session's user, and return the session's new ticket.

        secret: the user's password.
        code:   a TOTP code from the factor that is being enabled or removed.
        key:    the new factor's key, in base32; "" to remove the current factor.
        """
        arguments = {"address": address, "ticket": ticket, "secret": secret, "code": code, "key": key}
        return cast("cluster.LoggedIn", self._change("web_totp", arguments, CHANGE_TIMEOUT))

    def renew_session(self, ticket: str) -> cluster.LoggedIn:
        """Return a new ticket for a session that is still valid. Raises Denied for any other ticket."""
        return cast("cluster.LoggedIn", self._query("web_renew", {"ticket": ticket}))

    def end_session(self, ticket: str, address: str = "") -> cluster.LoggedOut:
        """End a ticket's session on all connected nodes.

        address: the browser's address, for the audit log.
        """
        arguments = {"ticket": ticket, "address": address} if address else {"ticket": ticket}
        return cast("cluster.LoggedOut", self._query("web_logout", arguments))

    def tasks(self, limit: int = 50, guest: int | None = None) -> task_responses.Tasks:
        """Return the recent tasks of all nodes, newest first. guest: include only the tasks of this guest."""
        return cast("task_responses.Tasks", self._query("task_list", {"limit": limit, "guest": guest}))

    def task(self, ident: str, wait: float = 0.0) -> task_responses.TaskDetails:
        """Return a task of the web interface or the API. wait: seconds to wait for its end, at most 60."""
        answer = self._query("task_get", {"id": ident, "wait": wait}, self.timeout + wait)
        return cast("task_responses.TaskDetails", answer)

    def report_task(self, report: Mapping[str, Any]) -> task_responses.TaskStored:
        """Store the state of one of the web service's tasks. See ReportTask in clusterd/control/requests/tasks.py."""
        return cast("task_responses.TaskStored", self._query("task_report", report))

    def create_web_link(self) -> cluster.WebLink:
        """Return the secret of a one-time link, with which one browser can log in on this node as administrator."""
        return cast("cluster.WebLink", self._query("web_link"))

    # status values, the cluster log and metrics: outside the tree, and available without quorum

    def set_value(self, key: str, data: bytes, *, timeout: float = WRITE_TIMEOUT) -> responses.ValueSet:
        """Set a status value for this node.

        key:  1 to 255 bytes of UTF-8.
        data: at most 32 KiB, or empty to delete the value.
        """
        return cast("responses.ValueSet", self._change("value_set", {"key": key, "data": data}, timeout))

    def value(self, key: str, node: str | None = None) -> responses.StatusValue:
        """Return a node's latest status value for `key`. Raises NotFound.

        node: the node's name, or None for this node.
        """
        return cast("responses.StatusValue", self._query("value_get", {"key": key, "node": node}))

    def values(self, key: str) -> responses.StatusValues:
        """Return the latest status value of each node that has set `key`, including offline nodes."""
        return cast("responses.StatusValues", self._query("value_list", {"key": key}))

    def write_log(
        self, text: str, *, tag: str = "note", user: str = "root", priority: int = 6, timeout: float = WRITE_TIMEOUT
    ) -> responses.LogWritten:
        """Add a note to the cluster log. Only root and the daemon's user can choose `user`.

        See docs/reference/security.md.

        priority: 0 (emergency) to 7 (debug).
        """
        arguments = {"text": text, "tag": tag, "user": user, "priority": priority}
        return cast("responses.LogWritten", self._change("log_write", arguments, timeout))

    def log(
        self,
        limit: int = 50,
        user: str | None = None,
        *,
        node: str | None = None,
        kinds: Sequence[str] | None = None,
        since: float | None = None,
        until: float | None = None,
    ) -> responses.ClusterLog:
        """Return the latest log entries (at most 1000) that match all conditions, newest first.

        user:  the user whose entries to return.
        node:  the name of the node that wrote them.
        kinds: any of membership, quorum, link, store, admin and program.
        since: only entries written at or after this Unix time.
        until: only entries written before this Unix time.
        """
        conditions = {"user": user, "node": node, "kinds": kinds, "since": since, "until": until}
        return cast("responses.ClusterLog", self._query("log_read", {"limit": limit, **conditions}))

    def watch_log(
        self, limit: int = 0, user: str | None = None, *, node: str | None = None, kinds: Sequence[str] | None = None
    ) -> Iterator[responses.LogEntry]:
        """Yield the latest `limit` log entries (at most 200), then each new one. Raises the same errors as `events`.

        user, node, kinds: as for `log`.
        """
        arguments = {"limit": limit, "user": user, "node": node, "kinds": kinds}
        return cast("Iterator[responses.LogEntry]", self._stream("log_watch", arguments))

    def metrics(self, key: str = "pve2-node/", *, history: bool = False) -> responses.Metrics:
        """Return the metrics whose names start with `key`.

        history: True to include the values of the last few minutes, not only the latest.
        """
        return cast("responses.Metrics", self._query("metrics", {"key": key, "history": history}))

    def special(self, name: str) -> responses.Special:
        """Return the text of a special file: `.members`, `.vmlist`, `.version`, `.clusterlog`, `.rrd` or `.debug`."""
        return cast("responses.Special", self._query("special", {"name": name}))

    def set_debug(self, on: bool, *, timeout: float = WRITE_TIMEOUT) -> responses.Debug:
        """Enable debug messages in this node's log, or restore the log level with which its daemon was started."""
        return cast("responses.Debug", self._change("debug", {"on": on}, timeout))

    # leases: locks that only one process in the cluster can hold at a time

    def lease(self, name: str, *, text: str = "", wait: float | None = None) -> Lease:
        """Return a lease to use as a context manager. Only one process in the cluster can hold it at a time.

        text: the purpose of the lease, shown by `clusterctl lock list`.
        wait: seconds to wait for the lease, 0 to fail at once, or None to wait indefinitely.
        """
        from clusterd.client.lease import Lease  # most programs do not use leases

        return Lease(self, name, text, wait)

    def leases(self) -> responses.Leases:
        """Return each lease's holder and queue."""
        return cast("responses.Leases", self._query("leases"))

    def release_lease(
        self, name: str, *, timeout: float = WRITE_TIMEOUT, operation_id: str | None = None
    ) -> responses.LeaseReleased:
        """Revoke a lease, whichever node its holder is on. Return the former holder and the queue of waiting processes.

        The holder is None if an earlier attempt has already carried out this operation.
        Raises NotFound if the lease is not held.
        """
        return cast("responses.LeaseReleased", self._write("lease_release", {"name": name}, timeout, operation_id))

    # closed process groups: this process becomes a member and exchanges messages with the others

    def join_group(self, group: str) -> Generator[responses.GroupEvent, None, None]:
        """Join `group` (1 to 128 bytes of UTF-8) and yield its events. The first event lists this process in `joined`.

        All members receive the same messages and membership changes in the same order. Closing the iterator leaves the
        group. If a process exits without leaving, it is reported to the other members as `procdown`. Raises Missed if
        events are read too slowly, or NoDaemon if the daemon exits. In either case, this process is no longer a member.
        """
        stream = self._stream("group_join", {"group": group}, farewell=True)
        return cast("Generator[responses.GroupEvent, None, None]", stream)

    def send_group(self, group: str, messages: Sequence[bytes], *, timeout: float = WRITE_TIMEOUT) -> responses.Sent:
        """Send messages, in order, to a group that this process has joined.

        One call can send up to 1000 messages with a total size of at most 1 MiB. It waits until the ring has room.
        Raises OutcomeUnknown if only some of the messages were sent. The error's `sent` gives the count.
        """
        return cast("responses.Sent", self._change("group_send", {"group": group, "messages": messages}, timeout))
