"""An erasure removes a patient from the database and deletes their wallet file, and nobody else's."""

from __future__ import annotations

import pytest

from consilium.appkit import plugins
from consilium.client.wallet import Cost
from consilium.contracts.records.tombstones import Tombstone, Tombstones
from consilium.ingest.identity_erasure import IdentityErasureResult, apply_erasure, destroy_mapping
from consilium.ingest.intake import FolderAccounts
from consilium.ingest.matching.journal import IntakeJournal, KnownPerson
from consilium.ingest.queue.inbox import Inbox
from consilium.ingest.validation.bundle import PatientKey
from consilium.ledger.errors import Refused
from tests.unit.ingest.journals import rows_about

ADA, BOB = PatientKey("ab" * 32), PatientKey("cd" * 32)
CHEAP = Cost(passes=1, memory_bytes=8 * 1024)
NOTHING = IdentityErasureResult(person=False, imports=0, wallet=None)
INSTITUTION = b"i" * 16


@pytest.fixture
def kept(database, tmp_path):
    """Return the accounts of two patients whose wallets are files in a user's own folder."""
    accounts = FolderAccounts(tmp_path, "a sentence of several words", CHEAP)
    journal = IntakeJournal(database)
    found = {}
    for person in (ADA, BOB):
        found[person] = accounts.patient(person).identity
        journal.note_known(KnownPerson(found[person], person))
        journal.begin(b"f" * 32, found[person], found[person])
    return found


def stones(*spared):
    return Tombstones([Tombstone(bytes(16), 0, 0, list(authors)) for authors in spared])


@pytest.mark.parametrize("is_first_release", [False, True])
def test_destroying_a_patients_mapping_deletes_the_wallet_and_reports_rows_already_erased(
    database, tmp_path, kept, is_first_release
):
    (wallet,) = tmp_path.glob(f"{kept[ADA].hex()}-*.wallet")
    (other,) = tmp_path.glob(f"{kept[BOB].hex()}-*.wallet")
    if is_first_release:
        wallet, other = wallet.rename(tmp_path / f"{ADA}.wallet"), other.rename(tmp_path / f"{BOB}.wallet")
    apply_erasure(database, plugins.schemas(), INSTITUTION, kept[ADA], stones([]))
    assert rows_about(database, kept[ADA]) == set()
    assert wallet.exists()

    done = destroy_mapping(database, plugins.schemas(), kept[ADA], tmp_path)
    assert done == IdentityErasureResult(person=True, imports=1, wallet=wallet)
    assert list(tmp_path.glob("*.wallet")) == [other]
    assert IntakeJournal(database).person(kept[BOB]) == BOB
    assert destroy_mapping(database, plugins.schemas(), kept[ADA], tmp_path) == NOTHING


def test_a_legal_hold_stops_ingestion_and_keeps_the_patient_until_a_later_erasure(database, kept):
    apply_erasure(database, plugins.schemas(), INSTITUTION, kept[ADA], stones([INSTITUTION]))
    assert IntakeJournal(database).person(kept[ADA]) == ADA
    assert Inbox(database, 1).is_erased(kept[ADA], ())
    apply_erasure(database, plugins.schemas(), INSTITUTION, kept[ADA], stones([INSTITUTION], [b"o" * 16]))
    assert database.keys.of_patient(database.patient_ref(kept[ADA])) is None


def test_a_wallet_in_an_unspecified_folder_is_not_deleted(database, tmp_path, kept):
    assert destroy_mapping(database, plugins.schemas(), kept[ADA]).wallet is None
    assert list(tmp_path.glob(f"{kept[ADA].hex()}-*.wallet"))


def test_a_failed_wallet_deletion_succeeds_on_retry(database, tmp_path, kept):
    (wallet,) = tmp_path.glob(f"{kept[ADA].hex()}-*.wallet")
    wallet.unlink()
    wallet = tmp_path / f"{ADA}.wallet"
    wallet.mkdir()
    with pytest.raises(Refused, match=r"wallet\.unwritable"):
        destroy_mapping(database, plugins.schemas(), kept[ADA], tmp_path)
    wallet.rmdir()
    wallet.touch()
    assert destroy_mapping(database, plugins.schemas(), kept[ADA], tmp_path).wallet == wallet


def test_an_unknown_account_erases_nothing(database, tmp_path):
    assert destroy_mapping(database, plugins.schemas(), bytes(16), tmp_path / "absent") == NOTHING
