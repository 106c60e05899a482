"""A backup restores the whole institution, writes only what changed, forgets erased patients and reports damage."""

import datetime
import io
import os
import shutil
import sqlite3
from contextlib import closing
from functools import partial

import pytest
import sqlalchemy as sa
from typer.testing import CliRunner

from consilium.cli.gateway.database import require_in_backup
from consilium.cli.main import app
from consilium.client.crypto.envelope import envelope_digest, envelope_hasher
from consilium.config import unconfirmed_periods
from consilium.config.backup_status import read_status
from consilium.config.editor import change_config
from consilium.config.layout import CONFIG_FILE
from consilium.database import suspensions
from consilium.database.keys import PATIENT_KEYS
from consilium.database.wallet_folder import wallet_name
from consilium.ledger.errors import Refused
from consilium.node.backup import create, journal, key_store, keys, packs
from consilium.node.backup.repository import Pack, Section, open_repository
from consilium.node.backup.verify import backup_state
from consilium.node.stores import backup as backup_file
from consilium.storage.shares import ShareVault
from consilium.storage.vault.disk import Vault
from tests.support.unreadable_files import failing_stat

pytestmark = pytest.mark.integration

ADA, BEA, CY = b"a" * 16, b"b" * 16, b"c" * 16
LARGE = bytes(range(256)) * 9_000


def vault_of(institution):
    return Vault(institution.stores.vault, envelope_digest, hasher=envelope_hasher)


def put(institution, envelope):
    with vault_of(institution).receive(envelope_digest(envelope)) as incoming:
        incoming.write(envelope)
        incoming.finish()


def code_of(act):
    with pytest.raises(Refused) as refused:
        act()
    return refused.value.code


def objects(institution, folder=""):
    return sorted(path for path in (institution.target / folder).rglob("*") if path.is_file())


def flip(path):
    raw = bytearray(path.read_bytes())
    raw[-5] ^= 1
    path.write_bytes(raw)


def pack_of(institution, section):
    with open_repository(institution.config) as repository:
        uses = repository.manifest(repository.backups()[-1]).packs
    return institution.target / next(use.name for use in uses if use.section == section)


def suspended(institution):
    with institution.database.read() as transaction:
        return suspensions.suspended(transaction)


def test_everything_but_the_vote_log_and_tokens_is_restored(institution):
    folder, data = institution.folder, institution.config.data_dir
    institution.admit(ADA, "a canary")
    institution.insert("clients", name="ehr", edition=1, since=datetime.date(2026, 1, 2))
    institution.insert("tokens", token="short-lived")
    put(institution, LARGE)
    vault_of(institution).put_many([(envelope_digest(b"small canary"), b"small canary")])
    ShareVault(institution.stores.shares).put_share(b"k" * 16, 0, b"share canary")
    institution.stores.promises.save(b"a vote")
    (data / "emergency" / "log").mkdir(parents=True)
    kept = {
        folder / "staff.txt": b"staff canary",
        folder / "empty": b"",
        data / "emergency/log/1.opening": LARGE,
    }
    for path, content in kept.items():
        path.write_bytes(content)
    kept |= {
        path: path.read_bytes() for path in (folder / "node.key", folder / "rpc.token", folder / "backup.key")
    }
    for name in ("plugin", "data.lost"):
        (folder / name).mkdir()
        (folder / name / "000003.log").write_bytes(b"rows")
    kept[folder / "plugin" / "000003.log"] = b"rows"
    shutil.copy(institution.recovery_key, folder / "forgotten")
    (folder / "node.log").write_text("a log")
    tables = {name: institution.rows(name) for name in ("notes", "wallets", "clients")}
    chain = list(institution.stores.chain.iterate(b""))
    with closing(sqlite3.connect(folder / "plugin.sqlite", isolation_level=None)) as plugin:
        plugin.executescript("PRAGMA journal_mode = WAL; CREATE TABLE t (n); INSERT INTO t VALUES (95)")
        institution.back_up()
    stored = b"".join(path.read_bytes() for path in objects(institution))
    assert b"canary" not in stored
    assert kept[folder / "node.key"].strip() not in stored

    report = institution.lose_and_restore()

    assert (report["journal"]["complete"], report["missing_envelopes"], report["notes"]) == (True, [], [])
    assert {name: institution.rows(name) for name in tables} == tables
    assert institution.texts("notes") == ["a canary"]
    assert institution.rows("tokens") == []
    assert list(institution.stores.chain.iterate(b"")) == chain
    assert vault_of(institution).get(envelope_digest(LARGE)) == LARGE
    assert vault_of(institution).totals() == (2, len(LARGE) + 12)
    assert ShareVault(institution.stores.shares).share(b"k" * 16, 0) == b"share canary"
    assert not any(b"a vote" in path.read_bytes() for path in (data / "promise").iterdir())
    assert {path: path.read_bytes() for path in kept} == kept
    assert (folder / "node.key").stat().st_mode & 0o777 == 0o600
    assert not {"forgotten", "node.log", "data.lost"} & {*os.listdir(folder)}
    with closing(sqlite3.connect(folder / "plugin.sqlite")) as plugin:
        assert plugin.execute("SELECT n FROM t").fetchall() == [(95,)]
    assert institution.back_up()["backup"] == 2
    assert institution.verify()["problems"] == []


