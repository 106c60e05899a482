"""A backup that continues from the last one reads only what changed, and restores what a full backup restores."""

import os
import shutil
from contextlib import closing, suppress
from unittest import mock

import pytest
from hypothesis import HealthCheck, given, settings, strategies as st

from consilium.client.crypto.envelope import envelope_digest, envelope_hasher
from consilium.database import journal as triggers
from consilium.ledger.errors import Refused
from consilium.node.backup import baseline, create, folders, key_store, owners, packs
from consilium.node.backup.journal import ship_once, stop_recording
from consilium.node.backup.keys import load_recovery_key
from consilium.node.backup.repository import Section, encode, open_repository
from consilium.node.stores import change_log
from consilium.storage import leveldb, schema
from consilium.storage.vault.disk import Vault
from consilium.storage.vault.port import PIECE_BYTES

pytestmark = pytest.mark.integration

STORE_SECTIONS = (Section.CHAIN, Section.VAULT, Section.SHARES)


def vault_of(institution):
    return Vault(institution.stores.vault, envelope_digest, hasher=envelope_hasher)


def envelope_of(number):
    return bytes((number,)) * (PIECE_BYTES + 1 if number == 0 else 40)


def restored(institution, backup_number):
    """Return what a restore reads from each section, without the rows that the backup itself writes."""
    with open_repository(institution.config, load_recovery_key(institution.recovery_key)) as repository:
        manifest = repository.manifest(backup_number)
        reader = packs.PackReader(repository, manifest, lambda done: None, skips_damaged=False)
        reader.keys = institution.database.keys
        items = {
            section: [item for pack in reader.read(section, list) for item in pack] for section in Section
        }
        saved_key_ids = {
            row["id"]
            for part in key_store.read_parts(repository)
            for row in repository.unseal(part.sealed, key_store.KeyRows)["patient_keys"]
        }
    with institution.database.keys.backend.connection() as connection:
        assert saved_key_ids == {row.id for row in connection.execute(key_store.PATIENT_KEYS.select())}
    assert not reader.erased.total()
    own_tables = (owners.ITEM_KEYS.name, "database_written_rows")
    items[Section.DATABASE] = [encode(row) for row in items[Section.DATABASE] if row[0] not in own_tables]
    for section in STORE_SECTIONS:
        items[section] = [row for item in items[section] for row in item]
    return {section: sorted(section_items) for section, section_items in items.items()}


def assert_equals_a_full_backup(institution):
    continued = restored(institution, institution.back_up()["backup"])
    shutil.rmtree(institution.config.data_dir / "backup" / "index")
    full_report = institution.back_up(compares_all=True)
    assert full_report["items_written"] == full_report["items"]
    assert continued == restored(institution, full_report["backup"])


