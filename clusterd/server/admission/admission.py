"""Admits joining hosts: authenticates them, checks them, and adds them to the configuration.

    1. The members raise their timeouts if the host is far away. The host is checked. A join record is written to the
       tree, and the host's join token is removed.
       The same transaction reserves the numbers of its guests and adds its storages (reservation.py).
    2. The host is added to the configuration, with 0 votes.
    3. The host starts its daemon, becomes a ring member, receives the tree and writes its guests' files.
    4. The host requests its vote. The resulting configuration change makes it a full node.

The join succeeds when the host gets its vote. Configuration changes are ordered, so the host and the cluster always
agree on whether the join succeeded.

A host without a vote does not affect quorum. A failed join is therefore harmless, even for a cluster of one node. If a
host has no vote after JOIN_DEADLINE, the lowest-numbered member removes it. This works even if the host, its join
command or the member that admitted the host has failed.

The join record is the JSON file `priv/joining/NAME`, with these fields:

    identity: the host's identity, in hex.
    nodeid:   the host's node id.
    ticket:   the digest of the secret with which the host can cancel its join.
    token:    the path and content of the join token's file, or null.
    guests:   the paths of the files that the join has created for the host's guests.
    storages: the names of the storages to whose nodes the join has added the host.
"""

from __future__ import annotations

import asyncio
import base64
import contextlib
import hashlib
import hmac
import json
from collections.abc import Callable
from functools import partial
from typing import Any, Protocol

from cfs.errors import Conflict, Exists, NoSuchEntry
from cfs.tree.entries import Entry
from cfs.tree.state import TreeState
from clusterd.auth import tokens
from clusterd.config import amend, device_section
from clusterd.config.amend import NodeEntry
from clusterd.config.draft import ConfigDraft
from clusterd.config.schema import ClusterConfig
from clusterd.control.codes import JOIN_DEADLINE
from clusterd.control.requests.files import Part
from clusterd.control.requests.joining import JoiningHost
from clusterd.control.responses.cluster import JoinCheck, Joined, JoinProblem, TakenBack
from clusterd.control.responses.network import JoinProbes, ProbeRow, ProbeTarget, TooSlow
from clusterd.paths import JOIN_PASSWORD, JOIN_TOKENS, JOINING_FOLDER, LEAVING_FOLDER
from clusterd.server.admission import checks
from clusterd.server.admission.join_password import JoinPassword
from clusterd.server.admission.password_check import WRONG_CODE, NotAdmitted, PasswordCheck, require_tree
from clusterd.server.admission.reservation import Reservation, Reserved, plan_release, plan_reservation
from quorum.device.credentials import PATH as DEVICE_CREDENTIALS
from quorum.device.credentials import with_node
from transport.config import NodeConfig
from transport.core import Log
from transport.errors import ClusterError, NoQuorum, OutcomeUnknown, Refused
from transport.ids import MAX_RING_MEMBERS, NodeId

CHECK_INTERVAL = 5.0
"""Seconds between checks for hosts that have missed JOIN_DEADLINE."""


class Busy(Exists):
    """Raised if another host is joining. Hosts join one at a time, so that two partitions cannot both be quorate."""


