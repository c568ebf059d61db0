"""Runs real daemons under load and faults: python -m tests.torture [--minutes M] [--seed HEX] [--nodes N] [--wired]

It starts a cluster of its own and runs rounds. In each, clients write, compare and set, rename, remove, upload, read
and watch through all nodes. Meanwhile nodes are killed, stopped and shut down, links are cut and degraded, disks are
filled, cluster keys are rotated and configurations are reloaded. All nodes are queried for their verdict and state.
After each round everything is repaired, and the simulator's checkers examine the history (docs/internals/simulator.md,
"Real processes").

As root, each node has a network namespace, nft rules and a small disk of its own. For an ordinary user, nodes are on
loopback with fewer faults; with --wired this is an error (exit code 2). The seed determines the faults and their times,
not the interleaving of processes, so a run is not reproduced exactly.

Progress is printed every ten seconds. A broken promise ends the run with exit code 1 and keeps all files in one
directory, whose path is printed; otherwise no files are left. Ctrl-C ends it within a few seconds with exit code 130.
"""

from __future__ import annotations

import argparse
import os
import shutil
import signal
import sys
import tempfile
import threading
import time
import traceback
from pathlib import Path

from tests.sim.history import Violation
from tests.torture import namespaces, report
from tests.torture.checks import unused_checks
from tests.torture.clock import clock
from tests.torture.faults import Broken
from tests.torture.run import CHECKING, Torture

SETTINGS = ["system.sched_rr=no"]
LINKS = 2
LEAST = 5.0  # seconds of faults; a shorter round is not started
LINE_EVERY = 10.0


def print_progress(torture: Torture, minutes: float, enough: threading.Event) -> None:
    while not enough.wait(LINE_EVERY):
        print(report.progress_line(torture, minutes), flush=True)


def run_rounds(torture: Torture, minutes: float) -> None:
    """Run rounds until the time is up. Raises Broken, Violation."""
    end = torture.started_at + 60 * minutes
    torture.start()
    while not torture.rounds or clock() < end - CHECKING - LEAST:
        torture.run_round(end - CHECKING)


def main() -> int:
    parser = argparse.ArgumentParser(prog="python -m tests.torture", description=__doc__.splitlines()[0])
    parser.add_argument("--minutes", type=float, default=10.0, help="duration in minutes (default: 10)")
    parser.add_argument(
        "--seed", type=lambda text: int(text, 16), help="seed of the faults in hexadecimal (default: from the time)"
    )
    parser.add_argument(
        "--nodes", type=int, default=5, choices=range(2, 10), metavar="N", help="number of nodes, 2 to 9 (default: 5)"
    )
    parser.add_argument("--wired", action="store_true", help="fail if nodes cannot have networks of their own")
    options = parser.parse_args()
    reason = namespaces.why_no_namespaces()
    if options.wired and reason:
        print(f"nodes cannot have networks of their own: {reason}", file=sys.stderr)
        return 2
    seed: int = options.seed if options.seed is not None else int(time.time()) & 0xFFFFFF
    signal.signal(signal.SIGTERM, signal.default_int_handler)  # clean up, as after Ctrl-C
    directory = Path(tempfile.mkdtemp(prefix=f"{namespaces.PREFIX}-{os.getpid()}-{seed:06x}-", dir="/var/tmp"))
    failed = True
    where = torture = None
    status = 1
    enough = threading.Event()
    try:
        where = namespaces.create_testbed(directory, options.nodes, LINKS, SETTINGS, reason)
        print(f"seed {seed:06x}: {options.nodes} nodes for {options.minutes:g} minutes; {where.kind}", flush=True)
        torture = Torture(where, seed)
        threading.Thread(target=print_progress, args=(torture, options.minutes, enough), daemon=True).start()
        run_rounds(torture, options.minutes)
        if missing := unused_checks(torture.checker.counts, 60 * options.minutes):
            raise Broken(f"never checked: {'; '.join(missing)}")
        failed, status = False, 0
        verdict = f"no broken promise in {(clock() - torture.started_at) / 60:.1f} minutes"
    except KeyboardInterrupt:
        failed, status = False, 130
        verdict = "stopped"
    except (Broken, Violation) as broken:
        verdict = f"FAILED: {broken}"
    except Exception:
        verdict = "FAILED: internal error of the test"
        traceback.print_exc()
    finally:
        signal.signal(signal.SIGINT, signal.SIG_IGN)  # cleaning up takes a moment and must not be interrupted
        signal.signal(signal.SIGTERM, signal.SIG_IGN)
        enough.set()
        if torture is not None:
            torture.stop()
        if where is not None:
            where.close(keep_state=failed)
    if torture is not None:
        print(report.table(torture))
    print(verdict)
    if failed:
        again = f"python -m tests.torture --minutes {options.minutes:g} --seed {seed:x} --nodes {options.nodes}"
        print(f"logs, stores, configurations, faults and history are in {directory}\nrepeat with: {again}")
    else:
        shutil.rmtree(directory, ignore_errors=True)
    return status


if __name__ == "__main__":
    sys.exit(main())