class Steps:
    """The events between two backups. Each public method takes a small number that selects a row or a value."""

    def __init__(self, institution):
        self.institution, self.step_count, self.patient_generation = institution, 0, [0] * 4

    def _value(self):
        self.step_count += 1
        return b"value %d" % self.step_count

    def _write(self, store, key, value):
        getattr(self.institution.stores, store).write([(key, value)], sync=False)

    def _patient(self, number):
        return bytes((number, self.patient_generation[number])) * 8

    def set_state(self, number):
        self._write("chain", schema.STATE + b"k" * number, self._value())

    def delete_state(self, number):
        self._write("chain", schema.STATE + b"k" * number, None)

    def commit_blocks(self, number):
        for _ in range(number + 1):
            height = create.tip_of(self.institution.stores.chain).height + 1
            keys = [schema.at_height(prefix, height) for prefix in (schema.BLOCK, schema.LEAVES)]
            for key in (*keys, schema.batch_key(height, 0), schema.event_key(height, 0)):
                self._write("chain", key, self._value())
            self._write("chain", b"test tip", height.to_bytes(8, "big"))

    def prune(self, number):
        chain = self.institution.stores.chain
        lowest = max(int.from_bytes(chain.get(schema.LOWEST) or b""), create.tip_of(chain).height - number)
        for height in range(1, lowest):
            self._write("chain", schema.batch_key(height, 0), None)
        self._write("chain", schema.LOWEST, lowest.to_bytes(8, "big"))

    def store_envelope(self, number):
        envelope = envelope_of(number)
        with suppress(Refused), vault_of(self.institution).receive(envelope_digest(envelope)) as incoming:
            incoming.write(envelope)
            incoming.finish()

    def erase_envelope(self, number):
        vault_of(self.institution).erase([envelope_digest(envelope_of(number))])

    def store_share(self, number):
        self._write("shares", schema.share_key(b"c" * 16, number), self._value())

    def stage_share(self, number):
        self._write(
            "shares", schema.STAGED_SHARE + schema.share_key(b"c" * 16, number)[1:] + b"s", self._value()
        )

    def delete_share(self, number):
        self._write("shares", schema.share_key(b"c" * 16, number), None)

    def hand_over_key(self, number):
        self._write("shares", schema.HANDED_KEY + envelope_digest(envelope_of(number)), self._value())

    def clear_handed_key(self, number):
        self._write("shares", schema.HANDED_KEY + envelope_digest(envelope_of(number)), b"")

    def admit(self, number):
        self.institution.admit(self._patient(number), self._value().decode())

    def add_visit(self, number):
        self._value()
        patient_ref = self.institution.database.patient_ref(self._patient(number))
        self.institution.insert("visits", number=self.step_count, patient=patient_ref)

    def erase_patient(self, number):
        self.institution.database.erase(self._patient(number), self.institution.schemas)
        self.patient_generation[number] += 1

    def add_client(self, number):
        self.institution.insert("clients", name=f"ä, {self._value().decode()}", edition=number - 1)

    def renumber_clients(self, number):
        clients = self.institution.table("clients")
        self.institution.execute(
            clients.update().where(clients.c.edition == number - 1).values(edition=number)
        )

    def delete_clients(self, number):
        clients = self.institution.table("clients")
        self.institution.execute(clients.delete().where(clients.c.edition == number - 1))

    def delete_note(self, number):
        notes = self.institution.table("notes")
        self.institution.execute(notes.delete().where(notes.c.number == number))

    def write_file(self, number):
        (self.institution.folder / f"file-{number}").write_bytes(self._value())

    def delete_file(self, number):
        (self.institution.folder / f"file-{number}").unlink(missing_ok=True)

    def ship(self, _):
        self.institution.ship()

    def ship_from_another_process(self, _):
        ship_once(self.institution.config, self.institution.database)

    def drop_triggers(self, number):
        with self.institution.database.write() as transaction:
            triggers.drop_triggers(
                transaction, [self.institution.table("visits" if number % 2 else "clients")]
            )

    def crash(self, number):
        """Lose the process's memory, and let another program change a store before the node starts again."""
        self.institution.stack.close()
        self.institution.open()
        self.set_state(number)
        self.institution.stack.close()
        self.institution.open()

    def lose_pack(self, number):
        if pack_paths := sorted(self.institution.target.glob("packs/*")):
            pack_paths[number % len(pack_paths)].unlink()

    def lose_index(self, _):
        shutil.rmtree(self.institution.config.data_dir / "backup" / "index", ignore_errors=True)

    def back_up(self, _):
        self.institution.back_up()

    def back_up_while_writing(self, number):
        def write(_):
            self.set_state(number)
            self.store_share(number)

        self.institution.back_up(write)

    def fail_backup(self, number):
        self.set_state(number)
        calls = iter(range(number))

        def interrupt(_):
            if next(calls, None) is None:
                raise KeyboardInterrupt

        with suppress(KeyboardInterrupt):
            self.institution.back_up(interrupt)


GAPS = ["ship_from_another_process", "drop_triggers", "crash", "lose_pack", "lose_index", "fail_backup"]
CHANGES = [name for name in vars(Steps) if not name.startswith(("_", "back_up")) and name not in GAPS]
NUMBERS = st.integers(0, 3)
ROUNDS = st.lists(
    st.tuples(
        st.lists(st.tuples(st.sampled_from(CHANGES * 4 + GAPS), NUMBERS), min_size=4, max_size=14),
        st.tuples(st.sampled_from(["back_up", "back_up_while_writing"]), NUMBERS),
    ),
    min_size=2,
    max_size=5,
)


