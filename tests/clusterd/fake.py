"""A node without a cluster, for tests of the socket, the clients and the commands."""

from __future__ import annotations

import asyncio
import hashlib
import re
import time
from collections.abc import Callable
from typing import Any

from cfs.errors import Conflict, Denied, Exists, NoSuchEntry
from cfs.limits import LEVEL
from clusterd.auth.credentials import Authority, Peer
from clusterd.control.errors import describe
from clusterd.control.log_kinds import kind_of
from clusterd.control.requests.joining import JoiningHost
from clusterd.server.handlers.pending_changes import NO_TRIAL
from clusterd.server.handlers.record import Record
from clusterd.server.handlers.tasks import TaskTable
from tests.clusterd.fake_files import FakeFiles
from tests.clusterd.fake_network import FakeNetwork
from transport.config import DEFAULT_TOKEN
from transport.core import SilentLog
from transport.errors import BadArgument, NoQuorum, OutcomeUnknown
from transport.groups import Reason

CONFIG = (
    "totem {\n  version: 2\n  cluster_name: lab\n  config_version: 1\n}\n\n"
    "quorum {\n  provider: corosync_votequorum\n}\n\nnodelist {\n"
    + "".join(
        f"  node {{\n    nodeid: {i}\n    name: n{i}\n    ring0_addr: 127.77.0.{i}\n    ring1_addr: 127.77.1.{i}\n"
        f"    identity: {f'{i:02x}' * 32}\n  }}\n"
        for i in (1, 2, 3)
    )
    + "}\n"
)


class FakeClient:
    """A connected client that reads what it is sent while `writable` is true."""

    pid = 7
    caller = Peer(7, 0, 0)
    connected = True
    has_unstarted_requests = False
    max_queue = 256

    def __init__(self, writable: bool = True) -> None:
        self.writable = writable
        self.sent: list[Any] = []

    def run(self, callback: Callable[[], object]) -> None:
        callback()

    def call_soon(self, callback: Callable[[], object]) -> None:
        asyncio.get_running_loop().call_soon(callback)

    def send(self, message: Any, *more: Any) -> None:
        self.sent += (message, *more)

    def forget_subscription(self, ident: int) -> None: ...

    def may_touch(self, path: str) -> bool:
        return True

    may_read_history = may_touch

    def socket_counts(self) -> Any:
        return {"accepted": 1, "turned_away": 0, "garbage": 0, "slow": 0, "bugs": 0}


class FakeAdmission:
    """Admits every host."""

    async def check(self, address: str, secret: str, host: JoiningHost, code: str = "") -> Any:
        nodes = [{"id": 1, "name": "n1", "online": True, "addresses": {"0": "127.77.0.1"}}]
        told = {"cluster": "fake", "nodeid": 4, "ip_version": "ipv4-6", "links": {"0": 5405}, "nodes": nodes}
        return {**told, "problems": [{"message": "it is late", "forced": True}], "warnings": []}

    async def measure(self, address: str, secret: str, host: JoiningHost, probe: bytes, code: str = "") -> Any:
        return {"probes": [], "too_slow": None}

    async def admit(
        self,
        address: str,
        secret: str,
        host: JoiningHost,
        ticket: str,
        by: str = "",
        force: bool = False,
        code: str = "",
    ) -> Any:
        return {"nodeid": 4, "config": CONFIG, "authkey": "eA=="}

    async def cancel_join(self, name: str, ticket: str) -> Any:
        return {"name": name, "stays": False}


class FakeLogin:
    """Logs in everybody."""

    async def log_in(self, address: str, user: str, secret: str, code: str = "") -> Any:
        return {"ticket": f"{user}:0:signed", "user": user, "role": "admin", "expires": 7200.0, "totp": False}

    async def change_totp(self, asked: Any) -> Any:
        if asked.secret == "wrong":
            raise Denied("wrong password")
        return {**self.renew("admin:1:signed"), "totp": bool(asked.key)}

    def renew(self, ticket: str) -> Any:
        return {"ticket": ticket, "user": "admin", "role": "admin", "expires": 7200.0, "totp": False}

    def __init__(self) -> None:
        self.ended: list[str] = []

    def log_out(self, ticket: str) -> Any:
        self.ended.append(ticket)
        return {"ended": True}

    def create_link(self) -> Any:
        return {"secret": "once", "expires": 600.0}


class FakeArbiterCheck:
    """Connects to every arbiter."""

    async def from_all(self, host: str, port: int) -> Any:
        return [{"id": i, "name": f"n{i}", "round_trip_s": 0.0004, "reason": ""} for i in (1, 2, 3)]