def test_a_backup_writes_only_changes_and_each_backup_restores_its_own_point_in_time(institution):
    for number in range(8):
        institution.admit(ADA, f"note {number}")
    put(institution, LARGE)
    institution.back_up()
    institution.back_up()  # This one adds the row that records the envelope's own key.
    unchanged = institution.back_up()
    assert unchanged["items_written"] == 0
    notes = institution.table("notes")
    institution.execute(notes.delete().where(notes.c.number == 1))
    institution.admit(ADA, "note 8")
    changed = institution.back_up()
    assert changed["items_written"] == 3  # The note, its counter and the count of written rows.
    assert changed["bytes_written"] < 20_000
    institution.lose_and_restore()
    assert institution.texts("notes") == [f"note {number}" for number in range(1, 9)]
    institution.lose_and_restore(unchanged["backup"])
    assert institution.texts("notes") == [f"note {number}" for number in range(8)]


def test_an_interrupted_backup_resumes(institution, monkeypatch):
    monkeypatch.setattr(packs, "PACK_ITEMS_MAX", 4)
    institution.admit(ADA, "note")

    def interrupt(done):
        if done > 12:
            raise KeyboardInterrupt

    with pytest.raises(KeyboardInterrupt):
        institution.back_up(interrupt)
    assert institution.verify()["problems"] == [f"{institution.target} has no backup yet"]
    resumed = institution.back_up()
    assert resumed["items_written"] <= resumed["items"] - 12
    institution.lose_and_restore()
    assert institution.texts("notes") == ["note"]


def test_an_erased_patient_cannot_be_recovered_from_an_older_backup(institution, monkeypatch):
    monkeypatch.setattr(key_store, "KEYS_PER_PART", 2)
    database = institution.database
    institution.admit(ADA, "Ada")
    institution.admit(BEA, "Bea")
    put(institution, b"private canary")
    first = institution.back_up()["backup"]
    institution.admit(CY, "Cy")
    institution.ship()
    with database.keys.backend.connection() as connection:
        wrapped = {row.patient: row.wrapped for row in connection.execute(PATIENT_KEYS.select())}
    traces = [
        trace
        for one in (ADA, CY)
        for trace in (database.patient_ref(one), wrapped[database.patient_ref(one)])
    ]
    recovery = keys.load_recovery_key(institution.recovery_key)

    def readable_with_the_recovery_key():
        with open_repository(institution.config, recovery) as repository:
            names = [
                name for folder in ("packs", "keys", "journal") for name in repository.target.names(folder)
            ]
            return b"".join(recovery.decrypt(repository.read(name, Pack).sealed) for name in names)

    assert all(trace in readable_with_the_recovery_key() for trace in traces)
    for patient in (ADA, CY):
        database.erase(patient, institution.schemas)
    vault_of(institution).erase([envelope_digest(b"private canary")])
    institution.ship()
    assert backup_state(institution.config, database)["erasures_waiting"] == 2
    institution.back_up()
    assert backup_state(institution.config, database)["erasures_waiting"] == 0
    assert not any(trace in readable_with_the_recovery_key() for trace in [*traces, b"private canary"])
    report = institution.lose_and_restore(first)
    assert report["erased"] == {"files": 0, "envelopes": 1, "key_shares": 0, "rows": 2}
    assert institution.texts("notes") == institution.texts("wallets") == ["Bea"]
    assert vault_of(institution).totals() == (0, 0)


