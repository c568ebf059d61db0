"""Joins this host to a cluster, and rolls everything back if a step fails.

All checks run before anything is changed. Then the cluster adds this host to its nodelist, without a vote, and this
host starts a new daemon. The host's old files are kept in a separate directory (state/file_swap.py). Once the new node
is a member and has all files, it adds those of its guests (join_belongings.py) and requests its vote. The join is
complete when all nodes have agreed to grant the vote. From then on, the daemons carry out any remaining steps.

If the join is interrupted earlier, both the host and the cluster return to their previous state:

- Normally, this process rolls back its own changes.
- If this process is killed, a guardian process rolls them back (shared/guard.py).
- If the guardian fails too, the join is still rolled back within a minute. That is done by this host's daemon
  (state/unfinished_join.py) and by the member with the lowest node id (server/admission/admission.py).
"""

from __future__ import annotations

import base64
import contextlib
import ipaddress
import os
import time
from collections.abc import Callable, Mapping
from dataclasses import dataclass, field
from typing import Any, cast

from cfs.limits import LEVEL
from clusterd import __version__
from clusterd.admin.cluster.join_belongings import Belongings, read_belongings, write_guests
from clusterd.admin.processes import service
from clusterd.admin.processes.service import Started
from clusterd.admin.shared import addresses, guard, this_node
from clusterd.admin.shared.https_client import HttpsClient
from clusterd.admin.shared.names import LinkAddress
from clusterd.admin.shared.report import ReportStep
from clusterd.auth import audit, tokens
from clusterd.client import Client, ClientError, ConfigRefused, Conflict, Denied, Failed, NotFound, UsageError
from clusterd.config import authkey
from clusterd.config.schema import ClusterConfig
from clusterd.config.values import parse_ip
from clusterd.control.codes import JOIN_DEADLINE, JOIN_VERSION
from clusterd.control.responses.cluster import JoinCheck, Joined, JoinNode
from clusterd.control.responses.network import ProbeRow
from clusterd.control.responses.status import Status
from clusterd.host import interfaces
from clusterd.host.interfaces import InterfaceAddress
from clusterd.host.waiting import Deadline
from clusterd.jobs import certificate_renewal, renewal
from clusterd.jobs.config_edit import change_votes
from clusterd.netcheck import findings
from clusterd.netcheck.findings import LinkProblem
from clusterd.netcheck.listening import answer_probes
from clusterd.paths import JOINING_FOLDER
from clusterd.state import old_cluster, unfinished_join
from clusterd.state.file_swap import FileSwap
from clusterd.state.node_paths import NodePaths
from clusterd.text import label_list

_RETRY = 0.3
"""Seconds between attempts while another change is in progress."""
_CONTACT_TIMEOUT = 3.0
"""Seconds to keep trying to contact a member that does not reply."""
_ROLLBACK_TIMEOUT = 5.0
"""Seconds to keep asking the cluster to remove this host after a failed join."""


@dataclass(slots=True)
class JoinRequest:
    """The command-line options of a join.

    links:  link -> this host's address, for the links given by the user.
    secret: a token or the cluster's password.
    code:   the TOTP code of the user `admin`, if the password requires one.
    own:    the guests and storages that this host brings along.
    """

    name: str
    links: Mapping[int, LinkAddress]
    secret: str = field(repr=False)
    nodeid: int | None = None
    votes: int = 1
    force: bool = False
    code: str = field(default="", repr=False)
    own: Belongings = field(default_factory=Belongings, repr=False)
    site: str = ""


@dataclass(frozen=True, slots=True)
class JoinPlan:
    """The result of the checks that precede a join.

    addresses: link -> this host's address.
    ports:     link -> the cluster's UDP port.
    problems:  the problems that prevent the join, excluding those that the user has overridden.
    """

    cluster: str
    nodeid: int
    nodes: list[JoinNode]
    addresses: dict[int, str]
    ports: dict[int, int]
    ip_version: str
    problems: list[str]
    warnings: list[str]


