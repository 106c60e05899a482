"""Pending payments and notes in the institution's database, on both engines."""

import pytest

from consilium.appkit import Report
from consilium.applications.accounts import client
from consilium.applications.accounts.cli.context import Note, PaymentService
from consilium.applications.accounts.contract import Part
from consilium.applications.accounts.database.schema import SCHEMA
from consilium.applications.accounts.tests.bank import bank
from consilium.ledger.api import Refused
from consilium.testkit.memory.commands import MemoryNode
from consilium.testkit.memory.network import code_of
from tests.support.databases import leaked, store_location


@pytest.mark.parametrize("is_imported", [False, True])
async def test_a_pending_payment_and_a_note_are_encrypted(database, tmp_path, monkeypatch, is_imported):
    monkeypatch.chdir(tmp_path)
    node = store_location(database, "accounts").node
    async with bank() as here:

        async def pay(keep):
            return await client.transfer(
                here.north, here.usd.id, [Part(here.south.identity, 5, None)], keep=keep
            )

        # Without a node's folder, the service writes the same files as an earlier release.
        before = PaymentService(here.north, MemoryNode() if is_imported else node, Report(as_json=True))
        rent = await before.once(["rent"], pay, note=Note("Lovelace's dialysis"))
        here.care.rpc.fail["wait"] = [Refused("rpc.timeout")]
        assert await code_of(before.once(["gift"], pay, saved_values=["VOUCHER-CODE"])) == "rpc.timeout"
        if is_imported:
            (tmp_path / "accounts").rename(database.folder / "accounts")
            database.prepare(SCHEMA)
        after = PaymentService(here.north, node, Report(as_json=True))
        gift = await after.once(["gift"], pay, saved_values=["ANOTHER-CODE"])
        assert (gift.is_again, gift.beside) == (True, ("VOUCHER-CODE",))
        notes = await after.notes([rent.committed.id, gift.committed.id])
        assert notes == {rent.committed.id: "Lovelace's dialysis"}
    assert not (database.folder / "accounts").exists()
    assert leaked(database, SCHEMA, b"Lovelace", b"VOUCHER-CODE", rent.committed.id) == []
