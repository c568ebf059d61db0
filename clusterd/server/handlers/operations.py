"""Defines the handler of each operation that clusterd/control/operations.py declares.

Handlers run on the event loop. A handler that is not `async` answers from memory and never blocks. It reads the node's
state when it runs, so a verdict's lease is checked at that moment.

An `async` handler is cancelled if the client disconnects or the request's timeout expires. The operation itself
continues. If an operation may have been written to a log, its handler raises OutcomeUnknown, never Refused. Handlers
raise only the errors that clusterd/control/errors.py translates. Any other error is a bug.

The server checks permissions before it calls a handler. Paths are normalized: relative, without empty, `.` or `..`
components; "" is the root.
"""

from __future__ import annotations

import time
from collections.abc import Callable
from typing import Final, TypeVar

from cfs.tree.permissions import after_private
from clusterd.control import operations as declared
from clusterd.control import requests as ask
from clusterd.control.codes import CONTRACT
from clusterd.control.operation import HandledOperation, Operation
from clusterd.control.responses import device, files, network, status
from clusterd.server.connections.subscriptions import Client, EventQueue, Subscription
from clusterd.server.handlers.change_stream import ChangeStream
from clusterd.server.handlers.group_stream import GroupStream
from clusterd.server.handlers.lease_stream import LeaseStream
from clusterd.server.handlers.node_handlers import NodeHandlers
from clusterd.server.handlers.tree_stream import TreeStream
from transport.link.events import format_address

_R = TypeVar("_R", bound=ask.Request)


def _answer(operation: Operation[_R], run: Callable[[NodeHandlers, _R], object]) -> HandledOperation:
    return HandledOperation.bind(operation, lambda node, asked, client, ident: run(node, asked))


def _answer_to(operation: Operation[_R], run: Callable[[NodeHandlers, _R, Client], object]) -> HandledOperation:
    """Handle an operation whose response depends on the client."""
    return HandledOperation.bind(operation, lambda node, asked, client, ident: run(node, asked, client))


def _stream(operation: Operation[_R], run: Callable[[NodeHandlers, _R, Client, int], Subscription]) -> HandledOperation:
    return HandledOperation.bind(operation, run)


def _ping(node: NodeHandlers, _: ask.NoArguments) -> status.Pong:
    return {"contract": CONTRACT, "version": node.version, "log_index": node.log_index}


def _transaction(node: NodeHandlers, asked: ask.Transaction, client: Client) -> object:
    """Make several changes, after the client's earlier ones."""
    run = node.files.transaction if client.has_unstarted_requests else node.files.start_transaction
    return run(list(asked.conditions.items()), asked.parts, asked.operation_id)


def _put(node: NodeHandlers, asked: ask.Put, revision: int | None, client: Client) -> object:
    """Write a file, after the client's earlier changes."""
    put = node.files.put if client.has_unstarted_requests else node.files.start_put
    return put(asked.path, asked.data, revision, asked.operation_id)


def _list(node: NodeHandlers, asked: ask.List, client: Client) -> files.Listing:
    """Return a page of a directory without the entries that this client may not see."""
    page = node.files.ls(asked.path, asked.recursive, asked.after, asked.limit)
    while not (shown := [row for row in page["entries"] if client.may_touch(row["path"])]) and page["more"]:
        # The next page starts after the last entry of this one, so this one must not be empty.
        page = node.files.ls(asked.path, asked.recursive, after_private(page["entries"][-1]["path"]), asked.limit)
    return {**page, "entries": shown}


def _write_note(node: NodeHandlers, asked: ask.WriteLog, client: Client) -> status.LogWritten:
    node.record.add_note(client.caller, asked)
    return {"time": time.time()}


def _cut(node: NodeHandlers, asked: ask.CutList) -> status.Cuts:
    cuts: list[status.Cut] = [{"from": cut.from_, "to": cut.to, "link": cut.link} for cut in asked.cuts]
    node.set_cuts(cuts)
    return {"cuts": cuts}


def _ports(node: NodeHandlers, _: ask.NoArguments) -> network.Ports:
    return {"ports": [{"link": link, "local": format_address(at)} for link, at in sorted(node.network.ports().items())]}


async def _probe_members(node: NodeHandlers, asked: ask.ProbeMembers) -> network.Probes:
    return {"probes": await node.network.measure_nodes(asked.seconds)}


async def _probe(node: NodeHandlers, asked: ask.Probe) -> network.Probes:
    targets: list[network.ProbeTarget] = [
        {"name": each.name, "address": each.address, "port": each.port, "link": each.link} for each in asked.targets
    ]
    return {"probes": await node.network.measure_hosts(targets, asked.secret, asked.seconds)}


