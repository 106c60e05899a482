"""`consilium supply` by itself, as makers, pharmacies and patients type it."""

from __future__ import annotations

import json
from pathlib import Path
from typing import Any

import pytest

from consilium.appkit.cli import signing
from consilium.appkit.cli.inputs import PASSPHRASE_VARIABLE
from consilium.applications.supply import client
from consilium.applications.supply.cli.commands import app
from consilium.applications.supply.model.events import Commissioning, Shipping
from consilium.applications.supply.tests import papers
from consilium.applications.supply.tests.traders import GTIN, LOT, Trade, code, trade
from consilium.applications.supply.workflows.typed_events import gln_of
from consilium.testkit.memory.cached_node import CachedNode
from consilium.testkit.memory.chain import START_MS, wallet_of
from consilium.testkit.memory.network import MemoryNetwork

pytestmark = [pytest.mark.integration, pytest.mark.extended]

MAKER, LINDEN, HARBOUR = (("--book", f"{number}.sqlite") for number in range(3))
THE_LOT = f"(01){GTIN}(10){LOT}"


@pytest.fixture(autouse=True)
def files(monkeypatch: pytest.MonkeyPatch, tmp_path: Path) -> None:
    monkeypatch.setenv(PASSPHRASE_VARIABLE, "a sentence of words")
    monkeypatch.setattr(signing, "wall_ms", lambda: START_MS)  # the network in memory has a clock of its own
    monkeypatch.chdir(tmp_path)


def write(path: str, text: str) -> None:
    Path(path).write_text(text)


class Institution(CachedNode):
    """The node of one of them. Each command finds trade as these acts leave it.

    Acts that are defined at module level run only once in a process, so they must not depend on a test.
    """

    def __init__(self, number: int, *acts: Any) -> None:
        self.number = number

        async def prepare(care: MemoryNetwork) -> None:
            async with trade(Path(), care) as there:
                for act in acts:
                    await act(there)

        is_shared = all("<locals>" not in act.__qualname__ for act in acts)
        super().__init__(prepare, ("supply", *acts) if is_shared else None, "*.sqlite*")

    def institution(self) -> Any:
        return wallet_of(f"institution {self.number}")


async def sold(there: Trade) -> None:
    await there.linden.sell(1001)


async def recalled(there: Trade) -> None:
    (lot,) = await there.maker.book.lots(GTIN)
    await client.recall(there.maker.session, lot.id, "patients")


async def sent_on(there: Trade) -> None:
    await there.linden.send(there.harbour, 1002)


def test_verify_checks_one_code_or_a_series_of_codes() -> None:
    there = Institution(1, sold)
    found = there.run(app, "verify", code(1002), *LINDEN)
    assert (found["may_be_handed_out"], found["known_from"], found["lot"]) == (True, "book", LOT)
    found = there.run(app, "verify", code(1001), *LINDEN, status=1)
    assert (found["because"], found["with"]) == (
        "supply.sold_already",
        wallet_of("institution 1").identity.hex(),
    )
    both = there.run(app, "verify", code(1001), "01", code(1002), *LINDEN, status=1)
    assert [one["may_be_handed_out"] for one in both] == [False, False, True]


def test_a_recall_check_does_not_skip_the_receipts_in_a_linked_folder() -> None:
    (note,) = Institution(1).run(app, "sell", code(1001), *LINDEN)["notes"]
    for name in ("drawer", "archive"):
        Path(name).mkdir()
        Path(name, "receipt.txt").write_text(note)
    Path("drawer/earlier").symlink_to("../archive")
    error = Institution(1).run(app, "mine", "drawer", status=2)["error"]
    assert error["code"] == "cli.unreadable"
    assert "drawer/earlier" in str(error)


def test_a_patient_finds_a_recall_with_the_pack_receipt() -> None:
    done = Institution(1).run(app, "sell", code(1001), *LINDEN)
    (note,) = done["notes"]
    Path("drawer").mkdir()
    Path("drawer/receipt.txt").write_text(f"Thank you!\n{note}, and get well soon")
    fine = Institution(1).run(app, "mine", "drawer")
    assert fine == {"packs": 1, "recalled": []}

    async def noted(there: Trade) -> None:
        await recalled(there)
        (lot,) = await there.linden.book.lots(GTIN)
        write("drawer/receipt.txt", note.replace(note.split("/")[2], lot.id.hex()))

    (found,) = Institution(1, noted).run(app, "mine", "drawer")["recalled"]
    assert (found["pack"], found["reach"]) == (code(1001), "patients")
    assert (
        Institution(1).run(app, "mine", "0.sqlite.database/database.id", status=1)["error"]["code"]
        == "supply.no_note"
    )


