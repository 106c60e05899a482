"""Lay out received files as the content records of one batch."""

from __future__ import annotations

from collections.abc import Iterator, Sequence
from itertools import chain

import msgspec

from consilium.client.crypto.envelope import HeaderFields
from consilium.formats.dicom.layout import PACK_BYTES, BatchIndex
from consilium.gateway.protocols.dicomweb.media import OCTETS
from consilium.gateway.protocols.dicomweb.uploads import ReceivedFile, Upload
from consilium.gateway.shared.files.storing import Content


def pack(upload: Upload, files: Sequence[ReceivedFile], study_header: HeaderFields) -> list[Content]:
    """Return a batch's index, followed by its content records.

    The details come first, so that a viewer usually finds them and the first image in one record. The files follow in
    viewing order.
    """
    files = sorted(files, key=lambda file: file.entry.viewing_order(file.summary.series))
    details_offset, offset, entries = 0, sum(len(file.details) for file in files), []
    for file in files:
        entries.append(
            msgspec.structs.replace(file.entry, offset=offset, details=(details_offset, len(file.details)))
        )
        details_offset, offset = details_offset + len(file.details), offset + len(file.content)
    series = {file.entry.series: file.summary.series for file in files}
    index = msgspec.json.encode(BatchIndex(1, PACK_BYTES, series, entries))
    # The records keep the study's names, so that a patient who withholds the study also withholds its images.
    header = msgspec.structs.replace(study_header, media_type=OCTETS)
    contents = [Content([index], len(index), msgspec.structs.replace(header, media_type="application/json"))]
    spans_by_pack: list[tuple[list[range], list[range]]] = [([], []) for _ in range(0, offset, PACK_BYTES)]
    for number, span in _cut([file.details for file in files], 0):
        spans_by_pack[number][0].append(span)
    for number, span in _cut([file.content for file in files], details_offset):
        spans_by_pack[number][1].append(span)
    for details_spans, content_spans in spans_by_pack:
        pieces = chain(upload.details.read(*details_spans), upload.contents.read(*content_spans))
        contents.append(Content(pieces, sum(map(len, (*details_spans, *content_spans))), header))
    return contents


def _cut(spans: Sequence[range], offset: int) -> Iterator[tuple[int, range]]:
    """Place spans one after another from an offset, and yield their pieces with the number of each piece's record."""
    for span in spans:
        while span:
            piece = span[: PACK_BYTES - offset % PACK_BYTES]
            yield offset // PACK_BYTES, piece
            span, offset = span[len(piece) :], offset + len(piece)