def test_a_key_store_that_lost_keys_does_not_replace_its_backup(institution):
    institution.admit(ADA, "Ada")
    institution.back_up()
    with institution.database.keys.backend.transaction(write=True) as connection:
        connection.execute(PATIENT_KEYS.delete())
    assert code_of(institution.back_up) == "backup.keys_lost"
    institution.lose_and_restore()
    assert institution.texts("notes") == ["Ada"]


def test_a_damaged_key_store_is_reported_and_restored_from_its_spare(institution):
    institution.admit(ADA, "Ada")
    institution.back_up()
    first, spare = sorted(objects(institution, "keys"))[:2]
    assert spare.name == f"{first.name}-spare"
    flip(first)
    assert institution.verify()["problems"]
    institution.lose_and_restore()
    assert institution.texts("notes") == ["Ada"]


def test_a_restore_counts_the_changes_that_the_journal_does_not_have(institution):
    institution.admit(ADA, "Ada")
    institution.back_up()
    institution.admit(BEA, "Bea")
    institution.ship()
    assert institution.lose_and_restore()["lost_changes"] == {institution.table("notes").name: 1}


def test_the_journal_restores_later_changes(institution, monkeypatch):
    monkeypatch.setattr(journal, "SEGMENT_CHANGES_MAX", 3)
    clients = institution.table("clients")
    institution.insert("clients", name="stolen", edition=1, alias="lab")
    institution.insert("clients", name="renamed, 'once'", edition=-1)
    institution.back_up()
    institution.execute(clients.delete().where(clients.c.name == "stolen"))
    institution.ship()
    institution.insert("clients", name="neu ä", edition=2, alias="lab", since=datetime.date(2026, 3, 4))
    institution.execute(clients.update().where(clients.c.edition == -1).values(edition=7, is_active=False))
    institution.admit(ADA, "Ada")
    assert backup_state(institution.config, institution.database)["changes_waiting"] == 5
    institution.ship()
    assert backup_state(institution.config, institution.database)["changes_waiting"] == 0
    expected = institution.rows("clients")
    assert institution.lose_and_restore()["journal"]["complete"]
    assert institution.rows("clients") == expected
    assert (institution.texts("wallets"), institution.texts("notes"), suspended(institution)) == (
        ["Ada"],
        [],
        [],
    )
    with institution.database.write() as transaction:
        assert transaction.next_number("notes") == 2


@pytest.mark.extended
@pytest.mark.parametrize("fault", ["first", "last", "head", "keys", "damaged", "unrecorded", "operator"])
def test_a_restore_with_an_incomplete_journal_suspends_clients(institution, fault):
    institution.back_up()
    institution.admit(ADA, "Ada")
    institution.ship()
    if fault == "unrecorded":
        with institution.database.write() as transaction:
            journal.journal.drop_triggers(transaction, [institution.table("clients")])
    institution.insert("clients", name="ehr", edition=1)
    institution.ship()
    segments = objects(institution, "journal")
    lost = {
        "first": segments[0],
        "last": segments[-1],
        "head": institution.target / "journal-head",
        "keys": objects(institution, "keys")[-1],
    }
    if fault in lost:
        lost[fault].unlink()
    if fault == "damaged":
        flip(segments[0])
    verified = institution.verify()
    assert bool(verified["problems"] or verified["journal_gaps"]) == (fault != "operator")
    report = institution.lose_and_restore(distrusts_journal=fault == "operator")
    assert (report["journal"]["complete"], report["notes"]) == (False, ["Clients are suspended."])
    assert suspended(institution) == ["clients"]


def test_a_restore_that_skips_the_journal_keeps_rows_deleted_after_the_backup(institution):
    institution.insert("clients", name="ehr", edition=1)
    institution.back_up()
    institution.execute(institution.table("clients").delete())
    institution.ship()
    report = institution.lose_and_restore(skips_journal=True)
    assert (report["journal"]["complete"], len(institution.rows("clients"))) == (False, 1)


