"""Serves the maintainer scripts of clusterd-compat 0.3.0, which may stay installed when clusterd is upgraded.

Without this module, its prerm would fail, and dpkg could not remove that package.
"""

from clusterd.admin.processes import replaced_units

__all__ = ["replaced_units"]
