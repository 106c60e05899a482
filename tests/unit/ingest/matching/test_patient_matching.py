"""Whose a file is: two persons never share an account, one is found again, and people decide what is unclear."""

from __future__ import annotations

import hashlib
import json
import sqlite3
import tempfile
from contextlib import closing, nullcontext
from pathlib import Path
from types import SimpleNamespace
from typing import Any
from unittest import mock

import pytest
from hypothesis import given, settings, strategies as st

from consilium.ingest.intake import BundleFile
from consilium.ingest.matching.patient_matching import (
    REASON_CHARS_MAX,
    MatchedPatient,
    OperatorChoice,
    PatientMatcher,
)
from consilium.ingest.matching.tables import SCHEMA
from consilium.ingest.validation.bundle import parse_bundle
from consilium.ingest.validation.patient_identifiers import PatientKey, released_key, says_who
from consilium.ledger.errors import Refused
from tests.unit.ingest.journals import journal_at

MRN = "https://hospital.example/mrn"
SSN = "http://hl7.org/fhir/sid/us-ssn"
CARD = "https://insurer.example/card"
PATIENT = "urn:uuid:0b0e5c1e-3f0a-4c57-9a5e-0d5c3a1f7b01"
ADA = {"family": "Northfield", "given": ["Ada"]}, "1951-02-03", "female"
BOB = {"family": "Southgate", "given": ["Bob"]}, "2009-11-30", "male"

RELEASED_TABLES = """
CREATE TABLE IF NOT EXISTS account (identity BLOB PRIMARY KEY, person TEXT NOT NULL) STRICT;
CREATE TABLE IF NOT EXISTS import (
    bundle BLOB PRIMARY KEY, file BLOB NOT NULL, identity BLOB NOT NULL, done INTEGER NOT NULL
) STRICT;
CREATE TABLE IF NOT EXISTS closing (bundle BLOB PRIMARY KEY, raw BLOB NOT NULL) STRICT;
CREATE INDEX IF NOT EXISTS import_file ON import (file);
"""
"""As commit 499cb9f made them."""


def number(value: str, system: str = MRN) -> dict[str, Any]:
    return {"type": {"text": "MRN"}, "system": system, "value": value}


def chart(who: tuple[Any, Any, Any], *identifiers: dict[str, Any], note: int = 0, **more: Any) -> BundleFile:
    """A checked file of somebody. `note` makes another file of the same."""
    name, born, sex = who
    patient = {"resourceType": "Patient", "name": [name], "birthDate": born, "gender": sex, **more}
    patient = {name: part for name, part in patient.items() if part}
    if identifiers:
        patient["identifier"] = list(identifiers)
    entry = {"fullUrl": PATIENT, "request": {"method": "POST", "url": "Patient"}, "resource": patient}
    raw = (
        json.dumps({"resourceType": "Bundle", "type": "transaction", "entry": [entry]}).encode() + b" " * note
    )
    return BundleFile(Path("chart.json"), parse_bundle(raw), hashlib.sha256(raw).digest())


