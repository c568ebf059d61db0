"""Finds the parts of corosync.conf that clusterd does not understand, and suggests what was probably meant.

These are misspelled, misplaced and repeated names, unbalanced braces, and values with unexpected characters. corosync
ignores most such mistakes. clusterd reports a warning, or an error if the mistake could drop a node from the nodelist.
"""

from __future__ import annotations

import difflib
import re
from collections import Counter
from collections.abc import Iterable, Iterator

from clusterd.config.parser import BLANKS, BraceError, Key, Problem, Problems, Section, show_invisible
from clusterd.config.sections import SECTIONS, Nodelist, NodeSection, Root, SectionModel, Unused
from transport.ids import MAX_LINKS

_GUESSES = 100
_TITLES = {model: name for known in SECTIONS.values() for name, model in known.items()}
_PARENTS: dict[str, list[type[SectionModel]]] = {}
"""Name of a key or section -> the sections that may contain it."""
for _parent in list[type[SectionModel]]((Root, *_TITLES)):
    for _name in (*_parent.model_fields, *SECTIONS.get(_parent, ())):
        _PARENTS.setdefault(_name, []).append(_parent)


class TypoCheck:
    """Reports the parts of a configuration that clusterd does not understand.

    unknown:     see `ClusterConfig.unknown`.
    mixed_nodes: True if one node section contains the keys of several nodes. Other errors may then be side effects.
    """

    def __init__(
        self, text: bytes, problems: Problems, warnings: Problems, accepted: Iterable[str] | None, active: bool
    ) -> None:
        """Prepare to check the text of a configuration.

        problems: the errors that the parser has found. This check appends its own errors to the list.
        accepted: see `load_config`.
        active:   see `load_config`.
        """
        self._lines = text.split(b"\n")
        self._problems = problems
        self._warnings = warnings
        self._accepted = None if accepted is None else Counter(accepted)
        self._active = active
        self._typos: dict[int, tuple[str, str]] = {}  # line -> the name that was probably meant, and the warning
        self._guesses = 0
        self.unknown: list[str] = []
        self.mixed_nodes = False

    def check(self, root: Section) -> None:
        if self._has_sound_braces(root):
            self._check_section(root, Root)

    def find_typo(self, found: Iterable[Key | Section], names: Iterable[str]) -> Problem | None:
        """Return a Problem for the first key or section in `found` that looks like a typo for one of `names`."""
        for line in (one.line for one in found if one.line in self._typos):
            near, sentence = self._typos[line]
            if near in names:
                return Problem(line, sentence)
        return None

    # -- braces --------------------------------------------------------------------------------------------------

    def _has_sound_braces(self, root: Section) -> bool:
        """Return True if the braces are balanced, so that the parsed nesting of the sections can be trusted.

        If they are unbalanced, report the cause instead of the imbalance. The cause is any syntax error that explains
        it. Failing that, report the first name in the wrong section, because the faulty brace is just before it.
        """
        names = {name for sections in SECTIONS.values() for name in sections}
        unbalanced = [problem for problem in self._problems if problem.brace is BraceError.UNBALANCED]
        causes = [
            problem
            for problem in self._problems
            if problem.brace is BraceError.MISPLACED
            or (
                problem.brace is BraceError.BARE_WORDS
                and self._lines[problem.line - 1].decode("utf-8", "replace").strip(BLANKS) in names
            )
        ]
        if unbalanced and not causes:
            causes = sorted(_find_misplaced(root, Root))[:1]
            self._problems.extend(causes)
        for problem in unbalanced if causes else []:
            self._problems.remove(problem)
        return not unbalanced and not causes

    # -- names and values ----------------------------------------------------------------------------------------

    def _check_section(self, section: Section, model: type[SectionModel]) -> None:
        known = SECTIONS.get(model, {})
        values, repeated = dict[str, str](), False
        for key in section.keys:
            if not model.has_key(key.name):
                node = model is Nodelist or (model is NodeSection and key.name.startswith("ring"))
                self._check_unknown(key, "key", model, node, of_others=model is NodeSection)
            elif values.setdefault(key.name, key.value) != key.value and not repeated:
                repeated = True  # report only the first key: if a section's braces are missing, all keys are repeated
                sentence = f"{key.name} is repeated in this section; only the last value has an effect"
                self._report(sentence, key.line, f"repeated {key.name}", model is NodeSection)
                self.mixed_nodes = self.mixed_nodes or (model is NodeSection and not self._active)
            elif oddity := _describe_odd_value(key, model):
                self._report(oddity, key.line, f"text {key.name}")
        for below in section.sections:
            if below.name not in known:
                node = model is Nodelist or below.name == "node" or bool(below.named("node"))
                self._check_unknown(below, "section", model, node)
            elif known[below.name] is Unused:
                self._warnings.append(Problem(below.line, f"Section {below.name} has no effect"))
            else:
                self._check_section(below, known[below.name])

    def _check_unknown(
        self, found: Key | Section, what: str, model: type[SectionModel], node: bool, of_others: bool = False
    ) -> None:
        """Report an unknown section or key, and suggest the correct section or a similar known name.

        model:     the model of the enclosing section.
        node:      True if the name could be a typo for a node section or an address key. Such a typo is an error.
        of_others: True if other programs may add their own keys to the section. Only likely typos are then reported.
        """
        place = _find_place(found.name, model)
        near = None if place else self._find_similar(found.name, model, what)
        if of_others and not near and not place and not node:
            return
        sentence = f"{'Misplaced' if place else 'Unknown'} {what} {found.name}" + ("" if node else " has no effect")
        if re.fullmatch("ring[0-9]+_addr", found.name) and not place:
            sentence = f"{found.name}: links are numbered 0 to {MAX_LINKS - 1}"
        elif place:
            sentence += f"; it belongs {place}"
        elif near:
            sentence += f"; did you mean {near}?"
            self._typos[found.line] = near, sentence
        self._report(sentence, found.line, f"{what} {found.name}", node)

    def _find_similar(self, name: str, model: type[SectionModel], what: str) -> str | None:
        """Return the most similar name that the section may contain. Break ties alphabetically."""
        # Each search blocks the loop for half a millisecond, so the number of searches is limited.
        self._guesses += 1
        if self._guesses > _GUESSES:
            return None
        known = list(model.model_fields if what == "key" else SECTIONS.get(model, ()))
        near = sorted(difflib.get_close_matches(name.lower(), known, MAX_LINKS))
        return max(near, key=lambda one: difflib.SequenceMatcher(None, one, name.lower()).ratio(), default=None)

    def _report(self, sentence: str, line: int, name: str, node: bool = False) -> None:
        """Report an unknown key or section. It is a warning if `accepted` allows it, and otherwise an error.

        node: True if the mistake could drop a node from the nodelist. Such a mistake is always an error, unless the
              configuration is already active.
        """
        if node and not self._active:
            self._problems.append(Problem(line, sentence))
            return
        self.unknown.append(name)
        if self._accepted is None:
            self._warnings.append(Problem(line, sentence))
            return
        self._accepted[name] -= 1
        (self._warnings if self._accepted[name] >= 0 else self._problems).append(Problem(line, sentence))


