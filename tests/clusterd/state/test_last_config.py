"""The node's last configuration, and what `clusterd --check` accepts because of it."""

from __future__ import annotations

from dataclasses import replace
from pathlib import Path

import pytest

from clusterd.__main__ import main
from clusterd.config.authkey import public_half
from clusterd.config.parser import ConfigError
from clusterd.state import last_config
from clusterd.state.config_files import NodeFiles, read_config
from clusterd.state.damage import find_damage
from tests.clusterd.config.samples import config_of, identity, three
from transport.checksum import append_checksum

OWN = public_half(bytes(32)).hex()
ODD = three("totem {\n  tokne: 5\n}\n").replace(identity(1), OWN)
LEFTOVER = three().replace("nodelist {\n", "nodelist {\n  nodes {\n  }\n").replace(identity(1), OWN)


@pytest.fixture
def node(tmp_path: Path) -> Path:
    """Return the directory of a node with keys and an unknown name in its configuration."""
    (tmp_path / "corosync.conf").write_text(ODD)
    for name, size in (("authkey", 256), ("identity.key", 32)):
        (tmp_path / name).write_bytes(bytes(size))
        (tmp_path / name).chmod(0o600)
    return tmp_path


def check(node: Path) -> int:
    return main(["--check", "--config", str(node / "corosync.conf"), "--state", str(node), "--node", "n1"])


def test_a_check_refuses_unknown_names(node: Path, capsys: pytest.CaptureFixture[str]) -> None:
    """The check is as strict as a reload, which would refuse the file."""
    assert check(node) == 2
    assert "Unknown key tokne has no effect; did you mean token?" in capsys.readouterr().err


def test_a_check_accepts_what_the_cluster_runs_with(node: Path, capsys: pytest.CaptureFixture[str]) -> None:
    """Unknown names in the last configuration only cause a warning."""
    (node / last_config.NAME).write_bytes(append_checksum(last_config.encode(config_of(ODD))))
    assert check(node) == 0
    assert capsys.readouterr().err.endswith("did you mean token? (warning)\n")


@pytest.mark.parametrize("kept", [None, b"", b"damaged"])
def test_without_a_last_configuration_no_name_is_accepted(tmp_path: Path, kept: bytes | None) -> None:
    """A missing or damaged file is left as it is."""
    if kept is not None:
        (tmp_path / last_config.NAME).write_bytes(kept)
    assert last_config.peek(tmp_path) is None
    assert [file.read_bytes() for file in tmp_path.iterdir()] == ([] if kept is None else [kept])


def test_a_node_starts_with_the_configuration_of_its_running_cluster(node: Path) -> None:
    """Older versions ignored a misspelled node. An update must not stop their clusters."""
    file, kept = node / "corosync.conf", replace(config_of(three()), text=LEFTOVER.encode())
    file.write_text(LEFTOVER)
    with pytest.raises(ConfigError, match="Unknown section nodes"):
        read_config(file, node, "n1")  # a change that the cluster does not know
    (node / last_config.NAME).write_bytes(append_checksum(last_config.encode(kept)))
    config = read_config(file, node, "n1")
    assert "Unknown section nodes" in config.warnings[0]
    assert check(node) == 0
    file.write_text(LEFTOVER.replace("config_version: 3", "config_version: 4"))
    with pytest.raises(ConfigError, match="Unknown section nodes"):
        read_config(file, node, "n1")


def test_a_node_starts_with_its_last_configuration_if_the_file_is_outdated(
    node: Path, capsys: pytest.CaptureFixture[str]
) -> None:
    """The file is one bit away from the last text, but needs no operator as a damaged one would (Q7)."""
    file = node / "corosync.conf"
    (node / last_config.NAME).write_bytes(append_checksum(last_config.encode(config_of(ODD))))
    file.write_text(ODD.replace("config_version: 3", "config_version: 2"))
    assert read_config(file, node, "n1").text == ODD.encode()
    assert file not in [one.path for one in find_damage(NodeFiles(file, node, "n1"))]
    assert check(node) == 2
    assert "clusterctl config rewrite" in capsys.readouterr().err
