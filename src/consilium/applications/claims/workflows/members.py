"""Find a registered member card from the member id, name and date of birth that a billing system sends."""

from __future__ import annotations

from collections.abc import Sequence
from datetime import date
from typing import TYPE_CHECKING, NamedTuple

from consilium.appkit import Nature, nature_of
from consilium.applications.claims.database.store import KnownCover
from consilium.applications.claims.errors import NOT_COVERED, UNKNOWN_CARD
from consilium.applications.claims.formats.fhir_parties import payer_in
from consilium.applications.claims.formats.fhir_patients import NamedPatient, is_covered_person
from consilium.applications.claims.model.adjudication import covers
from consilium.applications.claims.model.documents import is_replaced
from consilium.applications.claims.workflows.billing import Billing
from consilium.client import in_parts
from consilium.ledger.api import Refused

if TYPE_CHECKING:
    from consilium.applications.claims.database.tables import ClaimsTables


class Member(NamedTuple):
    """A patient as identified in a message.

    A dependent has the subscriber's `id`. `payer` holds the payer's name and id.
    """

    id: str
    name: str = ""
    birth_date: str = ""
    is_dependent: bool = False
    payer: tuple[str, ...] = ()


class OtherPerson(Refused):
    """The member id is registered, but for a person with another name or date of birth."""


def registered_cards(tables: ClaimsTables, member: Member) -> list[KnownCover]:
    """Return the cards of one payer that cover this person. Raises Refused `claims.unknown_card`, `OtherPerson`."""
    cards = tables.covers_of_member(member.id) if member.id else []
    if not cards:
        raise UNKNOWN_CARD(f"no card with the member id {member.id[:80]!r} has been registered here")
    person = NamedPatient((), (member.name,) if member.name else (), member.birth_date)
    card_matches = [(card, is_covered_person(person, card.text.cover)) for card in cards]
    matching_cards = [card for card, is_same in card_matches if is_same]
    if not matching_cards and not member.is_dependent:
        matching_cards = [card for card, is_same in card_matches if is_same is None]
    if not matching_cards:
        raise OtherPerson(
            NOT_COVERED.code, "the name or date of birth differs from that on the member's card"
        )
    if len({(card.view.payer, card.text.person) for card in matching_cards}) > 1:
        matching_cards = [card for card in matching_cards if _is_payer(card, member.payer)]
    if len({(card.view.payer, card.text.person) for card in matching_cards}) != 1:
        raise UNKNOWN_CARD(
            "several cards have this member id: name the patient and the payer as the card does"
        )
    return matching_cards


async def current_cards(
    billing: Billing, members: Sequence[Member]
) -> dict[Member, list[KnownCover] | Refused]:
    """Return the latest version of each member's cards, or the error if a member has none. Raises Refused `rpc.*`."""

    def look_up(tables: ClaimsTables, member: Member) -> list[KnownCover] | Refused:
        try:
            return registered_cards(tables, member)
        except Refused as refusal:
            if not is_final(refusal):
                raise
            return refusal

    async def refresh(cards: list[KnownCover] | Refused) -> list[KnownCover] | Refused:
        if isinstance(cards, Refused):
            return cards
        try:
            usable_cards = [card for card in cards if not is_replaced(card.text.cover)] or cards
            return [await billing.latest_cover(card) for card in usable_cards]
        except Refused as refusal:
            if not is_final(refusal):
                raise
            return refusal

    distinct_members = list(dict.fromkeys(members))
    stored_cards = await billing.book.query(
        lambda tables: [look_up(tables, member) for member in distinct_members]
    )
    return dict(zip(distinct_members, await in_parts(stored_cards, refresh), strict=True))


def card_on(cards: Sequence[KnownCover], day: date | None) -> KnownCover:
    """Return the member card whose coverage is in force on `day`, or the first card if there is none."""
    return next((card for card in cards if day is not None and covers(card.text.cover, day)), cards[0])


def is_final(refusal: Refused) -> bool:
    """Return whether the claim itself caused an error, so that a retry cannot succeed."""
    prefixes = ("bundle.", "claims.", "codec.", "erasure.", "money.", "transaction.too_")
    is_own_fault = refusal.code.startswith(prefixes) and refusal.code != "claims.taken"
    return is_own_fault or refusal.code == "database.erased"


def is_server_failure(refusal: Refused) -> bool:
    """Return whether the node or the database has failed, so that the error says nothing about a card or a draft."""
    return nature_of(refusal) is Nature.OUTAGE or refusal.code == "rpc.internal"


def _is_payer(card: KnownCover, stated_payer_names: Sequence[str]) -> bool:
    payer = payer_in(card.text.cover)
    payer_names = {name.casefold() for name in (*payer.identifiers, *payer.names)}
    return any(name.casefold() in payer_names for name in stated_payer_names)
