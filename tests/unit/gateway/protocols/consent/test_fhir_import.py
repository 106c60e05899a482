"""FHIR Consents: IHE's examples against the model-labelled table, and every element by itself."""

from __future__ import annotations

import copy
import dataclasses
import json
from datetime import timedelta, timezone
from pathlib import Path
from typing import Any

import pytest

from consilium.client.crypto.envelope import reference_tag
from consilium.contracts.kernel.classes import (
    GENERAL,
    PSYCHIATRY,
    VIOLENCE,
)
from consilium.formats.fhir.definitions import resource_types
from consilium.gateway.protocols.consent.fhir_export import write_consent
from consilium.ingest.consent.fhir_import import ConsentRefused, Draft, Known, read_consent
from consilium.ledger.codec import UINT_MAX
from tests.unit.gateway.protocols.consent import ihe_pcf
from tests.unit.gateway.protocols.consent.fhir_import_fixtures import V3, coding, consent, purpose, recipient
from tests.unit.gateway.protocols.consent.ihe_pcf import (
    KNOWN,
    MAP,
    MOTHER,
    NOW_MS,
    PATIENT,
    PURPOSES,
    READERS,
    permitted,
)

TABLE = json.loads((Path(__file__).parent / "ihe_pcf_table.json").read_text(encoding="utf-8"))


def expected_of(entry: dict[str, Any]) -> dict[str, dict[str, set[str]]]:
    found: dict[str, dict[str, set[str]]] = {}
    for reader in READERS:
        for code in PURPOSES:
            name = entry.get(reader, {}).get(code, entry.get("everybody", {}).get(code))
            if name is not None:
                found.setdefault(reader, {})[code] = {*TABLE["sets"][name]}
    return found


def as_sets(answers: dict[str, dict[str, list[str]]]) -> dict[str, dict[str, set[str]]]:
    return {reader: {p: {*found} for p, found in by.items()} for reader, by in answers.items()}


@pytest.mark.parametrize("name", sorted(TABLE["consents"]))
def test_the_ihe_examples_permit_what_the_expectation_table_lists(test_data: Path, name: str) -> None:
    folder = test_data / "consent-ihe-pcf"
    resource = json.loads((folder / f"{name}.json").read_text(encoding="utf-8"))
    entry = TABLE["consents"][name]
    assert len(entry["review"]) > 20
    if "refused" in entry:
        with pytest.raises(ConsentRefused) as refused:
            read_consent(resource, KNOWN, NOW_MS)
        assert refused.value.path == entry["refused"]
        assert entry["because"] in refused.value.reason
        return
    draft = read_consent(resource, KNOWN, NOW_MS)
    assert draft.performer == (MOTHER if entry.get("performer") == "mother" else PATIENT)
    assert as_sets(permitted(draft, ihe_pcf.example_records(folder))) == expected_of(entry)


def test_the_expectation_table_covers_exactly_the_ihe_examples(test_data: Path) -> None:
    files = {path.stem for path in (test_data / "consent-ihe-pcf").glob("Consent-*.json")}
    assert files == {*TABLE["consents"]}


# --- by itself, without the examples --------------------------------------------------------------------------------


def read(**provision: Any) -> Draft:
    return read_consent(consent(**provision), KNOWN, NOW_MS)


def test_a_simple_permit_becomes_one_unconditional_provision() -> None:
    (root,) = read(actor=[recipient("Practitioner/ex-practitioner")]).provisions
    assert (root.effect, root.purposes, root.compartments, root.conditional) == (
        "permit",
        ["TREAT"],
        None,
        False,
    )
    assert root.actors == [KNOWN.parties["Practitioner/ex-practitioner"]]
    assert (root.not_before, root.not_after) == (1_655_078_400_000, UINT_MAX)


def test_labels_periods_and_data_rules_select_the_expected_synthetic_records() -> None:
    """The sibling of the examples: alcohol use is withheld from all, the old record by its date."""
    records = ihe_pcf.invented_records()
    labels = [coding(f"{V3}Confidentiality", "N")]
    answers = permitted(read(securityLabel=labels, dataPeriod={"start": "2022"}), records)
    assert answers["clerk"]["TREAT"] == ["Observation/ex-weight"]
    mine = [{"meaning": "authoredby", "reference": {"reference": "Practitioner/ex-practitioner"}}]
    answers = permitted(read(provision=[{"type": "deny", "data": mine}]), records)
    assert "Observation/ex-weight" not in answers["practitioner"]["TREAT"]
    assert "Observation/ex-old" in answers["practitioner"]["TREAT"]
    made_in = [{"meaning": "dependents", "reference": {"reference": "Encounter/ex-encounter"}}]
    answers = permitted(read(data=made_in), records)
    assert answers["clerk"]["TREAT"] == ["Encounter/ex-encounter", "Observation/ex-alcoholUse"]