async def _check_device(node: NodeHandlers, asked: ask.DeviceCheck) -> device.ArbiterPaths:
    return {"nodes": await node.arbiter_check.from_all(asked.host, asked.port)}


async def _probe_listen(node: NodeHandlers, asked: ask.ProbeListen) -> network.ProbesHeard:
    return {"heard": await node.network.listen(asked.secret, asked.seconds, asked.once)}


def _watch_quorum(node: NodeHandlers, _: ask.NoArguments, client: Client, ident: int) -> Subscription:
    """Stream the current verdict, then each new one."""
    events = EventQueue(client, ident)
    events.cancel = node.watch_quorum(events.push)
    events.push(node.views.quorum())
    return events


def _watch_events(node: NodeHandlers, asked: ask.WatchEvents, client: Client, ident: int) -> Subscription:
    """Stream the latest events, oldest first, then each new one."""
    events = EventQueue(client, ident)
    events.cancel = node.watch_events(events.push)
    for event in node.past_events()["events"][-asked.past :] if asked.past else ():
        events.push(event)
    return events


def _watch_log(node: NodeHandlers, asked: ask.WatchLog, client: Client, ident: int) -> Subscription:
    """Stream the newest entries, oldest first, then each new one."""
    events = EventQueue(client, ident)

    def push(entry: status.LogEntry) -> None:
        matches = asked.user in (None, entry["user"]) and asked.node in (None, entry["node"])
        if matches and (asked.kinds is None or entry["kind"] in asked.kinds):
            events.push(entry)

    events.cancel = node.watch_log(push)
    for entry in reversed(node.local.log(asked.limit, asked.user, asked.node, asked.kinds)["entries"]):
        events.push(entry)
    return events


def _watch_files(node: NodeHandlers, asked: ask.WatchFiles, client: Client, ident: int) -> Subscription:
    after = node.files.ls("", False, None, 1)["revision"] if asked.revision is None else asked.revision
    return ChangeStream(client, ident, node, asked.path, after)


