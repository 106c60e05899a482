"""What a clinician's page makes of an endpoint's answers: each record once, what is needed first, what is doubted."""

from __future__ import annotations

import json
from collections.abc import Callable

import msgspec

from consilium.gateway.protocols.rest.bundles import bundle_entry, searchset
from consilium.gateway.shared.charts.assembly import ChartRecord, assemble_chart

ADA, CLINIC, HOSPITAL = b"A" * 16, b"C" * 16, b"H" * 16
BASE = "http://localhost:1/fhir"
RECORDED_MS = 1_800_000_000_000


def written(number: int, resource: dict, *, confirmed: bool = True) -> ChartRecord:
    return ChartRecord(
        record=bytes([number]) * 16,
        author=HOSPITAL,
        recorded_ms=RECORDED_MS + number * 1_000,
        payload=json.dumps(resource).encode(),
        type=resource["resourceType"],
        confirmed=confirmed,
    )


def test_a_chart_is_read_from_the_endpoint(run_node: Callable[..., str]) -> None:
    person = {
        "resourceType": "Patient",
        "name": [{"text": "Ada Ek"}],
        "birthDate": "1970-03",
        "gender": "female",
    }
    found = [
        written(1, {**person, "identifier": [{"value": "A-12"}]}),
        written(2, {"resourceType": "AllergyIntolerance", "code": {"text": "Penicillin"}}),
        written(3, {"resourceType": "AllergyIntolerance", "code": {"text": "Latex"}}, confirmed=False),
        written(4, {"resourceType": "Observation", "code": {"text": "Pulse"}}),
    ]
    entries = [bundle_entry(one, BASE) for one in assemble_chart(b"n" * 32, ADA, CLINIC, found).entries]
    pages = [
        searchset(entries[:1:-1], BASE, 4, f"{BASE}/Patient/{ADA.hex()}/$everything?_from=1"),
        searchset(entries[1::-1], BASE, 4),
    ]
    typed = [ADA.hex().upper(), f" {BASE}/Patient/{ADA.hex()} ", "A-12", "41414141 " * 4, ""]
    people = [
        entries[0]["resource"],
        {"resourceType": "Patient", "id": "x", "birthDate": 1970, "gender": "unknown"},
    ]
    given = {"patient": ADA.hex(), "first": searchset(entries[:3], BASE, 3), "pages": pages}
    said = json.loads(
        run_node(
            "charts.mjs", given=msgspec.json.encode({**given, "typed": typed, "people": people}).decode()
        )
    )
    assert {one["purpose"] for one in said["asked"]} == {"HPAYMT"}
    assert [one["title"] for one in said["entries"]] == ["Ada Ek", "Penicillin", "Latex", "Pulse"]
    assert [one["isConfirmed"] for one in said["entries"]] == [True, True, False, True]
    assert {one["author"] for one in said["entries"]} == {HOSPITAL.hex()}
    pulse = said["entries"][-1]
    assert (pulse["record"], pulse["recordedMs"]) == ("04" * 16, RECORDED_MS + 4_000)
    assert said["total"] == 4
    assert said["ids"] == [ADA.hex(), ADA.hex(), "", ADA.hex(), ""]
    ada, nobody = said["people"]
    assert ada == {"id": ADA.hex(), "name": "Ada Ek", "born": "1970-03", "sex": "female", "numbers": ["A-12"]}
    assert (nobody["name"], nobody["born"], nobody["sex"]) == ("", "1970", "")
