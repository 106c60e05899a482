"""The stored form of a study (docs/adr/0232-dicomweb.md).

An ImagingStudy refers to batches. A batch is one run of bytes that is cut into content records of equal size, and an
index with the offset of each file.
"""

from __future__ import annotations

import re
from collections.abc import Mapping
from typing import Annotated, Any, Final, Literal, NamedTuple, TypeAlias

import msgspec

from consilium.formats.dicom.attributes import SERIES_NUMBER, number_of
from consilium.formats.fhir.values import parts

BATCH_EXTENSION: Final = "urn:consilium:dicom-batch"
UID_SYSTEM: Final = "urn:dicom:uid"
UID_PATTERN: Final = r"[0-9A-Za-z][0-9A-Za-z.\-]{0,63}"
"""A UID as devices write it. Some use letters or leading zeros, although the standard forbids that."""
PACK_BYTES: Final = 8 * 1024 * 1024 - 4096
"""The size of a content record. It is just below a power of two, so that padding adds almost nothing."""
EXPLICIT_LITTLE_ENDIAN: Final = "1.2.840.10008.1.2.1"
EXPLICIT_BIG_ENDIAN: Final = "1.2.840.10008.1.2.2"

Uid: TypeAlias = Annotated[str, msgspec.Meta(pattern=rf"^{UID_PATTERN}\Z")]
Count: TypeAlias = Annotated[int, msgspec.Meta(ge=0)]
Span: TypeAlias = tuple[Count, Count]
"""An offset and a size in bytes."""
Elements: TypeAlias = dict[str, dict[str, Any]]
_CONTENT_REFERENCE: Final = re.compile(r"urn:consilium:content:([0-9a-f]{32})")


class Details(msgspec.Struct, frozen=True, rename="camel"):
    """An instance's attributes, and the places of its large values, which count from the start of its file.

    `fragments` has the parts of each compressed frame. It is empty for uncompressed pixels, which have `frame_bits`
    in each frame.
    """

    attributes: Elements
    bulk: dict[str, Span]
    fragments: list[list[Span]]
    frame_bits: Count


class IndexedInstance(msgspec.Struct, frozen=True, rename="camel"):
    """An instance in a batch. `frames` is 0 if it is no image, and `details` is the place of its `Details` as JSON."""

    series: Uid
    uid: Uid
    sop_class: Uid
    transfer_syntax: Uid
    number: int | None
    frames: Count
    rows: int | None
    columns: int | None
    bits: int | None
    size: Count
    digest: str = ""
    """The BLAKE2b-256 hash of the file, in hexadecimal."""
    offset: Count = 0
    details: Span = (0, 0)
    position: float = 0.0
    """This and the next two are the results of `geometry`. Releases before 0.6.0 did not store them."""
    orientation: str = ""
    laterality: str = ""
    rejects: tuple[str, ...] = ()
    """The UIDs of the instances that it rejects, if it is an archive's rejection note."""

    def viewing_order(self, series: Elements) -> tuple[int, str, int, float]:
        """Return the instance's sort key, given the attributes of its series."""
        return number_of(series, SERIES_NUMBER) or 0, self.series, self.number or 0, self.position


class BatchIndex(msgspec.Struct, frozen=True, rename="camel"):
    """The content of an index record. `series` has the attributes that a search returns for each series."""

    version: Literal[1]
    pack_bytes: Annotated[int, msgspec.Meta(ge=1, le=PACK_BYTES)]
    series: dict[str, Elements]
    instances: list[IndexedInstance]


class Batch(NamedTuple):
    """The record ids of a batch."""

    index_id: bytes
    content_ids: tuple[bytes, ...]

    def extension(self) -> dict[str, Any]:
        """Return the extension with which an ImagingStudy refers to this batch."""
        roles = [("index", self.index_id), *(("content", record_id) for record_id in self.content_ids)]
        references = [
            {"url": role, "valueUri": f"urn:consilium:content:{record_id.hex()}"} for role, record_id in roles
        ]
        return {"url": BATCH_EXTENSION, "extension": references}


def batches_of(study: Mapping[str, Any]) -> list[Batch]:
    """Return an ImagingStudy's batches, oldest first. A study that only describes an archive's images has none."""
    return [
        Batch(index_id, _record_ids(extension, "content"))
        for extension in parts(study.get("extension"))
        if extension.get("url") == BATCH_EXTENSION
        for index_id in _record_ids(extension, "index")
    ]


def uid_of(study: Mapping[str, Any]) -> str:
    """Return an ImagingStudy's Study Instance UID, or an empty text."""
    uids = (
        str(identifier.get("value")).removeprefix("urn:oid:")
        for identifier in parts(study.get("identifier"))
        if identifier.get("system") == UID_SYSTEM
    )
    return next((uid for uid in uids if re.fullmatch(UID_PATTERN, uid)), "")


def _record_ids(batch_extension: Mapping[str, Any], role: str) -> tuple[bytes, ...]:
    return tuple(
        bytes.fromhex(match[1])
        for extension in parts(batch_extension.get("extension"))
        if extension.get("url") == role
        if (match := _CONTENT_REFERENCE.fullmatch(str(extension.get("valueUri"))))
    )
