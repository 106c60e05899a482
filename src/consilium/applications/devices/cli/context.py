"""Shared options of the `consilium devices` commands, and access to the institution's database."""

from __future__ import annotations

from collections.abc import AsyncIterator, Iterable, Sequence
from contextlib import asynccontextmanager
from pathlib import Path
from typing import Annotated, Final, NamedTuple
from zoneinfo import ZoneInfo, ZoneInfoNotFoundError

from consilium.appkit import Node, StoreLocation, argument, identity_id, option
from consilium.applications.devices.database import alerts
from consilium.applications.devices.database.alerts import State, StoredAlert
from consilium.applications.devices.database.store import DATABASE_FILE, DeviceDatabase, Owner
from consilium.applications.devices.errors import ANOTHERS_BOOK
from consilium.applications.devices.model.readings import WORD_CHARS_MAX
from consilium.applications.devices.workflows.zones import local_time_zone
from consilium.client import Session
from consilium.contracts.api import identity
from consilium.ledger.api import Refused

SPONSORED_KINDS: Final = (identity.APPLICATION, identity.PRACTITIONER)

BookOption = Annotated[
    Path | None,
    option(
        "--book FILE",
        "Keep devices and readings in a separate database, in the folder `FILE.database`.",
        show_default=f"the node's database, or else `{DATABASE_FILE}` in the current folder",
    ),
]


def device_name(text: str) -> str:
    """Normalise a serial number that the user entered. Raises `cli.bad_value` if it is empty or too long."""
    name = " ".join(text.split())
    if not 0 < len(name) <= WORD_CHARS_MAX:
        raise Refused("cli.bad_value", f"{name[:40]!r}: give the device's serial number")
    return name


DeviceArgument = Annotated[
    str,
    argument(
        "DEVICE",
        "The serial number printed on the device, or the identifier that it sends.",
        parser=device_name,
    ),
]
LooksArgument = Annotated[
    list[str] | None,
    argument(
        "[LOOK]...",
        "An alert id or its first digits, as listed by `looks`.",
        show_default="the only open alert",
    ),
]
AllOption = Annotated[
    bool, option("--all", "Apply to all of this institution's open alerts, for example after an outage.")
]
WhoOption = Annotated[
    list[bytes],
    option(
        "--ask WHO",
        "A responder: a staff member, team or institution. Repeat in escalation order.",
        parser=identity_id,
    ),
]


class OpenedDatabase(NamedTuple):
    """An institution's open database and its owner."""

    store: DeviceDatabase
    owner: Owner

    @property
    def zone(self) -> ZoneInfo:
        """The patients' time zone."""
        return ZoneInfo(self.owner.zone)


@asynccontextmanager
async def open_database(session: Session, node: Node, path: Path | None) -> AsyncIterator[OpenedDatabase]:
    """Open the database of the institution that the session represents or works for.

    Raises:
        Refused: `devices.anothers_book` if the database or node belongs to another institution.
    """
    signer = await session.identity_of(session.identity)
    institution_id = signer.sponsor if signer.kind in SPONSORED_KINDS and signer.sponsor else session.identity
    async with DeviceDatabase(StoreLocation.of(session, node, DATABASE_FILE, path)) as store:
        database = store.database
        if (
            database.config is not None
            and database.wallet is not None
            and database.wallet.identity != institution_id
        ):
            node_owner = database.wallet.identity.hex()
            raise ANOTHERS_BOOK(
                f"{database.folder} is a node of {node_owner}, but the signer belongs to {institution_id.hex()}"
            )
        yield OpenedDatabase(store, await store.owner(institution_id, local_time_zone()))


async def log_read(session: Session, node: Node, path: Path | None, patients: Iterable[bytes | None]) -> None:
    """Log that a command shows these patients' readings or alerts."""
    await StoreLocation.of(session, node, DATABASE_FILE, path).log_read(session, "devices", "TREAT", patients)


def zone_named(name: str) -> ZoneInfo:
    """Return the time zone with this name, such as Europe/Berlin. Raises `cli.bad_value` if it is unknown."""
    try:
        return ZoneInfo(name)
    except ZoneInfoNotFoundError, ValueError, OSError:
        raise Refused(
            "cli.bad_value", f"{name[:40]!r} is not a time zone: give one such as Europe/Berlin"
        ) from None


async def select_alerts(
    store: DeviceDatabase, external_ids: Iterable[bytes], prefixes: Sequence[str] | None, state: State | None
) -> dict[bytes, StoredAlert | None]:
    """Select alerts by id prefix, or all alerts in `state`, or else the only open alert.

    `external_ids` are alerts raised by other institutions. They map to None because their details are not stored
    locally.

    Raises:
        Refused: `cli.bad_value` if no alert matches, or `cli.ambiguous` if several do.
    """
    own_alerts = await store.ask(alerts.open_alerts)
    if state is not None:
        return {alert.id: alert for alert in own_alerts if alert.state == state}
    alerts_by_id: dict[bytes, StoredAlert | None] = {
        **dict.fromkeys(external_ids),
        **{alert.id: alert for alert in own_alerts},
    }
    selected_alerts = {}
    for prefix in prefixes or ("",):
        matching_ids = [alert_id for alert_id in alerts_by_id if alert_id.hex().startswith(prefix.lower())]
        if not matching_ids:
            raise Refused(
                "cli.bad_value",
                f"{prefix[:100]!r}: no open alert has this id" if prefix else "there are no open alerts",
            )
        if len(matching_ids) > 1:
            id_list = ", ".join(alert_id.hex()[:12] for alert_id in matching_ids[:5])
            raise Refused(
                "cli.ambiguous", f"{prefix or 'several alerts are open; give an id or --all'}: {id_list}"
            )
        selected_alerts[matching_ids[0]] = alerts_by_id[matching_ids[0]]
    return selected_alerts
