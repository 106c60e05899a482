"""Find the records that belong to others: their listings, their content records, and a document's Binaries."""

from __future__ import annotations

import asyncio
import re
from collections.abc import Collection, Iterator
from contextlib import contextmanager
from dataclasses import replace

from consilium.client.content_ids import content_ids_in, is_content, is_listing, listing_id
from consilium.client.continuations import chain_from
from consilium.client.crypto.envelope import Context
from consilium.client.crypto.records import open_as_author
from consilium.client.documents.listings import objects_in, parse_object
from consilium.client.operations.charts import charts
from consilium.client.operations.charts.access import Opened
from consilium.client.operations.network.history import RecordLine, records_of
from consilium.client.session import Session
from consilium.contracts.records.records import RECORDS
from consilium.ledger.errors import Refused


async def parts_of(
    session: Session, patient: bytes, record_ids: Collection[bytes], *, with_binaries: bool = True
) -> list[bytes]:
    """Return the records that an erasure or an export of these records must include.

    Only a record's content names its parts. It is read if its author has stored a large file in the chart.

    Args:
        session: The session of the patient, a representative or the author.
        patient: The patient's id.
        record_ids: The records, each of which stands for all its versions.
        with_binaries: Whether to include the Binaries to which their attachments refer.

    Returns:
        The ids of the parts that are not erased.

    Raises:
        Refused: `rpc.*` if a record cannot be read at present.
    """
    lines = {
        line.record: line for line in await records_of(session.rpc, patient, with_parts=True) if line.visible
    }
    authors = {line.author for line in lines.values() if is_content(line.record) or is_listing(line.record)}
    part_ids: set[bytes] = set()
    for author in authors:
        own_lines = {record_id: line for record_id, line in lines.items() if line.author == author}
        part_ids |= await _parts_among(session, own_lines, record_ids, with_binaries)
    return sorted(part_ids.difference(record_ids))


async def _parts_among(
    session: Session, lines: dict[bytes, RecordLine], record_ids: Collection[bytes], with_binaries: bool
) -> set[bytes]:
    owner_ids = _with_versions(lines, record_ids)
    owners = await _read(session, lines, owner_ids)
    urls = {
        _local_name(str(element["url"]))
        for owner in owners
        if with_binaries
        for element in objects_in(parse_object(owner.payload))
        if "Binary/" in str(element.get("url")) or str(element.get("url")).startswith("urn:uuid:")
    }
    urls -= {
        url for url in urls if url.removeprefix("Binary/").partition(".")[0] in map(bytes.hex, owner_ids)
    }
    binary_ids = {record_id for record_id in lines if f"Binary/{record_id.hex()}" in urls}
    if len(binary_ids) < len(urls):  # Only the headers have the sender's own names.
        bundles = {lines[owner_id].bundle for owner_id in owner_ids}
        has_only_urns = all(url.startswith("urn:") for url in urls)
        candidates = {
            record_id for record_id, line in lines.items() if line.bundle in bundles or not has_only_urns
        }
        for record in await _read(session, lines, candidates):
            header = record.header.fields
            is_in_reach = lines[record.record].bundle in bundles or not header.full_url.startswith("urn:")
            if (
                header.resource_type == "Binary"
                and is_in_reach
                and _local_name(header.full_url or f"Binary/{header.resource_id}") in urls
            ):
                binary_ids.add(record.record)
    binary_versions = _with_versions(lines, binary_ids)
    owners += await _read(session, lines, binary_versions)
    content_ids = {content_id for owner in owners for content_id in content_ids_in(owner.payload)}
    return lines.keys() & {*binary_ids, *content_ids, *map(listing_id, owner_ids | binary_versions)}


def _local_name(url: str) -> str:
    """Shorten a Binary's URL if it ends with a record id, which no other sender can have used."""
    url = url.partition("/_history")[0]
    return match[0] if (match := re.search(r"Binary/[0-9a-f]{32}$", url)) else url


def _with_versions(lines: dict[bytes, RecordLine], record_ids: Collection[bytes]) -> set[bytes]:
    later_ids = {line.record: line.later for line in lines.values() if line.later is not None}
    earlier_ids = {later_id: record_id for record_id, later_id in later_ids.items()}
    return lines.keys() & {
        version
        for record_id in record_ids
        for links in (later_ids, earlier_ids)
        for version in chain_from(record_id, links)
    }


async def _read(
    session: Session, lines: dict[bytes, RecordLine], record_ids: Collection[bytes]
) -> list[Opened]:
    """Read records or their listings. One that is denied, lost or a large file must not prevent an erasure."""
    owner_by_id = {
        listing_id(record_id) if listing_id(record_id) in lines else record_id: record_id
        for record_id in record_ids
        if not is_content(record_id) and not is_listing(record_id)
    }
    opened: list[Opened] = []
    if any(lines[record_id].author != session.identity for record_id in owner_by_id):
        with _unless_unreadable():
            async for part in charts.read_records(session, (), "PATRQT", list(owner_by_id), with_files=True):
                opened += part.opened
    else:
        for record_id in owner_by_id:
            with _unless_unreadable():
                if entry := await session.state(RECORDS, record_id):
                    context = Context(
                        session.chain_id, record_id, entry.compartment, entry.epoch, entry.author
                    )
                    envelope = await session.rpc.get_envelope(entry.envelope)
                    record = await asyncio.to_thread(
                        open_as_author, envelope, context, session.wallet.point_secret
                    )
                    opened.append(Opened(record_id, record.payload, record.header))
    return [replace(record, record=owner_by_id[record.record]) for record in opened]


@contextmanager
def _unless_unreadable() -> Iterator[None]:
    try:
        yield
    except Refused as refusal:
        if refusal.code.startswith(
            ("rpc.", "quota.", "custodian.stale", "vault.behind", "vault.unavailable")
        ):
            raise