@pytest.fixture
def small_limits(monkeypatch):
    """Make logs spill and keys repeat in several groups, and let a test choose the chain's height."""
    monkeypatch.setattr(change_log, "BUFFER_BYTES_MAX", 200)
    monkeypatch.setattr(baseline, "GROUP_KEYS_MAX", 5)
    monkeypatch.setattr(folders, "SETTLED_MS", 20)
    monkeypatch.setattr(
        create, "_sparse_packs", lambda manifest: []
    )  # Repacking would hide a fault behind a full comparison.
    real_tip_of = create.tip_of

    class Tip:
        def __init__(self, chain):
            self.height = int.from_bytes(chain.get(b"test tip") or b"") or real_tip_of(chain).height

    monkeypatch.setattr(create, "tip_of", Tip)


@pytest.mark.extended
@settings(
    max_examples=40,
    deadline=None,
    suppress_health_check=[HealthCheck.function_scoped_fixture, HealthCheck.too_slow],
)
@given(rounds=ROUNDS)
def test_a_restore_after_any_history_equals_the_restore_of_a_full_backup(
    new_institution, small_limits, rounds
):
    with new_institution() as institution:
        steps = Steps(institution)
        for name, number in [step for changes, backup in rounds for step in (*changes, backup)][:-1]:
            getattr(steps, name)(number)
        assert_equals_a_full_backup(institution)


def test_every_kind_of_change_reaches_the_next_backup(institution, small_limits):
    steps = Steps(institution)
    for name in (
        "set_state",
        "commit_blocks",
        "store_envelope",
        "store_share",
        "admit",
        "add_client",
        "write_file",
    ):
        for number in range(3):
            getattr(steps, name)(number)
    institution.back_up()
    for name in CHANGES:
        getattr(steps, name)(0)
    report = institution.back_up()
    assert report["items_compared"] < report["items"]
    assert_equals_a_full_backup(institution)


def add_patients(institution, numbers):
    for number in numbers:
        patient = number.to_bytes(16, "big")
        ref = institution.database.patient_ref(patient)
        with institution.database.write() as transaction:
            transaction.insert(
                institution.table("wallets"), {"patient": ref, "wallet": transaction.pack(ref, "w")}
            )
        institution.insert("visits", number=number, patient=ref)
        institution.stores.chain.write([(schema.STATE + patient, b"state")], sync=False)
        institution.stores.shares.write([(schema.share_key(patient, 0), b"share")], sync=False)
        vault_of(institution).put_many([(envelope_digest(patient), patient)])


def test_the_rows_that_a_backup_reads_do_not_grow_with_unrelated_patients(institution, monkeypatch):
    read_rows = []

    def counting(function):
        def count_rows(*arguments, **options):
            for row in function(*arguments, **options):
                read_rows.append(row)
                yield row

        return count_rows

    monkeypatch.setattr(leveldb._LevelReader, "iterate", counting(leveldb._LevelReader.iterate))
    monkeypatch.setattr(create, "_sparse_packs", lambda manifest: [])
    costs = []
    for numbers in (range(3), range(3, 30)):
        add_patients(institution, numbers)
        for _ in range(
            3
        ):  # The rows of the items' own keys reach the second backup, and the third reads them again.
            institution.back_up()
        institution.insert("clients", name="ehr", edition=numbers.stop)
        institution.stores.chain.write([(schema.STATE + b"changed", bytes(numbers))], sync=False)
        read_rows.clear()
        report = institution.back_up()
        costs.append((report["items_compared"], report["items_written"], len(read_rows)))
    assert costs[0] == costs[1]
    assert institution.back_up(compares_all=True)["items_compared"] == report["items"] > 120


@pytest.mark.parametrize("gap", ["crash", "lose_pack", "lose_index", "fail_backup"])
def test_a_backup_after_a_gap_compares_everything(institution, gap):
    institution.back_up()
    report = institution.back_up()
    assert report["items_compared"] < report["items"]
    getattr(Steps(institution), gap)(0)
    report = institution.back_up()
    assert report["items_compared"] == report["items"]


