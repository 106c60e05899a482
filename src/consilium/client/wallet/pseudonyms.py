"""Pseudonyms: derive a separate patient identity for each institution from one wallet.

Records are anchored under the patient's identity, so a single identity would reveal on the chain which institutions
treat the same person. The patient therefore enrols at each institution under a derived identity, which only the
wallet's owner can link to the others.

A pseudonym's root is a tagged hash of the wallet's root, the network and the institution, so the recovery phrase
and the chain restore them all. Timing and usage patterns can still link them; see docs/concepts/privacy.md.
"""

from __future__ import annotations

import asyncio
from collections.abc import Iterable
from dataclasses import dataclass
from typing import Final

from consilium.client.events import events_of
from consilium.client.rpc import RpcClient
from consilium.client.wallet.file import Wallet
from consilium.client.wallet.recovery_words import key_entry
from consilium.contracts.people.identity import (
    ENROLLED,
    INSTITUTION,
    Enrolled,
)
from consilium.ledger import codec
from consilium.ledger.crypto import Tag
from consilium.ledger.errors import Refused
from consilium.ledger.execution import EVENT_BYTES_MAX

LOOK_UPS_MAX: Final = 8
"""The maximum number of concurrent lookups."""

_TAG: Final = Tag("consilium/wallet-pseudonym/1")


@dataclass(frozen=True, slots=True)
class Pseudonym:
    """A patient's pseudonymous wallet at one institution."""

    institution: bytes
    wallet: Wallet


def pseudonym(wallet: Wallet, chain_id: bytes, institution: bytes) -> Wallet:
    """Derive the wallet's pseudonym for one institution of a network. It has no compartment secrets yet.

    Args:
        wallet: The patient's main wallet.
        chain_id: The network's 32-byte id.
        institution: The institution's id.

    Returns:
        The pseudonym's wallet, which is the same for the same arguments.
    """
    return Wallet.of_root(_TAG.digest(wallet.root, chain_id, institution), wallet.label, wallet.role)


async def institutions_of(rpc: RpcClient) -> list[bytes]:
    """Return all institutions in joining order, as the node reports them.

    Args:
        rpc: The client for a node or for its portal listener.

    Returns:
        The institutions' ids.
    """
    try:
        return [bytes.fromhex(name) for name in await rpc.ask("institutions.list", {}, list[str])]
    except Refused as refusal:
        if refusal.code != "rpc.unknown_method":
            raise
    events = events_of(rpc, [ENROLLED.name], None)  # A node before 0.5.0 offers only every enrolment.
    enrolments = (
        codec.decode(event_entry.event.data, Enrolled, EVENT_BYTES_MAX) async for event_entry in events
    )
    return [enrolment.identity async for enrolment in enrolments if enrolment.kind == INSTITUTION]


async def discover(
    rpc: RpcClient, wallet: Wallet, chain_id: bytes, institutions: Iterable[bytes]
) -> list[Pseudonym]:
    """Return the wallet's pseudonyms that are enrolled at these institutions, as the node reports them.

    The node can link the pseudonyms that it is asked about, so use a node that the patient trusts.

    Args:
        rpc: The client for a node.
        wallet: The patient's main wallet.
        chain_id: The network's 32-byte id.
        institutions: The ids of the institutions to check.

    Returns:
        Each pseudonym's institution and wallet. Those with a revoked key are omitted.
    """
    semaphore = asyncio.Semaphore(LOOK_UPS_MAX)

    async def look_up(institution: bytes) -> Pseudonym | None:
        derived_wallet = pseudonym(wallet, chain_id, institution)
        async with semaphore:
            key_state = await key_entry(rpc, derived_wallet.signing.public)
        if key_state is None or key_state.revoked_ms is not None:
            return None
        return Pseudonym(institution, derived_wallet.speaking_for(key_state.identity))

    pseudonyms = await asyncio.gather(*(look_up(institution) for institution in sorted({*institutions})))
    return [enrolled_pseudonym for enrolled_pseudonym in pseudonyms if enrolled_pseudonym is not None]
