"""Verifies the store's files on disk once a day and on request (cfs/io/verify.py), and repairs any damage.

The last result is kept in the file VERIFIED, so that restarts do not postpone the daily verification.
"""

from __future__ import annotations

import asyncio
import json
import subprocess
import time
from collections.abc import Callable
from contextlib import suppress
from functools import partial
from pathlib import Path

from cfs.io import files
from cfs.replica import Replica
from clusterd.control.responses.status import Verification
from clusterd.host.children import start_child
from clusterd.host.own_thread import run_in_own_thread
from clusterd.host.program import module_command, module_environment
from clusterd.host.waiting import wait_until_async
from transport.core import Log
from transport.errors import Refused
from transport.io.failures import log_failure

NAME = "VERIFIED"
INTERVAL = 86400.0
"""Seconds between two reads."""
TICK = 20.0
"""Seconds between checks whether a read is due. None is made earlier after a start."""
RETRY = 600.0
"""The shortest time in seconds between two reads that nobody has requested."""
_REST_TIMEOUT = 5.0  # seconds to wait for a checkpoint or another change of the files
_TIMEOUT = 60.0  # seconds for a read or repair of a small store
_SLOWEST = 2 << 20  # bytes per second, for which a large one gets more time


class StoreVerifier:
    """Verifies the files of one store.

    repair: calls `Replica.repair` with a description of the damage.
    report: called with each result, and at startup with the saved result.
    """

    def __init__(
        self,
        root: Path,
        replica: Replica,
        repair: Callable[[str], None],
        report: Callable[[Verification], None],
        log: Log,
    ) -> None:
        """Load the result of the last verification from disk. This call blocks."""
        self._root, self._replica, self._repair, self._report, self._log = root, replica, repair, report, log
        self._running: asyncio.Task[Verification] | None = None
        self._process: subprocess.Popen[bytes] | None = None
        self._not_before = 0.0  # on the monotonic clock
        self._suspect = False
        last = _read_last(root)
        if last is not None:
            report(last)
        self._last_time = last["time"] if last is not None else _creation_time(root)

    def start(self) -> None:
        self._schedule = log_failure(asyncio.create_task(self._run_when_due()))

    def close(self) -> None:
        self._schedule.cancel()
        if self._running is not None:
            self._running.cancel()
        if self._process is not None:  # its lock on the database would delay the last checkpoint
            self._process.kill()

    def on_store_status(self) -> None:
        """Schedule a verification if the disk has failed, because the failure may have damaged the store's files."""
        self._suspect |= bool(self._replica.disk_trouble())

    async def _run_when_due(self) -> None:
        while True:
            await asyncio.sleep(TICK)
            is_due = self._suspect or not 0 <= time.time() - self._last_time < INTERVAL
            if is_due and time.monotonic() >= self._not_before and self._replica.files_at_rest() is not None:
                try:
                    await self.verify()
                except Refused as error:
                    self._log.warning(f"store: {error}")

    async def verify(self) -> Verification:
        """Verify the store's files now, and repair any damage.

        Concurrent callers share a single verification. Raises Refused if the check cannot run.
        """
        if self._running is None or self._running.done():
            self._not_before = time.monotonic() + RETRY
            self._running = asyncio.create_task(self._verify())
        return await asyncio.shield(self._running)

    async def _verify(self) -> Verification:
        replica = self._replica
        timeout = _TIMEOUT + replica.state.data_bytes / _SLOWEST
        replica.hold_checkpoints(True)
        try:
            if damage := await self._find_damage(timeout):
                self._log.error(f"store: the files on disk are damaged: {damage}")
                self._repair(damage)
        finally:
            replica.hold_checkpoints(False)
        if bool(damage) and await wait_until_async(lambda: not replica.repairing and replica.is_readable(), timeout):
            if replica.damage_on_disk:
                self._log.error("store: the repair failed; back up the files before this node restarts")
            else:
                self._log.warning("store: repaired without loss; check the disk and the memory of this host")
        elif not damage:
            self._log.info("store: read back from disk: no damage")
        self._suspect = bool(damage and replica.damage_on_disk)
        self._last_time = time.time()
        result: Verification = {
            "time": self._last_time,
            "damage": damage or None,
            "repaired": bool(damage) and not self._suspect,
        }
        self._report(result)
        with suppress(OSError, TimeoutError):  # the next start reads the files once more
            save = partial(files.write_line, self._root / NAME, json.dumps(result))
            await asyncio.wait_for(run_in_own_thread(save), _REST_TIMEOUT)
        return result

    async def _find_damage(self, timeout: float) -> str:
        replica = self._replica
        if trouble := replica.disk_trouble() or ("" if replica.files_at_rest() else replica.read_refusal()):
            raise Refused(f"cannot read the store back: {trouble}")
        await wait_until_async(lambda: replica.files_at_rest() is not None, _REST_TIMEOUT)
        if before := replica.files_at_rest():
            try:
                damage = await asyncio.wait_for(run_in_own_thread(partial(self._read, before[1])), timeout)
            except TimeoutError:
                raise Refused(f"cannot read the store back: the disk has not finished within {timeout:.0f} s") from None
            finally:
                if self._process is not None:
                    self._process.kill()
            if (after := replica.files_at_rest()) and after[0] == before[0]:
                return damage
        raise Refused("cannot read the store back while its files are being replaced: try again")

    def _read(self, index: int) -> str:
        """Run cfs.io.verify in a child process, wait for it, and return the damage that it found. Raises Refused."""
        command = [*module_command("cfs.io.verify"), str(self._root), str(index)]
        try:
            self._process = process = start_child(
                command,
                env=module_environment(),
                trusted=True,
                stdout=subprocess.PIPE,
                stderr=subprocess.PIPE,
            )
        except OSError as error:
            raise Refused(f"cannot read the store back: {error}") from None
        output, errors = process.communicate()
        if process.returncode:
            reason = errors.decode(errors="replace").strip().rpartition("\n")[2][:200]
            raise Refused(f"cannot read the store back: {reason or f'exit status {process.returncode}'}")
        return str(json.loads(output)["damage"])


def _read_last(root: Path) -> Verification | None:
    """Return the saved result of the last verification, or None if there is none.

    A result with unrepaired damage is ignored, because the files have been checked again at startup.
    """
    try:
        found = json.loads(files.read_line(root / NAME) or "")
        last: Verification = {"time": float(found["time"]), "damage": found["damage"], "repaired": found["repaired"]}
    except (OSError, ValueError, TypeError, KeyError):
        return None
    return last if last["repaired"] or not last["damage"] else None


def _creation_time(root: Path) -> float:
    """Return the Unix time at which the store's files were first written, or the current time if none exist yet."""
    try:
        return (root / "CURRENT").stat().st_mtime
    except OSError:
        return time.time()
