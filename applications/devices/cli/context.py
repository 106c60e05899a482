"""What the commands of devices have in common: the institution's book, and whom and what people mean."""

from __future__ import annotations

import os
from collections.abc import AsyncIterator, Iterable, Sequence
from contextlib import asynccontextmanager
from pathlib import Path
from typing import Annotated, Final, NamedTuple
from zoneinfo import ZoneInfo, ZoneInfoNotFoundError

from consilium.appkit import Node, argument, folder_of, identity_id, option
from consilium.applications.devices.errors import ANOTHERS_BOOK
from consilium.applications.devices.model.readings import WORD_CHARS_MAX
from consilium.applications.devices.store import alerts
from consilium.applications.devices.store.alerts import Look, State
from consilium.applications.devices.store.database import BOOK_FILE, Book, Owner
from consilium.client import Session
from consilium.contracts.api import identity
from consilium.ledger.api import Refused

EMPLOYED: Final = (identity.APPLICATION, identity.PRACTITIONER)
LOCALTIME: Final = Path("/etc/localtime")

BookOption = Annotated[
    Path | None,
    option(
        "--book FILE",
        "Where the institution keeps its devices and readings.",
        show_default=f"`{BOOK_FILE}` in the node's folder, else here",
    ),
]


def device_name(text: str) -> str:
    """What is printed on a device, as somebody typed it. Raises Refused `cli.bad_value`."""
    found = " ".join(text.split())
    if not 0 < len(found) <= WORD_CHARS_MAX:
        raise Refused("cli.bad_value", f"{found[:40]!r}: give the device's serial number")
    return found


DeviceArgument = Annotated[
    str,
    argument(
        "DEVICE",
        "Its serial number, as it is printed on the device, or what it calls itself when it sends.",
        parser=device_name,
    ),
]
LooksArgument = Annotated[
    list[str] | None,
    argument("[LOOK]...", "Its id, or how that begins: see `looks`.", show_default="the only one that waits"),
]
AllOption = Annotated[bool, option("--all", "All that wait here: after a day without a network, say.")]
WhoOption = Annotated[
    list[bytes],
    option(
        "--ask WHO",
        "Who is asked: staff, a team, or an institution. Give it again for who is asked next.",
        parser=identity_id,
    ),
]


class Opened(NamedTuple):
    """An institution's book."""

    book: Book
    owner: Owner

    @property
    def zone(self) -> ZoneInfo:
        """Where its patients are."""
        return ZoneInfo(self.owner.zone)


@asynccontextmanager
async def opened(session: Session, chosen: Node, path: Path | None) -> AsyncIterator[Opened]:
    """The book of the institution that the session speaks for, or works for. Raises Refused `devices.anothers_book`."""
    known = await session.identity_of(session.identity)
    who = known.sponsor if known.kind in EMPLOYED and known.sponsor else session.identity
    folder = folder_of(chosen)
    if path is None and folder is not None and not (folder / BOOK_FILE).exists():
        owner = chosen.institution().identity
        if owner != who:
            raise ANOTHERS_BOOK(
                f"{folder} is a node of {owner.hex()}, and whoever signs belongs to {who.hex()}"
            )
    async with Book(path or (folder or Path()) / BOOK_FILE) as book:
        yield Opened(book, await book.owner(who, zone_here()))


def zone_here() -> str:
    """The time zone of this computer: days are cut as its clock shows them."""
    named = os.environ.get("TZ", "").lstrip(":") or str(LOCALTIME.resolve()).rpartition("zoneinfo/")[2]
    try:
        return ZoneInfo(named).key if named else "UTC"
    except (ZoneInfoNotFoundError, ValueError, OSError):
        return "UTC"


async def looks_meant(
    book: Book, others: Iterable[bytes], typed: Sequence[str] | None, state: State | None
) -> dict[bytes, Look | None]:
    """What somebody is to look at, by the first digits of the ids; all that is in a `state`, where one is given; else
    the only thing that waits. `others` is what other institutions ask for: of that nothing more is known here.

    Raises Refused `cli.bad_value`, `cli.ambiguous`.
    """
    own = await book.ask(alerts.waiting)
    if state is not None:
        return {one.id: one for one in own if one.state == state}
    known: dict[bytes, Look | None] = {**dict.fromkeys(others), **{one.id: one for one in own}}
    meant = {}
    for text in typed or ("",):
        found = [one for one in known if one.hex().startswith(text.lower())]
        if not found:
            raise Refused(
                "cli.bad_value", f"{text[:100]!r}: nothing waits under this id" if text else "nothing waits"
            )
        if len(found) > 1:
            named = ", ".join(one.hex()[:12] for one in found[:5])
            raise Refused("cli.ambiguous", f"{text or 'several wait, and --all means all of them'}: {named}")
        meant[found[0]] = known[found[0]]
    return meant
