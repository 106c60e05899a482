"""Goods from suppliers outside the network, measured goods, and expiry dates that are missing or have passed."""

from __future__ import annotations

from datetime import date
from decimal import Decimal

import pytest

from consilium.applications.supply import contract
from consilium.applications.supply.cli import context, dscsa, output
from consilium.applications.supply.contract import version_2
from consilium.applications.supply.formats.codes import scanned
from consilium.applications.supply.model import expiry, measures
from consilium.applications.supply.model.events import Commissioning, Receiving
from consilium.applications.supply.tests.market import (
    GTIN,
    LAST_DAY,
    MAKER,
    PHARMACY,
    WHOLESALER,
    case,
    event,
    got,
    lot,
    made,
    pack,
    packed,
    packs,
    sent,
    sold,
    trade,
    wrong,
)
from consilium.applications.supply.tests.outside_goods_fixtures import FOREIGN, SUPPLIER, asked, stock
from consilium.applications.supply.workflows import inventory, recalls, typed_events
from consilium.contracts.registry import CONTRACTS, Registry, operation
from consilium.formats import strict
from consilium.ledger.errors import Refused
from consilium.ledger.execution import OperationContext
from consilium.ledger.state import Overlay
from consilium.testkit.contracts import NORTH, ContractHarness

CARTON = pack(900, f"{SUPPLIER}.544444")


async def incoming(here, who):
    return await inventory.incoming_shipments(here.sessions[who], here.books[who])


async def receive_all(here, who):
    goods = inventory.all_of(await incoming(here, who))
    await context.record(here.sessions[who], here.books[who], typed_events.manual_event(Receiving, goods, 0))


def litres(quantity, unit="LTR", of=None):
    return {"quantityList": [{"epcClass": of or lot("SY1"), "quantity": quantity, "uom": unit}]}


async def test_a_supplier_file_announces_goods_that_are_then_received_and_sold(tmp_path):
    file = [
        made(0, FOREIGN, SUPPLIER, "Q4"),
        made(1, [CARTON], SUPPLIER, "Q4"),
        packed(2, SUPPLIER, CARTON, FOREIGN[:2]),
        packed(3, SUPPLIER, case(1), [CARTON]),
        sent(4, SUPPLIER, PHARMACY, [case(1)], **litres(2.5, of=lot("B2", f"{SUPPLIER}.066666"))),
    ]
    async with trade(tmp_path) as here:
        for _ in range(2):
            assert await here.record(PHARMACY, *reversed(file)) == ["ok"] * 5
        (shipment,) = output.incoming(await incoming(here, PHARMACY)).value
        assert (shipment["packs"], shipment["from"], shipment["supplier"][:7]) == (3, None, SUPPLIER)
        found = await asked(here, PHARMACY, FOREIGN[0])
        assert (found.against.code, found.number, str(found.last_day)) == (
            "supply.on_its_way",
            "Q4",
            LAST_DAY,
        )
        assert await here.record(PHARMACY, sold(5, PHARMACY, [case(1)])) == ["on_its_way"]

        await receive_all(here, PHARMACY)
        assert await incoming(here, PHARMACY) == []
        found = await asked(here, PHARMACY, FOREIGN[1])
        assert (found.against, found.known.outside, str(found.last_day)) == (None, True, LAST_DAY)
        assert sorted(str(one["held"]) for one in await stock(here, PHARMACY)) == ["1", "2", "2.5"]
        opened = [packed(6, PHARMACY, case(1), [], "DELETE"), packed(7, PHARMACY, CARTON, [], "DELETE")]
        sales = [
            sold(8, PHARMACY, FOREIGN[:1]),
            sold(9, PHARMACY, FOREIGN[:1]),
            sold(10, PHARMACY, FOREIGN[2:]),
        ]
        assert await here.record(PHARMACY, *opened, *sales) == ["ok"] * 3 + ["sold_already", "unknown_pack"]
        traced = await dscsa.tracing_response(here.books[PHARMACY], b"me", scanned(FOREIGN[0]).key, {})
        assert traced.value["partners_to_notify"] == [shipment["supplier"]]


