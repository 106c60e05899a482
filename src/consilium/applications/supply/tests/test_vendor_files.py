"""EPCIS as vendors write it: where they state lots and expiry dates, what is reported, and the public examples."""

from __future__ import annotations

import gzip
import json
from datetime import date
from pathlib import Path

import msgspec
import pytest

from consilium.applications.supply.formats import documents
from consilium.applications.supply.formats.converter import convert
from consilium.applications.supply.formats.documents import read
from consilium.applications.supply.formats.problems import Faults, NotValid
from consilium.applications.supply.model import events
from consilium.applications.supply.model.gs1_keys import Pack, Product
from consilium.applications.supply.tests.papers import CASE, MAKER, PACKS, document, event, shipping, xml
from consilium.formats import strict
from consilium.ledger.errors import Refused
from consilium.testkit.mutations import ignored_fields
from tests.conftest import test_data as test_data

GTIN = "09521001123457"
LOT = "urn:epc:class:lgtin:9521001.012345.K7"
DAY = date(2029, 4, 30)
US = 'xmlns:hc="http://epcis.gs1us.org/hc/ns"'
TIME = "<eventTime>2026-03-02T14:00:00Z</eventTime><eventTimeZoneOffset>+00:00</eventTimeZoneOffset>"
ILMD = "<ilmd><mda:lotNumber>K7</mda:lotNumber><mda:itemExpirationDate>2029-04-30</mda:itemExpirationDate></ilmd>"
LOT_ONLY = "<ilmd><mda:lotNumber>K7</mda:lotNumber></ilmd>"


def made(inside, epc=PACKS[0]):
    return f"<ObjectEvent {US}>{TIME}<epcList><epc>{epc}</epc></epcList><action>ADD</action>{inside}</ObjectEvent>"


def with_master_data(text, subject, **attributes):
    inside = "".join(
        f'<attribute id="urn:epcglobal:cbv:mda#{name}">{value}</attribute>'
        for name, value in attributes.items()
    )
    header = (
        "<EPCISHeader><extension><EPCISMasterData><VocabularyList><Vocabulary><VocabularyElementList>"
        f'<VocabularyElement id="{subject}">{inside}</VocabularyElement></VocabularyElementList></Vocabulary>'
        "</VocabularyList></EPCISMasterData></extension></EPCISHeader>"
    )
    return text.replace("<EPCISBody>", header + "<EPCISBody>")


def label_in(text):
    (found,) = read(text.encode())
    (label,) = found.labels_of(found.items)
    return label.lot, label.last_day


@pytest.mark.parametrize(
    "text",
    [
        xml(made(f"<extension>{ILMD}</extension>")),
        xml(made(ILMD.replace("mda:", "hc:"))),
        xml(made(ILMD.replace("mda:", "own:"))),
        xml(made(ILMD.replace("mda:", ""))),
        xml(made(ILMD.replace("mda:", "hc:").removeprefix("<ilmd>").removesuffix("</ilmd>"))),
        xml(made(ILMD.replace("</ilmd>", "<own:lotNumber>internal</own:lotNumber></ilmd>"))),
        xml(made(ILMD.replace("2029-04-30", "20290430"))),
        xml(made(ILMD.replace("2029-04-30", "2029-04-00"))),
        xml(made(ILMD.replace("2029-04-30", "2029-04-30T00:00:00-05:00"))),
        xml(made("", f"https://id.gs1.org/01/{GTIN}/10/K7/21/1001?17=290430")),
        with_master_data(xml(made(LOT_ONLY)), LOT, itemExpirationDate=DAY),
        with_master_data(xml(made("")), PACKS[0], lotNumber="K7", itemExpirationDate=DAY),
        xml(made(ILMD)).replace("15:00:00Z", "15:00:00.5"),
        xml(made(ILMD)).replace("?>", "?><!DOCTYPE export>"),
        xml(made(f"{ILMD}<PlantData><Line>4</Line></PlantData><extension><Shift>2</Shift></extension>")),
        made(ILMD).replace(US, 'xmlns:mda="urn:epcglobal:cbv:mda"'),
        '<s:Envelope xmlns:s="urn:soap"><s:Body>'
        + xml(made(ILMD)).partition("?>")[2]
        + "</s:Body></s:Envelope>",
    ],
)
def test_lot_and_expiry_are_found_wherever_they_are_stated(text):
    assert label_in(text) == ("K7", DAY)


