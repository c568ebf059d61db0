"""`pvecm keygen`: creates a cluster key."""

from __future__ import annotations

import os
from pathlib import Path

from clusterd.cli.output import write
from clusterd.cli.pvecm.syntax import Failure
from clusterd.config.authkey import NEW_KEY, make_authkey


def keygen(filename: str) -> int:
    """Write a random cluster key to a new file that only root may read."""
    if os.geteuid():
        raise Failure("Error: Authorization key must be generated as root user.", 1)
    if os.path.lexists(filename):
        raise Failure(f"key file '{filename}' already exists")
    write(
        "Corosync Cluster Engine Authentication key generator.\n"
        f"Gathering {NEW_KEY * 8} bits for key from /dev/urandom.\n"
        f"Writing corosync key to {filename}.\n"
    )
    try:
        os.makedirs(os.path.dirname(filename) or ".", exist_ok=True)
        make_authkey(Path(filename), 0o400)
    except OSError as error:
        raise Failure(f"{filename}: {error.strerror}", 1) from None
    return 0
