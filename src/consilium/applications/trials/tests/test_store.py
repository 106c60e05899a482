"""A site's log on both engines: durability, locking, encryption, erasure and the import of an earlier file."""

import pytest
import sqlalchemy as sa
from msgspec.structs import replace

from consilium.appkit import plugins
from consilium.applications.trials.database import store
from consilium.applications.trials.database.schema import ENTRIES, SCHEMA
from consilium.applications.trials.database.store import Person, SiteLog
from consilium.applications.trials.privacy import PRIVACY
from consilium.applications.trials.tests.store_fixtures import (
    ADA,
    ASKED,
    BATCH,
    BEA,
    PERSON,
    WHO,
    entry,
    write_earlier_file,
)
from consilium.database import versions
from consilium.database.schema import STORES
from consilium.ledger.api import Refused
from consilium.testkit.memory.network import code_of
from tests.support.databases import leaked, store_location


@pytest.fixture
def log(database):
    return store_location(database, "trials/south.book")


@pytest.mark.parametrize("source", ["commands", "first use", "migration"])
async def test_a_site_log_can_be_reopened_and_stores_no_plaintext(database, log, source):
    if source != "commands":
        write_earlier_file(log.path)
    if source == "migration":
        database.prepare(SCHEMA)
    async with SiteLog(log) as book:
        if source == "commands":
            await book.save_person(PERSON)
            await book.add(entry(1))
            await book.save_batch(BATCH)
            await book.save_invitation(ASKED)
        await book.add(entry(2, 1, "misread"))
    async with SiteLog(log) as book, SiteLog(store_location(database, "south.book")) as other:
        assert book.entries == [entry(1), entry(2, 1, "misread")]
        assert (book.person(" lovelace "), book.batches, book.invitations) == (PERSON, {1: BATCH}, [ASKED])
        assert other.entries == []
    assert not log.path.parent.exists()
    assert leaked(database, SCHEMA, WHO, ADA, b"Lovelace", b"back pain", b"misread", b"Dr Lee") == []


async def test_an_erasure_leaves_the_audit_trail_complete(database, log):
    write_earlier_file(log.path)
    assert (database.erase(ADA, [SCHEMA]), database.erase(WHO, [SCHEMA])) == (1, 1)
    async with SiteLog(log) as book:
        assert (book.people, book.entries, book.invitations) == (
            {},
            [entry(1)],
            [replace(ASKED, people=[BEA])],
        )


async def test_a_linked_participant_is_exported_and_is_erased_unless_a_rule_retains_them(database, log):
    linked = replace(PERSON, patient=ADA)
    async with SiteLog(log) as book:
        for person in (replace(PERSON, patient=BEA), linked):
            await book.save_person(person)
        await book.add(entry(1))
        await book.save_invitation(ASKED)

    def exported(patient):
        with database.read() as transaction:
            return [one for one in PRIVACY.export(transaction, patient) if one[0] != "invitations"]

    assert (exported(ADA), exported(BEA)) == ([("participations", linked), ("entries", entry(1))], [])
    database.erase(ADA, plugins.schemas(), retained=[SCHEMA])
    assert database.keys.of_patient(database.patient_ref(ADA)) is None
    async with SiteLog(log) as book:
        assert (book.people, book.invitations) == ({WHO: linked}, [replace(ASKED, people=[BEA])])
    database.erase(ADA, plugins.schemas())
    assert database.keys.of_patient(database.patient_ref(WHO)) is None
    async with SiteLog(log) as book:
        assert (book.people, book.entries) == ({}, [entry(1)])


async def test_a_site_log_cannot_be_opened_twice_at_once(monkeypatch, log):
    monkeypatch.setattr(store, "LOCK_TIMEOUT_S", 0.01)
    async with SiteLog(log):
        assert await code_of(SiteLog(log).__aenter__()) == "trials.bad_book"