async def test_wait_until_shipped_reports_whether_changes_reached_the_backup_target(institution):
    wait = journal.journal.wait_until_shipped
    institution.insert("clients", name="before backups", edition=1)
    assert await wait(institution.database, 0)
    institution.back_up()
    institution.insert("clients", name="ehr", edition=1)
    assert not await wait(institution.database, 0)
    institution.ship()
    assert await wait(institution.database, 0)
    journal.stop_recording(institution.database, institution.schemas)
    institution.insert("clients", name="after backups", edition=1)
    assert await wait(institution.database, 0)


def test_a_change_made_during_a_journal_upload_is_included_in_the_next_upload(institution, monkeypatch):
    institution.back_up()
    institution.insert("clients", name="ehr", edition=1)
    write = journal.Shipper._write_segment

    def remove_meanwhile(*arguments, **options):
        institution.execute(institution.table("clients").delete())
        write(*arguments, **options)

    with monkeypatch.context() as patch:
        patch.setattr(journal.Shipper, "_write_segment", remove_meanwhile)
        institution.ship()
    institution.ship()
    institution.lose_and_restore()
    assert institution.rows("clients") == []


def test_verify_notices_every_damaged_or_missing_object(institution):
    institution.admit(ADA, "Ada")
    institution.back_up()
    institution.admit(BEA, "Bea")
    institution.ship()
    for path in objects(institution):
        original = path.read_bytes()
        for damage in (flip, os.unlink):
            damage(path)
            if path.name == "repository":
                assert code_of(institution.verify) == "backup.damaged"
            else:
                assert institution.verify()["problems"], path
            path.write_bytes(original)
    assert read_status(institution.config.data_dir).verified_ms == 0
    assert institution.verify(keys.load_recovery_key(institution.recovery_key))["problems"] == []
    assert read_status(institution.config.data_dir).verified_ms == institution.now_ms


@pytest.mark.parametrize("content", [b"damaged", None])
def test_a_damaged_target_identity_does_not_make_the_backups_unusable(institution, content):
    institution.admit(ADA, "Ada")
    institution.back_up()
    identity = institution.target / "repository"
    identity.unlink()
    if content:
        identity.write_bytes(content)

    def set_up(key):
        return create.set_up(institution.config, institution.database, str(institution.target), key)

    assert code_of(institution.verify) == "backup.damaged"
    assert code_of(lambda: set_up(institution.root / "another.key")) in (
        "backup.wrong_key",
        "backup.unreachable",
    )
    institution.lose_and_restore()
    assert institution.texts("notes") == ["Ada"]
    set_up(institution.recovery_key)
    assert institution.verify()["intact"] == [1]


def test_the_next_backup_replaces_a_damaged_pack(institution):
    institution.admit(ADA, "Ada")
    institution.back_up()
    flip(pack_of(institution, Section.DATABASE))
    assert institution.verify()["damaged"] == [1]
    institution.back_up()
    assert institution.verify()["intact"] == [2]
    assert code_of(lambda: create.delete_backup(institution.config, 2)) == "cli.bad_value"
    create.delete_backup(institution.config, 1)
    assert institution.verify()["problems"] == []


def test_a_failed_restore_leaves_nothing_and_can_skip_the_damage(institution):
    institution.admit(ADA, "Ada")
    institution.back_up()
    flip(pack_of(institution, Section.CHAIN))
    institution.destroy()
    settings = {"database.url": institution.new_url()}
    assert (
        code_of(lambda: institution.restorer().restore_all(institution.folder, settings)) == "backup.damaged"
    )
    assert not institution.folder.exists()
    report = institution.restorer(skips_damaged=True).restore_all(institution.folder, settings)
    assert [one.split(":")[0] for one in report["skipped"]] == ["chain"]
    institution.open()
    assert institution.texts("notes") == ["Ada"]


