"""Documents of EPCIS: read as a whole from either form, or refused with all that is wrong."""

from __future__ import annotations

import gzip
import json
from contextlib import suppress
from datetime import date
from decimal import Decimal
from pathlib import Path
from typing import Any

import pytest
from hypothesis import given, strategies as st

from consilium.applications.supply.formats import documents
from consilium.applications.supply.formats.documents import read
from consilium.applications.supply.formats.problems import FAULTS_MAX, NotValid
from consilium.applications.supply.model import events
from consilium.applications.supply.model.events import Amount, ErrorDeclaration
from consilium.applications.supply.model.gs1_keys import Case, Lot, Pack, Product
from consilium.applications.supply.tests.papers import (
    CASE,
    CONTEXT,
    MAKER,
    PACKS,
    document,
    event,
    shipping,
    xml,
)
from consilium.ledger.errors import Refused
from tests.conftest import test_data as test_data

GTIN = "09521001123457"
LOT = "urn:epc:class:lgtin:9521001.012345.LA26"
ILMD = {"cbvmda:lotNumber": "LA26", "cbvmda:itemExpirationDate": "2028-02-29"}
RECALL = {"set": ["recalled"]}

SHIPPING = """
<ObjectEvent>
 <eventTime>2026-03-02T15:00:00+01:00</eventTime>
 <eventTimeZoneOffset>+00:00</eventTimeZoneOffset>
 <baseExtension><eventID>urn:uuid:6f64c6a5-37b0-5c2e-abd1-cfc7554d1f39</eventID></baseExtension>
 <epcList><epc>urn:epc:id:sscc:9521001.0000000001</epc></epcList>
 <action>OBSERVE</action>
 <bizStep>urn:epcglobal:cbv:bizstep:shipping</bizStep>
 <disposition>urn:epcglobal:cbv:disp:in_transit</disposition>
 <readPoint><id>urn:epc:id:sgln:9521001.00001.0</id></readPoint>
 <extension>
  <sourceList><source type="urn:epcglobal:cbv:sdt:possessing_party">urn:epc:id:pgln:9521001.00000</source></sourceList>
  <destinationList>
   <destination type="urn:epcglobal:cbv:sdt:location">urn:epc:id:sgln:9521003.00001.0</destination>
   <destination type="urn:epcglobal:cbv:sdt:possessing_party">urn:epc:id:pgln:9521003.00000</destination>
  </destinationList>
 </extension>
 <own:lorry><own:colour>red</own:colour></own:lorry>
</ObjectEvent>"""
SAME_IN_JSON = shipping(
    **{"eventID": "urn:uuid:6f64c6a5-37b0-5c2e-abd1-cfc7554d1f39", "example:lorry": {"example:colour": "red"}}
)


def one(value: dict[str, Any]) -> Any:
    """The one event of a document with it."""
    (found,) = read(document(value))
    return found


def test_an_event_is_the_same_from_json_and_from_xml() -> None:
    (from_xml,) = read(xml(SHIPPING).encode())
    assert from_xml == one(SAME_IN_JSON)
    assert isinstance(from_xml, events.Shipping)
    assert (from_xml.items, from_xml.place) == ((Case("095210010000000017"),), "9521001000017")
    assert (from_xml.sender, from_xml.receiver) == ("9521001000000", "9521003000008")
    assert from_xml.time_ms == 1772460000000


@pytest.mark.parametrize(
    "pack",
    [
        gzip.compress,
        lambda raw: b"\xef\xbb\xbf" + raw,
        lambda raw: raw.decode().encode("utf-16"),
        lambda raw: raw.decode().encode("utf-16-le"),
        lambda raw: gzip.compress(raw.decode().encode("utf-16")),
        lambda raw: b"\r\n" + raw,
    ],
)
def test_gzip_utf16_and_a_byte_order_mark_do_not_change_the_parsed_events(pack: Any) -> None:
    assert read(pack(document(SAME_IN_JSON))) == (one(SAME_IN_JSON),)
    assert read(pack(xml(SHIPPING).encode()).replace(b"\r\n<", b"<")) == (one(SAME_IN_JSON),)


def test_the_xml_encoding_declaration_is_honoured() -> None:
    text = xml(SHIPPING).replace("UTF-8", "ISO-8859-1").replace("red", "grün")
    assert read(text.encode("latin-1")) == read(text.replace("ISO-8859-1", "UTF-8").encode())


