"""Runs the order on standard input (messages.py)."""

from clusterd.web.worker.job import run_order
from clusterd.web.worker.workflows import WORKFLOWS

if __name__ == "__main__":
    run_order(lambda job: WORKFLOWS[job.order.workflow](job))