@pytest.mark.parametrize("gap", ["ship_from_another_process", "drop_triggers"])
@pytest.mark.parametrize(("number", "change"), [(0, "add_client"), (1, "add_visit")])
def test_rows_that_the_node_has_not_seen_change_reach_the_next_backup(institution, gap, number, change):
    institution.back_up()
    steps = Steps(institution)
    for name in (gap, change, gap, "ship"):
        getattr(steps, name)(number)
    assert_equals_a_full_backup(institution)


def test_turning_backups_off_stops_the_record_of_a_cache(institution):
    institution.back_up()
    stop_recording(institution.database, institution.schemas)
    Steps(institution).add_visit(0)
    with institution.database.read() as transaction:
        assert transaction.execute(triggers.CHANGES.select()).all() == []


def test_a_full_log_gives_up_and_the_next_backup_has_every_change(institution, monkeypatch):
    monkeypatch.setattr(change_log, "LOG_BYTES_MAX", 100)
    chain = institution.stores.chain
    chain.write([(schema.STATE + b"before any backup", b"value")], sync=False)
    assert chain.changes.log is None
    institution.back_up()
    add_patients(institution, range(8))
    assert chain.changes.batches() is None
    assert_equals_a_full_backup(institution)


def test_an_unchanged_file_is_not_read_and_a_rewritten_one_is(institution, monkeypatch):
    path = institution.folder / "letter"
    path.write_bytes(b"first")
    monkeypatch.setattr(folders, "SETTLED_MS", -1_000)
    institution.back_up()
    opened_paths, open_file = [], folders._open_consistent
    monkeypatch.setattr(
        folders, "_open_consistent", lambda path, copy: opened_paths.append(path) or open_file(path, copy)
    )
    institution.back_up()
    assert opened_paths == []
    status = path.stat()
    path.write_bytes(b"other")
    os.utime(path, ns=(status.st_atime_ns, status.st_mtime_ns))
    institution.back_up()
    assert opened_paths == [path]


def test_an_unchanged_key_store_is_copied_again_only_if_its_copy_is_lost(institution):
    institution.admit(b"a" * 16, "Ada")
    institution.back_up()
    first_copy = sorted(institution.target.glob("keys/*"))
    institution.back_up()
    assert sorted(institution.target.glob("keys/*")) == first_copy
    first_copy[0].unlink()
    institution.back_up()
    institution.admit(b"b" * 16, "Bea")
    institution.ship()
    assert institution.verify()["problems"] == []
    assert institution.lose_and_restore()["journal"]["complete"]
    assert institution.texts("wallets") == ["Ada", "Bea"]


def test_a_backup_after_no_change_reads_no_key_ids_but_saves_a_new_key(institution, monkeypatch):
    institution.admit(b"a" * 16, "Ada")
    institution.back_up()
    institution.back_up()
    digest_of = mock.Mock(wraps=key_store._digest_of)
    monkeypatch.setattr(key_store, "_digest_of", digest_of)
    institution.back_up()
    digest_of.assert_not_called()
    institution.database.keys.require(institution.database.patient_ref(b"b" * 16))
    assert_equals_a_full_backup(institution)


def test_the_index_of_an_earlier_release_is_reused_and_learns_which_items_each_key_encrypts(institution):
    steps = Steps(institution)
    steps.store_envelope(0)
    institution.back_up()
    institution.back_up()
    envelope_name = bytes((Section.VAULT,)) + schema.ENVELOPE_SIZE + envelope_digest(envelope_of(0))
    with closing(packs.open_index(institution.config.data_dir / "backup" / "index")) as index:
        chunks = [row for row in index.iterate(envelope_name) if row[0] != envelope_name]
        new_rows = [*chunks, *index.iterate(packs._BY_KEY), *index.iterate(packs._TOKEN)]
        index.write([(name, None) for name, _ in new_rows], sync=False)
        index.write([(name[:1] + name[len(envelope_name) :], entry) for name, entry in chunks], sync=False)
    assert (len(chunks), institution.back_up()["items_written"]) == (2, 0)
    item_ref = institution.database.lookup("backup item", envelope_name[1:])
    institution.database.keys.destroy(item_ref)
    assert_equals_a_full_backup(institution)
