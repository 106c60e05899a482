"""Hooks that let other applications sell packs in the same transaction as their own operations (`appkit.hooks`)."""

from __future__ import annotations

from collections.abc import AsyncIterator, Sequence
from contextlib import asynccontextmanager

from consilium.appkit import Node
from consilium.applications.supply.cli import context, selling
from consilium.applications.supply.workflows import typed_events
from consilium.client import Session


@asynccontextmanager
async def packs(session: Session, chosen: Node, codes: Sequence[str]) -> AsyncIterator[selling.Sale]:
    """Prepare a sale of the packs with these codes."""
    named = typed_events.named(codes)
    async with context.opened(session, chosen, None) as book:
        yield await selling.prepared(session, book, named)
