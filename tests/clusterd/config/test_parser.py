"""The grammar of corosync.conf, and corosync's error messages."""

import pytest
from hypothesis import given
from hypothesis import strategies as st

from clusterd.config.parser import MAX_PATH, Key, Problem, Section, parse, write


def problems_of(text: str) -> list[Problem]:
    return problems_of_bytes(text.encode())


def problems_of_bytes(text: bytes) -> list[Problem]:
    problems: list[Problem] = []
    parse(text, problems)
    return problems


@pytest.mark.parametrize(
    ("text", "line", "sentence"),
    [
        ("totem {\n  version: 2\n", 2, "Missing closing brace"),
        ("}\n", 1, "Unexpected closing brace"),
        ("totem {\n}\nhello\n", 3, "Expected `KEY: value`, `SECTION {` or `}`"),
        ("totem { version: 2\n}\n", 1, "Extra characters after opening bracket '{'"),
        ("totem {\n} # end\n", 2, "Extra characters before or after closing bracket '}'"),
        ("{\n}\n", 1, "Missing section name before opening bracket '{'"),
        ("a: " + "x" * 510 + "\n", 1, "Line too long"),
        (": 5\n", 1, "Key name can't be empty"),
        ("a" * 200 + " {\n" + "b" * 60 + " {\n}\n}\n", 2, "Section path too long"),
        ("a" * 200 + " {\n" + "b" * 60 + ": 1\n}\n", 2, "Key path too long"),
    ],
)
def test_error_text_and_line(text: str, line: int, sentence: str):
    """Each error has corosync's message and the line number."""
    assert Problem(line, sentence) in problems_of(text)


def test_all_errors_at_once():
    """Every error of a file is found in one pass."""
    assert [p.line for p in problems_of("hello\n: 1\ntotem {\n} x\n}\n}\n")] == [1, 2, 4, 6]


def test_an_opening_brace_takes_precedence():
    """A `{` anywhere opens a section. Otherwise a line with `:` is a key, whose value may contain `}`."""
    problems: list[Problem] = []
    root = parse(b"x: 5 }\nname: {\n}\n", problems)
    assert not problems
    assert root.keys == [Key("x", "5 }", 1)]
    assert [s.name for s in root.sections] == ["name"]


def test_no_trailing_comments():
    """Only a line that starts with `#` is a comment. A `#` after a value is part of the value."""
    problems: list[Problem] = []
    root = parse(b"  # comment\ntoken: 600 # ms\n", problems)
    assert root.keys == [Key("token", "600 # ms", 2)]


def test_blanks_and_carriage_returns_are_stripped():
    """Space, tab and byte 0xA0 are removed around lines, keys and values, and a CR before the line end."""
    root = parse(b"\xa0\ttoken\t : \xa0600\xa0\r\n", [])
    assert root.keys == [Key("token", "600", 1)]


@pytest.mark.parametrize("blank", ["\u00a0", "\ufeff", "\u200b", "\u3000", "\u2028", "\u00ad", "\x0c", "\x00"])
def test_invisible_characters_are_stripped(blank: str):
    """Invisible characters around names, values and brackets are ignored, like spaces."""
    problems: list[Problem] = []
    text = (
        f"{blank}totem{blank} {{{blank}\r\n{blank}name{blank}:{blank}città{blank}\r\n{blank}}}{blank}\r\n{blank}# x\r\n"
    )
    root = parse(text.encode(), problems)
    assert not problems
    assert [(s.name, s.keys) for s in root.sections] == [("totem", [Key("name", "città", 2)])]


@pytest.mark.parametrize("name", ["città", "Ø", "voilà", "日本", "name\u0085x"])
def test_values_are_characters(name: str):
    """No byte of a character counts as a blank."""
    assert parse(f"{name}: {name}\n".encode(), []).keys == [Key(name, name, 1)]


def test_utf_16_is_named():
    """A file that was saved as UTF-16 causes one error."""
    assert problems_of_bytes("totem {\n}\n".encode("utf-16")) == [Problem(1, "The file is in UTF-16; save it as UTF-8")]


def test_an_opening_bracket_on_its_own_line_is_one_error():
    """The section is parsed nevertheless, so that no other error follows."""
    problems: list[Problem] = []
    root = parse(b"totem\n\n{\n  version: 2\n}\n", problems)
    assert problems == [Problem(1, "The opening bracket '{' of totem must be on the same line")]
    assert root.sections[0].keys == [Key("version", "2", 4)]


def test_the_old_name_of_a_link_number():
    """Until corosync 2, the key was named ringnumber."""
    (interface,) = parse(b"interface {\nringnumber: 1\n}\n", []).sections
    assert interface.keys == [Key("linknumber", "1", 2)]


def test_a_value_may_contain_colons():
    """The first colon ends the key, so an IPv6 address is a value."""
    assert parse(b"ring0_addr: fd00::1\n", []).keys == [Key("ring0_addr", "fd00::1", 1)]


@pytest.mark.slow
@given(st.binary(max_size=400))
def test_parsing_never_raises(text: bytes):
    """Any bytes result in a tree and a list of errors."""
    problems: list[Problem] = []
    parse(text, problems)
    assert all(p.line >= 1 for p in problems)


_word = st.text("abcxyz_019", min_size=1, max_size=8)
_sections = st.recursive(
    st.builds(lambda n, k: Section(n, keys=[Key(a, b, 0) for a, b in k]), _word, st.lists(st.tuples(_word, _word))),
    lambda inner: st.builds(lambda n, s: Section(n, sections=s), _word, st.lists(inner, max_size=3)),
    max_leaves=6,
)


def plain(section: Section) -> tuple[object, ...]:
    return (section.name, [(k.name, k.value) for k in section.keys], [plain(s) for s in section.sections])


@pytest.mark.slow
@given(st.lists(_sections, max_size=4))
def test_written_tree_reads_back_equal(sections: list[Section]):
    """Parsing a written tree results in an equal tree, except for line numbers."""
    root = Section("", sections=sections)
    problems: list[Problem] = []
    assert plain(parse(write(root).encode(), problems)) == plain(root) and not problems


@pytest.mark.slow
def test_the_depth_of_a_tree_is_limited():
    """Sections whose path is too long are reported and omitted, so parsing any file takes limited time and memory."""
    problems: list[Problem] = []
    root = parse(b"a {\n" * 50_000 + b"x: y\n", problems)
    depth, section = 0, root
    while section.sections:
        depth, section = depth + 1, section.sections[0]
    assert depth == (MAX_PATH + 1) // 2
    assert problems[0].sentence == "Section path too long"
    assert [problem.sentence for problem in problems[-2:]] == [
        "Key path too long",
        "Missing closing brace",
    ]
