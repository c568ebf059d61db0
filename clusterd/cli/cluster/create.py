"""`create`: creates a cluster with this host as its first node."""

from __future__ import annotations

from typing import TYPE_CHECKING

from clusterd.cli.cluster.membership import check_not_removed, describe_member
from clusterd.cli.cluster.new_password import read_new_password
from clusterd.cli.context import CommandContext
from clusterd.cli.steps import Steps, is_interactive
from clusterd.client import UsageError

if TYPE_CHECKING:
    from clusterd.admin.new_config import NewCluster
    from clusterd.config.schema import ClusterConfig
    from clusterd.state.node_paths import NodePaths


def create(context: CommandContext) -> int:
    from dataclasses import replace

    from clusterd.admin import addresses, create, guests, leave, names, new_config
    from clusterd.admin.processes import service
    from clusterd.admin.undo import resume
    from clusterd.state.node_paths import node_paths

    where = node_paths(context["config"], context["state"], context.socket())
    where.check_permission()
    _lock = None if context["dry-run"] else resume.lock_host_files(where)  # held until this process exits
    if (present := create.find_same_cluster(where, context["NAME"])) is not None:
        return _complete(context, where, present)
    create.check_no_corosync_cluster(where)
    node, alone = create.host_name(), create.standalone_config(where)
    if alone is not None and context["nodeid"] not in (None, alone.me):
        raise UsageError(f"this host's files belong to node id {alone.me}", "omit --nodeid")
    guests.check_no_pmxcfs_guests(where)
    nodeid = (context["nodeid"] or 1) if alone is None else alone.me
    links = addresses.resolve_own_links(names.given_links(dict(context.values)), node)
    new = new_config.NewCluster(context["NAME"], node, links, nodeid, context["votes"] or 1)
    steps = Steps(context)
    for warning in (*_loopback_warnings(new), *_duplicate_name(new)):
        steps.warn(warning)
    if context["dry-run"]:
        return _print_plan(context, where, new, steps.warnings)
    password = _password(context, new)
    for obstacle in service.find_obstacles(where):
        steps.warn(obstacle)
    leave.finish_leaving(where, steps)
    started = create.create_cluster(where, replace(new, password=password), steps)
    answer = {
        "cluster": new.cluster,
        "node": {"id": new.nodeid, "name": new.node, "addresses": [one.address for one in links.values()]},
        "config": str(where.config),
        "pid": started.pid,
        "systemd": started.systemd,
        "changed": [f"cluster {new.cluster} was created"],
        "warnings": steps.warnings,
        "steps": steps.done,
    }
    context.print_answer(answer, lambda: _next_steps(new, started.systemd))
    return 0


def _complete(context: CommandContext, where: NodePaths, present: ClusterConfig) -> int:
    """Complete an interrupted creation, and report which steps were missing, if any."""
    from clusterd.admin import create, new_config
    from clusterd.admin.processes import service

    answer, steps = describe_member(context, present), Steps(context)
    name, cluster = present.name_of(present.me), present.cluster_name
    if len(present.transport.nodes) > 1:  # other hosts have joined, so nothing is missing
        with context.client() as client:
            check_not_removed(client, present)
    elif not context["dry-run"]:
        file = context["password-file"]
        password = "" if file is None else read_new_password(file, "", (cluster, name))
        for obstacle in service.find_obstacles(where):
            steps.warn(obstacle)
        create.create_cluster(where, new_config.NewCluster(cluster, name, {}, present.me, password=password), steps)
    answer |= {"exists": True, "config": str(where.config), "text": present.text.decode("utf-8", "replace")}
    answer |= {"pid": service.running_pid(where), "systemd": service.uses_systemd(where)}
    answer |= {"changed": steps.done, "warnings": steps.warnings, "steps": steps.done}
    already = f"{name} is already a member of cluster {cluster}"
    context.print_answer(answer, lambda: already if steps.done else f"{already}; nothing was changed")
    return 0


def _loopback_warnings(new: NewCluster) -> list[str]:
    """Return a warning for each link that uses a loopback address, which works only between nodes on the same host."""
    from ipaddress import ip_address

    loops = [link for link, one in new.links.items() if ip_address(one.address.partition("%")[0]).is_loopback]
    return [f"link {link} uses a loopback address: other hosts cannot join over it" for link in loops]


def _duplicate_name(new: NewCluster) -> list[str]:
    """Return a warning if another cluster on these networks has the same name."""
    from clusterd.admin import discovery

    found = discovery.warn_of_same_name(new.cluster, {one.address for one in new.links.values()})
    return [f"{found}; choose another name, or change it later with `clusterctl rename`"] if found else []


def _password(context: CommandContext, new: NewCluster) -> str:
    file = context["password-file"]
    if file is None and (context.json or not is_interactive()):
        return ""
    prompt = "New password for adding nodes (empty: one-time tokens only)"
    return read_new_password(file, prompt, (new.cluster, new.node))


def _print_plan(context: CommandContext, where: NodePaths, new: NewCluster, warnings: list[str]) -> int:
    """Print the result of --dry-run."""
    from clusterd.admin import new_config

    text = new_config.create_config(new, bytes(32)).decode()
    text = text.replace(bytes(32).hex(), "(generated at creation)")
    answer = {"dry_run": True, "exists": False, "config": str(where.config), "text": text}
    answer |= {"changed": [f"cluster {new.cluster} would be created"], "warnings": warnings}
    plan = f"cluster {new.cluster} would be created with this {where.config}:\n\n{text}"
    context.print_answer(answer, lambda: plan)
    return 0


def _next_steps(new: NewCluster, systemd: bool) -> str:
    lines = [
        "",
        f"Cluster {new.cluster} is running with one node, {new.node}. Next steps:",
        "",
        "  clusterctl status         show the state of the cluster",
        "  clusterctl join-info      print the connection details for adding a host",
        "  clusterctl join-token     create a one-time token for adding a host",
        "",
        "Links need little bandwidth, but a latency below 5 ms. Keep storage, backup and",
        "migration traffic off their networks. To measure the latency, run:",
        "  clusterctl check-network",
    ]
    if not systemd:
        lines += ["", "This host has no systemd. After each boot, run: clusterctl start"]
    return "\n".join(lines)
