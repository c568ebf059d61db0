"""Contains the daemon, its commands and its services."""

from typing import Literal

__version__ = "0.5.0.dev0"


def build() -> Literal["compiled", "interpreted"]:
    """Return `compiled` if this process uses the compiled cores (packaging/compile/), otherwise `interpreted`.

    If the cores have not been imported yet, they are located without being imported.
    """
    from importlib.util import find_spec

    spec = find_spec("transport.endpoint")
    return "interpreted" if spec is None or spec.origin is None or spec.origin.endswith(".py") else "compiled"
