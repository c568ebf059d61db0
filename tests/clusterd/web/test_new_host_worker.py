"""The worker of the setup page runs as root, and the page reads all that it prints."""

from __future__ import annotations

import pytest

from clusterd.admin.cluster import create
from clusterd.web.new_host.host_requests import Create
from clusterd.web.worker.job import Job
from clusterd.web.worker.messages import Order
from clusterd.web.worker.new_host import set_up_host


def test_the_configuration_of_an_existing_cluster_is_not_sent(
    monkeypatch: pytest.MonkeyPatch, capsys: pytest.CaptureFixture[str]
) -> None:
    found = {"exists": True, "node": {"name": "hp1"}, "text": "key: secret"}
    monkeypatch.setattr(create, "create_cluster", lambda *_, **__: found)
    assert Job(Order("create", secret=Create(name="prod", dry_run=True).model_dump_json())).run(set_up_host) == 0
    sent = capsys.readouterr().out
    assert "Cluster prod is running on hp1" in sent and "secret" not in sent
