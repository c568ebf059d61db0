"""`doctor` finds the cluster's authority among those that the host trusts."""

from __future__ import annotations

import datetime as dt
from pathlib import Path
from types import SimpleNamespace
from typing import Any

import pytest

from clusterd.admin.doctor import certificates
from clusterd.auth.certificates import create_authority
from tests.clusterd.admin.doctor.rows import shown


def facts(**known: object) -> Any:
    return SimpleNamespace(status={"cluster": {"name": "prod"}}, is_host=True, **known)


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
