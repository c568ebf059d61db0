"""Tests the log on disk: torn ends, corruption, truncation, segments and compaction (cfs/io/logfile.py)."""

from __future__ import annotations

import os
import shutil
from pathlib import Path

import pytest

from cfs.io import files, logfile
from cfs.io.logfile import HEAD_BYTES, LogFile, read_log
from cfs.log.records import START, LogPosition, LogRecord
from tests.cfs.building import put, records


def write_log(path: Path, *groups: list[LogRecord], after: LogPosition = START) -> Path:
    """Write a log with one frame for each group. Return its only segment."""
    log = LogFile.create(path, after)
    for group in groups:
        log.append(group, group[-1].index if group else 0)
    log.close()
    return next(path.glob("*.log"))


def make_records(count: int, after: LogPosition = START) -> list[LogRecord]:
    return records([put(f"f{n}", bytes([n]) * 20) for n in range(count)], after)


def open_again(path: Path) -> list[LogRecord]:
    log, found = LogFile.open(path)
    assert log is not None, found.damage
    log.close()
    return found.records


def test_log_is_read_as_written(tmp_path: Path) -> None:
    """Records, commit index and end are read back unchanged."""
    made = make_records(5)
    write_log(tmp_path / "log", made[:2], made[2:])
    log, found = LogFile.open(tmp_path / "log")
    assert log is not None
    assert (found.records, found.commit_index, found.end, log.end) == (made, 5, made[-1].position, made[-1].position)
    log.close()


def test_log_can_start_at_any_position(tmp_path: Path) -> None:
    """After a store has been replaced, its log starts at the adopted position."""
    made = make_records(4)
    write_log(tmp_path / "log", made[2:], after=made[1].position)
    assert open_again(tmp_path / "log") == made[2:]


@pytest.mark.full
def test_cut_at_every_byte_leaves_a_prefix(tmp_path: Path) -> None:
    """After a cut at any byte, the complete groups remain and the log can be appended to."""
    made = make_records(6)
    groups = [made[:1], made[1:3], made[3:]]
    segment = write_log(tmp_path / "log", *groups)
    whole = segment.read_bytes()
    prefixes = [[], made[:1], made[:3], made]
    seen = set()
    for size in range(HEAD_BYTES, len(whole) + 1):
        segment.write_bytes(whole[:size])
        log, found = LogFile.open(tmp_path / "log")
        assert log is not None
        assert found.records in prefixes
        seen.add(len(found.records))
        assert found.commit_index <= found.end.index
        log.append(make_records(1, found.end))
        log.close()
        assert len(open_again(tmp_path / "log")) == len(found.records) + 1
    assert seen == {0, 1, 3, 6}


def test_an_unfinished_group_with_holes_is_torn_not_damaged(tmp_path: Path) -> None:
    """An unsynced group that reached the disk only in part is a torn end, not damage."""
    made = make_records(6)
    segment = write_log(tmp_path / "log", made[:1], made[1:])
    raw = bytearray(segment.read_bytes())
    raw[HEAD_BYTES + 200 : HEAD_BYTES + 260] = bytes(60)
    segment.write_bytes(raw)
    assert open_again(tmp_path / "log") == made[:1]


def test_every_flipped_bit_inside_is_damage(tmp_path: Path) -> None:
    """Every flipped bit in synced data is reported as damage, and nothing is cut off."""
    made = make_records(3)
    segment = write_log(tmp_path / "log", made[:1], made[1:2], [], made[2:])
    whole = segment.read_bytes()
    first_frames = len(whole) - len(logfile.encode_frame(made[2:], 0, 0, 0))
    for at in range(first_frames):
        raw = bytearray(whole)
        raw[at] ^= 1 << (at % 8)
        segment.write_bytes(raw)
        log, found = LogFile.open(tmp_path / "log")
        assert log is None
        assert found.damage
        assert found.records == made[: len(found.records)]
        assert segment.read_bytes() == bytes(raw)


