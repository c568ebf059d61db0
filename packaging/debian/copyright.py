"""Prints the package's copyright file: python copyright.py DIRECTORY ASSETS

DIRECTORY contains the bundled Python packages. Their metadata names the licenses and contains the license texts.
ASSETS contains a folder for each library of the web interface (packaging/assets.sh).
"""

import sys
from importlib.metadata import Distribution, distributions
from pathlib import Path

HEAD = """This is clusterd. Copyright: the authors of clusterd.

It bundles the following Python packages and JavaScript libraries, unchanged, in /usr/lib/clusterd.
The full texts of the Apache License 2.0, the GNU licenses and the MPL 2.0 are in /usr/share/common-licenses/Apache-2.0,
/usr/share/common-licenses/LGPL-2, /usr/share/common-licenses/GPL-2 and /usr/share/common-licenses/MPL-2.0.
"""


def describe(package: Distribution) -> str:
    """Return the name, the license and the license texts of a package."""
    meta = package.metadata
    classifiers = [one.rpartition(" :: ")[2] for one in meta.get_all("Classifier", []) if one.startswith("License ::")]
    names = [*meta.get_all("License-Expression", []), *classifiers, *meta.get_all("License", [])]
    texts = [file for file in package.files or () if file.name.upper().startswith(("LICEN", "COPYING", "NOTICE"))]
    if not names and not texts:
        raise SystemExit(f"{meta['Name']} names no license")
    parts = [f"{meta['Name']} {package.version}", f"License: {names[0].splitlines()[0] if names else 'see below'}"]
    for file in texts:
        text = file.read_text(encoding="utf-8")
        is_common = "TERMS AND CONDITIONS" in text and ("Apache License" in text or "GENERAL PUBLIC LICENSE" in text)
        if not is_common:
            parts.append(text.strip())
    return "\n\n".join(parts)


def describe_library(folder: Path) -> str:
    """Return the name and the license texts of a JavaScript library."""
    texts = [file.read_text(encoding="utf-8").strip() for file in sorted(folder.rglob("LICENSE*"))]
    if not texts:
        raise SystemExit(f"{folder.name} names no license")
    return "\n\n".join([folder.name, *texts])


def main() -> None:
    found = sorted(distributions(path=sys.argv[1:2]), key=lambda one: one.metadata["Name"].lower())
    found = [one for one in found if one.metadata["Name"] != "clusterd-source"]  # only its entry points
    parts = [*map(describe, found), *map(describe_library, sorted(Path(sys.argv[2]).iterdir()))]
    print(f"\n{'-' * 79}\n\n".join([HEAD, *(f"{part}\n" for part in parts)]))


if __name__ == "__main__":
    main()
