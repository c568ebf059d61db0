"""Mutants of the mounted file system, which break the guarantees for programs on several mounts."""

from __future__ import annotations

from tests.mutants.mutant import Mutant

PROGRAMS = "test:clusterd/mount/test_many_programs.py"

MUTANTS: list[Mutant] = [
    Mutant(
        "closed-before-it-is-shown",
        "clusterd/mount/filesystem.py",
        "        if revision is None or self._daemon_absent:\n",
        "        if True:\n",
        "mounts",
        "close returns after the daemon's answer, although a reader on the same node still finds the old content.",
        harness=PROGRAMS,
        also=(
            (
                "clusterd/mount/filesystem.py",
                "        else:\n            self._waiting.append((token, revision, lambda",
                "        elif revision:\n            self._waiting.append((token, revision, lambda",
            ),
        ),
    ),
    Mutant(
        "reader-changes-its-version",
        "clusterd/mount/nodes.py",
        "        if not same or (is_read and node.file.data is not file.data and node.file.data != file.data):\n",
        "        if not same:\n",
        "mounts",
        "A changed file keeps its node while it is being read, so the reader gets pages of two versions.",
        harness=PROGRAMS,
    ),
    Mutant(
        "appended-at-the-end-it-knew",
        "clusterd/mount/write_buffers.py",
        '"offset": None, "data": bytes(self._appended)',
        '"offset": len(self.content) - len(self._appended), "data": bytes(self._appended)',
        "mounts",
        "Appended data is written at the end of the file when it was opened, over data appended by others since.",
        harness=PROGRAMS,
    ),
]
