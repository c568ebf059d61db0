"""A program that is connected to a service, without IPC."""

from __future__ import annotations

from clusterd.compat.service import Credentials


class FakeClient:
    """Records what a session sends."""

    def __init__(self, pid: int = 700, uid: int = 0, gid: int = 0, name: str = "program") -> None:
        self.credentials = Credentials(pid, uid, gid)
        self.name = name
        self.responses: list[bytes] = []
        self.events: list[bytes] = []
        self.flow_control = 0
        self.resumed = 0
        self.has_more_requests = False
        self.invalid: list[bytes] = []
        self.disconnected = ""

    def respond(self, message: bytes) -> None:
        self.responses.append(message)

    def send_event(self, message: bytes, payload: bytes | memoryview = b"") -> None:
        self.events.append(message + payload)

    def resume(self) -> None:
        self.resumed += 1

    def set_flow_control(self, mode: int) -> None:
        self.flow_control = mode

    def report_invalid(self, message: bytes) -> None:
        self.invalid.append(message)

    def disconnect(self, reason: str) -> None:
        self.disconnected = reason
