"""Find all of a patient's claims, from any provider, with their member card.

No index of a patient's claims exists. The client derives each provider's claim ids from the card and fetches them
with per-claim keys. The node learns neither who is asking nor which claims belong together, except that it can link
requests on one connection.
"""

from __future__ import annotations

from collections.abc import Awaitable, Sequence
from dataclasses import dataclass
from typing import Final, TypeVar

from consilium.applications.claims import client
from consilium.applications.claims.contract import Claim
from consilium.applications.claims.model.cards import Card, ProviderView
from consilium.applications.claims.model.private_data import BillText, SignedReply
from consilium.client import Session, former_keys, in_parts, institutions_of
from consilium.contracts.api import IDENTITIES
from consilium.ledger.api import Refused

AHEAD: Final = 4
"""How many claim ids are probed for each provider in one request."""

_T = TypeVar("_T")


@dataclass(frozen=True, slots=True)
class PatientClaim:
    """One of the patient's claims. `bill` and `reply` are None if no node has the private data any more."""

    id: bytes
    state: Claim
    bill: BillText | None
    reply: SignedReply | None


async def mine(session: Session, card: Card, providers: Sequence[bytes] | None = None) -> list[PatientClaim]:
    """Return the card's claims that are still on the ledger, oldest first, from the given providers or from all.

    The claims on the lost cards that it replaces are included. The session's wallet does not need to be enrolled.
    """
    asked = await institutions_of(session.rpc) if providers is None else providers
    cards = [card, *await client.earlier_cards(session, card)]
    found = [claim for one in cards for claim in await _find(session, one, asked)]
    found.sort(key=lambda one: one[2].submitted_ms)
    return await in_parts(found, lambda one: _read(session, *one))


async def _find(
    session: Session, card: Card, asked: Sequence[bytes]
) -> list[tuple[ProviderView, bytes, Claim]]:
    """Return the view, id and state of each claim that these providers submitted on one card."""
    known = await session.states(IDENTITIES, asked)
    waiting: list[tuple[bytes, ProviderView, int]] = []
    for provider, one in zip(asked, known, strict=True):
        if one is not None:
            points = [keys.author_point for keys in await former_keys(session, provider, one)]
            waiting += [(provider, card.at(point), 0) for point in (*points, one.author_point) if point]
    found: list[tuple[ProviderView, bytes, Claim]] = []
    while waiting:
        places = [(view, view.claim(start + ahead)) for _, view, start in waiting for ahead in range(AHEAD)]
        states = await client.look(session, [claim for _, claim in places])
        standing = [(*place, state) for place, state in zip(places, states, strict=True) if state is not None]
        found += standing
        # A provider's claim numbers continue across a replacement of its keys, so all its views go on together.
        going_on = {state.provider for _, _, state in standing}
        waiting = [
            (provider, view, start + AHEAD) for provider, view, start in waiting if provider in going_on
        ]
    return found


async def _read(session: Session, view: ProviderView, claim: bytes, state: Claim) -> PatientClaim:
    bill = await _or_none(client.bill_of(session, view, claim))
    reply = None if state.reply is None else await _or_none(client.reply_of(session, view, claim))
    return PatientClaim(claim, state, bill, reply)


async def _or_none(reading: Awaitable[_T]) -> _T | None:
    try:
        return await reading
    except Refused as refusal:
        if refusal.code not in ("letters.not_here", "letters.not_named"):
            raise
        return None
