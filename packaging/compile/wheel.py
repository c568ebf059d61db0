"""Creates the clusterd wheel with compiled cores: python -m compile.wheel [DIRECTORY]

The wheel is specific to this Python version and platform. It also contains the sources, so that tracebacks can show
them. For a portable wheel, run `pip wheel --no-deps .` instead.
"""

from __future__ import annotations

import shutil
import subprocess
import sys
import tempfile
from pathlib import Path

from compile.copies import ROOT
from compile.product import create_copy


def main(folder: Path) -> int:
    """Create the wheel and print its path. Return 1 on failure, after printing the reason."""
    with tempfile.TemporaryDirectory() as copy:
        if not create_copy(Path(copy)):
            return 1
        print(pack(Path(copy), folder))
    return 0


def pack(copy: Path, folder: Path) -> Path:
    """Create the wheel for a compiled copy in `folder`. Raises SystemExit with the output of setuptools."""
    with tempfile.TemporaryDirectory() as work:
        tree, made = Path(work, "tree"), Path(work, "made")
        shutil.copytree(copy, tree, ignore=shutil.ignore_patterns("__pycache__"))
        for name in ("pyproject.toml", "setup.py", "README.md"):
            shutil.copy(ROOT / name, tree)
        shutil.copytree(ROOT / "systemd", tree / "systemd")
        words = ["pip", "wheel", "--quiet", "--no-deps", "--no-build-isolation", f"--wheel-dir={made}", str(tree)]
        done = subprocess.run([sys.executable, "-m", *words], capture_output=True, text=True, check=False)
        if done.returncode != 0:
            raise SystemExit(f"creating the wheel failed:\n{done.stdout}{done.stderr}")
        (wheel,) = made.glob("*.whl")
        folder.mkdir(parents=True, exist_ok=True)
        return Path(shutil.copy(wheel, folder))


if __name__ == "__main__":
    sys.exit(main(Path(sys.argv[1] if len(sys.argv) > 1 else ROOT / "dist").resolve()))
