"""Decides who may run, take over or must stop a guest. The guard, clusterd-guests and the simulator drive this core.

Times are seconds on the caller's CLOCK_BOOTTIME, which includes suspend. No two nodes compare their clocks.
"""
