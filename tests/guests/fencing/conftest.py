"""Provides three nodes in this process."""

from tests.guests.service.rack import rack

__all__ = ["rack"]
