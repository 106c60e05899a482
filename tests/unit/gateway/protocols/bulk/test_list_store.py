"""An erasure removes a patient from every list, however the list names them."""

from consilium.database.registry import built_in_schemas
from consilium.gateway.protocols.bulk.wards.list_store import PatientListStore
from consilium.ingest.matching.journal import IntakeJournal, KnownPerson
from consilium.ingest.validation.patient_identifiers import says_who

ADA, BEN = b"A" * 16, b"B" * 16
NUMBER = {"system": "https://north.example/mrn", "value": "12"}


def test_an_erasure_removes_members_named_by_id_and_by_record_number(database):
    journal = IntakeJournal(database)
    lists = PatientListStore(database, journal, [NUMBER["system"]])
    items = [{"identifier": NUMBER}, *({"reference": f"Patient/{one.hex()}"} for one in (ADA, BEN))]
    entries = [{"item": one} for one in items]
    lists.save("List", "before-enrolment", {"entry": entries})
    key, *_ = says_who({"identifier": [NUMBER]}, systems=[NUMBER["system"]]).keys
    journal.note_known(KnownPerson(ADA, key, (), None))
    lists.save("List", "after-enrolment", {"entry": entries})
    lists.save("List", "alone", {"id": "alone", "entry": entries[:1]})

    database.erase(ADA, built_in_schemas())
    for identifier in ("before-enrolment", "after-enrolment"):
        assert lists.read("List", identifier) == {"entry": entries[2:]}
    assert lists.read("List", "alone") == {"id": "alone"}


def test_a_list_that_is_sent_again_keeps_the_others_and_a_patient_who_has_returned(database):
    journal = IntakeJournal(database)
    lists = PatientListStore(database, journal, [NUMBER["system"]])
    items = [{"identifier": NUMBER}, *({"reference": f"Patient/{account.hex()}"} for account in (ADA, BEN))]
    entries = [{"item": item} for item in items]
    key, *_ = says_who({"identifier": [NUMBER]}, systems=[NUMBER["system"]]).keys
    journal.note_known(KnownPerson(ADA, key, (), None))
    database.erase(ADA, built_in_schemas())

    assert lists.save("List", "ward", {"entry": entries}) == (True, {"entry": entries[2:]})
    assert lists.read("List", "ward") == {"entry": entries[2:]}
    assert database.keys.of_patient(database.patient_ref(ADA)) is None

    journal.note_known(KnownPerson(b"Ada's second id.", key, (), None))
    assert lists.save("List", "ward", {"entry": entries}) == (False, {"entry": [entries[0], entries[2]]})


def test_a_member_listed_by_record_number_counts_once_she_has_an_account(database):
    journal, ward = IntakeJournal(database), ("List", "ward")
    lists = PatientListStore(database, journal, [NUMBER["system"]])
    lists.save(*ward, {"entry": [{"item": {"identifier": NUMBER}}]})
    assert lists.lists_with([ward], {ADA}, 0) == set()
    key, *_ = says_who({"identifier": [NUMBER]}, systems=[NUMBER["system"]]).keys
    journal.note_known(KnownPerson(ADA, key, (), None))
    assert lists.lists_with([ward], {ADA}, 0) == {ward}
    assert lists.lists_with([ward], {BEN}, 0) == set()