class Hospital:
    """A folder of wallets in memory, and a journal. Each import is a run of its own, unless files come together."""

    def __init__(self, folder: Path) -> None:
        self.journal = journal_at(folder / "intake.sqlite")
        self.wallets: dict[PatientKey, bytes] = {}
        self.systems: tuple[str, ...] = ()

    def find_account(self, key: PatientKey) -> bytes | None:
        return self.wallets.get(key)

    def take(
        self, *files: BundleFile, word: OperatorChoice | None = None
    ) -> list[tuple[bytes, MatchedPatient]]:
        whose = PatientMatcher(self, self.journal, self.systems, word)
        for file in files:
            whose.owner(file)
        taken = []
        for file in files:
            owner = whose.owner(file)
            new = hashlib.sha256(owner.patient.person.encode()).digest()[:16]
            identity = self.wallets.setdefault(owner.patient.person, new)
            whose.record_account(file, identity)
            bundle = hashlib.sha256(file.sha256).digest()[:16]
            if not self.journal.imports(file.sha256):
                self.journal.begin(file.sha256, identity, bundle)
                self.journal.finish(bundle)
            taken.append((identity, owner))
        return taken

    def account(self, file: BundleFile, word: OperatorChoice | None = None) -> bytes:
        ((identity, _),) = self.take(file, word=word)
        return identity

    def notes(self, file: BundleFile, word: OperatorChoice | None = None) -> tuple[str, ...]:
        ((_, owner),) = self.take(file, word=word)
        return owner.notes

    def refused(self, code: str, *files: BundleFile, word: OperatorChoice | None = None) -> str:
        before = (dict(self.wallets), self._rows())
        with pytest.raises(Refused) as refusal:
            self.take(*files, word=word)
        assert refusal.value.code == code
        assert (self.wallets, self._rows()) == before
        for value in ("northfield", "southgate", "1951", "2009", "A-1", "999"):
            assert value not in refusal.value.detail.lower()
        return refusal.value.detail

    def _rows(self) -> list[list[object]]:
        with self.journal.database.read() as transaction:
            return [list(transaction.execute(table.select())) for table in SCHEMA.tables]


@pytest.fixture
def hospital(tmp_path: Path) -> Hospital:
    return Hospital(tmp_path)


@pytest.mark.integration
@pytest.mark.parametrize(
    "shared",
    [
        {"system": SSN, "value": "999-99-9999"},
        {"system": SSN, "value": "000-00-0000", "type": {"coding": [{"code": "SS"}]}},
        {"system": CARD, "value": "W7-4711"},
        {"system": CARD, "value": "W7-4711", "type": {"coding": [{"code": "MB"}], "text": "Family card"}},
        {"value": "12"},
        {"system": MRN, "value": "unknown", "type": {"coding": [{"code": "MR"}]}},
        None,
    ],
)
@pytest.mark.parametrize("numbered", [True, False])
@pytest.mark.parametrize("together", [True, False])
def test_a_shared_identifier_never_merges_two_people(
    hospital: Hospital, shared: dict[str, Any] | None, numbered: bool, together: bool
) -> None:
    files = [
        chart(
            who, *([shared] if shared else []), *([number(f"A-{1001 + index}")] if numbered else []), id="12"
        )
        for index, who in enumerate((ADA, BOB))
    ]
    taken = hospital.take(*files) if together else [*hospital.take(files[0]), *hospital.take(files[1])]
    assert taken[0][0] != taken[1][0]
    if numbered:
        assert [
            hospital.account(chart(who, number(f"a-{1001 + index}"), note=1))
            for index, who in enumerate((ADA, BOB))
        ] == [one for one, _ in taken]


def test_one_demographic_difference_warns_and_two_are_refused(hospital: Hospital) -> None:
    ada = hospital.account(chart(ADA, number("A-1001")))
    married = ({"family": "Jones", "given": ["Ada"]}, *ADA[1:])
    (told,) = hospital.notes(chart(married, number("A-1001"), note=1))
    assert "Patient.name" in told
    assert "jones" not in told.lower()
    assert not hospital.notes(
        chart(married, number("A-1001"), note=2)
    )  # The registration has added the name.
    married = ({"family": "Smith", "given": ["Ada"]}, *ADA[1:])
    detail = hospital.refused(
        "bundle.person_differs", chart((*married[:1], "1952-02-03", "female"), number("A-1001"))
    )
    assert "Patient.birthDate and Patient.name differ" in detail
    for way in ("--confirm-person", "--patient ID", "--patient new", ada.hex()):
        assert way in detail
    sex = hospital.refused("bundle.person_differs", chart((married[0], ADA[1], "male"), number("A-1001")))
    assert "Patient.gender and Patient.name differ" in sex


