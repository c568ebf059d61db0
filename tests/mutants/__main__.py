"""Tests that the checkers find bugs: python -m tests.mutants [NAME...] [--known | --control | --all-seeds] [--refresh]

A mutant is a small change to the product that breaks a promise. Each mutant (or each named one) runs over its range of
seeds until one detects it. That seed then runs without the mutant, and must pass.

--known:     run the seed that is known to detect the mutant first, and the range only if it does not.
--control:   run only these seeds, without mutants. All must pass.
--all-seeds: continue to the end of the range.
--refresh:   write the seeds found to tests/mutants/known.txt.

The exit code is 0 only if every mutant is detected.
"""

from __future__ import annotations

import argparse
import sys
import time

from tests.mutants import runs


def main(arguments: list[str] | None = None) -> int:
    parser = argparse.ArgumentParser(prog="python -m tests.mutants", description=__doc__.splitlines()[0])
    parser.add_argument("names", nargs="*", metavar="NAME", help="names of mutants (default: all)")
    parser.add_argument("--known", action="store_true", help="first run the seed known to detect each mutant")
    parser.add_argument("--control", action="store_true", help="run the known seeds without mutants; all must pass")
    parser.add_argument("--all-seeds", action="store_true", help="run the whole range of seeds for each mutant")
    parser.add_argument("--refresh", action="store_true", help="write the seeds found to known.txt")
    parser.add_argument("--list", action="store_true", help="print a table of all mutants and exit")
    parser.add_argument("--text", action="store_true", help="print the violation that was found")
    parser.add_argument("--no-controls", action="store_true", help="do not repeat the seeds found without mutants")
    options = parser.parse_args(arguments)
    every = runs.mutants()
    unknown = sorted(set(options.names) - {mutant.name for mutant in every})
    if unknown:
        parser.error(f"unknown mutants: {', '.join(unknown)}")
    chosen = [mutant for mutant in every if not options.names or mutant.name in options.names]
    if options.list:
        for mutant in chosen:
            print(runs.row(mutant))
        return 0
    started = time.monotonic()
    if options.control:
        broken = [(name, text) for name, text in runs.controls_of(chosen) if text]
        for name, text in broken:
            print(f"{name:40}FAILED without the mutant: {text.splitlines()[0][:200]}", flush=True)
        seconds = time.monotonic() - started
        print(f"controls: {len(chosen) - len(broken)} of {len(chosen)} pass without mutants, {seconds:.0f} s")
        return 1 if broken else 0
    outcomes: list[runs.Outcome] = []
    for outcome in runs.run_all(
        chosen, options.known, options.all_seeds, controls=not options.known and not options.no_controls
    ):
        outcomes.append(outcome)
        if options.refresh:
            runs.write_known([outcome])
        print(outcome, flush=True)
        if options.text and outcome.text:
            print(f"    {outcome.text.splitlines()[0][:200]}", flush=True)
    caught = sum(outcome.ok for outcome in outcomes)
    bad = [outcome.name for outcome in outcomes if not outcome.ok]
    tried = sum(outcome.tried for outcome in outcomes)
    print(f"mutants: {caught} of {len(outcomes)} detected, {tried} seeds in {time.monotonic() - started:.0f} s", end="")
    print(f"; not detected: {', '.join(bad)}" if bad else "")
    return 1 if bad else 0


if __name__ == "__main__":
    sys.exit(main())
