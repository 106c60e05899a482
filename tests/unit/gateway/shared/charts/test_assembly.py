"""Authors' ids and references become the chart's own; everything else stays as it was written."""

from __future__ import annotations

import json
from dataclasses import replace
from decimal import Decimal

from consilium.gateway.shared.charts.assembly import ORIGIN, PATIENT_SUPPLIED, ChartRecord, assemble_chart
from consilium.ingest.validation.sender_addresses import DELETED, FIRST_VERSION, sender_base
from consilium.testkit.synthetic.patients import generate_bundle
from tests.unit.gateway.endpoints import CHAIN, CLINIC, DECISION, HOSPITAL, PATIENT, chart_of, record_id

WHO = f"Patient/{PATIENT.hex()}"


def written(raw: str, name: str = "", author: bytes = HOSPITAL, **given: object) -> ChartRecord:
    kind = json.loads(raw).get("resourceType", "") if raw.startswith("{") else "Binary"
    return ChartRecord(record_id(author, name or raw), author, 1_000, raw.encode(), kind, **given)  # type: ignore[arg-type]


def arranged(*found: ChartRecord) -> list[dict]:
    return [json.loads(one.body) for one in assemble_chart(CHAIN, PATIENT, CLINIC, found).entries]


def test_two_hospitals_that_use_the_same_ids_are_not_confused() -> None:
    found = [
        written(raw, author=author)
        for author in (HOSPITAL, CLINIC)
        for raw in (
            '{"resourceType":"Patient","id":"1"}',
            '{"resourceType":"Encounter","id":"1","status":"finished","subject":{"reference":"Patient/1"}}',
            '{"resourceType":"Observation","id":"1","subject":{"reference":"Patient/1"},'
            '"encounter":{"reference":"Encounter/1"}}',
        )
    ]
    resources = arranged(*found)
    assert resources[3]["id"] == PATIENT.hex()  # the own institution's word comes first
    encounters = [one for one in resources if one["resourceType"] == "Encounter"]
    observations = [one for one in resources if one["resourceType"] == "Observation"]
    for encounter, observation in zip(encounters, observations, strict=True):
        assert encounter["subject"] == observation["subject"] == {"reference": WHO}
        assert observation["encounter"] == {"reference": f"Encounter/{encounter['id']}"}


def test_references_of_every_form_resolve_within_the_chart() -> None:
    forms = {
        "Practitioner/7": "Practitioner/7",
        "https://ehr.example/fhir/Practitioner/7": "https://ehr.example/fhir/Practitioner/7",
        "versioned": "Practitioner/7/_history/3",
        "identifier": "Practitioner?identifier=urn:npi|99",
        "urn": "urn:uuid:0b0e5c1e-3f0a-4c57-9a5e-0d5c3a1f7c01",
    }
    doctor = written(
        '{"resourceType":"Practitioner","id":"7","identifier":[{"system":"urn:npi","value":"99"}]}',
        full_url="urn:uuid:0b0e5c1e-3f0a-4c57-9a5e-0d5c3a1f7c01",
    )
    notes = [
        written(json.dumps({"resourceType": "Observation", "performer": [{"reference": reference}]}), name)
        for name, reference in forms.items()
    ]
    for note in arranged(doctor, *notes)[2:]:
        assert note["performer"] == [{"reference": f"Practitioner/{doctor.record.hex()}"}]


def test_unresolved_references_are_unchanged_except_for_the_subject() -> None:
    raw = (
        '{"resourceType":"Observation","contained":[{"resourceType":"Device","id":"d"}],"device":{"reference":"#d"},'
        '"subject":{"reference":"Patient/lab-9"},"performer":[{"reference":"Practitioner/gone"}],'
        '"note":[{"text":"he wrote \\"reference\\": \\"Patient/lab-9\\""}]}'
    )
    person, note = arranged(written(raw))
    assert person["id"] == PATIENT.hex()
    assert note["subject"] == {"reference": WHO}
    before = json.loads(raw)
    assert {name: note[name] for name in ("contained", "device", "performer", "note")} == {
        name: before[name] for name in ("contained", "device", "performer", "note")
    }


def test_decimal_digits_escapes_and_whitespace_are_preserved() -> None:
    members = '"valueQuantity":{ "value" : 1.10,"unit":"\\u006dg" },"note":[{"text":"Å\\/B"}]'
    (_, entry) = assemble_chart(
        CHAIN, PATIENT, CLINIC, [written('{"id":"x","resourceType":"Observation",' + members + "}")]
    ).entries
    assert entry.body.endswith(members.encode() + b"}")
    assert entry.resource["valueQuantity"]["value"] == Decimal("1.10")