def test_an_operator_can_confirm_a_patient_and_the_reason_is_stored(hospital: Hospital) -> None:
    ada = hospital.account(chart(ADA, number("A-1001")))
    other = ({"family": "Jones", "given": ["Ada"]}, "1952-02-03", "female")
    file = chart(other, number("A-1001"))
    assert hospital.account(file, OperatorChoice(reason="passport seen, clerk's error")) == ada
    ((kept, differing, reason, _),) = hospital.journal.confirmations(ada)
    assert (kept, differing) == (file.sha256, "Patient.birthDate, Patient.name")
    assert reason == "passport seen, clerk's error"
    assert hospital.notes(chart(other, number("A-1001"), note=1)) == ()
    assert (
        hospital.account(chart(other, number("A-1001"), note=2), OperatorChoice(reason="not needed")) == ada
    )
    assert len(hospital.journal.confirmations(ada)) == 1
    with pytest.raises(Refused, match=r"cli\.bad_value"):
        OperatorChoice(reason="x" * (REASON_CHARS_MAX + 1))


def test_two_patients_with_the_same_record_number_are_told_apart_by_demographics(hospital: Hospital) -> None:
    ada = hospital.account(chart(ADA, number("A-1001")))
    hospital.refused("bundle.person_differs", chart(BOB, number("A-1001")))
    bob = hospital.account(chart(BOB, number("A-1001")), OperatorChoice(new=True))
    assert bob != ada
    assert [hospital.account(chart(who, number("A-1001"), note=1)) for who in (ADA, BOB)] == [ada, bob]
    third = ({"family": "Eastwood"}, "1980-01-02", "male")
    detail = hospital.refused("bundle.person_unclear", chart(third, number("A-1001")))
    assert ada.hex() in detail
    assert bob.hex() in detail


def test_files_of_one_run_are_compared_before_the_first_is_imported(hospital: Hospital) -> None:
    detail = hospital.refused(
        "bundle.person_differs", chart(ADA, number("A-1001")), chart(BOB, number("A-1001"))
    )
    assert "an earlier file" in detail
    assert hospital.wallets == {}
    taken = hospital.take(*(chart(ADA, number("A-1001"), note=note) for note in range(3)))
    assert len({identity for identity, _ in taken}) == 1


def test_demographic_differences_are_compared_with_the_original_values(hospital: Hospital) -> None:
    hospital.account(chart(ADA, number("A-1001")))
    name, born, sex = {**ADA[0], "family": "Married"}, ADA[1], ADA[2]
    assert hospital.notes(chart((name, born, sex), number("A-1001")))
    hospital.refused("bundle.person_differs", chart((name, BOB[1], sex), number("A-1001")))


def test_an_entirely_different_name_is_a_conflict(hospital: Hospital) -> None:
    hospital.account(chart(ADA, number("A-1001")))
    hospital.refused("bundle.person_differs", chart((BOB[0], *ADA[1:]), number("A-1001")))


def test_a_newborns_new_name_matches_with_a_warning(hospital: Hospital) -> None:
    first = chart(({"family": "Smith", "given": ["Baby Girl"]}, "2026-12-01", "female"), number("N-1"))
    later = chart(({"family": "Smith", "given": ["Emma"]}, "2026-12-01", "female"), number("N-1"))
    baby = hospital.account(first)
    assert len(hospital.notes(later)) == 1
    assert hospital.account(later) == baby


def test_a_file_without_a_record_number_creates_one_new_patient(hospital: Hospital) -> None:
    file = chart(ADA)
    ((ada, owner),) = hospital.take(file)
    assert "no unique medical record number" in owner.notes[0]
    assert hospital.account(file) == ada
    assert hospital.account(chart(ADA, note=1)) != ada  # nothing is found by name and birth date
    assert hospital.account(chart(ADA, note=2), OperatorChoice(patient=ada)) == ada
    assert hospital.account(chart(ADA, number("A-1001")), OperatorChoice(patient=ada)) == ada
    assert hospital.account(chart(ADA, number("A-1001"), note=1)) == ada


