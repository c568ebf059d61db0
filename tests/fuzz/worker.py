"""Runs a target with coverage guidance, in a process forked from one that has imported everything.

atheris instruments modules when they are imported, which takes seconds, so this is done once for all targets. An input
that causes an exception, or that takes ten seconds or a gigabyte, is written to `found` and ends the process with an
exit code other than 0.
"""

from __future__ import annotations

import contextlib
import hashlib
import io
import multiprocessing
import os
import sys
from collections.abc import Callable
from pathlib import Path

from tests.fuzz import targets

PACKAGES = ["transport", "quorum", "cfs", "clusterd"]
MEMORY_MB = 1024
SLOW = 10  # seconds for one input
LONGEST = 4096  # bytes of one input, enough for some hundred choices


def load() -> str:
    """Import the targets, with coverage guidance if atheris is installed. Return "" or the reason why it is not."""
    try:
        import atheris
    except ImportError as error:
        targets.load()
        return str(error)
    with contextlib.redirect_stderr(io.StringIO()), atheris.instrument_imports(include=PACKAGES):
        targets.load()
    return ""


def start(
    target: Callable[[bytes], None], seconds: int, work: Path, corpus: Path, found: str, log: Path, seed: int
) -> multiprocessing.process.BaseProcess:
    """Start fuzzing `target`.

    work:   directory for inputs that reach new code.
    corpus: directory of the first inputs; it is not changed.
    found:  prefix of the file names for inputs that break the target.
    log:    file for the output of libFuzzer.
    seed:   the seed of libFuzzer; 0 lets it choose one.
    """

    def fuzz() -> None:
        with log.open("wb", buffering=0) as out:
            for stream in (1, 2):
                os.dup2(out.fileno(), stream)
        import atheris

        target(b"")  # so that data created once does not count toward the time of an input

        def watched(data: bytes) -> None:
            try:
                target(data)
            except Exception:  # libFuzzer stores slow and large inputs itself, but not those that raise
                Path(f"{found}{hashlib.sha1(data).hexdigest()}").write_bytes(data)
                raise

        options = [
            f"-max_total_time={seconds}",
            f"-max_len={LONGEST}",
            f"-seed={seed % (1 << 32)}",
            "-len_control=20",
            f"-rss_limit_mb={MEMORY_MB}",
            f"-timeout={SLOW}",
            f"-artifact_prefix={found}",
            "-print_final_stats=1",
            "-verbosity=1",
        ]
        atheris.Setup([sys.argv[0], *options, str(work), str(corpus)], watched)
        atheris.Fuzz()

    process = multiprocessing.get_context("fork").Process(target=fuzz)
    process.start()
    return process
