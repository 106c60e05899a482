"""Bring back the claims that a restore has lost, from the nodes' encrypted copies.

A provider derives the ids and keys of its claims from the member card, so it needs only the card to find them.
"""

from __future__ import annotations

from collections.abc import Iterable, Iterator, Sequence
from functools import partial
from typing import TYPE_CHECKING, Final

from consilium.appkit import Nature, nature_of
from consilium.applications.claims import client, contract
from consilium.applications.claims.database.store import ClaimsDatabase, KnownClaim, KnownCover
from consilium.client import Session
from consilium.ledger.api import TRANSACTION_BYTES_MAX, Refused, codec

if TYPE_CHECKING:
    from consilium.applications.claims.database.tables import ClaimsTables
    from consilium.database import CommittedOperation

COVERS_MAX: Final = 1_000_000
NUMBERS_AHEAD_MAX: Final = 1_000
"""The largest number of lost claims on one card that a search finds."""


def missing_submissions(
    tables: ClaimsTables, operations: Iterable[CommittedOperation]
) -> Iterator[tuple[CommittedOperation, contract.Submit]]:
    """Yield the submissions whose claims are neither in the store nor in its outbox."""
    for operation in operations:
        if operation.name == "claims.submit":
            body = codec.decode(operation.body, contract.Submit, TRANSACTION_BYTES_MAX)
            if tables.claim(body.claim) is None and not tables.waiting(body.claim):
                yield operation, body


async def recover(
    session: Session, database: ClaimsDatabase, cover: KnownCover | None = None
) -> list[KnownClaim]:
    """Fetch and store the lost claims on one coverage, or on all stored coverages, and return them.

    A claim that the nodes cannot supply stays lost, and the ledger still refuses to bill its services again.
    """
    operations = await database.lost_operations("claims.submit")
    if not operations:
        return []
    lost_ids = await database.query(
        lambda tables: {body.claim for _, body in missing_submissions(tables, operations)}
    )
    if cover is None:
        lost_ids -= (
            database.searched_ids
        )  # A gateway synchronises often, and this search reads every coverage.
    if not lost_ids:
        return []
    covers = await database.all_covers(COVERS_MAX) if cover is None else [cover]
    recovered_claims = []
    for known_cover, number, claim_id in await database.query(partial(_locate, session, covers, lost_ids)):
        views = (known_cover.view.to(keys, known_cover.text.point) for keys in session.wallet.each_generation)
        view = next(view for view in views if view.claim(number) == claim_id)
        try:
            text = await client.bill_of(session, view, claim_id)
        except Refused as refusal:
            # A claim is searched for only once, so a fault of the node must not count as its answer.
            if nature_of(refusal) is Nature.OUTAGE or refusal.code == "rpc.internal":
                raise
            continue
        claim = KnownClaim(claim_id, view.look, session.identity, view.payer, number, text, None)
        if await database.keep_unless_erased(claim):
            recovered_claims.append(claim)
    if cover is None:
        database.searched_ids |= lost_ids
    return recovered_claims


def _locate(
    session: Session, covers: Sequence[KnownCover], lost_ids: set[bytes], tables: ClaimsTables
) -> list[tuple[KnownCover, int, bytes]]:
    """Return the coverage, number and id of each lost claim on these coverages.

    A card's claims are numbered consecutively, so the search ends at the first unused number after the stored claims.
    """
    locations = []
    for cover in covers:
        views = [cover.view.to(keys, cover.text.point) for keys in session.wallet.each_generation]
        next_number = tables.next_number(cover.view.look, session.identity)
        for number in range(next_number + NUMBERS_AHEAD_MAX):
            matching_ids = lost_ids.intersection(view.claim(number) for view in views)
            locations += [(cover, number, claim_id) for claim_id in matching_ids]
            if (
                number > next_number and not matching_ids
            ):  # One claim in the outbox may precede the lost ones.
                break
    return locations
