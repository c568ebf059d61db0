"""Measurements of a fake network. It records the requests, and a test can set the answers."""

from __future__ import annotations

from typing import Any


def row(name: str = "n2", link: int = 0, **changed: Any) -> dict[str, Any]:
    """Return a good path, with the given changes."""
    return {
        "name": name,
        "link": link,
        "local": f"10.0.{link}.1:{5405 + link}",
        "remote": f"10.0.{link}.{name[-1]}:{5405 + link}",
        "state": "measured",
        "reason": None,
        "sent": 50,
        "answered": 50,
        "latency_s": 0.0002,
        "latency_max_s": 0.0004,
        "jitter_s": 0.00001,
        "loss_there": 0.0,
        "loss_back": 0.0,
        "mtu_there": 1500,
        "mtu_back": 1500,
        "mtu_wanted": 1500,
        "trains_there": None,
        "trains_back": None,
        **changed,
    }


class FakeNetwork:
    def __init__(self) -> None:
        self.rows = [row("n2", 0), row("n2", 1), row("n3", 0), row("n3", 1)]
        self.heard: list[Any] = [{"link": 0, "remote": "10.0.0.9:5405", "heard": 50, "loss": 0.0}]
        self.asked: list[Any] = []

    def ports(self) -> dict[int, tuple[str, int]]:
        return {0: ("10.0.0.1", 5405), 1: ("10.0.1.1", 5406)}

    async def measure_nodes(self, seconds: float) -> Any:
        self.asked.append(seconds)
        return self.rows

    async def measure_hosts(self, targets: Any, secret: bytes, seconds: float) -> Any:
        self.asked.append((targets, secret, seconds))
        return [row(target["name"], target["link"]) for target in targets]

    async def listen(self, secret: bytes, seconds: float, once: bool) -> Any:
        self.asked.append((secret, seconds, once))
        return self.heard
