"""Writes the audit log (the "record") of changes, logins and reads of secrets to the cluster log and the journal.

The server reports each request together with its caller, and actions.py selects the requests to log. Callers can also
add their own entries, called notes. Only root and the daemon's user can choose a note's author. No note can use one of
the daemon's tags.

Each author has a rate limit for each topic. Entries above the limit appear in the cluster log only as a count, so that
authors cannot quickly push their earlier entries out of the log. cfs/node_status/log_shares.py keeps authors from
pushing out each other's entries.
"""

from __future__ import annotations

import os
from collections import Counter
from collections.abc import Callable, Mapping
from functools import partial
from typing import Any

from cfs.node_status.log_shares import NOTE
from clusterd.auth.audit import clean
from clusterd.auth.credentials import Authority, Peer
from clusterd.control.log_kinds import TOPIC_TAGS, Topic, is_daemon_tag
from clusterd.control.requests.base import Operation, Request
from clusterd.control.requests.joining import JoinCheck
from clusterd.control.requests.logins import ChangeTotp, LogIn, LogOut
from clusterd.control.requests.values import WriteLog
from clusterd.paths import API_TOKENS, WEB_USERS
from clusterd.server.connections.recording import OnAnswer
from clusterd.server.handlers import actions
from clusterd.server.handlers.allowance import Allowance
from clusterd.server.handlers.failed_logins import FailedLogins
from transport.core import Log

SUMMARY_INTERVAL = 60.0
"""Seconds after which the entries that were left out are reported as a number."""
_WARNING, _INFO = 4, 6  # syslog priorities
_ALLOWANCES: dict[Topic, tuple[int, float]] = {
    "change": (128, 120.0),
    "read": (50, 120.0),
    "login": (50, 120.0),
    "refused": (50, 120.0),
    "file": (100, 1.0),
    "note": (100, 1.0),
}
_PLURALS: dict[Topic, str] = {
    "change": "administrative changes",
    "read": "reads of private files",
    "login": "logins and logouts",
    "refused": "refused requests",
    "file": "ordinary changes",
    "note": "notes",
}
_UNCERTAIN = ("OUTCOME_UNKNOWN", "NO_DAEMON")
_USUAL = ("NOT_FOUND", "CONFLICT")  # commands and services expect these
_Forwarded = LogIn | JoinCheck | LogOut | ChangeTotp  # by the web service, with their own secrets

AddEntry = Callable[[str, str, str, int, int], object]
"""Adds an entry to the cluster log: its text, tag, user, priority and pid."""


