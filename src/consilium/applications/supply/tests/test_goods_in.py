"""The workflows behind the pages: verdicts at goods-in and at the shelf, and the handling of recalled stock."""

import uuid
from decimal import Decimal

import pytest

from consilium.applications.supply import client, hooks
from consilium.applications.supply.demo import seed
from consilium.applications.supply.model import events, gs1_keys
from consilium.applications.supply.tests import market, papers, traders
from consilium.applications.supply.tests.shelf import shelf_pack
from consilium.applications.supply.tests.traders import GTIN, LOT, code
from consilium.applications.supply.workflows import capture, goods_in, lot_actions, typed_events, worklists
from consilium.applications.supply.workflows.goods_in import Receipt
from consilium.applications.supply.workflows.lot_actions import Action
from consilium.formats import strict
from consilium.ledger.errors import Refused

CASE = gs1_keys.Case("095210010000000017")
BANDAGES = "09521001555555"


@pytest.fixture
async def there(tmp_path):
    """Linden Pharmacy holds the packs 1001 and 1002, and the manufacturer holds 1003."""
    async with traders.trade(tmp_path) as trade:
        yield trade


def action(trader, key=None):
    return Action(trader.session, trader.book, key or uuid.uuid4().hex)


async def scan(trader, text, key=None, **options):
    result = await goods_in.receive_scan(action(trader, key), text, Receipt(**options))
    return result.verdict, result.is_received


async def check(trader, text):
    return (await goods_in.check(trader.session, trader.book, text)).verdict


async def shelf(trader):
    lots = await worklists.shelf(trader.session, trader.book)
    return {one.lot: (one.quantity, one.quarantined, one.condition) for one in lots}


async def ship(there, *codes, **fields):
    receiver = await typed_events.gln_of(there.maker.book, there.linden.session.identity)
    await there.maker.record(events.Shipping, *codes, receiver=receiver, **fields)


async def recall(there, gtin=GTIN):
    (lot,) = await there.maker.book.lots(gtin)
    await client.recall(there.maker.session, lot.id, "patients")
    return lot


async def test_only_an_expected_and_sound_pack_is_received(there):
    linden = there.linden
    await there.maker.make(1005, "AB6")
    await there.maker.send(linden, 1003, "AB6")
    await there.maker.send(there.harbour, 1005)
    await linden.sell(1002)
    for text, verdict in {
        code(1001): "duplicate",
        code(1002): "dispensed",
        code(1005): "not_expected",
        code(9999): "unknown",
        f"{code(1003)}(10)XY99": "mismatch",
        f"{code(1003)}(17)200131": "expired",
        "(01)04150123456782(21)1": "unverifiable",
        f"(00){CASE.sscc}": "not_expected",
        GTIN: "needs_serial",
        "=cmd|<b>": "unreadable",
    }.items():
        assert await scan(linden, text) == (verdict, False), text
    assert await shelf(linden) == {LOT: ("1", "0", "good")}
    assert await scan(linden, f"]d201{GTIN}211003\x1d10{LOT}", "key") == ("good", True)
    assert await scan(linden, f"]d201{GTIN}211003\x1d10{LOT}", "key") == ("good", True)
    assert await scan(linden, f"https://id.gs1.org/01/{GTIN}/21/1003") == ("duplicate", False)
    assert await scan(linden, code("ab6")) == ("good", True)
    assert await scan(linden, code("ab6")) == ("duplicate", False)
    assert await scan(linden, "(01)04150123456782(21)1(10)OUT1(17)200131", accept=True) == (
        "unverifiable",
        True,
    )
    assert await shelf(linden) == {LOT: ("3", "0", "good"), "OUT1": ("0", "1", "expired")}
    assert await worklists.deliveries(linden.session, linden.book) == []


async def test_a_case_is_received_and_unpacked_so_that_its_packs_can_be_dispensed(there):
    linden = there.linden
    await there.maker.make(1004)
    await there.maker.record(events.Packing, code(1003), code(1004), case=CASE)
    await ship(there, f"(00){CASE.sscc}")
    await linden.book.set_names({GTIN: "Amoxicillin"})
    (delivery,) = await worklists.deliveries(linden.session, linden.book)
    assert (delivery.cases, [(one.product, one.quantity) for one in delivery.lines]) == (
        [CASE.sscc],
        [("Amoxicillin", "2")],
    )
    assert await check(linden, code(1003)) == "in_transit"
    assert await scan(linden, code(1004)) == ("good", True)
    assert await scan(linden, f"00{CASE.sscc}") == ("good", True)
    assert await scan(linden, f"00{CASE.sscc}") == ("duplicate", False)
    assert await check(linden, code(1003)) == "good"
    await linden.sell(1003, 1004)
    assert await check(linden, code(1003)) == "dispensed"


