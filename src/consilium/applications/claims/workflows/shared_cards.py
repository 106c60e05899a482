"""Register the member cards that patients have shared from the portal, as if a clerk had scanned them."""

from __future__ import annotations

from collections.abc import Sequence
from typing import Final

from consilium.applications.claims import client
from consilium.applications.claims.model.drafts import SharedCard
from consilium.applications.claims.workflows.billing import Billing
from consilium.applications.claims.workflows.members import is_server_failure
from consilium.client import in_parts, require_not_erased
from consilium.ledger.api import Refused

PENDING_CARDS_MAX: Final = 100
"""The number of cards that one synchronisation registers."""


async def register_pending(billing: Billing) -> None:
    """Try once to register each newly shared card. Raises Refused `rpc.*`, `database.*`."""
    pending_cards = await billing.book.query(lambda tables: tables.drafts.pending_cards(PENDING_CARDS_MAX))
    if pending_cards:
        await register(billing, pending_cards)
        await billing.book.change(lambda tables: tables.drafts.mark_fetched(pending_cards))


async def register(billing: Billing, shared_cards: Sequence[SharedCard]) -> None:
    """Fetch and store the cards' coverages. A card that is unknown, replaced or unreadable stays unregistered."""

    async def register_card(card: SharedCard) -> None:
        try:
            presented_card = await client.payer_of(billing.session, card.look)
            if (coverage := await client.coverage(billing.session, presented_card)) is not None:
                await require_not_erased(billing.session, coverage[1].person)
                await billing.register_card(presented_card)
        except Refused as refusal:
            if is_server_failure(refusal):
                raise

    await in_parts(shared_cards, register_card)
