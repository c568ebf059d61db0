"""Defines the handler of each operation that clusterd/control/requests/ declares.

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
from clusterd.control import requests as ask
from clusterd.control.codes import CONTRACT
from clusterd.control.requests.base import Request
from clusterd.control.responses import device, files, network, status
from clusterd.server.connections.handler import HandledOperation
from clusterd.server.connections.subscriptions import Client, EventQueue, Subscription
from clusterd.server.handlers.change_stream import ChangeStream
from clusterd.server.handlers.group_stream import GroupStream
from clusterd.server.handlers.lease_stream import LeaseStream
from clusterd.server.handlers.node_handlers import NodeHandlers
from clusterd.server.handlers.tree_stream import TreeStream
from transport.link.events import format_address

_R = TypeVar("_R", bound=Request)


def _answer(request: type[_R], run: Callable[[NodeHandlers, _R], object]) -> HandledOperation:
    return HandledOperation.bind(request.operation, lambda node, asked, client, ident: run(node, asked))


def _answer_to(request: type[_R], run: Callable[[NodeHandlers, _R, Client], object]) -> HandledOperation:
    """Create the handler for an operation whose response depends on which client has sent the request."""
    return HandledOperation.bind(request.operation, lambda node, asked, client, ident: run(node, asked, client))


def _stream(request: type[_R], run: Callable[[NodeHandlers, _R, Client, int], Subscription]) -> HandledOperation:
    return HandledOperation.bind(request.operation, run)


def _ping(node: NodeHandlers, _: Request) -> status.Pong:
    return {"contract": CONTRACT, "version": node.version, "log_index": node.log_index}


def _transaction(node: NodeHandlers, asked: ask.files.Transaction, client: Client) -> object:
    """Run a transaction, preserving its order relative to the client's earlier changes."""
    run = node.files.transaction if client.has_unstarted_requests else node.files.start_transaction
    return run(list(asked.conditions.items()), asked.parts, asked.operation_id)


def _put(node: NodeHandlers, asked: ask.files.Put, revision: int | None, client: Client) -> object:
    """Write a file, preserving the order of this write relative to the client's earlier changes."""
    put = node.files.put if client.has_unstarted_requests else node.files.start_put
    return put(asked.path, asked.data, revision, asked.operation_id)


def _list(node: NodeHandlers, asked: ask.files.List, client: Client) -> files.Listing:
    """Return one page of a directory listing, excluding the entries that this client may not see."""
    page = node.files.ls(asked.path, asked.recursive, asked.after, asked.limit)
    while not (shown := [row for row in page["entries"] if client.may_touch(row["path"])]) and page["more"]:
        # The next page starts after the last entry of this one, so this one must not be empty.
        page = node.files.ls(asked.path, asked.recursive, after_private(page["entries"][-1]["path"]), asked.limit)
    return {**page, "entries": shown}


def _write_note(node: NodeHandlers, asked: ask.values.WriteLog, client: Client) -> status.LogWritten:
    node.record.add_note(client.caller, asked)
    return {"time": time.time()}


def _cut(node: NodeHandlers, asked: ask.node.CutList) -> status.Cuts:
    cuts: list[status.Cut] = [{"from": cut.from_, "to": cut.to, "link": cut.link} for cut in asked.cuts]
    node.set_cuts(cuts, [{"nodes": one.nodes, "round_trip_s": one.round_trip_s} for one in asked.delays])
    return {"cuts": cuts}


def _ports(node: NodeHandlers, _: Request) -> network.Ports:
    return {"ports": [{"link": link, "local": format_address(at)} for link, at in sorted(node.network.ports().items())]}


async def _probe_members(node: NodeHandlers, asked: ask.network.ProbeMembers) -> network.Probes:
    return {"probes": await node.network.measure_nodes(asked.seconds)}


async def _probe(node: NodeHandlers, asked: ask.network.Probe) -> network.Probes:
    targets: list[network.ProbeTarget] = [
        {"name": each.name, "address": each.address, "port": each.port, "link": each.link} for each in asked.targets
    ]
    return {"probes": await node.network.measure_hosts(targets, asked.secret, asked.seconds)}


async def _check_device(node: NodeHandlers, asked: ask.network.DeviceCheck) -> device.ArbiterPaths:
    return {"nodes": await node.arbiter_check.from_all(asked.host, asked.port)}


async def _probe_listen(node: NodeHandlers, asked: ask.network.ProbeListen) -> network.ProbesHeard:
    return {"heard": await node.network.listen(asked.secret, asked.seconds, asked.once)}


def _watch_quorum(node: NodeHandlers, _: Request, client: Client, ident: int) -> Subscription:
    """Stream the current quorum state, then every change to it."""
    events = EventQueue(client, ident)
    events.cancel = node.watch_quorum(events.push)
    events.push(node.views.quorum())
    return events