async def test_goods_without_serial_numbers_need_a_quantity_which_a_retry_does_not_repeat(there):
    linden, label = there.linden, f"(01){BANDAGES}(10)Q1"
    await there.maker.record(events.Commissioning, label, count=50, last_day=there.maker.day(30))
    await ship(there, label, count=20)
    assert await scan(linden, label) == ("needs_quantity", False)
    assert await scan(linden, label, quantity=Decimal(21)) == ("not_expected", False)
    for _ in range(2):
        assert await scan(linden, BANDAGES, "key", quantity=Decimal(8)) == ("good", True)
    assert (await shelf(linden))["Q1"] == ("8", "0", "expiring")


async def test_a_recalled_lot_is_quarantined_reported_and_returned(there):
    linden = there.linden
    await there.maker.send(linden, 1003)
    await linden.sell(1001)
    made = await recall(there)
    assert await scan(linden, code(1003)) == ("recalled", False)
    assert await check(linden, code(1002)) == "recalled"
    (listed,) = await worklists.recalls(linden.session, linden.book)
    assert (listed.quantity, listed.dispensed, listed.reported) == ("1", "1", None)
    lot = await linden.book.lot(made.id)
    with pytest.raises(Refused, match="more_than_there"):
        await lot_actions.return_to_supplier(action(linden), lot)
    assert await scan(linden, code(1003), accept=True) == ("recalled", True)
    assert await shelf(linden) == {LOT: ("1", "1", "recalled")}
    await lot_actions.quarantine(action(linden), lot)
    for _ in range(2):
        await lot_actions.return_to_supplier(action(linden, "key"), lot)
    await lot_actions.report(action(linden), lot)
    assert (await worklists.recalls(linden.session, linden.book))[0].reported == "2"
    assert await shelf(linden) == {}
    (delivery,) = await worklists.deliveries(there.maker.session, there.maker.book)
    assert (delivery.is_return, delivery.packs) == (True, 2)


async def test_a_whole_delivery_is_received_with_its_recalled_quantity_in_quarantine(there):
    linden, label = there.linden, f"(01){BANDAGES}(10)Q1"
    await there.maker.record(events.Commissioning, label, count=50)
    await there.maker.record(events.Packing, code(1003), label, count=20, case=CASE)
    await ship(there, f"(00){CASE.sscc}")
    made = await recall(there, BANDAGES)
    (delivery,) = await worklists.deliveries(linden.session, linden.book)
    await goods_in.receive_delivery(action(linden), bytes.fromhex(delivery.id), unpack=False)
    assert await shelf(linden) == {LOT: ("3", "0", "good"), "Q1": ("0", "20", "recalled")}
    await lot_actions.destroy(action(linden), await linden.book.lot(made.id))
    assert await shelf(linden) == {LOT: ("3", "0", "good")}


async def test_a_suppliers_file_provides_the_names_of_its_delivery(there):
    linden, product = there.linden, "9529001.030118"
    await linden.book.introduce("9521005000006", linden.session.identity)
    goods = [market.pack(1, product)]
    attributes = {"regulatedProductName": "Insulin glargine", "strengthDescription": "100 units/mL"}
    elements = {
        f"urn:epc:idpat:sgtin:{product}.*": attributes,
        "urn:epc:id:sgln:9529001.00001.0": {"name": "Meridian"},
    }
    listed = [
        {
            "id": uri,
            "attributes": [
                {"id": f"urn:epcglobal:cbv:mda#{name}", "attribute": text} for name, text in fields.items()
            ],
        }
        for uri, fields in elements.items()
    ]
    header = {
        "epcisMasterData": {"vocabularyList": [{"type": "urn:example:type", "vocabularyElementList": listed}]}
    }
    file = papers.document(
        market.made(1, goods, "9529001"),
        market.sent(2, "9529001", market.PHARMACY, goods),
        epcisHeader=header,
    )
    with strict.collect() as notes:
        await capture.capture(linden.session, linden.book, file)
    (delivery,) = await worklists.deliveries(linden.session, linden.book)
    assert (delivery.sender, delivery.lines[0].product, notes.lines) == (
        "Meridian",
        "Insulin glargine 100 units/mL",
        [],
    )
    assert await scan(linden, goods[0]) == ("good", True)