def test_an_account_that_the_operator_names_must_match_the_patient(hospital: Hospital) -> None:
    ada, bob = (
        hospital.account(chart(who, number(value))) for who, value in ((ADA, "A-1001"), (BOB, "A-2002"))
    )
    detail = hospital.refused("bundle.another_patient", chart(BOB), word=OperatorChoice(patient=ada))
    assert "Patient.birthDate, Patient.gender and Patient.name" in detail
    hospital.refused("bundle.person_unclear", chart(ADA), word=OperatorChoice(patient=bytes(16)))
    (told,) = hospital.notes(chart(ADA, number("A-9"), note=1), OperatorChoice(patient=ada))
    assert "Patient.identifier" in told
    assert (
        hospital.account(chart(BOB, note=3), OperatorChoice(patient=ada, reason="charts were swapped")) == ada
    )
    assert bob in hospital.wallets.values()


def test_the_wrong_account_is_detected_with_few_demographics(hospital: Hospital) -> None:
    def named(family: str, born: str | None = None) -> BundleFile:
        return chart(({"family": family}, born, None))

    ada = hospital.account(named("Northfield"))
    hospital.refused("bundle.another_patient", named("Southgate"), word=OperatorChoice(patient=ada))
    assert hospital.account(named("Northfield", "1951-02-03"), OperatorChoice(patient=ada)) == ada
    assert len(hospital.notes(named("Jones", "1951-02-03"), OperatorChoice(patient=ada))) == 1


def test_a_missing_wallet_does_not_create_a_second_account(hospital: Hospital) -> None:
    ada = hospital.account(chart(ADA, number("A-1001")))
    hospital.wallets.clear()
    for file in (chart(ADA, number("A-1001")), chart(ADA, number("A-1001"), note=1)):
        assert ada.hex() in hospital.refused("bundle.person_unclear", file)
    assert hospital.account(chart(ADA, number("A-1001"), note=1), OperatorChoice(new=True)) != ada


def test_a_wallet_in_the_folder_is_found_without_the_journal(hospital: Hospital, tmp_path: Path) -> None:
    ada = hospital.account(chart(ADA, number("A-1001")))
    hospital.journal = journal_at(tmp_path / "another")
    assert hospital.account(chart(ADA, number("a-1001"), note=1)) == ada


# --- what the released program stored ---------------------------------------------------------------------------------


def _released(hospital: Hospital, file: BundleFile) -> bytes:
    """Import a file as 499cb9f did."""
    key = released_key(json.loads(file.bundle.patient.raw), file.bundle.patient.full_url)
    identity = hashlib.sha256(key.encode()).digest()[:16]
    path = hospital.journal.database.folder / "intake.sqlite"
    with closing(sqlite3.connect(path)) as journal, journal:
        journal.executescript(RELEASED_TABLES)
        journal.execute("INSERT OR IGNORE INTO account VALUES (?, ?)", (identity, key))
        journal.execute("INSERT INTO import VALUES (?, ?, ?, 1)", (file.sha256[:16], file.sha256, identity))
    journal.close()
    hospital.journal.database.prepare(SCHEMA, [path])
    hospital.wallets[key] = identity
    return identity


def test_a_legacy_account_keyed_by_a_medical_record_number_is_matched(hospital: Hospital) -> None:
    typed = {"type": {"coding": [{"code": "MR"}]}, "system": MRN, "value": "a-1001"}
    ada = _released(hospital, chart(ADA, typed))
    assert hospital.account(chart(ADA, typed, note=1)) == ada
    assert hospital.account(chart(ADA, number("A-1001"), note=2)) == ada
    hospital.refused("bundle.person_differs", chart(BOB, typed))
    hospital.systems = ("urn:oid:1.2.3",)
    assert hospital.account(chart(ADA, typed, note=3)) == ada


