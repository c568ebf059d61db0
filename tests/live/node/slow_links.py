"""Runs clusterd with a delay of 30 ms after the list of links: python -m tests.live.node.slow_links [OPTIONS]"""

from __future__ import annotations

import asyncio
import sys
import time
from unittest import mock

from clusterd import __main__ as clusterd_main
from clusterd.control.responses.status import Links
from clusterd.server.handlers.status import NodeViews

_links = NodeViews.links


def slow_on_purpose() -> None:
    end = time.thread_time() + 0.03
    while time.thread_time() < end:
        pass


def links(views: NodeViews) -> Links:
    asyncio.get_running_loop().call_soon(slow_on_purpose)
    return _links(views)


if __name__ == "__main__":
    with mock.patch.object(NodeViews, "links", links):
        sys.exit(clusterd_main.main())
