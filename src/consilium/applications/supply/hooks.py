"""Hooks that let other applications sell packs in the same transaction as their own operations (`appkit.hooks`)."""

from __future__ import annotations

from collections.abc import AsyncIterator, Sequence
from contextlib import asynccontextmanager
from typing import TYPE_CHECKING

from consilium.appkit import Node, hooks
from consilium.applications.supply.cli import context, selling
from consilium.applications.supply.database.store import InventoryDatabase
from consilium.applications.supply.workflows import typed_events
from consilium.client import Session

if TYPE_CHECKING:
    from consilium.database import Database


@hooks.PACKS.implement
@asynccontextmanager
async def packs(
    session: Session, chosen: Node | Database, codes: Sequence[str]
) -> AsyncIterator[selling.Sale]:
    """Prepare a sale of the packs with these codes, from a node's inventory or the institution's open database."""
    scanned_goods = typed_events.parse_single_packs(codes)
    from consilium.database import Database  # Commands without a database must not import SQLAlchemy.

    inventory = (
        InventoryDatabase(chosen)
        if isinstance(chosen, Database)
        else context.open_inventory(session, chosen, None)
    )
    async with inventory as inventory_db:
        yield await selling.prepare_sale(session, inventory_db, scanned_goods)
