"""`--awake` asks the kernel for wake-ups without delay, or explains why it cannot."""

from __future__ import annotations

from pathlib import Path

import pytest

from bench.awake import processors_awake
from bench.place import Unusable


def test_the_limit_is_set_before_the_block(tmp_path: Path) -> None:
    limit = tmp_path / "limit"
    limit.write_bytes(b"\xff" * 4)
    with processors_awake(limit):
        assert limit.read_bytes() == bytes(4)


def test_a_missing_device_is_not_created(tmp_path: Path) -> None:
    with pytest.raises(Unusable, match="run it as root"), processors_awake(tmp_path / "limit"):
        pass
    assert not list(tmp_path.iterdir())