class Cluster(Protocol):
    """An interface to the parts of a node and its store that admission uses."""

    @property
    def version(self) -> str: ...
    @property
    def config(self) -> ClusterConfig: ...
    @property
    def online(self) -> frozenset[NodeId]: ...
    @property
    def removed(self) -> frozenset[NodeId]: ...
    @property
    def missing(self) -> str:
        """The reason this node is not quorate, or "" if it is quorate."""
        ...

    @property
    def first(self) -> bool:
        """True if this node is the member that performs cluster-wide tasks."""
        ...

    @property
    def state(self) -> TreeState: ...
    @property
    def revision(self) -> int:
        """The tree's revision, even while the tree is not readable."""
        ...

    @property
    def cluster_key(self) -> bytes: ...
    async def measure(self, targets: list[ProbeTarget], secret: bytes) -> list[ProbeRow]:
        """Measure the paths from every member to these addresses."""
        ...

    def too_slow(self, round_trips: list[float]) -> TooSlow | None:
        """Return why the timeouts cannot suit a host with these round trips to the members, or None if they can."""
        ...

    def token_with(self, round_trips: list[float]) -> float:
        """Return the token timeout that will apply once such a host has joined, in seconds."""
        ...

    async def raise_timeouts(self, round_trips: list[float]) -> None:
        """Return once all members use timeouts that suit such a host, if the cluster chooses them. Raises Refused."""
        ...

    def objections(self, text: bytes) -> list[str]:
        """Return this node's objections to a configuration."""
        ...

    async def change(self, conditions: dict[str, int], parts: list[Part]) -> None: ...
    async def configure(self, text: bytes) -> None: ...
    def write_log(self, text: str) -> None:
        """Add an entry to the cluster log."""
        ...