def test_xml_may_give_every_element_the_namespace_of_the_document() -> None:
    text = xml(SHIPPING).replace("epcis:EPCISDocument", "EPCISDocument").replace("xmlns:epcis=", "xmlns=")
    assert read(text.encode()) == (one(SAME_IN_JSON),)


def test_xml_events_inside_extension_wrappers_are_read() -> None:
    text = """
    <extension><TransformationEvent>
     <eventTime>2026-03-02T14:00:00Z</eventTime><eventTimeZoneOffset>+00:00</eventTimeZoneOffset>
     <inputEPCList><epc>urn:epc:id:sgtin:9521001.012345.1001</epc></inputEPCList>
     <outputQuantityList><quantityElement>
      <epcClass>urn:epc:class:lgtin:9521001.012345.LA26</epcClass><quantity>5.0</quantity>
     </quantityElement></outputQuantityList>
     <ilmd><mda:lotNumber>LA26</mda:lotNumber><mda:itemExpirationDate>2028-02-29</mda:itemExpirationDate></ilmd>
     <extension>
      <persistentDisposition><set>urn:epcglobal:cbv:disp:conformant</set></persistentDisposition>
      <sensorElementList><sensorElement>
       <sensorMetadata time="2026-03-02T14:00:00Z" own:room="7"/>
       <sensorReport type="gs1:Temperature" value="5.10" uom="CEL"/>
      </sensorElement></sensorElementList>
     </extension>
    </TransformationEvent></extension>"""
    sensor = {
        "sensorMetadata": {"time": "2026-03-02T15:00:00+01:00", "example:room": 7},
        "sensorReport": [{"type": "Temperature", "value": 5.1, "uom": "CEL"}],
    }
    same = event(
        "TransformationEvent",
        inputEPCList=PACKS[:1],
        outputQuantityList=[{"epcClass": LOT, "quantity": 5}],
        ilmd=ILMD,
        persistentDisposition={"set": ["conformant"]},
        sensorElementList=[sensor],
    )
    assert read(xml(text).encode()) == (one(same),)


def test_xml_query_documents_are_read() -> None:
    text = (
        '<q:EPCISQueryDocument xmlns:q="urn:epcglobal:epcis-query:xsd:1" xmlns:own="https://ns.example.com/epcis/">'
        f"<EPCISBody><q:QueryResults><resultsBody><EventList>{SHIPPING}</EventList></resultsBody></q:QueryResults>"
        "</EPCISBody></q:EPCISQueryDocument>"
    )
    assert read(text.encode()) == (one(SAME_IN_JSON),)


def test_all_kinds_of_documents_are_read() -> None:
    same = (one(SAME_IN_JSON),)
    context = [CONTEXT, {"other": "https://ns.example.com/epcis/"}]
    renamed = {name.replace("example:", "other:"): value for name, value in SAME_IN_JSON.items()}
    renamed["other:lorry"] = {"other:colour": "red"}
    assert read(json.dumps({"@context": context, **renamed}).encode()) == same
    results = {"queryName": "all", "resultsBody": {"eventList": [SAME_IN_JSON]}}
    assert (
        read(document(SAME_IN_JSON, type="EPCISQueryDocument", epcisBody={"queryResults": results})) == same
    )
    assert read(document(epcisBody={"event": SAME_IN_JSON})) == same
    assert read(document()) == ()


