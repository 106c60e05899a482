"""Events of packs, from their maker to who buys them, in each party's book and on the ledger."""

from __future__ import annotations

import asyncio
import gc
from pathlib import Path

import pytest

from consilium.applications.supply import client
from consilium.applications.supply.formats.codes import scanned
from consilium.applications.supply.formats.problems import NotValid
from consilium.applications.supply.tests.market import (
    DAY,
    MAKER,
    PHARMACY,
    WHOLESALER,
    case,
    document,
    event,
    got,
    key,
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
from consilium.applications.supply.workflows import capture
from consilium.applications.supply.workflows.inventory import recalls_here
from consilium.applications.supply.workflows.recalls import recall_progress
from consilium.applications.supply.workflows.verify import verify
from consilium.client import private_data
from consilium.config.simulated_clock import reach
from consilium.ledger.errors import Refused
from consilium.ledger.transaction import VALIDITY_MAX_MS

OUTSIDE = "9529990"


async def test_cased_packs_are_tracked_from_manufacturer_to_pharmacy_sale(database, tmp_path: Path) -> None:
    async with trade(tmp_path, database) as here:
        boxes = [packed(1, MAKER, case(1), packs(1, 5)), packed(2, MAKER, case(9), [case(1)])]
        leave = sent(3, MAKER, WHOLESALER, [case(9)])
        assert await here.record(MAKER, made(0, packs(1, 8)), *boxes, leave) == ["ok"] * 4
        assert [await here.state(MAKER, number) for number in (1, 8)] == ["sent", "held"]

        opened = [packed(5, WHOLESALER, case(9), [], "DELETE"), sent(6, WHOLESALER, PHARMACY, [case(1)])]
        assert await here.record(WHOLESALER, got(4, WHOLESALER, MAKER, [case(9)]), *opened) == ["ok"] * 3
        arrived = await here.record(
            PHARMACY, got(7, PHARMACY, WHOLESALER, [case(1)]), sold(8, PHARMACY, [pack(1)])
        )
        assert arrived == ["ok", "inside_another"]
        out = packed(9, PHARMACY, case(1), packs(1, 2), "DELETE")
        once = [sold(10, PHARMACY, [pack(1)]), sold(11, PHARMACY, [pack(1)]), sold(12, PHARMACY, [pack(2)])]
        assert await here.record(PHARMACY, out, *once) == ["ok", "ok", "sold_already", "ok"]

        known = await here.books[PHARMACY].pack(key(1))
        assert known is not None
        party = await client.whereabouts(here.sessions[MAKER], known.lot, known.place)
        assert party is not None
        assert (party.who, party.state) == (here.sessions[PHARMACY].identity, "sold")
        (lot_here,) = await here.books[PHARMACY].lots(known.gtin, "LA26")
        assert (lot_here.id, lot_here.origin) == (known.lot, "received")


async def test_selling_a_pack_with_a_copied_serial_number_fails_with_the_genuine_packs_status(
    database, tmp_path: Path
) -> None:
    async with trade(tmp_path, database) as here:
        await here.record(MAKER, made(0, packs(1, 3)), sent(1, MAKER, WHOLESALER, packs(1, 2)))
        assert await here.record(PHARMACY, sold(2, PHARMACY, [pack(1)])) == ["on_its_way"]
        assert await here.record(WHOLESALER, got(3, WHOLESALER, MAKER, [pack(1)])) == ["ok"]
        assert await here.record(PHARMACY, sold(4, PHARMACY, [pack(1)])) == ["not_the_holder"]
        assert await here.record(WHOLESALER, sold(5, WHOLESALER, [pack(1)])) == ["ok"]
        never = [sold(6, PHARMACY, [pack(1)]), sold(7, PHARMACY, [pack(77)])]
        assert await here.record(PHARMACY, *never) == ["sold_already", "unknown_pack"]
        assert await here.state(PHARMACY, 1) is None


async def test_events_that_contradict_a_cases_contents_are_rejected(database, tmp_path: Path) -> None:
    async with trade(tmp_path, database) as here:
        steps = {
            "ok": packed(1, MAKER, case(1), packs(1, 2)),
            "already_packed": packed(2, MAKER, case(2), [pack(2), pack(3)]),
            "nesting_cycle": packed(4, MAKER, case(1), [case(3)]),
            "inside_another": sent(5, MAKER, WHOLESALER, [pack(1)]),
            "not_in_case": packed(6, MAKER, case(1), [pack(3)], "DELETE"),
        }
        pallet = packed(3, MAKER, case(3), [case(1)])
        first, second, *others = steps.values()
        said = await here.record(MAKER, made(0, packs(1, 4)), first, second, pallet, *others)
        assert said == ["ok", "ok", "already_packed", "ok", *list(steps)[2:]]
        assert (await here.books[MAKER].pack(key(3))).inside == ""  # type: ignore[union-attr]


async def test_an_invalid_document_records_none_of_its_events(database, tmp_path: Path) -> None:
    async with trade(tmp_path, database) as here:
        bad = [
            made(0, packs(1, 2)),
            event(1, MAKER, "shiping", packs(1, 1)),
            event(2, MAKER, "holding", [pack(2)], action="SEE"),
        ]
        with pytest.raises(NotValid) as refused:
            await capture.capture(here.sessions[MAKER], here.books[MAKER], document(*bad))
        places = [fault.path for fault in refused.value.faults]
        assert [place.partition(".")[2] for place in places] == ["bizStep", "action"]
        assert await here.books[MAKER].stock() == []


async def test_a_repeated_event_is_recorded_once(database, tmp_path: Path) -> None:
    async with trade(tmp_path, database) as here:
        first = made(0, packs(1, 2))
        assert await here.record(MAKER, first, first) == ["ok", "repeated_event"]
        assert await here.record(MAKER, first, sent(1, MAKER, WHOLESALER, [pack(1)])) == ["ok", "ok"]
        assert await here.record(MAKER, made(0, packs(5, 2))) == ["id_conflict"]
        nameless = made(2, packs(7, 1))
        del nameless["eventID"]
        again = {**nameless, "eventTime": f"{DAY}T01:02:00.000+01:00"}
        assert await here.record(MAKER, nameless) == ["ok"]
        assert await here.record(MAKER, again) == ["ok"]
        assert sum(one.packs for one in await here.books[MAKER].stock()) == 3
        history = [first, got(3, WHOLESALER, MAKER, [pack(1)])]
        assert await here.record(WHOLESALER, *history) == ["ok", "ok"]


async def test_a_serial_number_is_commissioned_once_and_only_by_its_manufacturer(
    database, tmp_path: Path
) -> None:
    async with trade(tmp_path, database) as here:
        twice = [made(0, packs(1, 2)), made(1, packs(2, 2))]
        assert await here.record(MAKER, *twice) == ["ok", "serial_taken"]
        assert await here.record(WHOLESALER, made(2, packs(9, 1), WHOLESALER)) == ["not_accredited"]


async def test_an_error_declaration_undoes_an_event_unless_later_events_depend_on_it(
    database, tmp_path: Path
) -> None:
    async with trade(tmp_path, database) as here:
        born, left, stays = made(0, packs(1, 3)), sent(1, MAKER, WHOLESALER, [pack(1)]), made(2, packs(8, 1))
        assert await here.record(MAKER, born, left, stays) == ["ok"] * 3
        assert await here.record(WHOLESALER, wrong(left)) == ["not_the_author"]
        assert await here.record(MAKER, wrong(left), wrong(stays)) == ["ok", "ok"]
        assert [await here.state(MAKER, number) for number in (1, 8)] == ["held", "void"]
        assert await here.record(WHOLESALER, got(3, WHOLESALER, MAKER, [pack(1)])) == ["not_in_shipment"]
        again = sent(4, MAKER, WHOLESALER, packs(1, 2))
        assert await here.record(MAKER, again) == ["ok"]
        taken = got(5, WHOLESALER, MAKER, [pack(1)])
        assert await here.record(WHOLESALER, taken) == ["ok"]
        assert await here.record(MAKER, wrong(again)) == ["not_in_shipment"]
        mistake = sold(6, WHOLESALER, [pack(1)])
        assert await here.record(WHOLESALER, mistake, wrong(mistake)) == ["ok", "ok"]
        assert await here.state(WHOLESALER, 1) == "held"


async def test_a_lot_without_serial_numbers_is_tracked_by_quantity(database, tmp_path: Path) -> None:
    def vials(count: int) -> dict[str, object]:
        return {"quantityList": [{"epcClass": lot(), "quantity": count}]}

    async with trade(tmp_path, database) as here:
        vial = event(0, MAKER, "commissioning", action="ADD", **vials(100))
        left = [sent(1, MAKER, WHOLESALER, **vials(60)), sent(2, MAKER, WHOLESALER, **vials(41))]
        assert await here.record(MAKER, vial, *left) == ["ok", "ok", "more_than_there"]
        used = [sold(4, WHOLESALER, **vials(45)), sold(5, WHOLESALER, **vials(20))]
        taken = got(3, WHOLESALER, MAKER, **vials(60))
        assert await here.record(WHOLESALER, taken, *used) == ["ok", "ok", "more_than_there"]
        assert {(one.state, one.packs) for one in await here.books[WHOLESALER].stock()} == {
            ("held", 15),
            ("sold", 45),
        }


async def test_outside_goods_can_be_received_but_a_members_unshipped_packs_cannot(
    database, tmp_path: Path
) -> None:
    foreign = [pack(1, f"{OUTSIDE}.044444")]
    async with trade(tmp_path, database) as here:
        await here.record(MAKER, made(0, packs(1, 3)), sent(1, MAKER, WHOLESALER, [pack(1)]))
        bought = got(2, WHOLESALER, OUTSIDE, foreign)
        assert await here.record(WHOLESALER, bought, sold(3, WHOLESALER, foreign)) == ["ok", "ok"]
        more = got(4, WHOLESALER, MAKER, packs(1, 2))
        assert await here.record(WHOLESALER, more, got(5, WHOLESALER, OUTSIDE, [pack(2)])) == [
            "not_in_shipment",
            "unknown",
        ]


async def test_blocked_packs_cannot_be_sold_and_recalled_packs_can_only_be_returned(
    database, tmp_path: Path
) -> None:
    async with trade(tmp_path, database) as here:
        await here.record(MAKER, made(0, packs(1, 9)), sent(1, MAKER, WHOLESALER, packs(1, 5)))
        stolen = event(3, WHOLESALER, "holding", [pack(1)], disposition="stolen")
        damaged = event(4, WHOLESALER, "holding", [pack(2)], disposition="damaged")
        arrived = got(2, WHOLESALER, MAKER, packs(1, 5))
        tries = [
            sold(5, WHOLESALER, [pack(1)]),
            sold(6, WHOLESALER, [pack(2)]),
            sold(7, WHOLESALER, [pack(3)]),
        ]
        said = await here.record(WHOLESALER, arrived, stolen, damaged, *tries)
        assert said == ["ok", "ok", "ok", "stolen", "suspect", "ok"]
        named = {"quantityList": [{"epcClass": lot("LA26", "9521001.012345")}]}
        recall = event(8, WHOLESALER, "holding", persistentDisposition={"set": ["recalled"]}, **named)
        assert await here.record(MAKER, {**recall, "readPoint": made(0, [])["readPoint"]}) == ["ok"]
        back = sent(10, WHOLESALER, MAKER, packs(2, 1) + packs(4, 1), disposition="returned")
        onward = sent(11, WHOLESALER, PHARMACY, [pack(5)])
        assert await here.record(WHOLESALER, sold(9, WHOLESALER, [pack(4)]), back, onward) == [
            "recalled",
            "ok",
            "recalled",
        ]
        assert await here.record(MAKER, got(12, MAKER, WHOLESALER, [pack(4)])) == ["ok"]


async def test_a_recall_also_blocks_packs_that_were_repackaged_from_the_lot(database, tmp_path: Path) -> None:
    async with trade(tmp_path, database) as here:
        await here.record(MAKER, made(0, packs(1, 2)), sent(1, MAKER, WHOLESALER, [pack(1)]))
        small = [pack(number, f"{WHOLESALER}.000100") for number in (1, 2)]
        work = event(
            3,
            WHOLESALER,
            "repackaging",
            type="TransformationEvent",
            inputEPCList=[pack(1)],
            outputEPCList=small,
        )
        del work["action"]
        arrived = got(2, WHOLESALER, MAKER, [pack(1)])
        assert await here.record(WHOLESALER, arrived, work, sold(4, WHOLESALER, [pack(1)])) == [
            "ok",
            "ok",
            "removed",
        ]
        named = {"quantityList": [{"epcClass": lot("LA26", "9521001.012345")}]}
        recall = event(5, MAKER, "holding", persistentDisposition={"set": ["recalled"]}, **named)
        assert await here.record(MAKER, recall) == ["ok"]
        assert await here.record(WHOLESALER, sold(6, WHOLESALER, small)) == ["recalled"]


async def test_capturing_again_resolves_a_transaction_whose_response_was_lost(
    database, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    """The node takes it, and no answer comes: the same document again finds it decided."""
    async with trade(tmp_path, database) as here:
        session = here.sessions[MAKER]
        send = session.send

        async def cut_off(signed: object, *, certified: bool = False) -> None:
            await send(signed, certified=certified)  # type: ignore[arg-type]
            raise Refused("rpc.timeout", "no answer")

        monkeypatch.setattr(session, "send", cut_off)
        with pytest.raises(Refused, match=r"rpc\.timeout"):
            await here.record(MAKER, made(0, packs(1, 3)))
        assert await here.books[MAKER].pending_transaction() is not None
        monkeypatch.setattr(session, "send", send)
        assert await here.record(MAKER, made(0, packs(1, 3)), sent(1, MAKER, WHOLESALER, [pack(1)])) == [
            "ok",
            "ok",
        ]
        assert await here.books[MAKER].pending_transaction() is None
        (known,) = await here.books[MAKER].lots(key(1).gtin)
        assert known.made == 3


@pytest.mark.extended
@pytest.mark.integration
async def test_an_unsent_transaction_is_undone_after_it_expires(
    database, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    async with trade(tmp_path, database) as here:
        session = here.sessions[MAKER]

        async def lost(signed: object, *, certified: bool = False) -> None:
            raise Refused("rpc.unreachable", "no node")

        send = session.send
        monkeypatch.setattr(session, "send", lost)
        with pytest.raises(Refused, match=r"rpc\.unreachable"):
            await here.record(MAKER, made(0, packs(1, 3)))
        monkeypatch.setattr(session, "send", send)
        here.care.node.clock.wall_ms += VALIDITY_MAX_MS
        await reach([here.care.south], here.care.node.clock.now_ms())
        await capture.finish(session, here.books[MAKER])
        assert await here.books[MAKER].stock() == []
        assert await here.record(MAKER, made(0, packs(1, 3))) == ["ok"]


async def test_an_oversized_packing_list_fails_only_its_own_shipment(
    database, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    """Once the ledger had such a shipment, nothing could be recorded any more: its list would never get away."""
    monkeypatch.setattr(private_data, "LETTER_BYTES_MAX", 400)
    async with trade(tmp_path, database) as here:
        many = [pack(number**7) for number in range(1, 100)]
        events = [made(0, many), sent(1, MAKER, WHOLESALER, many), sent(2, MAKER, WHOLESALER, [pack(1)])]
        assert await here.record(MAKER, *events) == ["ok", "codec.oversized", "ok"]
        assert await here.record(WHOLESALER, got(3, WHOLESALER, MAKER, [pack(1)])) == ["ok"]


async def test_a_rejected_shipment_succeeds_after_its_partners_gln_is_introduced(
    database, tmp_path: Path
) -> None:
    async with trade(tmp_path, database) as here:
        recorder = capture.Recorder(here.sessions[MAKER], here.books[MAKER])
        await recorder.capture(document(made(0, packs(1, 2))))
        leaving = document(sent(1, MAKER, OUTSIDE, [pack(1)]))
        (outcome,) = await recorder.capture(leaving)
        assert outcome.refusal is not None
        await here.books[MAKER].introduce(outcome.refusal.detail, here.sessions[PHARMACY].identity)
        (outcome,) = await recorder.capture(leaving)
        assert outcome.refusal is None


async def test_a_network_failure_logs_no_asyncio_error_per_event(
    database, tmp_path: Path, monkeypatch: pytest.MonkeyPatch, caplog: pytest.LogCaptureFixture
) -> None:
    async with trade(tmp_path, database) as here:

        async def lost() -> int:
            raise Refused("rpc.unreachable", "no node")

        monkeypatch.setattr(here.sessions[MAKER], "tip_ms", lost)
        with pytest.raises(Refused, match=r"rpc\.unreachable"):
            await here.record(MAKER, *(made(number, packs(number, 1)) for number in range(3)))
        gc.collect()
        assert [one.message for one in caplog.records if one.name == "asyncio"] == []


async def test_concurrent_sales_are_batched_into_shared_transactions(database, tmp_path: Path) -> None:
    async with trade(tmp_path, database) as here:
        await here.record(MAKER, made(0, packs(1, 40)))
        recorder = capture.Recorder(here.sessions[MAKER], here.books[MAKER])
        before = await here.care.rpc.status()
        sales = [document(sold(number, MAKER, [pack(number)])) for number in range(1, 41)]
        done = await asyncio.gather(*(recorder.capture(one) for one in (*sales, *sales)))
        after = await here.care.rpc.status()
        assert [one.refusal for (one,) in done] == [None] * 80
        assert int(after["height"]) - int(before["height"]) < 20
        (sold_here,) = await here.books[MAKER].stock()
        assert (sold_here.state, sold_here.packs) == ("sold", 40)


async def test_serialised_packs_shipped_by_quantity_are_found_in_a_recall(
    database,
    tmp_path: Path,
) -> None:
    """The pharmacy has no list of them: the maker's says which pack it is."""

    def some(count: int) -> dict[str, object]:
        return {"quantityList": [{"epcClass": lot("LA26", "9521001.012345"), "quantity": count}]}

    async with trade(tmp_path, database) as here:
        await here.record(MAKER, made(0, packs(1, 9)), sent(1, MAKER, WHOLESALER, **some(8)))
        await here.record(
            WHOLESALER, got(2, WHOLESALER, MAKER, **some(8)), sent(3, WHOLESALER, PHARMACY, **some(5))
        )
        pharmacy, book = here.sessions[PHARMACY], here.books[PHARMACY]
        scan = scanned("(01)09521001123457(21)1")
        assert await here.record(PHARMACY, got(4, PHARMACY, WHOLESALER, **some(5))) == ["ok"]
        fresh = await verify(pharmacy, book, scan)
        assert (fresh.against, fresh.source, fresh.party and fresh.party.state) == (None, "maker", "loose")
        by_count = sold(5, PHARMACY, **some(1))
        assert await here.record(PHARMACY, by_count, sold(6, PHARMACY, [pack(1)])) == ["told_otherwise", "ok"]
        for who in (PHARMACY, WHOLESALER, MAKER):
            seen = await verify(here.sessions[who], here.books[who], scan)
            assert seen.against is not None
            assert seen.against.code == "supply.sold_already"

        recall = event(7, MAKER, "holding", persistentDisposition={"set": ["recalled"]}, **some(1))
        assert await here.record(MAKER, recall) == ["ok"]
        (found,) = await recalls_here(pharmacy, book)
        assert found.row.packs == {"held": 4, "sold": 1}
        known = {
            one.who: (one.here, one.sold)
            for one in (await recall_progress(pharmacy, found.row.lot.id)).holders
        }
        assert known == {
            here.sessions[MAKER].identity: (1, 0),
            here.sessions[WHOLESALER].identity: (3, 0),
            pharmacy.identity: (4, 1),
        }


async def test_scan_at_sale_tracks_packs_by_quantity_even_inside_cases(database, tmp_path: Path) -> None:
    some = {"quantityList": [{"epcClass": lot("LA26", "9521001.012345"), "quantity": 3}]}
    async with trade(tmp_path, database) as here:
        boxed, out = packed(1, MAKER, case(1), packs(1, 5)), packed(2, MAKER, case(1), packs(5, 1), "DELETE")
        other = packed(3, MAKER, case(2), packs(6, 2))
        events = document(
            made(0, packs(1, 9)), boxed, out, other, wrong(other), sent(4, MAKER, WHOLESALER, [case(1)])
        )
        done = await capture.capture(here.sessions[MAKER], here.books[MAKER], events, by_count=True)
        assert [one.refusal for one in done] == [None] * 6
        opened = [
            got(5, WHOLESALER, MAKER, [case(1)]),
            sold(6, WHOLESALER, [pack(1)]),
            packed(7, WHOLESALER, case(1), [], "DELETE"),
            sent(8, WHOLESALER, PHARMACY, **some),
            sold(9, WHOLESALER, packs(1, 2)),
            sold(10, WHOLESALER, [pack(1)]),
        ]
        assert await here.record(WHOLESALER, *opened) == [
            "ok",
            "inside_another",
            "ok",
            "ok",
            "more_than_there",
            "ok",
        ]
        sales = [sold(12, PHARMACY, [pack(1)]), sold(13, PHARMACY, packs(2, 3))]
        assert await here.record(PHARMACY, got(11, PHARMACY, WHOLESALER, **some), *sales) == [
            "ok",
            "sold_already",
            "ok",
        ]
        assert {(one.state, one.packs) for one in await here.books[MAKER].stock()} == {
            ("held", 5),
            ("sent", 4),
        }
