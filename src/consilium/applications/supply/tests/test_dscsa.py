"""The papers of US law say what the book knows, and name what nobody said."""

from __future__ import annotations

from pathlib import Path

import pytest

from consilium.applications.supply.cli import dscsa
from consilium.applications.supply.model import gs1_keys
from consilium.applications.supply.model.events import VoidShipping
from consilium.applications.supply.tests.traders import GTIN, LOT, code, trade
from consilium.applications.supply.workflows import inventory
from consilium.ledger.errors import Refused

NAMES = """code;name;strength;form;container;address
9521001123457;Amoxicillin;500 mg;capsule;20 capsules;
{maker};Northwind Medicines;;;;"1 Example Street; Springfield"
"""


async def test_only_the_sender_gets_a_statement_with_the_shipments_details(tmp_path: Path) -> None:
    async with trade(tmp_path) as there:
        maker, linden = there.maker.session.identity, there.linden.session.identity
        (tmp_path / "names.csv").write_text(NAMES.format(maker=maker.hex()))
        table = dscsa.read_table(tmp_path / "names.csv")
        book = there.maker.book
        shipment = await inventory.shipment_of(book, gs1_keys.Pack(GTIN, "1001"))
        paper = await dscsa.statement(book, maker, shipment, table)
        (told,) = paper.value["transaction_information"]
        assert (told["lot"], told["containers"], told["serial_numbers"]) == (LOT, 2, ["1001", "1002"])
        assert (told["product"]["name"], told["from"]["name"]) == ("Amoxicillin", "Northwind Medicines")
        assert told["to"]["id"] == linden.hex()
        assert len(paper.value["transaction_statement"]["states_that_it"]) == 7
        assert paper.missing == [f"{linden.hex()}: name, address"]
        with pytest.raises(Refused, match="did not send"):
            await dscsa.statement(there.linden.book, linden, shipment, table)


async def test_a_tracing_response_lists_every_transfer_and_partner(tmp_path: Path) -> None:
    async with trade(tmp_path) as there:
        linden, harbour = there.linden, there.harbour
        await linden.send(harbour, 1002)
        await harbour.receive()
        await harbour.send(linden, 1002, is_return=True)
        await linden.receive()
        paper = await dscsa.tracing_response(
            linden.book, linden.session.identity, gs1_keys.Pack(GTIN, "1002"), {}
        )
        ways = [(one["sent"], one["is_return"]) for one in paper.value["transaction_information"]]
        assert ways == [(False, False), (True, False), (False, True)]
        assert paper.value["partners_to_notify"] == sorted(
            one.session.identity.hex() for one in (there.maker, harbour)
        )
        lot = await dscsa.tracing_response(linden.book, linden.session.identity, gs1_keys.Lot(GTIN, LOT), {})
        assert lot.value["transaction_information"][0]["containers"] == 2


async def test_a_cancelled_shipment_is_omitted_from_a_tracing_response(tmp_path: Path) -> None:
    async with trade(tmp_path) as there:
        linden = there.linden
        await linden.send(there.harbour, 1001, 1002)
        await linden.record(VoidShipping, code(1001))
        paper = await dscsa.tracing_response(
            linden.book, linden.session.identity, gs1_keys.Pack(GTIN, "1001"), {}
        )
        assert [one["sent"] for one in paper.value["transaction_information"]] == [False]


def test_a_national_drug_code_is_read_from_its_number() -> None:
    assert dscsa.ndc_of("00312345678906") == "1234567890"
    assert dscsa.ndc_of(GTIN) is None


def test_a_names_table_without_the_required_headers_is_rejected(tmp_path: Path) -> None:
    (tmp_path / "names.csv").write_text("a,b\n1,2\n")
    with pytest.raises(Refused, match="code and name"):
        dscsa.read_table(tmp_path / "names.csv")