async def test_the_dispensing_hook_sells_a_stocked_pack_using_an_already_open_database(there):
    pharmacy = there.harbour
    pack = await shelf_pack(
        there.maker.session, there.maker.session, pharmacy.session, pharmacy.book.database
    )
    async with hooks.packs(pharmacy.session, pharmacy.book.database, [pack]) as sale:
        await sale.sell(pharmacy.session)
    assert await check(pharmacy, pack) == "dispensed"
    async with hooks.packs(pharmacy.session, pharmacy.book.database, [pack]) as again:
        assert (again.has_serial_numbers, await again.product_names()) == (True, [seed.NAME])
        assert again.is_recorded_in(f'"{sale.notes[0]}"')
        assert not again.is_recorded_in(f'"{sale.notes[0]._replace(serial="OTHER")}"')


async def test_the_dispensing_hook_sells_one_pack_per_scan_of_a_code_without_a_serial_number(there):
    linden, label = there.linden, f"(01){BANDAGES}(10)Q1"
    await there.maker.record(events.Commissioning, label, count=50)
    await ship(there, label, count=20)
    await linden.receive()
    async with hooks.packs(linden.session, linden.book.database, [BANDAGES[1:]] * 2) as sale:
        assert (sale.has_serial_numbers, sale.gtins) == (False, [BANDAGES])
        await sale.sell(linden.session)
    assert (await shelf(linden))["Q1"][0] == "18"


async def test_quarantine_is_reversible_unless_the_lot_is_recalled(there):
    linden = there.linden
    (lot,) = await linden.book.lots(GTIN)
    await lot_actions.quarantine(action(linden), lot)
    await lot_actions.release(action(linden), lot, gs1_keys.Pack(GTIN, "1001"))
    assert [await check(linden, code(one)) for one in (1001, 1002)] == ["good", "blocked"]
    await recall(there)
    with pytest.raises(Refused, match=r"supply\.recalled"):
        await lot_actions.release(action(linden), lot)
    assert await shelf(linden) == {LOT: ("1", "1", "recalled")}


async def test_a_pack_that_was_shipped_by_quantity_is_received_by_its_serial_number(there):
    linden, packs = there.linden, [f"(01){BANDAGES}(21){one}(10)S1" for one in (1, 2, 3)]
    await there.maker.record(events.Commissioning, *packs, by_count=True)
    await ship(there, f"(01){BANDAGES}(10)S1", count=2)
    verdicts = [await scan(linden, packs[one]) for one in (0, 0, 1, 2)]
    assert verdicts == [("good", True), ("duplicate", False), ("good", True), ("not_expected", False)]
    assert (await shelf(linden))["S1"] == ("2", "0", "undated")


async def test_releasing_a_suspect_pack_from_quarantine_is_rejected(there):
    linden = there.linden
    (lot,) = await linden.book.lots(GTIN)
    await linden.record(events.Hold, code(1001), reason="suspect")
    for pack in (gs1_keys.Pack(GTIN, "1001"), None):
        with pytest.raises(Refused, match=r"supply\.suspect"):
            await lot_actions.release(action(linden), lot, pack)
    assert await shelf(linden) == {LOT: ("1", "1", "good")}


async def test_a_pack_of_a_quarantined_lot_that_is_tracked_by_quantity_is_blocked(there):
    linden, packs = there.linden, [f"(01){BANDAGES}(21){one}(10)S1" for one in (1, 2)]
    await there.maker.record(events.Commissioning, *packs, by_count=True)
    await ship(there, f"(01){BANDAGES}(10)S1", count=2)
    await linden.receive()
    assert await check(linden, packs[0]) == "good"
    await lot_actions.quarantine(action(linden), *await linden.book.lots(BANDAGES))
    assert await check(linden, packs[0]) == "blocked"


async def test_goods_whose_label_has_expired_go_into_quarantine_although_their_lot_has_not(there):
    linden, label, pack = there.linden, f"(01){BANDAGES}(10)Q1", f"(01){GTIN}(21)7(10)S1"
    await there.maker.record(events.Commissioning, label, count=50)
    await there.maker.record(events.Commissioning, pack, by_count=True)
    await ship(there, label, count=20)
    await ship(there, f"(01){GTIN}(10)S1", count=1)
    assert await scan(linden, f"{label}(17)200131", quantity=Decimal(8), accept=True) == ("expired", True)
    assert await scan(linden, f"{pack}(17)200131", accept=True) == ("expired", True)
    lots = await shelf(linden)
    assert (lots["Q1"][:2], lots["S1"][:2]) == (("0", "8"), ("0", "1"))


@pytest.mark.parametrize("error_ms", [-600_000, 600_000])
async def test_a_gateway_with_a_wrong_clock_receives_an_expected_pack(there, monkeypatch, error_ms):
    await there.maker.send(there.linden, 1003)
    monkeypatch.setattr(there.linden.session, "_clock_ms", lambda: there.care.node.clock.now_ms() + error_ms)
    assert await scan(there.linden, code(1003)) == ("good", True)
