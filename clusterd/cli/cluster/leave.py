"""`delnode` and `leave`: remove a node from the cluster."""

from __future__ import annotations

from typing import TYPE_CHECKING, Any

from clusterd.cli.context import CommandContext
from clusterd.cli.output import printable
from clusterd.cli.steps import Steps, check_may_change, confirm
from clusterd.client import Client, Conflict, Failed, NoDaemon, NoQuorum, NotFound
from clusterd.text import join_first

if TYPE_CHECKING:
    from clusterd.admin.exposure import Exposure
    from clusterd.admin.leave import Leftovers
    from clusterd.control.responses.status import Node
    from clusterd.state.node_paths import NodePaths


def delnode(context: CommandContext) -> int:
    from clusterd.admin import authority_clients
    from clusterd.admin import leave as leaving
    from clusterd.admin.exposure import find_exposures

    steps = Steps(context)

    def confirmed(node: Node) -> bool:
        for sentence in authority_clients.find_affected(client, node["name"]):
            steps.warn(sentence)
        if context["dry-run"]:
            return False
        confirm(f"Remove {node['name']} (id {node['id']}) from the cluster? (yes/no)", context["yes"])
        return True

    leave, force = bool(context["leave"]), bool(context["force"])
    with context.client() as client:
        check_may_change(client)
        try:
            node, left = leaving.remove_node(
                client, context["NODE"], leave=leave, force=force, confirm=confirmed, report=steps, warn=steps.warn
            )
        except NotFound:
            return _already_removed(context, client)
        review = find_exposures(client, node["name"])  # afterwards, when the node can no longer add anything
    name, files = node["name"], f"nodes/{node['name']}"
    answer = {
        "node": {"id": node["id"], "name": name},
        "dry_run": bool(context["dry-run"]),
        "was_online": node["online"],
        "guests": list(left.guests),
        "jobs": list(left.jobs),
        "job_names": {path: list(names) for path, names in left.jobs.items()},
        "files": files,
        "left": list(left.files),
        "review": [one._asdict() for one in review],
        "changed": [f"{name} was removed from the cluster"],
        "steps": steps.done,
        "warnings": steps.warnings,
    }
    would = f"{name} (id {node['id']}) would be removed"
    text = would if context["dry-run"] else _next_steps(name, left, files)
    context.print_answer(answer, lambda: f"{text}\n\n{describe_review(name, review)}")
    return 0


def describe_review(name: str, review: list[Exposure]) -> str:
    """Return a line for each thing to review, with its command."""

    lines = [f"{name} could read and change everything. If it may be in the wrong hands, review or replace:"]
    width = max(len(one.command) for one in review)
    for one in review:
        names = f": {join_first([each[:64] for each in one.names])}" if one.names else ""
        lines.append(f"  {one.command:{width}}  # {one.what}{names}")
    return "\n".join(map(printable, lines))


def _already_removed(context: CommandContext, client: Client) -> int:
    """Report success if the cluster has no such node. Raises Conflict if this host is not in a cluster.

    Raises NoQuorum if this node may not know all nodes.
    """
    status, wanted = client.status(), context["NODE"]
    if status["cluster"].get("standalone"):
        raise Conflict("this host is not in a cluster", "run this command on a member of the cluster")
    if not status["quorum"]["quorate"]:
        raise NoQuorum(f"this node may not know all nodes: {status['quorum']['reason']}")
    answer: dict[str, Any] = {
        "node": {"id": None, "name": wanted},
        "dry_run": bool(context["dry-run"]),
        "was_online": False,
        "guests": [],
        "jobs": [],
        "job_names": {},
        "files": None,
        "left": [],
        "review": [],
        "changed": [],
        "steps": [],
        "warnings": [],
    }
    names = ", ".join(node["name"] for node in status["nodes"])
    text = f"{wanted} is not in cluster {status['cluster']['name']}: already removed, or never added"
    context.print_answer(answer, lambda: printable(f"{text}. The nodes are {names}; nothing was changed"))
    return 0


def _next_steps(name: str, left: Leftovers, files: str) -> str:

    lines = [""]
    if left.files:
        own = join_first([path.removeprefix(f"{files}/") for path in left.files])
        lines += [f"The files of {name} are still in {files}: {printable(own)}", "When you no longer need them, run:"]
        lines += [f"  clusterctl fs rm -r {files}"]
    lines += ["To use that host again, standalone or in a cluster, run this on it:"]
    lines += ["  clusterctl start && clusterctl leave"]
    if left.jobs:
        lines.append(printable(f"Remove the entries for {name} from {left.describe_jobs()}."))
    return "\n".join(lines)