def test_a_restore_overwrites_nothing_and_needs_the_recovery_key(institution, tmp_path):
    institution.admit(ADA, "Ada")
    institution.back_up()
    config = institution.config
    institution.section = config.backup
    with open_repository(config) as repository:
        assert code_of(lambda: repository.keys.decrypt(repository.manifest(1).sealed)) == "backup.wrong_key"
    assert code_of(lambda: institution.restorer().restore_all(institution.folder, {})) == "store.exists"
    assert code_of(lambda: institution.restorer().restore_section(config, Section.SHARES)) == "store.locked"
    institution.stack.close()
    assert code_of(lambda: institution.restorer().restore_section(config, Section.SHARES)) == "store.exists"
    assert (
        code_of(lambda: institution.restorer().restore_section(config, Section.DATABASE))
        == "backup.not_empty"
    )
    assert code_of(lambda: institution.restorer(9)) == "backup.missing"
    institution.recovery_key = tmp_path / "other.key"
    keys.create_recovery_key(institution.recovery_key)
    assert code_of(institution.restorer) == "backup.wrong_key"
    institution.open()
    assert institution.texts("notes") == ["Ada"]


def test_restoring_one_store_leaves_the_other_stores_unchanged(institution):
    institution.admit(ADA, "Ada")
    ShareVault(institution.stores.shares).put_share(b"k" * 16, 0, b"share")
    institution.back_up()
    put(institution, b"newer than the backup")
    institution.section = institution.config.backup
    institution.stack.close()
    shutil.rmtree(institution.folder / "database", ignore_errors=True)
    shutil.rmtree(institution.config.data_dir / "shares")
    change_config(institution.folder / CONFIG_FILE, {"database.url": institution.new_url()})
    for section in (Section.DATABASE, Section.SHARES):
        institution.restorer().restore_section(institution.config, section)
    institution.open()
    assert institution.texts("notes") == ["Ada"]
    assert ShareVault(institution.stores.shares).share(b"k" * 16, 0) == b"share"
    assert vault_of(institution).has(envelope_digest(b"newer than the backup"))


def lose_data_and_database(institution):
    institution.section = institution.config.backup
    institution.stack.close()
    shutil.rmtree(institution.folder / "database", ignore_errors=True)
    shutil.rmtree(institution.config.data_dir)
    change_config(institution.folder / CONFIG_FILE, {"database.url": institution.new_url()})


def test_a_lost_database_and_a_lost_data_folder_are_restored_in_the_order_that_the_error_names(institution):
    institution.admit(ADA, "Ada")
    ShareVault(institution.stores.shares).put_share(b"k" * 16, 0, b"share")
    institution.back_up()
    lose_data_and_database(institution)
    config = institution.config
    for section in (Section.DATA, Section.SHARES):
        with pytest.raises(Refused, match=f"`--only database` first.*`--only {section.name.lower()}`"):
            institution.restorer().restore_section(config, section)
    for section in (Section.DATABASE, Section.DATA):
        institution.restorer().restore_section(config, section)
    assert unconfirmed_periods.is_comparison_due(config.data_dir)
    with pytest.raises(Refused, match=r"holds chain.*rename it first"):
        institution.restorer().restore_section(config, Section.DATA)
    institution.open()
    assert institution.texts("notes") == ["Ada"]
    assert ShareVault(institution.stores.shares).share(b"k" * 16, 0) == b"share"


def test_a_failed_restore_of_the_data_folder_keeps_the_markers_of_the_restored_database(
    institution, monkeypatch
):
    """Without the markers, the node would not apply the ledger's erasures to the restored rows."""
    institution.back_up()
    lose_data_and_database(institution)
    config = institution.config
    institution.restorer().restore_section(config, Section.DATABASE)
    marker_paths = sorted(config.data_dir.iterdir())

    def fail(*_):
        raise Refused("store.corrupt")

    monkeypatch.setattr(backup_file, "install_stores", fail)
    assert code_of(lambda: institution.restorer().restore_section(config, Section.DATA)) == "store.corrupt"
    assert sorted(config.data_dir.iterdir()) == marker_paths
    assert unconfirmed_periods.is_comparison_due(config.data_dir)


def test_a_backup_file_can_be_restored_after_the_database(institution):
    institution.back_up()
    institution.stack.close()
    content = b"".join(backup_file.backup_stopped(institution.config, institution.now_ms))
    lose_data_and_database(institution)
    institution.restorer().restore_section(institution.config, Section.DATABASE)
    backup_file.restore(institution.config, io.BytesIO(content))
    assert unconfirmed_periods.is_comparison_due(institution.config.data_dir)
    institution.open()