KINDS: list[tuple[str, dict[str, Any], type, dict[str, Any]]] = [
    (
        "made",
        event(action="ADD", bizStep="commissioning", epcList=PACKS[:1], ilmd=ILMD),
        events.Commissioning,
        {"items": (Pack(GTIN, "1001"),), "lot": "LA26", "last_day": date(2028, 2, 29)},
    ),
    (
        "made, and counted",
        event(action="ADD", quantityList=[{"epcClass": LOT, "quantity": 1000}]),
        events.Commissioning,
        {"amounts": (Amount(Lot(GTIN, "LA26"), 1000),)},
    ),
    (
        "made, and weighed",
        event(action="ADD", quantityList=[{"epcClass": LOT, "quantity": 3.5, "uom": "KGM"}]),
        events.Commissioning,
        {"amounts": (Amount(Lot(GTIN, "LA26"), Decimal("3.5"), "KGM"),)},
    ),
    (
        "packed",
        event("AggregationEvent", action="ADD", parentID=CASE, childEPCs=PACKS),
        events.Packing,
        {"case": Case("095210010000000017")},
    ),
    ("emptied", event("AggregationEvent", action="DELETE", parentID=CASE), events.Unpacking, {"items": ()}),
    (
        "case seen leaving",
        event("AggregationEvent", parentID=CASE, childEPCs=PACKS, bizStep="shipping"),
        events.Shipping,
        {"items": (Case("095210010000000017"),)},
    ),
    ("sent back", shipping(disposition="returned"), events.Shipping, {"is_return": True}),
    ("recalled goods travel", shipping(persistentDisposition=RECALL), events.Shipping, {}),
    ("called off", event(epcList=PACKS, bizStep="void_shipping"), events.VoidShipping, {}),
    (
        "received, from a warehouse",
        event(
            epcList=PACKS,
            bizStep="receiving",
            sourceList=[{"type": "possessing_party", "source": "urn:epc:id:sgln:9521001.00001.0"}],
        ),
        events.Receiving,
        {"sender": "9521001000017", "is_return": False},
    ),
    (
        "given",
        event(action="DELETE", epcList=PACKS, bizStep="dispensing"),
        events.Dispensing,
        {"is_part": False},
    ),
    (
        "a part given",
        event(epcList=PACKS, bizStep="dispensing", disposition="partially_dispensed"),
        events.Dispensing,
        {"is_part": True},
    ),
    ("destroyed", event(action="DELETE", epcList=PACKS, bizStep="destroying"), events.Destroying, {}),
    ("out of trade", event(action="DELETE", epcList=PACKS, bizStep="other"), events.Decommissioning, {}),
    (
        "repacked",
        event("TransformationEvent", inputEPCList=PACKS[:1], outputEPCList=PACKS[1:2], ilmd=ILMD),
        events.Transformation,
        {"items": (Pack(GTIN, "1001"),), "made": (Pack(GTIN, "1002"),), "lot": "LA26"},
    ),
    (
        "recalled",
        event(quantityList=[{"epcClass": LOT}], bizStep="holding", persistentDisposition=RECALL),
        events.Recall,
        {"amounts": (Amount(Lot(GTIN, "LA26"), None),), "is_lifted": False},
    ),
    (
        "recall taken back",
        event(quantityList=[{"epcClass": LOT}], persistentDisposition={"unset": ["recalled"]}),
        events.Recall,
        {"is_lifted": True},
    ),
    (
        "stolen",
        event(epcList=PACKS, disposition="stolen"),
        events.Hold,
        {"reason": "stolen", "is_lifted": False},
    ),
    ("looked at", event(epcList=PACKS, bizStep="inspecting"), events.Observation, {"step": "inspecting"}),
    ("ordered", event("TransactionEvent", epcList=PACKS, bizStep="shipping"), events.Observation, {}),
    ("a firm's own", event("https://example.com/CleaningEvent"), events.Observation, {}),
]


@pytest.mark.parametrize(
    ("value", "kind", "members"), [case[1:] for case in KINDS], ids=[case[0] for case in KINDS]
)
def test_the_event_kind_follows_from_action_business_step_and_disposition(
    value: Any, kind: type, members: dict[str, Any]
) -> None:
    found = one(value)
    assert type(found) is kind
    assert {name: getattr(found, name) for name in members} == members


def test_an_error_declaration_names_the_event_that_it_retracts() -> None:
    declaration = {
        "declarationTime": "2026-03-02T22:00:00Z",
        "reason": "incorrect_data",
        "correctiveEventIDs": ["urn:uuid:bdde2fc1-34ce-5ea6-9c35-35ded11f6c43"],
    }
    found = one(SAME_IN_JSON | {"errorDeclaration": declaration})
    assert isinstance(found, ErrorDeclaration)
    assert found.event == one(SAME_IN_JSON)
    assert (found.reason, found.instead) == (
        "incorrect_data",
        ("urn:uuid:bdde2fc1-34ce-5ea6-9c35-35ded11f6c43",),
    )


def test_two_notations_of_the_same_pack_or_lot_are_merged() -> None:
    found = one(event(epcList=[PACKS[0], f"https://id.gs1.org/01/{GTIN}/21/1001"]))
    assert found.items == (Pack(GTIN, "1001"),)
    amounts = [
        {"epcClass": LOT, "quantity": 5},
        {"epcClass": f"https://id.gs1.org/01/{GTIN}/10/LA26", "quantity": 7},
    ]
    assert one(event(quantityList=amounts)).amounts == (Amount(Lot(GTIN, "LA26"), 12),)
    assert one(event(quantityList=[{"epcClass": "urn:epc:idpat:sgtin:9521001.012345.*"}])).amounts == (
        Amount(Product(GTIN), None),
    )


