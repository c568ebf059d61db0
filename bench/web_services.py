"""Runs clusterd-web for each daemon of a benchmark's cluster, in separate processes as in production."""

from __future__ import annotations

import socket
import ssl
import subprocess
import urllib.request
from collections.abc import Iterator
from contextlib import ExitStack, contextmanager

from bench.cluster import Cluster
from bench.place import Trouble
from clusterd.lab import actions
from tests.harness.processes import start_process

_PATIENCE = 60.0  # seconds until the first page arrives


@contextmanager
def running(cluster: Cluster) -> Iterator[dict[int, int]]:
    """Run the services until the end of the block. Yield their pids by node, once each has served its login page.

    Raises Trouble.
    """
    environment = {"PYTHONPATH": cluster.code_path, "PYTHONSAFEPATH": "1"}
    with ExitStack() as stack:
        pids = {}
        for node in cluster.ids:
            with socket.create_server(("127.0.0.1", 0)) as listening:
                port = listening.getsockname()[1]
                process = start_process(
                    actions.web_command(cluster.lab, node, listening.fileno()),
                    subprocess.DEVNULL,
                    environment,
                    pass_fds=[listening.fileno()],
                    start_new_session=True,
                )
            stack.enter_context(process)
            stack.callback(process.kill)
            _load_page(node, port)
            pids[node] = process.pid
        yield pids


def _load_page(node: int, port: int) -> None:
    context = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
    context.check_hostname, context.verify_mode = False, ssl.CERT_NONE
    opener = urllib.request.build_opener(urllib.request.ProxyHandler({}), urllib.request.HTTPSHandler(context=context))
    try:
        with opener.open(f"https://127.0.0.1:{port}/", timeout=_PATIENCE) as page:
            page.read()
    except OSError as error:
        raise Trouble(f"node {node}: clusterd-web serves no page: {error}") from error