class Record:
    """The audit log of one node. Implements `Recorder`.

    exists: returns True if the tree has an entry with this path.
    clock:  returns monotonic seconds.
    later:  calls a function after a number of seconds.
    """

    def __init__(
        self,
        write_log: AddEntry,
        log: Log,
        authority: Authority,
        exists: Callable[[str], bool],
        clock: Callable[[], float],
        later: Callable[[float, Callable[[], None]], object],
    ) -> None:
        self._write_log = write_log
        self._log = log
        self._authority = authority
        self._exists = exists
        self._clock = clock
        self._later = later
        self._allowances = {topic: Allowance(*limits) for topic, limits in _ALLOWANCES.items()}
        self._lines = Allowance(500, 0.1)  # so that a flood does not fill the journal
        self._reads = Allowance(1, SUMMARY_INTERVAL)  # a page may read the same file again and again
        self._left_out: Counter[tuple[str, Topic]] = Counter()
        self.failed_logins = FailedLogins(log, clock, later, partial(self._write_summary, "-"))

    def add(self, caller: Peer, topic: Topic, text: str, account: str = "") -> None:
        """Add an audit log entry that describes what a caller has done.

        text:    the description. It must start with a verb in the past tense and contain no secrets.
        account: the author of the entry, if the caller has only forwarded somebody else's request.
        """
        account = account or caller.account
        text = clean(f"{account}{caller.origin}: {text}")
        if topic != "read" or self._reads.take(text, self._clock()):
            priority = _WARNING if topic == "refused" else _INFO
            self._write(account, topic, TOPIC_TAGS[topic], text, priority, caller.pid)

    def add_note(self, caller: Peer, note: WriteLog) -> None:
        """Add a caller's own entry to the cluster log. Raises BadArgument."""
        if self._authority.is_trusted(caller):
            pid = caller.pid if note.pid is None else note.pid
            self._write_log(note.text, tag_of_note(note.tag), note.user, note.priority, pid)
            if self._lines.take(caller.account, self._clock()):
                self._log.info(f"note of {caller.account}: {clean(note.text)}")
        else:
            tag = NOTE if is_daemon_tag(note.tag) else clean(f"{NOTE}/{note.tag}", 40).replace(" ", "_")
            self._write(caller.account, "note", tag, clean(note.text), note.priority, caller.pid)

    def _write(self, account: str, topic: Topic, tag: str, text: str, priority: int, pid: int) -> None:
        now = self._clock()
        if topic == "change" or self._lines.take((account, topic), now):
            self._log.info(f"note of {account}: {text}" if topic == "note" else f"record: {text}")
        if self._allowances[topic].take(account, now):
            self._write_log(text, tag, account, priority, pid)
            return
        if not self._left_out:
            self._later(SUMMARY_INTERVAL, self._report_left_out)
        self._left_out[account, topic] += 1

    def _report_left_out(self) -> None:
        left_out, self._left_out = self._left_out, Counter()
        for (account, topic), count in left_out.items():
            text = f"{account}: too many {_PLURALS[topic]}; {count} not listed here: see this node's journal"
            self._write_summary(account, text)

    def _write_summary(self, account: str, text: str) -> None:
        self._log.warning(f"record: {text}")
        self._write_log(text, TOPIC_TAGS["summary"], account, _WARNING, os.getpid())

    # -- called by the server --------------------------------------------------------------------------------

    def on_request(self, caller: Peer, operation: Operation, request: Request) -> OnAnswer | None:
        if isinstance(request, _Forwarded):
            return partial(self._on_login_answer, self._authority.with_origin(caller, request.address), request)
        if not actions.may_matter(operation, request, caller.user is not None):
            return None
        return partial(self._on_answer, caller, operation, request)

    def on_denied(self, caller: Peer, operation: Operation) -> None:
        if actions.is_changing(operation) and self._authority.may_view(caller):  # others must cause no traffic
            self.add(caller, "refused", f"tried to call {operation.name}: refused (denied)")

    def on_wrong_credential(self, caller: Peer, credential: str) -> None:
        name, _, secret = credential.partition(":")
        if ":" not in secret:  # otherwise a session ticket, which expires in every browser
            self.failed_logins.add(caller.address, "token", actions.known_name(name, API_TOKENS, self._exists))

    def _on_answer(self, caller: Peer, operation: Operation, request: Request, message: Mapping[str, Any]) -> None:
        code = message["error"]["code"] if "error" in message else "" if "ok" in message else _UNCERTAIN[0]
        remote, trusted = caller.user is not None, self._authority.is_trusted(caller)
        for action in actions.describe(operation, request, message.get("ok"), remote, trusted):
            if not code:
                self.add(caller, action.topic, action.done)
            elif code in _UNCERTAIN and action.topic != "read":
                self.add(caller, action.topic, f"tried, with an unknown outcome, to {action.text}")
            elif code == "DENIED" or not (action.topic == "read" or (trusted and code in _USUAL)):
                self.add(caller, "refused", f"tried to {action.text}: refused ({code.lower().replace('_', ' ')})")

    def _on_login_answer(self, caller: Peer, request: _Forwarded, message: Mapping[str, Any]) -> None:
        answer, error = message.get("ok"), message.get("error", {})
        is_wrong = error.get("code") == "DENIED" and error.get("reason") != "code_required"
        if isinstance(request, JoinCheck):
            user, method = "", "join"
        elif isinstance(request, LogIn):
            user, method = request.user, "password" if request.user else "link"
        else:
            user, method = request.ticket.partition(":")[0], "password"
        if is_wrong:
            self.failed_logins.add(caller.address, method, actions.known_name(user, WEB_USERS, self._exists))
        elif answer and isinstance(request, LogIn):
            how = "with a password" if request.user else "with a one-time link"
            self.add(caller, "login", f"logged in {how}", f"{answer['user']}@pve")
        elif answer and isinstance(request, ChangeTotp):
            self.add(caller, "change", f"{'enabled' if request.key else 'removed'} their second factor", f"{user}@pve")
        elif answer and isinstance(request, LogOut) and answer["ended"]:
            self.add(caller, "login", "logged out", f"{user}@pve")


def tag_of_note(tag: str) -> str:
    """Return the tag for a note that root has written. A tag reserved for the daemon is replaced with NOTE."""
    return NOTE if is_daemon_tag(tag) else tag
