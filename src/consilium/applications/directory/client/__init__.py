"""Publish an institution's listing, and load the directory.

await directory.list(clinic, Path("listing.json").read_bytes())
for one in await directory.listings(session): ...
"""

from __future__ import annotations

import asyncio
from typing import Final

import msgspec

from consilium.applications.directory import contract
from consilium.applications.directory.client.catalogue import listings as listings
from consilium.applications.directory.errors import BAD_LISTING
from consilium.applications.directory.formats import listing, unused
from consilium.client import Committed, Session, credentials, in_parts, published_documents as documents
from consilium.contracts.api import DAY_MS, document_digest
from consilium.formats import strict

DOCUMENT: Final = "directory.listing"
CLOCK_MARGIN_MS: Final = DAY_MS
"""An end that exceeds the limit by less than this is shortened, because `90d` counts from the caller's clock."""
_ENCODER: Final = msgspec.json.Encoder(decimal_format="number")


async def list(session: Session, bundle: bytes, until_ms: int | None = None) -> contract.Listed:
    """Publish or replace the institution's listing. If the content is unchanged, this only renews it.

    Args:
        bundle: A FHIR Bundle in JSON.
        until_ms: When the listing lapses. The default is the limit of 90 days.

    Returns:
        The listing's state entry.

    Raises:
        Refused: `directory.bad_listing`, `directory.bad_period`, `documents.*`, and as `Session.submit`.
    """
    resources = await asyncio.to_thread(listing.read, bundle)
    until_ms = await _end_of(session, until_ms)
    entries = [{"resource": one} for one in resources.values()]
    content = _ENCODER.encode({"resourceType": "Bundle", "type": "collection", "entry": entries})
    if len(content) > contract.LISTING_BYTES_MAX:
        raise BAD_LISTING(f"it has {len(content)} bytes; the limit is {contract.LISTING_BYTES_MAX}")

    unused.report(resources)

    async def check_licence(practitioner: listing.Resource) -> None:
        if not await credentials.is_licensed(session, listing.identity_of(practitioner) or b""):
            strict.note(
                f"{listing.reference_to(practitioner)} has no valid licence, and is hidden until then."
            )

    await in_parts(listing.of_type(resources, "Practitioner"), check_licence)
    previous = next(iter(await documents.find(session.rpc, session.identity, DOCUMENT)), None)
    version = previous.about.version if previous else 0
    served = previous.digest if previous and previous.about.withdrawn_ms is None else None
    if served == document_digest(session.identity, DOCUMENT, version, contract.MEDIA_TYPE, content):
        return await _confirm(session, served, until_ms)
    digest, _ = await documents.publish(session, content, DOCUMENT, version + 1, contract.MEDIA_TYPE)
    listed = await _confirm(session, digest, until_ms)
    if served is not None:
        await documents.withdraw(session, served)  # Every node would otherwise keep serving the old version.
    return listed


async def renew(session: Session, until_ms: int | None = None) -> contract.Listed:
    """Confirm that the institution's listing is still correct, even if it has lapsed.

    Args:
        until_ms: When the listing lapses. The default is the limit of 90 days.

    Returns:
        The listing's state entry.

    Raises:
        Refused: `directory.not_listed`, `directory.bad_period`, and as `Session.submit`.
    """
    return await _confirm(session, (await _own(session)).document, await _end_of(session, until_ms))


async def unlist(session: Session) -> Committed:
    """Remove the institution's listing from the directory.

    Returns:
        The committed transaction.

    Raises:
        Refused: `directory.not_listed`, and as `Session.submit`.
    """
    await _own(session)
    return await session.act("directory.unlist", contract.Unlist(), certified=True)


async def _own(session: Session) -> contract.Listed:
    if (listed := await session.state(contract.LISTINGS, session.identity)) is None:
        raise contract.NOT_LISTED(session.identity.hex())
    return listed


async def _end_of(session: Session, until_ms: int | None) -> int:
    time_ms = await session.tip_ms()
    latest_ms = time_ms + contract.LIFETIME_MS_MAX
    if until_ms is not None and not time_ms < until_ms < latest_ms + CLOCK_MARGIN_MS:
        raise contract.BAD_PERIOD(f"until {until_ms} ms")
    return min(until_ms or latest_ms, latest_ms)


async def _confirm(session: Session, document: bytes, until_ms: int) -> contract.Listed:
    await session.act("directory.list", contract.ListServices(document, until_ms), certified=True)
    return await _own(session)