def test_a_commit_mark_proves_the_record_before_it(tmp_path: Path) -> None:
    """After a commit mark, corruption of the last operation is damage, not a torn end."""
    made = make_records(2)
    segment = write_log(tmp_path / "log", made, [])
    raw = bytearray(segment.read_bytes())
    raw[HEAD_BYTES + 150] ^= 4
    segment.write_bytes(raw)
    assert LogFile.open(tmp_path / "log")[0] is None


def test_log_inside_a_record_is_not_a_frame(tmp_path: Path) -> None:
    """A torn record that contains a copy of another log is still a torn end."""
    other = write_log(tmp_path / "other", make_records(3), []).read_bytes()
    before = make_records(1)[0].position
    made = records([put("a"), put("backup", other)], before)
    segment = write_log(tmp_path / "log", made[:1], made[1:], after=before)
    os.truncate(segment, segment.stat().st_size - 1)
    assert open_again(tmp_path / "log") == made[:1]


def test_a_dropped_tail_stays_dropped(tmp_path: Path) -> None:
    """After a truncation the dropped records do not return, and new ones take their indexes."""
    made = make_records(4)
    log = LogFile.create(tmp_path / "log", START)
    log.append(made)
    log.truncate(made[1].position)
    other = records([put("other")], made[1].position)
    log.append(other)
    log.close()
    assert open_again(tmp_path / "log") == made[:2] + other


