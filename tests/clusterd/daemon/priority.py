"""Gives a test the daemon's real-time priority."""

from __future__ import annotations

import os
from collections.abc import Iterator
from contextlib import contextmanager
from unittest import mock

ORDINARY = ["/bin/sh", "-c", "chrt --pid $$ | grep -q SCHED_OTHER"]
"""A command that exits with 0 if it runs with ordinary priority."""


@contextmanager
def realtime_priority() -> Iterator[None]:
    """Run this thread as the daemon runs its helper threads.

    If that is not permitted, only pretend it, and check that the kernel is asked to start children normally.
    """
    before, parameters = os.sched_getscheduler(0), os.sched_getparam(0)
    try:
        os.sched_setscheduler(0, os.SCHED_RR, os.sched_param(1))
    except PermissionError:
        with (
            mock.patch.object(os, "sched_getscheduler", return_value=os.SCHED_RR),
            mock.patch.object(os, "sched_setscheduler") as request,
        ):
            yield
        assert {call.args[1] for call in request.mock_calls} == {os.SCHED_RR | os.SCHED_RESET_ON_FORK}
        return
    try:
        yield
    finally:
        os.sched_setscheduler(0, before, parameters)
