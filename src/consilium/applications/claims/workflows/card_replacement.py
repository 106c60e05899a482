"""Replace a lost member card, as its payer.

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


async def replace_card(session: Session, book: ClaimsDatabase, lost: KnownCover) -> Card:
    """Block a member card and return its replacement. If it was already replaced, return the current card.

    Raises Refused `claims.unknown_card`, `claims.not_covered`, `erasure.erased`.
    """
    old = lost.card
    if old is None:
        raise UNKNOWN_CARD("only the payer that issued a card can replace it")
    await require_not_erased(session, lost.text.person)
    await resume(session, book, lost.view.look)
    lost = await _refreshed(session, book, lost)
    others = [one for one in await book.cards_of(old.look) if one.view.look != old.look]
    successor = next((one for one in others if not is_replaced(one.text.cover)), None)
    terms = unmarked(lost.text.cover)
    if terms.cancelled:
        raise NOT_COVERED("the coverage is cancelled, so it has no card to replace")
    if successor is not None and successor.card is not None:
        card = successor.card
    else:
        card = cards.successor(old, session.wallet)
        text = replace(lost.text, cover=terms, point=card.point)
        successor = KnownCover(card, card.at(session.wallet.point), -1, text)
        await book.keep_cover(successor)  # A published card must never be missing from the database.
    if successor.version < 0:
        earlier = [old, *await client.earlier_cards(session, old)][:EARLIER_CARDS_MAX]
        await _publish_history(session, book, card, EarlierCards(tuple(one.secret for one in earlier)))
    if not is_replaced(lost.text.cover):
        await _publish(
            session, book, old, lost._replace(text=replace(lost.text, cover=marked_replaced(terms)))
        )
    if successor.version < 0:
        await _publish(session, book, card, successor)
    return card


async def cards_numbered(book: ClaimsDatabase, number: str) -> list[KnownCover]:
    """Return the coverages with this member number or identifier, including those whose card was replaced."""
    return await book.query(
        lambda tables: (
            tables.covers([plain_member_id(number)], "member") or tables.covers([number], "coverage")
        )
    )


async def _refreshed(session: Session, book: ClaimsDatabase, known: KnownCover) -> KnownCover:
    """Return the latest published version of a coverage, and store it."""
    newer = await client.coverage(session, known.view, known.version + 1)
    if newer is not None:
        known = known._replace(version=newer[0], text=newer[1])
        await book.keep_cover(known)
    return known


async def _publish(session: Session, book: ClaimsDatabase, card: Card, known: KnownCover) -> None:
    """Publish `known.text` as the version after `known.version`, unless an earlier attempt has."""
    await resume(session, book, card.look)
    try:
        await client.cover(session, card, known.text, known.version + 1, DatabaseOutbox(book, card.look))
    except Refused as refusal:
        if refusal.code != PLACE_TAKEN.code or (await _refreshed(session, book, known)).text != known.text:
            raise
    else:
        await book.keep_cover(known._replace(version=known.version + 1))


async def _publish_history(session: Session, book: ClaimsDatabase, card: Card, text: EarlierCards) -> None:
    await resume(session, book, card.look)
    try:
        await client.cover(session, card, text, keep=DatabaseOutbox(book, card.look))
    except Refused as refusal:
        if refusal.code != PLACE_TAKEN.code:
            raise
