"""Runs the jobs in clusterd/jobs/, each in a separate process without the daemon's capabilities and priority.

Jobs create keys, connect to other hosts or load a whole store. Such work would take too much time and memory inside
the daemon.
"""

from __future__ import annotations

import asyncio
import json
import subprocess
from functools import partial
from typing import Any

from clusterd.control.client_errors import Failed, LimitExceeded, Timeout, from_wire
from clusterd.host.children import start_child
from clusterd.host.own_thread import run_in_own_thread
from clusterd.host.program import module_command, module_environment

MAX_OUTPUT = 4 << 20
"""Maximum number of bytes that a job may print."""


class Crashed(Failed):
    """Raised if a job cannot start or exits without a result. The message is the tail of the job's output."""


async def run_job(socket: str, name: str, *arguments: str, timeout: float) -> dict[str, Any]:
    """Run a job from clusterd/jobs/__main__.py and return its result. The job is killed if the caller is cancelled.

    socket:  path of this daemon's local socket.
    timeout: the time limit in seconds.

    If the job reports a ClientError, that error is raised here. Raises Crashed if the job cannot start or exits without
    a result. Raises Timeout if it takes too long, and LimitExceeded if it prints more than MAX_OUTPUT bytes.
    """
    command = [*module_command("clusterd.jobs"), socket, name, *arguments]
    starting = asyncio.create_task(run_in_own_thread(partial(_start, command)))
    try:
        process = await asyncio.shield(starting)
    except asyncio.CancelledError:
        starting.add_done_callback(_kill_started)
        raise
    except OSError as error:
        raise Crashed(f"cannot start a process: {error}") from None
    try:
        return await asyncio.wait_for(run_in_own_thread(partial(_read_result, process)), timeout)
    except TimeoutError:
        raise Timeout(f"no result within {timeout:.0f} s") from None
    finally:
        process.kill()


def _start(command: list[str]) -> subprocess.Popen[bytes]:
    """Start a process. Called on a separate thread, because forking a large process takes time."""
    return start_child(
        command, env=module_environment(), trusted=True, stdout=subprocess.PIPE, stderr=subprocess.STDOUT
    )


def _kill_started(starting: asyncio.Task[subprocess.Popen[bytes]]) -> None:
    """Kill a job whose caller was cancelled. Otherwise, the job could block forever on its unread output pipe."""
    if not starting.cancelled() and starting.exception() is None:
        process = starting.result()
        process.kill()
        assert process.stdout is not None
        process.stdout.close()


def _read_result(process: subprocess.Popen[bytes]) -> dict[str, Any]:
    """Block until a job exits, and return the JSON object on its last output line. Earlier lines may be warnings."""
    assert process.stdout is not None
    with process:
        output = process.stdout.read(MAX_OUTPUT + 1)
        if len(output) > MAX_OUTPUT:
            process.kill()
            raise LimitExceeded(f"the result is larger than {MAX_OUTPUT >> 20} MiB")
    try:
        result = dict(json.loads(output.rstrip().rpartition(b"\n")[2]))
    except (ValueError, TypeError):
        raise Crashed(output[-1000:].decode(errors="replace").strip() or f"exit status {process.returncode}") from None
    if "error" in result:
        raise from_wire(result["error"])
    return result
