"""Shared context of the supply commands: the institution's database and the scanned codes."""

from __future__ import annotations

import re
import sys
from collections.abc import AsyncIterator, Sequence
from contextlib import asynccontextmanager
from decimal import Decimal
from pathlib import Path
from typing import Annotated, Final, NoReturn

import msgspec
import typer

from consilium.appkit import Node, Signer, StoreLocation, argument, nobody, option
from consilium.applications.supply.cli.output import day_of
from consilium.applications.supply.contract import NOT_IN_SHIPMENT, NOT_THE_HOLDER, SOLD_ALREADY, UNKNOWN
from consilium.applications.supply.contract.packs import UNKNOWN_PACK
from consilium.applications.supply.database.records import Lot
from consilium.applications.supply.database.store import BOOK_FILE, InventoryDatabase
from consilium.applications.supply.errors import HERE_ALREADY
from consilium.applications.supply.formats.codes import scanned
from consilium.applications.supply.formats.event_members import PIECES
from consilium.applications.supply.model import gs1_keys, serial_lookup
from consilium.applications.supply.model.events import Commissioning, ErrorDeclaration
from consilium.applications.supply.workflows import capture, typed_events
from consilium.applications.supply.workflows.event_rules import ReportedEvent
from consilium.applications.supply.workflows.lot_transfers import whole_lot
from consilium.applications.supply.workflows.typed_events import ScannedGoods
from consilium.applications.supply.workflows.verify import require_sound_scanner
from consilium.client import Session
from consilium.contracts.api import ID_BYTES
from consilium.ledger.api import Refused

SCANS_MAX: Final = 100_000
"""The maximum number of codes in one command."""
DIAGNOSED_MAX: Final = 20
"""The maximum number of codes in a rejected command that are examined for scanner faults."""
_ID: Final = re.compile(rf"(?=.*[a-f])[0-9a-f]{{{2 * ID_BYTES}}}")
"""Matches a lot's ledger id. It needs a letter, because a string of digits is treated as a scan."""
_QUANTITY: Final = re.compile(r"([0-9]{1,15}(?:\.[0-9]{1,9})?) *([A-Z][A-Z0-9]{1,2})")

BookOption = Annotated[
    Path | None,
    option(
        "--book FILE",
        "Keep the inventory in a separate database, in the folder `FILE.database`.",
        show_default=f"the node's database, or else `{BOOK_FILE}` in the current folder",
    ),
]
CodesArgument = Annotated[
    list[str] | None,
    argument(
        "[CODE]...",
        "Packs and cases, as scanner output, (01)…(21)… or GS1 Digital Links.",
        show_default="scan or type them, one on each line",
    ),
]
ByCountOption = Annotated[
    bool,
    option(
        "--scan-at-sale",
        "Track new packs by quantity, even inside cases, and scan each one only when it is sold.",
    ),
]
CountOption = Annotated[
    int | None,
    option(
        "--count N", "The number of packs of a product or lot, if they are not scanned individually.", min=1
    ),
]
QuantityOption = Annotated[
    str | None,
    option("--quantity AMOUNT", "The quantity of measured goods with its unit, such as '2.5 LTR'."),
]
LotArgument = Annotated[str, argument("LOT", "The lot: a pack's code, (01)…(10)…, or its ledger id.")]


def scans(codes: CodesArgument = None) -> list[str]:
    """Return the codes from the arguments, or else read them from standard input until an empty line.

    Raises Refused `cli.bad_value`.
    """
    if codes:
        return codes
    if sys.stdin.isatty():
        typer.echo("Scan the packs. Enter an empty line to finish.", err=True)
    found = []
    for line in sys.stdin:
        if not line.strip():
            break
        found.append(line.rstrip("\r\n"))
        if len(found) > SCANS_MAX:
            raise Refused("cli.bad_value", f"more than {SCANS_MAX} codes: submit them as an EPCIS document")
    if not found:
        raise Refused("cli.bad_value", "no code was scanned or typed")
    return found


def goods(
    codes: CodesArgument = None, count: CountOption = None, quantity: QuantityOption = None
) -> ScannedGoods:
    """Parse the goods that the command's codes and `--count` or `--quantity` identify."""
    if quantity is None:
        return typed_events.named(scans(codes), count)
    measured = _QUANTITY.fullmatch(quantity.strip().upper())
    if count is not None or measured is None or not Decimal(measured[1]) or measured[2] in PIECES:
        raise Refused(
            "cli.bad_value",
            "give either --count for packs, or --quantity with a number and a UN/CEFACT unit, such as '2.5 LTR'",
        )
    return typed_events.named(scans(codes), Decimal(measured[1]), measured[2])


def goods_or_all(
    codes: CodesArgument = None,
    count: CountOption = None,
    quantity: QuantityOption = None,
    everything: Annotated[
        bool, option("--all", "Receive everything that was shipped to you, without scanning each pack.")
    ] = False,
) -> ScannedGoods | None:
    """Parse the goods that the command identifies, or return None for `--all`."""
    return None if everything else goods(codes, count, quantity)


