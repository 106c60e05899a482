"""A new resource costs the same in a large chart as in a small one, and the shortcut changes no outcome."""

from __future__ import annotations

import hmac
from collections import Counter
from unittest.mock import Mock

import pytest

from consilium.client.wallet import Wallet
from consilium.database import DatabaseTransaction, keys, open_database
from consilium.database.schema import STORES
from consilium.ingest.matching import journal as journal_module
from consilium.ingest.matching.fingerprints import RecordFingerprint
from consilium.ingest.matching.journal import IntakeJournal
from consilium.ingest.matching.tables import MARKS, SUMMARIES
from consilium.ingest.queue.api import Change
from consilium.ingest.queue.pipeline import COLLECT_STEPS_MAX
from consilium.ledger import codec
from tests.support.databases import institution_config
from tests.unit.ingest.queue.pipeline_fixtures import (
    ADA,
    database_setting as database_setting,
    opened as opened,
    pulse,
)

ACCOUNT = b"a" * 16


def observation(number: int, beats: int = 60) -> Change:
    return Change(f"Observation/{number}", pulse(beats, str(number)))


def fingerprint(number: int, **fields) -> RecordFingerprint:
    record_id, name, content = (bytes([prefix, number]) * 8 for prefix in b"rnc")
    return RecordFingerprint(record_id, name, content, b"", 0, b"", "Observation")._replace(**fields)


@pytest.fixture
def decrypted(monkeypatch) -> Counter[str]:
    """Count the fingerprints that are decrypted."""
    counts, unpack = Counter[str](), DatabaseTransaction.unpack

    def counting_unpack(transaction, ciphertext, kind):
        value = unpack(transaction, ciphertext, kind)
        counts["fingerprints"] += len(value) if kind == list[RecordFingerprint] else 0
        return value

    monkeypatch.setattr(DatabaseTransaction, "unpack", counting_unpack)
    return counts


@pytest.fixture
def journal(tmp_path):
    with open_database(institution_config(tmp_path), Wallet.create("")) as database:
        yield IntakeJournal(database)


async def test_a_new_resource_decrypts_no_fingerprint_even_after_a_restart(opened, decrypted):
    async with opened() as hospital:
        first_batch = await hospital.bring(ADA, observation(1), observation(2))
        await hospital.bring(observation(3))
    async with opened() as hospital:
        decrypted.clear()
        await hospital.bring(observation(4))
        assert decrypted["fingerprints"] == 0

        # A known name or content still leads to a comparison with the whole chart.
        copy = Change("https://other.example/fhir/Observation/2", observation(2).resource)
        duplicate = await hospital.bring(copy)
        assert (await hospital.road.find(duplicate.records[0])).record == first_batch.records[2]
        update = await hospital.bring(observation(1, beats=70))
        later_ids = {line.record: line.later for line in await hospital.lines(update.records[0])}
        assert later_ids[first_batch.records[1]] == update.records[0]


def test_a_summary_finds_names_contents_and_urns(journal):
    journal.note_recorded(ACCOUNT, b"", [fingerprint(1, reference="urn:uuid:1")], {})
    for fields in (
        {"name": fingerprint(1).name},
        {"content": fingerprint(1).content},
        {"reference": "urn:uuid:1"},
    ):
        assert journal.may_have(ACCOUNT, [fingerprint(2), fingerprint(3, **fields)])
    assert not journal.may_have(ACCOUNT, [fingerprint(2, reference="urn:uuid:2")])
    assert not journal.may_have(b"b" * 16, [fingerprint(1)])


def test_a_summary_notices_a_changed_birth_date_and_forgotten_records(journal):
    journal.note_recorded(ACCOUNT, b"", [fingerprint(1, kind="Patient", birth_date="2012")], {}, "7.0")
    assert journal.summary(ACCOUNT) == (1, ("2012",), "7.0", (fingerprint(1).record,), True)
    journal.note_recorded(ACCOUNT, b"", [fingerprint(2, kind="Patient")], {})
    assert journal.summary(ACCOUNT) == (
        2,
        ("2012", ""),
        "",
        (fingerprint(1).record, fingerprint(2).record),
        True,
    )
    journal.forget(ACCOUNT, [fingerprint(2).record])
    assert journal.summary(ACCOUNT) is None