def test_a_correction_keeps_the_id_and_the_previous_version() -> None:
    old = written('{"resourceType":"Condition","id":"c"}', "old", is_current=False)
    new = written('{"resourceType":"Condition","id":"c"}', "new", first_record=old.record, version_number=2)
    note = written('{"resourceType":"Observation","focus":[{"reference":"Condition/c"}]}')
    found = assemble_chart(CHAIN, PATIENT, CLINIC, [old, new, note])
    (_, condition, observation) = found.entries
    assert (condition.id, condition.version, condition.record) == (old.record.hex(), "2", new.record)
    assert [one.record for one in found.older["Condition", condition.id]] == [old.record]
    assert observation.resource["focus"] == [{"reference": f"Condition/{old.record.hex()}"}]


def test_an_unconfirmed_correction_coexists_with_the_original() -> None:
    old = written('{"resourceType":"Condition","id":"c"}', "old")
    new = written(
        '{"resourceType":"Condition","id":"c"}',
        "new",
        first_record=old.record,
        version_number=2,
        confirmed=False,
    )
    (_, first, second) = assemble_chart(CHAIN, PATIENT, CLINIC, [old, new]).entries
    assert (first.id, second.id) == (old.record.hex(), new.record.hex())
    assert "tag" not in first.resource["meta"]
    assert second.resource["meta"]["tag"][0]["code"] == "unconfirmed"


def test_each_resource_has_its_origin_in_meta() -> None:
    profile = '{"resourceType":"Condition","meta":{"versionId":"77","profile":["urn:p"]}}'
    own, foreign = written(profile, author=CLINIC), written(profile, decision=DECISION, notice="42 CFR")
    for one, resource in zip((own, foreign), arranged(own, foreign)[1:], strict=True):
        meta = resource["meta"]
        assert (meta["versionId"], meta["profile"]) == ("1", ["urn:p"])
        assert meta["source"].endswith(one.author.hex())
        (origin,) = meta["extension"]
        assert origin["url"] == ORIGIN
        names = [part["url"] for part in origin["extension"]]
        assert ("decision" in names) == ("notice" in names) == (one is foreign)


def test_a_record_that_is_not_fhir_becomes_a_binary() -> None:
    (_, found) = arranged(written("%PDF-1.7", media_type="application/pdf"))
    assert (found["resourceType"], found["contentType"], found["data"]) == (
        "Binary",
        "application/pdf",
        "JVBERi0xLjc=",
    )


def test_every_reference_in_a_complete_chart_resolves() -> None:
    chart = chart_of(generate_bundle(11, 120))
    for entry in chart:
        for reference in _references(entry.resource):
            if not reference.startswith(("#", "http")):
                assert chart.find(*reference.split("/")) is not None, reference


def _references(value: object) -> list[str]:
    if isinstance(value, dict):
        own = [value["reference"]] if isinstance(value.get("reference"), str) else []
        return [*own, *(one for item in value.values() for one in _references(item))]
    return [one for item in value for one in _references(item)] if isinstance(value, list) else []


def of_sender(record: int, sender: bytes, resource: dict, **more) -> ChartRecord:
    address = f"{sender_base(sender)}/{resource['resourceType']}/{resource['id']}"
    raw = json.dumps(resource).encode()
    return ChartRecord(
        bytes([record]) * 16, HOSPITAL, 1, raw, resource["resourceType"], full_url=address, **more
    )


def test_two_senders_with_the_same_ids_refer_to_their_own_resources() -> None:
    visit = {"resourceType": "Encounter", "id": "1"}
    result = {"resourceType": "Observation", "id": "1", "encounter": {"reference": "Encounter/1"}}
    written = [(b"A", visit), (b"B", visit), (b"A", result), (b"B", result), (b"C", result)]
    chart = chart_of([of_sender(number, *one) for number, one in enumerate(written)])
    assert [one.resource["encounter"]["reference"] for one in chart.of_types(["Observation"])] == [
        f"Encounter/{'00' * 16}",
        f"Encounter/{'01' * 16}",
        "Encounter/1",
    ]


def test_a_deleted_resource_is_only_in_history_and_a_moved_one_keeps_version_numbering() -> None:
    result = {"resourceType": "Observation", "id": "1"}
    moved = {**result, "meta": {"extension": [{"url": FIRST_VERSION, "valuePositiveInt": 3}]}}
    chart = chart_of(
        [
            of_sender(0, b"A", moved, is_current=False),
            of_sender(
                1, b"A", {**result, "meta": {"tag": [DELETED]}}, first_record=bytes(16), version_number=2
            ),
        ]
    )
    assert chart.of_types(["Observation"]) == []
    versions = chart.versions("Observation", "00" * 16)
    assert [(one.version, one.deleted) for one in versions] == [("4", True), ("3", False)]
    assert FIRST_VERSION.encode() not in versions[1].body


