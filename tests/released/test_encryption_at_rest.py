"""Elliptic-curve keys open a released node's stores, and nothing once this release has run on them."""

import asyncio
import hmac
import tarfile
from contextlib import ExitStack, closing
from pathlib import Path

import pytest
import sqlalchemy as sa

from consilium.client.crypto import boxes
from consilium.client.wallet.generations import Generations, database_secret
from consilium.config.institution_wallet import open_wallet
from consilium.config.layout import node_config
from consilium.database import StoreSchema, layout, open_database, opening, patient_column
from consilium.database.keys import DATABASE_KEY
from consilium.database.lazy import LazyDatabase
from consilium.node.app import storage_encryption
from consilium.node.app.startup import open_parts
from consilium.node.stores.backup import check_stores
from consilium.node.stores.disk import open_stores
from consilium.runtime.jobs import JobRunner
from consilium.runtime.retry import Retry
from tests.support.quantum_storage import StorageAdversary
from tests.support.stored_remnants import storage_secrets

pytestmark = pytest.mark.integration

SCHEMA = StoreSchema("ward")
NOTES = SCHEMA.table(
    "notes", patient_column(), sa.Column("note", sa.LargeBinary, primary_key=True), journaled=False
)


@pytest.fixture
def folder(tmp_path):
    with tarfile.open(Path(__file__).with_name("store.tar.xz")) as archive:
        archive.extractall(tmp_path, filter="tar")
    return tmp_path / "network/node-0"


def bytes_below(folder):
    return b"".join(path.read_bytes() for path in folder.rglob("*") if path.is_file())


async def migrate(config, rotated_wallet=None):
    """Run the node's migration, and again after a key rotation if one is given."""
    with ExitStack() as stack:
        parts = open_parts(config, open_stores, stack)
        database = stack.enter_context(closing(LazyDatabase(config, parts.wallet)))
        job = storage_encryption.StorageEncryption(
            config, parts.wallet, parts.encrypted_stores, parts.custody.vault, database
        )
        stack.callback(asyncio.create_task(JobRunner([job.job()]).run()).cancel)

        async def is_finished():
            return not job.status()["migrating"]

        assert await Retry(first_s=0.01, within_s=60).poll(is_finished), job.status()
        if rotated_wallet is not None:
            parts.wallet.adopt_keys(rotated_wallet)
            assert await Retry(first_s=0.01, within_s=60).poll(is_finished), job.status()


async def test_the_migration_hides_records_and_shares_and_a_rotation_hides_them_from_the_old_wallet(
    folder, monkeypatch
):
    monkeypatch.setattr(storage_encryption, "POLL_S", 0.01)
    config = node_config(folder)
    adversary, contents = StorageAdversary([wallet := open_wallet(config)]), check_stores(config)
    records, shares, envelopes = (
        adversary.records(folder),
        adversary.shares(folder),
        adversary.envelopes(folder),
    )
    assert records
    assert shares
    (config.data_dir / f"emergency/summaries/{'0' * 32}.summary").write_bytes(max(envelopes.values()))

    await migrate(config)
    stolen_bytes = bytes_below(folder)
    assert not any(envelope[-32:] in stolen_bytes for envelope in envelopes.values())
    assert adversary.records(folder) + adversary.shares(folder) == []
    assert check_stores(config) == contents
    adversary.secrets |= storage_secrets([wallet])
    assert (adversary.records(folder), adversary.shares(folder)) == (records, shares)

    await migrate(config, rotated_wallet := wallet.with_generations(Generations((b"r" * 32,))))
    assert adversary.records(folder) + adversary.shares(folder) == []
    adversary.secrets |= storage_secrets([rotated_wallet])
    assert (adversary.records(folder), adversary.shares(folder)) == (records, shares)


def write_notes(database, text):
    database.prepare(SCHEMA)
    patient = database.patient_ref(b"a" * 16)
    with database.write() as transaction:
        notes = [transaction.encrypt(owner, text) for owner in (patient, None)]
        transaction.insert(NOTES, [{"patient": patient, "note": note} for note in notes])
    return notes


def test_an_old_copy_of_the_database_opens_no_new_value_and_a_new_copy_opens_nothing(folder):
    wallet = open_wallet(config := node_config(folder))
    # Without a wallet, the key store uses the formats of release 0.4.0.
    with opening._open(
        *opening.backends_of(config, ""), folder, wallet.encryption_secret, None, None
    ) as database:
        old_notes = write_notes(database, b"old canary")
        with database.keys.backend.connection() as connection:
            old_wrapping = connection.execute(DATABASE_KEY.select()).one().wrapped
    early_thief = StorageAdversary([wallet])
    assert early_thief.database_values(folder) == [b"old canary"] * 2

    with open_database(config, wallet) as database:
        notes = old_notes + write_notes(database, b"new canary")
        with database.read() as transaction:
            assert list(map(transaction.decrypt, notes)) == [b"old canary"] * 2 + [b"new canary"] * 2
        assert old_wrapping[:32] not in bytes_below(folder / layout.FOLDER)
    assert early_thief.database_values(folder) == [b"old canary"] * 2
    assert StorageAdversary([wallet]).database_values(folder) == []


def test_a_value_that_an_earlier_release_wrote_after_a_rotation_still_opens(folder):
    config, seed = node_config(folder), b"r" * 32
    with open_database(config, open_wallet(config).with_generations(Generations((seed,)))) as database:
        key = database.keys.institution_key
        body = boxes.lock(hmac.digest(database_secret(seed), key.secret, "sha256"), b"value")
        assert key.decrypt(b"\x02" + key.id + b"\x01" + body) == b"value"
