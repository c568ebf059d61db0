"""Extends click with global options in any position, lazily imported commands, and help texts for arguments.

On the arbiter's host, this code runs with Debian 12's click 8.1.3, so use no newer features. root.py shows how to add a
command.
"""

from __future__ import annotations

import inspect
from collections.abc import Callable, Iterator, Mapping
from typing import TYPE_CHECKING, Any

import click
from click.core import ParameterSource

from clusterd.cli.output import write
from clusterd.cli.values import LAB, LAB_NODE, LOCAL_FILE, Value
from clusterd.host import extensions

if TYPE_CHECKING:
    from click.shell_completion import CompletionItem

    from clusterd.cli.offer import Offer
    from clusterd.cli.terminal import Terminal
    from clusterd.client import AsyncClient

Function = Callable[..., Any]


def _store(context: click.Context, option: click.Parameter, value: Any) -> None:
    if isinstance(value, str) or value is True:
        setattr(context.obj, str(option.name).removeprefix("global_"), value)


def _global(flag: str, attribute: str, text: str, **settings: Any) -> click.Option:
    """Return a global option. Its value is stored in an attribute of the Terminal, and is not passed to the command."""
    return click.Option([flag, f"global_{attribute}"], help=text, expose_value=False, callback=_store, **settings)


GLOBAL_OPTIONS = (
    _global(
        "--socket",
        "socket_path",
        "default: $CLUSTERD_SOCKET or /run/clusterd/clusterd.sock",
        metavar="PATH",
        type=LOCAL_FILE,
    ),
    _global("--node", "node", "id or name of the lab node to connect to", metavar="N", type=LAB_NODE),
    _global("--lab", "lab", "name of the lab; default: $CLUSTERD_LAB or `default`", metavar="NAME", type=LAB),
    _global("--json", "json", "print one JSON object per line", is_flag=True),
)


def _print_help(context: click.Context, option: click.Parameter, given: bool) -> None:
    if given is True and not context.resilient_parsing:
        from clusterd.cli.help import page

        write(page(context.command) + "\n")
        context.exit()


def _print_version(context: click.Context, option: click.Parameter, given: bool) -> None:
    if given is True and not context.resilient_parsing:
        from clusterd.cli.help import version

        context.obj.json = "--json" in context.meta["arguments"]  # it may not have been parsed yet
        version.invoke(context)
        context.exit()


_EAGER: dict[str, Any] = {"is_flag": True, "is_eager": True, "expose_value": False}
HELP = click.Option(["-h", "--help"], help="print help, also that of a command", callback=_print_help, **_EAGER)
VERSION = click.Option(["--version"], help="print the version", callback=_print_version, **_EAGER)


class Argument(click.Argument):
    """A positional argument with a description."""

    def __init__(self, param_decls: list[str], text: str, **settings: Any) -> None:
        super().__init__(param_decls, **settings)
        self.help = text

    @property
    def shown(self) -> str:
        """The argument as shown in the usage line, such as `NAME...` or `[NAME]`."""
        name = self.human_readable_name + ("..." if self.nargs == -1 else "")
        return name if self.required else f"[{name}]"


class Command(click.Command):
    """A command whose function takes the Terminal as its first argument, and returns the exit status (None means 0).

    If the command has an option with the same name as a global option, the command's option takes precedence. The
    global option then works only before the command's name.

    words: the command as typed, such as `fs put`. The command's group sets this attribute.
    offer: set if the web interface and the API may run the command (offer.py).
    """

    allow_extra_args = True  # parse.py reports them
    words = ""
    offer: Offer | None = None

    @property
    def arguments(self) -> list[Argument]:
        return [one for one in self.params if isinstance(one, Argument)]

    @property
    def options(self) -> list[click.Option]:
        """The command's own options, including hidden ones."""
        return [one for one in self.params if isinstance(one, click.Option)]

    @property
    def paragraphs(self) -> list[str]:
        """The paragraphs of the docstring. The first one is the summary."""
        return inspect.cleandoc(self.help or "").split("\n\n")

    def get_params(self, ctx: click.Context) -> list[click.Parameter]:
        own = {flag for option in self.options for flag in option.opts}
        return [*self.params, *(one for one in (*GLOBAL_OPTIONS, HELP, VERSION) if own.isdisjoint(one.opts))]

    def parse_args(self, ctx: click.Context, args: list[str]) -> list[str]:
        rest = super().parse_args(ctx, args)
        ctx.params |= ctx.meta.pop("old spellings", {})
        return rest

    def invoke(self, ctx: click.Context) -> Any:
        assert self.callback
        return self.callback(ctx.obj, **ctx.params)

    async def run_async(self, ui: Terminal, cluster: AsyncClient, values: Mapping[str, Any]) -> None:
        """Run the command in the current event loop. Its function must have a coroutine function of this name too."""
        await self.callback.run_async(ui, cluster, values)  # type: ignore[union-attr]


