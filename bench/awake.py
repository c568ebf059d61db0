"""Keeps idle processors from sleeping, as cyclictest does.

A virtual processor that sleeps loses its place on the host. On a busy host, waking it takes up to milliseconds, and a
benchmark then measures the host. Source: Linux's Documentation/admin-guide/pm/cpuidle.rst.
"""

from __future__ import annotations

import struct
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path

from bench.place import Unusable

LIMIT = Path("/dev/cpu_dma_latency")


@contextmanager
def processors_awake(limit: Path = LIMIT) -> Iterator[None]:
    """Limit the time for a wake-up to 0 us, until the end of the block or of this process. Raises Unusable."""
    try:
        file = limit.open("r+b", buffering=0)
    except OSError as error:
        raise Unusable(f"--awake: cannot open {limit}: {error.strerror}; run it as root on the host") from None
    with file:
        file.write(struct.pack("=i", 0))
        yield