class JoinAttempt:
    """One attempt to join. Every method may raise a ClientError or OSError."""

    def __init__(
        self, paths: NodePaths, swap: FileSwap, remote: HttpsClient, request: JoinRequest, report: ReportStep
    ) -> None:
        """Prepare an attempt to join.

        swap: saves and restores the files that the join replaces. This process must already hold the swap's lock.
        """
        self._paths = paths
        self._remote = remote
        self._request = request
        self._report = report
        self._swap = swap
        self._ticket = os.urandom(16).hex()
        self._skew = 0.0  # seconds by which this host's clock is ahead of the member's
        self._stopped = False  # True once this host's previous daemon has been stopped

    def contact_member(self) -> str:
        """Contact the member and return the name of its cluster. Raises Failed if its version is incompatible."""
        self._contact()  # may wait for the user to accept the certificate, so the clock is measured by the second call
        before, reply = self._contact()
        if reply.get("join") != JOIN_VERSION:
            theirs = f"{self._remote.host} runs clusterd {reply.get('version')}"
            text = f"{theirs}, which cannot admit a host that runs {__version__}"
            raise Failed(text, "install the same version on both")
        self._skew = (before + time.time()) / 2 - float(reply["time"])
        return str(reply["cluster"])

    def _contact(self) -> tuple[float, dict[str, Any]]:
        """Request the member's join information. Return the time at which the request was sent, and the reply.

        Failed requests are retried, because a new cluster may take a few seconds to start.
        """
        deadline = Deadline(_CONTACT_TIMEOUT)
        while True:
            before = time.time()
            try:
                return before, self._remote.get("/join")
            except Failed:
                if not deadline.sleep(_RETRY):
                    raise

    def check(self) -> JoinPlan:
        """Check whether this host can join, without changing anything."""
        reply = cast("JoinCheck", self._remote.post("/join/check", self._request_body({})))
        own = self._addresses(reply)
        if own:  # now the cluster can check the addresses too
            reply = cast("JoinCheck", self._remote.post("/join/check", self._request_body(own)))
        problems = [one["message"] for one in reply["problems"] if not (one["forced"] and self._request.force)]
        overridden = [one["message"] for one in reply["problems"] if one["forced"] and self._request.force]
        if (objection := old_cluster.check_movable(self._paths)) is not None:
            problems.append(objection)
        problems += self._request.own.find_obstacles()
        ports = {int(link): port for link, port in reply["links"].items()}
        return JoinPlan(
            cluster=reply["cluster"],
            nodeid=reply["nodeid"],
            nodes=reply["nodes"],
            addresses=own,
            ports=ports,
            ip_version=reply["ip_version"],
            problems=problems,
            warnings=[*reply["warnings"], *overridden],
        )

    def measure_network(self, plan: JoinPlan) -> tuple[list[ProbeRow], list[LinkProblem]]:
        """Measure the network between this host and every node, on every link and in both directions.

        Raises Failed if one of the cluster's ports is already in use on this host.
        """
        secret = os.urandom(16)
        body = {**self._request_body(plan.addresses), "probe": secret.hex()}
        members = [
            (int(link), ip)
            for node in plan.nodes
            for link, address in node["addresses"].items()
            if (ip := addresses.resolve_address(address, plan.ip_version)) is not None
        ]
        with answer_probes(plan.ports, secret, members):
            reply = self._remote.post("/join/measure", body)
        rows, too_slow = reply["probes"], reply.get("too_slow")
        token = None if too_slow else reply.get("token_s")
        problems = findings.judge_network(rows, len(plan.nodes) + 1, plan.addresses, interfaces.list_addresses(), token)
        if too_slow:
            problems = [one for one in problems if one["code"] != "link_slow"]
            problems.append(findings.timeout_problem(too_slow["text"], too_slow["remedy"]))
        return rows, problems

    def run(self, plan: JoinPlan) -> Started:
        """Join the cluster. If a step fails, roll everything back and raise its error.

        If the cluster has already given this host its vote, the host stays a member instead. Raises Failed if the
        rollback fails.
        """
        was_running = service.responding_pid(self._paths) is not None
        done = guard.clean_up_if_killed(lambda: self._roll_back(was_running, stopped=was_running))
        try:
            started = self._join(plan, was_running)
        except BaseException as error:
            stays = self._roll_back(was_running, self._stopped)
            done()
            if not stays:
                self._report("everything was rolled back")
                raise
            self._report("the cluster has already given this host its vote, so it stays a member")
            if not isinstance(error, Exception):  # Ctrl-C
                raise
            started = service.start(self._paths)
            self._complete()
            return started
        if kept := self._swap.keep_new_files(unfinished_join.quarantine_reason(plan.cluster)):
            self._report(f"old files quarantined; to list them, run clusterctl fs discarded {kept}")
        done()
        self._complete()
        return started

    # -- steps -----------------------------------------------------------------------------------------------

    def _join(self, plan: JoinPlan, was_running: bool) -> Started:
        identity = os.urandom(authkey.IDENTITY)
        body = self._request_body(plan.addresses)
        body |= {"identity": authkey.public_half(identity).hex(), "force": self._request.force, "ticket": self._ticket}
        joined = self._request_admission({**body, "by": audit.describe_user()})
        self._report(f"admitted to cluster {plan.cluster} as node {joined['nodeid']}")
        if was_running:
            self._stopped = True
            service.stop(self._paths)
        if read_belongings(self._paths, this_node.node_names(self._paths)) != self._request.own:
            raise Failed("this host's guests or storages have changed since the checks", "run the command again")
        self._swap.move_old_files()
        self._write(joined, identity)
        started = service.start(self._paths)
        self._become_member()
        return started

    def _request_admission(self, body: Mapping[str, Any]) -> Joined:
        """Ask the cluster to add this host to its nodelist. If another host is joining, wait until it has finished."""
        deadline, reported = Deadline(2 * JOIN_DEADLINE), False
        while True:
            try:
                return cast("Joined", self._remote.post("/join", body))
            except Conflict as error:
                if not deadline.left:
                    raise
                if not reported:
                    self._report(f"waiting: {error.message}")
                    reported = True
                deadline.sleep(_RETRY)

    def _request_body(self, links: Mapping[int, str]) -> dict[str, Any]:
        request = self._request
        return {
            "secret": request.secret,
            "name": request.name,
            "links": {str(link): address for link, address in links.items()},
            "nodeid": request.nodeid,
            "version": __version__,
            "skew": self._skew,
            "level": LEVEL,
            "belongings": request.own.describe(),
            **({"code": request.code} if request.code else {}),
            **({"site": request.site} if request.site else {}),
        }

    def _addresses(self, cluster: JoinCheck) -> dict[int, str]:
        """Return this host's address on each link of the cluster.

        If the user has not given an address for a link, find one by comparing this host's networks with the other
        nodes' addresses.
        """
        given = (
            addresses.resolve_own_links(self._request.links, self._request.name, cluster["ip_version"])
            if self._request.links
            else {}
        )
        found = {link: one.address for link, one in given.items()}
        for link in map(int, cluster["links"]):
            others = [node["addresses"].get(str(link)) for node in cluster["nodes"]]
            if link not in found and (near := find_address_near([ip for ip in others if ip])):
                found[link] = near
        return found

    def _write(self, joined: Joined, identity: bytes) -> None:
        paths = self._paths
        paths.write(paths.identity, identity)
        paths.write(paths.authkey, base64.b64decode(joined["authkey"]))
        paths.write(paths.config, joined["config"].encode(), 0o640)
        self._report("wrote corosync.conf, the cluster key and this node's private key")

    def _become_member(self) -> None:
        deadline = Deadline(JOIN_DEADLINE)
        with Client(self._paths.socket, name="clusterctl") as client:
            self._wait(client, deadline, lambda status: status["quorum"]["quorate"], "had not joined a quorate cluster")
            self._report("connected to the other nodes")
            self._wait(
                client, deadline, lambda status: status["store"]["writable"], "had not received the cluster's files"
            )
            self._report("received the cluster's files")
            if (own := self._request.own).guests:
                write_guests(client, self._request.name, own)
                self._report(f"added {label_list('guest', list(own.guests))} to the cluster")
            self._swap.mark_vote_requested()
            self._request_vote(client, deadline)
            self._report("this host is a member and its vote counts")

    def _request_vote(self, client: Client, deadline: Deadline) -> None:
        """Ask the cluster to give this node its vote. Retry while other configuration changes are in progress."""
        me = client.status()["node"]["id"]
        while True:
            try:
                change_votes(client, me, 1)
                return
            except (Conflict, ConfigRefused):
                if not deadline.sleep(_RETRY):
                    raise

    def _complete(self) -> None:
        """Complete the steps that follow the vote.

        An error here does not roll back the join, because the daemon completes these steps within a day.
        """
        request = self._request
        try:
            with Client(self._paths.socket, name="clusterctl") as client:
                with contextlib.suppress(NotFound):
                    client.remove(f"{JOINING_FOLDER}/{request.name}")
                    if tokens.is_token(request.secret):
                        client.remove(tokens.used_path(tokens.token_path(request.secret)))
                renewal.make_node_directories(client, request.name)
                for made in certificate_renewal.renew_certificates(client):
                    self._report(f"created {made}")
                if request.votes != 1:  # a new node starts with one vote
                    change_votes(client, client.status()["node"]["id"], request.votes)
        except ClientError as error:
            votes = ""
            if request.votes != 1:
                votes = f"; to set the votes, run clusterctl node set {request.name} --votes {request.votes}"
            self._report(f"some steps are incomplete and will be retried by clusterd: {error.message}{votes}")

    def _wait(self, client: Client, deadline: Deadline, done: Callable[[Status], bool], failure: str) -> None:
        while True:
            try:
                status = client.status()
            except ClientError as error:
                log = f"{self._paths.state}/clusterd.log"
                raise Failed(
                    f"the new daemon exited before it became a member: {error.message}", f"see {log}"
                ) from None
            if done(status):
                return
            if not deadline.sleep():
                reason = status["quorum"]["reason"] if not status["quorum"]["quorate"] else status["store"]["reason"]
                text = f"after {JOIN_DEADLINE:.0f} s, this host {failure}: {reason}"
                raise Failed(text, "run clusterctl link check on a member")

    def _roll_back(self, was_running: bool, stopped: bool) -> bool:
        """Roll back the join, both on this host and in the cluster.

        Return True if this host already has its vote. It then stays a member, and nothing is rolled back. If this host
        cannot reach the cluster, the members remove it automatically.

        was_running: True if a daemon was running on this host before the join.
        stopped:     True if that daemon has been stopped, or may have been.
        Raises Failed if it cannot be determined whether this host has its vote.
        """
        if not self._swap.pending and this_node.cluster_config(self._paths) is not None:
            return True  # interrupted right after the join was complete
        if not self._swap.vote_requested:
            self._restore(was_running, stopped)
            self._cancel_admission()
            return False
        stays = self._cancel_admission()
        if stays is None and not unfinished_join.has_vote(this_node.read_own_config(self._paths)):
            text = "the connection was lost at the last step, so it is unknown whether this host is a member"
            raise Failed(text, "clusterd will resolve this once it reaches the other nodes; run clusterctl status")
        if stays is False:
            self._restore(was_running, stopped)
            return False
        self._swap.keep_new_files(unfinished_join.quarantine_reason("it is in now"))
        return True

    def _restore(self, was_running: bool, stopped: bool) -> None:
        if self._swap.pending or stopped:
            service.stop(self._paths)
            if self._swap.restore() and was_running:
                service.start(self._paths)
            service.release_unused_mount_point(self._paths)

    def _cancel_admission(self) -> bool | None:
        """Ask the cluster to cancel this host's admission, and return whether the host is a member afterwards.

        Return None if the outcome is unknown.
        """
        deadline = Deadline(_ROLLBACK_TIMEOUT)
        while True:
            try:
                stays = self._remote.post("/join/back", {"name": self._request.name, "ticket": self._ticket})["stays"]
                return None if stays is None else bool(stays)
            except (Denied, UsageError):
                return None
            except ClientError:  # the ring may be changing, because this host's daemon has left
                if not deadline.sleep(_RETRY):
                    return None


def is_member(cluster: ClusterConfig, address: str, client: Client) -> bool:
    """Return True if this host's cluster has a node with this name or address.

    The addresses that nodes publish also count, even if no link uses them.
    """
    wanted = {address, addresses.resolve_address(address, cluster.ip_version)}
    nodes = cluster.transport.nodes.values()
    if wanted & {parse_ip(one) or one for node in nodes for one in (node.name, *node.addresses.values())}:
        return True
    with contextlib.suppress(ClientError):
        return any(one.ip in wanted for node in nodes for one in addresses.published_addresses(client, node.name))
    return False


def find_address_near(others: list[str]) -> str | None:
    """Return this host's address on the same network as any of the addresses in `others`.

    Return None unless this host has exactly one such address.
    """
    ips = {ip for ip in map(parse_ip, others) if ip}
    found = {
        one.ip
        for one in interfaces.list_addresses()
        if one.usable and any(_inside(ip, one) for ip in ips) and one.ip not in ips
    }
    return found.pop() if len(found) == 1 else None


def _inside(ip: str, one: InterfaceAddress) -> bool:
    return ipaddress.ip_address(ip.partition("%")[0]) in one.network
