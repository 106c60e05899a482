"""Find a registered card by the member id and the person that a billing system names."""

from __future__ import annotations

from collections.abc import Sequence
from datetime import date
from typing import TYPE_CHECKING, NamedTuple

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
    """A patient as a message names them. A dependent has the subscriber's `id`. `payer` has its name and id."""

    id: str
    name: str = ""
    birth_date: str = ""
    is_dependent: bool = False
    payer: tuple[str, ...] = ()


class OtherPerson(Refused):
    """The member id is registered, but for a person with another name or date of birth."""


def registered_cards(tables: ClaimsTables, member: Member) -> list[KnownCover]:
    """Return the cards of one payer that cover this person. Raises Refused `claims.unknown_card`, `OtherPerson`."""
    found = tables.covers_of_member(member.id) if member.id else []
    if not found:
        raise UNKNOWN_CARD(f"no card with the member id {member.id[:80]!r} has been registered here")
    person = NamedPatient((), (member.name,) if member.name else (), member.birth_date)
    verdicts = [(one, is_covered_person(person, one.text.cover)) for one in found]
    theirs = [one for one, is_same in verdicts if is_same]
    if not theirs and not member.is_dependent:
        theirs = [one for one, is_same in verdicts if is_same is None]
    if not theirs:
        raise OtherPerson(
            NOT_COVERED.code, "the name or date of birth differs from that on the member's card"
        )
    if len({(one.view.payer, one.text.person) for one in theirs}) > 1:
        theirs = [one for one in theirs if _is_payer(one, member.payer)]
    if len({(one.view.payer, one.text.person) for one in theirs}) != 1:
        raise UNKNOWN_CARD(
            "several cards have this member id: name the patient and the payer as the card does"
        )
    return theirs


async def current_cards(
    billing: Billing, members: Sequence[Member]
) -> dict[Member, list[KnownCover] | Refused]:
    """Return each member's cards in their latest versions, or why there is none. Raises Refused `rpc.*`."""

    def look_up(tables: ClaimsTables, member: Member) -> list[KnownCover] | Refused:
        try:
            return registered_cards(tables, member)
        except Refused as refusal:
            if not is_final(refusal):
                raise
            return refusal

    async def refresh(found: list[KnownCover] | Refused) -> list[KnownCover] | Refused:
        if isinstance(found, Refused):
            return found
        try:
            usable = [one for one in found if not is_replaced(one.text.cover)] or found
            return [await billing.current(one) for one in usable]
        except Refused as refusal:
            if not is_final(refusal):
                raise
            return refusal

    distinct = list(dict.fromkeys(members))
    stored = await billing.book.query(lambda tables: [look_up(tables, one) for one in distinct])
    return dict(zip(distinct, await in_parts(stored, refresh), strict=True))


def card_on(cards: Sequence[KnownCover], day: date | None) -> KnownCover:
    """Choose the card that is in force on a day, or else any of them."""
    return next((one for one in cards if day is not None and covers(one.text.cover, day)), cards[0])


def is_final(refusal: Refused) -> bool:
    """Return whether the claim itself caused an error, so that a retry cannot succeed."""
    prefixes = ("bundle.", "claims.", "codec.", "erasure.", "money.", "transaction.too_")
    return refusal.code.startswith(prefixes) and refusal.code != "claims.taken"


def _is_payer(card: KnownCover, names: Sequence[str]) -> bool:
    payer = payer_in(card.text.cover)
    known = {one.casefold() for one in (*payer.identifiers, *payer.names)}
    return any(one.casefold() in known for one in names)