def test_lot_and_expiry_are_read_from_json_master_data_and_typed_values():
    attributes = [{"id": "cbvmda:itemExpirationDate", "attribute": "2029-04-30"}]
    vocabulary = {"type": "EPCClass", "vocabularyElementList": [{"id": LOT, "attributes": attributes}]}
    commissioning = event(action="ADD", epcList=PACKS[:1], ilmd={"gs1:hasBatchLotNumber": {"@value": "K7"}})
    raw = document(commissioning, epcisHeader={"epcisMasterData": {"vocabularyList": [vocabulary]}})
    with strict.collect() as notes:
        assert label_in(raw.decode()) == ("K7", DAY)
    assert notes.lines == []


@pytest.mark.parametrize(
    ("text", "cause"),
    [
        (xml(made(f"{ILMD}<hc:lotNumber>K8</hc:lotNumber>")), "both 'K7' and 'K8'"),
        (
            with_master_data(xml(made(ILMD)), LOT, itemExpirationDate="2030-01-31"),
            "both 2029-04-30 and 2030-01-31",
        ),
        (with_master_data(xml(made(LOT_ONLY)), LOT, itemExpirationDate="soon"), "'soon' is not a date"),
        (
            xml(made("<quantitiesList><quantityElement/></quantitiesList>")),
            "quantitiesList: this field is not",
        ),
        (xml(made(ILMD.replace("ilmd>", "ILMD>"))), "ILMD: this field is not"),
        (xml(made(ILMD)).replace("?>", '?><!DOCTYPE a SYSTEM "a.dtd">'), "DOCTYPE"),
        ("ISA*00*" + " " * 10 + "*00*" + " " * 10 + "*ZZ*A*ZZ*B~ST*856*0001~", "X12 856"),
    ],
)
def test_contradictions_and_misspelt_fields_are_refused(text, cause):
    with pytest.raises(Refused) as refusal:
        read(text.encode())
    assert cause in refusal.value.detail


def test_unread_fields_are_reported():
    text = xml(
        made("<ilmd><mda:bestBeforeDate>2029-04-30</mda:bestBeforeDate></ilmd><Plant><Line>4</Line></Plant>")
    )
    text = with_master_data(text, LOT, netWeight=3).replace(
        "</EPCISHeader>", "<own:notice>x</own:notice></EPCISHeader>"
    )
    with strict.collect() as notes:
        assert label_in(text) == ("", None)
    assert {line.removeprefix("Not read: ") for line in notes.lines} == {
        "EPCISHeader.notice",
        "master data netWeight",
        "ObjectEvent.ilmd.bestBeforeDate",
        "ObjectEvent.Plant",
    }


def test_a_transaction_event_warns_that_it_does_not_ship_goods():
    with strict.collect() as notes:
        read(document(event("TransactionEvent", epcList=PACKS, bizStep="shipping")))
    assert notes.lines == ["The TransactionEvent for shipping moves no goods. Send an ObjectEvent too."]


def test_older_xml_forms_are_read():
    pattern = "<epcClass>urn:epc:idpat:sgtin:9521001.012345.*</epcClass>"
    text = (
        f"<QuantityEvent>{TIME}{pattern}<quantity>12</quantity><bizStep>receiving</bizStep></QuantityEvent>"
        f"<ObjectEvent>{TIME}<epcList>{f'<epc>{PACKS[0]}</epc>' * 2}</epcList><action>OBSERVE</action><quantityList>"
        f"<quantityElement>{pattern}<quantity>3</quantity><uom>EA</uom></quantityElement></quantityList></ObjectEvent>"
    )
    received, seen = read(xml(text).encode())
    assert (type(received), received.amounts) == (events.Receiving, (events.Amount(Product(GTIN), 12),))
    assert (seen.items, seen.amounts) == ((Pack(GTIN, "1001"),), (events.Amount(Product(GTIN), 3),))


def test_the_hash_follows_the_reference_implementation():
    def hash_of(report, **members):
        return read(document(event(sensorElementList=[{"sensorReport": [report]}], **members)))[0].hash

    assert hash_of({"component": "cbv:Comp-x"}) == hash_of({"component": "https://ref.gs1.org/cbv/Comp-x"})
    assert hash_of({"bizRules": "urn:a"}) != hash_of({"bizRules": "urn:b"})
    assert hash_of({}, **{"example:id": "9" * 18}) != hash_of({}, **{"example:id": "9" * 17 + "8"})
    ignoring = document(shipping(**{"example:copy": 2}), **{"example:ignoreFields": ["example:copy"]})
    assert read(ignoring)[0].hash == read(document(shipping()))[0].hash


