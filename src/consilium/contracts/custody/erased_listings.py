"""The erasure contract of protocol version 10, in which a record's listing is erased with it, whichever client asks."""

from __future__ import annotations

import hashlib
from typing import Final

import msgspec

from consilium.contracts.custody import erasure_restoration, patient_authors
from consilium.contracts.erasure.erasure_types import RECORDS_PER_ERASURE_MAX, ErasureVerdict, RequestErasure
from consilium.contracts.kernel import weights
from consilium.contracts.kernel.operation import amended
from consilium.contracts.records import records
from consilium.contracts.writing import corrections
from consilium.ledger.execution import OperationContext
from consilium.ledger.state import StateReader

_LISTING: Final = b"consilium/listing-id/1"
_PREFIX_BYTES: Final = 10


def _listing_of(state: StateReader, record_id: bytes) -> bytes | None:
    """Return the id of a record's listing, if its author has anchored one in the same place, and it is not erased."""
    prefix = record_id[:_PREFIX_BYTES]
    listing_id = (prefix + hashlib.sha256(_LISTING + prefix).digest())[: len(record_id)]
    record, listing = records.RECORDS.get(state, record_id), records.RECORDS.get(state, listing_id)
    if record is None or listing is None or records.is_erased(state, listing):
        return None
    is_alike = (listing.author, listing.compartment, listing.also) == (
        record.author,
        record.compartment,
        record.also,
    )
    # A listing with versions could push the request over its limit.
    return listing_id if is_alike and corrections.VERSIONS.get(state, listing_id) is None else None


def request(body: RequestErasure, context: OperationContext) -> ErasureVerdict:
    """Request an erasure as in version 7, and add the records' listings as far as they fit."""
    if body.records is not None:
        version_ids = corrections.with_versions(body.records, context)
        context.charge(weights.FACT * len(version_ids))
        listing_ids = dict.fromkeys(_listing_of(context.state, record_id) for record_id in version_ids)
        added_ids = [listing_id for listing_id in listing_ids if listing_id and listing_id not in version_ids]
        room = RECORDS_PER_ERASURE_MAX - len(version_ids)
        body = msgspec.structs.replace(body, records=[*body.records, *added_ids[:room]])
    return patient_authors.request_erasure(body, context)


ERASURE: Final = amended(erasure_restoration.ERASURE, {"erasure.request": request})
