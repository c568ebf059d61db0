"""A service that does not start or restart is named, with the next step."""

from __future__ import annotations

import subprocess

import pytest

from clusterd.admin.processes import detached, outcomes, service
from clusterd.client import Failed
from clusterd.host import deadlines
from clusterd.state.node_paths import NodePaths

Units = dict[str, dict[str, str]]


@pytest.fixture
def units(monkeypatch: pytest.MonkeyPatch) -> Units:
    """Return the properties that systemd shows for each service. At first, all are running."""
    shown = {unit: {"ActiveState": "active", "InvocationID": "old"} for unit in outcomes.RESTARTED}

    def show(*words: str) -> str:
        return "".join(f"{name}={value}\n" for name, value in shown[words[-1].removesuffix(".service")].items())

    monkeypatch.setattr(outcomes, "require_systemctl", show)
    monkeypatch.setattr(service, "uses_systemd", lambda _: True)
    return shown


@pytest.mark.parametrize("unit", outcomes.RESTARTED)
@pytest.mark.parametrize(
    ("change", "text"),
    [({"InvocationID": "old"}, "still runs its old process"), ({"ActiveState": "failed"}, "is not running")],
)
def test_a_service_without_a_new_process(units: Units, unit: str, change: dict[str, str], text: str) -> None:
    before = outcomes.list_running(NodePaths())
    for properties in units.values():
        properties["InvocationID"] = "new"
    outcomes.check_restarted(NodePaths(), before)
    units[unit] |= change
    with pytest.raises(Failed, match=f"incomplete: {unit} {text}") as caught:
        outcomes.check_restarted(NodePaths(), before)
    assert f"systemctl restart {unit}`" in caught.value.hint


def test_a_stopped_service_is_not_expected_back(units: Units) -> None:
    units["clusterd-guests"]["ActiveState"] = "inactive"
    assert list(outcomes.list_running(NodePaths())) == list(service.UNITS)


def test_a_process_that_exits_on_a_host_without_systemd(monkeypatch: pytest.MonkeyPatch) -> None:
    running = {"clusterd", "clusterd-mount"}
    monkeypatch.setattr(service, "uses_systemd", lambda _: False)
    monkeypatch.setattr(detached, "is_running", lambda _, name: name in running)
    before = outcomes.list_running(NodePaths())
    running.remove("clusterd-mount")
    with pytest.raises(Failed, match="clusterd-mount is not running"):
        outcomes.check_restarted(NodePaths(), before)


@pytest.mark.parametrize(
    ("change", "warning"),
    [
        ({"ActiveState": "failed"}, "has failed"),
        ({"ActiveState": "activating", "Job": "7", "NRestarts": "2"}, "has failed"),
        ({"ActiveState": "activating", "Job": "7"}, None),
        ({"ActiveState": "inactive", "LoadState": "masked"}, None),
        ({"UnitFileState": "disabled"}, "will not start at boot"),
    ],
)
def test_warnings_after_a_start(units: Units, change: dict[str, str], warning: str | None) -> None:
    units["clusterd-mount"] |= change
    found = [text.partition(":")[0] for text in outcomes.find_start_failures(NodePaths())]
    assert found == ([f"clusterd-mount {warning}"] if warning else [])


@pytest.mark.parametrize(("is_replaced", "status", "attempts"), [(True, 0, 2), (False, 1, 1)])
def test_only_a_call_that_a_new_systemd_has_interrupted_is_repeated(
    is_replaced: bool, status: int, attempts: int, monkeypatch: pytest.MonkeyPatch
) -> None:
    """The first attempt fails, and so does the first test whether systemd is back."""
    calls: list[str] = []

    def call(*words: str) -> subprocess.CompletedProcess[str]:
        calls.append(words[0])
        return subprocess.CompletedProcess(words, int(calls.count(words[0]) == 1), "", "")

    monkeypatch.setattr(deadlines, "_call_systemctl", call)
    monkeypatch.setattr(deadlines, "_identify_systemd", lambda: int(is_replaced and calls.count("show") == 2))
    assert deadlines.systemctl("restart", "clusterd").returncode == status
    assert calls.count("restart") == attempts