@asynccontextmanager
async def opened(session: Session, chosen: Node, path: Path | None) -> AsyncIterator[InventoryDatabase]:
    """Open the institution's inventory database, creating it if needed."""
    async with InventoryDatabase(StoreLocation.of(session, chosen, BOOK_FILE, path)) as book:
        yield book


@asynccontextmanager
async def opened_if_present(
    session: Session, chosen: Node, path: Path | None
) -> AsyncIterator[InventoryDatabase | None]:
    """Open the inventory database for a query, or yield None if there is neither a node's folder nor a store."""
    location = StoreLocation.of(session, chosen, BOOK_FILE)
    files = (location.path, location.path.with_name(f"{BOOK_FILE}.database"))
    if path is None and not location.is_in_node_folder and not any(one.exists() for one in files):
        yield None
        return
    async with opened(session, chosen, path) as book:
        yield book


def onlooker(node: Node) -> Signer:
    """Return the node's institution, so that its own packs verify as its own, or else an anonymous reader."""
    try:
        return Signer(node.institution())
    except Refused as refusal:
        if refusal.code != "cli.bad_value":
            raise
        return nobody(node)


async def record(session: Session, book: InventoryDatabase, *events: ReportedEvent) -> None:
    """Record events and raise the first error. If the outcome is unknown, the error says how to check it."""
    events = tuple([await _as_listed(session, book, one) for one in events])
    try:
        outcomes = await capture.Recorder(session, book).record(events)
    except Refused as refusal:
        if not (refusal.code.startswith("rpc.") or await book.waiting() or await book.letters()):
            raise
        told = f"{refusal.words} It may still have been recorded: check later with `consilium supply stock`."
        raise Refused(refusal.code, told, refusal.entry) from None
    for one, outcome in zip(events, outcomes, strict=True):
        if outcome.refusal is not None:
            await _refuse(session, book, one, outcome.refusal)


async def _as_listed(session: Session, book: InventoryDatabase, told: ReportedEvent) -> ReportedEvent:
    event = told.event
    # the manufacturer defines the serial numbers of new packs
    if isinstance(event, Commissioning | ErrorDeclaration):
        return told
    items = await typed_events.as_listed(session, book, event.items)
    return told._replace(event=msgspec.structs.replace(event, items=items))


async def _refuse(
    session: Session, book: InventoryDatabase, told: ReportedEvent, refusal: Refused
) -> NoReturn:
    """Raise a rejection. It must not suggest a copy if the scanner is faulty or the user scanned a pack twice."""
    if refusal.code in (UNKNOWN_PACK.code, UNKNOWN.code, NOT_IN_SHIPMENT.code):
        unknown = [one for one in getattr(told.event, "items", ()) if isinstance(one, gs1_keys.Pack)]
        for one in [one for one in unknown[:DIAGNOSED_MAX] if not await book.pack(one)]:
            if await serial_lookup.find(session, one) is None:
                await require_sound_scanner(session, book, one)
    is_own = refusal.detail == session.identity.hex()
    if not is_own and refusal.code != NOT_IN_SHIPMENT.code:
        raise refusal
    items = [one for one in getattr(told.event, "items", ()) if isinstance(one, gs1_keys.Pack)]
    known = [(str(one), pack) for one in items if (pack := await book.pack(one))]
    here = [name for name, pack in known if pack.state == "held"]
    sold = [f"{name} was sold here on {day_of(pack.at_ms)}" for name, pack in known if pack.state == "sold"]
    if refusal.code == SOLD_ALREADY.code and sold:
        hint = "A repeated scan counts only once. To undo the sale, use `consilium supply reverse`."
        raise SOLD_ALREADY(f"{sold[0]}. {hint}")
    if (
        refusal.code in (NOT_THE_HOLDER.code, NOT_IN_SHIPMENT.code)
        and here
        and (is_own or len(here) == len(items))
    ):
        raise HERE_ALREADY(", ".join(here))
    raise refusal


async def resolve_lots(session: Session, book: InventoryDatabase, text: str) -> list[bytes]:
    """Resolve a code or id to the ledger ids of its lots. One lot number can correspond to several.

    Raises Refused `supply.unknown` and the errors of `codes.scanned`.
    """
    if _ID.fullmatch(text):
        return [bytes.fromhex(text)]
    key = scanned(text).key
    found: Sequence[Lot] = ()
    if isinstance(key, gs1_keys.Lot):
        found = await book.lots(key.gtin, key.lot)
    elif isinstance(key, gs1_keys.Product):
        found = await book.lots(key.gtin)
    elif isinstance(key, gs1_keys.Pack):
        pack = await book.pack(key)
        listed = None if pack else await serial_lookup.find(session, key)
        lot = pack.lot if pack else listed.lot if listed else None
        if lot is not None:
            return [one.id for one in await book.ask(lambda store: whole_lot(store, lot))] or [lot]
    found = [one for one in found if one.is_on_ledger]
    if not found:
        raise UNKNOWN(f"{key} is not in this institution's database: give the code of one of its packs")
    return [one.id for one in found]
