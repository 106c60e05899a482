"""A command's check waits for the orders that have left their batch, but are not on the ledger yet."""

from consilium.appkit import decision_support
from consilium.database import queued_patients
from consilium.database.layout import ID_FILE


async def test_only_a_patient_with_queued_records_gets_an_incomplete_check(database, tmp_path, monkeypatch):
    queued, other = b"q" * 16, b"o" * 16
    database.prepare(queued_patients.SCHEMA)
    with database.write() as transaction:
        queued_patients.note_accepted(transaction, [(queued, queued_patients.LIVE)], 1)
    (marker := tmp_path / "node" / ID_FILE).parent.mkdir(parents=True)
    marker.touch()
    monkeypatch.setattr(decision_support, "folder_of", lambda node: tmp_path / "node")
    monkeypatch.setattr(decision_support.StoreLocation, "of", lambda *arguments: database)
    monkeypatch.setattr(decision_support, "QUEUE_WAIT_S", 0.2)
    assert [await decision_support._wait_for_queue(None, "node", account) for account in (queued, other)] == [
        False,
        True,
    ]
