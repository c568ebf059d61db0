"""The services learn about a new ring once, when it is active."""

from __future__ import annotations

import errno
import sys
from typing import Any, cast
from unittest.mock import Mock

import pytest

from clusterd.compat.programs import CompatServices, Refusal
from clusterd.compat.service import Credentials
from clusterd.control import compat_services as table
from clusterd.node.events import NodeEvent
from quorum.events import Verdict
from tests.clusterd.compat.services import create_services
from tests.transport.security.world import ListLog
from transport.events import ConfigurationChange, MergingChange
from transport.ids import RingId

ROOT = Credentials(pid=1, uid=0, gid=0)
NEW = RingId(1, 8)
seen: list[tuple[str, Any]] = []


class Service:
    name, max_message = "first", 1000

    def __init__(self, programs: CompatServices) -> None:
        pass

    def on_ring_active(self, change: ConfigurationChange, verdict: Verdict) -> None:
        seen.append((self.name, verdict.ring_id))

    def on_event(self, event: NodeEvent) -> None:
        seen.append((self.name, type(event).__name__))
        if isinstance(event, MergingChange):
            raise ZeroDivisionError


class Other(Service):
    name = "second"


def verdict(ring: RingId, quorate: bool = True, active: bool = True) -> Verdict:
    return Verdict(quorate, ring, (1, 2), 2, 2, 2, 2, (), "", ring_active=active)


def regular(ring: RingId) -> ConfigurationChange:
    return ConfigurationChange(True, ring, (1, 2))


@pytest.fixture
def programs(monkeypatch: pytest.MonkeyPatch) -> CompatServices:
    seen.clear()
    rows = {"first": f"{__name__}:Service", "second": f"{__name__}:Other"}
    monkeypatch.setitem(table.SERVICES, "corosync", rows)
    monkeypatch.setattr("clusterd.compat.programs.import_module", lambda name: sys.modules[name])
    return create_services(None, None, ListLog())


def test_a_ring_is_active_after_its_first_verdict(programs: CompatServices) -> None:
    programs.create("corosync")
    for event in (regular(NEW), verdict(NEW, active=False), verdict(NEW), verdict(NEW, quorate=False)):
        programs.on_event(event)
    assert [each for each in seen if each[1] == NEW] == [("first", NEW), ("second", NEW)]


def test_a_service_receives_the_event_before_the_ring_is_active(programs: CompatServices) -> None:
    programs.create("corosync")
    programs.on_event(regular(NEW))
    programs.on_event(verdict(NEW))
    assert [what for name, what in seen if name == "second"] == ["ConfigurationChange", "Verdict", NEW]


def test_a_new_service_learns_about_the_active_ring(programs: CompatServices) -> None:
    programs.on_event(regular(NEW))
    programs.on_event(verdict(NEW))
    programs.create("corosync")
    programs.create("corosync")
    assert seen == [("first", NEW), ("second", NEW)]


def test_bug_in_a_service_does_not_end_the_daemon(programs: CompatServices) -> None:
    """The other services still receive the event. Programs have to connect again, because they may have missed one."""
    programs.create("corosync")
    connection = Mock()
    programs.connections[connection] = None
    programs.on_event(MergingChange(True))
    assert seen == [("first", "MergingChange"), ("second", "MergingChange")]
    connection.disconnect.assert_called_with("internal error")


def test_programs_have_to_wait_for_a_ring(programs: CompatServices) -> None:
    assert programs.check_access(ROOT) == errno.EAGAIN
    programs.on_event(regular(NEW))
    assert programs.check_access(ROOT) == errno.EAGAIN
    programs.on_event(verdict(NEW))
    assert programs.check_access(ROOT) == 0


def test_other_users_need_permission(programs: CompatServices) -> None:
    """The user or the primary group has to be root's, or allowed by the keys `uidgid.*`."""
    programs.on_event(regular(NEW))
    programs.on_event(verdict(NEW))
    assert programs.check_access(Credentials(1, uid=1000, gid=0)) == 0
    assert programs.check_access(Credentials(1, uid=1000, gid=1000)) == errno.EACCES
    programs._access_rules.append(Mock(admits=lambda credentials: credentials.gid == 1000))
    assert programs.check_access(Credentials(1, uid=1000, gid=1000)) == 0


def test_a_refusal_is_outdated_when_its_user_is_admitted():
    """`clusterctl compat status` must not repeat the command that has admitted the user. Other problems remain."""
    programs = create_services(None, None, ListLog())
    programs.services["cpg"] = cast(Any, programs)  # its `check_access` is that of all services of corosync
    user = Credentials(pid=7, uid=108, gid=113)
    programs.refusals.append(Refusal(1.0, "cpg", user, "attrd", "refused", "no permission", denied=True))
    programs.refusals.append(Refusal(1.0, "cpg", user, "attrd", "disconnected", "internal error"))
    reasons = [f"refused: no permission; to grant it, run `{programs.refusals[0].fix}`", "disconnected: internal error"]
    assert [one["reason"] for one in programs.describe()["refused"]] == reasons
    programs._access_rules.append(Mock(admits=lambda credentials: credentials == user))
    assert [one["reason"] for one in programs.describe()["refused"]] == reasons[1:]