def leave(context: CommandContext) -> int:
    from clusterd.admin import authority_clients
    from clusterd.admin import leave as leaving
    from clusterd.admin.undo import resume
    from clusterd.host import disk_probe
    from clusterd.state.node_paths import node_paths

    where = node_paths(context["config"], context["state"], context.socket())
    where.check_permission()
    if where.state.is_dir():
        disk_probe.time_writes(where.state, 1)
    _lock = None if context["dry-run"] else resume.lock_host_files(where)  # held until this process exits
    found = leaving.find_membership(where)
    if found is None:
        return _already_standalone(context, where)
    begun = leaving.LeaveProgress.load(where, found)
    name, cluster = found.name_of(found.me), begun.cluster if begun else found.cluster_name
    steps = Steps(context)
    if not (begun and begun.agreed):
        alone = bool(context["alone"]) or begun is not None
        try:
            with context.client() as client:
                _check_may_leave(client, name, bool(context["force"]), alone)
                if not alone and len(found.transport.nodes) > 1 and client.quorum()["quorate"]:
                    for sentence in authority_clients.find_affected(client, name):
                        steps.warn(sentence)
        except NoDaemon as error:
            if not alone:
                start = "clusterctl stop && clusterctl start" if error.reason == "silent" else "clusterctl start"
                hint = f"run `{start}`; or add --alone, then run `clusterctl delnode` on another node"
                text = "this node's daemon does not respond, so it cannot ask the other nodes to remove this node"
                raise NoDaemon(text, hint) from error
    if context["dry-run"]:
        would = f"{name} would leave cluster {cluster}"
        answer = {"cluster": cluster, "dry_run": True, "changed": [would], "warnings": steps.warnings}
        context.print_answer(answer, lambda: would)
        return 0
    confirm(f"Remove {name} from cluster {cluster}? (yes/no)", context["yes"])
    leaving.leave_cluster(where, bool(context["alone"]), steps)
    others = [node.name for node in found.transport.nodes.values() if node.id != found.me]
    context.print_answer(
        {
            "cluster": cluster,
            "dry_run": False,
            "changed": [f"{name} left cluster {cluster}"],
            "steps": steps.done,
            "warnings": steps.warnings,
        },
        lambda: _standalone_steps(name, others, bool(context["alone"])),
    )
    return 0


def _already_standalone(context: CommandContext, where: NodePaths) -> int:
    """Report success if this host is not in a cluster. Raises Conflict if its daemon uses other files."""
    from clusterd.admin import create
    from clusterd.admin.processes import service

    standalone = create.standalone_config(where)
    if standalone is None and service.running_pid(where) is not None:
        text = f"{where.config} does not exist, but a daemon is running"
        raise Conflict(text, "specify the daemon's files with --config and --state")
    cluster = None if standalone is None else standalone.cluster_name
    answer: dict[str, Any] = {
        "cluster": cluster,
        "dry_run": bool(context["dry-run"]),
        "changed": [],
        "steps": [],
        "warnings": [],
    }
    context.print_answer(answer, lambda: "this host is already standalone; nothing was changed")
    return 0


def _check_may_leave(client: Client, name: str, force: bool, alone: bool) -> None:
    """Raise NoQuorum if the cluster cannot remove this node now, and Conflict if guests are configured on the node.

    A node that has already been removed may always leave.

    force: leave even if guests are configured on the node.
    alone: leave without the other nodes' consent, or continue an interrupted leave to which they may have agreed. In
           both cases, neither quorum nor a readable tree is required. The tree may be unreadable, because a node
           without quorum cannot know whether its last writes have been committed.
    """
    from clusterd.admin import leave as leaving

    now = client.status()
    if now["cluster"].get("removed"):
        return
    if not now["quorum"]["quorate"] and not alone:
        raise NoQuorum(f"the cluster cannot be changed from here: {now['quorum']['reason']}", leaving.ALONE_HINT)
    try:
        left = leaving.find_leftovers(client, name)
    except Failed:
        if not alone:
            raise
        return  # the tree is unreadable, so guests cannot be checked
    leaving.check_guests(name, left, force)


def _standalone_steps(name: str, others: list[str], alone: bool) -> str:
    """Describe the administrator's next steps."""
    lines = ["", f"{name} is standalone now. To add it to a cluster, run: clusterctl add ADDR"]
    if others:
        shown = join_first([f"nodes/{other}" for other in others], 4)
        lines.append(f"It still has the other nodes' files, which you can remove: {shown}")
    if alone:
        lines.append(f"The cluster still lists it. On a member, run: clusterctl delnode {name}")
    return "\n".join(lines)
