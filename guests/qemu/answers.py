"""Validates QMP replies, because a VM may have compromised its QEMU process. Source: QEMU's QMP reference.

Only the fields listed in this module are passed on to clusterd-guests.
"""

from __future__ import annotations

from functools import cache
from typing import Annotated, Any, NotRequired

from pydantic import AfterValidator, Field, TypeAdapter
from typing_extensions import TypedDict


def clean_text(text: str) -> str:
    """Truncate a text received from QEMU, and remove line breaks and other unprintable characters."""
    return "".join(filter(str.isprintable, text[:300]))


_Name = Annotated[str, Field(pattern=r"^[\w#.-]{1,80}$")]
_Text = Annotated[str, AfterValidator(clean_text)]
_Count = Annotated[int, Field(ge=0, lt=1 << 56)]  # so that the sum for all disks fits into a message
_FEW = Field(max_length=512)  # a VM has at most 57 disks, and each up to six block nodes


class _Status(TypedDict):
    status: _Name


class _Bitmap(TypedDict):
    name: NotRequired[_Text]
    recording: bool
    inconsistent: NotRequired[bool]
    count: _Count


class _Server(TypedDict):
    id: _Name


class _Details(TypedDict, total=False):
    compat: _Text


class _Format(TypedDict, total=False):
    data: _Details


class _Descriptor(TypedDict, total=False):
    opaque: _Text


_Image = TypedDict(
    "_Image",
    {
        "virtual-size": _Count,
        "backing-filename": NotRequired[_Text],
        "format-specific": NotRequired[_Format],
    },
)
_Node = TypedDict(
    "_Node",
    {
        "node-name": _Name,
        "ro": bool,
        "image": _Image,
        "dirty-bitmaps": NotRequired[Annotated[list[_Bitmap], _FEW]],
    },
)
_Job = TypedDict(
    "_Job",
    {
        "id": _Name,
        "status": _Name,
        "error": NotRequired[_Text],
        "current-progress": _Count,
        "total-progress": _Count,
    },
)
_Memory = TypedDict("_Memory", {"dirty-sync-count": _Count, "remaining": _Count, "total": _Count})
_Migration = TypedDict("_Migration", {"status": _Name, "error-desc": _Text, "ram": _Memory}, total=False)
_Totals = TypedDict("_Totals", {"rd_bytes": _Count, "wr_bytes": _Count})  # noqa: UP013  like the others
_Statistics = TypedDict("_Statistics", {"node-name": NotRequired[_Name], "stats": _Totals})
_Added = TypedDict("_Added", {"fdset-id": _Count})
_Set = TypedDict("_Set", {"fdset-id": _Count, "fds": Annotated[list[_Descriptor], _FEW]})

_SHAPES: dict[str, Any] = {
    "query-status": _Status,
    "query-named-block-nodes": Annotated[list[_Node], _FEW],
    "query-jobs": Annotated[list[_Job], _FEW],
    "query-blockstats": Annotated[list[_Statistics], _FEW],
    "query-migrate": _Migration,
    "query-fdsets": Annotated[list[_Set], _FEW],
    "query-vnc-servers": Annotated[list[_Server], _FEW],
    "add-fd": _Added,
    "qom-get": _Name,
}


def check_answer(command: str, answer: object) -> Any:
    """Return the validated fields of a QMP reply, or None if this module has no schema for the command.

    Raises ValueError if the reply does not match the schema.
    """
    if command not in _SHAPES:
        return None
    return _adapter(command).validate_python(answer, strict=True)


@cache
def _adapter(command: str) -> TypeAdapter[Any]:
    return TypeAdapter(_SHAPES[command])
