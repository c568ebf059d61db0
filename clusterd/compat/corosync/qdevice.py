"""Counts the vote of an external corosync-qdevice. The vote affects only programs written for corosync.

Normally, clusterd connects to the arbiter itself and refuses corosync-qdevice. However, if corosync.conf has a quorum
device without `net.host`, corosync-qdevice can register here. It then repeats its vote every few seconds.

A vote is valid for one ring and expires after `quorum.device.timeout`. clusterd cannot know when the arbiter last
answered corosync-qdevice, so the vote may still count after the arbiter has withdrawn it. For that reason, the vote
never extends the quorum lease and never makes the store writable.
"""

from __future__ import annotations

from typing import TYPE_CHECKING

from clusterd.compat.ipc.messages import CsError
from quorum.messages import MAX_NAME
from transport.errors import QueueFull, Refused
from transport.ids import NO_RING
from transport.token_bucket import TokenBucket

if TYPE_CHECKING:
    from clusterd.compat.programs import CompatServices

CHANGES_PER_SECOND, MAX_CHANGES = 5, 50
"""The votes that are accepted on average, and at once. Each may cause a message to all members."""


class ExternalDevice:
    """The quorum device that an external program, such as corosync-qdevice, has registered.

    name: the device's name, or "" if no device is registered.
    """

    def __init__(self, programs: CompatServices) -> None:
        self._programs = programs
        self._node = programs.node
        self.name = ""
        self._changes = TokenBucket(CHANGES_PER_SECOND, MAX_CHANGES, 0.0)

    def register(self, name: str) -> CsError:
        if refusal := self._refusal():
            self._programs.log.warning(f"compat: refused the quorum device {name}: {refusal}")
            return CsError.ACCESS
        if self.name:
            return CsError.OK if name == self.name else CsError.EXIST
        if not 0 < len(name.encode()) < MAX_NAME:
            return CsError.INVALID_PARAM
        if (error := self._report(name, alive=False)) is CsError.OK:
            self.name = name
        return error

    def unregister(self, name: str) -> CsError:
        if (error := self._check_name(name)) is not CsError.OK:
            return error
        if (error := self._report(name, registered=False, alive=False)) is CsError.OK:
            self.name = ""
        return error

    def poll(self, name: str, cast: bool, ring: tuple[int, int]) -> CsError:
        """Record the quorum device's vote, which stays valid until it times out.

        ring: the ring that the vote is for, as (representative, sequence number).
        """
        if (error := self._check_name(name)) is not CsError.OK:
            return error
        configuration = self._node.configuration
        if configuration is None or ring != (configuration.ring_id.rep, configuration.ring_id.seq):
            return CsError.MESSAGE_ERROR
        return self._report(name, cast=cast)

    def allow_master_wins(self, name: str, allow: bool) -> CsError:
        """Refuse to enable `master_wins`, because it would let the device's vote outweigh a majority of the nodes."""
        if (error := self._check_name(name)) is not CsError.OK:
            return error
        if allow:
            self._programs.log.warning(f"compat: refused master_wins for the quorum device {name}: it is not supported")
        return CsError.ACCESS if allow else CsError.OK

    def _refusal(self) -> str:
        """Return the reason for refusing an external quorum device, or "" if such a device is allowed."""
        config = self._node.active_config.config
        if config.device is not None:
            return f"clusterd itself is connected to the arbiter {config.device.host}: disable corosync-qdevice"
        return "" if config.quorum.device else "corosync.conf has no quorum.device section"

    def _check_name(self, name: str) -> CsError:
        if self._refusal():  # the configuration has changed since the program registered
            self.name = ""
        if not self.name:
            return CsError.NOT_EXIST
        return CsError.OK if name == self.name else CsError.INVALID_PARAM

    def _report(self, name: str, registered: bool = True, alive: bool = True, cast: bool = False) -> CsError:
        """Pass the state of the device to the node."""

        def report(now: float) -> None:
            if not self._changes.take(now):
                raise QueueFull("it changes too often")
            ring = self._node.configuration.ring_id if alive and self._node.configuration is not None else NO_RING
            self._node.votequorum.set_device(
                registered=registered, alive=alive, cast=cast, name=name, ring_id=ring, now=now, external=True
            )

        try:
            self._programs.handlers.call_core(self._node.on_device_input, report)
        except QueueFull:
            return CsError.TRY_AGAIN
        except Refused as error:
            self._programs.log.warning(f"compat: refused the quorum device {name}: {error}")
            return CsError.EXIST
        return CsError.OK
