"""A helper that puts a pack on a pharmacy's shelf for a test."""

from __future__ import annotations

import secrets
from datetime import timedelta
from typing import Final

from consilium.appkit import StoreLocation, demo_actors
from consilium.applications.supply import client
from consilium.applications.supply.cli import context
from consilium.applications.supply.database.store import InventoryDatabase
from consilium.applications.supply.demo.seed import GTIN, NAME
from consilium.applications.supply.model.events import Commissioning, Receiving, Shipping
from consilium.applications.supply.workflows import typed_events
from consilium.client import Session, wait_until_visible
from consilium.contracts.api import DAY_MS
from consilium.database import Database
from consilium.formats import dates

SHELF_LIFE_DAYS: Final = 700


async def shelf_pack(
    issuer: Session,
    maker: Session,
    pharmacy: Session,
    pharmacy_store: Database | StoreLocation,
    *,
    gtin: str = GTIN,
    serial: str | None = None,
    lot: str = "LA26",
) -> str:
    """Commission a pack, ship it to a pharmacy and receive it there. Return its code as it is printed.

    The manufacturer's inventory is temporary, so each call republishes its list of the product's serial numbers.
    """
    now_ms = await issuer.tip_ms()
    expiry = dates.day_of(now_ms) + timedelta(days=SHELF_LIFE_DAYS)
    code = f"(01){gtin}(21){serial or secrets.token_hex(5).upper()}(17){expiry:%y%m%d}(10){lot}"
    goods = typed_events.parse_codes([code])
    await client.accredit(issuer, gtin[1:8], maker.identity, now_ms + SHELF_LIFE_DAYS * DAY_MS)
    await wait_until_visible(issuer.rpc, maker.rpc)
    async with demo_actors.temporary_stores(InventoryDatabase, 1) as (factory_inventory,):
        gln = await typed_events.gln_of(factory_inventory, pharmacy.identity)
        commissioning = typed_events.manual_event(Commissioning, goods, now_ms)
        await context.record(
            maker,
            factory_inventory,
            commissioning,
            typed_events.manual_event(Shipping, goods, now_ms, receiver=gln),
        )
    await wait_until_visible(maker.rpc, pharmacy.rpc)
    async with InventoryDatabase(pharmacy_store) as pharmacy_inventory:
        await context.record(
            pharmacy, pharmacy_inventory, typed_events.manual_event(Receiving, goods, now_ms)
        )
        await pharmacy_inventory.set_names({GTIN: NAME}, replace=False)
    return code
