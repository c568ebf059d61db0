"""`config edit`: opens corosync.conf in the user's editor."""

from __future__ import annotations

from clusterd.cli import options
from clusterd.cli.config.progress import ChangeProgress, confirmed_change
from clusterd.cli.declare import command
from clusterd.cli.output import write_stderr
from clusterd.cli.terminal import Terminal
from clusterd.client import ConfigRefused, UsageError


@command
@options.dry_run
@confirmed_change
def edit(ui: Terminal, dry_run: bool) -> None:
    """Change corosync.conf in your editor.

    Uses $VISUAL or $EDITOR, and increments config_version for you. If the nodes reject your text, you can edit it
    again. A private copy is kept until the text is applied.
    """
    from clusterd.admin.config.edit import replace_text
    from clusterd.cli import steps
    from clusterd.cli.files.editor import PrivateCopy, interrupt_on_signals

    interrupt_on_signals()
    with ui.client() as client:
        client.connect().check_change({})
        seen = client.config_text()
        with PrivateCopy("corosync.conf", seen["text"].encode()) as copy:
            while True:
                client.close()  # no connection is needed while the user edits
                copy.edit()
                text = copy.read().decode(errors="replace")
                copy.kept = text != seen["text"]
                try:
                    result = replace_text(client, seen, text, dry_run=dry_run, report=ChangeProgress(ui))
                    break
                except (ConfigRefused, UsageError) as error:
                    if ui.json or not steps.is_interactive():
                        raise
                    write_stderr(error.summary)
                    if steps.ask("Edit it again? (yes/no)").lower() not in ("y", "yes"):
                        raise
            copy.kept = copy.kept and dry_run
    if ui.json:
        ui.print_json(result | {"copy": copy.path} if copy.kept else result)
    elif copy.kept:
        ui.print(f"nothing was changed; your text was saved in {copy.path}")
