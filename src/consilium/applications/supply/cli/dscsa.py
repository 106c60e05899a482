"""Documents for the US Drug Supply Chain Security Act (DSCSA): shipment statements and answers to tracing requests.

They are built from the database, which has no names or addresses. Those come from a CSV table that the
institution supplies, with a row for each product (by GTIN) and each institution (by id, or by GLN if it is a
supplier outside the network):

    code,name,strength,form,container,address
    09521001123457,Amoxicillin,500 mg,capsule,20 capsules,
    5b0c…,Northwind Medicines,,,,"1 Example Street, Springfield"

Source: FD&C Act, sections 581(26), 581(27) and 582.
"""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Iterable, Mapping, Sequence
from pathlib import Path
from typing import TYPE_CHECKING, Any, Final, NamedTuple

from consilium.applications.supply.cli.output import day_of, last_day, quantity_value
from consilium.applications.supply.database import trades
from consilium.applications.supply.database.stock import lots_of, pack_of
from consilium.applications.supply.database.store import InventoryDatabase
from consilium.applications.supply.database.trades import COUNTED, Trade
from consilium.applications.supply.model import gs1_keys
from consilium.client import read_given
from consilium.formats import csv_reader
from consilium.ledger.api import Refused

if TYPE_CHECKING:
    from consilium.applications.supply.database.unit_of_work import Inventory

TABLE_BYTES_MAX: Final = 64 * 1024 * 1024
OF_PRODUCT: Final = ("name", "strength", "form", "container")
OF_PARTY: Final = ("name", "address")
STATEMENT: Final = (
    "is authorized as required under the Drug Supply Chain Security Act",
    "received the product from a person that is authorized as required under that Act",
    "received transaction information and a transaction statement from the prior owner of the product, as the law "
    "requires",
    "did not knowingly ship a suspect or illegitimate product",
    "had systems and processes in place to comply with verification requirements",
    "did not knowingly provide false transaction information",
    "did not knowingly alter the transaction history",
)
"""The statements that a seller makes when it transfers ownership, in the order of section 581(27)."""
_US: Final = "003"
"""The prefix of a GTIN that embeds a National Drug Code."""

Table = Mapping[str, Mapping[str, str]]


class DscsaDocument(NamedTuple):
    """A DSCSA document, and the legally required details that are missing from the names table."""

    value: dict[str, Any]
    missing: Sequence[str]


def read_table(path: Path | None) -> Table:
    """Read the table of products and institutions, keyed by code. Raises Refused `cli.bad_value`, `cli.unreadable`."""
    if path is None:
        return {}
    try:
        table = csv_reader.read_table(read_given(path, TABLE_BYTES_MAX), ["code"], allow_short_rows=True)
        rows = [row for _, row in table.records()]
    except ValueError as error:
        raise Refused("cli.bad_value", f"{path}: {error}") from None
    if rows and not {"code", "name"} <= rows[0].keys():
        raise Refused("cli.bad_value", f"{path}: the header row must include code and name")
    return {_code(row["code"]): row for row in rows}


async def statement(book: InventoryDatabase, me: bytes, shipment: bytes, table: Table) -> DscsaDocument:
    """Build a shipment's transaction information and statement.

    Raises Refused `cli.bad_value` if this institution did not send it.
    """
    found = await book.ask(lambda store: _written(store, me, trades.of_shipment(store, shipment), table))
    if not found or not found[0]["sent"]:
        raise Refused("cli.bad_value", f"{shipment.hex()}: this institution did not send such a shipment")
    said = {"by": found[0]["from"], "states_that_it": list(STATEMENT)}
    value = {"shipment": shipment.hex(), "transaction_information": found, "transaction_statement": said}
    return DscsaDocument(value, _missing(found))


