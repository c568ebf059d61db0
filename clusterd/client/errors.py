"""Offers the error classes to programs that use the clients. The arbiter and the host's helpers raise them too."""

from clusterd.control.client_errors import *  # noqa: F403
