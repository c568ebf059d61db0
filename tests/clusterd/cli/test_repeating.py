"""Tests that repeating a command is safe: if the requested state is already present, it reports that and exits 0.

Each command of the table must be listed here. tests/live/joining/test_repeating.py runs CHANGES on real hosts.
"""

from __future__ import annotations

from pathlib import Path

import pytest

from clusterd.cli.root import ROOT
from tests.clusterd.cli.conftest import Ctl
from tests.clusterd.conftest import ServedNode
from tests.clusterd.fake import CONFIG
from tests.clusterd.web.test_tls import OWN

HOST = {
    "create": "create prod",
    "add": "add {member} --token-file {token}",
    "install": "install",
    "start": "start",
    "stop": "stop",
    "leave": "leave --yes",
    "import": "import --yes",
    "uninstall": "uninstall",
}
"""Commands that set a state of this host."""
CLUSTER = {
    "updatecerts": "updatecerts",
    "password": "password --remove",
    "link add": "link add 2 n1=10.2.0.1 n2=10.2.0.2 n3=10.2.0.3 --priority 5",
    "link set": "link set 1 --priority 7",
    "link remove": "link remove 1",
    "set": "set totem.token 900",
    "rename": "rename --node n3 n9",
    "node set": "node set n2 --votes 2",
    "node rename": "node rename n3 n9",
    "node maintenance": "node maintenance n2 off",
    "node wake": "node wake n2",
    "expected": "expected 3",
    "reload": "reload",
    "delnode": "delnode n3 --yes",
    "qdevice setup": "qdevice setup {arbiter} --token-file {arbiter_token}",
    "qdevice remove": "qdevice remove --yes",
    "user add": "user add anna --password-file {password}",
    "user remove": "user remove anna",
    "api-token remove": "api-token remove grafana",
    "certificate set": "certificate set {certificate}",
    "certificate remove": "certificate remove",
}
"""Commands that set a state of the cluster."""
ACTIONS = {
    "node invite": "creates another token",
    "config edit": "opens the editor each time",
    "config rewrite": "reports that the file is up to date already: see tests/live/node/test_outdated_config.py",
    "keygen": "creates another key, and never replaces a file",
    "key rotate": "replaces the key each time",
    "restart": "restarts the services each time",
    "config undo": "must not report success if the last change can no longer be rolled back",
    "recover": "reports `needed`, and requires the revision that the operator has seen",
    "value set": "publishes the value again, with the current time",
    "log": "adds another entry",
    "identity": "prints the key, and creates it only if there is none",
    "backup": "writes another file, and never replaces one",
    "restore": "reports that all files are there already, but needs a backup",
    "web": "prints another link",
    "user password": "sets the password again, which ends the user's sessions",
    "user enable-totp": "reports that the user has a factor already, but needs a code for the first run",
    "user reset-totp": "reports that the user has no factor, but needs a code to give them one",
    "api-token create": "never replaces a token",
    "arbiter allow": "reports that nothing needs to be allowed, but changes a file in /etc",
    "storage allow": "reports that the place is allowed already, but changes a file in /etc",
    "storage withdraw": "reports that the place is withdrawn already, but changes a file in /etc",
    "storage rename": "reports that the storage has that name already: see tests/guests/service/test_renaming.py",
    "ha add": "changes nothing the second time, but needs a guest: see tests/guests/test_life.py",
    "ha remove": "reports that the guest was not an HA guest, but needs a guest: see tests/guests/test_life.py",
    "ha pause": "begins the pause anew",
    "ha resume": "ends a pause, if there is one, and needs the service for guests",
    "node sleep": "reports that the node sleeps already, but powers a host off the first time",
    "shutdown": "joins a shutdown that is in progress",
    "manual": "writes files that the caller has named",
}
"""Commands that never report "already", with the reason."""
QUERIES = {
    *("status", "quorum", "wait-quorum", "nodes", "link list", "events", "link check", "doctor", "explain quorum"),
    *("explain failover", "join-info", "value get", "completion", "update status", "qdevice status", "qnetd status"),
    *("user list", "api-token list", "compat status", "certificate show", "storage list"),
    *("help", "version", "config show", "config get", "ha status", "task list", "task show"),
}
DEVICE = ("qdevice setup", "qdevice remove")
"""Commands that need an arbiter: see tests/clusterd/cli/arbiter/test_setup.py."""
OWN_CODES = ("fs ", "lock ", "lab ", "guest ")
"""Groups of commands that exit 6 or 7 if an entry, a lock, a lab or a guest exists already or is missing."""


