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
    return {_normalise_code(row["code"]): row for row in rows}


async def statement(
    inventory_database: InventoryDatabase, institution: bytes, shipment_id: bytes, names_table: Table
) -> DscsaDocument:
    """Build a shipment's transaction information and statement.

    Raises Refused `cli.bad_value` if this institution did not send it.
    """
    transactions = await inventory_database.ask(
        lambda store: _transaction_information(
            store, institution, trades.of_shipment(store, shipment_id), names_table
        )
    )
    if not transactions or not transactions[0]["sent"]:
        raise Refused("cli.bad_value", f"{shipment_id.hex()}: this institution did not send this shipment")
    transaction_statement = {"by": transactions[0]["from"], "states_that_it": list(STATEMENT)}
    document = {
        "shipment": shipment_id.hex(),
        "transaction_information": transactions,
        "transaction_statement": transaction_statement,
    }
    return DscsaDocument(document, _missing_details(transactions))


async def tracing_response(
    inventory_database: InventoryDatabase, institution: bytes, traced_key: gs1_keys.Key, names_table: Table
) -> DscsaDocument:
    """Build a tracing response: this institution's transactions for a pack or lot, and the partners to notify."""

    def read_transactions(store: Inventory) -> list[dict[str, Any]]:
        return _transaction_information(store, institution, list(_trades(store, traced_key)), names_table)

    transactions = await inventory_database.ask(read_transactions)
    partners = {
        transaction["from" if not transaction["sent"] else "to"]["id"] for transaction in transactions
    } - {""}
    document = {
        "asked_for": str(traced_key),
        "transaction_information": transactions,
        "partners_to_notify": sorted(partners),
    }
    return DscsaDocument(document, _missing_details(transactions))


def _trades(store: Inventory, traced_key: gs1_keys.Key) -> Iterable[Trade]:
    if isinstance(traced_key, gs1_keys.Pack):
        if (pack := pack_of(store, traced_key)) is not None:
            for trade in trades.of_lot(store, pack.lot, pack.place):
                yield trade._replace(first=pack.place, packs=1)
    elif isinstance(traced_key, gs1_keys.Lot):
        for lot in lots_of(store, traced_key.gtin, traced_key.lot):
            yield from trades.of_lot(store, lot.id)
    else:
        raise Refused("cli.bad_value", f"{traced_key}: give the code of a pack, or of a lot")


def _transaction_information(
    store: Inventory, institution: bytes, shipment_trades: Sequence[Trade], names_table: Table
) -> list[dict[str, Any]]:
    """Build the transaction information, with one entry for each lot in each shipment."""
    trades_by_shipment_lot: dict[tuple[bytes, bytes], list[Trade]] = defaultdict(list)
    for trade in shipment_trades:
        trades_by_shipment_lot[trade.shipment, trade.lot].append(trade)
    transactions = []
    for (shipment_id, lot_id), lot_trades in trades_by_shipment_lot.items():
        stored_lot, first_trade = store.lots.require(lot_id), lot_trades[0]
        count = sum(trade.packs for trade in lot_trades)
        own_party, partner = (
            _party(institution.hex(), names_table),
            _party(first_trade.partner.hex() or first_trade.supplier, names_table),
        )
        transactions.append(
            {
                "product": {
                    "gtin": stored_lot.gtin,
                    "ndc": ndc_of(stored_lot.gtin),
                    **_table_details(names_table, stored_lot.gtin, OF_PRODUCT),
                },
                "lot": stored_lot.lot,
                "expires": last_day(stored_lot),
                "containers": None if stored_lot.unit else count,
                **(
                    {"quantity": quantity_value(stored_lot.step, count), "unit": stored_lot.unit}
                    if stored_lot.unit
                    else {}
                ),
                "serial_numbers": [serial for trade in lot_trades for serial in _serials(store, trade)],
                "date": day_of(first_trade.at_ms),
                "from": own_party if first_trade.is_mine else partner,
                "to": partner if first_trade.is_mine else own_party,
                "sent": first_trade.is_mine,
                "is_return": first_trade.is_return,
                "shipment": shipment_id.hex(),
            }
        )
    return transactions


def ndc_of(gtin: str) -> str | None:
    """Return the ten-digit National Drug Code in a GTIN, or None if it has none."""
    return gtin[3:13] if gtin.startswith(_US) else None


def _serials(store: Inventory, trade: Trade) -> list[str]:
    if trade.first == COUNTED:
        return []
    packs = store.packs.where(lot=trade.lot, place=range(trade.first, trade.first + trade.packs))
    return [pack.serial for pack in sorted(packs, key=lambda pack: pack.place)]


def _party(party_id: str, names_table: Table) -> dict[str, str | None]:
    return {"id": party_id, **_table_details(names_table, party_id, OF_PARTY)}


def _table_details(names_table: Table, code: str, columns: Sequence[str]) -> dict[str, str | None]:
    row = names_table.get(_normalise_code(code), {})
    return {column_name: row.get(column_name) or None for column_name in columns}


def _normalise_code(code_text: str) -> str:
    """Normalise a GTIN or id for comparison, because spreadsheets drop leading zeros."""
    code_text = code_text.strip().lower()
    return code_text.lstrip("0") if code_text.isdigit() else code_text


def _missing_details(transactions: Sequence[Mapping[str, Any]]) -> list[str]:
    """Return a line for each product or party whose legally required details are missing from the names table."""
    missing_by_code: dict[str, list[str]] = {}
    for transaction in transactions:
        for details in (transaction["product"], transaction["from"], transaction["to"]):
            missing_fields = [
                field_name for field_name, value in details.items() if value is None and field_name != "ndc"
            ]
            missing_by_code[details.get("gtin") or details["id"]] = missing_fields
    return [
        f"{code}: {', '.join(missing_fields)}"
        for code, missing_fields in missing_by_code.items()
        if missing_fields
    ]