def test_an_end_date_means_the_end_of_that_day_in_the_time_zone() -> None:
    east = timezone(timedelta(hours=2))
    known = Known(**{**{name: getattr(KNOWN, name) for name in KNOWN.__slots__}, "zone": east})
    draft = read_consent(consent(period={"start": "2023-01-01", "end": "2030-12-31"}), known, NOW_MS)
    (root,) = draft.provisions
    assert (root.not_before, root.not_after) == (1_672_524_000_000, 1_924_984_800_000)


def test_nested_provisions_inherit_what_they_do_not_state() -> None:
    deep = {"type": "permit", "purpose": purpose("BTG")}
    below = {"type": "deny", "actor": [recipient("Organization/ex-organization")], "provision": [deep]}
    root, middle, deepest = read(period={"end": "2030"}, provision=[below]).provisions
    assert [one.depth for one in (root, middle, deepest)] == [0, 1, 2]
    assert middle.purposes == root.purposes == ["TREAT"]
    assert deepest.actors == middle.actors is not None
    assert {one.not_after for one in (root, middle, deepest)} == {1_924_992_000_000}
    assert deepest.purposes == ["BTG"]


def test_sensitivity_labels_map_to_compartments() -> None:
    (root,) = read(securityLabel=[coding(f"{V3}ActCode", "PSY"), coding(f"{V3}ActCode", "SDV")]).provisions
    assert root.compartments == sorted(MAP.compartment(code) for code in (PSYCHIATRY, VIOLENCE))
    assert not root.conditional
    (root,) = read(securityLabel=[coding(f"{V3}Confidentiality", "N")]).provisions
    assert root.compartments == [MAP.compartment(GENERAL)]
    assert root.conditional


@pytest.mark.parametrize(
    ("effect", "codes", "levels"),
    [
        ("permit", ["N"], (None, 3)),
        ("permit", ["N", "R"], (None, 4)),
        ("permit", ["V"], None),
        ("deny", ["R"], (4, None)),
        ("deny", ["R", "N"], (3, None)),
        ("deny", ["U"], None),
    ],
)
def test_a_confidentiality_label_sets_an_upper_or_lower_bound(
    effect: str, codes: list[str], levels: tuple[int | None, int | None] | None
) -> None:
    draft = read(type=effect, securityLabel=[coding(f"{V3}Confidentiality", code) for code in codes])
    found = [(one.level_min, one.level_max) for one in draft.conditions]
    assert found == ([] if levels is None else [levels])


def _without(path: str) -> dict[str, Any]:
    made = consent()
    del made[path]
    return made


def _with(**head: Any) -> dict[str, Any]:
    return {**consent(), **head}


