"""Reads a worker request (an Order, see messages.py) from standard input and runs it."""

import json
import os
import sys

from clusterd.web.worker.job import Job
from clusterd.web.worker.messages import Order
from clusterd.web.worker.workflows import run_workflow

if __name__ == "__main__":
    os._exit(Job(Order(**json.loads(sys.stdin.readline()))).run(run_workflow))  # do not wait for threads that hang
