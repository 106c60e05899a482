"""Every identity case has the same outcome on every way in, however the patient was registered."""

from __future__ import annotations

import itertools
import json
import re
from types import SimpleNamespace
from unittest.mock import Mock

import msgspec
import pytest
import sqlalchemy as sa

from consilium.applications.claims.formats import fhir_patients
from consilium.applications.prescription.client import dispense_checks
from consilium.applications.vaccination.model.dose import is_same_name
from consilium.database.managed_wallets import ManagedWallets
from consilium.formats.person_matching import traits
from consilium.formats.person_matching.check import check_identity
from consilium.gateway.protocols.bulk.match.local_match import find_local
from consilium.gateway.protocols.ihe.backfill import IndexBackfill
from consilium.ingest.importer import import_bundle
from consilium.ingest.matching.journal import IntakeJournal
from consilium.ingest.matching.legacy_traits import decode, encode
from consilium.ingest.matching.tables import PAIRS
from consilium.ingest.review.store import ReviewQueue
from consilium.ledger.errors import Refused
from tests.unit.ingest.identity_cases import AVA, CASES, HELD, JOHN, SAME, Person
from tests.unit.ingest.queue.pipeline_fixtures import database_setting as database_setting, opened as opened
from tests.unit.ingest.readers.cda import documents
from tests.unit.ingest.sources import Sources, export, hl7, observation, person, report

REGISTRATIONS = ("FHIR write", "connector", "ADT", "HL7 v2 file", "FHIR file", "C-CDA")
WAYS_IN = ("MLLP", "HL7 v2 file", "FHIR file", "C-CDA", "SDK", "FHIR write", "connector")
IDENTITY_ERRORS = ("bundle.person_differs", "bundle.another_patient")
_values = itertools.count(1)


def patient(who, number, resource_id=None):
    identifiers = person(number)["identifier"]
    return who.resource() | {"id": resource_id or f"p{number}", "identifier": identifiers}


def with_pid(message, who, number):
    first, _, middle = who.given.partition(" ")
    name, born = f"{who.family}^{first}^{middle}^{who.suffix}", who.born.replace("-", "")
    pid = f"PID|1||A-{number}-77^^^&1.2.3.4&ISO^MR||{name}||{born}|{who.sex[0].upper()}"
    return re.sub("PID[^\r]*", pid + (f"{'|' * 16}Y|{who.birth_order}" if who.birth_order else ""), message)


def result_message(who, number):
    value = next(_values)
    return with_pid(report(8, "F", {"2951-2": value}, order=f"F{value}"), who, number)


def c_cda(who, number):
    given = "".join(f"<given>{word}</given>" for word in who.given.split())
    suffix = who.suffix and f"<suffix>{who.suffix}</suffix>"
    born = who.born and f'<birthTime value="{who.born.replace("-", "")}"/>'
    order = f'<sdtc:multipleBirthInd value="true"/><sdtc:multipleBirthOrderNumber value="{who.birth_order}"/>'
    role = (
        f'<patientRole><id root="1.2.3.4" extension="A-{number}-77"/><patient><name>{given}'
        f'<family>{who.family}</family>{suffix}</name><administrativeGenderCode code="{who.sex[0].upper()}"/>'
        f"{born}{order if who.birth_order else ''}</patient></patientRole>"
    )
    text = re.sub(
        "<patientRole>.*</patientRole>", role, documents.document(documents.SECTIONS[:1]), flags=re.S
    )
    return text.replace('"D-1"', f'"D-{next(_values)}"')


@pytest.fixture
async def sources(opened):
    async with opened() as hospital:
        yield Sources(hospital)


async def register(sources, registration, who, number):
    admission = with_pid(hl7("ADT^A04", 1, "EVN|A04"), who, number)
    send, content = {
        "FHIR write": (sources.rest, patient(who, number)),
        "connector": (sources.connector, patient(who, number)),
        "ADT": (sources.mllp, admission),
        "HL7 v2 file": (sources.file, admission),
        "FHIR file": (sources.file, export(patient(who, number))),
        "C-CDA": (sources.file, c_cda(who, number)),
    }[registration]
    await send(content)