class Admission:
    """Admits hosts that send their join requests to this node.

    clock:     returns monotonic seconds.
    wall:      returns Unix time.
    passwords: checks the cluster's password.
    """

    def __init__(
        self,
        cluster: Cluster,
        clock: Callable[[], float],
        wall: Callable[[], float],
        log: Log,
        passwords: PasswordCheck,
    ) -> None:
        self._cluster = cluster
        self._clock = clock
        self._wall = wall
        self._log = log
        self._passwords = passwords
        self._password = JoinPassword(passwords, clock)
        self._since: dict[tuple[str, str], float] = {}  # (name, ticket) of a joining host -> when it was first seen
        self._round_trips: dict[str, list[float]] = {}  # name of a host -> its last measurement
        self._left: set[NodeId] = set()  # the nodes whose departure this one has logged
        self._changing = asyncio.Lock()  # a host cannot cancel its join while it is being admitted
        self._voters = self._find_voters()
        self._revoked_until = 0  # tokens up to this revision were known to a node that has been removed

    def on_config_applied(self) -> None:
        """Revoke all join tokens immediately if a node has been removed. Their files are deleted shortly after."""
        before, self._voters = self._voters, self._find_voters()
        if before - self._cluster.config.transport.nodes.keys():
            self._revoked_until = self._cluster.revision

    def _find_voters(self) -> set[NodeId]:
        return {node.id for node in self._cluster.config.transport.nodes.values() if node.votes}

    # -- requests of joining hosts ---------------------------------------------------------------------------

    async def check(self, address: str, secret: str, host: JoiningHost, code: str = "") -> JoinCheck:
        """Return the cluster's properties and all problems that prevent the host from joining. Changes nothing.

        address: the address from which the host connected.
        code:    the TOTP code of `admin`, if the secret is the cluster's password.
        Raises NotAdmitted if authentication fails, and NoQuorum if this node has no quorum.
        """
        await self._authenticate(address, secret, code, host.name)
        self._check_quorum()
        config, cluster, before = self._cluster.config, self._cluster, self._unfinished(host.name)
        earlier = self._reserved(host.name) if before else Reserved()
        problems, warnings = checks.check_host(
            host, config, cluster.online, cluster.version, self._guests_of(host.name, earlier), before
        )
        plan = plan_reservation(cluster.state, host, earlier)
        return {
            "cluster": config.cluster_name,
            "nodeid": checks.choose_id(config, host.nodeid, cluster.removed),
            "ip_version": config.ip_version,
            "links": {str(link): one.port for link, one in sorted(config.transport.links.items())},
            "nodes": [
                {
                    "id": node.id,
                    "name": node.name,
                    "online": node.id in cluster.online,
                    "addresses": {str(link): address for link, address in sorted(node.addresses.items())},
                }
                for _, node in sorted(config.transport.nodes.items())
            ],
            "problems": problems + plan.problems,
            "warnings": warnings + plan.warnings,
        }

    async def measure(self, address: str, secret: str, host: JoiningHost, probe: bytes, code: str = "") -> JoinProbes:
        """Ask every member to measure its network paths to the joining host.

        probe: the secret that probe packets must contain. The host answers these packets on the cluster's ports.
        Raises NotAdmitted.
        """
        await self._authenticate(address, secret, code, host.name)
        links = self._cluster.config.transport.links
        targets: list[ProbeTarget] = [
            {"name": host.name, "address": ip, "port": links[link].port, "link": link}
            for link, ip in sorted(host.links.items())
            if link in links
        ]
        rows = await self._cluster.measure(targets, probe)
        round_trips = [latency for row in rows if (latency := row["latency_s"])]
        self._round_trips = {**dict(list(self._round_trips.items())[-MAX_RING_MEMBERS:]), host.name: round_trips}
        if not round_trips:
            return {"probes": rows, "too_slow": None}
        token = self._cluster.token_with(round_trips)
        return {"probes": rows, "too_slow": self._cluster.too_slow(round_trips), "token_s": token}

    async def admit(
        self,
        address: str,
        secret: str,
        host: JoiningHost,
        ticket: str,
        by: str = "",
        force: bool = False,
        code: str = "",
    ) -> Joined:
        """Add the joining host to the configuration, and return the files that it needs.

        ticket: a secret chosen by the host. With it, the host can cancel its join even if it has received no answer.
        by:     the name of the user on the joining host, as reported by that host.

        Raises NotAdmitted if authentication fails, and Busy if another host is joining. Raises Refused, listing all
        problems, if the host fails the checks. Errors from the configuration change are passed on. After any error
        except OutcomeUnknown, the configuration is unchanged.
        """
        token = await self._authenticate(address, secret, code, host.name)
        async with self._changing:
            if token is None:
                entry = self._cluster.state.get(JOIN_PASSWORD)
                self._password.require_unfinished(host.name, b"" if entry is None else bytes(entry.data))
            joined = await self._admit(address, token, host, ticket, by, force)
            self._password.finish(host.name)
            return joined

    async def _admit(
        self, address: str, token: str | None, host: JoiningHost, ticket: str, by: str, force: bool
    ) -> Joined:
        if self._unfinished(host.name):
            await self._remove(host.name, "the host restarted its join")
        if round_trips := self._round_trips.get(host.name):
            await self._cluster.raise_timeouts(round_trips)
        cluster, config = self._cluster, self._cluster.config
        problems, _ = checks.check_host(host, config, cluster.online, cluster.version)
        plan = plan_reservation(cluster.state, host, Reserved())
        if against := [problem for problem in problems + plan.problems if not (force and problem["forced"])]:
            raise Refused("; ".join(_texts(against)))
        self._check_turn(host.name)
        node = checks.choose_id(config, host.nodeid, cluster.removed)
        entry = NodeEntry(node, host.name, 0, host.links, host.identity, host.site)
        text = amend.next_version(config.text, lambda draft: amend.add_node(draft, entry))
        self._check_vote(entry)
        await self._write_record(host, node, ticket, token, plan)
        try:
            self._check_turn(host.name)  # another member may have admitted a host at the same time
            await cluster.configure(text)
        except OutcomeUnknown:  # if the host was added, `remove_unfinished_joins` removes it
            raise
        except ClusterError:
            await self._remove_record(host.name, _digest(ticket))
            raise
        how = "with the cluster's password" if token is None else "with a one-time token"
        cluster.write_log(f"{host.name} (id {node}) added from {address} {how}{_reported(by)}")
        self._log.info(f"admission: {host.name} admitted as node {node} from {address}")
        return {
            "nodeid": node,
            "config": cluster.config.text.decode(),
            "authkey": base64.b64encode(cluster.cluster_key).decode(),
        }

    def _check_vote(self, entry: NodeEntry) -> None:
        """Raise Refused if the cluster would reject a configuration change needed to give the joining host a vote."""
        text = self._cluster.config.text
        if not device_section.device_votes(ConfigDraft(text)):
            voting = amend.next_version(text, lambda draft: amend.add_node(draft, entry._replace(votes=1)))
            if objections := self._cluster.objections(voting):
                raise Refused("; ".join(objections))
        elif self._cluster.objections(amend.next_version(text, partial(device_section.step_towards, votes=0))):
            raise Refused(
                "the nodes need the vote of the quorum device, so no node can join: start the missing nodes, or remove "
                "them with `clusterctl node remove`"
            )

    def _check_turn(self, name: str) -> None:
        """Raise Busy if another host with an older join record is still joining."""
        joining = self._joining()
        for other, revision in joining.items():
            if other != name and not self._is_node(other) and revision < joining.get(name, revision + 1):
                raise Busy(f"{other} is currently joining: try again when it has finished, or in {JOIN_DEADLINE:.0f} s")

    async def cancel_join(self, name: str, ticket: str) -> TakenBack:
        """Cancel a host's join, unless the host already has its vote. Raises NotAdmitted if the ticket is wrong."""
        async with self._changing:
            record = self._record(name)
            if record is None:
                return {"name": name, "stays": None}
            if not hmac.compare_digest(record["ticket"], _digest(ticket)):
                raise NotAdmitted(f"this ticket was not issued for {name}")
            return {"name": name, "stays": not await self._remove(name, "the host cancelled its join")}

    # -- periodic work ---------------------------------------------------------------------------------------

    async def remove_unfinished_joins(self) -> None:
        """Remove hosts that have not completed their join in time. Must be called every CHECK_INTERVAL seconds."""
        now, joining = self._clock(), self._joining()
        attempts = [(name, (self._record(name) or {}).get("ticket", "")) for name in joining]
        self._since = {attempt: self._since.get(attempt, now) for attempt in attempts}
        if not self._cluster.first:
            return
        await self._log_left_nodes()
        for (name, _), since in list(self._since.items()):
            if now - since < JOIN_DEADLINE and not self._is_node(name):
                continue
            try:
                async with self._changing:
                    await self._remove(name, f"join not completed within {JOIN_DEADLINE:.0f} s")
            except ClusterError as error:  # another change is in progress, or quorum is lost
                self._log.debug(f"admission: {name} has not completed its join, but cannot be removed yet: {error}")

    async def _log_left_nodes(self) -> None:
        """Add an entry to the cluster log for each node that has left."""
        for name in self._names(LEAVING_FOLDER):
            entry, path = self._cluster.state.get(f"{LEAVING_FOLDER}/{name}"), f"{LEAVING_FOLDER}/{name}"
            try:
                record = json.loads(bytes(entry.data)) if entry is not None else {}
                node, by = int(record["node"]), str(record["by"])[:128]
            except (ValueError, TypeError, KeyError, OverflowError, RecursionError):
                node, by = 0, ""
            if node in self._cluster.config.transport.nodes:
                continue  # it has not left yet, or has failed to leave
            await self._cluster.change({}, [Part(op="rm", path=path)])
            if node in self._cluster.removed - self._left:  # any administrator can write such a file
                self._left.add(node)
                self._cluster.write_log(f"{name[:63]} (id {node}) left the cluster{_reported(by)}")

    async def _remove(self, name: str, why: str) -> bool:
        """Remove a host that has no vote, together with its join record.

        Return False if the host already has its vote. In that case, it remains a node, and only the record is removed.
        """
        listed, config, ticket = self._listed(name), self._cluster.config, (self._record(name) or {}).get("ticket", "")
        if listed is not None and not listed.votes:
            await self._cluster.configure(
                amend.next_version(config.text, lambda draft: amend.remove_node(draft, listed.id))
            )
            self._cluster.write_log(f"{name} (id {listed.id}) removed: {why}")
            self._log.warning(f"admission: {name} removed: {why}")
        stays = self._is_node(name)
        await self._remove_record(name, ticket, used=stays)
        return not stays

    def _listed(self, name: str) -> NodeConfig | None:
        """Return this host's entry in the active configuration, or None if it has not been admitted."""
        record = self._record(name)
        listed = self._cluster.config.transport.nodes.get(record["nodeid"]) if record else None
        return listed if record and listed is not None and listed.identity.hex() == record["identity"] else None

    def _is_node(self, name: str) -> bool:
        listed = self._listed(name)
        return listed is not None and listed.votes > 0

    # -- the secret ------------------------------------------------------------------------------------------

    async def _authenticate(self, address: str, secret: str, code: str, name: str) -> str | None:
        """Check a join token or the cluster's password. Return the token file's path, or None for the password.

        A valid token is accepted even from a rate-limited address. This is safe because tokens cannot be guessed. It
        keeps a host that sends wrong secrets from locking out other hosts that share its address.

        name: the name of the joining host. The host may reuse its token until it has its vote.
        Raises NotAdmitted if authentication fails.
        """
        state = require_tree(lambda: self._cluster.state)
        if tokens.is_token(secret):
            path = tokens.token_path(secret)
            is_own = self._token_of(name) == path and not self._is_node(name)
            if self._read_token(tokens.used_path(path) if is_own else path) is not None:
                return path
            self._passwords.require_attempt(address)
            self._passwords.count_attempt(address)
            wrong = "unknown token: it has been used, has expired or belongs to another cluster"
        else:
            entry = state.get(JOIN_PASSWORD)
            if entry is None:
                raise NotAdmitted("this cluster has no password: run `clusterctl node invite` on one of its nodes")
            if await self._password.verify(address, name, bytes(entry.data), secret, code):
                self._check_quorum()
                return None
            wrong = "wrong password: use the cluster's password (set by `clusterctl password`), not root's"
            wrong = WRONG_CODE if code else wrong
        raise NotAdmitted(
            f"{wrong}. Run `clusterctl node invite` on a member to create a new token"
            if tokens.is_token(secret)
            else wrong
        )

    def _read_token(self, path: str) -> Entry | None:
        """Return the tree entry of a join token, or None if the token is missing, expired or revoked."""
        entry = self._cluster.state.get(path)
        if entry is None or entry.revision <= self._revoked_until or tokens.expired(bytes(entry.data), self._wall()):
            return None
        return entry

    def _token_of(self, name: str) -> str:
        """Return the path of a joining host's token, or "" if its join record has no path in the token directory."""
        token = (self._record(name) or {}).get("token")
        path = str(token.get("path")) if isinstance(token, dict) else ""
        return path if path.rpartition("/")[0] == JOIN_TOKENS else ""

    def _check_quorum(self) -> None:
        """Raise NoQuorum if this node belongs to a cluster but has no quorum, and therefore cannot add nodes."""
        config, missing = self._cluster.config, self._cluster.missing
        if missing and not config.standalone:
            raise NoQuorum(f"{config.name_of(config.me)} is not quorate and cannot add nodes: {missing}")

    # -- records ---------------------------------------------------------------------------------------------

    def _joining(self) -> dict[str, int]:
        return self._names(JOINING_FOLDER)

    def _names(self, folder: str) -> dict[str, int]:
        """Return a mapping from file name to revision for the files in a directory of the tree."""
        state = self._cluster.state
        if state.get(folder) is None:
            return {}
        return {entry.path.rpartition("/")[2]: entry.revision for entry in state.page(folder, False, "", 100)}

    def _guests_of(self, name: str, earlier: Reserved) -> list[int]:
        """Return the ids of the guests in the named node's directory, except for those of its unfinished join."""
        guests = self._cluster.state.guests.all_guests()
        return [guest.number for guest in guests if guest.node == name and guest.path not in earlier.guests]

    def _reserved(self, name: str) -> Reserved:
        reserved: Reserved = (self._record(name) or {}).get("reserved", Reserved())
        return reserved

    def _unfinished(self, name: str) -> NodeId:
        """Return the node id in the named host's join record, if the host is offline and has no vote; else 0."""
        record = self._record(name)
        gone = record is None or record["nodeid"] in self._cluster.online or self._is_node(name)
        return 0 if record is None or gone else int(record["nodeid"])

    def _record(self, name: str) -> dict[str, Any] | None:
        entry = self._cluster.state.get(f"{JOINING_FOLDER}/{name}")
        if entry is None:
            return None
        try:
            record = json.loads(bytes(entry.data))
            return {
                "identity": str(record["identity"]),
                "nodeid": int(record["nodeid"]),
                "ticket": str(record["ticket"]),
                "token": record["token"],
                "reserved": Reserved(*(tuple(map(str, record.get(key, ()))) for key in Reserved._fields)),
            }
        except (ValueError, TypeError, KeyError, OverflowError, RecursionError):
            return {"identity": "", "nodeid": 0, "ticket": "", "token": None}

    async def _write_record(
        self, host: JoiningHost, node: NodeId, ticket: str, token: str | None, plan: Reservation
    ) -> None:
        """Write the host's join record, remove its join token and commit its reservation, in one transaction."""
        conditions, parts = dict(plan.conditions), [Part(op="mkdir", path=JOINING_FOLDER, parents=True), *plan.parts]
        kept = None
        if token is not None:
            entry = self._read_token(token)
            if entry is None:
                raise NotAdmitted("another host has just used this token, or it was revoked")
            conditions[token], kept = entry.revision, {"path": token, "data": bytes(entry.data).decode()}
            parts += [Part(op="rm", path=token), Part(op="put", path=tokens.used_path(token), data=bytes(entry.data))]
        record = {"identity": host.identity.hex(), "nodeid": node, "ticket": _digest(ticket), "token": kept}
        record |= plan.reserved._asdict()
        parts.append(Part(op="put", path=f"{JOINING_FOLDER}/{host.name}", data=json.dumps(record).encode() + b"\n"))
        credentials = self._cluster.state.get(DEVICE_CREDENTIALS)
        if credentials is not None:  # the host receives this key with the tree
            conditions[DEVICE_CREDENTIALS] = credentials.revision
            data = with_node(bytes(credentials.data), host.identity)
            parts.append(Part(op="put", path=DEVICE_CREDENTIALS, data=data))
        await self._cluster.change(conditions, parts)

    async def _remove_record(self, name: str, ticket: str, used: bool = False) -> None:
        """Remove a host's join record, release its reservation, and restore its join token if that is still valid.

        ticket: the digest in the record. The record of a later attempt, which another member has admitted, stays.
        used:   True if the join has succeeded. In that case, only the record and the token are removed.
        """
        path = f"{JOINING_FOLDER}/{name}"
        for _ in range(3):  # after that, `remove_unfinished_joins` tries again
            entry = self._cluster.state.get(path)
            if entry is None or (self._record(name) or {})["ticket"] != ticket:
                return
            plan = Reservation() if used else plan_release(self._cluster.state, name, self._reserved(name))
            conditions, parts = {path: entry.revision, **plan.conditions}, [Part(op="rm", path=path), *plan.parts]
            token = self._token_of(name)
            kept = self._cluster.state.get(tokens.used_path(token)) if token else None
            if kept is not None:
                conditions[kept.path] = kept.revision
                parts.append(Part(op="rm", path=kept.path))
                if not used and self._read_token(kept.path) is not None:
                    parts.append(Part(op="put", path=token, data=bytes(kept.data)))
            # The token may just have been revoked, and the host removes the record too, at the end of its join.
            with contextlib.suppress(Conflict, NoSuchEntry):
                await self._cluster.change(conditions, parts)
                return


def _reported(user: str) -> str:
    """Return a log entry suffix that names the user, as reported by another host. Return "" if `user` is empty."""
    return f"; the host reports the user {user}" if user else ""


def _digest(ticket: str) -> str:
    return hashlib.sha256(f"clusterd ticket {ticket}".encode()).hexdigest()


def _texts(problems: list[JoinProblem]) -> list[str]:
    return [problem["message"] + (" (--force overrides this)" if problem["forced"] else "") for problem in problems]
