"""A partial record never removes what it does not mention, in whichever order the records arrive."""

import json
import random

import msgspec
import pytest

from consilium.applications.register import client
from consilium.applications.register.formats import converter, readers
from consilium.applications.register.model import facts, partial, registration, sponsors
from consilium.applications.register.tests.facts_fixtures import in_a_browser, told
from consilium.applications.register.tests.samples import PAIN, WALK, drawn, heard, made, study
from consilium.formats import strict
from consilium.ledger.errors import Refused
from consilium.testkit.memory.network import network
from consilium.testkit.mutations import ignored_fields
from tests.conftest import test_data as test_data
from tests.web.conftest import (
    node_program as node_program,
    run_node as run_node,
    web_packages as web_packages,
)

NUMBER = "NCT99000001"
WHOLE = made(status="RECRUITING")
DOWNLOAD = (
    "NCT Number,Study Title,Study URL,Study Status,Primary Outcome Measures,Enrollment,Start Date,First Posted,Age\n"
    f"{NUMBER},Walking after hip surgery,x,RECRUITING,"
    '"Pain on a 0-10 scale, 12 weeks",120,2022-03-01,2022-03-04,ADULT\n'
).encode()


def read(value):
    (found,) = readers.read([value if isinstance(value, bytes) else json.dumps(value).encode()])
    return found


def page(**modules):
    return read({"studies": [{"protocolSection": {"identificationModule": {"nctId": NUMBER}, **modules}}]})


async def history(*registrations):
    """Enter registrations one by one, and check that entering them again adds nothing."""
    async with network() as care:
        for one in registrations:
            await client.enter(care.north, [one])
        assert not any(one.is_new for one in await client.enter(care.north, registrations))
        (known,) = await client.find(care.rpc, NUMBER)
    return known


@pytest.mark.parametrize(
    "modules",
    [
        {"statusModule": {"overallStatus": "RECRUITING", "lastUpdateSubmitDate": "2022-01-10"}},
        {"statusModule": {"startDateStruct": {"date": "2022-03-01"}}},
        {"outcomesModule": {"primaryOutcomes": [{"measure": PAIN["measure"]}]}},
        {"outcomesModule": {"secondaryOutcomes": [{"timeFrame": "12 weeks"}]}},
    ],
)
async def test_a_search_result_that_repeats_fields_changes_nothing_in_either_order(modules):
    assert (await history(WHOLE, page(**modules))).trial.versions == 1
    known = await history(page(**modules), WHOLE)
    assert known.current.outcomes == WHOLE.outcomes
    assert [(one.changes, one.also) for one in known.facts.steps] == [((), ())]


async def test_a_partial_record_changes_only_what_it_states():
    known = await history(WHOLE, page(designModule={"enrollmentInfo": {"count": 90}}))
    (step,) = known.facts.steps
    assert ([one.what for one in step.changes], step.also) == (["enrolment"], ())
    assert known.current.outcomes == WHOLE.outcomes
    assert known.current.protocol_section.design_module.enrollment_info.type == ""


async def test_a_change_or_removal_in_a_partial_record_is_detected():
    changed = page(outcomesModule={"primaryOutcomes": [WALK], "secondaryOutcomes": []})
    known = await history(WHOLE, changed)
    assert [one.kind for one in known.facts.outcome_changes] == ["secondary to primary, primary omitted"]
    assert known.current.outcomes.secondary_outcomes == ()


def test_a_complete_record_removes_what_it_omits():
    modules = {name: {} for name in ("descriptionModule", "conditionsModule", "eligibilityModule")}
    value = {**study(updated="2022-05-01", **modules), "derivedSection": {}, "hasResults": False}
    del value["protocolSection"]["outcomesModule"]["secondaryOutcomes"]
    (step,) = facts.facts(heard(made(), read(value))).steps
    assert [one.what for one in step.changes] == ["secondary outcomes"]


def test_importing_only_the_aact_studies_table_keeps_the_trials_earlier_outcomes():
    table = readers.written([WHOLE], "tables")["-studies.psv"]
    assert facts.in_order(heard(WHOLE, read(table)))[-1].registration.outcomes == WHOLE.outcomes


async def test_the_csv_download_is_read_and_matches_the_json_record():
    with strict.collect() as notes:
        found = read(DOWNLOAD)
    assert (found.numbers, found.status.overall_status, found.target) == ([NUMBER], "RECRUITING", 120)
    assert "Not read: age" in notes.lines
    assert facts.facts(heard(found)).registered.verdict == "cannot tell"
    known = await history(found, WHOLE)
    assert (known.facts.outcome_changes, known.current.outcomes) == ((), WHOLE.outcomes)
    assert known.facts.registered.verdict == "before"


def sponsored(name, kind="", party=""):
    module = {"leadSponsor": {"name": name, "class": kind}, "responsibleParty": {"type": party}}
    return page(
        sponsorCollaboratorsModule=module
    ).protocol_section.sponsor_collaborators_module.lead_sponsor.name


@pytest.mark.parametrize(
    ("sponsor", "published"),
    [
        (("Ada Mispel",), ""),
        (("Ada Mispel, MD", "OTHER"), ""),
        (("Ada Mispel, North Hospital", "OTHER"), ""),
        (("Ada Mispel", "OTHER", "SPONSOR_INVESTIGATOR"), "A person"),
        (("Ada Mispel", "INDIV"), "A person"),
        (("Mispel Quitte", "INDUSTRY"), "Mispel Quitte"),
        (("Mispel Quitte", "OTHER", "SPONSOR"), "Mispel Quitte"),
        (("Mispel Quitte, Inc.",), "Mispel Quitte, Inc."),
        (("Université du Nord",), "Université du Nord"),
    ],
)
def test_a_partial_record_names_a_sponsor_only_if_it_is_an_organisation(sponsor, published):
    assert sponsored(*sponsor) == published


