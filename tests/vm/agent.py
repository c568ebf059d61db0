"""Runs commands in an emulated machine. They and their results pass through its second serial port."""

from __future__ import annotations

import json
import os
import socket
import subprocess
from pathlib import Path

from tests.harness.waiting import wait_until

TIMEOUT = 300
"""Seconds for a boot or a command. The emulated processor is slow."""
_AGENT = """
import json, os, subprocess, tty
port = os.open("/dev/ttyS1", os.O_RDWR | os.O_NOCTTY)
tty.setraw(port)
print("accepting commands", flush=True)
for line in open(port):
    done = subprocess.run(json.loads(line), shell=True, text=True, stdout=subprocess.PIPE, stderr=subprocess.STDOUT)
    os.write(port, json.dumps([done.returncode, done.stdout]).encode() + b"\\n")
"""
_AGENT_UNIT = """
[Service]
ExecStart=/usr/bin/python3 /usr/local/agent.py
StandardOutput=journal+console
[Install]
WantedBy=multi-user.target
"""


def install_agent(root: Path) -> None:
    """Make the system whose files are in `root` accept commands after its boot."""
    (root / "usr/local/agent.py").write_text(_AGENT)
    (root / "etc/systemd/system/agent.service").write_text(_AGENT_UNIT)
    subprocess.run(["systemctl", "--quiet", "--root", root, "enable", "agent"], check=True)


class EmulatedMachine:
    """A virtual machine that has the agent.

    place: the directory with its kernel and disks. It also gets the output of the console, in NAME.log.
    """

    def __init__(self, name: str, place: Path) -> None:
        self.name = name
        self.place = place
        self.process: subprocess.Popen[bytes] | None = None

    def boot(self, hardware: str, kernel_options: str) -> None:
        """Start the machine, and wait for its agent. When it resets itself, `process` ends.

        hardware: QEMU's options for the processors, memory, disks and network.
        """
        console = self.place / f"{self.name}.log"
        console.write_text("")

        # With a thread for each processor, QEMU 7.2 sometimes hangs while the kernel patches its own code at boot.
        line = f"""qemu-system-x86_64 -accel tcg,thread=single -nodefaults -display none -no-reboot -kernel vmlinuz
            -serial file:{console.name} -serial unix:{self.name}.commands,server=on,wait=off {hardware}"""
        options = f"{kernel_options} systemd.hostname={self.name}"
        self.process = subprocess.Popen([*line.split(), "-append", options], cwd=self.place)
        wait_until(lambda: b"accepting commands" in console.read_bytes(), timeout=TIMEOUT)

    def power_off(self) -> None:
        """Kill the machine. Its disks keep what it has written."""
        if self.process is not None:
            self.process.kill()
            self.process.wait()

    def attempt(self, line: str) -> tuple[int, str]:
        """Run a command line, and return its exit status and output."""
        with socket.socket(socket.AF_UNIX) as port:
            port.settimeout(TIMEOUT)
            port.connect(os.fspath(self.place / f"{self.name}.commands"))
            port.sendall(json.dumps(line).encode() + b"\n")
            status, output = json.loads(port.makefile().readline())
        return status, output

    def run(self, line: str) -> str:
        """Run a command line that must succeed. Print and return its output."""
        status, output = self.attempt(line)
        print(f"{self.name}# {line}\n{output}", end="", flush=True)
        assert status == 0, f"{self.name}: exit status {status}: {line}"
        return output

    def wait_for(self, line: str) -> None:
        """Repeat a command line until it succeeds."""
        wait_until(lambda: self.attempt(f"sleep 1; {line}")[0] == 0, timeout=TIMEOUT)
        self.run(line)