def test_every_command_is_listed() -> None:
    """A new command that sets a state must be safe to repeat, so it cannot be forgotten here."""
    listed = {ROOT.find(words) and ROOT.find(words).words for words in (*HOST, *CLUSTER, *ACTIONS, *QUERIES)}
    words = {command.words for command in ROOT.walk() if not command.words.startswith(OWN_CODES)}
    assert listed == words


@pytest.mark.parametrize(
    "line",
    [
        *(line for name, line in CLUSTER.items() if name not in ("updatecerts", "reload", "expected", *DEVICE)),
        "node set n2 --address 10.9.0.2",
        "set totem.token --unset",
        "link add 1 n1=127.77.1.1 n2=127.77.1.2 n3=127.77.1.3 --priority 1 --port 5406",
        "link remove 7",
        "rename --cluster other",
        "delnode 3 --yes",
        "delnode 127.77.0.3 --yes",
        "password --password-file {password}",
    ],
)
def test_a_repeated_command_changes_nothing(ctl: Ctl, node: ServedNode, line: str, tmp_path: Path) -> None:
    """The second run exits 0, says so, and neither changes the configuration nor writes to the cluster log."""
    (tmp_path / "password").write_text("correct horse battery")
    (tmp_path / "certificate").write_bytes(OWN.certificate + OWN.key)
    words = line.format(password=tmp_path / "password", certificate=tmp_path / "certificate").split()
    node.backend.members = [1, 2] if "delnode" in words else [1, 2, 3]
    assert ctl(*words).status == 0
    config, tree, entries = node.backend.config, dict(node.backend.tree), list(node.backend.entries)
    again = ctl(*words)
    assert (again.status, again.err) == (0, "") and "already" in again.out
    assert ctl(*words, "--json").json["changed"] == []
    assert (node.backend.config, dict(node.backend.tree), node.backend.entries) == (config, tree, entries)


def test_a_repeated_installation_changes_nothing(ctl: Ctl, tmp_path: Path) -> None:
    """The second run lists no changed files."""
    words = ("install", "--destdir", str(tmp_path), "--prefix", "/usr")
    assert f"{tmp_path}/usr/bin/clusterctl" in ctl(*words, "--json").json["changed"]
    assert "already installed; nothing was changed" in ctl(*words).out
    (tmp_path / "usr/bin/clusterctl").unlink()
    assert ctl(*words, "--json").json["changed"] == [f"{tmp_path}/usr/bin/clusterctl"]


@pytest.mark.parametrize("other", ["n1=127.77.1.9 --priority 1", "n1=127.77.1.1 --priority 2"])
def test_a_link_that_exists_in_another_form_is_not_added(ctl: Ctl, node: ServedNode, other: str) -> None:
    """The error names the command that changes the link."""
    run = ctl("link", "add", "1", "n2=127.77.1.2", "n3=127.77.1.3", *other.split())
    assert (run.status, node.backend.config) == (2, CONFIG)
    assert "link 1 already exists with other" in run.err and "clusterctl link set 1" in run.err


def test_absence_of_a_node_is_reported_only_with_quorum(ctl: Ctl, node: ServedNode) -> None:
    """A node without quorum may not know the current nodes."""
    assert "The nodes are n1, n2, n3" in ctl("delnode", "n4", "--yes").out
    node.backend.quorate = False
    assert ctl("delnode", "n4", "--yes").status == 4
