"""The benchmark's command line rejects invalid arguments with one clear line and exit status 2."""

from pathlib import Path

import pytest

from bench.arguments import SUITES, parse


def test_only_a_full_run_has_all_suites() -> None:
    options = parse([])
    assert set(options.suites) < set(parse(["--full"]).suites) == set(SUITES)
    assert options.runs == 5
    assert options.peers is None


def test_a_full_run_is_longer_by_default() -> None:
    """A full run injects each fault at least 20 times, unless another number is given."""
    assert parse(["--full"]).runs >= 20
    assert parse(["--full", "--runs", "3"]).runs == 3


def test_suites_run_once_and_in_their_order() -> None:
    """Suites run once and in their fixed order, whatever the command line says."""
    assert parse(["idle", "latency", "idle"]).suites == ("latency", "idle")


@pytest.mark.parametrize(
    ("arguments", "words"),
    [
        (["latnecy"], "unknown suite 'latnecy'"),
        (["--peers", "corosink"], "unknown peer 'corosink'"),
        (["--compare", "/nowhere/at/all"], "not a file"),
        (["--from", "/nowhere/at/all"], "not a file"),
        (["--samples", "0"], "must be at least 1"),
        (["--seconds", "-1"], "must be greater than 0"),
        (["--minutes", "nan"], "must be greater than 0"),
        (["--set", "token=5"], "SECTION.KEY=VALUE"),
        (["--set", "totem.token"], "SECTION.KEY=VALUE"),
        (["--dir", "/nowhere/at/all"], "not a directory"),
        (["--json", "/nowhere/at/all.json"], "does not exist"),
    ],
)
def test_invalid_arguments_are_refused(arguments: list[str], words: str, capsys: pytest.CaptureFixture[str]) -> None:
    """Invalid arguments result in one clear line and exit status 2."""
    with pytest.raises(SystemExit) as ended:
        parse(arguments)
    assert ended.value.code == 2
    assert words in capsys.readouterr().err


def test_settings_and_paths_are_kept(tmp_path: Path) -> None:
    """--set may be repeated, and --json may name a new file."""
    out = tmp_path / "out.json"
    given = ["--set", "totem.token=1000", "--set", "quorum.two_node=0", "--dir", str(tmp_path), "--json", str(out)]
    options = parse(given)
    assert options.settings == ("totem.token=1000", "quorum.two_node=0")
    assert (options.directory, options.json) == (tmp_path, out)
