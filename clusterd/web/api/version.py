"""Defines the path below which this version of the API is served."""

from clusterd.control.codes import CONTRACT

BASE = f"/api/v{CONTRACT}"