WRONG: list[tuple[str, dict[str, Any]]] = [
    ("eventTime", shipping(eventTime=None)),
    ("eventTime", shipping(eventTime="2026-03-02T14:00:00")),
    ("eventTime", shipping(eventTime="2026-02-30T14:00:00Z")),
    ("eventTimeZoneOffset", shipping(eventTimeZoneOffset=None)),
    ("eventTimeZoneOffset", shipping(eventTimeZoneOffset="CET")),
    ("eventID", shipping(eventID="7")),
    ("action", shipping(action=None)),
    ("action", shipping(action="add")),
    ("bizStep", shipping(bizStep="shiping")),
    ("bizStep", shipping(bizStep="urn:epcglobal:cbv:bizstep:shiping")),
    ("bizStep", shipping(bizStep=7)),
    ("disposition", shipping(disposition="https://ref.gs1.org/cbv/Disp-lost")),
    ("persistentDisposition.set[0]", shipping(persistentDisposition={"set": ["recaled"]})),
    ("epcList", shipping(epcList=None)),
    ("epcList", shipping(epcList=CASE)),
    ("epcList[1]", shipping(epcList=[CASE, CASE])),
    ("epcList[0]", shipping(epcList=["9521001"])),
    ("epcList[0]", shipping(epcList=["urn:epc:id:sgtin:9521001.12345.1"])),
    ("epcList[0]", shipping(epcList=[f"https://id.gs1.org/01/{GTIN[:-1]}8/21/1"])),
    ("epclist", shipping(epclist=[CASE])),
    ("readPoint.id", shipping(readPoint={})),
    ("sourceList[0].type", shipping(sourceList=[{"source": MAKER}])),
    ("sourceList[0].source", shipping(sourceList=[{"type": "owning_party"}])),
    ("quantityList[0].epcClass", shipping(quantityList=[{"quantity": 1}])),
    ("quantityList[0].quantity", shipping(quantityList=[{"epcClass": LOT, "quantity": -1}])),
    ("quantityList[0].quantity", shipping(quantityList=[{"epcClass": LOT, "quantity": 1.5}])),
    ("quantityList[0].quantity", shipping(quantityList=[{"epcClass": LOT, "quantity": "many"}])),
    ("quantityList[1]", shipping(quantityList=[{"epcClass": LOT}] * 2)),
    ("quantityList[0].epcClass", shipping(quantityList=[{"epcClass": PACKS[0], "quantity": 1}])),
    ("epcList[0]", shipping(epcList=[LOT])),
    ("certificationInfo", shipping(certificationInfo=[{}])),
    ("quantityList[0].weight", shipping(quantityList=[{"epcClass": LOT, "weight": 1}])),
    (
        "ilmd.itemExpirationDate",
        event(action="ADD", epcList=PACKS, ilmd={"cbvmda:itemExpirationDate": "29/02/2028"}),
    ),
    ("ilmd.lotNumber", event(action="ADD", epcList=PACKS, ilmd={"cbvmda:lotNumber": "L" * 21})),
    ("parentID", event("AggregationEvent", action="ADD", childEPCs=PACKS)),
    ("childEPCs", event("AggregationEvent", action="ADD", parentID=CASE)),
    ("childEPCs", event("AggregationEvent", action="ADD", parentID=CASE, childEPCs=[CASE])),
    ("outputEPCList", event("TransformationEvent", inputEPCList=PACKS)),
    ("action", event("TransformationEvent", action="ADD", inputEPCList=PACKS[:1], outputEPCList=PACKS[1:])),
    ("errorDeclaration.declarationTime", shipping(errorDeclaration={"reason": "incorrect_data"})),
    ("type", event("ObjectEvents", epcList=PACKS)),
    ("lost:lorry", shipping(**{"lost:lorry": "red"})),
]


@pytest.mark.parametrize(("place", "value"), WRONG)
def test_one_invalid_field_rejects_the_document_and_is_named(place: str, value: dict[str, Any]) -> None:
    with pytest.raises(NotValid) as refusal:
        read(document(SAME_IN_JSON, value))
    assert [fault.path for fault in refusal.value.faults] == [f"eventList[1].{place}"]
    assert refusal.value.code == "supply.bad_document"


def test_one_error_lists_all_invalid_fields_of_an_epcis_document_up_to_a_limit() -> None:
    with pytest.raises(NotValid) as refusal:
        read(document(*[shipping(action="REMOVE", bizStep="shiping")] * 20))
    assert len(refusal.value.faults) == 40
    assert "eventList[0].bizStep: 'shiping'" in refusal.value.detail
    assert refusal.value.detail.endswith("and 28 more")
    with pytest.raises(NotValid) as refusal:
        read(document(*[shipping(action="REMOVE")] * (FAULTS_MAX + 1)))
    assert len(refusal.value.faults) == FAULTS_MAX


