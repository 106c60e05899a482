"""Registrations as registries and hospitals have them: read alike from every form, and written again."""

from __future__ import annotations

import json
import random
from pathlib import Path
from typing import Any

import msgspec
import pytest
from fhir.resources.R4B.researchstudy import ResearchStudy as StudyOfR4
from fhir.resources.researchstudy import ResearchStudy as StudyOfR5

from consilium.applications.register.formats import readers
from consilium.applications.register.formats.readers import Form
from consilium.applications.register.model import dates, partial, registration, registry_numbers
from consilium.applications.register.model.facts import facts
from consilium.applications.register.model.registration import Registration
from consilium.applications.register.tests.samples import drawn, heard, made, study
from consilium.ledger.errors import Refused
from tests.conftest import test_data as test_data

PEOPLE: dict[str, Any] = {
    "contactsLocationsModule": {
        "centralContacts": [{"name": "Ada Mispel", "phone": "555-0100", "email": "ada@example.org"}],
        "overallOfficials": [{"name": "Otto Quitte, MD", "affiliation": "North Hospital"}],
        "locations": [
            {"facility": "North Hospital", "city": "Springfield", "contacts": [{"name": "Cleo Tanne"}]}
        ],
    }
}
XML = """<?xml version="1.0" encoding="UTF-8"?>
<clinical_study>
  <required_header>
    <download_date>ClinicalTrials.gov processed this data on June 27, 2016</download_date>
  </required_header>
  <id_info><org_study_id>HIP-1</org_study_id><nct_id>NCT99000001</nct_id></id_info>
  <brief_title>Walking after
    hip surgery</brief_title>
  <sponsors><lead_sponsor><agency>Ada Mispel</agency><agency_class>Other</agency_class></lead_sponsor></sponsors>
  <overall_status>Active, not recruiting</overall_status>
  <start_date>March 2022</start_date>
  <phase>Phase 2/Phase 3</phase>
  <study_type>Interventional</study_type>
  <study_design>Allocation: Randomized, Masking: Double Blind (Subject, Investigator)</study_design>
  <primary_outcome><measure>Pain</measure><time_frame>12 weeks</time_frame></primary_outcome>
  <enrollment type="Anticipated">120</enrollment>
  <overall_official><last_name>Ada Mispel</last_name></overall_official>
  <location><facility><name>North</name></facility><contact><phone>555-0100</phone></contact></location>
  <lastchanged_date>October 23, 2022</lastchanged_date>
  <firstreceived_date>January 10, 2022</firstreceived_date>
</clinical_study>"""
R4 = {
    "resourceType": "ResearchStudy",
    "id": "hip",
    "contained": [{"resourceType": "Group", "id": "g", "type": "person", "actual": False, "quantity": 120}],
    "identifier": [{"system": "https://clinicaltrials.gov", "value": "NCT99000001"}, {"value": "HIP-1"}],
    "title": "Walking after hip surgery",
    "status": "active",
    "enrollment": [{"reference": "#g"}],
    "period": {"start": "2022-03-01T09:00:00Z"},
    "sponsor": {"display": "North Hospital"},
    "principalInvestigator": {"display": "Ada Mispel"},
    "objective": [
        {"name": "Pain [Time Frame: 12 weeks]", "type": {"coding": [{"code": "primary"}]}},
        {"name": "Cost", "type": {"text": "Exploratory"}},
    ],
}


def one(*files: Any) -> Registration:
    (found,) = readers.read([raw if isinstance(raw, bytes) else json.dumps(raw).encode() for raw in files])
    return found


def sponsor_name(resource: dict[str, Any]) -> str:
    return one(resource).protocol_section.sponsor_collaborators_module.lead_sponsor.name


def refusal(*files: Any) -> str:
    with pytest.raises(Refused) as caught:
        one(*files)
    return f"{caught.value.code}: {caught.value.detail}"


# --- what comes in ----------------------------------------------------------------------------------------------------


