"""Recognizes temporary files, which programs create only to rename them over another file.

At first, such a file exists only on this node (drafts.py), so O_EXCL is not enforced across the cluster. That is safe
only if the program has chosen a unique name. The usual names of lock files, such as `NAME.lock`, `NAME.new` or
`NAME.tmp`, never count as temporary. However, a fixed name such as `.job.onHold` can be mistaken for a random one
(docs/reference/cluster-file-system.md, "Temporary files"). A temporary file that is not recognized is merely slower
to write.
"""

from __future__ import annotations

import os
import re
from collections.abc import Callable

_WITH_PROCESS = re.compile(r".+\.(?:tmp\.([0-9]+)|([0-9]+)\.tmp)")
_TEMPLATE = re.compile(
    r"""sed([A-Za-z0-9]{6})                        # sed -i
      | \..+\.([A-Za-z0-9]{6})                     # rsync
      | (?:.+\.)?tmp\.([A-Za-z0-9]{6,10})          # mktemp
      | tmp([a-z0-9_]{8})                          # Python's tempfile
    """,
    re.VERBOSE,
)
_RUN = re.compile(r"[a-z]+|[A-Z]+|[0-9]+")
_RANDOM_RUNS = 3  # a word has fewer, even with a capital letter or a number
_LOCK = re.compile("lo?ck", re.IGNORECASE)
_MKSTEMP_MODE = 0o600


def is_temporary(name: str, flags: int, mode: int, process: Callable[[], int]) -> bool:
    """Return True if the arguments of open(2) indicate a temporary file.

    The name must contain the caller's process id, or look as if mkstemp(3) had generated it.

    process: a function that returns the caller's process id.
    """
    access = flags & os.O_ACCMODE
    if not flags & os.O_EXCL or flags & os.O_DSYNC or access == os.O_RDONLY or _LOCK.search(name):
        return False
    if (found := _WITH_PROCESS.fullmatch(name)) is not None and int(found[1] or found[2]) == process():
        return True
    if access != os.O_RDWR or mode & 0o777 != _MKSTEMP_MODE or (found := _TEMPLATE.fullmatch(name)) is None:
        return False
    return len(_RUN.findall("".join(found.groups("")))) >= _RANDOM_RUNS