REFUSED: list[tuple[str, dict[str, Any]]] = [
    ("Consent.status", _with(status="draft")),
    ("Consent.status", _with(status="inactive")),
    (
        "Consent.scope",
        _with(scope={"coding": [coding("http://terminology.hl7.org/CodeSystem/consentscope", "research")]}),
    ),
    ("Consent.patient", _with(patient={"reference": "Patient/another"})),
    ("Consent.patient", _with(patient={"reference": "Patient/ex-mother"})),
    ("Consent.performer", _with(performer=[{"reference": "Practitioner/ex-clerk"}])),
    (
        "Consent.performer",
        _with(performer=[{"reference": "Patient/ex-patient"}, {"reference": "Patient/ex-mother"}]),
    ),
    ("Consent.policy[0]", _with(policy=[{"uri": "https://example.org/unheard-of"}])),
    ("Consent.policyRule", _with(policyRule={"coding": [coding(f"{V3}ActCode", "EMRGONLY")]})),
    ("Consent.provision", _without("provision")),
    ("Consent.provision.actor[0].reference", consent(actor=[recipient("Practitioner/nobody")])),
    (
        "Consent.provision.actor[0].role",
        consent(
            actor=[
                {
                    **recipient("Practitioner/ex-practitioner"),
                    "role": {"coding": [coding(f"{V3}RoleClass", "CST")]},
                }
            ]
        ),
    ),
    ("Consent.provision.purpose[0]", consent(purpose=purpose("CURE"))),
    ("Consent.provision.purpose[0]", consent(purpose=[coding("https://example.org", "TREAT")])),
    ("Consent.provision.code", consent(code=[{"coding": [coding("http://loinc.org", "8867-4")]}])),
    ("Consent.provision.class[0]", consent(**{"class": [coding("urn:ietf:bcp:13", "application/pdf")]})),
    ("Consent.provision.securityLabel[0]", consent(securityLabel=[coding(f"{V3}ActCode", "ETHUD")])),
    ("Consent.provision.securityLabel[0]", consent(securityLabel=[coding(f"{V3}ActCode", "X")])),
    ("Consent.provision.period", consent(period={"start": "2023-02-01", "end": "2023-01-01"})),
    (
        "Consent.provision.provision[0].period",
        consent(period={"end": "2030"}, provision=[{"type": "deny", "period": {"start": "2031"}}]),
    ),
    ("Consent.provision", consent(period={"end": "2023-11-13"})),
    (
        "Consent.provision.action[0]",
        consent(
            action=[{"coding": [coding("http://terminology.hl7.org/CodeSystem/consentaction", "correct")]}]
        ),
    ),
    (
        "Consent.provision.data[0]",
        consent(data=[{"meaning": "related", "reference": {"reference": "Encounter/unknown"}}]),
    ),
    (
        "Consent.provision.data[0]",
        consent(data=[{"meaning": "instance", "reference": {"display": "that one"}}]),
    ),
    (
        "Consent.provision.data",
        consent(
            data=[
                {"meaning": "instance", "reference": {"reference": "Observation/1"}},
                {"meaning": "authoredby", "reference": {"reference": "Practitioner/1"}},
            ]
        ),
    ),
    (
        "Consent.provision.class[0]",
        consent(**{"class": [coding("http://hl7.org/fhir/resource-types", "Obs")]}),
    ),
    (
        "Consent.provision.class",
        consent(
            **{
                "class": [
                    coding("http://hl7.org/fhir/resource-types", one) for one in sorted(resource_types())
                ]
            }
        ),
    ),
    (
        "Consent.provision.data[0]",
        consent(data=[{"meaning": "instance", "reference": {"reference": "#contained"}}]),
    ),
    ("Consent.provision.actor", consent(actor=[])),
    ("Consent.provision.actor", consent(actor=[{}])),
    ("Consent.provision.period.end", consent(period={"start": "2023", "end": ""})),
    ("Consent.provision.provision[0].type", consent(provision=[{"type": "", "purpose": purpose("BTG")}])),
    ("Consent.provision.period._end", consent(period={"start": "2023", "_end": {"id": "unknown"}})),
    ("Consent.provision.provision[7]", consent(provision=[{"type": "deny"}] * 8)),
    (
        "Consent.provision.provision[0].provision[0].provision[0].provision[0]",
        consent(provision=[{"provision": [{"provision": [{"provision": [{"type": "deny"}]}]}]}]),
    ),
    (
        "Consent.provision.modifierExtension",
        consent(modifierExtension=[{"url": "https://example.org", "valueBoolean": True}]),
    ),
]


@pytest.mark.parametrize(
    ("path", "resource"), REFUSED, ids=[f"{i}-{path}" for i, (path, _) in enumerate(REFUSED)]
)
def test_an_unrepresentable_consent_is_rejected_with_the_element_path(
    path: str, resource: dict[str, Any]
) -> None:
    with pytest.raises(ConsentRefused) as refused:
        read_consent(resource, KNOWN, NOW_MS)
    assert refused.value.path == path
    assert refused.value.code == "consent.not_representable"


@pytest.mark.parametrize("resource", [{"resourceType": "Patient"}, {}, {**consent(), "status": "maybe"}])
def test_an_invalid_consent_is_rejected(resource: dict[str, Any]) -> None:
    with pytest.raises(ConsentRefused):
        read_consent(resource, KNOWN, NOW_MS)


def test_a_permit_without_a_purpose_gets_its_scopes_default_and_a_note() -> None:
    made = consent(provision=[{"type": "deny", "actor": [recipient("Practitioner/ex-practitioner")]}])
    del made["provision"]["purpose"]
    draft = read_consent(made, KNOWN, NOW_MS)
    assert [one.purposes for one in draft.provisions] == [["TREAT"], ["TREAT"]]
    (note,) = draft.notes
    assert "TREAT" in note
    made["scope"]["coding"][0]["code"] = "research"
    draft = read_consent(made, KNOWN, NOW_MS)
    assert draft.provisions[0].purposes == ["HRESCH"]
    assert "HRESCH" in draft.notes[0]
    settled = dataclasses.replace(KNOWN, default_purposes={"research": ()})
    with pytest.raises(ConsentRefused, match="no default"):
        read_consent(made, settled, NOW_MS)


