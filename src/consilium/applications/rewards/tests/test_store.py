"""The import of a programme's pending transactions into the institution's database, on both engines."""

import msgspec

from consilium.appkit.cli.idempotency_entry import OutboxEntry
from consilium.appkit.cli.idempotency_table import EntryRow
from consilium.applications.rewards.database.schema import SCHEMA
from tests.support.databases import leaked

PENDING, REPORTED = OutboxEntry(b"pending", ("MEMBER-SECRET",)), OutboxEntry(b"reported", ("KEPT-SECRET",))


def test_pending_transactions_of_an_earlier_release_are_imported_and_encrypted(database):
    both, done, folder = "a" * 32, "b" * 32, database.folder / "rewards"
    folder.mkdir()
    for name, kept in ((f"{both}.sent", PENDING), (f"{both}.told", REPORTED), (f"{done}.told", REPORTED)):
        (folder / name).write_bytes(msgspec.json.encode(kept))
    database.prepare(SCHEMA)
    with database.read() as transaction:
        assert [EntryRow(transaction, SCHEMA, one).get() for one in (both, done)] == [PENDING, None]
        assert EntryRow(transaction, SCHEMA, done).get(since_s=0) == REPORTED
    assert leaked(database, SCHEMA, b"MEMBER-SECRET", b"KEPT-SECRET", both.encode()) == []
