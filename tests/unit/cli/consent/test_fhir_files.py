"""`consilium consent` with conditions and files, by the acts behind the commands: a ward in memory, no processes."""

from __future__ import annotations

import json
from collections.abc import AsyncIterator
from pathlib import Path
from typing import Any

import pytest

from consilium.appkit.cli.output import Report
from consilium.cli.consent import commands, fhir_files
from consilium.cli.consent.conditions import ConsentRestrictions, _parse_restrictions
from consilium.client.operations.charts import access
from consilium.client.operations.consent import consent as consenting
from consilium.client.operations.consent.consent import FOREVER
from consilium.contracts.access.consent import CONSENTS
from consilium.ledger.errors import Refused
from consilium.testkit.memory.network import MemoryNetwork, empty_network
from tests.unit.node.conditions_fixtures import imported


@pytest.fixture
async def care() -> AsyncIterator[MemoryNetwork]:
    async with empty_network() as made:
        await made.admit_petra()
        yield made


def act(command: Any) -> Any:
    return command.__wrapped__


async def granted(care: MemoryNetwork, **given: Any) -> dict[str, Any]:
    until = await care.patient.tip_ms() + 86_400_000
    grant = act(commands.grant)
    answer = await grant(
        care.patient, Report(True), care.south.identity, until, classes=None, chosen=object(), **given
    )
    await care.tick()
    return answer.value


async def test_a_conditional_grant_allows_only_the_matching_records(care: MemoryNetwork) -> None:
    made = await imported(care)
    value = await granted(care, limits=_parse_restrictions(types=["condition"], labels=["n"]))
    assert "of the type Condition" in value["says"][0]
    assert care.north.identity.hex() not in value["undelivered"]
    asked = await access.request(care.south, "TREAT", record_ids=made.records)
    opened = await access.fetch(care.south, asked, care.rpc)  # type: ignore[arg-type]
    assert [one.payload for one in opened] == [b"Condition 1"]


async def test_the_check_option_does_not_grant_the_consent(care: MemoryNetwork) -> None:
    value = await granted(care, check=True)
    assert value.keys() == {"says", "classes"}
    assert "may read all your records" in value["says"][0]


async def test_an_export_imported_again_is_the_same_consent(care: MemoryNetwork, tmp_path: Path) -> None:
    await imported(care)
    limits = _parse_restrictions(
        types=["Condition"], authors=["Practitioner/7"], data_from="2020", data_until="2024-05", labels=["N"]
    )
    value = await granted(care, limits=limits, purposes=["TREAT", "HPAYMT"], transferable=True)
    first, file = bytes.fromhex(value["consent"]), tmp_path / "consent.json"
    await act(fhir_files.export)(care.patient, Report(True), first, file)
    take = act(fhir_files.import_)
    for _ in range(2):
        again = await take(care.patient, Report(True), file, chosen=object())
        assert again.value["consent"] == first.hex()
        assert (again.value["transaction"], again.value["height"]) == (value["transaction"], value["height"])
    await consenting.revoke(care.patient, first)
    await care.tick()
    again = await take(care.patient, Report(True), file, chosen=object())
    await care.tick()
    second = bytes.fromhex(again.value["consent"])
    assert second != first
    held = [await care.patient.state(CONSENTS, one) for one in (first, second)]
    assert held[0].provisions == held[1].provisions
    assert held[0].transferable is held[1].transferable is True
    opened = [
        await fhir_files._conditions(care.patient, *pair) for pair in zip((first, second), held, strict=True)
    ]
    assert opened[0] == opened[1] != ()


async def test_a_hospital_consent_file_is_imported_with_the_given_name_mappings(
    care: MemoryNetwork, tmp_path: Path
) -> None:
    await imported(care)
    system = "http://terminology.hl7.org/CodeSystem/"
    role = {"coding": [{"system": f"{system}v3-ParticipationType", "code": "IRCP"}]}
    resource = {
        "resourceType": "Consent",
        "status": "active",
        "scope": {"coding": [{"system": f"{system}consentscope", "code": "patient-privacy"}]},
        "category": [{"coding": [{"system": "http://loinc.org", "code": "59284-0"}]}],
        "patient": {"reference": "Patient/12"},
        "policyRule": {"coding": [{"system": f"{system}v3-ActCode", "code": "OPTIN"}]},
        "provision": {
            "period": {"start": "2020-01-01", "end": "9999-12-31"},
            "actor": [{"role": role, "reference": {"reference": "Organization/7"}}],
        },
    }
    file = tmp_path / "consent.json"
    file.write_text(json.dumps(resource), encoding="utf-16")
    take = act(fhir_files.import_)
    with pytest.raises(Refused, match="Organization/7 is not on the ledger"):
        await take(care.patient, Report(True), file, chosen=object())
    names = {"Organization/7": care.south.identity}
    done = await take(care.patient, Report(True), file, names=names, chosen=object())
    await care.tick()
    twice = await take(care.patient, Report(True), file, names=names, chosen=object())
    assert twice.value["consent"] == done.value["consent"]
    held = await care.patient.state(CONSENTS, bytes.fromhex(done.value["consent"]))
    assert (held.provisions[0].actors, held.provisions[0].not_after) == ([care.south.identity], FOREVER)
    assert held.provisions[0].purposes == ["TREAT"]
    assert any("default for patient-privacy" in note for note in done.value["notes"])
    assert any("Patient/12 in the file is assumed to be" in note for note in done.value["notes"])


@pytest.mark.parametrize(
    "given",
    [
        {"types": ["Obs"]},
        {"labels": ["SUD"]},
        {"labels": ["FUN"]},
        {"authors": ["Practitioner/7", "00" * 16]},
        {"authors": [f"Practitioner/{place}" for place in range(65)]},
        {"data_from": "2024", "data_until": "2023"},
        {"data_from": "yesterday"},
    ],
)
def test_conditions_that_no_record_could_meet_are_refused(given: dict[str, Any]) -> None:
    with pytest.raises(Refused) as refused:
        _parse_restrictions(**given)
    assert refused.value.code == "cli.bad_value"


def test_confidentiality_labels_set_a_maximum_for_permit_and_a_minimum_for_deny() -> None:
    asked = _parse_restrictions(labels=["N", "R", "ETHUD"])
    permit, deny = asked.condition("permit"), asked.condition("deny")
    assert (permit.level_min, permit.level_max, permit.labels) == (None, 4, ["ETHUD"])
    assert (deny.level_min, deny.level_max, deny.labels) == (3, None, ["ETHUD"])
    assert ConsentRestrictions().condition("permit") is None


def test_an_end_date_in_the_year_9999_means_no_expiry() -> None:
    assert commands._parse_end("9999-12-31") == FOREVER
    assert commands._parse_end("2026-12-31") < FOREVER
