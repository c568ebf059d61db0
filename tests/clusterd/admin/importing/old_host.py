"""A host of a corosync cluster, with its files in a directory and its programs faked."""

from __future__ import annotations

import json
import socket
from pathlib import Path

import pytest

from clusterd.admin.importing import old_config, old_device, pmxcfs_database, programs
from clusterd.admin.importing.findings import Findings
from clusterd.admin.importing.findings import describe as describe_problem
from clusterd.admin.processes import service
from clusterd.state.node_paths import NodePaths

REAL = [json.loads(line).encode() for line in Path(__file__).with_name("real_configs.jsonl").read_text().splitlines()]
"""Published files of real clusters, with other names and addresses."""
OLD = b"""\
# written by pcs
totem {
    version: 2
    cluster_name: office
    config_version: 3
    transport: knet
    crypto_cipher: none
    crypto_hash: none
}
nodelist {
    node {
        ring0_addr: 127.0.0.1
        name: hp1
        nodeid: 1
    }
    node {
        ring0_addr: 127.0.0.2
        name: hp2
        nodeid: 2
    }
}
quorum {
    provider: corosync_votequorum
    two_node: 1
}
"""
KEYS = {1: "1" * 64, 2: "2" * 64}


class Steps(list[str]):
    """Collects steps and warnings."""

    def __call__(self, sentence: str) -> None:
        self.append(sentence)

    def warn(self, sentence: str | None) -> None:
        self.extend(filter(None, [sentence]))


class OldHost:
    """The host hp1. running: the names of its processes."""

    def __init__(self, folder: Path, monkeypatch: pytest.MonkeyPatch) -> None:
        self.folder, self.running = folder, {"corosync"}
        self.paths = NodePaths(folder / "etc/corosync.conf", folder / "state", str(folder / "run/socket"))
        for name in ("CONFIG", "ORIGINAL", "AUTHKEY"):
            monkeypatch.setattr(old_config, name, folder / name)
        monkeypatch.setattr(pmxcfs_database, "PATH", folder / "config.db")
        monkeypatch.setattr(old_device, "DATABASE", folder / "nssdb")
        monkeypatch.setattr(socket, "gethostname", lambda: "hp1")
        monkeypatch.setattr(service, "has_systemd", lambda: False)
        monkeypatch.setattr(programs, "find_processes", lambda name: [0] * (name in self.running))
        monkeypatch.setattr(old_config, "read_members", lambda config: (True, set(config.votes)))
        old_config.CONFIG.write_bytes(OLD)
        old_config.AUTHKEY.write_bytes(bytes(256))
        old_config.AUTHKEY.chmod(0o600)

    def list_files(self) -> dict[Path, bytes | None]:
        return {path: path.read_bytes() if path.is_file() else None for path in self.folder.rglob("*")}


def describe(findings: Findings) -> str:
    return "\n".join(map(describe_problem, findings.problems))