def _watch_shutdown(node: NodeHandlers, _: Request, client: Client, ident: int) -> Subscription:
    events = EventQueue(client, ident)
    events.cancel = node.watch_shutdown(events.push)
    events.push(node.shutdown.state())
    return events


def _watch_events(node: NodeHandlers, asked: ask.node.WatchEvents, client: Client, ident: int) -> Subscription:
    """Stream the latest events, oldest first, then each new one."""
    events = EventQueue(client, ident)
    events.cancel = node.watch_events(events.push)
    for event in node.past_events()["events"][-asked.past :] if asked.past else ():
        events.push(event)
    return events


def _watch_log(node: NodeHandlers, asked: ask.values.WatchLog, client: Client, ident: int) -> Subscription:
    """Stream the latest cluster log entries, oldest first, and then each new entry as it is added."""
    events = EventQueue(client, ident)

    def push(entry: status.LogEntry) -> None:
        matches = asked.user in (None, entry["user"]) and asked.node in (None, entry["node"])
        if matches and (asked.kinds is None or entry["kind"] in asked.kinds):
            events.push(entry)

    events.cancel = node.watch_log(push)
    for entry in reversed(node.local.log(asked.limit, asked.user, asked.node, asked.kinds)["entries"]):
        events.push(entry)
    return events


def _watch_files(node: NodeHandlers, asked: ask.files.WatchFiles, client: Client, ident: int) -> Subscription:
    after = node.files.ls("", False, None, 1)["revision"] if asked.revision is None else asked.revision
    return ChangeStream(client, ident, node, asked.path, after)


