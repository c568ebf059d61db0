"""Distinguishes a missing file from one that this user may not see."""

from __future__ import annotations

import os


def is_missing(path: str) -> bool:
    """Return True if the file does not exist, and False if it exists or this user lacks permission to check."""
    try:
        os.stat(path)  # noqa: PTH116
    except FileNotFoundError:
        return True
    except OSError:
        pass
    return False
