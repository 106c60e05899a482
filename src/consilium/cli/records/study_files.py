"""Cut a study's saved content records into DICOM files, which any viewer can open."""

from __future__ import annotations

from collections.abc import Callable, Mapping, Sequence
from functools import lru_cache
from pathlib import Path
from typing import Any, Final

import msgspec

from consilium.client.content_ids import is_content
from consilium.client.documents.listings import parse_object
from consilium.client.user_files import private_folder, read_given, whole_file
from consilium.formats.dicom.layout import BatchIndex, batches_of
from consilium.ledger.errors import Refused

RECORD_BYTES_MAX: Final = 128 * 1024 * 1024


def content_ids_of(study: Mapping[str, Any]) -> list[bytes]:
    """Return the records that hold an ImagingStudy's images."""
    if study.get("status") == "entered-in-error":
        return []
    return [record_id for batch in batches_of(study) for record_id in (batch.index_id, *batch.content_ids)]


def write_study(study: Mapping[str, Any], read_record: Callable[[bytes], bytes], folder: Path) -> int:
    """Write a study's files as `SERIES/INSTANCE.dcm`, and return their number. This blocks.

    Raises Refused `cli.unwritable` or `sealing.damaged`.
    """
    read_record, paths = lru_cache(maxsize=1)(read_record), set()
    for batch in batches_of(study):
        try:
            index = msgspec.json.decode(read_record(batch.index_id), type=BatchIndex)
        except msgspec.DecodeError, UnicodeError, RecursionError:
            raise _damaged() from None
        position = 0
        for instance in index.instances:
            end = instance.offset + instance.size
            if instance.offset < position or end > index.pack_bytes * len(batch.content_ids):
                raise _damaged()
            position, path = instance.offset, folder / instance.series / f"{instance.uid}.dcm"
            private_folder(path.parent)
            path.unlink(missing_ok=True)  # A later batch replaces an earlier file.
            with whole_file(path) as file:
                while position < end:
                    number, start = divmod(position, index.pack_bytes)
                    if not (piece := read_record(batch.content_ids[number])[start : start + end - position]):
                        raise _damaged()
                    position += file.write(piece)
            paths.add(path)
    return len(paths)


def write_saved_studies(saved_files: Sequence[Mapping[str, Any]], folder: Path) -> None:
    """Write a folder of DICOM files for each study that `records read` has saved with all its content."""
    paths = {bytes.fromhex(file["record"]): Path(file["file"]) for file in saved_files}

    def read_record(record_id: bytes) -> bytes:
        return read_given(paths[record_id], RECORD_BYTES_MAX)

    for file in saved_files:
        if file["resource_type"] == "ImagingStudy" and not is_content(
            record_id := bytes.fromhex(file["record"])
        ):
            study = parse_object(read_record(record_id))
            if (content_ids := set(content_ids_of(study))) and content_ids <= paths.keys():
                write_study(study, read_record, folder / file["record"])


def _damaged() -> Refused:
    return Refused("sealing.damaged", "the study's index is damaged, or was written by a newer release")
