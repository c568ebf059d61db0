"""The author of a change, as the cluster log records it."""

from __future__ import annotations

import os
import shlex
import subprocess
import sys
from pathlib import Path

ROOT = Path(__file__).parents[3]


def test_the_login_address_is_known_behind_sudo():
    """The address of an SSH login is read from a parent process, because sudo removes it from the environment."""
    code = "from clusterd.auth import audit; print(audit.current_user())"
    inner = shlex.join(["env", "-u", "SSH_CONNECTION", "SUDO_USER=anna", sys.executable, "-c", code])
    environment = {**os.environ, "SSH_CONNECTION": "192.0.2.7 50000 192.0.2.1 22"}
    shell = ["sh", "-c", f"{inner}; exit $?"]  # the shell remains the parent, as sudo does
    done = subprocess.run(shell, env=environment, capture_output=True, text=True, check=True, cwd=ROOT)
    assert done.stdout == "('anna', '192.0.2.7')\n"
