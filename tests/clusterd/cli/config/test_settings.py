"""Tests of `config show`, `config get` and `config edit`."""

from __future__ import annotations

from pathlib import Path

import pytest

from clusterd.cli.files.editor import PrivateCopy
from clusterd.config.timing import TOKEN_MS
from tests.clusterd.cli.conftest import Ctl
from tests.clusterd.conftest import ServedNode
from tests.clusterd.fake import CONFIG

WITH_TOKEN = CONFIG.replace("config_version: 1", "config_version: 1\n  token: 900")


def test_show_prints_the_text(ctl: Ctl) -> None:
    assert ctl("config", "show").out == ctl("config", "show", "--json").json["text"] == CONFIG


@pytest.mark.parametrize(
    "key, status, out, err",
    [
        ("totem.cluster_name", 0, "lab\n", ""),
        ("nodelist.node.2.name", 0, "n2\n", ""),
        ("totem.token", 0, f"{TOKEN_MS}\n", "this is its default"),
        ("web.terminal", 0, "no\n", "this is its default"),
        ("totem.consensus", 0, "", "is not set"),
        ("totem.tokn", 7, "", "did you mean totem.token?"),
        ("nodelist.node.9.quorum_votes", 7, "", "has no key"),
    ],
)
def test_get_prints_the_value_in_effect(ctl: Ctl, key: str, status: int, out: str, err: str) -> None:
    run = ctl("config", "get", key)
    assert (run.status, run.out) == (status, out) and err in run.err and bool(err) == bool(run.err)


@pytest.fixture
def typed(monkeypatch: pytest.MonkeyPatch, tmp_path: Path) -> list[str]:
    """Return a list of the texts that the editor saves, one for each time that it is opened."""
    texts: list[str] = []
    monkeypatch.setattr("tempfile.tempdir", str(tmp_path))
    monkeypatch.setattr(PrivateCopy, "edit", lambda copy: Path(copy.path).write_text(texts.pop(0)))
    return texts


def test_edit_increments_the_version(ctl: Ctl, node: ServedNode, typed: list[str], tmp_path: Path) -> None:
    typed.append(WITH_TOKEN)
    assert ctl("config", "edit").status == 0
    assert node.backend.config == WITH_TOKEN.replace("config_version: 1", "config_version: 2")
    assert not list(tmp_path.glob("clusterctl-*"))


@pytest.mark.parametrize("text", [CONFIG + "}", CONFIG.replace("name: n2", "name: db2")], ids=["syntax", "renaming"])
def test_a_refused_text_is_kept(ctl: Ctl, node: ServedNode, typed: list[str], text: str) -> None:
    """A node that is renamed in the editor would lose its files."""
    typed.append(text)
    run = ctl("config", "edit", "--json")
    assert (run.status, node.backend.config) == (2, CONFIG)
    assert Path(run.json["error"]["copy"]).read_text() == text


def test_a_refused_text_can_be_corrected(
    ctl: Ctl, node: ServedNode, typed: list[str], monkeypatch: pytest.MonkeyPatch
) -> None:
    typed += [CONFIG + "}", WITH_TOKEN]
    monkeypatch.setattr("clusterd.cli.steps.is_interactive", lambda: True)
    assert ctl("config", "edit", stdin=b"yes\n").status == 0
    assert "token: 900" in node.backend.config
