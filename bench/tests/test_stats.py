"""The statistics of the benchmark (bench/stats.py) are exact, and /proc is parsed correctly."""

import pytest

from bench.report import number, spread
from bench.stats import Spread, Summary, median, percentile


@pytest.mark.parametrize(
    ("share", "rank"), [(0.001, 1), (0.5, 500), (0.501, 501), (0.99, 990), (0.999, 999), (0.9991, 1000), (1.0, 1000)]
)
def test_percentile_is_the_nearest_rank(share: float, rank: int) -> None:
    """A percentile is the smallest sample such that at least the given share of all samples does not exceed it."""
    assert percentile(list(range(1, 1001)), share) == rank


def test_percentile_of_ten_thousand_is_not_one_rank_too_far() -> None:
    """The rank is correct although 0.999 * 10000 is 9990.000000000002 in floating-point arithmetic."""
    assert percentile(list(range(1, 10_001)), 0.999) == 9990


def test_percentile_of_one_sample_is_that_sample() -> None:
    """Every percentile of one sample is that sample."""
    assert {percentile([7.5], share) for share in (0.01, 0.5, 0.999, 1.0)} == {7.5}


@pytest.mark.parametrize("share", [0.0, -0.1, 1.1])
def test_percentile_refuses_an_invalid_share(share: float) -> None:
    """The share must be above 0 and at most 1."""
    with pytest.raises(ValueError, match="share"):
        percentile([1.0], share)


def test_no_samples_are_an_error() -> None:
    """Without samples a ValueError is raised."""
    for function in (median, Summary.of, Spread.of):
        with pytest.raises(ValueError, match="no samples"):
            function([])
    with pytest.raises(ValueError, match="no samples"):
        percentile([], 0.5)


def test_median() -> None:
    """The median is the middle sample, or the mean of the two in the middle."""
    assert median([9, 1, 5]) == 5
    assert median([9, 1, 5, 6]) == 5.5


def test_summary_accepts_any_order() -> None:
    """A summary accepts samples in any order."""
    summary = Summary.of(range(1000, 0, -1))
    assert summary == Summary(count=1000, least=1, p50=500, p99=990, p999=999, most=1000)


def test_spread_is_the_median_and_the_range() -> None:
    """A spread is formatted as `median (least-most)`."""
    assert Spread.of([3.0, 1.0, 2.0]) == Spread(2.0, 1.0, 3.0)
    assert spread(Spread(2.0, 1.0, 3000.0)) == "2.00 (1.00-3,000)"


@pytest.mark.parametrize(
    ("value", "text"), [(0.123, "0.12"), (9.99, "9.99"), (12.34, "12.3"), (123.4, "123"), (12345.6, "12,346")]
)
def test_numbers_are_short(value: float, text: str) -> None:
    """Numbers have three significant digits, or all digits before the decimal point."""
    assert number(value) == text
