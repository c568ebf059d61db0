from __future__ import annotations

from pathlib import Path

import pytest

from tests.clusterd.admin.importing.old_host import OldHost


@pytest.fixture
def host(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> OldHost:
    return OldHost(tmp_path, monkeypatch)
