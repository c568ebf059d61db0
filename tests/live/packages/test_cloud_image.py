"""Follows docs/how-to/clone-a-cloud-image.md with the Debian package on two fresh hosts, and a Debian as the guest."""

from __future__ import annotations

import os
import re
import shutil
import subprocess
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path

import pytest
from playwright.sync_api import Page, expect

from tests.harness.examples import command_lines, example
from tests.harness.hosts import NamespaceHost, hosts
from tests.harness.pages import chromium
from tests.harness.processes import ROOT
from tests.harness.systemd_host import boot_systemd
from tests.harness.waiting import wait_until
from tests.live.packages.test_debian_package import APT, BUILD, is_complete

pytestmark = [
    pytest.mark.full,
    pytest.mark.timeout(3600),  # the first run downloads three systems
    pytest.mark.needs("root", "mmdebstrap", "mformat", "cc", "qemu-img", "chromium"),
    pytest.mark.hardware("tap devices"),
]
SYSTEM = "iproute2,procps,python3,systemd,systemd-sysv,openssh-client"
SYSTEM += ",qemu-system-x86,qemu-utils,ovmf,swtpm,genisoimage,openssl"  # the hosts cannot download anything
ADDRESS, PASSWORD = "10.101.0.100", "opensesame"
BOOT = 1200.0
"""Seconds for the emulated guest to boot. It needs five minutes of a processor."""
REPLACED = {
    "--name debian": "--name debian --emulate --memory 512",
    "efidisk0=local:1": "machine=q35 efidisk0=local:1,pre-enrolled-keys=1 tpmstate0=local:1",
    "ip=dhcp": f"ip={ADDRESS}/24 ciupgrade=0",
    "16G": "3G",
}
VARIABLE = "/sys/firmware/efi/efivars/Kept-12345678-1234-1234-1234-123456789abc"
KEPT = f"sha256sum kept {VARIABLE} && ls /var/lib/cloud/instances && cat /var/lib/cloud/instance/sem/config_ssh"
"""Prints what a move and a restore must keep. The last file has the time at which cloud-init set up the guest."""
TPM_BOOTS = r"""sudo sh -c 'exec 3<>/dev/tpmrm0; printf "\200\1\0\0\0\12\0\0\1\201" >&3
od -An -tu4 --endian=big -j26 -N4 <&3'"""
"""Prints the number of boots that the TPM has seen: `resetCount` in the answer to TPM2_ReadClock."""
HAS_TEXT = """() => {
  const canvas = document.querySelector("#screen canvas");
  return canvas?.width && new Set(canvas.getContext("2d").getImageData(0, 0, 200, 200).data).size > 2;
}"""


@contextmanager
def installed(place: Path, package: Path) -> Iterator[tuple[NamespaceHost, NamespaceHost]]:
    """Yield the nodes hp1 and hp2, whose bridges are connected. hp1 has the image and a key in /root."""
    image = subprocess.check_output([BUILD, "--image", "12", "guests", SYSTEM], text=True).strip()
    disk = subprocess.check_output([ROOT / "tests/guests/linux/debian.sh"], text=True).strip()
    (system := place / "fresh").mkdir()
    subprocess.run(["tar", "-xf", image, "-C", system], check=True)
    shutil.copy(package, system / "srv/0.deb")
    shutil.copy(disk, system / "root/debian-12-genericcloud-amd64.qcow2")
    with (
        hosts(place, ["hp1", "hp2"], networks=2) as made,
        boot_systemd(made[0], system) as one,
        boot_systemd(made[1], system) as two,
    ):
        for host in (one, two):
            host.run_line("mkdir -p /dev/net && mknod /dev/net/tun c 10 200")
            host.run_line("ip link add vmbr0 up type bridge && ip address flush eth1 && ip link set eth1 master vmbr0")
            host.run("ip", "address", "add", f"{host.address(1)}/24", "dev", "vmbr0")
            host.run(*APT, "/srv/0.deb", timeout=120)
        one.run("clusterctl", "create", "prod")
        token = one.run("clusterctl", "node", "invite").stdout.split()[0]
        two.run("clusterctl", "add", one.address(), "--token-file", "-", stdin=token)
        wait_until(lambda: is_complete(one) and is_complete(two))
        one.run("ssh-keygen", "-q", "-N", "", "-t", "ed25519", "-f", "/root/id_ed25519")
        yield one, two


@pytest.fixture
def package(tmp_path: Path) -> Path:
    environment = {**os.environ, "OUTPUT": str(tmp_path / "dist"), "DEB_BUILD_PROFILES": "pkg.clusterd.interpreted"}
    subprocess.run([BUILD, "12"], env=environment, check=True)
    return next((tmp_path / "dist").glob("clusterd_*.deb"))