class Group(Command, click.Group):
    """A group of subcommands, such as `fs`. A command's module is imported only when the command is needed.

    members: maps each subcommand's name to a Group or to `module:function`. A module name that starts with a dot is
             relative to clusterd.cli.
    aliases: maps hidden alternative names to the full name of a command or to `module:function`.
    topics:  for a group that is too long for one page: maps several names, such as `start, stop`, to a shared summary.
    """

    ignore_unknown_options = True  # they belong to the command that follows

    def __init__(
        self,
        text: str,
        members: Mapping[str, str | Group],
        aliases: Mapping[str, str] | None = None,
        topics: Mapping[str, str] | None = None,
    ) -> None:
        super().__init__(None, help=text, no_args_is_help=False)
        self.members = dict(members)
        self.aliases, self.topics = dict(aliases or {}), dict(topics or {})

    def all_members(self) -> Mapping[str, str | Group]:
        return self.members

    def find(self, words: str) -> Command | None:
        """Return the subcommand or subgroup with a name such as `fs put`, or None."""
        word, _, rest = words.partition(" ")
        target = self.members.get(word) or self.aliases.get(word) or self.all_members().get(word)
        if target is None:
            return None
        if isinstance(target, str) and ":" not in target:
            return self.find(f"{target} {rest}".strip())
        found: Command = _load(target) if isinstance(target, str) else target
        found.words = f"{self.words} {word}".strip()
        if rest:
            return found.find(rest) if isinstance(found, Group) else None
        return found

    def children(self) -> list[Command]:
        """Return the commands and groups directly below this one, without aliases. This imports their modules."""
        return [found for word in self.all_members() if (found := self.find(word))]

    def walk(self) -> Iterator[Command]:
        """Yield all commands below this group, without groups and aliases."""
        for child in self.children():
            yield from child.walk() if isinstance(child, Group) else [child]

    def get_params(self, ctx: click.Context) -> list[click.Parameter]:
        return [*GLOBAL_OPTIONS]  # --help and --version go to the command that follows

    def parse_args(self, ctx: click.Context, args: list[str]) -> list[str]:
        """Parse the global options that precede the subcommand, and leave the other arguments in `ctx.args`."""
        return click.Command.parse_args(self, ctx, args)

    def list_commands(self, ctx: click.Context) -> list[str]:
        return list(self.all_members())

    def get_command(self, ctx: click.Context, cmd_name: str) -> Command | None:
        return None if " " in cmd_name else self.find(cmd_name)

    def resolve_command(self, ctx: click.Context, args: list[str]) -> tuple[str | None, Command | None, list[str]]:
        """Return the first argument that is not an option, the command that it names, and the other arguments."""
        for index, word in enumerate(args):
            if not word.startswith("-"):
                return word, self.get_command(ctx, word), args[:index] + args[index + 1 :]
        return None, None, args

    def shell_complete(self, ctx: click.Context, incomplete: str) -> list[CompletionItem]:
        """Complete a subcommand's name or an option. Unlike click's method, this does not import the commands."""
        from click.shell_completion import CompletionItem

        flags = [flag for option in (*GLOBAL_OPTIONS, HELP, VERSION) for flag in option.opts]
        words = flags if incomplete.startswith("-") else self.all_members()
        return [CompletionItem(word) for word in words if word.startswith(incomplete)]


def _load(reference: str) -> Any:
    return extensions.load(f"clusterd.cli{reference}" if reference.startswith(".") else reference)


def command(function: Function) -> Command:
    """Turn a function into a command. Its docstring becomes the help: a one-line summary, followed by notes."""
    return click.command(cls=Command)(function)


def old_spelling(flag: str, name: str, **settings: Any) -> Callable[[Function], Function]:
    """Declare a hidden option that an earlier version had, as another way to give the option `name`.

    settings: passed on to click.option, for example `type` or `is_flag`.
    """

    def remember(context: click.Context, _: click.Parameter, value: Any) -> None:
        if context.get_parameter_source(f"old_{name}") is ParameterSource.COMMANDLINE:
            context.meta.setdefault("old spellings", {})[name] = value

    settings = {"hidden": True, "expose_value": False, "callback": remember, "help": "an old spelling", **settings}
    return click.option(flag, f"old_{name}", **settings)


def argument(name: str, text: str, kind: Value | None = None, **settings: Any) -> Callable[[Function], Function]:
    """Declare a positional argument.

    name:     the name of the function's parameter. The help shows it in capitals, unless `metavar` is given.
    settings: passed on to click.argument, for example `required=False` or `nargs=-1`.
    """
    settings = {"cls": Argument, "text": text, "type": kind, "required": True, **settings}
    # Commands share decorators, but one from click 8.1.3 (Debian 12) works only once.
    return lambda function: click.argument(name, **settings)(function)