def test_no_meaningful_epcis_field_is_ignored_without_a_warning():
    ilmd = {"cbvmda:lotNumber": "K7", "cbvmda:itemExpirationDate": "2029-04-30"}
    order = [{"type": "po", "bizTransaction": "urn:example:order:1"}]
    sensors = [{"sensorReport": [{"type": "Temperature", "value": 31, "uom": "CEL"}]}]
    declaration = {"declarationTime": "2026-03-03T10:00:00Z", "reason": "incorrect_data"}
    valid = document(
        event(action="ADD", epcList=PACKS, ilmd=ilmd, recordTime="2026-03-03T10:00:00Z"),
        event("AggregationEvent", action="ADD", parentID=CASE, childEPCs=PACKS),
        shipping(
            quantityList=[{"epcClass": LOT, "quantity": 2.5, "uom": "KGM"}],
            destinationList=[{"type": "owning_party", "destination": MAKER}],
            bizTransactionList=order,
            sensorElementList=sensors,
            errorDeclaration=declaration,
            readPoint={"id": "urn:epc:id:pgln:9521001.00001"},
        ),
    )

    def meaning(value):  # Every field changes the hash, which would hide that it has no effect.
        found = [(one, getattr(one, "event", one)) for one in read(json.dumps(value).encode())]
        return [
            (getattr(one, "declared_ms", 0), msgspec.structs.replace(inner, id="", hash="", legacy_hash=""))
            for one, inner in found
        ]

    ignored = {
        path.removeprefix("epcisBody.eventList.") for path in ignored_fields(json.loads(valid), meaning)
    }
    assert ignored == {
        *("@context", "@context.example", "creationDate", "schemaVersion"),
        *("eventTimeZoneOffset", "recordTime", "bizTransactionList.bizTransaction"),
    }


def test_convert_shows_the_events_and_names_the_file(tmp_path):
    path = tmp_path / "events.xml"
    for raw in (xml(made(ILMD)).encode("utf-16"), gzip.compress(xml(made(ILMD)).encode())):
        path.write_bytes(raw)
        (found,) = json.loads(json.dumps(convert(path)))["events"]
        assert (found["kind"], found["items"]) == ("Commissioning", [f"01/{GTIN}/21/1001"])
        assert (found["lot"], found["last_day"]) == ("K7", "2029-04-30")
    path.write_text(xml(made(ILMD.replace("04-30", "04-31"))))
    with pytest.raises(Refused, match=r"events\.xml: eventList\[0\]\.ilmd\.itemExpirationDate"):
        convert(path)
    path.write_text('{"resourceType": "Patient"}')
    assert convert(path) is None


def test_public_documents_agree_with_their_known_answers(test_data: Path):
    folder = test_data / "formats/epcis"
    if not folder.is_dir():
        pytest.skip(f"{folder} is absent")
    expected = json.loads((folder / "expected.json").read_bytes())["files"]
    assert len(expected) > 100
    for name, facts in expected.items():
        raw = (folder / name).read_bytes()
        if facts.get("valid") is False:
            with pytest.raises(NotValid):
                read(raw)
            continue
        with strict.collect():
            found = [getattr(one, "event", one) for one in read(raw)]
            written = [one for _, one in documents.parse(raw, Faults()).events]
            assert len(convert(folder / name)["events"]) == len(facts["events"]), name
        if "hashes" in facts:
            assert [one.hash for one in found] == facts["hashes"], name
        for one, fields, wanted in zip(found, written, facts["events"], strict=True):
            if (
                "time" not in wanted
            ):  # The script that wrote the answers saw no field with a namespace prefix.
                assert fields["type"] == wanted["type"], name
                continue
            counts = {
                kind: sum(len(fields[field]) for field in fields if field.lower().endswith(endings))
                for kind, endings in (("epcs", ("epclist", "childepcs")), ("quantities", ("quantitylist",)))
            }
            stated = {"type": fields["type"], "time": fields["eventTime"], "action": fields.get("action")}
            stated |= {"parent": fields.get("parentID"), "step": one.step.rpartition(":")[2], **counts}
            wanted["step"] = wanted.get("step", "").rpartition(":")[2]
            if "/" in one.step:
                stated["step"], wanted["step"] = (
                    each["step"].rpartition("/")[2] for each in (stated, wanted)
                )
            assert {field: stated[field] for field in wanted} == wanted, name
