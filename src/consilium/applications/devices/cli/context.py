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

EMPLOYED: Final = (identity.APPLICATION, identity.PRACTITIONER)

BookOption = Annotated[
    Path | None,
    option(
        "--book FILE",
        "Keep devices and readings in a separate database, in the folder `FILE.database`.",
        show_default=f"the node's database, or else `{DATABASE_FILE}` in the current folder",
    ),
]


def device_name(text: str) -> str:
    """Normalise a typed serial number. Raises `cli.bad_value` if it is empty or too long."""
    found = " ".join(text.split())
    if not 0 < len(found) <= WORD_CHARS_MAX:
        raise Refused("cli.bad_value", f"{found[:40]!r}: give the device's serial number")
    return found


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

    book: DeviceDatabase
    owner: Owner

    @property
    def zone(self) -> ZoneInfo:
        """The patients' time zone."""
        return ZoneInfo(self.owner.zone)


@asynccontextmanager
async def opened(session: Session, chosen: Node, path: Path | None) -> AsyncIterator[OpenedDatabase]:
    """Open the database of the institution that the session represents or works for.

    Raises:
        Refused: `devices.anothers_book` if the database or node belongs to another institution.
    """
    known = await session.identity_of(session.identity)
    who = known.sponsor if known.kind in EMPLOYED and known.sponsor else session.identity
    async with DeviceDatabase(StoreLocation.of(session, chosen, DATABASE_FILE, path)) as book:
        database = book.database
        if database.config is not None and database.wallet is not None and database.wallet.identity != who:
            owner = database.wallet.identity.hex()
            raise ANOTHERS_BOOK(
                f"{database.folder} is a node of {owner}, but the signer belongs to {who.hex()}"
            )
        yield OpenedDatabase(book, await book.owner(who, local_time_zone()))


def zone_named(name: str) -> ZoneInfo:
    """Parse a typed time zone. Raises `cli.bad_value`."""
    try:
        return ZoneInfo(name)
    except (ZoneInfoNotFoundError, ValueError, OSError):
        raise Refused(
            "cli.bad_value", f"{name[:40]!r} is not a time zone: give one such as Europe/Berlin"
        ) from None


async def select_alerts(
    book: DeviceDatabase, others: Iterable[bytes], typed: Sequence[str] | None, state: State | None
) -> dict[bytes, StoredAlert | None]:
    """Select alerts by id prefix, or all alerts in `state`, or else the only open alert.

    `others` are alerts raised by other institutions. They map to None because their details are not stored locally.

    Raises:
        Refused: `cli.bad_value` if no alert matches, or `cli.ambiguous` if several do.
    """
    own = await book.ask(alerts.waiting)
    if state is not None:
        return {one.id: one for one in own if one.state == state}
    known: dict[bytes, StoredAlert | None] = {**dict.fromkeys(others), **{one.id: one for one in own}}
    meant = {}
    for text in typed or ("",):
        found = [one for one in known if one.hex().startswith(text.lower())]
        if not found:
            raise Refused(
                "cli.bad_value",
                f"{text[:100]!r}: no open alert has this id" if text else "there are no open alerts",
            )
        if len(found) > 1:
            named = ", ".join(one.hex()[:12] for one in found[:5])
            raise Refused("cli.ambiguous", f"{text or 'several wait, and --all means all of them'}: {named}")
        meant[found[0]] = known[found[0]]
    return meant
