"""Functions of the kernel that some builds of Python lack."""

from __future__ import annotations

import ast
import os
import select
import signal
import subprocess
import threading
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

import pytest

from clusterd.host import kernel

ROOT = Path(__file__).resolve().parents[3]
OPTIONAL = {"copy_file_range", "memfd_create", "pidfd_open", "pidfd_send_signal"}
"""Names in the modules `os` and `signal` that conda-forge's builds of Python lack."""


@pytest.fixture(params=["complete", "conda-forge"])
def python(request: pytest.FixtureRequest, monkeypatch: pytest.MonkeyPatch) -> None:
    """Run a test with this Python, and with one that lacks the optional functions."""
    if request.param == "conda-forge":
        for module in (os, signal):
            for name in OPTIONAL & {*dir(module)}:
                monkeypatch.delattr(module, name)


@pytest.mark.usefixtures("python")
def test_a_process_can_be_signalled_and_awaited():
    """The file descriptor becomes readable when the process ends, and then refers to no process."""
    with subprocess.Popen(["sleep", "60"]) as process:
        handle = kernel.open_process(process.pid)
        try:
            assert not os.get_inheritable(handle)
            assert select.select([handle], [], [], 0)[0] == []
            kernel.send_signal(handle, signal.SIGTERM)
            assert select.select([handle], [], [], 10)[0] == [handle]
            assert process.wait() == -signal.SIGTERM
            with pytest.raises(ProcessLookupError):
                kernel.send_signal(handle, signal.SIGTERM)
        finally:
            os.close(handle)
    with pytest.raises(ProcessLookupError):
        kernel.open_process(process.pid)


@pytest.mark.usefixtures("python")
def test_an_ended_process_is_not_found_while_its_session_lives_on():
    """Debian 12's kernel reports EINVAL for it."""
    line = "exec 3<&0; cat <&3 &"  # cat ends when the test closes the pipe
    with subprocess.Popen(["sh", "-c", line], stdin=subprocess.PIPE, start_new_session=True) as leader:
        leader.wait()
        with pytest.raises(ProcessLookupError):
            kernel.open_process(leader.pid)


@pytest.mark.usefixtures("python")
def test_a_thread_is_no_process():
    with ThreadPoolExecutor(1) as pool, pytest.raises(ProcessLookupError):
        kernel.open_process(pool.submit(threading.get_native_id).result())


@pytest.mark.usefixtures("python")
def test_a_memory_file_keeps_what_is_written():
    """The file can be written and read, and is not passed to other programs."""
    handle = kernel.create_memory_file("test")
    try:
        os.write(handle, b"secret")
        assert os.pread(handle, 100, 0) == b"secret"
        assert not os.get_inheritable(handle)
    finally:
        os.close(handle)


@pytest.mark.slow
def test_only_this_module_uses_optional_functions():
    """All other code, including tests and benchmarks, also runs with a Python that lacks these functions."""
    using = {
        str(path.relative_to(ROOT))
        for folder in ("clusterd", "cfs", "quorum", "transport", "bench", "packaging", "tests")
        for path in (ROOT / folder).rglob("*.py")
        if any(name in (text := path.read_text()) for name in OPTIONAL)
        and any(
            isinstance(node, ast.Attribute) and node.attr in OPTIONAL and ast.unparse(node.value) in ("os", "signal")
            for node in ast.walk(ast.parse(text))
        )
    }
    assert using == {"clusterd/host/kernel.py"}