_TABLE: Final = (
    # The node and its cluster
    _answer(ask.node.Ping, _ping),
    _answer_to(ask.node.GetStatus, lambda n, r, c: {**n.views.status(), "socket": c.socket_counts()}),
    _answer(ask.node.GetQuorum, lambda n, r: n.views.quorum()),
    _answer(ask.node.ListNodes, lambda n, r: n.views.nodes()),
    _answer(ask.node.GetDevice, lambda n, r: {"qdevice": n.views.device()}),
    _answer(ask.node.ListPrograms, lambda n, r: n.list_programs()),
    _answer(ask.network.DeviceCheck, _check_device),
    _answer(ask.node.ListLinks, lambda n, r: n.views.links()),
    _stream(ask.node.WatchQuorum, _watch_quorum),
    _stream(ask.node.WatchEvents, _watch_events),
    _answer(ask.node.ListEvents, lambda n, r: n.past_events()),
    # Cluster changes
    _answer(ask.cluster.Expected, lambda n, r: n.admin.set_expected(r.votes, r.dry_run)),
    _answer(ask.cluster.GetConfig, lambda n, r: n.views.config_text()),
    _answer(ask.cluster.Reload, lambda n, r: n.admin.reload(r.dry_run)),
    _answer(ask.cluster.RewriteConfig, lambda n, r: n.admin.rewrite_config(r.dry_run)),
    _answer(ask.cluster.Configure, lambda n, r: n.admin.configure(r.text.encode(), r.version, r.dry_run)),
    _answer(ask.cluster.AwaitConfirmation, lambda n, r: n.admin.config_confirmed()),
    _answer(ask.cluster.RollBackConfig, lambda n, r: n.admin.config_back(r.dry_run)),
    _answer(ask.cluster.GetRecovery, lambda n, r: n.admin.recovery()),
    _answer_to(
        ask.cluster.Recover,
        lambda n, r, c: n.admin.recover(r.members, r.revision, c.caller.account + c.caller.origin, c.pid),
    ),
    _answer(ask.node.VerifyStore, lambda n, r: n.admin.verify_store()),
    _answer(ask.cluster.RotateKey, lambda n, r: n.admin.rotate_key(r.dry_run)),
    _answer(ask.cluster.ShutDown, lambda n, r: n.shutdown.begin(r.within)),
    _stream(ask.cluster.WatchShutdown, _watch_shutdown),
    # The replicated tree
    _answer_to(ask.files.Put, lambda n, r, client: _put(n, r, None, client)),
    _answer_to(ask.files.CompareAndSet, lambda n, r, client: _put(n, r, r.revision, client)),
    _answer(ask.files.Write, lambda n, r: n.files.write(r.path, r.offset, r.data, r.truncate, r.operation_id)),
    _answer(ask.files.Remove, lambda n, r: n.files.rm(r.path, r.recursive, r.operation_id)),
    _answer(ask.files.MakeDirectory, lambda n, r: n.files.mkdir(r.path, r.parents, r.operation_id)),
    _answer(ask.files.Move, lambda n, r: n.files.mv(r.path, r.to, r.operation_id)),
    _answer_to(ask.files.Transaction, _transaction),
    _answer(ask.files.Cat, lambda n, r: n.files.cat(r.path, r.linearizable)),
    _answer(ask.files.Files, lambda n, r: n.files.read_files(r.paths, r.linearizable)),
    _answer(ask.files.Stat, lambda n, r: n.files.stat(r.path)),
    _answer_to(ask.files.List, _list),
    _stream(ask.files.WatchFiles, _watch_files),
    _stream(ask.files.FollowTree, lambda n, r, c, i: TreeStream(c, i, n, r.known)),
    _answer_to(ask.files.FileLog, lambda n, r, c: n.past.log(r.path, r.limit, c.may_touch)),
    _answer_to(ask.files.FilesAt, lambda n, r, c: n.past.at(r.path, r.revision, r.after, c.may_read_history)),
    _answer(ask.files.ListDiscarded, lambda n, r: n.files.discarded()),
    _answer(ask.files.ReadDiscarded, lambda n, r: n.files.read_discarded(r.id, r.path)),
    _answer(ask.files.OutcomeOf, lambda n, r: n.files.outcome(r.operation_id)),
    # Process groups and leases
    _stream(ask.groups.JoinGroup, lambda n, r, c, i: GroupStream(c, i, n, r.group)),
    _answer_to(
        ask.groups.SendToGroup,
        lambda n, r, c: n.group_senders.send_group(r.group.encode(), c.pid, r.messages, r.timeout),
    ),
    _stream(ask.groups.Lease, lambda n, r, c, i: LeaseStream(c, i, n, r.name, r.text, r.wait)),
    _answer(ask.groups.ListLeases, lambda n, r: n.local_leases.leases()),
    _answer(ask.groups.ReleaseLease, lambda n, r: n.local_leases.release_lease(r.name, r.operation_id)),
    # Status values, cluster log, metrics
    _answer(ask.values.SetValue, lambda n, r: n.local.set_value(r.key, r.data)),
    _answer(ask.values.GetValue, lambda n, r: n.local.value(r.key, r.node)),
    _answer(ask.values.ListValues, lambda n, r: n.local.list_values(r.key)),
    _answer_to(ask.values.WriteLog, _write_note),
    _answer(ask.values.ReadLog, lambda n, r: n.local.log(r.limit, r.user, r.node, r.kinds, r.since, r.until)),
    _stream(ask.values.WatchLog, _watch_log),
    _answer(ask.values.ReadMetrics, lambda n, r: n.local.metrics(r.key, r.history)),
    _answer(ask.values.ReadSpecial, lambda n, r: n.local.special(r.name)),
    # Joining hosts
    _answer(ask.joining.JoinCheck, lambda n, r: n.admission.check(r.address, r.secret, r.joining_host(), r.code)),
    _answer(
        ask.joining.JoinMeasure,
        lambda n, r: n.admission.measure(r.address, r.secret, r.joining_host(), bytes.fromhex(r.probe), r.code),
    ),
    _answer(
        ask.joining.Join,
        lambda n, r: n.admission.admit(r.address, r.secret, r.joining_host(), r.ticket, r.by, r.force, r.code),
    ),
    _answer(ask.joining.JoinBack, lambda n, r: n.admission.cancel_join(r.name, r.ticket)),
    _answer(ask.logins.GetWebIdentity, lambda n, r: n.web_identity()),
    # Users of the web interface
    _answer(ask.logins.LogIn, lambda n, r: n.login.log_in(r.address, r.user, r.secret, r.code)),
    _answer(ask.logins.RenewTicket, lambda n, r: n.login.renew(r.ticket)),
    _answer(ask.logins.LogOut, lambda n, r: n.login.log_out(r.ticket)),
    _answer(ask.logins.ChangeTotp, lambda n, r: n.login.change_totp(r)),
    _answer(ask.logins.CreateLoginLink, lambda n, r: n.login.create_link()),
    # Tasks of the web interface and the API
    _answer(ask.tasks.ListTasks, lambda n, r: n.tasks.list_tasks(r.limit, r.guest)),
    _answer_to(ask.tasks.GetTask, lambda n, r, c: n.tasks.get(r.id, r.wait, c.caller)),
    _answer_to(ask.tasks.ReportTask, lambda n, r, c: n.tasks.store(r, c)),
    # Networks
    _answer(ask.network.ListPorts, _ports),
    _answer(ask.network.ProbeMembers, _probe_members),
    _answer(ask.network.Probe, _probe),
    _answer(ask.network.ProbeListen, _probe_listen),
    # The daemon itself
    _answer(ask.node.SetDebug, lambda n, r: n.local.set_debug(r.on)),
    _answer(ask.node.CutList, _cut),
)

OPERATIONS: Final[dict[str, HandledOperation]] = {operation.name: operation for operation in _TABLE}
