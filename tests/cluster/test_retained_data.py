"""A patient learns from the commands what a retention rule has kept."""

import asyncio

import pytest

from consilium import sdk
from consilium.applications.accounts.database.schema import SCHEMA
from consilium.applications.accounts.database.tables import put_notes
from consilium.client import wallet as wallets
from consilium.client.wallet.file import LOCAL_COST
from consilium.database import open_database
from tests.cluster.backup_fixtures import consilium

pytestmark = pytest.mark.cluster

PASSPHRASE = "a sentence of several words"


async def test_the_erasure_commands_show_only_what_was_kept(one_node, tmp_path, monkeypatch):
    hospital, patient, wallet_path = one_node.session(0), one_node.patient, tmp_path / "ada.wallet"

    def prepare():
        wallets.save(patient.wallet, wallet_path, PASSPHRASE, LOCAL_COST)
        with open_database(one_node.nodes[0].config(), one_node.institution(0)) as database:
            database.prepare(SCHEMA)
            with database.write() as transaction:
                put_notes(transaction, {b"another payment": "An invoice"}, patient.identity)

    await asyncio.to_thread(prepare)
    monkeypatch.setenv("CONSILIUM_PASSPHRASE", PASSPHRASE)
    signer = ("--node", str(one_node.nodes[0].config().folder), "--wallet", str(wallet_path))
    try:
        for application in ("accounts", "claims"):
            await sdk.erasure.retain(hospital, application, "legal-obligation", period_ms=86_400_000)
        status, erasure = await consilium("erasure", "request", "--basis", "objected", "--yes", *signer)
    finally:  # Other tests share the network.
        for application in ("accounts", "claims"):
            await sdk.erasure.retain(hospital, application, "legal-obligation", period_ms=0)
    assert status == 0, erasure
    assert [rule["application"] for rule in erasure["kept"]] == ["accounts", "claims"]
    assert [entry["application"] for entry in erasure["retained"]["kept"]] == ["accounts"]
    assert await consilium("erasure", "kept", *signer) == (0, erasure["retained"])
