"""The default cmap map: the configuration, the state of the node, and the keys that programs have set.

Programs may set keys that clusterd does not own. Such keys exist only on this node, and only until clusterd restarts.
"""

from __future__ import annotations

from collections.abc import Callable

from clusterd.compat.corosync.cmap.keys import Keys, Tracker, is_valid_name
from clusterd.compat.corosync.cmap.permissions import CANCEL_WAIT, is_configured, is_read_only
from clusterd.compat.corosync.cmap.values import Value, as_integer, number, u8
from clusterd.compat.ipc.messages import CsError
from transport.core import Log

MAX_SIZE = 16 << 20
"""Maximum number of bytes in all keys and values."""


class Settings:
    """The default cmap map, which contains the configuration, the node's state and the keys set by programs.

    cancel_wait: called when a program sets `quorum.cancel_wait_for_all`. It stops the wait for the missing nodes.
    """

    def __init__(self, cancel_wait: Callable[[], None], log: Log) -> None:
        self.keys = Keys()
        self._cancel_wait = cancel_wait
        self._log = log
        self._reported: set[tuple[str, str]] = set()  # program and key of the refusals in the log

    def refresh(self) -> None:
        """Do nothing: the keys are always current."""

    def set(self, key: str, value: Value, program: str) -> CsError:
        if is_read_only(key):
            return self._refuse(key, program)
        if self.keys.size + len(key) + len(value.data) > MAX_SIZE:
            return CsError.NO_MEMORY
        self.keys.set(key, value)
        if key == CANCEL_WAIT and value == u8(1):
            self._cancel_wait()
            self.keys.set(key, u8(0))
        return CsError.OK

    def delete(self, key: str, program: str) -> CsError:
        if is_read_only(key):
            return self._refuse(key, program)
        if self.keys.get(key) is None:
            return CsError.NOT_EXIST
        self.keys.delete(key)
        return CsError.OK

    def adjust(self, key: str, step: int, program: str) -> CsError:
        if is_read_only(key):
            return self._refuse(key, program)
        old = self.keys.get(key)
        if old is None:
            return CsError.NOT_EXIST
        present = as_integer(old)
        if present is None:
            return CsError.INVALID_PARAM
        return self.set(key, number(old.kind, present + step), program)

    def track(self, tracker: Tracker) -> CsError:
        self.keys.track(tracker)
        return CsError.OK

    def _refuse(self, key: str, program: str) -> CsError:
        """Refuse to change a read-only key.

        If the key comes from corosync.conf, log a hint on how to change it, once per program and key.
        """
        if (
            is_configured(key)
            and is_valid_name(key)
            and (program, key) not in self._reported
            and len(self._reported) < 1000
        ):
            self._reported.add((program, key))
            hint = f"run `clusterctl config set {key} VALUE`" if key.count(".") == 1 else "change corosync.conf"
            why = "because the configuration is the same on all nodes"
            self._log.warning(f"cmap: refused a change of {key} by {program}, {why}: {hint}")
        return CsError.ACCESS
