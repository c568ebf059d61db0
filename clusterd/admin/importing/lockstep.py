"""Keeps the nodes in step while a whole cluster changes from one cluster stack to the other.

Every node runs the same command. It works through the stages below, and sends its progress to the others. A node starts
the work of the next stage only after all nodes have completed the current one.

Two clusters are never quorate over the same resources, because no node runs the new stack while another node still runs
the old one:

- A node starts a stack only after every node has reported STOPPED for this direction. A node reports STOPPED only after
  it has stopped its stack and prevented the old one from starting at boot.
- After its report, a node starts only the new stack. To start the old one, the direction must be reversed. That needs
  new reports from all nodes. Each node must therefore run the command again, which stops the stack that it started.

This holds at whatever point a command is killed, because a report remains true afterwards. A lost or late message can
only make the others wait. The reports are signed with a key derived from corosync's authkey, which all nodes have or
have agreed on (key_agreement.py). A report is accepted only if it echoes the random id of the receiver's current run,
so messages from an earlier attempt cannot be replayed.
"""

from __future__ import annotations

import contextlib
import hashlib
import hmac
import json
from collections.abc import Collection, Mapping
from dataclasses import dataclass, field
from enum import IntEnum
from typing import Any, Literal

from transport.ids import NodeId

Stack = Literal["clusterd", "corosync"]
MAX_MESSAGE = 4096  # bytes
RUN = 16
"""Length of the number that identifies a run, in hex digits."""
NO_KEY = b""
"""The secret of a cluster that has no key yet. Anyone can sign with it, so it serves only for a dry run."""
_MAC = 32
_TEXTS = ("version", "config", "host", "problem")  # the facts that a dry run uses


class Stage(IntEnum):
    """The last stage of the changeover that a node has completed.

    READY:     all checks have passed; nothing has been changed.
    RELEASED:  the resources run without Pacemaker, and the local resource manager of Proxmox VE has stopped.
    UNMANAGED: no program manages resources.
    STOPPED:   no cluster stack runs, and the old one cannot start by itself.
    """

    NONE = 0
    READY = 1
    RELEASED = 2
    UNMANAGED = 3
    STOPPED = 4


@dataclass(frozen=True, slots=True)
class Report:
    """A progress report that one node sends to the others during a changeover.

    run:    identifies the process that sent the report.
    number: a sequence number that increases with each report from that process.
    target: the stack that the cluster is switching to.
    facts:  data that the other nodes need, such as the sender's public key.
    """

    run: str
    number: int
    target: Stack
    stage: Stage
    facts: Mapping[str, Any] = field(default_factory=dict)


class Lockstep:
    """The progress of all nodes, as seen by this one.

    One thread changes `stage` and `facts`, and another one exchanges the reports. Therefore dictionaries are replaced,
    never modified.

    others: the other nodes' ids.
    secret: content of corosync's authkey, or NO_KEY.
    run:    a random number with RUN hex digits.
    """

    def __init__(self, me: NodeId, others: Collection[NodeId], secret: bytes, target: Stack, run: str) -> None:
        self.me = me
        self.target = target
        self.stage = Stage.NONE
        self.facts: Mapping[str, Any] = {}
        self.reports: Mapping[NodeId, Report] = {}
        """The latest report of each node that has replied to this run."""
        self._others = sorted(others)
        self.set_secret(secret)
        self._run = run
        self._number = 0
        self._runs: dict[NodeId, str] = {}  # the latest run of each node, which has to be quoted

    def set_secret(self, secret: bytes) -> None:
        """Derive the key that signs the reports from `secret`. Call this before the first report."""
        self.has_key = secret != NO_KEY
        self._key = hmac.digest(secret, b"clusterd import", hashlib.sha256)

    def encode(self, receiver: NodeId) -> bytes:
        """Return this node's report for another node."""
        self._number += 1
        fields = {
            "from": self.me,
            "to": receiver,
            "run": self._run,
            "quoted": self._runs.get(receiver, ""),
            "number": self._number,
            "target": self.target,
            "stage": int(self.stage),
            "facts": self.facts,
        }
        text = json.dumps(fields, separators=(",", ":")).encode()
        return hmac.digest(self._key, text, hashlib.sha256) + text

    def is_signed(self, data: bytes) -> bool:
        """Return True if a message is signed with this cluster's key."""
        return len(data) <= MAX_MESSAGE and hmac.compare_digest(
            data[:_MAC], hmac.digest(self._key, data[_MAC:], hashlib.sha256)
        )

    def receive(self, data: bytes) -> None:
        """Record another node's report. Ignore messages that are invalid, outdated or not for this run."""
        if self.is_signed(data):
            with contextlib.suppress(ValueError, KeyError, TypeError, RecursionError):  # possible with NO_KEY
                self._record(json.loads(data[_MAC:]))

    def _record(self, fields: Mapping[str, Any]) -> None:
        sender = fields["from"]
        if fields["to"] != self.me or sender not in self._others:
            return
        report = Report(
            fields["run"], fields["number"], fields["target"], Stage(fields["stage"]), dict(fields["facts"])
        )
        if not all(isinstance(text, str) for text in (report.run, *(report.facts.get(name, "") for name in _TEXTS))):
            return
        last = self.reports.get(sender)
        if last is not None and last.run == report.run and last.number >= report.number:
            return
        self._runs[sender] = report.run
        if fields["quoted"] == self._run:
            self.reports = {**self.reports, sender: report}

    def add_facts(self, **facts: Any) -> None:
        """Add data to the progress reports that this node sends to the others."""
        self.facts = {**self.facts, **facts}

    def behind(self, stage: Stage) -> list[NodeId]:
        """Return the other nodes that have not completed this stage for the same target stack."""
        return [
            node
            for node in self._others
            if (report := self.reports.get(node)) is None or report.target != self.target or report.stage < stage
        ]

    def unfinished(self) -> list[NodeId]:
        """Return the nodes with the same target stack that have not reached STOPPED, and so still need reports."""
        return sorted(
            node
            for node, report in self.reports.items()
            if report.target == self.target and report.stage < Stage.STOPPED
        )

    def opposed(self) -> list[NodeId]:
        """Return the nodes that are switching in the opposite direction."""
        return sorted(node for node, report in self.reports.items() if report.target != self.target)
