"""Put a large record into a chart without its content: from its listing, or else from its header and first chunk."""

from __future__ import annotations

from collections.abc import Sequence
from dataclasses import replace
from functools import partial

from consilium.client.content_ids import listing_id
from consilium.client.crypto.envelope import ENVELOPE_BYTES_MAX
from consilium.client.custody.record_keys import RangeSource, RecordKey
from consilium.client.documents import listings
from consilium.client.operations.charts import own_records
from consilium.client.operations.charts.access import Fetched, Opened, Withheld
from consilium.contracts.records.records import RECORDS
from consilium.gateway.shared.core.requester import FhirRequester
from consilium.ledger.errors import Refused


def as_listed(record_id: bytes, listing: Opened) -> Opened:
    """Return a listing as the record that it describes."""
    return replace(
        listing, record=record_id, payload=listings.listed_resource(listing.payload), is_listed=True
    )


async def describe(key: RecordKey, sources: Sequence[RangeSource], *, is_own: bool) -> Opened:
    """Describe a large record that has no listing. Raises Refused.

    A resource is downloaded if its beginning does not describe it, because it may hold results. So is an own one, which
    earlier releases have served whole.
    """
    record_id, size, preview = key.context.record, key.header.payload_bytes, key.preview()
    listing: bytes | None
    if (
        size > ENVELOPE_BYTES_MAX
        or not preview.lstrip().startswith(b"{")
        or "json" not in key.header.fields.media_type
    ):
        listing = listings.file_listing(record_id, key.header.fields, size)
    elif is_own or (listing := listings.preview_listing(record_id, preview, size)) is None:
        return Opened(record_id, b"".join([piece async for piece in key.plaintext(sources)]), key.header)
    return as_listed(record_id, Opened(record_id, listing, key.header))


async def read_own_listed(requester: FhirRequester, patient: bytes, record_ids: Sequence[bytes]) -> Fetched:
    """Read the institution's own records, and only describe the large ones."""
    session, keys = requester.session, list[RecordKey]()
    read = partial(own_records.read_own, session, requester.purpose, patient, partial=True)
    fetched = await read(record_ids, large_keys=keys)
    if not keys:
        return fetched
    listing_ids = [listing_id(key.context.record) for key in keys]
    entries = await session.states(RECORDS, listing_ids)
    stored_ids = [
        stored_id
        for stored_id, entry, key in zip(listing_ids, entries, keys, strict=True)
        if entry is not None and entry.author == key.entry.author
    ]
    listings_by_id = {listing.record: listing for listing in await read(stored_ids)}
    opened, withheld = list(fetched.opened), list(fetched.withheld)
    for key in keys:
        record_id = key.context.record
        try:
            if listing := listings_by_id.get(listing_id(record_id)):
                opened.append(as_listed(record_id, listing))
            else:
                vault = partial(session.rpc.envelope_range, key.entry.envelope)
                opened.append(await describe(key, [vault], is_own=True))
        except Refused as refusal:
            withheld.append(Withheld(0, record_id, refusal))
    return Fetched(tuple(opened), tuple(withheld))
