"""Tracks the paths of temporary files that could not be saved (drafts.py), so that later calls report the loss.

The store may still have a file at such a path: an incomplete version, or another node's file. Renaming that file must
fail, because it could overwrite a good file.
"""

from __future__ import annotations

import errno

from clusterd.mount.write_buffers import Part

MAX_LOST = 4096
"""The maximum number of names. The oldest is dropped first."""


class LostDrafts:
    """The paths of lost drafts. A path stays in the set until a program on this node removes or recreates the file."""

    def __init__(self) -> None:
        self._paths: dict[str, int] = {}  # path -> the error number for fsync of its directory, or 0 once reported

    def __contains__(self, path: str) -> bool:
        return path in self._paths

    def add(self, path: str, problem: int) -> None:
        self._paths[path] = problem
        if len(self._paths) > MAX_LOST:
            del self._paths[next(iter(self._paths))]

    def discard(self, path: str) -> None:
        self._paths.pop(path, None)

    def on_changed(self, part: Part) -> None:
        """Update the set of paths after the store has applied a change from this node."""
        path, op = part["path"], part["op"]
        if op == "mv":
            self.discard(part["to"])
            for at in [at for at in self._paths if at.startswith(f"{path}/")]:
                self._paths[part["to"] + at[len(path) :]] = self._paths.pop(at)
        elif op in ("rm", "mkdir") or (op == "put" and not part.get("revision")):
            self.discard(path)

    def report(self, directory: str) -> int:
        """Return an error number if a temporary file in this directory was lost, else 0. Each loss is reported once."""
        new = {at: problem for at, problem in self._paths.items() if problem and at.rpartition("/")[0] == directory}
        self._paths.update(dict.fromkeys(new, 0))
        return errno.ETIMEDOUT if errno.ETIMEDOUT in new.values() else next(iter(new.values()), 0)
