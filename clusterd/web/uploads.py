"""Reads file upload forms: `<form enctype="multipart/form-data">`, as browsers send it (RFC 7578).

These forms can be large, so only a few are held in memory at a time. Further uploads wait for their turn.
"""

from __future__ import annotations

import re
from dataclasses import dataclass, field

from starlette.requests import Request

from clusterd.client import UsageError
from clusterd.web.requests import MAX_BODY, MAX_FIELDS, read_body, read_form

MAX_FILE = 4 << 20
"""Maximum number of bytes of a file that a browser can send, even if the cluster accepts larger files."""
_BOUNDARY = re.compile(r'^multipart/form-data;.*boundary="?([^";]{1,70})"?\s*(;|$)', re.IGNORECASE)
_NAME = re.compile(rb'[; ]name="([^"\r\n]*)"')
_FILE_NAME = re.compile(rb'filename="([^"\r\n]*)"')


@dataclass(frozen=True, slots=True)
class Upload:
    """The content of a submitted upload form.

    files: field name -> (the uploaded file's name without its directory, the file's content).
    """

    fields: dict[str, str] = field(repr=False)
    files: dict[str, tuple[str, bytes]] = field(repr=False)


def body_limit(file_bytes: int) -> int:
    """Return the maximum request size for a form that uploads a file of `file_bytes` bytes.

    The limit allows for CR LF line endings or base64 encoding, which can double the file's size.
    """
    return 2 * min(file_bytes, MAX_FILE) + MAX_BODY


async def read_upload(request: Request, most: int) -> Upload:
    """Read and parse a submitted form. Raises UsageError if it is invalid or larger than `most` bytes."""
    found = _BOUNDARY.match(request.headers.get("content-type", ""))
    if found is None:
        return Upload(await read_form(request, min(most, MAX_BODY)), {})
    return parse_upload(await read_body(request, most), found[1].encode("latin-1", "replace"))


def parse_upload(body: bytes, boundary: bytes) -> Upload:
    """Return the fields in the body of a form. Raises UsageError."""
    upload = Upload({}, {})
    parts = (b"\r\n" + body).split(b"\r\n--" + boundary, MAX_FIELDS + 1)
    if len(parts) < 2 or not parts[-1].startswith(b"--"):
        raise UsageError(f"the form is incomplete, or has more than {MAX_FIELDS} fields")
    for part in parts[1:-1]:
        head, blank, content = part.partition(b"\r\n\r\n")
        name = _NAME.search(head)
        if not blank or name is None:
            raise UsageError("the form is not valid")
        key = name[1].decode("utf-8", "replace")
        if (file := _FILE_NAME.search(head)) is None:
            upload.fields[key] = content.decode("utf-8", "replace")
        elif file[1] or content:  # browsers send an empty part if no file was chosen
            given = file[1].replace(b"%22", b'"').decode("utf-8", "replace")
            upload.files[key] = re.split(r"[/\\]", given)[-1], content
    return upload