def _find_place(name: str, model: type[SectionModel]) -> str | None:
    """Return where a misplaced name belongs, such as `in totem`, or None if the name is not known anywhere."""
    parents = _PARENTS.get(name, [])
    below = [one for one in parents if one in SECTIONS.get(model, {}).values()]
    parent = next(iter(below or parents), None)
    if parent is None:
        return None
    return "outside of all sections" if parent is Root else f"in {_TITLES[parent]}"


def _find_misplaced(section: Section, model: type[SectionModel]) -> Iterator[Problem]:
    known = SECTIONS.get(model, {})
    for one in list[Key | Section]((*section.keys, *section.sections)):
        if isinstance(one, Section) and one.name in known:
            yield from _find_misplaced(one, known[one.name])
        elif not model.has_key(one.name) and (place := _find_place(one.name, model)):
            yield Problem(one.line, f"{one.name} belongs {place}: check the braces before this line")


def _describe_odd_value(key: Key, model: type[SectionModel]) -> str | None:
    """Return an error message if a key's value looks wrong, or else None.

    This detects invalid UTF-8, invisible characters, trailing comments and invalid node names.
    """
    if "\ufffd" in key.value:
        return f"{key.name} is not UTF-8: save the file as UTF-8"
    if show_invisible(key.value) != key.value:
        return f"{key.name} contains an invisible character: {key.value}"
    if re.search(r"\s#", key.value):
        return f"{key.name} contains a comment, which must be on a separate line: {key.value}"
    if model is NodeSection and key.name == "name" and not re.fullmatch(r"""(?!\.{0,2}$)[^\s/"']*""", key.value):
        return f"name must be a host name, not {key.value}"
    return None
