"""A filling and the sale of its pack: two applications that do not know each other, and one transaction."""

from __future__ import annotations

import json
from collections.abc import Sequence
from pathlib import Path
from typing import Any

import msgspec
import pytest

from consilium.appkit import plugins
from consilium.applications.prescription import client
from consilium.applications.prescription.cli.commands import app
from consilium.applications.prescription.formats import typed_orders
from consilium.applications.prescription.model import slip
from consilium.applications.prescription.tests import commands_fixtures as rx
from consilium.applications.prescription.tests.client_fixtures import WRITTEN, Town, given, town
from consilium.applications.supply.cli import selling
from consilium.applications.supply.model import pack_receipts
from consilium.applications.supply.tests.traders import GTIN, Trade, code, trade
from consilium.applications.supply.workflows.typed_events import parse_codes
from consilium.client.transactions.atomic import as_one
from consilium.ledger.errors import Refused
from consilium.ledger.transaction import Transaction, verify_transaction

files = rx.files


async def filled_with(here: Town, there: Trade, paper: slip.Slip, serial: int) -> Any:
    """As a pharmacy's own program does it."""
    sale = await selling.prepare_sale(there.linden.session, there.linden.book, parse_codes([code(serial)]))
    dispense = typed_orders.with_packs(given(serial)[0], [str(one) for one in sale.notes])
    return await as_one(there.linden.session, lambda part: client.fill(part, paper, [dispense]), sale.sell)


async def test_a_prescription_fill_and_a_pack_sale_take_effect_together(tmp_path: Path) -> None:
    async with town() as here, trade(tmp_path, here.care) as there:
        paper = slip.read((await here.issue()).slip.code)
        done, _ = await filled_with(here, there, paper, 1001)
        assert done.given == 20
        (lot,) = await there.linden.book.lots(GTIN)
        assert [one.serial for one in await there.linden.book.packs(lot.id, "sold")] == ["1001"]
        (kept,) = (await client.show(here.clinic, paper)).note.resources
        (note,) = pack_receipts.find_receipts(kept[0].decode())
        assert (note.code, note.lots) == (code(1001), (lot.id,))


async def test_combined_fill_and_sale_transactions_share_no_prescription_or_patient_id(
    tmp_path: Path,
) -> None:
    """The slip's way can be followed; what it is joined with adds no other."""
    async with town() as here, trade(tmp_path, here.care) as there:
        sent: list[Transaction] = []
        submit = here.care.rpc.submit

        async def heard(transactions: Sequence[bytes]) -> Any:
            sent.extend(verify_transaction(one, there.linden.session.chain_id).value for one in transactions)
            return await submit(transactions)

        here.care.rpc.submit = heard  # type: ignore[method-assign]
        paper = slip.read((await here.issue()).slip.code)
        for serial in (1001, 1002):
            await filled_with(here, there, paper, serial)
        (lot,) = await there.linden.book.lots(GTIN)
        bodies = [b"".join(one.body for one in transaction.operations) for transaction in sent]
        filled = [one for one in sent if "supply.sell" in {act.name for act in one.operations}]
        assert [len(one.operations) for one in filled] == [3, 2]  # claimed, filled and sold; filled and sold
        for transaction in filled:
            named = [value for act in transaction.operations for value in ids_in(act.body)]
            shared = {one for one in named if sum(one in body for body in bodies) > 1}
            assert shared <= {lot.id, there.linden.session.identity}


def ids_in(body: bytes) -> list[bytes]:
    """Each binary value of 16 to 64 bytes: MessagePack has its length before it."""
    lengths = (16, 32, 64)
    return [
        body[at + 2 : at + 2 + size]
        for size in lengths
        for at in range(len(body) - size - 1)
        if body[at : at + 2] == bytes((0xC4, size))
    ]


async def test_a_rejected_pack_sale_rolls_back_the_prescription_fill(tmp_path: Path) -> None:
    async with town() as here, trade(tmp_path, here.care) as there:
        paper = slip.read((await here.issue()).slip.code)
        await there.linden.sell(1001)
        with pytest.raises(Refused, match=r"supply\.sold_already"):
            await filled_with(here, there, paper, 1001)
        assert (await client.look(here.linden, paper)).state.state == "issued"


async def test_a_rejected_prescription_fill_leaves_the_pack_in_stock(tmp_path: Path) -> None:
    async with town() as here, trade(tmp_path, here.care) as there:
        paper = slip.read((await here.issue()).slip.code)
        await client.fill(here.harbour, slip.read(paper.code), given(1))
        with pytest.raises(Refused, match=r"prescription\.not_the_holder"):
            await filled_with(here, there, paper, 1001)
        (lot,) = await there.linden.book.lots(GTIN)
        assert len(await there.linden.book.packs(lot.id, "held")) == 2
        await there.linden.sell(1001)  # nothing is left half done


def test_the_fill_command_accepts_a_pack_code(tmp_path: Path) -> None:
    async def delivered(here: Town) -> None:
        async with trade(tmp_path, here.care):
            pass
        (tmp_path / "1.sqlite.database").rename("supply.sqlite.database")

    done = rx.node(rx.issued, delivered).run(
        app, "fill", "--slip", rx.SLIP.code, "--amount", "20", "--pack", code(1001), *rx.LINDEN
    )
    assert (done["given"], done["left"]) == ("20", "40")


def test_a_pack_of_a_different_product_than_prescribed_is_rejected(tmp_path: Path) -> None:
    async def ordered_and_delivered(here: Town) -> None:
        ordered = msgspec.structs.replace(WRITTEN, products=("https://www.gs1.org/gtin|09521001999991",))
        await client.issue(here.clinic, here.doctor, ordered, here.limits(may_substitute=False))
        async with trade(tmp_path, here.care):
            pass
        (tmp_path / "1.sqlite.database").rename("supply.sqlite.database")

    arguments = ("fill", "--slip", rx.SLIP.code, "--pack", code(1001), *rx.LINDEN)
    error = rx.node(ordered_and_delivered).run(app, *arguments, status=1)["error"]
    assert error["code"] == "prescription.substitution_forbidden"
    assert f"{GTIN} instead of Amoxicillin 500 mg (09521001999991)" in error["detail"]


def test_a_hook_that_no_application_provides_is_an_error() -> None:
    assert plugins.offered("packs")
    with pytest.raises(Refused, match=r"application\.not_offered"):
        plugins.offered("miracles")


def test_pack_receipts_are_added_to_a_json_dispense_resource() -> None:
    dispense = typed_orders.with_packs(given(1)[0], ["consilium:pack/…"])
    assert json.loads(dispense.resource)["extension"][0]["valueString"] == "consilium:pack/…"
    with pytest.raises(Refused, match="JSON"):
        typed_orders.with_packs(given(1, resource=b"<MedicationDispense/>")[0], [])
