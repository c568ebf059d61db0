"""clusterd/mount with a real kernel, using the file system of tests/live/mount/toyfs.py."""

from __future__ import annotations

import errno
import fcntl
import mmap
import os
import signal
import subprocess
import sys
import tempfile
from collections.abc import Callable, Iterator, Sequence
from contextlib import ExitStack, contextmanager
from pathlib import Path

import pytest

from clusterd.mount import mounting
from tests.harness.processes import DIE_WITH_US, ROOT
from tests.live.mount.toyfs import ENTRIES
from transport.errors import Refused

pytestmark = [pytest.mark.full, pytest.mark.needs("root"), pytest.mark.hardware("FUSE")]
NOBODY = 65534
READ_UNTIL_ALARM = """
import os, signal, sys
def stop(*_): raise InterruptedError
signal.signal(signal.SIGALRM, stop)
try:
    signal.setitimer(signal.ITIMER_REAL, 0.2, 0.2)
    os.read(os.open(sys.argv[1], os.O_RDONLY), 10)
except InterruptedError:
    signal.setitimer(signal.ITIMER_REAL, 0)
    print("interrupted")
"""

OPEN_DEVICE = """
mount -t tmpfs none "$0" && mknod -m 666 "$0/fuse" c 10 229 && mount --bind "$0/fuse" /dev/fuse &&
chown 65534:65534 "$0" && exec "$@"
"""
"""Creates /dev/fuse as udev does, in a mount namespace. Without udev only root may open it."""


class ToyProcess:
    """The process of the toy file system and its mount point.

    command: the start of its command line.
    """

    def __init__(self, path: Path, loop: str = "uvloop", uid: int = 0, command: Sequence[str] = ()) -> None:
        self.path = path
        command = [*DIE_WITH_US, *command, sys.executable, "-m", "tests.live.mount.toyfs", str(path), loop, str(uid)]
        self.process = subprocess.Popen(command, cwd=ROOT, stdout=subprocess.PIPE, stderr=subprocess.PIPE, text=True)
        assert self.process.stdout is not None
        if not self.process.stdout.readline():
            raise AssertionError(self.process.communicate()[1])

    def __truediv__(self, name: str) -> Path:
        return self.path / name

    def wait_exit(self) -> tuple[int, str]:
        """Return the exit status and the log. The process exits once it is unmounted."""
        log = self.process.communicate(timeout=20)[1]
        return self.process.returncode, log


@contextmanager
def mount_toy(*how: object) -> Iterator[ToyProcess]:
    """Mount a toy in a directory that all users can access, and remove it at the end."""
    with tempfile.TemporaryDirectory(prefix="clusterd-toy-") as folder, ExitStack() as stack:
        Path(folder).chmod(0o755)
        place = Path(folder) / "a place"
        place.mkdir()
        stack.callback(mounting.unmount, place)
        toy = ToyProcess(place, *how)  # type: ignore[arg-type]
        stack.callback(toy.process.kill)
        yield toy


@pytest.fixture(scope="module", params=["uvloop", "asyncio"])
def toy(request: pytest.FixtureRequest) -> Iterator[ToyProcess]:
    """Yield a toy for tests that do not end it, with either event loop."""
    with mount_toy(request.param) as made:
        yield made


@pytest.fixture
def own() -> Iterator[ToyProcess]:
    """Yield a toy that the test may end."""
    with mount_toy() as made:
        yield made


def errno_of(call: Callable[[], object]) -> int | None:
    """Return the errno with which the call fails."""
    with pytest.raises(OSError) as caught:
        call()
    return caught.value.errno


def test_file_operations_reach_the_server(toy: ToyProcess):
    """Create, write, append, truncate, stat and unlink have the same effect as on a disk."""
    file = toy / "file"
    file.write_bytes(b"hello")
    with file.open("ab") as more:
        more.write(b", world")
    assert file.read_bytes() == b"hello, world"
    os.truncate(file, 4)
    found = file.stat()
    assert (file.read_bytes(), found.st_size, found.st_uid, found.st_mtime_ns) == (
        b"hell",
        4,
        7,
        1_700_000_000_123_456_789,
    )
    assert found.st_ctime_ns == -found.st_mtime_ns
    file.unlink()
    assert not file.exists()


def test_a_megabyte_needs_few_writes(toy: ToyProcess):
    """The kernel sends more than 512 KiB in one request, as MAX_PAGES is set."""
    data = os.urandom(1 << 20)
    with (toy / "big").open("wb", buffering=0) as file:
        assert file.write(data) == len(data)
    assert (toy / "big").read_bytes() == data
    assert int((toy / "largest").read_bytes()) > 1 << 19


def test_a_large_directory_is_read_in_pages(toy: ToyProcess):
    """Reading a large directory returns every entry once, without a separate lookup for each."""
    names = [entry.name for entry in (toy / "many").iterdir()]
    assert names == [f"{number:05}" for number in range(ENTRIES)]
    assert (toy / "many" / names[0]).stat().st_mode & 0o777 == 0o666
    assert (toy / "lookups").read_bytes() == b"0"


def test_locks_are_refused(toy: ToyProcess):
    """File locks fail with ENOLCK, since they would not apply on other nodes."""
    with (toy / "file").open("wb") as file:
        assert errno_of(lambda: fcntl.lockf(file, fcntl.LOCK_EX | fcntl.LOCK_NB)) == errno.ENOLCK
        assert errno_of(lambda: fcntl.flock(file, fcntl.LOCK_EX)) == errno.ENOLCK


