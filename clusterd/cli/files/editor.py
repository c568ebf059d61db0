"""Runs the user's editor on a private copy of a file.

The copy has its own directory, which only the user may enter. The editor's swap and backup files are therefore also
private, and are removed together with the copy.
"""

from __future__ import annotations

import os
import shlex
import shutil
import signal
import subprocess
import sys
from tempfile import mkdtemp, mkstemp
from types import TracebackType

from clusterd.cli.output import print_error
from clusterd.client import ClientError, Failed
from clusterd.host.deadlines import PROGRAM_TIMEOUT

_DEFAULTS = ("sensible-editor", "editor", "nano", "vi")
_YOURS = "yours"


class PrivateCopy:
    """A private copy of a file. It is removed at the end of the `with` block, unless `kept` is True.

    If the copy is kept and the block raises an error, the copy's path is added to that error. All methods can raise
    Failed.

    name: the file name, whose extension lets editors detect the file type.
    """

    def __init__(self, name: str, data: bytes) -> None:
        self.kept = False
        self._directory = ""
        try:
            self._directory = mkdtemp(prefix="clusterctl-")  # mode 0700
            self.path = f"{self._directory}/{name}"
            self._write(data)
        except OSError as error:
            shutil.rmtree(self._directory, ignore_errors=True)
            raise Failed(f"cannot create a private copy: {error}", "nothing was changed") from None

    def __enter__(self) -> PrivateCopy:
        return self

    def __exit__(self, _: type[BaseException] | None, error: BaseException | None, __: TracebackType | None) -> None:
        if not self.kept:
            shutil.rmtree(self._directory, ignore_errors=True)
            if os.path.exists(self._directory):
                print_error(f"cannot remove the private copy {self._directory}")
            return
        where = f"your text was saved in {self.path}"
        if isinstance(error, ClientError):
            error.hint = f"{where}; {error.hint}" if error.hint else where
            error.details["copy"] = self.path
        elif error is not None:
            error.add_note(where)

    def read(self) -> bytes:
        try:
            with open(self.path, "rb") as file:
                return file.read()
        except OSError as error:
            raise Failed(f"cannot read the edited copy: {error}", "nothing was changed") from None

    def edit(self) -> None:
        """Run the editor and wait for it to exit.

        Raises Failed if the editor exits with an error, which is how users cancel an edit. If the editor crashed or was
        killed, the changed text and the editor's recovery files are kept.
        """
        editor = _editor()
        try:
            status = _run([*editor, self.path])
        except OSError as error:
            raise Failed(f"{editor[0]}: {error.strerror}", "set $VISUAL or $EDITOR to your editor") from None
        except KeyboardInterrupt:
            self.kept = self.kept or self._is_modified()
            raise
        if status:
            # A shell reports a signal as a status above 128.
            self.kept = self.kept or (not 0 < status <= 128 and self._is_modified())
            reason = f"exited with status {status}" if status > 0 else signal.strsignal(-status)
            raise Failed(f"{editor[0]}: {reason}", "nothing was changed")

    def merge(self, before: bytes, theirs: bytes, writer: str) -> None:
        """Merge `theirs` into this copy (a three-way merge with `before` as the base), and mark any conflicts."""
        names = []
        try:
            for data in (self.read(), before, theirs):
                if data and not data.endswith(b"\n"):
                    data += b"\n"  # otherwise diff3 would append a marker to the last line
                names.append(self._create_file(data))
            labels = ("-L", _YOURS, "-L", "before", "-L", writer)
            command = ["diff3", "-m", "-E", *labels, *names]
            done = subprocess.run(command, capture_output=True, check=False, timeout=PROGRAM_TIMEOUT)
            if done.returncode > 1:
                raise Failed("cannot merge the two versions: they are not text files")
            self._write(done.stdout)
        except (OSError, subprocess.TimeoutExpired) as error:
            raise Failed(f"cannot merge the two versions: {error}") from None
        finally:
            for name in names:
                os.unlink(name)

    def has_conflict_markers(self) -> bool:
        """Return True if the text still contains conflict markers from `merge`."""
        return f"<<<<<<< {_YOURS}".encode() in self.read().splitlines()

    def _write(self, data: bytes) -> None:
        """Replace the copy atomically, because it may contain the user's work."""
        os.replace(self._create_file(data), self.path)
        self._written = data

    def _create_file(self, data: bytes) -> str:
        handle, name = mkstemp(dir=self._directory)  # mode 0600
        with open(handle, "wb") as file:
            file.write(data)
        return name

    def _is_modified(self) -> bool:
        return os.listdir(self._directory) != [os.path.basename(self.path)] or self.read() != self._written


def interrupt_on_signals() -> None:
    """Treat SIGTERM and SIGHUP like Ctrl-C, so that the editor's private copy is removed or its path is printed."""
    for number in (signal.SIGTERM, signal.SIGHUP):
        if signal.getsignal(number) is signal.SIG_DFL:
            signal.signal(number, signal.default_int_handler)


def _editor() -> list[str]:
    """Return the editor's command line. Raises Failed if there is none."""
    for name in ("VISUAL", "EDITOR"):
        try:
            if words := shlex.split(os.environ.get(name, "")):
                return words
        except ValueError as error:
            raise Failed(f"${name} is not a valid command: {error}", "nothing was changed") from None
    found = next(filter(shutil.which, _DEFAULTS), None)
    if found is None:
        raise Failed("no editor found", "set $VISUAL or $EDITOR to your editor")
    return [found]


def _run(command: list[str]) -> int:
    """Run the editor and return its exit status. Ctrl-C and Ctrl-\\ affect only the editor.

    After SIGTERM or SIGHUP, wait until the editor has saved its text, then raise KeyboardInterrupt. SIGTERM is
    forwarded to the editor; SIGHUP reaches it from the terminal.
    """
    received: list[int] = []
    editor: subprocess.Popen[bytes] | None = None

    def on_signal(number: int, _: object) -> None:
        received.append(number)
        if number == signal.SIGTERM and editor is not None:
            editor.terminate()

    before = {number: signal.signal(number, lambda *_: None) for number in (signal.SIGINT, signal.SIGQUIT)}
    for number in (signal.SIGTERM, signal.SIGHUP):
        if signal.getsignal(number) is signal.default_int_handler:
            before[number] = signal.signal(number, on_signal)
    try:
        # If standard output is not a terminal, it must contain only the answer.
        editor = subprocess.Popen(command, stdout=None if sys.stdout.isatty() else 2)
        if signal.SIGTERM in received:  # the signal arrived before the editor was started
            editor.terminate()
        status = editor.wait()
    finally:
        for number, handler in before.items():
            signal.signal(number, handler)
    if received:
        raise KeyboardInterrupt
    return status
