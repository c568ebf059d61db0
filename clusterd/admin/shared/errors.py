"""Adjusts the errors that a workflow raises. All programs that run workflows use this module."""

from __future__ import annotations

from collections.abc import Iterator
from contextlib import contextmanager

from clusterd.client.errors import ClientError, Failed, OutcomeUnknown, changes

_UNCHANGED = ("NO_DAEMON", "NO_QUORUM", "TIMEOUT")  # errors that promise that nothing was changed


@contextmanager
def explain_errors() -> Iterator[None]:
    """Convert errors raised in the `with` block to the errors that the user should see.

    OSError becomes Failed. Some errors imply that nothing was changed. If an earlier step did make changes, such an
    error becomes OutcomeUnknown.
    """
    before = changes.made
    try:
        yield
    except ClientError as error:
        if error.code in _UNCHANGED and changes.made != before:
            hint = "earlier steps of this command have made changes: check the result before running it again"
            raise OutcomeUnknown(error.message, hint, error.node) from error
        raise
    except BrokenPipeError:
        raise
    except OSError as error:  # from a local file: no permission, disk full
        where = f"{error.filename}: " if error.filename else ""
        raise Failed(f"{where}{error.strerror or error}") from error