async def is_accepted(sources, way_in, who, number):
    """Send a result for `who` under a record number, and return whether it may enter that number's chart."""
    value = next(_values)
    resources = (patient(who, number, f"lab{value}"), observation(f"o{value}", value, subject=f"lab{value}"))
    held_count = len(held_items(sources))
    try:
        match way_in:
            case "MLLP":
                await sources.mllp(result_message(who, number))
            case "HL7 v2 file":
                await sources.file(result_message(who, number))
            case "FHIR file":
                await sources.file(export(*resources))
            case "C-CDA":
                await sources.file(c_cda(who, number))
            case "SDK":
                wallets = ManagedWallets(sources.database)
                wallet = wallets.open(wallets.of_account(sources.account(person(number))), str)
                await import_bundle(sources.session, wallet, export(*resources))
            case _:
                await (sources.connector if way_in == "connector" else sources.rest)(*resources)
    except Refused as refusal:
        if refusal.code not in IDENTITY_ERRORS:
            raise
        return False
    return len(held_items(sources)) == held_count


def held_items(sources):
    return [item for item in ReviewQueue(sources.database).page() if item.description.code in IDENTITY_ERRORS]


async def identities(sources, number):
    charted = [resource for _, resource in await sources.chart("Patient", person(number))]
    return {
        (" ".join(resource["name"][0]["given"]), resource["name"][0]["family"], resource.get("birthDate"))
        for resource in charted
    }


async def nobody(accounts):
    return set()


@pytest.mark.extended
@pytest.mark.integration
@pytest.mark.parametrize("registration", REGISTRATIONS)
async def test_every_case_on_every_way_in(sources, registration):
    numbers = {name: str(number) for number, name in enumerate(CASES, 200)}
    for name, case in CASES.items():
        await register(sources, registration, case.registered, numbers[name])
    await sources.drain()
    for name, (registered, incoming, outcome) in CASES.items():
        number = numbers[name]
        found = await find_local(patient(incoming, number), sources.journal, (), nobody)
        assert (found is not None) == (outcome == SAME), (name, "$match")
        for way_in in WAYS_IN:
            if way_in == "connector":  # Only the connector's Patient may change the family name.
                expected = (registered.given, registered.family, registered.born)
                assert await identities(sources, number) == {expected}, name
            assert await is_accepted(sources, way_in, incoming, number) == (outcome != HELD), (name, way_in)
            if outcome == HELD:
                assert await is_accepted(sources, way_in, registered, number), (name, way_in, "own record")


@pytest.mark.parametrize("name", CASES)
def test_every_case_in_the_check_and_against_demographics_that_a_release_stored(name):
    registered, incoming, outcome = CASES[name]
    stored = traits.read_traits(registered.resource(), bytes(range(16)))
    check = check_identity(decode(encode(stored)), incoming.resource())
    assert (check.is_doubtful, bool(check.differing)) == (outcome == HELD, outcome != SAME)
    released = decode(msgspec.msgpack.encode([stored.salt, stored.born, stored.sex, stored.names]))
    if not (registered.birth_order or registered.suffix):  # Releases stored neither.
        assert check_identity(released, incoming.resource()) == check


def _claim_is_accepted(registered, incoming, monkeypatch):
    covered, billed = (
        fhir_patients.NamedPatient((), (who.text,), who.born) for who in (registered, incoming)
    )
    monkeypatch.setattr(fhir_patients, "named_patient", lambda cover: covered)
    return fhir_patients.is_covered_person(billed, None)


def _dispense_is_accepted(registered, incoming, monkeypatch):
    def document(resource_type, who):
        subject = {"subject": {"reference": "#p"}, "contained": [who.resource() | {"id": "p"}]}
        return json.dumps({"resourceType": resource_type, **subject}).encode()

    try:
        dispense_checks._require_patient(
            SimpleNamespace(patient=(), bundle=document("MedicationRequest", registered)),
            SimpleNamespace(patient=(), id="D1", resource=document("MedicationDispense", incoming)),
        )
    except Refused:
        return False
    return True


