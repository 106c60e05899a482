"""The event log and the EPCIS export: what is exported, what is withheld, and that our reader reads it back."""

import json

import msgspec
import sqlalchemy as sa

from consilium.applications.supply import client
from consilium.applications.supply.database import schema
from consilium.applications.supply.database.records import PendingTransaction
from consilium.applications.supply.database.store import InventoryDatabase
from consilium.applications.supply.formats import documents
from consilium.applications.supply.model import events, gs1_keys
from consilium.applications.supply.tests import market, papers
from consilium.applications.supply.tests.export_fixtures import (
    every_manual_event,
    rewritten,
    valid_files,
)
from consilium.applications.supply.tests.market import MAKER, PHARMACY, WHOLESALER, packs
from consilium.applications.supply.tests.traders import GTIN
from consilium.applications.supply.workflows import capture, event_logging
from consilium.formats import strict
from tests.conftest import test_data as test_data

PATIENT_FIELDS = {
    "@context": {"rx": "https://pharmacy.example/ns/"},
    "rx:patientName": "Ada Canary",
    "bizLocation": {"id": "https://homes.example/Canary-Street-1"},
    "readPoint": {"id": f"urn:epc:id:sgln:{PHARMACY}.00001.0", "rx:bed": "Canary 3"},
    "bizTransactionList": [{"bizTransaction": "https://pharmacy.example/prescriptions/Canary-7"}],
    "destinationList": [{"type": "possessing_party", "destination": "urn:epc:id:gsrn:9521005.0000777777"}],
}


def meaning(event):
    """Return what an event does, without the fields that depend on its notation."""
    if isinstance(event, events.ErrorDeclaration):
        return meaning(event.event), event.declared_ms, event.reason, event.instead
    items = tuple(one for one in event.items if not str(one).startswith("8018/"))  # These identify patients.
    labels = event.labels_of([*items, *(one.of for one in event.amounts)])
    return msgspec.structs.replace(
        event, number=0, items=items, hash="", legacy_hash="", labels=tuple(labels)
    )


def test_every_shared_file_reads_back_to_the_same_events(test_data):
    files = valid_files(test_data)
    assert len(files) > 100
    with strict.collect():
        for name, raw in files.items():
            assert [*map(meaning, documents.read(rewritten(raw)))] == [*map(meaning, documents.read(raw))], (
                name
            )


def test_xml_becomes_json_ld_with_its_extensions_and_hash():
    raw = papers.xml(
        "<ObjectEvent><eventTime>2026-03-02T14:00:00Z</eventTime><eventTimeZoneOffset>+00:00</eventTimeZoneOffset>"
        f"<epcList><epc>{papers.PACKS[0]}</epc></epcList><action>OBSERVE</action>"
        "<bizStep>urn:epcglobal:cbv:bizstep:storing</bizStep><own:shelf>B 7</own:shelf>"
        '<sensorElementList><sensorElement><sensorReport type="gs1:Temperature" value="4.50" uom="CEL"/>'
        "</sensorElement></sensorElementList></ObjectEvent>"
    ).encode()
    with strict.collect():
        exported = rewritten(raw)
        assert documents.read(exported)[0].hash == documents.read(raw)[0].hash
    document = json.loads(exported)
    (event,) = document["epcisBody"]["eventList"]
    assert document["@context"][1] == {"own": "https://ns.example.com/epcis/"}
    assert (event["bizStep"], event["own:shelf"]) == ("storing", "B 7")
    assert event["sensorElementList"] == [
        {"sensorReport": [{"type": "Temperature", "value": 4.5, "uom": "CEL"}]}
    ]


async def test_manual_events_read_back_with_their_kinds_and_labels(tmp_path):
    exports = await every_manual_event(tmp_path)
    maker, pharmacy = map(documents.read, exports)
    assert [type(one).__name__ for one in maker] == [
        *(
            "Commissioning",
            "Shipping",
            "Commissioning",
            "Commissioning",
            "Packing",
            "Unpacking",
            "Correction",
        ),
        *("Shipping", "VoidShipping", "Destroying", "Decommissioning"),
    ]
    assert [type(one).__name__ for one in pharmacy] == [
        "Receiving",
        "Dispensing",
        "Correction",
        "Hold",
        "Hold",
    ]
    assert (maker[0].lot, maker[0].items) == (
        "LA26",
        tuple(gs1_keys.Pack(GTIN, str(n)) for n in (1001, 1002, 1003)),
    )
    assert [one.lot for one in maker[2].labels_of(maker[2].items)] == ["A", "B"]
    assert maker[3].amounts == (events.Amount(gs1_keys.Lot("09521001555555", "Q1"), 40),)
    assert (maker[6].of, pharmacy[2].of) == ("making", "selling")
    assert [(one.reason, one.is_lifted) for one in pharmacy[3:]] == [("stolen", False), ("stolen", True)]
    # The first shipment went to an internal GLN, which must not be exported.
    assert (maker[1].receiver, maker[7].receiver) == ("", "9521005000006")
    assert not any(b"/417/04" in one or b"/414/04" in one for one in exports)