def test_a_restore_can_keep_a_surviving_database(institution):
    institution.back_up()
    institution.admit(ADA, "newer than the backup")
    config = institution.config
    institution.section = config.backup
    institution.stack.close()
    if config.database.url:
        shutil.rmtree(institution.folder)
        institution.restorer().restore_all(institution.folder, {}, keeps_database=True)
    else:
        shutil.rmtree(config.data_dir)
        institution.restorer().restore_section(config, Section.DATA)
    institution.open()
    assert institution.texts("notes") == ["newer than the backup"]


def test_retention_keeps_recent_backups_and_the_verified_one(institution):
    (institution.folder / "large").write_bytes(LARGE * 8)
    institution.back_up()
    institution.verify()
    (institution.folder / "large").unlink()
    institution.back_up()
    institution.now_ms += 30 * create.DAY_MS
    assert institution.back_up()["expired"] == []
    institution.now_ms += 36 * create.DAY_MS
    assert institution.back_up()["expired"] == [2, 3]
    assert institution.verify()["intact"] == [1, 4]
    assert institution.back_up()["expired"] == [1]
    assert sum(path.stat().st_size for path in objects(institution)) < len(LARGE)
    assert institution.verify()["problems"] == []


def test_a_restore_adds_no_table_to_a_declared_store(institution):
    """The table of commits has the prefix of the store `database`, and a table may outlive its declaration."""
    institution.admit(ADA, "Ada")
    with institution.database.write() as transaction:
        transaction.connection.exec_driver_sql("CREATE TABLE ward_retired (number INTEGER PRIMARY KEY)")
    declared_tables = [schema.tables for schema in institution.schemas]
    institution.back_up()
    institution.lose_and_restore()
    assert [schema.tables for schema in institution.schemas] == declared_tables
    with institution.database.read() as transaction:
        assert "ward_retired" in sa.inspect(transaction.connection).get_table_names()


def test_a_backup_records_an_index_that_was_added_since_the_last_backup(institution):
    institution.insert("clients", name="ehr", edition=1)
    institution.schemas.remove(institution.ward)
    institution.back_up()
    with institution.database.write() as transaction:
        transaction.connection.exec_driver_sql("CREATE UNIQUE INDEX ward_editions ON ward_clients (edition)")
    institution.back_up()
    institution.lose_and_restore()
    with pytest.raises(sa.exc.IntegrityError):
        institution.insert("clients", name="other", edition=1)


def test_the_tables_of_a_removed_application_are_kept_and_migrated_later(institution):
    institution.admit(ADA, "Ada")
    institution.insert("clients", name="ehr", edition=1, alias="lab", since=datetime.date(2026, 1, 2))
    clients = institution.rows("clients")
    institution.schemas.remove(institution.ward)
    institution.back_up()
    report = institution.lose_and_restore()
    assert report["notes"] == ["The store ward was restored, but its application is not installed."]
    assert (institution.rows("clients"), institution.texts("notes")) == (clients, ["Ada"])
    with pytest.raises(sa.exc.IntegrityError):
        institution.insert("clients", name="other", edition=1, alias="lab")

    institution.table("clients").append_column(sa.Column("owner", sa.Text))
    institution.ward.migration(
        lambda operations, _: operations.add_column("ward_clients", sa.Column("owner", sa.Text))
    )
    institution.schemas.append(institution.ward)
    institution.lose_and_restore()
    institution.insert("clients", name="new", edition=1)
    assert institution.rows("clients") == [(*clients[0], None), ("new", 1, None, True, None, None)]


def test_a_key_outside_the_folder_is_restored_into_it(institution, tmp_path):
    outside = (institution.folder / "node.key").rename(tmp_path / "mounted.key")
    change_config(institution.folder / CONFIG_FILE, {"node.key_file": str(outside)})
    seed = outside.read_bytes()
    institution.back_up()
    outside.unlink()
    institution.lose_and_restore()
    assert institution.config.key_path.read_bytes() == seed
    assert not outside.exists()


