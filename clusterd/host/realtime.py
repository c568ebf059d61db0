"""Requests real-time scheduling and locked memory, and configures the garbage collector.

If a daemon has to wait too long for a CPU or a swapped-out page, its peers exclude it. If the kernel refuses one of
these requests, the reason is logged and the daemon continues without it.
"""

from __future__ import annotations

import contextlib
import ctypes
import gc
import os
import resource
import threading

from transport.core import Log

# ONFAULT locks the pages of a thread's 8 MiB stack only when they are used.
_MCL_CURRENT, _MCL_FUTURE, _MCL_ONFAULT = 1, 2, 4
RR_PRIORITY = 50
"""A priority above other real-time programs, but below the kernel's watchdog and migration threads (99)."""
CAP_IPC_LOCK = 14
_NEVER = 2**31 - 1  # the highest threshold of the garbage collector
_WORKING_SET = 512 << 20  # bytes


def schedule_realtime(log: Log) -> bool:
    """Request real-time scheduling (SCHED_RR) for the event loop's thread and its helper threads.

    Call this on the loop's thread. Return True if the kernel permits real-time scheduling.

    The helpers get a slightly lower priority than the loop, and threads that they start inherit it. At normal priority,
    a helper can hold the GIL while it waits for a CPU, which has blocked the loop for up to 35 ms. At the loop's own
    priority, a helper could block the loop for 100 ms.
    """
    me = threading.get_native_id()
    helpers = [ident for thread in threading.enumerate() if (ident := thread.native_id) is not None and ident != me]
    try:
        os.sched_setscheduler(0, os.SCHED_RR | os.SCHED_RESET_ON_FORK, os.sched_param(RR_PRIORITY))
        for helper in helpers:
            with contextlib.suppress(ProcessLookupError):  # the thread has ended
                os.sched_setscheduler(helper, os.SCHED_RR, os.sched_param(RR_PRIORITY - 1))
    except OSError as error:
        log.info(
            f"real-time scheduling not permitted ({error.strerror}): other programs may delay clusterd; grant "
            "CAP_SYS_NICE or set LimitRTPRIO"
        )
        return False
    log.debug(f"scheduled as SCHED_RR, priority {RR_PRIORITY}")
    return True


def lock_memory(log: Log) -> bool:
    """Lock the memory of this process, unless a limit could make a later allocation fail. Return True if it is locked.

    With MCL_FUTURE, every allocation beyond RLIMIT_MEMLOCK fails (mlockall(2), NOTES). Memory is therefore locked only
    if no limit applies, or if the limit is far above what the daemon can use.
    """
    soft, hard = resource.getrlimit(resource.RLIMIT_MEMLOCK)
    privileged = CAP_IPC_LOCK in _capabilities("CapEff")  # the limit does not apply
    if not privileged:
        if hard == resource.RLIM_INFINITY or hard >= 8 * _WORKING_SET:
            resource.setrlimit(resource.RLIMIT_MEMLOCK, (hard, hard))
        else:
            log.info(
                f"memory not locked: the limit of {soft >> 10} KiB is too low; grant CAP_IPC_LOCK or set "
                "LimitMEMLOCK=infinity"
            )
            return False
    libc = ctypes.CDLL(None, use_errno=True)
    if libc.mlockall(_MCL_CURRENT | _MCL_FUTURE | _MCL_ONFAULT) != 0:
        log.info(f"memory not locked: {os.strerror(ctypes.get_errno())}")
        return False
    for start, end in _find_ring_code():  # including what has not run yet, such as the handling of a lost token
        libc.mlock(ctypes.c_void_p(start), ctypes.c_size_t(end - start))
    log.debug("memory locked")
    return True


def _find_ring_code() -> list[tuple[int, int]]:
    """Return the address ranges that hold the machine code of the interpreter and of the compiled cores."""
    interpreter = ctypes.addressof(ctypes.c_char.in_dll(ctypes.pythonapi, "PyEval_EvalCode"))
    found = []
    with open("/proc/self/maps", "rb") as maps:  # noqa: PTH123
        for line in maps:
            addresses, rights = line.split()[:2]
            start, end = (int(address, 16) for address in addresses.split(b"-"))
            if rights == b"r-xp" and (start <= interpreter < end or b"__mypyc" in line):
                found.append((start, end))
    return found


def _capabilities(kind: str) -> set[int]:
    """Return one of this thread's capability sets.

    kind: the name of the set, as listed in proc_pid_status(5).
    """
    with open("/proc/thread-self/status", encoding="ascii") as status:  # noqa: PTH123
        mask = next((int(line.split()[1], 16) for line in status if line.startswith(kind)), 0)
    return {number for number in range(mask.bit_length()) if mask >> number & 1}


def freeze_garbage() -> None:
    """Exclude all existing objects from garbage collection. Called once, after startup.

    A full collection of a large heap blocks the loop for tens of milliseconds. Objects created at startup need no
    collection, because they live as long as the process. Most later objects are freed by reference counting.
    """
    gc.collect()
    gc.freeze()
    # Collections are planned (garbage_plan.py). Python starts one itself only if many objects are created at once.
    gc.set_threshold(5_000, 2, _NEVER)


def freeze_new_tree() -> None:
    """Exclude a newly received tree from garbage collection.

    The tree consists of hundreds of thousands of objects without reference cycles.
    """
    gc.freeze()
