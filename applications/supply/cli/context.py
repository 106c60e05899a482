"""What the commands of supply have in common: the institution's book, and the codes that somebody scans."""

from __future__ import annotations

import re
import sys
from collections.abc import AsyncIterator, Sequence
from contextlib import asynccontextmanager
from pathlib import Path
from typing import Annotated, Final, NoReturn

import msgspec
import typer

from consilium.appkit import Node, Signer, argument, folder_of, nobody, option
from consilium.applications.supply.cli.output import day_of
from consilium.applications.supply.contract import NOT_IN_SHIPMENT, NOT_THE_HOLDER, SOLD_ALREADY, UNKNOWN
from consilium.applications.supply.errors import HERE_ALREADY
from consilium.applications.supply.formats.codes import scanned
from consilium.applications.supply.model import gs1_keys, serial_lookup
from consilium.applications.supply.model.events import Commissioning, ErrorDeclaration
from consilium.applications.supply.store.database import BOOK_FILE, Book, Lot
from consilium.applications.supply.workflows import capture, typed_events
from consilium.applications.supply.workflows.event_rules import Reported
from consilium.applications.supply.workflows.lot_transfers import whole_lot
from consilium.applications.supply.workflows.typed_events import Named
from consilium.client import Session
from consilium.contracts.api import ID_BYTES
from consilium.ledger.api import Refused

SCANS_MAX: Final = 100_000
"""Codes of one command."""
_ID: Final = re.compile(rf"(?=.*[a-f])[0-9a-f]{{{2 * ID_BYTES}}}")
"""A lot's, on the ledger. Digits alone are a scan."""

BookOption = Annotated[
    Path | None,
    option(
        "--book FILE",
        "Where the institution keeps which packs it has.",
        show_default=f"`{BOOK_FILE}` in the node's folder, else here",
    ),
]
CodesArgument = Annotated[
    list[str] | None,
    argument(
        "[CODE]...",
        "Packs and cases: what a scanner sends, (01)…(21)…, or a GS1 Digital Link.",
        show_default="scan or type them, one a line",
    ),
]
ByCountOption = Annotated[
    bool,
    option(
        "--scan-at-sale",
        "Packs that are made are counted on their way, also in cases: only who sells one scans it.",
    ),
]
CountOption = Annotated[
    int | None, option("--count N", "So many packs of a product or lot, where nobody scans each.", min=1)
]
LotArgument = Annotated[
    str, argument("LOT", "The code of a pack of it, (01)…(10)…, or its id on the ledger.")
]


def scans(codes: CodesArgument = None) -> list[str]:
    """What was typed, or is scanned now: one code a line, an empty line or the end of the input ends it. Raises Refused
    `cli.bad_value`."""
    if codes:
        return codes
    if sys.stdin.isatty():
        typer.echo("Scan the packs; an empty line ends it.", err=True)
    found = []
    for line in sys.stdin:
        if not line.strip():
            break
        found.append(line.rstrip("\r\n"))
        if len(found) > SCANS_MAX:
            raise Refused("cli.bad_value", f"more than {SCANS_MAX} codes: hand them in as an EPCIS document")
    if not found:
        raise Refused("cli.bad_value", "no code was scanned or typed")
    return found


def goods(codes: CodesArgument = None, count: CountOption = None) -> Named:
    """The goods that somebody means."""
    return typed_events.named(scans(codes), count)


def goods_or_all(
    codes: CodesArgument = None,
    count: CountOption = None,
    everything: Annotated[
        bool, option("--all", "All that was sent here, without looking at it pack by pack.")
    ] = False,
) -> Named | None:
    """The goods that somebody means; None for all that there are."""
    return None if everything else goods(codes, count)


@asynccontextmanager
async def opened(chosen: Node, path: Path | None) -> AsyncIterator[Book]:
    """The institution's book."""
    async with Book(path or (folder_of(chosen) or Path()) / BOOK_FILE) as book:
        yield book


@asynccontextmanager
async def looked_into(chosen: Node, path: Path | None) -> AsyncIterator[Book | None]:
    """The same for who only looks, and begins none where there is none."""
    if path is None and not ((folder_of(chosen) or Path()) / BOOK_FILE).exists():
        yield None
        return
    async with opened(chosen, path) as book:
        yield book


def onlooker(node: Node) -> Signer:
    """The institution of the node's folder: it asks whether it may hand a pack out itself. Else nobody."""
    try:
        return Signer(node.institution())
    except Refused as refusal:
        if refusal.code != "cli.bad_value":
            raise
        return nobody(node)


async def record(session: Session, book: Book, *events: Reported) -> None:
    """Record what happens now. Raises the first refusal. Where no answer came, it says how to find out."""
    events = tuple([await _as_listed(session, book, one) for one in events])
    try:
        outcomes = await capture.Recorder(session, book).record(events)
    except Refused as refusal:
        if not (refusal.code.startswith("rpc.") or await book.waiting() or await book.letters()):
            raise
        told = (
            f"{refusal.words} It may have been recorded all the same: `consilium supply stock` says so later."
        )
        raise Refused(refusal.code, told, refusal.entry) from None
    for one, outcome in zip(events, outcomes, strict=True):
        if outcome.refusal is not None:
            await _refuse(session, book, one, outcome.refusal)


async def _as_listed(session: Session, book: Book, told: Reported) -> Reported:
    event = told.event
    if isinstance(event, Commissioning | ErrorDeclaration):  # new packs are called as their maker says
        return told
    items = await typed_events.as_listed(session, book, event.items)
    return told._replace(event=msgspec.structs.replace(event, items=items))


async def _refuse(session: Session, book: Book, told: Reported, refusal: Refused) -> NoReturn:
    """Raise it, for who typed or scanned a thing twice: the ledger speaks of copies and of others where it was them."""
    is_own = refusal.detail == session.identity.hex()
    if not is_own and refusal.code != NOT_IN_SHIPMENT.code:
        raise refusal
    items = [one for one in getattr(told.event, "items", ()) if isinstance(one, gs1_keys.Pack)]
    known = [(str(one), pack) for one in items if (pack := await book.pack(one))]
    here = [name for name, pack in known if pack.state == "held"]
    sold = [f"{name} was sold here on {day_of(pack.at_ms)}" for name, pack in known if pack.state == "sold"]
    if refusal.code == SOLD_ALREADY.code and sold:
        hint = "Scanned twice, it counts once; `consilium supply reverse` takes a sale back."
        raise SOLD_ALREADY(f"{sold[0]}. {hint}")
    if (
        refusal.code in (NOT_THE_HOLDER.code, NOT_IN_SHIPMENT.code)
        and here
        and (is_own or len(here) == len(items))
    ):
        raise HERE_ALREADY(", ".join(here))
    raise refusal


async def lots_meant(session: Session, book: Book, text: str) -> list[bytes]:
    """The lots that somebody names, as the ledger calls them: one number may stand for several.

    Raises Refused `supply.unknown`, and as `codes.scanned`.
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
            return [one.id for one in await book.ask(lambda file: whole_lot(file, lot))] or [lot]
    if not found:
        raise UNKNOWN(f"{key} is not in this institution's book: give the code of a pack of it")
    return [one.id for one in found]
