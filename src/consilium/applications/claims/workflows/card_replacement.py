"""Let a payer replace a patient's lost member card.

    card = await replace_card(session, book, lost)

The payer publishes three documents with `claims.cover`, so no contract rule is involved:

1. the secrets of the earlier cards, which only the new card's private code locates and decrypts;
2. a last, cancelled version of the coverage under the lost card;
3. the unchanged coverage under the new card.

The new secret derives from the lost one and the payer's key. A retry or a concurrent request therefore issues the
same card.
"""

from __future__ import annotations

from msgspec.structs import replace

from consilium.applications.claims import client
from consilium.applications.claims.contract import PLACE_TAKEN
from consilium.applications.claims.database.store import ClaimsDatabase, DatabaseOutbox, KnownCover
from consilium.applications.claims.errors import NOT_COVERED, UNKNOWN_CARD
from consilium.applications.claims.formats.fhir_coverages import plain_member_id
from consilium.applications.claims.model import cards
from consilium.applications.claims.model.cards import Card
from consilium.applications.claims.model.documents import is_replaced, marked_replaced, unmarked
from consilium.applications.claims.model.private_data import EARLIER_CARDS_MAX, EarlierCards
from consilium.applications.claims.workflows.billing import resume
from consilium.client import Session, require_not_erased
from consilium.ledger.api import Refused


async def replace_card(session: Session, database: ClaimsDatabase, lost_cover: KnownCover) -> Card:
    """Block a member card and return its replacement. If it was already replaced, return the current card.

    Raises Refused `claims.unknown_card`, `claims.not_covered`, `erasure.erased`.
    """
    old_card = lost_cover.card
    if old_card is None:
        raise UNKNOWN_CARD("only the payer that issued a card can replace it")
    await require_not_erased(session, lost_cover.text.person)
    await resume(session, database, lost_cover.view.look)
    lost_cover = await _refresh_cover(session, database, lost_cover)
    other_covers = [
        cover for cover in await database.cards_of(old_card.look) if cover.view.look != old_card.look
    ]
    successor = next((cover for cover in other_covers if not is_replaced(cover.text.cover)), None)
    coverage = unmarked(lost_cover.text.cover)
    if coverage.cancelled:
        raise NOT_COVERED("the coverage is cancelled, so it has no card to replace")
    if successor is not None and successor.card is not None:
        card = successor.card
    else:
        card = cards.successor(old_card, session.wallet)
        cover_content = replace(lost_cover.text, cover=coverage, point=card.point)
        successor = KnownCover(card, card.at(session.wallet.point), -1, cover_content)
        await database.keep_cover(successor)  # A published card must never be missing from the database.
    if successor.version < 0:
        earlier_cards = [old_card, *await client.earlier_cards(session, old_card)][:EARLIER_CARDS_MAX]
        await _publish_history(
            session,
            database,
            card,
            EarlierCards(tuple(earlier_card.secret for earlier_card in earlier_cards)),
        )
    if not is_replaced(lost_cover.text.cover):
        await _publish(
            session,
            database,
            old_card,
            lost_cover._replace(text=replace(lost_cover.text, cover=marked_replaced(coverage))),
        )
    if successor.version < 0:
        await _publish(session, database, card, successor)
    return card


async def cards_numbered(database: ClaimsDatabase, number: str) -> list[KnownCover]:
    """Return the coverages with this member number or identifier, including those whose card was replaced."""
    return await database.query(
        lambda tables: (
            tables.covers([plain_member_id(number)], "member") or tables.covers([number], "coverage")
        )
    )


async def _refresh_cover(session: Session, database: ClaimsDatabase, known_cover: KnownCover) -> KnownCover:
    """Return the latest published version of a coverage, and store it."""
    newer_version = await client.coverage(session, known_cover.view, known_cover.version + 1)
    if newer_version is not None:
        known_cover = known_cover._replace(version=newer_version[0], text=newer_version[1])
        await database.keep_cover(known_cover)
    return known_cover


async def _publish(session: Session, database: ClaimsDatabase, card: Card, known_cover: KnownCover) -> None:
    """Publish the coverage as its next version, unless an earlier attempt has already published it."""
    await resume(session, database, card.look)
    try:
        await client.cover(
            session, card, known_cover.text, known_cover.version + 1, DatabaseOutbox(database, card.look)
        )
    except Refused as refusal:
        if (
            refusal.code != PLACE_TAKEN.code
            or (await _refresh_cover(session, database, known_cover)).text != known_cover.text
        ):
            raise
        return
    try:
        await database.keep_cover(known_cover._replace(version=known_cover.version + 1))
    except Refused as refusal:  # The version is published, even if an erasure has deleted the coverage since.
        if refusal.code != "database.erased":
            raise


async def _publish_history(
    session: Session, database: ClaimsDatabase, card: Card, earlier_cards: EarlierCards
) -> None:
    await resume(session, database, card.look)
    try:
        await client.cover(session, card, earlier_cards, keep=DatabaseOutbox(database, card.look))
    except Refused as refusal:
        if refusal.code != PLACE_TAKEN.code:
            raise
