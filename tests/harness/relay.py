"""Delays the packets between sites, as root.

Each site has a bridge of its own, so packets within a site stay in the kernel. A tap device connects each bridge to the
relay, a process that runs this module. It sees only Ethernet frames, so it treats UDP and TCP alike.
"""

from __future__ import annotations

import fcntl
import os
import select
import struct
import subprocess
import sys
import time
from collections import deque
from collections.abc import Mapping
from contextlib import ExitStack

from tests.harness import networks
from tests.harness.processes import ROOT

TUN = "/dev/net/tun"
_TUNSETIFF, _TAP_WITHOUT_HEADER = 0x400454CA, 0x1002
_ORDER = struct.Struct("dd")  # the delay of one way, and the length of a stall that begins now


class Relay:
    """Connects sites that are all the same distance apart.

    sites: an interface of the current network namespace -> the name of its site.
    """

    def __init__(self, sites: Mapping[str, str], round_trip: float) -> None:
        self._one_way = round_trip / 2
        self._sites = sorted(set(sites.values()))
        with ExitStack() as opened:
            taps, lines = [], []
            for site in self._sites:
                taps.append(tap := os.open(TUN, os.O_RDWR))
                opened.callback(os.close, tap)
                fcntl.ioctl(tap, _TUNSETIFF, struct.pack("16sH22x", f"tap{site}".encode(), _TAP_WITHOUT_HEADER))
                lines += [f"link add site{site} up type bridge", f"link set tap{site} master site{site} up"]
            lines += [f"link set {interface} master site{site}" for interface, site in sites.items()]
            networks.run(["ip", "-batch", "-"], "\n".join(lines) + "\n")
            command = [sys.executable, "-m", __name__, *map(str, taps)]
            self._process = subprocess.Popen(
                command, bufsize=0, stdin=-1, stdout=-1, pass_fds=taps, cwd=ROOT, start_new_session=True
            )
        self.stall(0.0)

    def stall(self, seconds: float) -> None:
        """Hold back all packets between the sites for this long. None is lost. Return when the stall has begun."""
        assert self._process.stdin is not None and self._process.stdout is not None
        self._process.stdin.write(_ORDER.pack(self._one_way, seconds))
        self._process.stdout.read(1)

    def close(self) -> None:
        with self._process:
            self._process.kill()
        networks.run(["ip", "-batch", "-"], "".join(f"link delete site{site}\n" for site in self._sites))


def relay(taps: list[int]) -> None:
    """Forward frames between the taps like a switch, in order and delayed. Return when standard input ends."""
    behind: dict[bytes, int] = {}  # Ethernet address -> tap
    waiting: deque[tuple[float, int, bytes]] = deque()
    one_way = stalled_until = 0.0
    while True:
        timeout = max(0.0, max(waiting[0][0], stalled_until) - time.monotonic()) if waiting else None
        ready, now = select.select([0, *taps], [], [], timeout)[0], time.monotonic()
        for source in ready:
            if source:
                frame = os.read(source, 65536)
                behind[frame[6:12]] = source
                targets = [behind[frame[:6]]] if frame[:6] in behind else taps
                waiting.extend((now + one_way, target, frame) for target in targets if target != source)
            elif order := os.read(0, _ORDER.size):
                one_way, stall = _ORDER.unpack(order)
                stalled_until = now + stall
                os.write(1, b".")
            else:
                return
        while waiting and max(waiting[0][0], stalled_until) <= now:
            os.write(*waiting.popleft()[1:])


if __name__ == "__main__":
    relay([int(word) for word in sys.argv[1:]])