def test_a_legacy_account_under_another_identifier_needs_confirmation(hospital: Hospital) -> None:
    card = {"system": CARD, "value": "W7-4711"}
    ada = _released(hospital, chart(ADA, card))
    detail = hospital.refused("bundle.person_unclear", chart(ADA, card, number("A-1001"), note=1))
    for way in ("--confirm-person", "--patient new", ada.hex()):
        assert way in detail
    assert hospital.account(chart(ADA, card, note=2), OperatorChoice(reason="asked her")) == ada
    assert len(hospital.journal.confirmations(ada)) == 1
    assert hospital.account(chart(ADA, card, note=3)) == ada  # person and birth date agree
    assert hospital.account(chart(BOB, card)) != ada  # his daughter's card


def test_reimporting_the_same_file_identifies_a_legacy_accounts_patient(hospital: Hospital) -> None:
    card = {"system": CARD, "value": "W7-4711"}
    file = chart(ADA, card)
    ada = _released(hospital, file)
    assert hospital.account(file) == ada
    assert hospital.account(chart(ADA, card, note=1)) == ada


def test_a_legacy_account_under_a_placeholder_number_only_causes_a_warning(hospital: Hospital) -> None:
    nobody = {"system": SSN, "value": "999-99-9999"}
    ada = _released(hospital, chart(ADA, nobody))
    ((bob, owner),) = hospital.take(chart(BOB, nobody, number("A-2002")))
    assert bob != ada
    assert ada.hex() in owner.notes[0]
    assert hospital.account(chart(ADA, nobody, number("A-1001")), OperatorChoice(patient=ada)) == ada
    assert hospital.account(chart(ADA, nobody, note=1)) == ada


def test_a_configured_identifier_system_finds_legacy_accounts(hospital: Hospital) -> None:
    internal = {"system": "urn:oid:1.2.840.114350.1.1", "value": "108784", "type": {"text": "EPI"}}
    ada = _released(hospital, chart(ADA, internal))
    hospital.systems = ("1.2.840.114350.1.1",)
    assert hospital.account(chart(ADA, internal, note=1)) == ada


def test_a_legacy_account_without_identifiers_is_found_if_the_operator_names_it(hospital: Hospital) -> None:
    ada = _released(hospital, chart(ADA))
    assert hospital.account(chart(ADA, note=1), OperatorChoice(patient=ada)) == ada
    other = chart(ADA, number("A-1001"))
    assert hospital.account(other, OperatorChoice(patient=ada)) == ada


# --- real charts ------------------------------------------------------------------------------------------------------


def test_sample_patients_are_matched_only_to_their_own_accounts(hospital: Hospital, test_data: Path) -> None:
    """Epic's two exports of one patient have another first name, and the former one among the names."""
    hospital.systems = (
        *("http://hospital.smarthealthit.org", "1.2.840.114350.1.13.1.1.7.2.698084"),
        *(
            "https://dev-mtx-interop.meditech.com:443/identifier/MRN",
            "http://ns.electronichealth.net.au/id/hi/ihi/1.0",
        ),
    )
    accounts: dict[bytes, set[str]] = {}
    paths = [
        path for folder in ("synthea", "fhir-exports") for path in sorted((test_data / folder).glob("*.json"))
    ]
    for path in paths:
        for entry in json.loads(path.read_bytes()).get("entry", []):
            patient = entry["resource"]
            if patient["resourceType"] != "Patient" or not says_who(patient, None, hospital.systems).keys:
                continue
            for note in range(2):
                raw = json.dumps(patient).encode() + b" " * note
                part = SimpleNamespace(raw=raw, full_url=entry.get("fullUrl"), version=None)
                file: Any = SimpleNamespace(
                    bundle=SimpleNamespace(patient=part, entries=()), sha256=hashlib.sha256(raw).digest()
                )
                ((identity, owner),) = hospital.take(file)
                assert owner.notes == ()
                family = patient["name"][0]["family"]
                accounts.setdefault(identity, set()).add(f"{family} {patient['birthDate']}")
    assert all(len(who) == 1 for who in accounts.values())
    assert len(accounts) >= 12 + 7


# --- a simple twin ----------------------------------------------------------------------------------------------------