async def test_a_file_that_cannot_be_imported_is_named_and_unchanged(tmp_path):
    path = tmp_path / "south.book"
    write_earlier_file(path)
    valid = path.read_bytes()
    async with SiteLog(path):
        assert not path.exists()
    for content, reason in ((valid, "already has a log"), (b"Dear colleague", "not a site's log")):
        path.write_bytes(content)
        with pytest.raises(Refused, match=reason):
            await SiteLog(path).__aenter__()
        assert path.read_bytes() == content
    for content in ('{}\n{"entry":7}\n', '{}\n{"resourceType":"Patient"}\n'):
        (tmp_path / "north.book").write_text(content)
        with pytest.raises(Refused, match=r"database.not_migrated.*north.book: line 2"):
            await SiteLog(tmp_path / "north.book").__aenter__()
    assert await code_of(SiteLog(tmp_path / "no" / "folder").__aenter__()) == "trials.bad_book"


async def test_an_entry_that_breaks_the_audit_trail_is_rejected(log) -> None:
    async with SiteLog(log) as book:
        await book.add(entry(1))
        for wrong, code in (
            (entry(1), "trials.broken_trail"),
            (entry(3), "trials.broken_trail"),
            (entry(2, 7, "why"), "trials.broken_trail"),
            (entry(2, 1, " "), "trials.no_reason"),
        ):
            assert await code_of(book.add(wrong)) == code
        assert len(book.entries) == 1


async def test_text_that_could_not_be_decoded_later_is_not_written(log) -> None:
    async with SiteLog(log) as book:
        for name in ("", " ", "P" * 201):
            assert await code_of(book.save_person(Person(participant=WHO, name=name))) == "trials.bad_text"
        for wrong in (
            {"value": "x" * 2_001},
            {"value": "6\x1b"},
            {"by": "M\udcfcller"},
            {"by": ""},
            {"what": " "},
        ):
            assert await code_of(book.add(replace(entry(1), **wrong))) == "trials.bad_text"
        await book.save_person(Person(participant=WHO, name=" P01 "))
        await book.add(replace(entry(1), value="ü\n" * 1_000))
    async with SiteLog(log) as book:
        assert (len(book.entries), book.person("p01")) == (1, book.people[WHO])


async def test_a_snapshot_of_the_invitations_counts_the_entries_without_loading_them(database):
    async with SiteLog.of_trial(database, b"t" * 16) as log:
        await log.save_person(PERSON)
        await log.save_invitation(ASKED)
        for number in (1, 2):
            await log.add(entry(number))
    snapshot = await SiteLog.snapshot(database, b"t" * 16, "invitations")
    assert (snapshot.invitations, snapshot.entry_count, log.entry_count) == ([ASKED], 2, 2)
    assert not snapshot.entries
    assert not snapshot.people


@pytest.mark.parametrize("is_migrated", [False, True])
async def test_a_snapshot_of_one_participant_has_only_their_name_and_entries(database, is_migrated):
    trial_id, other_id, renamed = b"t" * 16, b"o" * 16, replace(PERSON, name="King")
    async with SiteLog.of_trial(database, trial_id) as log:
        for person in (PERSON, renamed, Person(participant=other_id, name="Somerville")):
            await log.save_person(person)
        for new_entry in (entry(1), entry(2, 1, "misread"), replace(entry(3), participant=other_id)):
            await log.add(new_entry)
        for invitation in (replace(ASKED, call=b"earlier"), ASKED):
            await log.save_invitation(invitation)
    async with SiteLog.of_trial(database, b"u" * 16) as other_log:
        await other_log.save_person(PERSON)
        await other_log.add(entry(1))
    if is_migrated:
        with database.write() as transaction:
            for index in ENTRIES.indexes:
                index.drop(transaction.connection)
            transaction.connection.execute(sa.text(f"ALTER TABLE {ENTRIES.name} DROP COLUMN participant"))
            transaction.execute(STORES.update().where(STORES.c.name == "trials").values(version=1))
        versions.upgrade(database, SCHEMA)
    snapshot = await SiteLog.snapshot(database, trial_id, WHO)
    assert (snapshot.people, snapshot.entries) == ({WHO: renamed}, [entry(1), entry(2, 1, "misread")])
    assert (snapshot.entry_count, snapshot.invitations) == (3, [replace(ASKED, people=[])])
    database.erase(WHO, [SCHEMA])
    assert not (await SiteLog.snapshot(database, trial_id, WHO)).people