class FakeShutdown:
    """Completes a shutdown at once. stages: those of the nodes afterwards."""

    def __init__(self) -> None:
        self.watchers: list[Callable[[Any], None]] = []
        self.stages = ["off", "closed", "off"]
        self.within: float | None = None

    def begin(self, seconds: float) -> Any:
        self.within = seconds
        for push in self.watchers:
            push(self.state())
        return self.state()

    def state(self) -> Any:
        stages = self.stages if self.within else ["running"] * 3
        nodes = [{"id": i, "name": f"n{i}", "stage": stage} for i, stage in enumerate(stages, 1)]
        return {"stage": stages[0], "turn": 0, "late": False, "left_s": self.within, "nodes": nodes}


class FakeBackend(FakeFiles):
    """The handlers of one node, in one object. `fail` makes the next change raise, `hang` makes it never return."""

    node_id = 1
    node_name = "n1"
    cluster_name = "lab"
    version = "0.1.0"
    max_file_bytes = 1 << 20
    log_index = 0x1F3A

    def __init__(self) -> None:
        super().__init__()
        self.network = FakeNetwork()
        self.members = [1, 2, 3]
        self.store_readable = self.store_current = True
        self.store_awaited = False
        self.quorum_watchers: list[Callable[[Any], None]] = []
        self.event_watchers: list[Callable[[Any], None]] = []
        self.latest_events: list[Any] = []
        self.store_watchers: list[Callable[[], None]] = []
        self.cuts: list[dict[str, int]] = []
        self.values: dict[str, bytes] = {}
        self.entries: list[dict[str, Any]] = []
        self.record = Record(self.write_log, SilentLog(), Authority(), lambda _: False, lambda: 0.0, lambda *_: None)
        self.log_watchers: list[Callable[[Any], None]] = []
        self.debug = self.terminal = False
        self.lost: list[int] = []
        self.lost_state: dict[str, Any] = {}
        self.alarm = False
        self.remaining: list[dict[str, str]] = []
        self.leased: dict[str, list[tuple[str, Callable[[Any], None]]]] = {}
        self.tokens = 0
        self.expected = 3
        self.admission = FakeAdmission()
        self.programs: dict[str, list[Any]] = {"connected": [], "refused": []}
        self.login = FakeLogin()
        self.shutdown = FakeShutdown()
        self.arbiter_check = FakeArbiterCheck()
        self.forget_tasks()
        self.admin = self.files = self.local = self.views = self.processes = self.group_senders = self.local_leases = (
            self
        )
        self.config = CONFIG
        self.groups: dict[bytes, dict[int, Callable[[Any], None]]] = {}
        self.gone: list[tuple[bytes, int, Reason]] = []  # who left which group, and how

    def forget_tasks(self) -> None:
        self.tasks = TaskTable(Authority(), lambda: self.nodes()["nodes"], lambda _: b"", lambda _: None)

    # looking

    last_texts = None

    def quorum(self) -> Any:
        total = len(self.members)
        return {
            "time": time.time(),
            "node_id": self.node_id,
            "ring_id": "1.1a8",
            "quorate": self.quorate,
            "members": list(self.members),
            "votes": {"expected": self.expected, "highest": 3, "total": total, "quorum": self.expected // 2 + 1},
            "flags": ["Quorate"] if self.quorate else [],
            "reason": f"{total} of {self.expected} votes, {self.expected // 2 + 1} needed",
            "lease_s": 0.4 if self.quorate else 0.0,
        }

    def list_programs(self) -> Any:
        return self.programs

    def device(self) -> Any:
        witness = {"holders": [1], "reason": None, "wait_s": 0.0, "can_write": None, "has_record": None, "record": None}
        return {
            "host": "10.0.0.9",
            "address": None,
            "port": 5403,
            "algorithm": "ffsplit",
            "tie_breaker": "lowest",
            "state": "connected",
            "votes": 1,
            "casting": True,
            "since": 1.0,
            "reason": "",
            "arbiter": "clusterd",
            "witness": witness,
            "heartbeat_s": 1.0,
            "round_trip_s": 0.001,
        }

    def nodes(self) -> Any:
        names = dict(re.findall(r"nodeid: (\d+)\n +name: (\S+)", self.config))
        return {
            "nodes": [
                {
                    "id": i,
                    "name": names.get(str(i), f"n{i}"),
                    "votes": 1,
                    "online": i in self.members,
                    "local": i == self.node_id,
                    "addresses": [f"127.77.0.{i}", f"127.77.1.{i}"],
                    "lag": 0 if i in self.members else None,
                    "site": None,
                    "held_until": None,
                    "reason": None,
                    "level": None,
                    "qdevice": None,
                    "gives_way": None,
                    "mode": "active",
                    "too_slow": False,
                }
                for i in (1, 2, 3)
            ]
        }

    def links(self) -> Any:
        rows = [self._link(peer, link) for peer in (2, 3) for link in (0, 1)]
        dropped = {"not_authentic": 0, "replayed": 0, "malformed": 0, "unknown_sender": 0}
        return {"links": rows, "dropped": dropped}

    def config_text(self) -> Any:
        return {"config_version": 1, "text": self.config}

    def _link(self, peer: int, link: int) -> Any:
        up = peer in self.members
        return {
            "peer": peer,
            "name": f"n{peer}",
            "link": link,
            "local": f"127.77.{link}.1:{5405 + link}",
            "remote": f"127.77.{link}.{peer}:{5405 + link}",
            "state": "up" if up else "down",
            "active": up and link == 0,
            "priority": 1,
            "latency_s": 0.0002 if up else None,
            "jitter_s": 0.00001 if up else None,
            "loss": 0.0,
            "mtu": 1500 if up else None,
            "since": time.time() - 12.5,
            "reason": None if up else "no pong for 0.3 s",
            "reason_code": None,
            "tx_packets": 1200,
            "rx_packets": 1100,
            "tx_bytes": 123456,
            "rx_bytes": 98765,
        }

    def status(self) -> Any:
        digest = hashlib.sha256(repr(sorted((p, e["data"]) for p, e in self.tree.items())).encode()).hexdigest()
        spare = max(0, len(self.members) - self.quorum()["votes"]["quorum"]) if self.quorate else 0
        return {
            "contract": 1,
            "time": time.time(),
            "node": {
                "id": self.node_id,
                "name": self.node_name,
                "pid": 812,
                "version": self.version,
                "uptime_s": 9.1,
            },
            "cluster": {
                "name": self.cluster_name,
                "config_version": 1,
                "transport": "knet",
                "secure_auth": True,
                "standalone": False,
                "removed": None,
                "joining": False,
                "trial": None,
                "last_trial": None,
                "firewall": False,
                "terminal": self.terminal,
                "fencing": [],
            },
            "ring": {
                "id": "1.1a8",
                "phase": "operational",
                "members": list(self.members),
                "route": list(self.members),
                "detection_s": 0.84,
                "token_s": DEFAULT_TOKEN,
                "token_reason": "the default",
            },
            "quorum": self.quorum(),
            "nodes": self.nodes()["nodes"],
            "store": {
                "state": "synced",
                "writable": self.quorate,
                "revision": self.revision,
                "digest": digest,
                "entries": len(self.tree),
                "bytes": sum(entry["size"] for entry in self.tree.values()),
                "durable_revision": self.revision,
                "durable_on": list(self.members),
                "durability": "disk",
                "reason": "" if self.quorate else "this node is not quorate",
                "kind": "majority",
                "held_only_by": [],
                "received": None,
                "alarm": False,
                "level": LEVEL,
                "verified": None,
                "copies": len(self.members) if self.quorate else 0,
                "max_entries": 100_000,
                "max_bytes": 128 << 20,
            },
            "verdict": "Quorate: 3 of 3 votes, 2 needed. Any one node may fail.",
            "may_fail": {"nodes": list(self.members) if spare else [], "arbiter": None, "sites": []},
            "tolerance": {"count": spare, "obstacle": "votes" if self.quorate else "no_writes", "concerns": []},
            "problems": [],
            "qdevice": None,
            "loop": {"limit_s": 0.1, "late": 0, "late_s": 0.0, "late_longest_s": 0.0, "waited_s": 0.0},
            "build": "interpreted",
        }

    def watch_quorum(self, push: Callable[[Any], None]) -> Callable[[], None]:
        return _listen(self.quorum_watchers, push)

    def watch_events(self, push: Callable[[Any], None]) -> Callable[[], None]:
        return _listen(self.event_watchers, push)

    def watch_shutdown(self, push: Callable[[Any], None]) -> Callable[[], None]:
        return _listen(self.shutdown.watchers, push)

    def past_events(self) -> Any:
        return {"events": list(self.latest_events)}

    def after_events(self, callback: Callable[[], None]) -> None:
        asyncio.get_running_loop().call_soon(callback)

    def watch_store(self, wake: Callable[[], None]) -> Callable[[], None]:
        return _listen(self.store_watchers, wake)

    def set_quorate(self, quorate: bool) -> None:
        self.quorate = quorate
        for push in list(self.quorum_watchers):
            push(self.quorum())

    def happen(self, message: str) -> None:
        event = {"time": time.time(), "node_id": 1, "type": "membership", "message": message, "data": {}}
        self.latest_events.append(event)
        for push in list(self.event_watchers):
            push(event)

    # changing

    async def set_expected(self, votes: int, dry_run: bool = False) -> Any:
        await self._gate("")
        if votes > 3:
            raise BadArgument(f"{votes} votes expected, but only 3 are configured")
        self.expected = votes
        return self.quorum()

    async def reload(self, dry_run: bool = False) -> Any:
        await self._gate("")
        return {"config_version": 2, "changed": ["totem.token"], "needs_restart": [], **NO_TRIAL}

    async def configure(self, text: bytes, version: int, dry_run: bool) -> Any:
        await self._gate("")
        if version != 1:
            raise Conflict("configuration version 1 is active")
        if not dry_run:
            self.config = text.decode()
        return {"config_version": 1 if dry_run else 2, "changed": ["totem.token"], "needs_restart": [], **NO_TRIAL}

    def web_identity(self) -> Any:
        return {"certificate": "PEM", "key": "PEM", "authority": None}

    async def config_confirmed(self) -> Any:
        await self._gate("")
        return {"config_version": 2, "confirmed": True, "reasons": []}

    async def config_back(self, dry_run: bool = False) -> Any:
        await self._gate("")
        return {"config_version": 3, "changed": ["totem.token"], "needs_restart": [], **NO_TRIAL}

    async def rewrite_config(self, dry_run: bool = False) -> Any:
        await self._gate("")
        return {"config_version": 1, "changed": []}

    async def verify_store(self) -> Any:
        return {"time": 1.0, "damage": None, "repaired": False}

    async def recovery(self) -> Any:
        """Return the state of a cluster without the nodes in `self.lost`."""
        copy = {"reliable": True, "same": True, "revision": self.revision, "log_index": 9, "epoch": "1.1", "era": 0}
        copy |= {"unsettled": 0, "partial": False}
        gone = {"holds_data": True, "answers": False, "last_heard": 1.5, "ahead": False} | self.lost_state
        members = [node for node in self.members if node not in self.lost]
        return {
            "time": 2.5,
            "cluster": self.cluster_name,
            "config_version": 1,
            "node_id": self.node_id,
            "node_name": self.node_name,
            "members": members,
            "quorate": not self.lost,
            "needed": bool(self.lost) or self.alarm,
            "alarm": self.alarm,
            "reason": "this node is not quorate" if self.lost else None,
            "revision": self.revision,
            "era": 0,
            "copies": [{"id": node, "name": f"n{node}", "last_write": 1.5} | copy for node in members],
            "missing": [{"id": node, "name": f"n{node}"} | gone for node in self.lost],
            "removed": [],
            "gone": list(self.lost),
            "may_be_lost": 2 * len(self.lost) > len(self.members),
            "arbiter": None,
            "removes_arbiter": False,
            "refused": None,
            "loss": None,
        }

    async def recover(self, members: list[int], revision: int, who: str, pid: int) -> Any:
        await self._gate("")
        self.calls.append(f"recover {members} {revision} {who}")
        done = [{"what": "nodes", "text": "n2, n3 removed"}]
        return {
            "done": done,
            "remaining": self.remaining,
            "era": 1,
            "members": members,
            "config_version": 2,
            "loss": None,
        }

    async def rotate_key(self, dry_run: bool = False) -> Any:
        await self._gate("")
        return {"config_version": 2, "changed": ["cluster key"], "needs_restart": [], **NO_TRIAL}

    # closed process groups of this node alone: everything is in order at once

    def join_group(self, group: bytes, pid: int, push: Callable[[Any], None]) -> Callable[[Reason], None]:
        members = self.groups.setdefault(group, {})
        if pid in members:
            raise BadArgument(f"process {pid} is in this group already")
        members[pid] = push
        self.push_to_members(group, joined=[(self.node_id, pid, "join")])

        def leave(reason: Reason) -> None:
            if members.get(pid) is push:
                del members[pid]
                self.gone.append((group, pid, reason))
                self.push_to_members(group, left=[(self.node_id, pid, reason.name.lower())])

        return leave

    def push_to_members(self, group: bytes, *messages: Any, joined: Any = (), left: Any = ()) -> None:
        members = self.groups[group]
        rows = [(self.node_id, pid) for pid in sorted(members)]
        change = {"members": rows, "joined": list(joined), "left": list(left)} if joined or left else None
        for push in list(members.values()):
            push({"messages": list(messages), "change": change})

    async def send_group(self, group: bytes, pid: int, messages: list[bytes], timeout: float) -> Any:
        await self._gate("")
        if pid not in self.groups.get(group, ()):
            raise BadArgument(f"process {pid} is not in this group")
        self.push_to_members(group, *((self.node_id, pid, data) for data in messages))
        return {"sent": len(messages)}

    # leases of this node alone: name -> clients in the order of the queue

    def lease(self, name: str, text: str, wait: bool, push: Callable[[Any], None]) -> Callable[[], None]:
        if not self.quorate:
            raise NoQuorum("this node is not quorate")
        queue = self.leased.setdefault(name, [])
        if queue and not wait:
            push({"state": "refused", "error": describe(Exists(f"lease {name}: node 1 holds it"), self.node_id)})
            return lambda: None
        mine = (text, push)
        queue.append(mine)
        self._tell_leases(name)

        def release() -> None:
            if mine in queue:
                queue.remove(mine)
                self._tell_leases(name)

        return release

    def _tell_leases(self, name: str) -> None:
        for before, (_, push) in enumerate(self.leased[name]):
            self.tokens += 1
            push({"state": "waiting", "before": before} if before else {"state": "held", "token": self.tokens})

    def leases(self) -> Any:
        rows = {name: [self._place(text) for text, _ in queue] for name, queue in self.leased.items() if queue}
        return {"leases": [{"name": n, "holder": first, "waiting": rest} for n, (first, *rest) in rows.items()]}

    def _place(self, text: str) -> Any:
        return {"node": self.node_id, "node_name": self.node_name, "since": 1.0, "token": 1, "text": text}

    async def release_lease(self, name: str, operation_id: str) -> Any:
        found = [row for row in self.leases()["leases"] if row["name"] == name]
        if not found:
            free = NoSuchEntry(f"lease {name} is not held")
            free.final = self.quorate
            raise free
        _, push = self.leased[name].pop(0)
        push({"state": "lost", "reason": "it was taken away"})
        self._tell_leases(name)
        return found[0]

    # status values, cluster log and metrics

    def set_value(self, key: str, data: bytes) -> Any:
        self.values[key] = data
        return {"key": key, "size": len(data)}

    def value(self, key: str, node: str | None) -> Any:
        if not self.values.get(key) or node not in (None, "n1"):
            raise NoSuchEntry(f"{key}: no such value")
        return {"node": "n1", "key": key, "version": 1, "time": 1.5, "data": self.values[key]}

    def list_values(self, key: str) -> Any:
        return {"values": [self.value(key, None)] if self.values.get(key) else []}

    def write_log(self, text: str, tag: str, user: str, priority: int, pid: int) -> Any:
        number = len(self.entries) + 1
        entry = {"node": "n1", "number": number, "time": 1795345182.5, "user": user, "tag": tag, "pid": pid}
        self.entries.append({**entry, "priority": priority, "text": text, "kind": kind_of(tag)})
        for push in list(self.log_watchers):
            push(self.entries[-1])
        return {"time": 1795345182.5}

    def log(
        self,
        limit: int,
        user: str | None = None,
        node: str | None = None,
        kinds: list[str] | None = None,
        since: float | None = None,
        until: float | None = None,
    ) -> Any:
        wanted = {"user": user, "node": node}
        found = [
            entry
            for entry in reversed(self.entries)
            if all(value in (None, entry[key]) for key, value in wanted.items())
            and (kinds is None or entry["kind"] in kinds)
            and (since or 0) <= entry["time"] < (until or 1e11)
        ]
        return {"entries": found[:limit]}

    def watch_log(self, push: Callable[[Any], None]) -> Callable[[], None]:
        return _listen(self.log_watchers, push)

    def metrics(self, key: str, history: bool) -> Any:
        text = "7200:0:1795345182:0.5:4:0.25:0.0:8589934592:4294967296:0:0:100000000000:50000000000:1000:2000"
        rows = [{"node": "n1", "key": "pve2-node/n1", "time": 1.5, "text": text}]
        return {"metrics": [row for row in rows if str(row["key"]).startswith(key)]}

    def special(self, name: str) -> Any:
        return {"name": name, "text": "{}"}

    def set_debug(self, on: bool) -> Any:
        self.debug = on
        return {"debug": on}

    def set_cuts(self, cuts: list[Any], delays: list[Any]) -> None:
        self.cuts = list(cuts)

    # inside


def _listen(listeners: list[Any], one: Any) -> Callable[[], None]:
    listeners.append(one)

    def cancel() -> None:
        if one in listeners:
            listeners.remove(one)

    return cancel


UNKNOWN = OutcomeUnknown("the ring changed while it was in flight", "00" * 16)
