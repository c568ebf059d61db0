"""Runs the examples of the documentation that need an installed host with systemd, and other programs beside it.

Only addresses and placeholders are replaced.
"""

from __future__ import annotations

import json
import os
import re
import subprocess
from collections.abc import Iterator
from pathlib import Path

import pytest

from guests.config.counter import counter_disk
from tests.harness.examples import command_lines, example
from tests.harness.hosts import NamespaceHost, hosts
from tests.harness.processes import ROOT
from tests.harness.systemd_host import boot_systemd
from tests.harness.waiting import wait_until
from tests.live.install.test_installed import PROGRAM, package, provide_program  # noqa: F401

pytestmark = [
    pytest.mark.full,
    pytest.mark.timeout(300),
    pytest.mark.needs("root", "curl", "openssl"),
]
HOME = "/var/lib/home"
Site = tuple[NamespaceHost, NamespaceHost, NamespaceHost]


def follow(host: NamespaceHost, code: str) -> str:
    """Run an example in root's home directory until a command fails, and return its output."""
    return host.run("sh", "-ec", f"mkdir -p {HOME}; cd {HOME}\n{code.replace('/root/', f'{HOME}/')}").stdout


def write(host: NamespaceHost, path: str, text: str) -> None:
    host.run("install", "-D", "-m", "644", "/dev/stdin", path, stdin=text)


def create_certificate(host: NamespaceHost, name: str, folder: str) -> None:
    """Create a self-signed fullchain.pem and its privkey.pem."""
    names = f"-subj /CN={name} -addext subjectAltName=DNS:{name}"
    files = f"-keyout {folder}/privkey.pem -out {folder}/fullchain.pem"
    follow(host, f"mkdir -p {folder}; openssl req -x509 -newkey rsa:2048 -nodes {names} {files}")


def guess_password(host: NamespaceHost, url: str, *options: str) -> int:
    """Submit the login form with a wrong password, and return the exit status of curl."""
    form = "--header", "Sec-Fetch-Site: same-origin", "--data", "user=admin&password=wrong"
    return host.run("curl", "--insecure", "--max-time", "20", *form, *options, f"{url}/login", check=False).returncode


def wait_for_pages(node: NamespaceHost) -> None:
    wait_until(lambda: node.run("curl", "--insecure", "https://localhost:8006/login", check=False).returncode == 0)


@pytest.fixture(scope="module")
def site(package: Path, tmp_path_factory: pytest.TempPathFactory) -> Iterator[Site]:  # noqa: F811
    """Yield the only node of a cluster, and two hosts without clusterd."""
    with hosts(tmp_path_factory.mktemp("hosts"), ["hp1", "proxy", "laptop"]) as (made, proxy, laptop):
        provide_program(made, package)
        made.environment["PATH"] = f"/usr/local/bin:{os.environ['PATH']}"
        made.run_line("grep -q ^kvm: /etc/group || groupadd --system kvm")  # udev's, on a real host
        with boot_systemd(made) as node:
            follow(node, f"{PROGRAM}/bin/clusterctl install; clusterctl create prod")
            wait_for_pages(node)
            yield node, proxy, laptop


@pytest.mark.needs("age")
def test_a_daily_backup_can_be_read_without_clusterd(site: Site) -> None:
    node = site[0]
    node.run("clusterctl", "fs", "put", "storage.cfg", stdin="saved\n")
    key = follow(node, "age-keygen -o backup.key; age-keygen -y backup.key").strip()
    *steps, show = command_lines(re.sub(r"age1\w+", key, example("docs/how-to/make-a-backup.md", "backup-keys")))
    follow(node, "\n".join(steps))
    wait_until(lambda: node.run_line(show, check=False).stdout, "the signer's fingerprint")
    follow(node, "cp /var/backups/clusterd/*.age cluster.age")
    follow(node, example("docs/how-to/make-a-backup.md", "age -d"))
    assert follow(node, "test -s manifest.json; cat tree/storage.cfg") == "saved\n"


@pytest.mark.needs("certbot", "pebble")
def test_certbot_sets_and_renews_the_certificate(site: Site) -> None:
    """The authority is Pebble, the test server of Let's Encrypt."""
    node = site[0]
    create_certificate(node, "localhost", "/etc/pebble")
    keys = {"certificate": "/etc/pebble/fullchain.pem", "privateKey": "/etc/pebble/privkey.pem"}
    write(node, "/etc/pebble/json", json.dumps({"pebble": {"listenAddress": ":14000", "httpPort": 80, **keys}}))
    settings = "server=https://localhost:14000/dir no-verify-ssl agree-tos register-unsafely-without-email"
    write(node, "/etc/letsencrypt/cli.ini", settings.replace(" ", "\n"))
    follow(node, f"echo {node.address()} hp1.example.com >> /etc/hosts")
    follow(node, "systemd-run -E PEBBLE_VA_NOSLEEP=1 -E PEBBLE_WFE_NONCEREJECT=0 pebble -config /etc/pebble/json")
    wait_until(lambda: node.run("curl", "--insecure", "https://localhost:14000/dir", check=False).returncode == 0)
    served = "openssl s_client -connect hp1.example.com:8006 </dev/null | openssl x509 -noout -serial"
    serials = set()
    renew = "certbot renew --force-renewal --no-random-sleep-on-renew"
    for command in (example("docs/how-to/use-your-own-certificate.md", "certbot"), renew):
        follow(node, command)
        serials.add(serial := follow(node, "openssl x509 -noout -serial -in /etc/letsencrypt/live/hp1*/cert.pem"))
        wait_until(lambda serial=serial: follow(node, served) == serial, "the new certificate")
    assert len(serials) == 2