@pytest.mark.parametrize(
    ("raw", "place"),
    [
        (b"[]", ""),
        (document(type=None), "type"),
        (document(type="Bundle"), "type"),
        (document(schemaVersion=None), "schemaVersion"),
        (document(creationDate="yesterday"), "creationDate"),
        (document(epcisBody=None), "epcisBody"),
        (document(epcisBody={}), "eventList"),
        (document(7), "eventList[0]"),
        (document(**{"@context": None}), "@context"),
        (b"<EPCISDocument/>", ""),
        (xml("").replace("EventList", "Events").encode(), "EventList"),
        (xml("").replace(' creationDate="2026-03-02T15:00:00Z"', "").encode(), "creationDate"),
        (
            xml(SHIPPING.replace("cbv:bizstep:shipping", "cbv:bizstep:shiping")).encode(),
            "eventList[0].bizStep",
        ),
        (xml(SHIPPING.replace("<action>", "<action>ADD</action><action>")).encode(), "eventList[0].action"),
    ],
)
def test_a_document_with_an_invalid_envelope_is_rejected(raw: bytes, place: str) -> None:
    with pytest.raises(NotValid) as refusal:
        read(raw)
    assert place in [fault.path for fault in refusal.value.faults]


def test_an_epcis_document_beyond_the_limits_is_rejected(monkeypatch: pytest.MonkeyPatch) -> None:
    deep = {"example:a": {}}
    for _ in range(documents.DEPTH_MAX):
        deep = {"example:a": deep}
    entity = '<!DOCTYPE a [<!ENTITY b "bbb">]>'
    for raw, code in [
        (document(shipping(**deep)), "bundle.too_deep"),
        (xml("<a>" * 100 + "</a>" * 100).encode(), "bundle.too_deep"),
        (xml(SHIPPING).replace("?>", "?>" + entity, 1).encode(), "bundle.not_xml"),
        (b"{", "bundle.not_json"),
        (b"", "bundle.empty"),
        (gzip.compress(document())[:-9], "supply.bad_document"),
    ]:
        with pytest.raises(Refused) as refusal:
            read(raw)
        assert refusal.value.code == code
    monkeypatch.setattr(documents, "DOCUMENT_BYTES_MAX", 1_000)
    with pytest.raises(Refused, match="more than 1000 bytes"):
        read(gzip.compress(b" " * 100_000))


JUNK = st.recursive(
    st.none()
    | st.booleans()
    | st.integers()
    | st.floats(allow_nan=False, allow_infinity=False)
    | st.text(max_size=8),
    lambda inner: (
        st.lists(inner, max_size=3) | st.dictionaries(st.sampled_from(["id", "type", "x", "cbv:y"]), inner)
    ),
    max_leaves=5,
)


@given(st.data())
def test_arbitrary_values_are_read_or_rejected_without_a_crash(data: st.DataObject) -> None:
    """Whatever stands in place of a value: no other error comes out."""
    lists = {
        "quantityList": [{"epcClass": LOT, "quantity": 1}],
        "persistentDisposition": {"set": ["conformant"]},
    }
    value: Any = json.loads(
        document(shipping(**lists, ilmd=ILMD, sensorElementList=[{"sensorReport": [{}]}]))
    )
    around, name = value, "epcisBody"
    while isinstance(around[name], dict | list) and around[name] and data.draw(st.integers(0, 5)):
        around = around[name]
        name = data.draw(st.sampled_from(sorted(around) if isinstance(around, dict) else range(len(around))))
    around[name] = data.draw(JUNK)
    with suppress(Refused):
        read(json.dumps(value).encode())


def test_the_shared_documents_are_read_or_rejected_as_expected(test_data: Path) -> None:
    """Every document that is valid is read, and every other is refused with the event and the element."""
    folder = test_data / "supply"
    cases = json.loads((folder / "cases.json").read_bytes())["cases"]
    read_whole = 0
    for case in cases:
        for name in case["files"]:
            raw = (folder / name).read_bytes()
            if case.get("why") == "malformed":
                with pytest.raises(NotValid) as refusal:
                    read(raw)
                assert refusal.value.faults[0].path
            elif case.get("kind") != "scans":
                read_whole += len(read(raw))
    assert read_whole > 1_000
