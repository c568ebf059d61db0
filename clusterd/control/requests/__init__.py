"""Declares the operations of the local socket, each as a pydantic model of its request with strict validation.

A request class declares the operation's name, permission, result, timeout, HTTP route and audit log text.
clusterd/server/handlers/operations.py names its handler. docs/internals/wire-protocol.md lists the operations.
"""

from clusterd.control.requests import cluster, files, groups, joining, logins, network, node, tasks, values
from clusterd.control.requests.base import DECLARED as OPERATIONS

__all__ = ["OPERATIONS", "cluster", "files", "groups", "joining", "logins", "network", "node", "tasks", "values"]
