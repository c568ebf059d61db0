"""Changes made from write buffers, compared with the same edits of plain bytes."""

from __future__ import annotations

import pytest
from hypothesis import given
from hypothesis import strategies as st

from clusterd.mount.write_buffers import WriteBuffer

LIMIT = 30  # small, so that both ways to commit are used
DATA = st.binary(max_size=12)
WRITES = st.lists(st.tuples(st.integers(0, 40), DATA), max_size=8)
EDITS = st.lists(st.one_of(st.tuples(st.integers(0, 40), DATA), st.integers(0, 40)), max_size=8)


def over(content: bytes, offset: int, data: bytes) -> bytes:
    """Write into `content` as pwrite(2) does."""
    if not data:
        return content
    content = content.ljust(offset, b"\0")
    return content[:offset] + data + content[offset + len(data) :]


def committed(buffer: WriteBuffer, now: bytes) -> bytes:
    """Return the file's content after the commit.

    now: its content before.
    """
    part = buffer.build_part("file", now, 5, LIMIT, appending=True)
    if part["op"] == "put":
        return bytes(part["data"])
    if part["op"] == "write":
        return over(now, len(now) if part["offset"] is None else part["offset"], part["data"])
    return now


@pytest.mark.slow
@given(DATA, EDITS)
def test_single_writer_is_committed_as_it_sees_the_file(before: bytes, edits: list[tuple[int, bytes] | int]) -> None:
    """Without other writers, any sequence of writes and size changes is committed as the program sees it."""
    buffer, model = WriteBuffer(before, new=False, append=False), before
    for edit in edits:
        if isinstance(edit, int):
            buffer.resize(edit)
            model = model[:edit].ljust(edit, b"\0")
        elif edit[1]:
            buffer.write(*edit)
            model = over(model, *edit)
    assert bytes(buffer.content) == model == committed(buffer, before)


@given(DATA, WRITES, st.binary(max_size=50))
def test_partial_writes_keep_the_data_of_others(before: bytes, writes: list[tuple[int, bytes]], now: bytes) -> None:
    """Partial writes replace only their own bytes, including any zeros between the old end and a write beyond it."""
    buffer, size, model = WriteBuffer(before, new=False, append=False), len(before), now
    for offset, data in writes:
        if data:
            buffer.write(offset, data)
            if offset > size:
                model = over(model, size, bytes(offset - size))
            model = over(model, offset, data)
            size = max(size, offset + len(data))
    assert committed(buffer, now) == model


@given(DATA, st.lists(DATA, max_size=5), st.binary(max_size=50))
def test_appended_data_goes_to_the_current_end(before: bytes, writes: list[bytes], now: bytes) -> None:
    """Appended data goes to the current end of the file."""
    buffer = WriteBuffer(before, new=False, append=True)
    for data in writes:
        buffer.write(0, data)
    assert (bytes(buffer.content), committed(buffer, now)) == (before + b"".join(writes), now + b"".join(writes))


@pytest.mark.slow
@given(DATA, DATA, st.binary(max_size=50))
def test_truncated_file_replaces_all(before: bytes, data: bytes, now: bytes) -> None:
    """Committing a file that was opened with O_TRUNC replaces its whole content."""
    buffer = WriteBuffer(before, new=False, append=False)
    buffer.truncate()
    if data:
        buffer.write(0, data)
    assert committed(buffer, now) == data


def test_committed_data_is_not_written_again() -> None:
    """Data committed by fsync is not written again by close."""
    buffer = WriteBuffer(b"0123456789", new=False, append=False)
    buffer.write(0, b"a")
    buffer.mark_committed()
    assert not buffer.changed
    buffer.write(9, b"b")
    assert committed(buffer, b"xxxxxxxxxx") == b"xxxxxxxxxb"


@given(st.binary(min_size=1, max_size=30), st.integers(1, 40), st.binary(max_size=50))
def test_truncate_keeps_the_data_of_others_before_the_end(before: bytes, size: int, now: bytes) -> None:
    """ftruncate to the current size changes nothing. A smaller size keeps the latest data up to that size."""
    buffer = WriteBuffer(before, new=False, append=False)
    buffer.resize(size)
    if size == len(before):
        assert not buffer.changed
    elif size < len(before):
        assert committed(buffer, now) == now[:size].ljust(size, b"\0")
