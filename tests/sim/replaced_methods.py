"""Replaces methods of individual objects, interpreted or compiled, so that the product needs no hooks for the
simulator."""

from __future__ import annotations

from collections.abc import Callable
from typing import Any

from compile.rewrite import TAP


def replace_method(part: object, name: str, replacement: Callable[..., Any]) -> Callable[..., Any]:
    """Replace a method of `part` and return the previous one.

    A compiled object calls its method through an attribute (`compile.rewrite`), which exists only for the methods
    listed in TAPPED (tests/sim/compiling/build.py).
    """
    attribute = TAP + name if hasattr(part, TAP + name) else name
    previous: Callable[..., Any] = getattr(part, attribute)
    setattr(part, attribute, replacement)
    return previous
