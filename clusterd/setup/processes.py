"""Provides `replaced_units` to the maintainer scripts of clusterd-compat 0.3.0.

That package may stay installed when clusterd is upgraded. Without this module, the package's prerm script would fail,
and dpkg could not remove the package.
"""

from clusterd.admin.processes import replaced_units

__all__ = ["replaced_units"]
