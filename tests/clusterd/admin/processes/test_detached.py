"""The processes of a node on a host without systemd."""

from __future__ import annotations

import os
from pathlib import Path

import pytest

from clusterd.admin.processes import detached
from clusterd.state.node_paths import NodePaths


def test_an_ended_process_does_not_run(tmp_path: Path) -> None:
    """A process counts as ended even if its exit status is never collected, as in some containers."""
    place = NodePaths(tmp_path / "corosync.conf", tmp_path, str(tmp_path / "clusterd.sock"))
    process = detached.start_process(place, "sleeper", ["sleep", "60"], (os.geteuid(), os.getegid()))
    assert detached.is_running(place, "sleeper")
    process.kill()
    os.waitid(os.P_PID, process.pid, os.WEXITED | os.WNOWAIT)
    assert not detached.is_running(place, "sleeper")
    process.wait()


@pytest.mark.system
@pytest.mark.needs("root")
def test_a_forged_run_file_cannot_make_root_end_a_process(tmp_path: Path) -> None:
    """A run file that the daemon's user has replaced cannot make root end another user's process."""
    place = NodePaths(tmp_path / "corosync.conf", tmp_path, str(tmp_path / "clusterd.sock"))
    process = detached.start_process(place, "sleeper", ["sleep", "60"], (0, 0))
    try:
        said = tmp_path / "sleeper.run"
        forged = said.read_bytes()
        said.unlink()
        said.write_bytes(forged)
        os.chown(said, 65534, 65534)
        detached.stop_process(place, "sleeper")
        assert process.poll() is None
    finally:
        process.kill()
        process.wait()


def test_a_process_that_exits_on_its_own_is_stopped(tmp_path: Path) -> None:
    """It may exit just before it is asked to."""
    place = NodePaths(tmp_path / "corosync.conf", tmp_path, str(tmp_path / "clusterd.sock"))
    process = detached.start_process(place, "sleeper", ["sleep", "60"], (os.geteuid(), os.getegid()))

    def is_expected() -> bool:
        process.kill()
        process.wait()
        return detached.user_of(process.pid) == os.geteuid()

    detached.terminate(process.pid, "sleeper", is_expected)


def environment_of_a_service(directory: Path) -> str:
    """Start a service, and return its environment."""
    place = NodePaths(directory / "corosync.conf", directory, str(directory / "clusterd.sock"))
    process = detached.start_process(place, "sleeper", ["sleep", "60"], (os.geteuid(), os.getegid()))
    try:
        while not (environment := Path(f"/proc/{process.pid}/environ").read_text()):
            assert process.poll() is None  # the kernel shows it once the program has been loaded
        return environment
    finally:
        process.kill()
        process.wait()


def test_a_daemon_does_not_inherit_the_identity_of_its_starter(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    """A daemon does not inherit its starter's identity, which would then appear in the log of certificate renewals."""
    monkeypatch.setenv("SUDO_USER", "alice")
    monkeypatch.setenv("SSH_CONNECTION", "10.1.1.1 50000 10.0.0.1 22")
    environment = environment_of_a_service(tmp_path)
    assert "PATH=" in environment and "alice" not in environment and "10.1.1.1" not in environment


def test_a_daemon_does_not_inherit_secrets(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    """Its user could read them in /proc."""
    monkeypatch.setenv("JOIN_TOKEN", "AS6L2VA5")
    assert "AS6L2VA5" not in environment_of_a_service(tmp_path)
