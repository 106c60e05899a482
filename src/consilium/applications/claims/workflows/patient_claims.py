"""Find all of a patient's claims, from any provider, with their member card.

No index of a patient's claims exists. The client derives each provider's claim ids from the card and fetches them
with per-claim keys. The node learns neither who is asking nor which claims belong together, except that it can link
requests on one connection.
"""

from __future__ import annotations

from collections.abc import Awaitable, Sequence
from dataclasses import dataclass
from typing import Final

from consilium.applications.claims import client
from consilium.applications.claims.contract import Claim
from consilium.applications.claims.model.cards import Card, ProviderView
from consilium.applications.claims.model.private_data import BillText, SignedReply
from consilium.client import Session, former_keys, in_parts, institutions_of
from consilium.contracts.api import IDENTITIES
from consilium.ledger.api import Refused

PROBE_COUNT: Final = 4
"""How many claim ids are probed for each provider in one request."""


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
    provider_ids = await institutions_of(session.rpc) if providers is None else providers
    cards = [card, *await client.earlier_cards(session, card)]
    matches = [claim for patient_card in cards for claim in await _find(session, patient_card, provider_ids)]
    matches.sort(key=lambda match: match[2].submitted_ms)
    return await in_parts(matches, lambda match: _read(session, *match))


async def _find(
    session: Session, card: Card, provider_ids: Sequence[bytes]
) -> list[tuple[ProviderView, bytes, Claim]]:
    """Return the decryption keys (`ProviderView`), id and ledger state of each claim that these providers submitted
    under one member card.
    """
    identities = await session.states(IDENTITIES, provider_ids)
    cursors: list[tuple[bytes, ProviderView, int]] = []
    for provider_id, identity in zip(provider_ids, identities, strict=True):
        if identity is not None:
            public_keys = [keys.author_point for keys in await former_keys(session, provider_id, identity)]
            cursors += [
                (provider_id, card.at(public_key), 0)
                for public_key in (*public_keys, identity.author_point)
                if public_key
            ]
    matches: list[tuple[ProviderView, bytes, Claim]] = []
    while cursors:
        probes = [
            (view, view.claim(start + offset)) for _, view, start in cursors for offset in range(PROBE_COUNT)
        ]
        states = await client.look(session, [claim_id for _, claim_id in probes])
        existing_claims = [
            (*probe, state) for probe, state in zip(probes, states, strict=True) if state is not None
        ]
        matches += existing_claims
        # A provider's claim numbers continue across a replacement of its keys, so all its views advance together.
        active_providers = {state.provider for _, _, state in existing_claims}
        cursors = [
            (provider_id, view, start + PROBE_COUNT)
            for provider_id, view, start in cursors
            if provider_id in active_providers
        ]
    return matches


async def _read(session: Session, card_view: ProviderView, claim_id: bytes, state: Claim) -> PatientClaim:
    bill = await _or_none(client.bill_of(session, card_view, claim_id))
    reply = None if state.reply is None else await _or_none(client.reply_of(session, card_view, claim_id))
    return PatientClaim(claim_id, state, bill, reply)


async def _or_none[T](pending_read: Awaitable[T]) -> T | None:
    try:
        return await pending_read
    except Refused as refusal:
        if refusal.code not in ("letters.not_here", "letters.not_named"):
            raise
        return None