def _dose_is_accepted(registered, incoming, monkeypatch):
    return registered.born == incoming.born and is_same_name(registered.text, incoming.text, incoming.born)


@pytest.mark.parametrize("application", [_claim_is_accepted, _dispense_is_accepted, _dose_is_accepted])
def test_every_case_in_the_applications_which_tolerate_no_difference(application, monkeypatch):
    for name, (registered, incoming, outcome) in CASES.items():
        # These applications receive neither a birth order nor a sex, and a certificate needs the full name.
        if not registered.birth_order and (registered.text, registered.born) != (
            incoming.text,
            incoming.born,
        ):
            is_expected = outcome == SAME and (name, application) != ("initial", _dose_is_accepted)
            assert application(registered, incoming, monkeypatch) == is_expected, name


@pytest.mark.parametrize(("billed_name", "is_covered"), [("Eva Lund", False), ("Ava Berg", True)])
def test_a_shared_member_id_does_not_cover_a_twin(billed_name, is_covered, monkeypatch):
    covered = fhir_patients.NamedPatient(("urn:member|7",), ("Ava Lund",))
    monkeypatch.setattr(fhir_patients, "named_patient", lambda cover: covered)
    assert fhir_patients.is_covered_person(covered._replace(names=(billed_name,)), None) is is_covered


@pytest.mark.parametrize(
    ("registered", "admitted", "is_held"),
    [
        (Person("Baby Girl A"), AVA, False),
        (Person("Avq"), AVA, False),
        (AVA, AVA._replace(born="2016-02-13"), False),
        (Person("Baby Girl A"), Person("Baby Girl B"), True),
        (AVA, Person("Baby Girl B"), True),
        (AVA._replace(birth_order=2), Person("Eva"), True),
        (JOHN, JOHN._replace(born="1986-07-21"), True),
    ],
)
def test_an_adt_update_corrects_a_patient_but_does_not_replace_her(registered, admitted, is_held):
    stored = traits.read_traits(registered.resource(), bytes(16))
    assert check_identity(stored, admitted.resource(), "correction").is_doubtful == is_held


def adt(event, hour, who):
    return with_pid(hl7(f"ADT^{event}", hour, f"EVN|{event}"), who, "100")


@pytest.mark.parametrize("event", ["A01", "A02", "A04"])
async def test_a_twins_visit_does_not_rename_the_chart(sources, event):
    await register(sources, "ADT", AVA, "100")
    await sources.mllp(adt(event, 2, Person("Eva")))
    with pytest.raises(Refused, match=r"bundle\.person_differs"):
        await sources.file(adt(event, 3, Person("Eva")))
    assert (len(held_items(sources)), await identities(sources, "100")) == (1, {("Ava", "Lund", AVA.born)})
    assert not await is_accepted(sources, "MLLP", Person("Eva"), "100")
    assert await is_accepted(sources, "MLLP", AVA, "100")


@pytest.mark.parametrize("correction", ["A08", "A31", "file", "FHIR write"])
async def test_a_replaced_given_name_is_no_longer_accepted(sources, correction):
    eva = Person("Eva")
    await register(sources, "FHIR write" if correction == "FHIR write" else "ADT", AVA, "100")
    assert await is_accepted(sources, "MLLP", AVA, "100")
    if correction == "FHIR write":
        await register(sources, correction, eva, "100")
    elif correction == "file":
        await sources.file(adt("A08", 2, eva) + adt("A02", 3, eva))
    else:
        await sources.mllp(adt(correction, 2, eva))
    assert ("Eva", "Lund", AVA.born) in await identities(sources, "100")
    for way_in in ("MLLP", "FHIR file", "SDK"):
        assert not await is_accepted(sources, way_in, AVA, "100"), way_in
        assert await is_accepted(sources, way_in, eva, "100"), way_in


