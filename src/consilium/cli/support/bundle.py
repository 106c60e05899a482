"""Assemble the support bundle.

If a collector fails, its file contains the error, and the other files are unaffected.
"""

from __future__ import annotations

import gzip
import io
import json
import tarfile
from collections.abc import Callable
from dataclasses import dataclass
from typing import Any, Final

from consilium.cli.error_catalogue import load_all
from consilium.cli.support.parts import PARTS, Node, assign_node_aliases
from consilium.ledger.errors import Refused, sole_error
from consilium.runtime import disk_errors
from consilium.runtime.clock import wall_s

FOLDER: Final = "consilium-support"
FILE_MODE: Final = 0o600


@dataclass(frozen=True, slots=True)
class Part:
    """One file of the bundle. `problem` is the error code or exception name if its collector failed."""

    name: str
    what: str
    raw: bytes
    problem: str = ""


def gather(
    node: Node, progress: Callable[[int, int], None] = lambda finished_count, total: None
) -> list[Part]:
    """Run every collector, recording failures instead of raising them."""
    parts: list[Part] = []
    assign_node_aliases(node)
    for number, (name, collector) in enumerate(PARTS.items()):
        progress(number, len(PARTS))
        description = (collector.__doc__ or "").partition("\n")[0]
        try:
            parts.append(Part(name, description, _encode(collector(node))))
        except Exception as error:  # noqa: BLE001 - a collector may fail on a broken node, but the rest must run
            problem = _describe_error(node, sole_error(error))
            parts.append(Part(name, description, _encode(problem), str(problem["code"])))
    return parts


def pack(parts: list[Part]) -> bytes:
    """Pack the parts into a tar.gz archive without host or user names."""
    buffer = io.BytesIO()
    with (
        gzip.GzipFile(filename="", mode="wb", fileobj=buffer, mtime=0) as gzip_stream,
        tarfile.open(fileobj=gzip_stream, mode="w") as archive,
    ):
        for part in parts:
            tar_info = tarfile.TarInfo(f"{FOLDER}/{part.name}")
            tar_info.size, tar_info.mode, tar_info.mtime = len(part.raw), FILE_MODE, int(wall_s())
            archive.addfile(tar_info, io.BytesIO(part.raw))
    return buffer.getvalue()


def _describe_error(node: Node, error: BaseException) -> dict[str, Any]:
    error = disk_errors.refusal_of(error) or error
    if isinstance(error, Refused):
        error_json = {"code": error.code, "detail": node.redactor.text(error.detail)}
        catalogue_entry = load_all(skip_broken=True).get(error.code)
        return error_json if catalogue_entry is None else {**error_json, "cause": catalogue_entry.cause}
    return {"code": type(error).__name__, "detail": node.redactor.text(str(error))}


def _encode(value: Any) -> bytes:
    text = value if isinstance(value, str) else json.dumps(value, ensure_ascii=False, indent=1) + "\n"
    return text.encode("utf-8", "backslashreplace")