def test_reverse_undoes_a_sale_and_rejects_an_unsold_pack() -> None:
    Institution(1, sold).run(app, "reverse", code(1001), *LINDEN)
    refused = Institution(1).run(app, "reverse", code(1001), *LINDEN, status=1)
    assert refused["error"]["code"] == "supply.here_already"


def test_scanning_a_pack_twice_reports_its_local_state_and_not_a_suspected_counterfeit() -> None:
    """Who scans twice hears that, and not of copies and other institutions."""
    here = Institution(1)
    for again in (["receive"], ["call-off"], ["reverse"], ["resume", "--why", "suspect"]):
        refused = here.run(app, *again, code(1001), *LINDEN, status=1)["error"]
        assert refused["code"] == "supply.here_already", again
    refused = Institution(1, sold).run(app, "sell", code(1001), *LINDEN, status=1)["error"]
    assert refused["code"] == "supply.sold_already"
    assert "was sold here on" in refused["detail"]
    assert (
        Institution(0).run(app, "sell", code(1001), *MAKER, status=1)["error"]["code"]
        != "supply.here_already"
    )


def test_commands_reject_another_institutions_inventory() -> None:
    """A wrong folder, or a copy of a file: what one institution has is not written down as another's."""
    for words in (["stock"], ["incoming"], ["answer"], ["sell", code(1003)], ["receive", "--all"]):
        refused = Institution(1).run(app, *words, *MAKER, status=1)["error"]
        assert refused["code"] == "supply.anothers_book", words


def test_goods_are_made_sent_and_received() -> None:
    maker, linden = Institution(0), wallet_of("institution 1").identity.hex()
    maker.run(app, "make", f"{code(7)}(17)241231(10)B1", *MAKER)
    maker.run(app, "make", GTIN, "--count", "50", "--lot", "B2", "--last-day", "2024-12-31", *MAKER)
    maker.run(app, "send", code(1003), "--to", linden, *MAKER)
    maker.run(app, "call-off", code(1003), *MAKER, status=1)
    maker.run(app, "remove", code(1003), "--why", "void", *MAKER)
    (row,) = maker.run(app, "stock", *MAKER)
    assert (row["lot"], row["held"], row["sent"]) == (LOT, 1, 2)
    assert maker.run(app, "describe", GTIN, *MAKER)["pages"] == 1
    harbour = Institution(2, sent_on)
    (coming,) = harbour.run(app, "incoming", *HARBOUR)
    assert (coming["from"], coming["packs"]) == (linden, 1)
    assert harbour.run(app, "receive", "--all", *HARBOUR)["items"] == [f"01/{GTIN}/21/1002"]
    assert Institution(1, sent_on).run(app, "call-off", code(1002), *LINDEN)["items"]


def test_stop_blocks_a_pack_and_resume_rejects_one_that_is_not_blocked() -> None:
    Institution(1).run(app, "stop", code(1001), "--why", "stolen", *LINDEN)
    refused = Institution(1).run(app, "resume", code(1001), "--why", "stolen", *LINDEN, status=1)
    assert refused["error"]["code"].startswith("supply.")


def test_holders_answer_a_recall_and_missing_responses_are_counted() -> None:
    maker = Institution(0, sold, sent_on)
    assert len(maker.run(app, "recall", THE_LOT, "--reach", "patients", *MAKER)["lots"]) == 1
    linden = Institution(1, sold, recalled)
    (found,) = linden.run(app, "recalls", *LINDEN)
    assert (found["lot"], found["here"], found["sold"]) == (LOT, 1, 1)
    (said,) = linden.run(app, "answer", *LINDEN)
    assert (said["aside"], said["heard"]) == (1, 0)
    linden.run(app, "answer", THE_LOT, "--heard", "1", *LINDEN)
    linden.run(app, "answer", "--heard", "1", *LINDEN, status=2)
    (standing,) = Institution(0, sold, recalled).run(app, "recalls", THE_LOT, *MAKER)
    by_who = {one["who"]: one for one in standing["holders"]}
    pharmacy = by_who[wallet_of("institution 1").identity.hex()]
    assert (standing["silent"], pharmacy["here"], pharmacy["sold"], pharmacy["answered"]) == (1, 1, 1, False)
    Institution(0, recalled).run(app, "lift", THE_LOT, *MAKER)