async def test_a_supplier_corrects_its_file_and_cannot_ship_packs_of_a_member(tmp_path):
    mistake, shipping = made(0, FOREIGN, SUPPLIER, "WRONG"), sent(2, SUPPLIER, PHARMACY, FOREIGN)
    async with trade(tmp_path) as here:
        assert await here.record(PHARMACY, mistake) == ["not_accredited"]
        file = [mistake, wrong(mistake), made(1, FOREIGN, SUPPLIER, "Q4"), shipping]
        assert await here.record(PHARMACY, *file) == ["ok"] * 4
        assert [(one["lot"], one["coming"]) for one in await stock(here, PHARMACY)] == [("Q4", 3)]
        assert await here.record(PHARMACY, wrong(file[2])) == ["not_taken_back"]
        assert await here.record(PHARMACY, event(3, SUPPLIER, "void_shipping", FOREIGN[:1])) == ["ok"]
        assert [one.packs for one in await incoming(here, PHARMACY)] == [2]
        assert (
            await here.record(PHARMACY, again := sent(4, SUPPLIER, PHARMACY, FOREIGN[:1]), wrong(again))
            == ["ok"] * 2
        )
        assert [one.packs for one in await incoming(here, PHARMACY)] == [2]

        await here.record(MAKER, made(5, packs(1, 1)), sent(6, MAKER, WHOLESALER, packs(1, 1)))
        assert await here.record(PHARMACY, sent(7, SUPPLIER, PHARMACY, packs(1, 1))) == ["not_in_shipment"]


async def test_a_case_with_a_serial_number_moves_with_its_contents(tmp_path):
    carton = pack(900, "9521001.512345")
    async with trade(tmp_path) as here:
        file = [
            made(0, [*packs(1, 2), carton]),
            packed(1, MAKER, carton, packs(1, 2)),
            sent(2, MAKER, PHARMACY, [carton]),
        ]
        assert await here.record(MAKER, *file) == ["ok"] * 3
        assert await here.record(PHARMACY, got(3, PHARMACY, MAKER, [carton])) == ["ok"]
        assert [(await asked(here, PHARMACY, one)).against for one in (pack(2), carton)] == [None, None]


async def test_measured_quantities_are_summed_exactly_and_can_be_recalled(tmp_path):
    async with trade(tmp_path) as here:
        file = [
            event(0, MAKER, "commissioning", action="ADD", **litres(30.3)),
            sent(1, MAKER, WHOLESALER, **litres(10.1)),
            sent(2, MAKER, WHOLESALER, **litres(200, "MLT")),
            sent(3, MAKER, WHOLESALER, **litres(20.001)),
            sent(4, MAKER, WHOLESALER, **litres(0.0001)),
            sent(5, MAKER, WHOLESALER, **litres(1, "KGM")),
            sent(6, MAKER, WHOLESALER, quantityList=[{"epcClass": lot("SY1"), "quantity": 1}]),
        ]
        refused = ["more_than_there", "too_precise", "told_otherwise", "told_otherwise"]
        assert await here.record(MAKER, *file) == ["ok"] * 3 + refused
        (row,) = await stock(here, MAKER)
        assert (row["held"], row["sent"], row["unit"]) == ("20", "10.3", "LTR")
        (shipment,) = await incoming(here, WHOLESALER)
        assert output.describe_goods(shipment.goods) == "10.3 LTR"
        await receive_all(here, WHOLESALER)
        assert await here.record(WHOLESALER, sold(7, WHOLESALER, **litres(0.3))) == ["ok"]

        lots = await context.resolve_lots(here.sessions[MAKER], here.books[MAKER], lot("SY1"))
        await recalls.recall_all(here.sessions[MAKER], lots, "patients")
        recalled = await inventory.recalls_here(here.sessions[WHOLESALER], here.books[WHOLESALER])
        assert [(one["here"], one["sold"]) for one in output.recalls(recalled).value] == [("10", "0.3")]
        assert await here.record(WHOLESALER, sold(8, WHOLESALER, **litres(1))) == ["recalled"]
        assert await here.record(
            MAKER, event(9, MAKER, "commissioning", action="ADD", **litres(9_000, of=lot("T")))
        ) == ["ok"]