@pytest.mark.parametrize("is_outside", [False, True])
def test_a_backup_fails_rather_than_omit_a_file_on_a_failing_disk(institution, tmp_path, is_outside):
    if is_outside:
        outside = (institution.folder / "node.key").rename(tmp_path / "mounted.key")
        change_config(institution.folder / CONFIG_FILE, {"node.key_file": str(outside)})
    with failing_stat(institution.config.key_path), pytest.raises(OSError, match="Input/output error"):
        institution.back_up()


def test_a_target_that_is_unmounted_or_misplaced_is_refused(institution, tmp_path):
    config, database = institution.config, institution.database
    for target, key in (
        (institution.folder / "t", institution.recovery_key),
        (tmp_path / "t", tmp_path / "t" / "key"),
    ):
        assert code_of(lambda: create.set_up(config, database, str(target), key)) == "cli.bad_value"  # noqa: B023
    assert (
        code_of(lambda: create.set_up(config, database, str(institution.target), tmp_path / "k"))
        == "backup.wrong_key"
    )
    assert not (tmp_path / "k").exists()
    shutil.rmtree(institution.target)
    assert code_of(institution.back_up) == "backup.unreachable"
    assert not institution.target.exists()


def test_the_journal_is_not_shipped_into_an_empty_mount_point(institution):
    institution.back_up()
    with open_repository(institution.config) as repository:
        shipper = journal.Shipper(repository, institution.database, institution.schemas, lambda: 1)
        institution.target.rename(institution.root / "unmounted")
        institution.target.mkdir()
        institution.insert("clients", name="ehr", edition=1)
        assert code_of(shipper.ship) == "backup.unreachable"
    assert os.listdir(institution.target) == []
    assert backup_state(institution.config, institution.database)["changes_waiting"] == 1


def test_a_second_restore_suspends_clients_if_one_was_removed_after_the_first(institution):
    institution.insert("clients", name="stolen", edition=1)
    institution.back_up()
    institution.lose_and_restore()
    institution.execute(institution.table("clients").delete())
    institution.database.config = institution.config
    require_in_backup(institution.database)
    assert institution.lose_and_restore()["notes"] == ["Clients are suspended."]


def test_a_patients_wallet_file_is_erased_from_older_backups(institution, monkeypatch):
    monkeypatch.setattr(create.Owners, "is_patient", lambda _, identity: identity == ADA)
    wallet = institution.folder / wallet_name(ADA, "ab" * 32)
    wallet.write_bytes(b"a wallet")
    first = institution.back_up()["backup"]
    wallet.unlink()
    institution.database.erase(ADA, institution.schemas)
    institution.back_up()
    assert institution.lose_and_restore(first)["erased"]["files"] == 1
    assert not wallet.exists()


def test_a_deletion_is_not_acknowledged_until_the_backup_target_has_it(institution, monkeypatch):
    monkeypatch.setattr(
        journal.journal, "wait_until_shipped", partial(journal.journal.wait_until_shipped, timeout_s=0)
    )
    institution.insert("clients", name="stolen", edition=1)
    institution.back_up()
    institution.execute(institution.table("clients").delete())
    institution.database.config = institution.config
    unmounted = institution.target.rename(institution.root / "unmounted")
    assert code_of(lambda: require_in_backup(institution.database)) == "backup.not_shipped"
    unmounted.rename(institution.target)
    require_in_backup(institution.database)
    assert institution.lose_and_restore()["journal"]["complete"]
    assert institution.rows("clients") == []


@pytest.mark.parametrize("database_url", ["sqlite"], indirect=True)
def test_the_journal_continues_after_a_move_to_postgresql(institution, postgresql):
    institution.back_up()
    institution.stack.close()
    moved = CliRunner().invoke(
        app, ["database", "copy", str(institution.folder), "--to", postgresql.new_database()]
    )
    assert moved.exit_code == 0, moved.output
    institution.open()
    institution.ship()
    assert institution.verify()["journal_gaps"]
    institution.back_up()
    institution.admit(ADA, "Ada")
    institution.ship()
    assert institution.lose_and_restore()["journal"]["complete"]
    assert (institution.config.database.url, institution.texts("wallets")) == ("", ["Ada"])