def test_documents_are_captured_event_by_event() -> None:
    known = papers.event(
        action="ADD", bizStep="commissioning", epcList=["urn:epc:id:sgtin:9521001.012345.77"]
    )
    taken = papers.event(
        action="ADD", bizStep="commissioning", epcList=["urn:epc:id:sgtin:9521001.012345.1001"]
    )
    Path("day.json").write_bytes(papers.document(known, taken))
    done = Institution(0).run(app, "capture", "day.json", *MAKER, status=1)
    assert [one["recorded"] for one in done] == [True, False]
    assert done[1]["because"] == "supply.serial_taken"
    Path("bad.json").write_text(json.dumps({"type": "EPCISDocument"}))
    Institution(0).run(app, "capture", "bad.json", *MAKER, status=1)


def test_introduce_maps_a_gln_to_an_institution() -> None:
    harbour = wallet_of("institution 2").identity.hex()
    done = Institution(0).run(app, "introduce", "9521005000006", harbour, *MAKER)
    assert done["who"] == harbour


def test_an_issuer_accredits_a_manufacturer_for_a_prefix() -> None:
    who = wallet_of("institution 1").identity.hex()
    done = Institution(0).run(app, "accredit", "9521002", who, "--until", "2025-01-01")
    assert (done["prefix"], done["maker"]) == ("9521002", who)
    assert Institution(0).run(app, "clear", *MAKER) == {"lots": []}


async def counted(there: Trade) -> None:
    """Three packs with serial numbers leave by count."""
    await there.maker.make(1004, 1005)
    gln = await gln_of(there.maker.book, there.harbour.session.identity)
    await there.maker.record(Shipping, THE_LOT, count=3, receiver=gln)


async def arrived(there: Trade) -> None:
    await counted(there)
    await there.harbour.receive()


async def sold_there(there: Trade) -> None:
    await arrived(there)
    await there.harbour.sell(1004)


def test_packs_received_by_quantity_must_be_sold_by_serial_number() -> None:
    Institution(2, counted).run(app, "receive", "--all", *HARBOUR)
    found = Institution(2, arrived).run(app, "verify", code(1004), *HARBOUR)
    assert (found["may_be_handed_out"], found["known_from"]) == (True, "maker")
    (note,) = Institution(2, arrived).run(app, "sell", code(1004), *HARBOUR)["notes"]
    assert "1004" in note
    refused = Institution(2, sold_there).run(app, "sell", code(1004), *HARBOUR, status=1)["error"]
    assert refused["code"] == "supply.sold_already"
    assert "was sold here on" in refused["detail"]
    Institution(2, sold_there).run(app, "reverse", code(1004), *HARBOUR)
    refused = Institution(2, arrived).run(app, "sell", THE_LOT, "--count", "1", *HARBOUR, status=1)["error"]
    assert refused["code"] == "supply.told_otherwise"


def test_make_with_scan_at_sale_adds_the_packs_to_stock() -> None:
    new = ["--lot", "NEW", "--last-day", "2025-01-31", "--scan-at-sale"]
    Institution(0).run(app, "make", code(3001), code(3002), *new, *MAKER)
    stock = Institution(0, scanned_late).run(app, "stock", *MAKER)
    assert [one["held"] for one in stock if one["lot"] == "NEW"] == [2]


async def scanned_late(there: Trade) -> None:
    await there.maker.record(Commissioning, code(3001), code(3002), lot="NEW", by_count=True)


def test_events_are_exported_and_names_are_stored() -> None:
    there = Institution(1, sold)
    assert there.run(app, "export", "--out", "all.jsonld", *LINDEN) == {
        "file": "all.jsonld",
        "events": 2,
        "omitted": 0,
    }
    events = json.loads(Path("all.jsonld").read_bytes())["epcisBody"]["eventList"]
    assert [one["bizStep"] for one in events] == ["receiving", "dispensing"]
    assert there.run(app, "export", "--before", "2020-01-01", "--out", "none.jsonld", *LINDEN)["events"] == 0
    write(
        "names.csv", f"code,name,strength\n{GTIN.lstrip('0')},Amoxicillin,500 mg\n5b0c,Northwind Medicines,\n"
    )
    assert there.run(app, "names", "names.csv", *LINDEN)["names"] == 1
