"""Runs all checks of `doctor`. To add a check, write a function and add a row to CHECKS."""

from __future__ import annotations

import threading
from collections.abc import Callable, Iterator
from concurrent.futures import Future, wait
from typing import TYPE_CHECKING, Any

from clusterd.admin.doctor import (
    arbiter,
    certificates,
    configuration,
    daemon,
    disk,
    network,
    services,
)
from clusterd.admin.doctor.node_facts import NodeFacts
from clusterd.admin.doctor.result import Passed, Result, problem
from clusterd.host import extensions

if TYPE_CHECKING:
    from clusterd.control.responses.status import Problem

Check = Callable[[NodeFacts], Result | None]
"""Returns None if its subject does not concern this cluster."""

CHECKS: tuple[tuple[str, Check], ...] = (
    ("daemon", daemon.running),
    ("quorum", daemon.quorum),
    ("versions", daemon.versions),
    ("files", services.mount),
    ("web service", services.web),
    ("configuration", configuration.file),
    ("in force", configuration.active),
    ("keys", configuration.keys),
    ("certificates", certificates.certificates),
    ("trust store", certificates.trust_store),
    ("host name", configuration.host_name),
    ("addresses", configuration.addresses),
    ("duplicates", network.duplicates),
    ("ports", network.ports),
    ("firewall", network.firewall),
    ("links", network.shared_interfaces),
    ("clocks", network.clocks),
    ("arbiter", arbiter.arbiter),
    ("heuristics", arbiter.heuristics),
    ("scheduling", daemon.realtime),
    ("memory", daemon.memory),
    ("store", disk.store),
    ("capacity", disk.capacity),
    ("disk speed", disk.speed),
    ("disk space", disk.space),
    ("programs", services.programs),
    ("backup", services.backup),
    ("set aside", disk.quarantine),
)
"""The checks in output order, each with its name in `--json`. Those of other packages follow."""

CHECK_TIMEOUT = 15.0
"""Maximum duration of a check, in seconds."""


def examine(facts: NodeFacts, deep: bool = False) -> list[dict[str, Any]]:
    """Run all checks, and return their results as the rows of `doctor --json`.

    deep: if True, the daemon first reads its store back from disk and repairs any damage.
    """
    if deep:
        facts.verify_store()
    return [to_row(name, found) for name, found in _find(facts)]


def to_row(name: str, found: Result) -> dict[str, Any]:
    """Convert a check's result to a row of `doctor --json`. The severity `error` becomes the state `problem`."""
    if isinstance(found, Passed):
        state = "ok" if found.skipped is None else None
        row = {"name": name, "state": state, "message": found.text, "advice": found.advice or None}
        return {**row, "code": None, "since": None, "skipped": found.skipped or None}
    return {
        "name": name,
        "state": "problem" if found["severity"] == "error" else "warning",
        "message": found["text"],
        "advice": found["fix"] or None,
        "code": found["code"] or f"doctor_{name.replace(' ', '_')}",
        "since": found["since"] or None,
        "skipped": None,
    }


def _find(facts: NodeFacts) -> Iterator[tuple[str, Result]]:
    """Run all checks and yield their results, together with the related problems that the daemon reports."""
    sources = extensions.load_all("problems").values()
    checks = [*CHECKS, *(row for source in sources for row in extensions.load(source.checks))]
    reports: dict[str, list[Problem]] = {name: [] for name, _ in checks}
    me = None
    if facts.status is not None:
        me = facts.status["node"]["id"]
        this_command = f"on {facts.status['node']['name']}: clusterctl doctor"
        for one in facts.status["problems"]:
            # The other results explain such a problem.
            shown: Problem = {**one, "fix": None} if one["fix"] == this_command else one
            reports.setdefault(one["check"], []).append(shown)
    for name, check in checks:
        found, known = _run_check(check, facts), reports.pop(name)
        is_new = not any(one["node"] in (None, me) for one in known)
        if found is not None and (not known or (not isinstance(found, Passed) and is_new)):
            yield name, found
        yield from ((name, one) for one in known)
    for name, unknown in reports.items():  # from a later version
        yield from ((name, one) for one in unknown)


def _run_check(check: Check, facts: NodeFacts) -> Result | None:
    """Run a check and return its result, or a problem if it takes too long, for example because a disk hangs."""
    found: Future[Result | None] = Future()

    def work() -> None:
        try:
            found.set_result(check(facts))
        except BaseException as error:  # re-raised in the main thread
            found.set_exception(error)

    threading.Thread(target=work, daemon=True).start()
    if not wait([found], CHECK_TIMEOUT).done:
        return problem(f"not finished within {CHECK_TIMEOUT:g} s", "A disk may be hung: check the kernel log")
    return found.result()