async def traced(book: InventoryDatabase, me: bytes, asked: gs1_keys.Key, table: Table) -> DscsaDocument:
    """Build a tracing response: this institution's transactions for a pack or lot, and the partners to notify."""

    def look(store: Inventory) -> list[dict[str, Any]]:
        return _written(store, me, list(_trades(store, asked)), table)

    found = await book.ask(look)
    partners = {one["from" if not one["sent"] else "to"]["id"] for one in found} - {""}
    value = {
        "asked_for": str(asked),
        "transaction_information": found,
        "partners_to_notify": sorted(partners),
    }
    return DscsaDocument(value, _missing(found))


def _trades(store: Inventory, asked: gs1_keys.Key) -> Iterable[Trade]:
    if isinstance(asked, gs1_keys.Pack):
        if (pack := pack_of(store, asked)) is not None:
            for one in trades.of_lot(store, pack.lot, pack.place):
                yield one._replace(first=pack.place, packs=1)
    elif isinstance(asked, gs1_keys.Lot):
        for known in lots_of(store, asked.gtin, asked.lot):
            yield from trades.of_lot(store, known.id)
    else:
        raise Refused("cli.bad_value", f"{asked}: give the code of a pack, or of a lot")


def _written(store: Inventory, me: bytes, found: Sequence[Trade], table: Table) -> list[dict[str, Any]]:
    """Build the transaction information, with one entry for each lot in each shipment."""
    parts: dict[tuple[bytes, bytes], list[Trade]] = defaultdict(list)
    for one in found:
        parts[one.shipment, one.lot].append(one)
    written = []
    for (shipment, lot), trades_of_it in parts.items():
        known, first = store.lots.require(lot), trades_of_it[0]
        count = sum(one.packs for one in trades_of_it)
        mine, partner = _party(me.hex(), table), _party(first.partner.hex() or first.supplier, table)
        written.append(
            {
                "product": {
                    "gtin": known.gtin,
                    "ndc": ndc_of(known.gtin),
                    **_known(table, known.gtin, OF_PRODUCT),
                },
                "lot": known.lot,
                "expires": last_day(known),
                "containers": None if known.unit else count,
                **({"quantity": quantity_value(known.step, count), "unit": known.unit} if known.unit else {}),
                "serial_numbers": [serial for one in trades_of_it for serial in _serials(store, one)],
                "date": day_of(first.at_ms),
                "from": mine if first.is_mine else partner,
                "to": partner if first.is_mine else mine,
                "sent": first.is_mine,
                "is_return": first.is_return,
                "shipment": shipment.hex(),
            }
        )
    return written


def ndc_of(gtin: str) -> str | None:
    """Return the ten-digit National Drug Code in a GTIN, or None if it has none."""
    return gtin[3:13] if gtin.startswith(_US) else None


def _serials(store: Inventory, one: Trade) -> list[str]:
    if one.first == COUNTED:
        return []
    packs = store.packs.where(lot=one.lot, place=range(one.first, one.first + one.packs))
    return [pack.serial for pack in sorted(packs, key=lambda pack: pack.place)]


def _party(who: str, table: Table) -> dict[str, str | None]:
    return {"id": who, **_known(table, who, OF_PARTY)}


def _known(table: Table, code: str, names: Sequence[str]) -> dict[str, str | None]:
    row = table.get(_code(code), {})
    return {name: row.get(name) or None for name in names}


def _code(text: str) -> str:
    """Normalise a GTIN or id for comparison, because spreadsheets drop leading zeros."""
    text = text.strip().lower()
    return text.lstrip("0") if text.isdigit() else text


def _missing(found: Sequence[Mapping[str, Any]]) -> list[str]:
    """List the columns that the names table lacks for each code."""
    absent: dict[str, list[str]] = {}
    for one in found:
        for known in (one["product"], one["from"], one["to"]):
            names = [name for name, value in known.items() if value is None and name != "ndc"]
            absent[known.get("gtin") or known["id"]] = names
    return [f"{code}: {', '.join(names)}" for code, names in absent.items() if names]
