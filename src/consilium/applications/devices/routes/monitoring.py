"""Open the devices store, and run the device gateway inside the FHIR gateway."""

from __future__ import annotations

from functools import partial
from typing import Annotated, Final, NamedTuple

import msgspec

from consilium.appkit import JobContext
from consilium.applications.devices.database import http_use, minutes
from consilium.applications.devices.database.pruning import KEPT_MS_MIN
from consilium.applications.devices.database.store import DeviceDatabase, Owner
from consilium.applications.devices.workflows.hub import Gateway
from consilium.applications.devices.workflows.zones import local_time_zone
from consilium.contracts.api import DAY_MS

CHECK_INTERVAL_S: Final = 2.0
"""How soon a new alert is submitted to the ledger."""


class Settings(msgspec.Struct, frozen=True, forbid_unknown_fields=True):
    """The table `[devices]` of `applications.toml`.

    `readings_days` is how long readings are retained. By default this gateway deletes none, because a separate device
    gateway may run with a longer `--keep`.
    """

    readings_days: Annotated[int, msgspec.Meta(ge=KEPT_MS_MIN // DAY_MS, le=36_500)] | None = None


class Monitoring(NamedTuple):
    """The institution's devices store, its owner, and the device gateway that signs as the institution."""

    book: DeviceDatabase
    owner: Owner
    gateway: Gateway


async def _book(context: JobContext) -> DeviceDatabase:
    if "book" not in context.state:
        async with DeviceDatabase(
            context.database
        ) as book:  # Leaving the block keeps a shared database open.
            context.state["book"] = book
    found: DeviceDatabase = context.state["book"]
    return found


async def opened(context: JobContext) -> tuple[DeviceDatabase, Owner]:
    """Return the store and its owner."""
    book = await _book(context)
    return book, await book.owner(context.session.identity, local_time_zone())


async def started(context: JobContext) -> Monitoring:
    """Return the device gateway. It needs the network only for the very first start, so readings survive an outage."""
    if "monitoring" not in context.state:
        session, (book, owner) = context.session, await opened(context)
        days = context.settings.readings_days
        gateway = Gateway(session, book, owner, session, kept_ms=days and days * DAY_MS)
        if not await book.ask(partial(minutes.has_begun, gateway=session.identity)):
            await gateway.begin()
        await book.change(http_use.mark_used)
        context.state.setdefault("monitoring", Monitoring(book, owner, gateway))
    found: Monitoring = context.state["monitoring"]
    return found


async def work(context: JobContext) -> None:
    """Raise new alerts immediately, and anchor and record once a minute, if devices are used over HTTP."""
    state, book = context.state, await _book(context)
    if "minute" not in state:
        if not await book.ask(http_use.is_used):
            return
        await (
            await started(context)
        ).gateway.begin()  # The ledger shows the minutes since the last run as missing.
        state["minute"] = 0
    gateway = (await started(context)).gateway
    if (minute := gateway.minute) != state["minute"] or await gateway.has_news():
        await gateway.tick()
        state["minute"] = minute
