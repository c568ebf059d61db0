"""Makes this host the first node of a new cluster: runs the checks, prompts the user, then calls create_steps.py."""

from __future__ import annotations

from collections.abc import Callable, Collection
from dataclasses import replace
from ipaddress import ip_address
from typing import cast

from clusterd.admin.cluster import create_steps, discovery, leave, pmxcfs_guests
from clusterd.admin.cluster.create_config import NewCluster, create_config
from clusterd.admin.cluster.membership import Member, NodeOptions, check_not_removed, describe_member
from clusterd.admin.processes import service
from clusterd.admin.shared import addresses, resume, this_node
from clusterd.admin.shared.report import Changes, Recorder, Report
from clusterd.client import Client, UsageError
from clusterd.config.schema import ClusterConfig
from clusterd.state.node_paths import NodePaths

GetPassword = Callable[[Collection[str], bool], str]
"""Returns the password for adding nodes, or "" for none.

Its arguments are the names that make a password weak, and True if the cluster is new. Otherwise, it must not prompt.
"""


class Creation(Changes, total=False):
    """The result of `create_cluster`. config, text: the path and content of corosync.conf."""

    cluster: str
    node: Member
    exists: bool
    config: str
    text: str
    pid: int | None
    systemd: bool


def create_cluster(
    paths: NodePaths,
    name: str,
    options: NodeOptions,
    *,
    get_password: GetPassword,
    choose_address: addresses.Choose | None = None,
    dry_run: bool,
    report: Report,
) -> Creation:
    """Create a cluster on this host, or finish creating it if an earlier attempt was interrupted.

    The result's field `exists` is True if the cluster already existed.

    choose_address: called to select the address of link 0 if no link is given and there is no obvious choice.

    Raises Conflict if this host is in another cluster. May also raise UsageError, Denied, Failed or OSError.
    """
    options.check()
    paths.check_permission()
    if not dry_run:
        resume.lock_host_files(paths)
    recorder = Recorder(report)
    if (present := create_steps.find_same_cluster(paths, name)) is not None:
        return _complete(paths, present, options, get_password, dry_run, recorder)
    new = _plan(paths, name, options, choose_address, recorder)
    if dry_run:
        text = create_config(new, bytes(32)).decode().replace(bytes(32).hex(), "(generated at creation)")
        config, changed = str(paths.config), [f"cluster {name} would be created"]
        return Creation(
            dry_run=True, exists=False, config=config, text=text, changed=changed, warnings=recorder.warnings
        )
    password = get_password((name, new.node), True)
    for obstacle in service.find_obstacles(paths):
        recorder.warn(obstacle)
    leave.finish_leaving(paths, recorder)
    started = create_steps.create_cluster(paths, replace(new, password=password), recorder)
    return {
        "cluster": name,
        "node": {"id": new.nodeid, "name": new.node, "addresses": [one.address for one in new.links.values()]},
        "config": str(paths.config),
        "pid": started.pid,
        "systemd": started.systemd,
        "changed": [f"cluster {name} was created"],
        "warnings": recorder.warnings,
        "steps": recorder.steps,
    }


def _plan(
    paths: NodePaths, name: str, options: NodeOptions, choose_address: addresses.Choose | None, report: Report
) -> NewCluster:
    """Check this host, fill in the defaults, and warn about choices that are probably mistakes."""
    this_node.check_no_corosync_cluster(paths)
    node, standalone = this_node.new_node_name(), this_node.standalone_config(paths)
    if standalone is not None and options.nodeid not in (None, standalone.me):
        raise UsageError(f"this host's files belong to node id {standalone.me}", "omit --nodeid")
    pmxcfs_guests.check_no_pmxcfs_guests(paths)
    links = addresses.resolve_own_links(options.links, node, choose=choose_address)
    for link, one in links.items():
        if ip_address(one.address.partition("%")[0]).is_loopback:
            report.warn(f"link {link} uses a loopback address: other hosts cannot join over it")
    if same := discovery.warn_of_same_name(name, {one.address for one in links.values()}):
        report.warn(f"{same}; choose another name, or change it later with `clusterctl rename`")
    nodeid = (options.nodeid or 1) if standalone is None else standalone.me
    return NewCluster(name, node, links, nodeid, options.votes or 1, site=options.site or "")


def _complete(
    paths: NodePaths,
    present: ClusterConfig,
    options: NodeOptions,
    get_password: GetPassword,
    dry_run: bool,
    recorder: Recorder,
) -> Creation:
    """Finish creating a cluster after an interruption, and report the steps that were still missing, if any."""
    result = cast("Creation", describe_member(present, options, dry_run))
    node, cluster = present.name_of(present.me), present.cluster_name
    if len(present.transport.nodes) > 1:  # other hosts have joined, so nothing is missing
        with Client(paths.socket, name="clusterctl") as client:
            check_not_removed(client, present)
    elif not dry_run:
        password = get_password((cluster, node), False)
        for obstacle in service.find_obstacles(paths):
            recorder.warn(obstacle)
        create_steps.create_cluster(paths, NewCluster(cluster, node, {}, present.me, password=password), recorder)
    result |= {"exists": True, "config": str(paths.config), "text": present.text.decode("utf-8", "replace")}
    result |= {"pid": service.running_pid(paths), "systemd": service.uses_systemd(paths)}
    return result | {"changed": recorder.steps, "warnings": recorder.warnings, "steps": recorder.steps}
