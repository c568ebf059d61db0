"""Re-exports the error classes for programs that use the clients. The arbiter and host helpers raise them too."""

from clusterd.control.client_errors import *  # noqa: F403