def test_segments_follow_each_other(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    """Several segments are read as one log, and a missing one in the middle is reported as damage."""
    monkeypatch.setattr(logfile, "SEGMENT_BYTES", 400)
    made = make_records(20)
    write_log(tmp_path / "log", *([record] for record in made))
    segments = sorted((tmp_path / "log").glob("*.log"))
    assert len(segments) > 3
    assert open_again(tmp_path / "log") == made
    segments[1].unlink()
    assert "does not follow" in read_log(tmp_path / "log")[0].damage


def test_crash_during_the_creation_of_a_segment(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    """An empty or incomplete last segment is removed, and the log continues."""
    monkeypatch.setattr(logfile, "SEGMENT_BYTES", 400)
    made = make_records(6)
    write_log(tmp_path / "log", *([record] for record in made))
    last = sorted((tmp_path / "log").glob("*.log"))[-1]
    for size in (0, HEAD_BYTES - 1):
        (last.parent / "00000000000000000099.log").write_bytes(bytes(size))
        assert open_again(tmp_path / "log") == made
        assert not (last.parent / "00000000000000000099.log").exists()


def test_compaction_retains_records_for_members(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    """Compaction removes whole segments before the checkpoint, and retains some records for members that are behind."""
    monkeypatch.setattr(logfile, "SEGMENT_BYTES", 400)
    monkeypatch.setattr(logfile, "RETAIN_RECORDS", 5)
    made = make_records(30)
    write_log(tmp_path / "log", *([record] for record in made))
    log, _ = LogFile.open(tmp_path / "log")
    assert log is not None
    log.compact(20)
    kept = log.read().records
    assert kept[-1] == made[-1]
    assert 11 <= kept[0].index <= 16
    log.compact(20)
    assert log.read().records == kept
    log.close()


def test_repair_after_a_failed_fsync(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    """After a failed fsync the records it covered are cut off, and earlier ones remain."""
    made = make_records(4)
    log = LogFile.create(tmp_path / "log", START)
    log.append(made[:1])
    log.append(made[1:2], sync=False)
    with monkeypatch.context() as broken:
        broken.setattr(files, "sync", _fail)
        with pytest.raises(OSError, match="broken"):
            log.append(made[2:])
    log.repair()
    assert log.end == made[1].position
    log.append(made[2:3])
    log.close()
    assert open_again(tmp_path / "log") == made[:3]


def _fail(*args: object) -> None:
    raise OSError(5, "broken")


def test_log_overhead_is_small(tmp_path: Path) -> None:
    """In the log, a 100-byte file takes up less than 3 times its size, and a 1 kB file less than 1.2 times."""
    for size, factor in ((100, 3.0), (1024, 1.2)):
        log = LogFile.create(tmp_path / str(size), START)
        end = START
        for n in range(100):
            record = records([put(f"nodes/n1/file{n}", bytes(size))], end)
            log.append(record)
            end = record[-1].position
        (segment,) = (tmp_path / str(size)).iterdir()
        log.close()
        assert segment.stat().st_size < factor * size * 100


def test_small_appends_rarely_change_the_size_of_the_file(tmp_path: Path) -> None:
    """They overwrite zeros, so that the fsync need not write the size."""
    log, end, sizes = LogFile.create(tmp_path / "log", START), START, set()
    (segment,) = (tmp_path / "log").iterdir()
    for n in range(100):
        record = records([put(f"file{n}", bytes(1000))], end)
        log.append(record)
        end = record[-1].position
        sizes.add(segment.stat().st_size)
    log.close()
    assert len(sizes) == 2


def test_truncation_beyond_a_segment_delays_the_next_one(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    """After the log is truncated to a point before its last segment, no new segment gets a name that would sort before
    that segment."""
    monkeypatch.setattr(logfile, "SEGMENT_BYTES", 400)
    made = make_records(12)
    for kept in (3, 5, 6):
        log = LogFile.create(tmp_path / f"log{kept}", START)
        for record in made:
            log.append([record])
        assert len(log._segments) > 1
        log = _truncate_and_append(log, made, kept)
        log.close()
        assert open_again(tmp_path / f"log{kept}")[:kept] == made[:kept]


def _truncate_and_append(log: LogFile, made: list[LogRecord], kept: int) -> LogFile:
    log.truncate(made[kept - 1].position)
    for record in records([put(f"g{n}", bytes([n]) * 20) for n in range(12)], made[kept - 1].position):
        log.append([record])
    return log


def test_compaction_keeps_segments_needed_by_a_truncation(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    """A segment with a truncation is removed only together with the earlier segments it refers to."""
    monkeypatch.setattr(logfile, "SEGMENT_BYTES", 400)
    monkeypatch.setattr(logfile, "RETAIN_RECORDS", 1)
    made = make_records(12)
    log = LogFile.create(tmp_path / "log", START)
    for record in made:
        log.append([record])
    first = log._segments[-1].first
    log = _truncate_and_append(log, made, first - 3)
    held = log.read().records
    for reopen in (False, True):
        if reopen:
            log.close()
            opened, _ = LogFile.open(tmp_path / "log")
            assert opened is not None
            log = opened
        following = next(segment.first for segment in log._segments if segment.first > first)
        log.compact(following - 1)  # within the segment with the cut
        assert (log.read().damage, log.read().records[-1]) == ("", held[-1])
        assert log.read().first.index < first - 3
    half = shutil.copytree(tmp_path / "log", tmp_path / "half")
    log.compact(following + 1)
    found = log.read()
    assert (found.damage, found.records) == ("", held[following - 1 :])
    log.close()
    for path in half.iterdir():  # as after a crash between two removals
        if int(path.stem) < first:
            path.unlink()
    assert open_again(half) == held[following - 1 :]


def test_failed_segment_leaves_no_file(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    """A segment that could not be created leaves no file behind that would block a later segment's name."""
    monkeypatch.setattr(logfile, "SEGMENT_BYTES", 400)
    made = make_records(12)
    log = LogFile.create(tmp_path / "log", START)
    done = 0
    with monkeypatch.context() as broken:
        broken.setattr(files, "sync_path", _fail)
        with pytest.raises(OSError, match="broken"):
            for record in made:
                log.append([record])
                done += 1
    log.repair()
    assert log.end == made[done - 1].position
    log = _truncate_and_append(log, made, done - 1)
    log.close()
    assert open_again(tmp_path / "log")[: done - 1] == made[: done - 1]
