"""Decides which node may run or recover a guest, and which node must stop it.

The fencer, clusterd-guests and the simulator drive this core.

Times are seconds on the caller's CLOCK_BOOTTIME, which includes suspend. No two nodes compare their clocks.
"""
