"""Explains an arbiter's error codes to an administrator."""

from __future__ import annotations

from quorum.device.options import DeviceOptions
from quorum.device.types import ALGORITHM_NAMES
from quorum.device.wire import ErrorCode


def describe_refusal(code: int, options: DeviceOptions) -> str:
    """Return a clause that explains why the arbiter refused a message, and what to do."""
    known = {
        ErrorCode.UNSUPPORTED_ALGORITHM: f"it does not support the algorithm {ALGORITHM_NAMES[options.algorithm]} here",
        ErrorCode.TIE_BREAKER_DIFFERS: "another node of this cluster uses a different tie_breaker",
        ErrorCode.ALGORITHM_DIFFERS: "another node of this cluster uses a different algorithm",
        ErrorCode.DUPLICATE_NODE_ID: (
            "a node with this id is already connected; if this persists, another cluster has the same name"
        ),
    }
    for error, text in known.items():
        if code == error:
            return text
    name = next((error.name for error in ErrorCode if error == code), f"error {code}")
    return f"it refused a message: {name.lower().replace('_', ' ')}"
