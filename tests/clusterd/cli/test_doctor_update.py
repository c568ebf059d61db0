"""`doctor` reports what an update from version 0.3 means, but only where the host shows that it matters."""

from __future__ import annotations

import datetime as dt
import os
from pathlib import Path
from types import SimpleNamespace
from typing import Any

import pytest

from clusterd.admin.doctor import certificates, update
from clusterd.admin.processes import replaced_units
from clusterd.auth.certificates import create_authority
from clusterd.host import daily_backup
from tests.clusterd.admin.doctor.rows import shown
from tests.clusterd.config.samples import three


def facts(version: str = "0.4.0", problems: tuple[object, ...] = (), **known: object) -> Any:
    nodes = [{"id": number, "name": f"n{number}", "online": number < 3} for number in (1, 2, 3)]
    status = {"node": {"id": 1, "version": version}, "nodes": nodes, "cluster": {"name": "prod"}, "problems": problems}
    return SimpleNamespace(status=status, is_host=True, **known)


@pytest.mark.parametrize(
    ("own", "others", "is_found"), [("0.4.0", "0.3.0", True), ("0.4.0", "0.30.0", False), ("0.3.0", "0.3.0", False)]
)
def test_an_updated_node_names_the_online_nodes_that_are_not(own: str, others: str, is_found: bool):
    reports = {name: [{"time": 1.0, "text": f"{others}:1.0"}] for name in ("n1", "n2", "n3")}
    found = update.old_nodes(facts(own, clock_reports=reports))
    assert (found is not None and "runs on n2." in shown(found)["message"]) if is_found else found is None


@pytest.mark.parametrize(
    ("section", "compat"), [("uidgid {\n uid: anna\n}\n", True), ("uidgid {\n uid: a\n}\n", False), ("", True)]
)
def test_users_in_corosync_conf_matter_only_to_programs_for_corosync(
    section: str, compat: bool, monkeypatch: pytest.MonkeyPatch
):
    monkeypatch.setattr(replaced_units, "is_wanted", lambda: compat)
    found = update.corosync_users(facts(active_text=three() + section))
    assert (found is not None and "uid anna" in shown(found)["message"]) if section and compat else found is None


@pytest.mark.parametrize(("code", "node"), [("heuristics_failed", 1), ("heuristics_failed", 2), ("node_offline", 1)])
def test_lost_capabilities_are_mentioned_only_where_heuristics_fail(code: str, node: int):
    found = update.heuristics(facts(problems=({"code": code, "node": node},)))
    assert (found is not None) == ((code, node) == ("heuristics_failed", 1))


def test_only_backups_from_before_the_update_are_counted(tmp_path: Path, monkeypatch: pytest.MonkeyPatch):
    monkeypatch.setattr(daily_backup, "FOLDER", tmp_path)
    monkeypatch.setattr(daily_backup, "UPDATED", tmp_path / "updated")
    for time, name in enumerate(("a.age", "b.age", "updated", "c.age")):
        (tmp_path / name).touch()
        os.utime(tmp_path / name, (time, time))
    found = update.old_backups(facts())
    assert found is not None and "made 2 of" in shown(found)["message"]
    daily_backup.UPDATED.unlink()
    assert update.old_backups(facts()) is None


@pytest.mark.parametrize(("trusted", "is_found"), [("present", True), ("earlier", True), ("foreign", False)])
def test_the_authority_in_the_system_store_is_found_with_its_file(
    trusted: str, is_found: bool, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
):
    names = {"present": "imported", "earlier": "prod", "foreign": "other"}
    made = {key: create_authority(name, dt.datetime.now(dt.UTC)).certificate for key, name in names.items()}
    (tmp_path / "added").mkdir()
    (tmp_path / "added/a.crt").write_bytes(made["foreign"])
    (tmp_path / "added/b.crt").write_bytes(made[trusted])
    (tmp_path / "bundle").write_bytes(made["foreign"] + made[trusted])
    monkeypatch.setattr(certificates, "_STORES", [(tmp_path / "bundle", tmp_path / "added", "rebuild")])
    found = certificates.trust_store(facts(query=lambda *_: {"files": [{"data": made["present"]}]}))
    assert (
        (found is not None and f"from {tmp_path}/added/b.crt, and" in shown(found)["advice"])
        if is_found
        else found is None
    )
