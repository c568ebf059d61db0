"""Runs all checks of `doctor`. To add a check, write a function and add a row to CHECKS."""

from __future__ import annotations

import threading
from collections.abc import Callable, Iterator
from concurrent.futures import Future, wait
from typing import TYPE_CHECKING

from clusterd.admin.doctor import (
    arbiter,
    certificates,
    configuration,
    daemon,
    disk,
    group,
    network,
    password,
    services,
    ssh,
    update,
)
from clusterd.admin.doctor.finding import Finding, problem, reported
from clusterd.admin.doctor.node_facts import NodeFacts
from clusterd.host import extensions

if TYPE_CHECKING:
    from clusterd.control.responses.status import Problem

Check = Callable[[NodeFacts], Finding | None]
"""Returns None if its subject does not concern this cluster."""

CHECKS: tuple[tuple[str, Check], ...] = (
    ("daemon", daemon.running),
    ("quorum", daemon.quorum),
    ("versions", daemon.versions),
    ("old nodes", update.old_nodes),
    ("files", services.mount),
    ("web service", services.web),
    ("configuration", configuration.file),
    ("in force", configuration.active),
    ("keys", configuration.keys),
    ("certificates", certificates.certificates),
    ("trust store", certificates.trust_store),
    ("password", password.join_password),
    ("group", group.rights),
    ("uidgid", update.corosync_users),
    ("root keys", ssh.root_keys),
    ("host name", configuration.host_name),
    ("addresses", configuration.addresses),
    ("duplicates", network.duplicates),
    ("ports", network.ports),
    ("firewall", network.firewall),
    ("links", network.shared_interfaces),
    ("clocks", network.clocks),
    ("arbiter", arbiter.arbiter),
    ("heuristics", update.heuristics),
    ("scheduling", daemon.realtime),
    ("memory", daemon.memory),
    ("store", disk.store),
    ("disk speed", disk.speed),
    ("disk space", disk.space),
    ("programs", services.programs),
    ("backup", services.backup),
    ("old backups", update.old_backups),
    ("set aside", disk.quarantine),
)
"""The checks in output order, each with its name in `--json`. Those of other packages follow."""

CHECK_TIMEOUT = 15.0
"""Maximum duration of a check, in seconds."""


def examine(facts: NodeFacts, deep: bool = False) -> list[tuple[str, Finding]]:
    """Run all checks, and return the findings, each with the name of its check.

    deep: first have the daemon read its store back from disk, and repair any damage.
    """
    if deep:
        facts.verify_store()
    return list(_find(facts))


def to_row(name: str, found: Finding) -> dict[str, object]:
    """Return a finding for `--json`. Only warnings and problems have a code."""
    code = found.code or f"doctor_{name.replace(' ', '_')}"
    return {
        "name": name,
        "state": found.state,
        "message": found.message,
        "advice": found.advice or None,
        "code": code if found.state in ("warning", "problem") else None,
        "since": found.since,
        "skipped": found.skipped or None,
    }


def _find(facts: NodeFacts) -> Iterator[tuple[str, Finding]]:
    """Yield the findings of all checks, each with the problems that the daemon reports about the same subject."""
    sources = extensions.load_all("problems").values()
    checks = [*CHECKS, *(row for source in sources for row in extensions.load(source.checks))]
    reports: dict[str, list[Problem]] = {name: [] for name, _ in checks}
    me = None
    if facts.status is not None:
        me = facts.status["node"]["id"]
        this_command = f"on {facts.status['node']['name']}: clusterctl doctor"
        for one in facts.status.get("problems", []):
            # The other findings explain such a problem.
            shown: Problem = {**one, "fix": None} if one["fix"] == this_command else one
            reports.setdefault(one["check"], []).append(shown)
    for name, check in checks:
        found, known = _run_check(check, facts), reports.pop(name)
        is_new = not any(one["node"] in (None, me) for one in known)
        if found is not None and (not known or (found.state in ("warning", "problem") and is_new)):
            yield name, found
        yield from ((name, reported(one)) for one in known)
    for name, unknown in reports.items():  # from a later version
        yield from ((name, reported(one)) for one in unknown)


def _run_check(check: Check, facts: NodeFacts) -> Finding | None:
    """Run a check and return its finding, or a problem if it takes too long, for example because a disk hangs."""
    found: Future[Finding | None] = Future()

    def work() -> None:
        try:
            found.set_result(check(facts))
        except BaseException as error:  # re-raised in the main thread
            found.set_exception(error)

    threading.Thread(target=work, daemon=True).start()
    if not wait([found], CHECK_TIMEOUT).done:
        return problem(f"not finished within {CHECK_TIMEOUT:g} s", "A disk may be hung: check the kernel log")
    return found.result()
