"""clusterd on a host with the web server of Proxmox VE, for which a small server stands in."""

from __future__ import annotations

import json
from pathlib import Path

import pytest

from tests.harness.hosts import hosts
from tests.harness.waiting import wait_until
from tests.live.compat.test_pve2 import READER

pytestmark = [pytest.mark.full, pytest.mark.needs("root")]
PVEPROXY = """
import http.server, ssl
class Handler(http.server.BaseHTTPRequestHandler):
    server_version = "pve-api-daemon/3.0"
server = http.server.HTTPServer(("", 8006), Handler)
context = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
context.load_cert_chain("/etc/pve/local/pve-ssl.pem", "/etc/pve/local/pve-ssl.key")
server.socket = context.wrap_socket(server.socket, server_side=True)
print("listening", flush=True)
server.serve_forever()
"""
"""Like pveproxy, it starts after clusterd, runs as www-data and uses the node's certificate."""


def test_a_host_joins_through_a_node_with_pveproxy(tmp_path: Path) -> None:
    """pveproxy gets its port and its files. clusterd names its own port, but a new host also finds it."""
    with hosts(tmp_path, ["one", "two"]) as (one, two):
        one.run("tee", "/usr/local/sbin/pveproxy", stdin=PVEPROXY)
        one.ctl("create", "prod")
        proxy = one.start_command(*READER, "/usr/bin/python3", "/usr/local/sbin/pveproxy")
        assert proxy.stdout is not None and proxy.stdout.readline() == "listening\n"
        assert one.run(*READER, "ls", "/etc/pve/priv", check=False).returncode != 0
        token, *_, address = one.ctl("node", "invite").stdout.split()
        assert address == "10.100.0.1:8008"
        assert json.loads(one.ctl("join-info", "--json").stdout)["port"] == 8008
        assert one.ctl("web").stdout.startswith("https://10.100.0.1:8008/")
        two.ctl("add", one.address(), "--token-file", "-", stdin=token)
        assert two.run(*READER, "cat", "/etc/pve/corosync.conf", check=False).returncode != 0
        assert two.ctl("web").stdout.startswith("https://10.100.0.2:8006/")
    proxy.communicate()


def test_the_guests_of_pmxcfs_do_not_disappear(tmp_path: Path) -> None:
    """clusterd would replace /etc/pve on a single host of Proxmox VE, and with it the configurations of its guests."""
    with hosts(tmp_path, ["one"]) as (one,):
        one.run_line("cp /bin/sleep /usr/local/sbin/pmxcfs; setsid /usr/local/sbin/pmxcfs 99 >/dev/null 2>&1 &")
        one.run_line("""mkdir -p /etc/pve; echo '{"ids": {"100": {"node": "one"}}}' > /etc/pve/.vmlist""")
        wait_until(lambda: one.run("pgrep", "-x", "pmxcfs", check=False).stdout)
        for command in (("create", "prod"), ("add", "10.100.0.9", "--password-file", "-")):
            refused = one.ctl(*command, check=False, stdin="secret")
            assert refused.returncode != 0 and "pmxcfs has guests on this host (100)" in refused.stderr, refused
