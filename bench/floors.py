"""Measures what this machine achieves without clusterd. No result of the suites can be better."""

from __future__ import annotations

import multiprocessing
import os
import socket
import tempfile
import time
from pathlib import Path

from cryptography.hazmat.primitives.ciphers.aead import AESGCM

_ROUND_TRIPS = 5000
_WARM_UP = 500
_SYNCS = 300
_MESSAGE = 64  # bytes
_WRITE = 1024  # bytes
_TRAIN, _TRAINS = 61_000, 2000  # bytes, and how many are sent


def udp_round_trip() -> list[int]:
    """Return the durations, in nanoseconds, of unencrypted 64-byte round trips to another process over loopback."""
    here = socket.socket(socket.AF_INET, socket.SOCK_DGRAM)
    there = socket.socket(socket.AF_INET, socket.SOCK_DGRAM)
    with here, there:
        here.bind(("127.0.0.1", 0))
        there.bind(("127.0.0.1", 0))
        here.settimeout(5.0)
        echo = multiprocessing.get_context("fork").Process(target=_echo, args=(there,), daemon=True)
        echo.start()
        try:
            address = there.getsockname()
            payload = bytes(_MESSAGE)
            samples = []
            for _ in range(_WARM_UP + _ROUND_TRIPS):
                start = time.monotonic_ns()
                here.sendto(payload, address)
                here.recv(2048)
                samples.append(time.monotonic_ns() - start)
        finally:
            echo.kill()
            echo.join()
    return samples[_WARM_UP:]


def _echo(sock: socket.socket) -> None:
    while True:
        data, source = sock.recvfrom(2048)
        sock.sendto(data, source)


def sealed_bytes_per_second() -> float:
    """Return the most bytes per second that three nodes could multicast if they shared this machine's processors.

    Counts only the work that no protocol can avoid: one encryption, and for each of two receivers the kernel's work on
    loopback and one decryption. Each call handles a whole train of datagrams, and all data stays in the caches.
    """
    cipher, nonce, frame = AESGCM(bytes(32)), bytes(12), bytes(_TRAIN)
    with socket.socket(socket.AF_INET, socket.SOCK_DGRAM) as sock:
        sock.bind(("127.0.0.1", 0))
        sock.connect(sock.getsockname())
        began = time.thread_time()
        for _ in range(_TRAINS):
            sealed = cipher.encrypt(nonce, frame, None)
            for _ in range(2):
                sock.send(sealed)
                cipher.decrypt(nonce, sock.recv(len(sealed)), None)
        return min(3, os.cpu_count() or 1) * _TRAINS * _TRAIN / (time.thread_time() - began)


def synced_write(directory: Path) -> list[int]:
    """Return the durations, in nanoseconds, of appending 1 kB to a file in `directory` and calling fdatasync."""
    samples = []
    payload = os.urandom(_WRITE)
    with tempfile.TemporaryFile(dir=directory, buffering=0) as file:
        for _ in range(_SYNCS):
            start = time.monotonic_ns()
            file.write(payload)
            os.fdatasync(file.fileno())
            samples.append(time.monotonic_ns() - start)
    return samples