def test_only_the_ledger_marks_a_record_as_patient_supplied() -> None:
    claimed = json.dumps({"resourceType": "Observation", "meta": {"tag": [PATIENT_SUPPLIED]}})
    own = {"author": PATIENT, "is_patient_supplied": True}
    person, forged, supplied, order, name = arranged(
        written(claimed),
        written('{"resourceType":"Observation","meta":{"tag":5}}', **own),
        written('{"resourceType":"MedicationRequest","status":"active"}', **own),
        written('{"resourceType":"Patient","name":[{"text":"Somebody Else"}]}', **own),
    )
    assert "tag" not in forged["meta"]
    assert [one["meta"]["tag"] for one in (supplied, order, name)] == [[PATIENT_SUPPLIED]] * 3
    assert (order["resourceType"], name["resourceType"], person.get("name")) == ("Binary", "Binary", None)


def test_an_invalid_patient_supplied_resource_is_served_as_a_file() -> None:
    valid = '{"resourceType":"Observation","status":"final","code":{"text":"Größe"},"valueQuantity":{"value":1.70}}'
    payloads = (valid.encode(), valid.encode("latin-1"), valid.replace('{"text":"Größe"}', "5").encode())
    found = [
        ChartRecord(bytes([number]) * 16, PATIENT, 1_000, raw, "Observation", is_patient_supplied=True)
        for number, raw in enumerate(payloads)
    ]
    assert [one["resourceType"] for one in arranged(*found)] == ["Patient", "Observation", "Binary", "Binary"]


def test_a_reused_urn_resolves_within_its_own_bundle() -> None:
    urn = "urn:uuid:0b0e5c1e-3f0a-4c57-9a5e-0d5c3a1f7c04"
    order = json.dumps({"resourceType": "MedicationRequest", "medicationReference": {"reference": urn}})
    warfarin, amoxicillin = (
        written('{"resourceType":"Medication"}', name, full_url=urn, bundles=(bundle,))
        for name, bundle in (("warfarin", b"1"), ("amoxicillin", b"2"))
    )

    def target(bundles: tuple[bytes, ...], *drugs: ChartRecord) -> str:
        return arranged(*drugs, written(order, bundles=bundles))[-1]["medicationReference"]["reference"]

    assert target((b"1",), warfarin, amoxicillin) == f"Medication/{warfarin.record.hex()}"
    assert target((b"2",), warfarin, amoxicillin) == f"Medication/{amoxicillin.record.hex()}"
    assert target((b"3", b"1"), warfarin, amoxicillin) == f"Medication/{warfarin.record.hex()}"
    assert target((b"3",), warfarin) == f"Medication/{warfarin.record.hex()}"
    assert target((b"3",), warfarin, amoxicillin) == urn


def test_a_repeated_order_keeps_its_drug_when_the_urn_is_reused_later() -> None:
    urn = "urn:uuid:0b0e5c1e-3f0a-4c57-9a5e-0d5c3a1f7c04"
    order = json.dumps({"resourceType": "MedicationRequest", "medicationReference": {"reference": urn}})
    warfarin, amoxicillin = (
        written('{"resourceType":"Medication"}', name, full_url=urn, bundles=(b"1",))
        for name in ("warfarin", "amoxicillin")
    )
    later = replace(amoxicillin, bundles=(b"3",), recorded_ms=3_000)
    repeated = replace(written(order, bundles=(b"2",)), recorded_ms=2_000)
    reference = arranged(warfarin, later, repeated)[-1]["medicationReference"]["reference"]
    assert reference == f"Medication/{warfarin.record.hex()}"
    in_one_bundle = arranged(warfarin, amoxicillin, written(order, bundles=(b"1",)))
    assert in_one_bundle[-1]["medicationReference"]["reference"] == urn


def test_a_record_that_nests_too_deeply_is_served_as_a_binary() -> None:
    def served_type(content: str) -> str:
        payload = f'{{"resourceType":"Condition","note":{content}}}'.encode()
        record = ChartRecord(record_id("deep"), HOSPITAL, 1_000, payload, "Condition")
        return assemble_chart(CHAIN, PATIENT, CLINIC, [record]).entries[-1].type

    assert served_type("[" * 400 + "]" * 400) == "Condition"
    assert served_type(json.dumps([{"text": "[" * 2_000}] + [{}] * 2_000)) == "Condition"
    for depth in (1_200, 40_000):
        assert served_type("[" * depth + "]" * depth) == "Binary"
