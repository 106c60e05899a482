"""Split a patient's chart into bundles that fit the ledger's and the memory limits."""

from __future__ import annotations

import hashlib
import json
import uuid
from collections.abc import Iterator, Sequence
from typing import Final

from consilium.contracts.records.records import BUNDLE_RECORDS_MAX
from consilium.ingest.readers.charts import Chart
from consilium.ingest.readers.reference_names import is_urn, with_references
from consilium.ingest.readers.spool import Spool, SpooledResource
from consilium.ingest.validation.bundle import Bundle, Entry, patient_key

PART_BYTES_MAX: Final = 64 * 1024**2
"""The maximum size of one part in memory."""
EMPTY_PATIENT: Final = b'{"resourceType":"Patient"}'


def parts_of(chart: Chart, spool: Spool) -> Iterator[Sequence[int]]:
    """Yield the spool positions of each part's records."""
    positions: list[int] = []
    size = 0
    for position in chart.places:
        length = spool.size(position)
        if positions and (len(positions) == BUNDLE_RECORDS_MAX or size + length > PART_BYTES_MAX):
            yield positions
            positions, size = [], 0
        positions.append(position)
        size += length
    if positions:
        yield positions


def digest_of(positions: Sequence[int], spool: Spool) -> bytes:
    """Return a SHA-256 that identifies a part by its records' bytes."""
    digest = hashlib.sha256()
    for position in positions:
        digest.update(hashlib.sha256(spool.get(position).raw).digest())
    return digest.digest()


def bundle_of(chart: Chart, positions: Sequence[int], spool: Spool, digest: bytes) -> Bundle:
    """Load a part's records as a Bundle, with its Patient."""
    entries = []
    start = 0
    new_urns = _content_urns(chart, spool) if len(positions) < len(chart.places) else {}
    for index, position in enumerate(positions):
        resource = spool.get(position)
        if new_urns:
            full_url = new_urns.get(resource.full_url or "", resource.full_url)
            resource = resource._replace(raw=with_references(resource.raw, new_urns), full_url=full_url)
        entries.append(_entry(resource, index, start))
        start += len(resource.raw)
    person = chart.person
    index = next(
        (
            positions.index(patient_position)
            for patient_position in (person.places if person else ())
            if patient_position in positions
        ),
        -1,
    )
    separate_patient = None
    if index < 0 and person is not None and person.places:
        separate_patient = _entry(spool.get(person.places[0]), -1, 0)
    elif index < 0:
        patient_json = (
            EMPTY_PATIENT
            if person is None or person.left_out is None
            else json.dumps(person.left_out, default=str).encode()
        )
        separate_patient = Entry(
            -1, None if person is None else person.full_url, "Patient", None, (0, 0), patient_json
        )
    patient = separate_patient or entries[index]
    key = patient_key(json.loads(patient.raw), patient.full_url, digest)
    return Bundle(tuple(entries), index, key, start, separate_patient)


def _content_urns(chart: Chart, spool: Spool) -> dict[str, str]:
    """Derive a URN from the content of each entry that has only a URN for a name.

    A reference from one part to another is resolved across bundles, where the sender may have reused its own URN.
    """
    new_urns = {}
    for resource in map(spool.get, chart.places):
        urn = resource.full_url or ""
        if is_urn(urn) and resource.kind != "Patient" and resource.id is None and resource.version is None:
            digest = hashlib.sha256(urn.encode() + resource.raw).digest()
            new_urns[urn] = uuid.UUID(bytes=digest[:16], version=4).urn
    return new_urns


def _entry(resource: SpooledResource, index: int, start: int) -> Entry:
    span = (start, start + len(resource.raw))
    return Entry(
        index,
        resource.full_url,
        resource.kind,
        resource.id,
        span,
        resource.raw,
        resource.condition,
        None,
        resource.version,
        resource.classes,
    )