def test_personal_details_are_omitted_from_a_published_registration() -> None:
    found = one(study(**PEOPLE))
    text = registration.to_json(found).decode()
    assert "Springfield" in text
    for person in ("Ada", "Otto", "Cleo", "555", "example.org"):
        assert person not in text
    assert found.source == "ClinicalTrials.gov. Names, numbers and addresses of people are left out."


@pytest.mark.parametrize("name", ["Ada Mispel", "Otto Quitte"])
def test_the_name_of_an_individual_sponsor_is_removed(name: str) -> None:
    sponsor: dict[str, Any] = {"sponsorCollaboratorsModule": {"leadSponsor": {"name": name}}}
    found = one(study(**PEOPLE, **sponsor))
    assert found.protocol_section.sponsor_collaborators_module.lead_sponsor.name == "A person"


@pytest.mark.parametrize(
    "reference",
    [
        {"reference": "Practitioner/7"},
        {"reference": "https://ward.example/fhir/PractitionerRole/7/_history/2"},
        {"reference": "Practitioner?identifier=urn:staff|7"},
        {"reference": "Patient/7"},
        {"reference": "#sponsor"},
        {"type": "http://hl7.org/fhir/StructureDefinition/RelatedPerson"},
    ],
)
def test_a_fhir_sponsor_who_is_a_person_is_not_named_in_r4_or_r5(reference: dict[str, str]) -> None:
    sponsor = {**reference, "display": "Otto Quitte"}
    resource = {**R4, "contained": [{"resourceType": "Practitioner", "id": "sponsor"}]}
    parties = [{"role": {"text": "Lead sponsor"}, "party": sponsor}]
    for elements in ({"sponsor": sponsor}, {"associatedParty": parties}):
        assert sponsor_name({**resource, **elements}) == "A person"


def test_a_fhir_sponsor_with_an_investigators_name_is_not_named() -> None:
    parties = [
        {"role": {"text": role}, "name": "Otto Quitte"} for role in ("Sponsor", "Sponsor investigator")
    ]
    assert sponsor_name({**R4, "associatedParty": parties}) == "A person"
    assert sponsor_name({**R4, "sponsor": {"display": "Ada Mispel, MD"}}) == "A person"
    hospital = {"reference": "Organization/7", "display": "North Hospital"}
    assert sponsor_name({**R4, "sponsor": hospital}) == "North Hospital"


def test_legacy_xml_is_read_without_personal_names() -> None:
    found = one(XML.encode())
    protocol, status = found.protocol_section, found.status
    assert (found.title, found.numbers, status.overall_status) == (
        "Walking after hip surgery",
        ["NCT99000001"],
        "ACTIVE_NOT_RECRUITING",
    )
    assert (status.start_date_struct.date, status.study_first_submit_date) == ("2022-03", "2022-01-10")
    assert (status.last_update_submit_date, found.target) == ("2022-10-23", 120)
    design = protocol.design_module
    assert (design.phases, design.design_info.allocation) == (("PHASE2", "PHASE3"), "RANDOMIZED")
    assert msgspec.to_builtins(design.design_info.masking_info) == {
        "masking": "DOUBLE",
        "whoMasked": ("PARTICIPANT", "INVESTIGATOR"),
    }
    assert found.source.startswith("ClinicalTrials.gov, data processed on 2016-06-27.")
    assert b"Mispel" not in registration.to_json(found)


def test_a_fhir_r4_study_reads_the_same_from_json_xml_and_a_bundle() -> None:
    from consilium.formats.fhir.xml import xml_of

    found = one(R4)
    assert one(xml_of(R4).encode()) == found
    assert (found.numbers, found.target, found.status.start_date_struct.date) == (
        ["NCT99000001"],
        120,
        "2022-03-01",
    )
    assert found.outcomes.primary_outcomes[0].time_frame == "12 weeks"
    assert found.outcomes.other_outcomes[0].measure == "Cost"
    assert one({"resourceType": "Bundle", "type": "collection", "entry": [{"resource": R4}]}) == found