def test_a_summary_of_an_earlier_release_gains_its_patient_records(journal):
    journal.note_recorded(ACCOUNT, b"", [fingerprint(1, kind="Patient")], {})
    with journal.database.write() as transaction:
        old_summary = transaction.pack(journal.database.patient_ref(ACCOUNT), (1, ("",), ""))
        transaction.execute(SUMMARIES.update().values(summary=old_summary))
    assert journal.patient_records(ACCOUNT) == {fingerprint(1).record}
    journal.note_recorded(ACCOUNT, b"", [fingerprint(2)], {})
    assert journal.summary(ACCOUNT).patient_records == (fingerprint(1).record,)


def test_version_4_of_the_store_migrates_and_still_finds_a_patient_record(tmp_path):
    config, wallet = institution_config(tmp_path), Wallet.create("")
    with open_database(config, wallet) as database:
        IntakeJournal(database).note_recorded(ACCOUNT, b"", [fingerprint(1, kind="Patient")], {})
        with database.write() as transaction:
            old_summary = transaction.pack(database.patient_ref(ACCOUNT), (1, ("",), "7.0"))
            transaction.execute(SUMMARIES.update().values(summary=old_summary))
            transaction.execute(STORES.update().where(STORES.c.name == "intake").values(version=4))
    with open_database(config, wallet) as database:
        journal = IntakeJournal(database)
        assert journal.summary(ACCOUNT) == (1, ("",), "7.0", None, False)
        assert journal.patient_records(ACCOUNT) == {fingerprint(1).record}
        with database.read() as transaction:
            assert transaction.execute(STORES.select().where(STORES.c.name == "intake")).one().version == 10


def test_the_first_import_after_the_migration_summarises_the_whole_chart(tmp_path):
    config, wallet = institution_config(tmp_path), Wallet.create("")
    with open_database(config, wallet) as database:
        IntakeJournal(database).note_recorded(
            ACCOUNT, b"", [fingerprint(1, kind="Patient", birth_date="2012")], {}
        )
        with database.write() as transaction:
            for table in (MARKS, SUMMARIES):
                table.drop(transaction.connection)
            transaction.connection.exec_driver_sql("DROP INDEX ix_intake_imports_state")
            transaction.connection.exec_driver_sql(
                "CREATE INDEX ix_intake_imports_patient ON intake_imports (patient)"
            )
            transaction.execute(STORES.update().where(STORES.c.name == "intake").values(version=3))
    with open_database(config, wallet) as database:
        journal = IntakeJournal(database)
        assert journal.summary(ACCOUNT) is None
        journal.note_recorded(ACCOUNT, b"", [fingerprint(2)], {})
        assert journal.summary(ACCOUNT) == (2, ("2012",), "", (fingerprint(1).record,), True)
        assert journal.may_have(ACCOUNT, [fingerprint(1)])
        with database.read() as transaction:
            query = journal_module._UNSETTLED.compile(dialect=transaction.connection.dialect)
            plan = transaction.connection.exec_driver_sql(f"EXPLAIN QUERY PLAN {query}", (b"",)).all()
        assert "(patient=? AND is_done=?)" in plan[0][-1]


@pytest.mark.parametrize(
    ("counts", "steps"), [([0, 50, 100, 101], 3), (range(0, 1_000, 50), COLLECT_STEPS_MAX)]
)
async def test_the_recorder_collects_writes_only_while_they_keep_arriving(opened, monkeypatch, counts, steps):
    monkeypatch.setattr("consilium.ingest.queue.pipeline.COLLECT_STEP_S", 0)
    async with opened(records=False) as hospital:
        count_parts = Mock(side_effect=counts)
        monkeypatch.setattr(hospital.road._inbox, "count_accepted_parts", count_parts)
        await hospital.road._collect()
    assert count_parts.call_count == 1 + steps


def test_a_lookup_hash_is_hmac_sha_256(journal, monkeypatch):
    monkeypatch.setattr(
        keys,
        "_derive",
        lambda secret, purpose, derive=keys._derive: (
            b"k" * 32 if purpose == "lookup" else derive(secret, purpose)
        ),
    )
    database = journal.database
    store = keys.KeyStore(database.keys.backend, keys.owner_secret_of(database.wallet), database.wallet)
    assert (
        store.lookup("purpose", b"a", 1)
        == hmac.digest(b"k" * 32, codec.encode(("purpose", b"a", 1)), "sha256")[:16]
    )