async def test_patient_data_is_neither_stored_nor_exported(tmp_path):
    async with market.trade(tmp_path) as there:
        await there.record(MAKER, market.made(1, packs(1, 1)), market.sent(2, MAKER, PHARMACY, packs(1, 1)))
        with strict.collect() as notes:
            sale = market.sold(4, PHARMACY, packs(1, 1), **PATIENT_FIELDS)
            assert await there.record(PHARMACY, market.got(3, PHARMACY, MAKER, packs(1, 1)), sale) == [
                "ok",
                "ok",
            ]
        assert any("Not stored: patientName" in one for one in notes.lines)
        book = there.books[PHARMACY]
        exported = (await client.export_epcis(book)).document
        stored = b"".join(one.body for one in await book.ask(lambda store: store.event_log.where()))
        for text in (b"Canary", b"777777", b"pharmacy.example"):
            assert text not in exported + stored
        assert isinstance(documents.read(exported)[1], events.Dispensing)
        again = await capture.capture(there.sessions[PHARMACY], book, exported)
        assert [(one.refusal, one.is_known) for one in again] == [(None, True)] * 2
        assert (await client.export_epcis(book)).events == 2


async def test_a_patient_who_is_associated_with_an_implant_is_not_exported(tmp_path):
    patient, implant = "urn:epc:id:gsrn:9521005.0000777777", "urn:epc:id:giai:9521005.1"
    associations = [
        market.event(minute, MAKER, "installing", [], type="AssociationEvent", action="ADD")
        | {"parentID": parent, "childEPCs": [child]}
        for minute, (parent, child) in enumerate(((patient, implant), (implant, patient)), start=1)
    ]
    for one in associations:
        one.pop("epcList", None)
    async with market.trade(tmp_path) as there:
        assert await there.record(MAKER, *associations) == ["ok", "ok"]
        exported = (await client.export_epcis(there.books[MAKER])).document
        assert b"777777" not in exported
        again = await capture.capture(there.sessions[MAKER], there.books[MAKER], exported)
        assert [(one.refusal, one.is_known) for one in again] == [(None, True)] * 2


async def test_export_lists_each_accepted_event_error_declaration_and_partner_event_once(tmp_path):
    async with market.trade(tmp_path) as there:
        made, destroyed = market.made(1, packs(1, 2)), market.event(2, MAKER, "destroying", packs(1, 1))
        foreign = market.event(4, WHOLESALER, "storing", packs(9, 1))
        document = (made, destroyed, market.sold(3, MAKER, packs(1, 1)), foreign, market.wrong(destroyed))
        assert await there.record(MAKER, *document) == ["ok", "ok", "removed", "ok", "ok"]
        assert await there.record(MAKER, made, foreign, market.wrong(destroyed)) == ["ok"] * 3
        exported = await client.export_epcis(there.books[MAKER])
        wanted = documents.read(market.document(made, destroyed, foreign, market.wrong(destroyed)))
        assert [*map(meaning, documents.read(exported.document))] == [*map(meaning, wanted)]
        assert exported.omitted == 0
        period = await client.export_epcis(there.books[MAKER], wanted[1].time_ms, wanted[2].time_ms)
        assert period.events == 2


async def test_an_event_is_invisible_until_its_transaction_has_committed(tmp_path):
    (event,), (body,), _ = documents.read_contents(papers.document(papers.event(epcList=papers.PACKS)))
    async with InventoryDatabase(tmp_path / "inventory.sqlite") as book:
        for is_committed in (False, True):
            async with book.changing():
                await book.try_change(lambda store: event_logging.append(store, event, body, None, b"", 0))
                await book.keep(PendingTransaction(b"id", b"signed"))
            assert (await book.export()).events == 0
            await book.settle(b"id", is_committed=is_committed)
            assert (await book.export()).events == is_committed


async def test_a_store_of_version_1_is_migrated_and_a_second_capture_fills_the_log(database, tmp_path):
    async with market.trade(tmp_path, database) as there:
        await there.record(MAKER, market.made(1, packs(1, 2)))
        with database.write() as transaction:
            added = ("event_log", "event_terms", "event_values", "capture_jobs", "named_queries", "names")
            for name in added:
                transaction.execute(sa.text(f"DROP TABLE supply_{name}"))
            transaction.execute(sa.text("UPDATE database_stores SET version = 1 WHERE name = 'supply'"))
        database._prepared.clear()
        database.prepare(schema.SCHEMA)
        assert (await client.export_epcis(there.books[MAKER]))[1:] == (0, 1)
        assert await there.record(MAKER, market.made(1, packs(1, 2))) == ["ok"]
        assert (await client.export_epcis(there.books[MAKER]))[1:] == (1, 0)
        assert sum(one.packs for one in await there.books[MAKER].stock()) == 2


async def test_a_dry_run_follows_events_that_depend_on_each_other_and_changes_nothing(tmp_path):
    async with market.trade(tmp_path) as there:
        sent = market.sent(2, MAKER, PHARMACY, packs(1, 2))
        chain = [
            market.made(1, packs(1, 3)),
            sent,
            market.sent(3, MAKER, PHARMACY, packs(3, 1)),
            market.wrong(sent),
        ]
        chain += [market.event(4, MAKER, "void_shipping", packs(3, 1)), market.sold(5, MAKER, packs(1, 1))]
        recorder = capture.Recorder(there.sessions[MAKER], there.books[MAKER])
        bad = capture.parse(market.document(*chain, market.sold(6, MAKER, packs(1, 1))))
        outcomes, is_dry_run = await recorder.capture_parsed(bad, all_or_none=True)
        assert is_dry_run
        assert [one.refusal and one.refusal.code for one in outcomes] == [None] * 6 + ["supply.sold_already"]
        assert await there.books[MAKER].stock() == []
        assert (await there.books[MAKER].export()).events == 0
        outcomes, is_dry_run = await recorder.capture_parsed(
            capture.parse(market.document(*chain)), all_or_none=True
        )
        assert (is_dry_run, [one.refusal for one in outcomes]) == (False, [None] * 6)
        assert [await there.state(MAKER, number) for number in (1, 2, 3)] == ["sold", "held", "held"]