def test_the_two_aact_tables_are_joined_into_one_registration() -> None:
    studies = (
        b"nct_id|overall_status|start_date|start_month_year\nNCT99000001|Recruiting|2022-03-31|2022-03\n"
    )
    outcomes = b'nct_id|outcome_type|measure|time_frame\nNCT99000001|primary|"Pain | walking"|12 weeks\n'
    found = one(outcomes, studies)
    assert found.status.start_date_struct.date == "2022-03"  # AACT fills up a month with a day
    assert found.outcomes.primary_outcomes[0].measure == "Pain | walking"


def test_search_pages_and_histories_yield_several_registrations() -> None:
    pages = [{"studies": [study(), study(number="NCT99000002")]}, [study(), study()]]
    history = {"history": {}, "versions": [{"version": 0, **study()}, {"version": 1, **study(people=1)}]}
    for value in (*pages, history):
        assert len(readers.read([json.dumps(value).encode()])) == 2


# --- what cannot be used ----------------------------------------------------------------------------------------------


@pytest.mark.parametrize(
    ("said", "told"),
    [
        ({"start": "2022-02-30"}, "startDateStruct.date: '2022-02-30' is not a date"),
        ({"registered": "10/01/2022"}, "studyFirstSubmitDate: '10/01/2022' is not a date"),
        ({"completion": "22-03"}, "primaryCompletionDateStruct.date"),
        ({"status": "PAUSED"}, "overallStatus: 'PAUSED' is not one of"),
        (
            {"people": "many"},
            "Expected `int | null`, got `str` - at `protocolSection.designModule.enrollmentInfo.count`",
        ),
        ({"people": -1}, "enrollmentInfo.count: -1 is negative"),
        ({"primary": ["Pain"]}, "protocolSection.outcomesModule.primaryOutcomes[0]"),
    ],
)
def test_the_error_for_an_invalid_field_names_the_field(said: dict[str, Any], told: str) -> None:
    assert refusal(study(**said)).startswith("register.bad_member: ")
    assert told in refusal(study(**said))


def test_an_error_names_which_of_several_registrations_is_invalid() -> None:
    """Which of many it is, whoever sent them has to find."""
    assert "1: startDateStruct.date" in refusal({"studies": [study(), study(start="2022-13")]})
    assert "NCT2: enrollment 'x'" in refusal(b"nct_id|overall_status|enrollment\nNCT1||\nNCT2||x\n")


@pytest.mark.parametrize(
    ("raw", "code"),
    [
        (b"", "bundle.empty"),
        (b"{", "bundle.not_json"),
        (b"<clinical_study>", "bundle.not_xml"),
        (b"<!DOCTYPE a><clinical_study/>", "bundle.not_xml"),
        (b"<ODM/>", "bundle.other_format"),
        (b"<study/>", "register.bad_file"),
        (b"{}", "register.bad_file"),
        (b'{"studies": []}', "register.bad_file"),
        (b'{"resourceType": "Patient"}', "register.bad_file"),
        (b"nct_id|overall_status\nNCT1\n", "register.bad_file"),
        (b"nct_id|outcome_type|measure\nNCT1|primary|Pain\n", "register.bad_file"),
        (b"nct_id|overall_status\n\0|Recruiting\n", "register.bad_file"),
        (b'{"protocolSection": {}, "protocolSection": {}}', "bundle.duplicate_key"),
    ],
)
def test_a_file_that_is_not_a_registration_is_rejected(raw: bytes, code: str) -> None:
    assert refusal(raw).partition(":")[0] == code


def test_an_incomplete_registration_is_accepted_only_with_an_nct_number() -> None:
    registration.require_complete(
        one({"protocolSection": {"identificationModule": {"nctId": "NCT99000001"}}})
    )
    with pytest.raises(Refused, match="no title, no primary outcome, no sponsor"):
        registration.require_complete(one({"resourceType": "ResearchStudy", "status": "completed"}))