def follow(host: NamespaceHost, code: str) -> list[str]:
    """Type the lines of an example at a terminal, and return what each has printed."""
    printed = []
    for line in command_lines(code):
        for old, new in REPLACED.items():
            line = line.replace(old, new)
        answers = {"Password for": PASSWORD, "(yes/no)": "yes"}
        status, screen = host.run_interactively(f"cd /root && {line}", answers, BOOT)
        print(f"{host.name}# {line}\n{screen}")
        assert status == 0 and "!!" not in screen
        printed.append(screen)
    return printed


def ssh(host: NamespaceHost, line: str, check: bool = True) -> str:
    """Run a command in the guest. Its host key must stay the same. All commands share one connection while it lasts."""
    options = ["-i", "/root/id_ed25519", "-oBatchMode=yes", "-oStrictHostKeyChecking=accept-new"]
    options += ["-oControlMaster=auto", "-oControlPath=/run/guest", "-oControlPersist=yes"]
    return host.run("ssh", *options, f"anna@{ADDRESS}", line, check=check, timeout=BOOT).stdout.strip()


def wait_booted(host: NamespaceHost, owner: NamespaceHost) -> None:
    """Wait until cloud-init has finished without errors, and the agent has reported the address."""
    console = Path(f"/proc/{owner.pid}/root/run/clusterd-guests/100.console")  # attempts to log in would slow it down
    wait_until(lambda: re.search(rb"Cloud-init v\S* \S+ finished", console.read_bytes()), "cloud-init", BOOT)
    assert '"errors": []' in ssh(host, "cat /run/cloud-init/result.json")
    assert "DEPRECATED" not in ssh(host, "sudo cat /var/log/cloud-init-output.log")
    wait_until(lambda: f" {ADDRESS}\n" in host.run("clusterctl", "guest", "status", "100").stdout, "the agent", BOOT)


def check_writer(host: NamespaceHost) -> None:
    """Check that writer.c is still writing, and has lost nothing."""
    before = int(ssh(host, "sudo cat /tmp/writer").split()[0])
    assert wait_until(lambda: (now := ssh(host, "sudo cat /tmp/writer").split())[0] != str(before) and now)[1] == "0"


def log_in_at_screen(host: NamespaceHost, page: Page) -> None:
    page.keyboard.type("anna\n", delay=200)
    asks = "pgrep -t tty1 -x login > /dev/null && sudo stty -F /dev/tty1 -a | grep -w -e -echo"
    wait_until(lambda: ssh(host, asks, check=False), "the question for the password", BOOT)
    page.keyboard.type(f"{PASSWORD}\n", delay=200)
    wait_until(lambda: ssh(host, "pgrep -t tty1 -x bash", check=False), "a shell", BOOT)


def test_from_a_cloud_image_to_a_restored_guest(package: Path, tmp_path: Path) -> None:
    with installed(tmp_path, package) as (one, two):
        for host in (one, two):
            follow(host, example("docs/how-to/clone-a-cloud-image.md", "apt install"))
        follow(one, example("docs/how-to/clone-a-cloud-image.md", "guest template"))
        wait_booted(one, one)
        assert ssh(one, "hostname") == "web"
        assert "Secure boot enabled" in ssh(one, "sudo dmesg")
        assert int(ssh(one, "findmnt -nbo size /")) > 2.5 * 2**30
        ssh(one, "sudo systemd-run writer /var/tmp/blocks && head -c 8M /dev/urandom > kept")
        ssh(one, f"printf '\\7\\0\\0\\0kept' | sudo dd status=none of={VARIABLE}")

        link, address = follow(one, example("docs/how-to/clone-a-cloud-image.md", "guest vnc"))
        with chromium(["nsenter", "--target", str(one.pid), "--net"]) as browser:
            page = browser.new_context(ignore_https_errors=True).new_page()
            page.goto(link.split()[0])
            page.get_by_role("button", name="Log in").click()
            page.goto(address.strip())
            expect(page.locator("#state")).to_contain_text("Connected to hp1")
            wait_until(lambda: page.evaluate(HAS_TEXT), "text on the screen")
            log_in_at_screen(one, page)
            check_writer(one)
            kept = ssh(one, KEPT)
            *_, backed_up = follow(one, example("docs/how-to/clone-a-cloud-image.md", "guest migrate"))
            expect(page.locator("#state")).to_contain_text("Connected to hp2")
            page.keyboard.type("touch typed\n", delay=200)
            wait_until(lambda: ssh(one, "ls typed", check=False), "the typed command", BOOT)
        check_writer(one)
        assert (ssh(one, KEPT), ssh(one, TPM_BOOTS)) == (kept, "1")

        (name,) = re.findall(r"local:backup/[\w-]+", backed_up)
        code = example("docs/how-to/clone-a-cloud-image.md", "guest restore")
        follow(one, re.sub(r"local:backup/\S+", name, code))
        wait_booted(one, two)
        assert (ssh(one, KEPT), ssh(one, TPM_BOOTS)) == (kept, "2")