_TABLE: Final = (
    # The node and its cluster
    _answer(declared.PING, _ping),
    _answer_to(declared.STATUS, lambda n, r, c: {**n.views.status(), "socket": c.socket_counts()}),
    _answer(declared.QUORUM, lambda n, r: n.views.quorum()),
    _answer(declared.NODES, lambda n, r: n.views.nodes()),
    _answer(declared.QDEVICE, lambda n, r: {"qdevice": n.views.device()}),
    _answer(declared.PROGRAMS, lambda n, r: n.list_programs()),
    _answer(declared.QDEVICE_CHECK, _check_device),
    _answer(declared.LINKS, lambda n, r: n.views.links()),
    _stream(declared.QUORUM_WATCH, _watch_quorum),
    _stream(declared.EVENTS, _watch_events),
    _answer(declared.PAST_EVENTS, lambda n, r: n.past_events()),
    # Cluster changes
    _answer(declared.EXPECTED, lambda n, r: n.admin.set_expected(r.votes, r.dry_run)),
    _answer(declared.CONFIG_TEXT, lambda n, r: n.views.config_text()),
    _answer(declared.RELOAD, lambda n, r: n.admin.reload(r.dry_run)),
    _answer(declared.CONFIGURE, lambda n, r: n.admin.configure(r.text.encode(), r.version, r.dry_run)),
    _answer(declared.CONFIG_CONFIRMED, lambda n, r: n.admin.config_confirmed()),
    _answer(declared.CONFIG_BACK, lambda n, r: n.admin.config_back(r.dry_run)),
    _answer(declared.RECOVERY, lambda n, r: n.admin.recovery()),
    _answer_to(
        declared.RECOVER,
        lambda n, r, c: n.admin.recover(r.members, r.revision, c.caller.account + c.caller.origin, c.pid),
    ),
    _answer(declared.VERIFY_STORE, lambda n, r: n.admin.verify_store()),
    _answer(declared.KEY_ROTATE, lambda n, r: n.admin.rotate_key(r.dry_run)),
    # The replicated tree
    _answer_to(declared.FS_PUT, lambda n, r, client: _put(n, r, None, client)),
    _answer_to(declared.FS_CAS, lambda n, r, client: _put(n, r, r.revision, client)),
    _answer(declared.FS_WRITE, lambda n, r: n.files.write(r.path, r.offset, r.data, r.truncate, r.operation_id)),
    _answer(declared.FS_RM, lambda n, r: n.files.rm(r.path, r.recursive, r.operation_id)),
    _answer(declared.FS_MKDIR, lambda n, r: n.files.mkdir(r.path, r.parents, r.operation_id)),
    _answer(declared.FS_MV, lambda n, r: n.files.mv(r.path, r.to, r.operation_id)),
    _answer_to(declared.FS_TRANSACTION, _transaction),
    _answer(declared.FS_CAT, lambda n, r: n.files.cat(r.path, r.linearizable)),
    _answer(declared.FS_FILES, lambda n, r: n.files.read_files(r.paths, r.linearizable)),
    _answer(declared.FS_STAT, lambda n, r: n.files.stat(r.path)),
    _answer_to(declared.FS_LS, _list),
    _stream(declared.FS_WATCH, _watch_files),
    _stream(declared.FS_FOLLOW, lambda n, r, c, i: TreeStream(c, i, n, r.known)),
    _answer_to(declared.FS_LOG, lambda n, r, c: n.past.log(r.path, r.limit, c.may_touch)),
    _answer_to(declared.FS_AT, lambda n, r, c: n.past.at(r.path, r.revision, r.after, c.may_touch)),
    _answer(declared.FS_DISCARDED, lambda n, r: n.files.discarded()),
    _answer(declared.FS_DISCARDED_READ, lambda n, r: n.files.read_discarded(r.id, r.path)),
    _answer(declared.FS_OUTCOME, lambda n, r: n.files.outcome(r.operation_id)),
    # Process groups and leases
    _stream(declared.GROUP_JOIN, lambda n, r, c, i: GroupStream(c, i, n, r.group)),
    _answer_to(
        declared.GROUP_SEND,
        lambda n, r, c: n.group_senders.send_group(r.group.encode(), c.pid, r.messages, r.timeout),
    ),
    _stream(declared.LEASE, lambda n, r, c, i: LeaseStream(c, i, n, r.name, r.text, r.wait)),
    _answer(declared.LEASES, lambda n, r: n.local_leases.leases()),
    _answer(declared.LEASE_RELEASE, lambda n, r: n.local_leases.release_lease(r.name, r.operation_id)),
    # Status values, cluster log, metrics
    _answer(declared.VALUE_SET, lambda n, r: n.local.set_value(r.key, r.data)),
    _answer(declared.VALUE_GET, lambda n, r: n.local.value(r.key, r.node)),
    _answer(declared.VALUE_LIST, lambda n, r: n.local.list_values(r.key)),
    _answer_to(declared.LOG_WRITE, _write_note),
    _answer(declared.LOG_READ, lambda n, r: n.local.log(r.limit, r.user, r.node, r.kinds, r.since, r.until)),
    _stream(declared.LOG_WATCH, _watch_log),
    _answer(declared.METRICS, lambda n, r: n.local.metrics(r.key, r.history)),
    _answer(declared.SPECIAL, lambda n, r: n.local.special(r.name)),
    # Joining hosts
    _answer(declared.JOIN_CHECK, lambda n, r: n.admission.check(r.address, r.secret, r.joining_host(), r.code)),
    _answer(
        declared.JOIN_MEASURE,
        lambda n, r: n.admission.measure(r.address, r.secret, r.joining_host(), bytes.fromhex(r.probe), r.code),
    ),
    _answer(
        declared.JOIN,
        lambda n, r: n.admission.admit(r.address, r.secret, r.joining_host(), r.ticket, r.by, r.force, r.code),
    ),
    _answer(declared.JOIN_BACK, lambda n, r: n.admission.cancel_join(r.name, r.ticket)),
    _answer(declared.WEB_IDENTITY, lambda n, r: n.web_identity()),
    # Users of the web interface
    _answer(declared.WEB_LOGIN, lambda n, r: n.login.log_in(r.address, r.user, r.secret, r.code)),
    _answer(declared.WEB_RENEW, lambda n, r: n.login.renew(r.ticket)),
    _answer(declared.WEB_LOGOUT, lambda n, r: n.login.log_out(r.ticket)),
    _answer(declared.WEB_TOTP, lambda n, r: n.login.change_totp(r)),
    _answer(declared.WEB_LINK, lambda n, r: n.login.create_link()),
    # Networks
    _answer(declared.PORTS, _ports),
    _answer(declared.PROBE_MEMBERS, _probe_members),
    _answer(declared.PROBE, _probe),
    _answer(declared.PROBE_LISTEN, _probe_listen),
    # The daemon itself
    _answer(declared.DEBUG, lambda n, r: n.local.set_debug(r.on)),
    _answer(declared.LAB_CUTS, _cut),
)

OPERATIONS: Final[dict[str, HandledOperation]] = {operation.name: operation for operation in _TABLE}
