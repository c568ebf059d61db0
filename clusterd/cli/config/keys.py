"""`key rotate`, `keygen` and `identity`: create cluster keys and this node's private key."""

from __future__ import annotations

from clusterd.cli.config.reload import report
from clusterd.cli.context import CommandContext


def rotate(context: CommandContext) -> int:

    with context.client() as client:
        answer = client.rotate_key(dry_run=bool(context["dry-run"]))
    context.print_answer(answer, lambda: report(answer, bool(context["dry-run"])))
    return 0


def keygen(context: CommandContext) -> int:
    from pathlib import Path

    from clusterd.client import Conflict, Failed
    from clusterd.config.authkey import NEW_KEY, make_authkey

    path = Path(context["FILE"])
    if path.exists():
        raise Conflict(f"{path} already exists", "nothing was changed")
    try:
        if not context["dry-run"]:
            make_authkey(path)
    except OSError as error:
        raise Failed(f"{path}: {error.strerror}") from None
    done = "a new key would be written" if context["dry-run"] else "new key written, readable only by its owner"
    context.print_answer({"file": str(path), "bytes": NEW_KEY}, lambda: f"{path}: {done}")
    return 0


def identity(context: CommandContext) -> int:
    """Print this host's public key. Create the private key first if there is none."""
    import os

    from clusterd.client import Failed
    from clusterd.config import authkey
    from clusterd.state.node_paths import node_paths

    place = node_paths(context["config"], None, context.socket())
    place.check_permission()
    path = place.identity
    create = not path.exists()
    if not path.parent.is_dir():
        hint = "run `clusterctl install` first" if place.is_default else "create it first"
        raise Failed(f"the directory {path.parent} does not exist", hint)
    if create and context["dry-run"]:
        text = f"{path}: a new key would be written"
        context.print_answer({"identity": None, "file": str(path), "changed": [text]}, lambda: text)
        return 0
    if place.is_default:
        place.make_directories()
    try:
        with place.owner_rights():
            if create:
                place.write(path, os.urandom(authkey.IDENTITY))
            public = authkey.public_half(authkey.read_identity(path)).hex()
    except (OSError, authkey.KeyFileError) as error:
        raise Failed(f"{path}: {error.strerror}" if isinstance(error, OSError) else str(error)) from None
    changed = [f"{path}: new key written"] if create else []
    context.print_answer({"identity": public, "file": str(path), "changed": changed}, lambda: public)
    return 0