SHARED = (
    {"system": SSN, "value": "999-99-9999"},
    {"system": CARD, "value": "W7-4711"},
    {"type": {"coding": [{"code": "MR"}]}, "system": MRN, "value": "0000"},
    {"value": "12"},
)
TOWN = (ADA, BOB, ({"family": "Northfield", "given": ["Bea"]}, "2011-05-06", "female"))
VISITS = st.lists(
    st.tuples(st.integers(0, 2), st.booleans(), st.sets(st.integers(0, 3)), st.booleans()),
    min_size=1,
    max_size=8,
)


@pytest.mark.integration
@settings(max_examples=40)
@given(VISITS)
@pytest.mark.extended
def test_each_person_keeps_their_own_account_for_any_order_and_identifiers(
    visits: list[tuple[int, bool, set[int], bool]],
) -> None:
    """A twin that knows who came: each person with a number has one account, and nobody ever gets another's."""
    with tempfile.TemporaryDirectory() as folder:
        hospital = Hospital(Path(folder))
        owners: dict[bytes, int] = {}
        numbered: dict[int, bytes] = {}
        runs: list[list[tuple[int, bool, BundleFile]]] = [[]]
        for note, (who, has_number, shared, apart) in enumerate(visits):
            identifiers = [SHARED[index] for index in sorted(shared)] + [
                number(f"A-{1001 + who}")
            ] * has_number
            if apart:
                runs.append([])
            runs[-1].append((who, has_number, chart(TOWN[who], *identifiers, note=note)))
        for run in runs:
            taken = hospital.take(*(file for _, _, file in run))
            for (who, has_number, _), (identity, _) in zip(run, taken, strict=True):
                assert owners.setdefault(identity, who) == who
                if has_number:
                    assert numbered.setdefault(who, identity) == identity


@pytest.mark.parametrize("first_person", [ADA, BOB], ids=["the same person", "another person"])
def test_a_file_is_checked_again_if_another_process_registers_its_account_first(tmp_path, first_person):
    account, journal = b"a" * 16, journal_at(tmp_path / "intake.sqlite")
    wallets, file = SimpleNamespace(find_account=lambda key: account), chart(ADA, number("A-1"))
    slow, fast = (PatientMatcher(wallets, journal, (), OperatorChoice(account)) for _ in range(2))
    slow.owner(file)
    fast.record_account(chart(first_person), account)
    with nullcontext() if first_person is ADA else pytest.raises(Refused, match=r"bundle\.another_patient"):
        slow.record_account(file, account)
    assert bool(journal.find_person(account).numbers) == (first_person is ADA)


def test_an_adopted_file_keeps_the_operators_confirmation_when_it_is_checked_again(tmp_path):
    account, journal = b"a" * 16, journal_at(tmp_path / "intake.sqlite")
    wallets, file = SimpleNamespace(find_account=lambda key: account), chart(ADA, number("A-1"))
    planner = PatientMatcher(wallets, journal, (), OperatorChoice(account, reason="She showed her passport."))
    recorder = PatientMatcher(wallets, journal)
    recorder.adopt(file, planner.owner(file))
    PatientMatcher(wallets, journal, (), OperatorChoice(account)).record_account(chart(BOB), account)
    assert recorder.recheck(file).confirmation.reason == "She showed her passport."
    recorder.record_account(file, account)
    assert journal.find_person(account).numbers


def test_only_a_recheck_looks_up_an_unregistered_account_again(tmp_path):
    account, journal = b"a" * 16, journal_at(tmp_path / "intake.sqlite")
    wallets, file = SimpleNamespace(find_account=lambda key: account), chart(ADA, number("A-1"))
    matcher = PatientMatcher(wallets, journal, (), OperatorChoice(account))
    with mock.patch.object(journal, "find_person", wraps=journal.find_person) as find_person:
        assert matcher.owner(file) is matcher.owner(file)
        assert find_person.call_count == 1
        matcher.recheck(file)
        assert find_person.call_count == 2
        matcher.record_account(file, account)
        find_person.reset_mock()
        matcher.recheck(file)
        find_person.assert_not_called()