def test_a_measured_lots_counting_unit_is_chosen_to_fit_its_quantity():
    steps = [measures.step_for(Decimal(one), "KGM").exponent for one in ("40", "0.00025", "250000")]
    assert steps == [-3, -5, -1]
    with pytest.raises(Refused, match=r"supply\.too_precise"):
        measures.step_for(Decimal("250000.001"), "KGM")
    (amount,) = context.goods([lot()], quantity="2.50 ltr").amounts
    assert (amount.count, amount.unit) == (Decimal("2.5"), "LTR")


async def test_a_pack_commissioned_without_an_expiry_date_is_shown_without_one(tmp_path):
    async with trade(tmp_path) as here:
        dated = event(
            0, MAKER, "commissioning", packs(1, 1), action="ADD", ilmd={"cbvmda:itemExpirationDate": LAST_DAY}
        )
        undated = event(1, MAKER, "commissioning", packs(2, 1), action="ADD")
        with strict.collect() as notes:
            assert (
                await here.record(MAKER, dated, undated, sent(2, MAKER, PHARMACY, packs(1, 2))) == ["ok"] * 3
            )
        assert notes.lines == [f"An event states no expiry date for goods of {GTIN} without a lot number."]
        await receive_all(here, PHARMACY)
        assert [one["last_day"] for one in await stock(here, PHARMACY)] == [LAST_DAY, None]
        assert (await asked(here, WHOLESALER, pack(2))).last_day is None
        assert "No expiry date is recorded" in output.sentence(await asked(here, PHARMACY, pack(2)))
        assert (await asked(here, PHARMACY, f"(01){GTIN}(21)2(17)200131")).against.code == "supply.expired"


async def test_each_scanned_code_keeps_its_own_lot_and_expiry(tmp_path):
    async with trade(tmp_path) as here:
        for kind, gtin in ((Commissioning, GTIN), (Receiving, "04012345678901")):
            goods = typed_events.parse_codes([f"(01){gtin}(21){n}(17)2{n}0131(10)L{n}" for n in (5, 6)])
            await context.record(
                here.sessions[MAKER], here.books[MAKER], typed_events.manual_event(kind, goods, 0)
            )
        found = [(one["lot"], one["last_day"]) for one in await stock(here, MAKER)]
        assert found == [("L5", "2025-01-31"), ("L6", "2026-01-31")] * 2


async def test_an_expired_lot_is_recorded_refused_at_sale_and_recalled(tmp_path):
    old = made(0, packs(1, 1), name="OLD")
    old["ilmd"]["cbvmda:itemExpirationDate"] = "2023-10-31"
    async with trade(tmp_path) as here:
        assert await here.record(MAKER, old, sold(1, MAKER, packs(1, 1))) == ["ok", "expired"]
        found = await asked(here, MAKER, pack(1))
        assert (found.against.code, found.number, found.last_day) == (
            "supply.expired",
            "OLD",
            date(2023, 10, 31),
        )
        await recalls.recall_all(here.sessions[MAKER], [found.lot], "pharmacies")
        assert (await asked(here, MAKER, pack(1))).against.code == "supply.recalled"


def test_only_version_2_commissions_an_expired_lot():
    world = ContractHarness()
    making = operation("supply.make", contract.Make(b"l" * 16, 0, 1, "never", 1, None, []))

    def run(rules):
        state = Overlay(world.state)
        context = OperationContext(
            state=state,
            height=1,
            time_ms=9,
            chain_id=bytes(32),
            sender=NORTH.id,
            key=bytes(32),
            transaction=bytes(32),
        )
        Registry((*CONTRACTS, rules)).run(making, context)
        return contract.LOTS.get(state, b"l" * 16)

    assert run(version_2.CONTRACT).until_ms == 1
    with pytest.raises(Refused, match=r"supply\.bad_period"):
        run(contract.CONTRACT)


def test_an_earlier_releases_placeholder_date_is_not_the_expiry_of_a_non_members_lot():
    assert expiry.last_day_of(expiry.midnight_after(date(2037, 1, 1)), is_outside=True) is None
