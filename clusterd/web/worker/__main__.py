"""Reads a worker request (an Order, see messages.py) from standard input and runs it."""

from clusterd.web.worker.job import run_order
from clusterd.web.worker.workflows import WORKFLOWS

if __name__ == "__main__":
    run_order(lambda job: WORKFLOWS[job.order.workflow](job))