def test_shared_writable_memory_is_refused(toy: ToyProcess):
    """A shared writable mapping fails with ENODEV, but a private one can be read."""
    (toy / "file").write_bytes(b"mapped")
    with (toy / "file").open("r+b") as file:
        assert errno_of(lambda: mmap.mmap(file.fileno(), 6)) == errno.ENODEV
        with mmap.mmap(file.fileno(), 6, mmap.MAP_PRIVATE) as memory:
            assert memory[:] == b"mapped"


def test_a_notification_empties_the_page_cache(toy: ToyProcess):
    """Readers see new content as soon as the kernel has been notified of it."""
    for news in (b"one", b"two"):
        (toy / "news").write_bytes(news)
        assert (toy / "cached").read_bytes() == news


def test_a_notification_may_wait_for_a_read(toy: ToyProcess):
    """A notification does not block the event loop while the kernel waits for the answer to a read."""
    assert (toy / "held").read_bytes() == b"old"


def test_an_interrupted_read_ends(toy: ToyProcess):
    """A signal interrupts a read that the server has not answered."""
    command = [sys.executable, "-c", READ_UNTIL_ALARM, str(toy / "slow")]
    assert subprocess.run(command, capture_output=True, timeout=20, check=True).stdout == b"interrupted\n"


def test_a_failed_request_gets_one_answer(toy: ToyProcess):
    """A request that raises an exception in the server gets EIO, unless it was answered before."""
    assert (toy / "twice").read_bytes() == b"once"
    assert errno_of((toy / "broken").read_bytes) == errno.EIO
    assert errno_of((toy / "wrong").read_bytes) == errno.EIO


@pytest.mark.parametrize("loop", ["uvloop", "asyncio"])
def test_an_unmounted_server_exits(loop: str):
    """The server exits after an unmount, even if a program has a file open. That program then gets errors."""
    with mount_toy(loop) as toy:
        descriptor = os.open(toy / "twice", os.O_RDONLY)
        mounting.unmount(toy.path)
        assert toy.wait_exit() == (0, "")
        assert errno_of(lambda: os.read(descriptor, 10)) in (errno.ENOTCONN, errno.ECONNABORTED)
        assert errno_of(lambda: os.close(descriptor)) in (errno.ENOTCONN, errno.ECONNABORTED)
        assert list(toy.path.iterdir()) == []


def test_a_dead_mount_is_replaced(own: ToyProcess):
    """A new server replaces the mount of a server that was killed."""
    own.process.kill()
    own.wait_exit()
    assert errno_of(lambda: list(own.path.iterdir())) == errno.ENOTCONN
    again = ToyProcess(own.path)
    assert (again / "cached").read_bytes() == b"old"
    mounting.unmount(own.path)
    assert again.wait_exit() == (0, "")


def test_a_working_mount_is_not_replaced(own: ToyProcess):
    """A second server for the same path is refused with an error that names the path."""
    with pytest.raises(Refused, match=f"^a file system .fuse.clusterd. is already mounted at {own.path}: "):
        mounting.mount(own.path, "second", allow_other=True)
    assert (own / "cached").read_bytes() == b"old"


def test_a_mount_that_does_not_answer_is_not_replaced(own: ToyProcess, monkeypatch: pytest.MonkeyPatch):
    """A mount whose server does not answer is neither waited for nor replaced, since it may continue at any time."""
    monkeypatch.setattr(mounting, "ANSWER_TIMEOUT", 0.2)
    own.process.send_signal(signal.SIGSTOP)
    with pytest.raises(Refused, match="is not responding"):
        mounting.unmount_dead(own.path)
    own.process.send_signal(signal.SIGCONT)
    assert (own / "cached").read_bytes() == b"old"


def test_a_directory_that_is_not_empty_is_refused(tmp_path: Path):
    """A mount point with files is refused, since the mount would hide them."""
    (tmp_path / "file").touch()
    with pytest.raises(Refused, match="is not empty"):
        mounting.mount(tmp_path, "toy", allow_other=True)


def test_a_mount_of_another_type_is_refused(tmp_path: Path):
    """A mount of another type at the same path is never replaced."""
    subprocess.run(["mount", "-t", "tmpfs", "none", tmp_path], check=True)
    try:
        with pytest.raises(Refused, match=r"\(tmpfs\) is already mounted"):
            mounting.unmount_dead(tmp_path)
    finally:
        mounting.unmount(tmp_path)
    mounting.unmount_dead(tmp_path)


def test_an_ordinary_user_can_mount():
    """An ordinary user can mount with fusermount3, and the server unmounts when it is terminated."""
    with tempfile.TemporaryDirectory(prefix="clusterd-toy-") as folder:
        toy = ToyProcess(
            Path(folder) / "mine", uid=NOBODY, command=["unshare", "--mount", "sh", "-c", OPEN_DEVICE, folder]
        )
        inside = ["nsenter", f"--target={toy.process.pid}", "--mount", "setpriv"]
        user = [f"--reuid={NOBODY}", f"--regid={NOBODY}", "--clear-groups"]
        try:
            read = subprocess.run([*inside, *user, "cat", toy / "cached"], capture_output=True, timeout=20, check=False)
        finally:
            toy.process.terminate()
        assert (read.stdout, read.stderr, toy.wait_exit()) == (b"old", b"", (0, ""))