@pytest.mark.needs("nginx")
def test_the_pages_work_through_nginx(site: Site) -> None:
    """A browser logs in by the proxy's name, and the journal has the browser's address instead of the proxy's."""
    node, proxy, laptop = site
    unit = example("docs/how-to/use-a-reverse-proxy.md", "[Service]").replace("192.0.2.80", proxy.address())
    write(node, "/etc/systemd/system/clusterd-web.service.d/override.conf", unit)
    follow(node, "systemctl daemon-reload; systemctl restart clusterd-web")
    wait_for_pages(node)
    server = example("docs/how-to/use-a-reverse-proxy.md", "proxy_pass").replace("192.0.2.1", node.address())
    write(proxy, "/etc/nginx/conf.d/clusterd.conf", server)
    write(proxy, "/etc/nginx/clusterd.pem", node.run("cat", "/etc/pve/pve-root-ca.pem").stdout)
    create_certificate(proxy, "cluster.example.com", "/etc/letsencrypt/live/cluster.example.com")
    follow(proxy, "nginx")

    url = "https://cluster.example.com"
    follow(laptop, f"echo {proxy.address()} cluster.example.com >> /etc/hosts")
    once = json.loads(node.run("clusterctl", "web", "--json").stdout)["url"].partition("once=")[2]
    browser = "curl --insecure --cookie jar --cookie-jar jar"
    assert "Quorate" in follow(laptop, f"{browser} --header 'Origin: {url}' --location --data once={once} {url}/login")
    assert guess_password(laptop, url, "--header", "X-Forwarded-For: 192.0.2.7") == 0
    wait_until(lambda: f"login failed: address={laptop.address()} " in follow(node, "journalctl -u clusterd"))


@pytest.mark.needs("fail2ban-server", "nft")
def test_fail2ban_bans_a_password_guesser(site: Site) -> None:
    node, other, guesser = site
    follow(guesser, "ip address add 10.100.0.66/24 dev eth0")  # without the wrong passwords of other tests
    follow(node, f"cp {ROOT}/packaging/fail2ban/clusterd.conf /etc/fail2ban/filter.d/")
    write(node, "/etc/fail2ban/jail.d/clusterd.conf", example("docs/how-to/ban-password-guessers.md", "[clusterd]"))
    write(node, "/etc/fail2ban/jail.d/sshd.local", "[sshd]\nbackend = systemd\n")
    follow(node, "systemctl restart fail2ban")
    wait_until(lambda: node.run("fail2ban-client", "status", "clusterd", check=False).returncode == 0)
    url, source = f"https://{node.address()}:8006", ("--interface", "10.100.0.66")
    assert [guess_password(guesser, url, *source) for _ in range(5)] == [0] * 5
    wait_until(lambda: guesser.run("curl", "--insecure", *source, url, check=False).returncode == 7, "a refusal")
    other.run("curl", "--insecure", url)
    follow(node, "systemctl stop fail2ban")


@pytest.mark.needs("qemu-system-x86_64", "qemu-img")
def test_a_guest_is_created_from_an_image(site: Site, tmp_path: Path) -> None:
    """The image has the counting program instead of Debian. The key `q` switches it off."""
    node = site[0]
    (tmp_path / "raw").write_bytes(counter_disk())
    follow(node, f"qemu-img convert -O qcow2 {tmp_path}/raw debian-12-nocloud-amd64.qcow2")
    follow(node, "ip link add vmbr0 up type bridge; systemctl enable --now clusterd-guests")
    wait_until(lambda: node.run("clusterctl", "guest", "next-id", "--dry-run", check=False).returncode == 0)
    create, start, console = command_lines(example("docs/how-to/run-a-vm.md", "--import"))
    follow(node, create)
    follow(node, "echo 'kvm: 0' >> /etc/pve/qemu-server/100.conf")  # this machine may have none
    follow(node, start)
    wait_until(lambda: follow(node, "cat /run/clusterd-guests/100.console"), "the first count", timeout=60)
    assert "[VM 100 is off]" in node.run("sh", "-c", console, stdin="q").stderr


def test_a_change_in_local_mode_stays_if_no_other_node_continued(site: Site) -> None:
    node = site[0]
    *steps, serve = command_lines(example("docs/failures/local-mode.md", "--local"))
    follow(node, "\n".join(steps))
    served = node.start_command("sh", "-c", serve, stdin=subprocess.DEVNULL)
    wait_until(lambda: "local mode" in node.run("clusterctl", "status", check=False).stdout)
    node.run("clusterctl", "fs", "put", "repaired", stdin="yes")
    node.run("kill", "-INT", str(json.loads(follow(node, "clusterctl status --json"))["node"]["pid"]))
    served.communicate(timeout=20)
    assert served.returncode == 0
    assert follow(node, "clusterctl start >&2; clusterctl wait-quorum >&2; clusterctl fs cat repaired") == "yes"
