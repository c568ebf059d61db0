"""Parses command lines according to the command table. Options may appear anywhere; `--` ends them."""

from __future__ import annotations

from typing import Any, NamedTuple

from clusterd.cli.grammar import BY_WORDS, COMMANDS, GLOBAL_OPTIONS, GROUP_WORDS, Argument, Command, Option

_SECRETS = ("--token", "--code", "--password", "--passphrase")


class UsageProblem(Exception):  # noqa: N818  its text is printed for the user
    """Raised for an invalid command line.

    hint:  the command that prints the matching help.
    topic: if the command is missing, the words that select the help page to print: () or a command group.
    """

    def __init__(self, message: str, hint: str, topic: tuple[str, ...] | None = None) -> None:
        super().__init__(message)
        self.hint = hint
        self.topic = topic


class Parsed(NamedTuple):
    """A parsed command line.

    command: None if only help or the version was requested.
    topic:   the words that select the help page.
    values:  the command's arguments and options by name.
    options: the global options by name.
    """

    command: Command | None
    topic: tuple[str, ...]
    values: dict[str, Any]
    options: dict[str, Any]


def parse(argv: list[str]) -> Parsed:
    """Parse the arguments after the program's name. Raises UsageProblem."""
    words, before, after = _words(argv)
    rest = before + after
    if words[:1] == ("help",):
        return Parsed(None, (*words[1:], *rest), {}, dict.fromkeys(o.name for o in GLOBAL_OPTIONS))
    command = BY_WORDS.get(words)
    own = command.own if command else ()
    known = (*(o for o in GLOBAL_OPTIONS if o.name not in own), *(command.options if command else ()))
    given, positional = _split(after if own else rest, known, _name(words))
    options = {option.name: given.pop(option.name, None) for option in GLOBAL_OPTIONS if option.name not in own}
    if own:  # before the command's name, these options are global
        earlier, _ = _split(before, GLOBAL_OPTIONS, _name(words))
        options = options | dict.fromkeys(own) | earlier
    if options["help"] or options["version"]:
        return Parsed(None, words, {}, options)
    if command is None:
        raise _unknown_command(words)
    values = {option.name: given.get(option.name, option.default) for option in command.options}
    for option in command.options:
        if option.required and option.name not in given:
            raise _problem(f"{command.words}: missing option --{option.name}", command.words)
    values.update(_convert_arguments(command, positional))
    return Parsed(command, words, values, options)


def _words(argv: list[str]) -> tuple[tuple[str, ...], list[str], list[str]]:
    """Split the arguments into the command's words, the options before its last word, and the rest."""
    words: list[str] = []
    rest: list[str] = []
    takes_value = {f"--{option.name}" for option in GLOBAL_OPTIONS if option.metavar}
    index = 0
    while index < len(argv):
        word = argv[index]
        if word in takes_value and index + 1 < len(argv):
            rest += argv[index : index + 2]
            index += 2
        elif word.startswith("-"):
            rest.append(word)
            index += 1
        else:
            words.append(word)
            index += 1
            if word not in GROUP_WORDS or len(words) == 2:
                break
    return tuple(words), rest, argv[index:]


def _split(rest: list[str], known: tuple[Option, ...], where: str) -> tuple[dict[str, Any], list[str]]:
    long = {f"--{option.name}": option for option in known}
    short = {f"-{option.short}": option for option in known if option.short}
    flags = {name: option for name, option in short.items() if not option.metavar}
    given: dict[str, Any] = {}
    positional: list[str] = []
    index = 0
    while index < len(rest):
        word = rest[index]
        index += 1
        if word == "--":
            positional += rest[index:]
            break
        if word == "-" or not word.startswith("-"):
            positional.append(word)
            continue
        if len(word) > 2 and all(f"-{letter}" in flags for letter in word[1:]):  # `-in` is `-i -n`
            given.update((flags[f"-{letter}"].name, True) for letter in word[1:])
            continue
        name, equals, value = word.partition("=")
        option = long.get(name) or short.get(word)
        if option is None and name in _SECRETS and f"{name}-file" in long:
            text = f"{name} is refused, because all users of this host can read command lines"
            raise _problem(f"{text}: use {name}-file FILE, or `{name}-file -` for stdin", where)
        if option is None:
            raise _problem(f"unknown option: {name}{_suggestion(name, [*long, *short])}", where)
        if not option.metavar:
            if equals:
                raise _problem(f"{name} does not take a value", where)
            given[option.name] = True
            continue
        if not equals:
            if index == len(rest):
                raise _problem(f"{name} requires a value: {option.metavar}", where)
            value = rest[index]
            index += 1
        converted = _convert(name, option, value, where)
        if option.many:
            given.setdefault(option.name, []).append(converted)
        else:
            given[option.name] = converted
    return given, positional


def _convert_arguments(command: Command, positional: list[str]) -> dict[str, Any]:
    values: dict[str, Any] = {}
    left = list(positional)
    for argument in command.arguments:
        if not left:
            if argument.required:
                raise _problem(f"{command.words}: missing argument {argument.name} ({argument.help})", command.words)
            values[argument.name] = None
        elif argument.many:
            values[argument.name] = [_convert(argument.name, argument, text, command.words) for text in left]
            left = []
        else:
            values[argument.name] = _convert(argument.name, argument, left.pop(0), command.words)
    if left:
        raise _problem(f"{command.words}: unexpected argument {left[0]!r}", command.words)
    return values


def _convert(name: str, parameter: Argument | Option, text: str, where: str) -> Any:
    try:
        return parameter.convert(text)
    except ValueError as error:
        raise _problem(f"{name}: invalid value {text!r}: {error}", where) from None


def _unknown_command(words: tuple[str, ...]) -> UsageProblem:
    if not words:
        return UsageProblem("missing command", "clusterctl --help", topic=())
    if words[0] in GROUP_WORDS and len(words) == 1:
        return UsageProblem(f"{words[0]}: missing command", f"clusterctl {words[0]} --help", topic=words)
    if words[0] in GROUP_WORDS:
        siblings = [command.words.split()[1] for command in COMMANDS if command.words.startswith(words[0] + " ")]
        return _problem(f"unknown command: {words[0]} {words[1]}{_suggestion(words[1], siblings)}", words[0])
    return _problem(f"unknown command: {words[0]}{_suggestion(words[0], [c.words.split()[0] for c in COMMANDS])}", "")


def _suggestion(word: str, candidates: list[str]) -> str:
    from clusterd.cli.suggestions import suggest

    near = suggest(word, candidates)
    return f" (did you mean {near}?)" if near else ""


def _name(words: tuple[str, ...]) -> str:
    return " ".join(words)


def _problem(message: str, words: str) -> UsageProblem:
    return UsageProblem(message, f"clusterctl {words} --help".replace("  ", " "))