@pytest.mark.parametrize("name", [("Alpha", "Trauma"), ("Jane", "Doe"), ("Unknown", "Unknown")])
async def test_an_unidentified_patient_is_registered_once_without_a_review(sources, name):
    alias = Person(*name, born="1900-01-01")
    await register(sources, "ADT", alias, "100")
    await sources.mllp(adt("A08", 2, AVA))
    assert (held_items(sources), await identities(sources, "100")) == ([], {("Ava", "Lund", AVA.born)})
    for who in (alias, AVA):
        assert await is_accepted(sources, "MLLP", who, "100")
    await sources.mllp(adt("A08", 3, JOHN))
    assert len(held_items(sources)) == 1


async def test_a_laboratorys_transaction_neither_renames_the_chart_nor_brings_in_the_twin(sources):
    await register(sources, "ADT", AVA, "100")
    sources.confirm(patient(Person("Ava", "Berg"), "100"))
    await sources.rest(patient(Person("Ava", "Berg"), "100", "lab"), observation("o1", 1, subject="lab"))
    with pytest.raises(Refused, match=r"bundle\.person_differs"):
        await sources.rest(patient(Person("Eva", "Berg"), "100", "lab"), observation("o2", 2, subject="lab"))
    assert (await sources.values(), await identities(sources, "100")) == ([1], {("Ava", "Lund", AVA.born)})


@pytest.mark.parametrize("way_in", ["FHIR write", "connector"])
async def test_a_registration_renames_the_chart_although_results_are_queued_beside_it(sources, way_in):
    await register(sources, "ADT", AVA, "100")
    married, result = patient(Person("Ava", "Berg"), "100"), observation("o1", 1)
    if way_in == "connector":
        sources.confirm(married)
        await sources.connector(married, result)
    else:
        await sources.rest(married)
        await sources.rest(result | {"subject": {"reference": f"Patient/{sources.account().hex()}"}})
    assert ("Ava", "Berg", AVA.born) in await identities(sources, "100")


@pytest.mark.parametrize("results", [[], [observation("o1", 1, subject="registry")]])
async def test_a_fhir_file_that_reports_a_death_does_not_rename_the_chart(sources, results):
    await register(sources, "FHIR write", AVA, "100")
    await sources.drain()
    sources.confirm(patient(Person("Ava", "Berg"), "100"))
    deceased = patient(Person("Ava", "Berg"), "100", "registry") | {"deceasedBoolean": True}
    (imported,) = await sources.file(export(deceased, *results))
    assert "cannot change a chart's family name: 1" in repr(imported)
    assert await identities(sources, "100") == {("Ava", "Lund", AVA.born)}
    assert any(resource.get("deceasedBoolean") for _, resource in await sources.chart("Patient"))


async def test_results_follow_a_birth_date_and_a_name_that_another_route_has_corrected(sources):
    mistyped = Person("Avq", born="2016-02-13")
    await register(sources, "FHIR write", mistyped, "100")
    assert await is_accepted(sources, "MLLP", mistyped, "100")
    for corrected in (mistyped._replace(given="Ava"), AVA):
        await register(sources, "FHIR write", corrected, "100")
        assert await is_accepted(sources, "MLLP", corrected, "100")
    assert not await is_accepted(sources, "MLLP", Person("Eva"), "100")


async def test_a_result_that_reports_a_death_does_not_rename_the_chart(sources):
    await register(sources, "FHIR write", AVA, "100")
    sources.confirm(patient(Person("Ava", "Berg"), "100"))
    await sources.mllp(result_message(Person("Ava", "Berg"), "100").replace("|F\r", f"|F{'|' * 22}Y\r", 1))
    assert await identities(sources, "100") == {("Ava", "Lund", AVA.born)}
    assert any(resource.get("deceasedBoolean") for _, resource in await sources.chart("Patient"))


@pytest.mark.integration
@pytest.mark.parametrize("registration", REGISTRATIONS)
async def test_a_duplicate_from_every_way_in_reaches_the_worklist(sources, registration):
    who = next(iter(CASES.values())).registered
    for number in ("200", "201"):
        await register(sources, registration, who, number)
    await sources.drain()
    await IndexBackfill(IntakeJournal(sources.database), Mock(clock_ms=0)).find_duplicates()
    with sources.database.read() as transaction:
        assert transaction.execute(sa.select(PAIRS.c.state)).scalars().all() == ["probable"] * 2