# --- what goes out ----------------------------------------------------------------------------------------------------


@pytest.mark.parametrize("form", ["ctgov", "xml", "tables", "r4", "r5"])
def test_every_export_format_round_trips(form: Form) -> None:
    """Facts follow from what every form has a place for; FHIR has none for when something was registered."""
    chance = random.Random(form)
    for said in [drawn(chance) for _ in range(40)]:
        found = said[0].registration
        files = readers.written([found], form)
        again = one(*files.values())
        if form == "ctgov":
            assert registration.to_json(again) == registration.to_json(found) or again.source != found.source
        if form in ("ctgov", "xml", "tables"):
            assert facts(heard(again)) == facts(
                heard(partial.mark_partial(found) if again.is_partial else found)
            )
        assert [each.measure.split() for each in again.outcomes.primary_outcomes] == [
            each.measure.split() for each in found.outcomes.primary_outcomes
        ]
        if form in ("r4", "r5"):
            model = StudyOfR4 if form == "r4" else StudyOfR5
            model.model_validate_json(files[".json"])


def test_the_same_registration_gives_the_same_bytes() -> None:
    """Commitments and digests are over these."""
    found = one(study())
    assert registration.to_json(one(registration.to_json(found))) == registration.to_json(found)
    assert found.is_same(
        one({**study(), "derivedSection": {"miscInfoModule": {"versionHolder": "2024-01-03"}}})
    )
    assert not found.is_same(made(people=121))


# --- dates and numbers ------------------------------------------------------------------------------------------------


@pytest.mark.parametrize("text", ["March 2, 2022", "March 2022", "2022-03-02", "", "soon"])
def test_written_out_dates_round_trip_through_iso_format(text: str) -> None:
    assert dates.in_words(dates.iso(text)) in (text, "March 2, 2022")


@pytest.mark.parametrize(
    ("text", "day"),
    [
        ("29 Jul 2008", "2008-07-29"),
        ("2008/07/29", "2008-07-29"),
        ("29.07.2008", "2008-07-29"),
        ("Jul 2008", "2008-07"),
        ("05/12/2008", "05/12/2008"),  # two days: refused by name afterwards
    ],
)
def test_other_registries_date_formats_are_converted_to_iso(text: str, day: str) -> None:
    assert dates.iso(text) == day


@pytest.mark.parametrize(
    ("typed", "number"),
    [
        ("nct 04523987", "NCT04523987"),
        ("https://clinicaltrials.gov/study/NCT04523987?tab=history", "NCT04523987"),
        ("EU CT 2022-500123-12-00", "2022-500123-12-00"),
        ("EUCTR2004-000446-20", "2004-000446-20"),
        ("isrctn12345678", "ISRCTN12345678"),
        ("ChiCTR2000029308", "CHICTR2000029308"),
        ("CTRI/2020/04/024775", "CTRI/2020/04/024775"),
        ("NCT0452398", None),
        ("hip surgery", None),
        ("", None),
    ],
)
def test_registry_numbers_are_normalised_from_any_spelling(typed: str, number: str | None) -> None:
    assert registry_numbers.number_of(typed) == number


# --- real ones --------------------------------------------------------------------------------------------------------


def test_real_registrations_round_trip_through_json_and_xml(test_data: Path) -> None:
    """ClinicalTrials.gov, as processed on the days that each file names."""
    folder = test_data / "trials/registry"
    files = [[path] for path in sorted(folder.glob("history/*/*.xml"))] + [
        [path] for path in sorted(folder.glob("ctgov-v2/*.json"))
    ]
    for paths in [*files, [folder / "studies.psv", folder / "design_outcomes.psv"]]:
        found = readers.read([path.read_bytes() for path in paths])
        for each in found:
            assert registration.to_json(one(registration.to_json(each))) == registration.to_json(each)
            assert facts(heard(one(readers.written([each], "xml")[".xml"]))) == facts(heard(each))
