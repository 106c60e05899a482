"""Open the devices store, and run the device gateway inside the FHIR gateway."""

from __future__ import annotations

from functools import partial
from typing import Any, Final, NamedTuple

from consilium.appkit import JobContext, JobItems
from consilium.applications.devices.database import http_use, minutes
from consilium.applications.devices.database.store import DeviceDatabase, Owner
from consilium.applications.devices.workflows.hub import Gateway
from consilium.applications.devices.workflows.retention import Settings as Settings
from consilium.applications.devices.workflows.zones import local_time_zone

CHECK_INTERVAL_S: Final = 2.0
"""How soon a new alert is submitted to the ledger."""


class Monitoring(NamedTuple):
    """The institution's devices store, its owner, and the device gateway that signs as the institution."""

    database: DeviceDatabase
    owner: Owner
    gateway: Gateway


async def _open_database(context: JobContext) -> DeviceDatabase:
    if "book" not in context.state:
        async with DeviceDatabase(
            context.database
        ) as database:  # Leaving the block keeps a shared database open.
            context.state["book"] = database
    shared_database: DeviceDatabase = context.state["book"]
    return shared_database


async def open_store(context: JobContext) -> tuple[DeviceDatabase, Owner]:
    """Return the devices database and the institution that owns it."""
    database = await _open_database(context)
    return database, await database.owner(context.session.identity, local_time_zone())


async def _retention_ms(state: dict[str, Any]) -> int | None:
    """Return the retention period from the settings that `work` last received."""
    settings: Settings = state.get("settings", Settings())
    return settings.retention_ms


async def start_monitoring(context: JobContext) -> Monitoring:
    """Return the device gateway, starting it on first use.

    Only the very first start needs the network, so readings can be stored during an outage.
    """
    if "monitoring" not in context.state:
        session, (database, owner) = context.session, await open_store(context)
        gateway = Gateway(session, database, owner, session, retention=partial(_retention_ms, context.state))
        if not await database.ask(partial(minutes.has_begun, gateway_id=session.identity)):
            await gateway.begin()
        await database.change(http_use.mark_used)
        context.state.setdefault("monitoring", Monitoring(database, owner, gateway))
    monitoring: Monitoring = context.state["monitoring"]
    return monitoring


async def work(context: JobContext) -> None:
    """Submit new alerts immediately, and once a minute anchor the readings and write the due daily records.

    A round does a limited part of the due work, and the next round continues it. The job does nothing until the
    devices application has been used over HTTP.
    """
    state, database = context.state, await _open_database(context)
    if "minute" not in state:
        if not await database.ask(http_use.is_used):
            return
        await (
            await start_monitoring(context)
        ).gateway.begin()  # The ledger shows the minutes since the last run as missing.
        state["minute"] = 0
    gateway, state["settings"] = (await start_monitoring(context)).gateway, context.settings
    if (
        (minute := gateway.minute) != state["minute"]
        or gateway.has_backlog
        or await gateway.has_pending_alerts()
    ):
        await gateway.tick(job_items=JobItems(context, "devices.gateway"))
        state["minute"] = minute
