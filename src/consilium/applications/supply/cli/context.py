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

from consilium.appkit import Node, Signer, StoreLocation, argument, exists, nobody, option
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
from consilium.applications.supply.workflows.event_inputs import ReportedEvent
from consilium.applications.supply.workflows.lot_transfers import whole_lot
from consilium.applications.supply.workflows.typed_events import ScannedGoods
from consilium.applications.supply.workflows.verify import check_scanner_faults
from consilium.client import Session, may_have_committed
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
    scanned_codes = []
    for line in sys.stdin:
        if not line.strip():
            break
        scanned_codes.append(line.rstrip("\r\n"))
        if len(scanned_codes) > SCANS_MAX:
            raise Refused("cli.bad_value", f"more than {SCANS_MAX} codes: submit them as an EPCIS document")
    if not scanned_codes:
        raise Refused("cli.bad_value", "no code was scanned or typed")
    return scanned_codes


def goods(
    codes: CodesArgument = None, count: CountOption = None, quantity: QuantityOption = None
) -> ScannedGoods:
    """Parse the goods that the command's codes and `--count` or `--quantity` identify."""
    if quantity is None:
        return typed_events.parse_codes(scans(codes), count)
    quantity_match = _QUANTITY.fullmatch(quantity.strip().upper())
    if (
        count is not None
        or quantity_match is None
        or not Decimal(quantity_match[1])
        or quantity_match[2] in PIECES
    ):
        raise Refused(
            "cli.bad_value",
            "give either --count for packs, or --quantity with a number and a UN/CEFACT unit, such as '2.5 LTR'",
        )
    return typed_events.parse_codes(scans(codes), Decimal(quantity_match[1]), quantity_match[2])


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
async def open_inventory(session: Session, node: Node, path: Path | None) -> AsyncIterator[InventoryDatabase]:
    """Open the institution's inventory database, creating it if needed."""
    async with InventoryDatabase(StoreLocation.of(session, node, BOOK_FILE, path)) as inventory_database:
        yield inventory_database


@asynccontextmanager
async def open_inventory_if_present(
    session: Session, node: Node, path: Path | None
) -> AsyncIterator[InventoryDatabase | None]:
    """Open the inventory database for a query, or yield None if there is neither a node's folder nor a store."""
    location = StoreLocation.of(session, node, BOOK_FILE)
    files = (location.path, location.path.with_name(f"{BOOK_FILE}.database"))
    if path is None and not location.is_in_node_folder and not any(exists(file) for file in files):
        yield None
        return
    async with open_inventory(session, node, path) as inventory_database:
        yield inventory_database


def onlooker(node: Node) -> Signer:
    """Return the signer for a read-only command: the node's institution if there is one, or else an anonymous reader.

    Signing as the institution lets a check recognise the institution's own packs.
    """
    try:
        return Signer(node.institution())
    except Refused as refusal:
        if refusal.code != "cli.bad_value":
            raise
        return nobody(node)


async def record(session: Session, inventory_database: InventoryDatabase, *events: ReportedEvent) -> None:
    """Record events and raise the first error. If the outcome is unknown, the error says how to check it."""
    events = tuple([await _with_listed_serials(session, inventory_database, event) for event in events])
    try:
        outcomes = await capture.Recorder(session, inventory_database).record(events)
    except Refused as refusal:
        if not (
            may_have_committed(refusal)
            or await inventory_database.pending_transaction()
            or await inventory_database.letters()
        ):
            raise
        message = (
            f"{refusal.words} It may still have been recorded: check later with `consilium supply stock`."
        )
        raise Refused(refusal.code, message, refusal.entry) from None
    for event, outcome in zip(events, outcomes, strict=True):
        if outcome.refusal is not None:
            await _raise_rejection(session, inventory_database, event, outcome.refusal)


async def _with_listed_serials(
    session: Session, inventory_database: InventoryDatabase, reported_event: ReportedEvent
) -> ReportedEvent:
    event = reported_event.event
    # the manufacturer defines the serial numbers of new packs
    if isinstance(event, Commissioning | ErrorDeclaration):
        return reported_event
    items = await typed_events.correct_case(session, inventory_database, event.items)
    return reported_event._replace(event=msgspec.structs.replace(event, items=items))


async def _raise_rejection(
    session: Session, inventory_database: InventoryDatabase, reported_event: ReportedEvent, refusal: Refused
) -> NoReturn:
    """Raise the error for a rejected event, with a more specific cause if there is one.

    A faulty scanner or a pack that was scanned twice must not be reported as a counterfeit.
    """
    if refusal.code in (UNKNOWN_PACK.code, UNKNOWN.code, NOT_IN_SHIPMENT.code):
        scanned_packs = [
            pack_key
            for pack_key in getattr(reported_event.event, "items", ())
            if isinstance(pack_key, gs1_keys.Pack)
        ]
        for pack_key in [
            pack_key
            for pack_key in scanned_packs[:DIAGNOSED_MAX]
            if not await inventory_database.pack(pack_key)
        ]:
            if await serial_lookup.find(session, pack_key) is None:
                await check_scanner_faults(session, inventory_database, pack_key)
    is_own = refusal.detail == session.identity.hex()
    if not is_own and refusal.code != NOT_IN_SHIPMENT.code:
        raise refusal
    packs = [
        pack_key
        for pack_key in getattr(reported_event.event, "items", ())
        if isinstance(pack_key, gs1_keys.Pack)
    ]
    stored_packs = [
        (str(pack_key), pack) for pack_key in packs if (pack := await inventory_database.pack(pack_key))
    ]
    held_codes = [pack_code for pack_code, pack in stored_packs if pack.state == "held"]
    sale_messages = [
        f"{pack_code} was sold here on {day_of(pack.at_ms)}"
        for pack_code, pack in stored_packs
        if pack.state == "sold"
    ]
    if refusal.code == SOLD_ALREADY.code and sale_messages:
        advice = "A repeated scan counts only once. To undo the sale, use `consilium supply reverse`."
        raise SOLD_ALREADY(f"{sale_messages[0]}. {advice}")
    if (
        refusal.code in (NOT_THE_HOLDER.code, NOT_IN_SHIPMENT.code)
        and held_codes
        and (is_own or len(held_codes) == len(packs))
    ):
        raise HERE_ALREADY(", ".join(held_codes))
    raise refusal


async def resolve_lots(
    session: Session, inventory_database: InventoryDatabase, code_or_id: str
) -> list[bytes]:
    """Resolve a code or id to the ledger ids of its lots. One lot number can correspond to several.

    Raises Refused `supply.unknown` and the errors of `codes.scanned`.
    """
    if _ID.fullmatch(code_or_id):
        return [bytes.fromhex(code_or_id)]
    key = scanned(code_or_id).key
    lots: Sequence[Lot] = ()
    if isinstance(key, gs1_keys.Lot):
        lots = await inventory_database.lots(key.gtin, key.lot)
    elif isinstance(key, gs1_keys.Product):
        lots = await inventory_database.lots(key.gtin)
    elif isinstance(key, gs1_keys.Pack):
        pack = await inventory_database.pack(key)
        listing = None if pack else await serial_lookup.find(session, key)
        lot_id = pack.lot if pack else listing.lot if listing else None
        if lot_id is not None:
            return [
                stored_lot.id
                for stored_lot in await inventory_database.ask(lambda store: whole_lot(store, lot_id))
            ] or [lot_id]
    lots = [stored_lot for stored_lot in lots if stored_lot.is_on_ledger]
    if not lots:
        raise UNKNOWN(f"{key} is not in this institution's database: give the code of one of its packs")
    return [stored_lot.id for stored_lot in lots]