def test_a_permit_nested_in_a_full_denial_gets_only_the_default_purpose() -> None:
    made = {**consent(), "provision": {"type": "deny", "provision": [{"type": "permit"}]}}
    denied, permitted_ = read_consent(made, KNOWN, NOW_MS).provisions
    assert (denied.purposes, permitted_.purposes) == (None, ["TREAT"])


@pytest.mark.parametrize(
    "end",
    [
        "9999-12-31",
        "9999",
        "9999-12",
        "9999-12-31T23:59:59+01:00",
        "+292278994-08-17T07:12:55Z",
        "10000-01-01",
    ],
)
def test_a_consent_that_ends_on_the_maximum_date_is_open_ended(end: str) -> None:
    (root,) = read(period={"start": "2023-01-01", "end": end}).provisions
    assert root.not_after == UINT_MAX


def test_denying_an_absolute_reference_also_denies_its_relative_form() -> None:
    named = "https://ehr.example.org/fhir/Observation/7/_history/2"
    data = [{"meaning": "instance", "reference": {"reference": named}}]
    (condition,) = read(type="deny", data=data).conditions
    assert condition.instances == [reference_tag(named), reference_tag("Observation/7")]


def test_too_many_recipients_are_rejected_before_anything_is_encrypted() -> None:
    parties = {f"Practitioner/{place}": bytes([place]) * 16 for place in range(9)}
    known = dataclasses.replace(KNOWN, parties=parties)
    with pytest.raises(ConsentRefused, match="more than 8"):
        read_consent(consent(actor=[recipient(one) for one in parties]), known, NOW_MS)


def test_the_policy_rule_applies_if_the_root_provision_has_no_type() -> None:
    for code, effect in (("OPTIN", "permit"), ("OPTOUT", "deny")):
        made = _with(policyRule={"coding": [coding(f"{V3}ActCode", code)]})
        del made["provision"]["type"]
        assert read_consent(made, KNOWN, NOW_MS).provisions[0].effect == effect
    made = consent()
    del made["provision"]["type"]
    with pytest.raises(ConsentRefused, match="permit or deny"):
        read_consent(made, KNOWN, NOW_MS)


# --- and out --------------------------------------------------------------------------------------------------------


@pytest.mark.parametrize(
    "provision",
    [
        {},
        {"actor": [recipient("Practitioner/ex-practitioner"), recipient("Group/ex-privilegedUsers")]},
        {"period": {"end": "2030-12-31"}, "purpose": purpose("TREAT", "HPAYMT")},
        {"securityLabel": [coding(f"{V3}ActCode", "PSY")]},
        {"securityLabel": [coding(f"{V3}Confidentiality", "N")], "dataPeriod": {"start": "2020", "end": "2022"}},
        {"class": [coding("http://hl7.org/fhir/resource-types", "Observation")]},
        {"provision": [{"type": "deny", "actor": [recipient("Organization/ex-organization")],
                        "provision": [{"type": "permit", "purpose": purpose("BTG")}]}]},
        {"provision": [{"type": "deny", "securityLabel": [coding(f"{V3}Confidentiality", "R")]}]},
        {"type": "deny"},
        {"data": [{"meaning": "authoredby", "reference": {"reference": "Practitioner/7"}}]},
        {"data": [{"meaning": "dependents", "reference": {"reference": "Encounter/7"}}]},
        {"securityLabel": [coding("urn:consilium:record-class", "general")]},
        {"securityLabel": [coding(f"{V3}ActCode", "PSY"), coding(f"{V3}Confidentiality", "N")]},
        {"period": {"end": "2030-12-31T12:00:00.125Z"}, "dataPeriod": {"end": "1969-12-31T12:00:00.001Z"}},
    ],
)  # fmt: skip
def test_an_exported_consent_round_trips(provision: dict[str, Any]) -> None:
    draft = read(**provision)
    written = write_consent(draft, KNOWN, NOW_MS)
    again = read_consent(copy.deepcopy(written), KNOWN, NOW_MS)
    assert (again.provisions, again.conditions) == (draft.provisions, draft.conditions)


def test_every_importable_example_round_trips(test_data: Path) -> None:
    written = 0
    for name, entry in TABLE["consents"].items():
        if "refused" in entry:
            continue
        resource = json.loads((test_data / "consent-ihe-pcf" / f"{name}.json").read_text(encoding="utf-8"))
        draft = read_consent(resource, KNOWN, NOW_MS)
        out = write_consent(draft, KNOWN, NOW_MS)
        again = read_consent(out, KNOWN, NOW_MS)
        assert (again.provisions, again.conditions) == (draft.provisions, draft.conditions), name
        written += 1
    assert written >= 20
