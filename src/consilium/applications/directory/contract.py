"""The directory contract. It stores, for each institution, the digest of its published listing and its expiry."""

from __future__ import annotations

from typing import Annotated, Final

from consilium.contracts.api import (
    DAY_MS,
    ID_BYTES,
    Contract,
    OperationSpec,
    Quota,
    Refusal,
    application_slot,
    documents,
    fields,
)
from consilium.ledger.api import OperationContext, codec

LIFETIME_MS_MAX: Final = 90 * DAY_MS
LISTING_BYTES_MAX: Final = 1_000_000
"""The size limit of a listing, which every patient's browser downloads."""
MEDIA_TYPE: Final = "application/fhir+json"


class ListServices(codec.Wire, frozen=True):
    """`directory.list`: an institution makes one of its published documents its listing, for at most 90 days.

    Repeating it renews or replaces the listing.
    """

    document: Annotated[codec.Bytes32, fields.DOCUMENT]
    until_ms: fields.Instant


class Unlist(codec.Wire, frozen=True):
    """`directory.unlist`: an institution removes its listing."""


class Listed(codec.Wire, frozen=True):
    """An institution's listing, with the time at which the institution last confirmed it."""

    document: Annotated[codec.Bytes32, fields.DOCUMENT]
    confirmed_ms: fields.Time
    until_ms: fields.Instant


BAD_DOCUMENT: Final = Refusal(
    "directory.bad_document",
    "The document belongs to another institution, is not FHIR JSON, or is larger than 1 MB.",
    "Publish the listing with `consilium directory list`, and shorten it if it is too large.",
)
BAD_PERIOD: Final = Refusal(
    "directory.bad_period",
    "A listing must end in the future, and within 90 days.",
    "Choose an earlier end, and renew the listing before it lapses.",
)
NOT_LISTED: Final = Refusal(
    "directory.not_listed",
    "The institution has no listing.",
    "Publish one with `consilium directory list FILE`.",
)

LISTINGS: Final = application_slot("directory", "listings", (ID_BYTES,), Listed, 64)


def _list(body: ListServices, context: OperationContext) -> None:
    document = documents.served(context.state, body.document)
    if (
        document.publisher != context.sender
        or document.media_type != MEDIA_TYPE
        or document.size > LISTING_BYTES_MAX
    ):
        raise BAD_DOCUMENT(body.document.hex())
    if not context.time_ms < body.until_ms <= context.time_ms + LIFETIME_MS_MAX:
        raise BAD_PERIOD(f"until {body.until_ms} ms")
    LISTINGS.put(context.state, Listed(body.document, context.time_ms, body.until_ms), context.sender)


def _unlist(_body: Unlist, context: OperationContext) -> None:
    if LISTINGS.get(context.state, context.sender) is None:
        raise NOT_LISTED(context.sender.hex())
    context.state.delete(LISTINGS.key(context.sender))


CONTRACT: Final = Contract(
    name="directory",
    operations=(
        OperationSpec("directory.list", ListServices, _list),
        OperationSpec("directory.unlist", Unlist, _unlist, quota=Quota.NEVER_REFUSED),
    ),
    slots=(LISTINGS,),
    refusals=(BAD_DOCUMENT, BAD_PERIOD, NOT_LISTED),
)