@pytest.mark.parametrize(
    "file",
    [
        f"NCT Number,Sponsor,Funder Type\n{NUMBER},Ada Mispel,OTHER\n".encode(),
        readers.written([WHOLE], "tables")["-studies.psv"].replace(b"||\n", b"|Ada Mispel|\n"),
        study(
            sponsorCollaboratorsModule={"collaborators": [{"name": "Ada Mispel"}, {"name": "South Clinic"}]}
        ),
        readers.written([WHOLE], "r4")[".json"].replace(b"North Hospital", b"Ada Mispel"),
    ],
    ids=["download", "table", "collaborator", "fhir"],
)
def test_a_sponsor_name_that_may_be_a_person_is_omitted_and_the_earlier_one_is_used(file):
    with strict.collect() as notes:
        found = read(file)
    assert b"Mispel" not in registration.to_json(found)
    assert sponsors.OMITTED in notes.lines
    assert b"North Hospital" in registration.to_json(partial.fill_from_base(found, WHOLE))


def test_a_practitioner_who_sponsors_a_fhir_study_is_not_named():
    resource = json.loads(readers.written([WHOLE], "r5")[".json"])
    resource["associatedParty"][0] |= {"name": "Ada Mispel", "party": {"reference": "Practitioner/7"}}
    assert read(resource).protocol_section.sponsor_collaborators_module.lead_sponsor.name == "A person"


def test_reading_a_published_version_does_not_anonymise_its_sponsor():
    content = json.dumps(
        study(sponsorCollaboratorsModule={"leadSponsor": {"name": "Mispel Quitte"}})
    ).encode()
    assert b"Mispel Quitte" in registration.to_json(readers.read_published(content))


def test_a_refusal_names_the_file_and_line():
    with pytest.raises(Refused, match=r"found\.csv: line 2: Enrollment 'many'"):
        readers.read([DOWNLOAD.replace(b",120,", b",many,")], ["found.csv"])


@pytest.mark.parametrize(
    "change",
    [
        {"status": "entered-in-error"},
        {"status": "draft"},
        {"modifierExtension": [{"url": "urn:example:void"}]},
    ],
)
def test_an_unpublished_or_retired_fhir_study_is_rejected(change):
    resource = json.loads(readers.written([WHOLE], "r5")[".json"])
    with pytest.raises(Refused, match=next(iter(change))):
        read({**resource, **change})


def test_no_meaningful_field_is_ignored():
    assert ignored_fields(study(referencesModule={"references": [{"pmid": "1"}]}), read) == set()

    def read_row(row):
        return read("\n".join(map(";".join, (row, row.values()))).encode())

    row = {
        "NCT Number": NUMBER,
        "Study URL": "x",
        "Sponsor": "North Hospital",
        "Enrollment": "8",
        "Start Date": "2022-03-02",
    }
    assert ignored_fields(row, read_row) == {"Study URL"}


def test_unread_xml_elements_are_reported():
    xml = readers.written([WHOLE], "xml")[".xml"].replace(
        b"<id_info>", b"<link>x</link><id_info><nct_alias/>"
    )
    with strict.collect() as notes:
        read(xml)
    assert notes.lines == ["Not read: link", "Not read: id_info/nct_alias"]


def test_javascript_completes_partial_records_as_python_does(run_node):
    chance = random.Random("partial")

    def some(value):
        if isinstance(value, dict):
            return {name: some(one) for name, one in value.items() if chance.random() < 0.8}
        return [some(one) for one in value] if isinstance(value, list | tuple) else value

    def thinned(one):
        found = registration.build_registration(some(msgspec.to_builtins(one.registration)))
        empty = ["protocolSection.outcomesModule.secondaryOutcomes"] * (chance.random() < 0.2)
        return one._replace(registration=partial.mark_partial(found, empty)) if chance.random() < 0.6 else one

    histories = [[thinned(one) for one in drawn(chance)] for _ in range(150)]
    histories += [heard(read(DOWNLOAD)), heard(read(DOWNLOAD), WHOLE)]
    for said, found in zip(histories, in_a_browser(run_node, histories), strict=True):
        assert found == told(said)


def test_convert_reads_a_registration_file_and_returns_none_for_another_csv_file(tmp_path):
    path = tmp_path / "found.csv"
    path.write_bytes(DOWNLOAD)
    assert converter.convert(path)["registrations"][0]["isPartial"]
    path.write_text("participant,pain\nP01,3\n")
    assert converter.convert(path) is None


def test_real_partial_records_agree_with_their_known_answers(test_data):
    folder = test_data / "formats/ctgov"
    files = json.loads((folder / "expected.json").read_text())["files"]
    assert files
    for name, expected in files.items():
        with strict.collect() as notes:
            shown = converter.convert(folder / name)["registrations"]
        assert any("more pages" in one for one in notes.lines) == expected["more_pages"]
        for value, known in zip(shown, expected["studies"], strict=True):
            one = registration.build_registration(value)
            protocol = one.protocol_section
            assert (
                one.numbers[0],
                one.status.overall_status,
                one.status.start_date_struct.date,
                one.target,
            ) == (*(known["id"], known["status"], known["start"], known["enrolment"]),)
            assert list(protocol.design_module.phases) == known.get("phases", [])
            assert list(protocol.conditions_module.conditions) == known["conditions"]
            assert set(value["protocolSection"]) == set(known["modules"])
            assert partial.fill_from_base(one, WHOLE).outcomes == WHOLE.outcomes
