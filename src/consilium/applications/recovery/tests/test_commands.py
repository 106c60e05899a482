"""`consilium recovery` by itself: it knows no node but the one that it is handed."""

from __future__ import annotations

from pathlib import Path

import pytest

from consilium.appkit.cli.inputs import PASSPHRASE_VARIABLE
from consilium.applications.recovery import client as recovery
from consilium.applications.recovery.cli import app
from consilium.applications.recovery.tests.client_fixtures import quarter_day
from consilium.client import wallet as wallets
from consilium.client.operations.consent import representation
from consilium.client.operations.records import records
from consilium.client.wallet import Cost, Wallet
from consilium.testkit.memory.chain import wallet_of
from consilium.testkit.memory.commands import MemoryNode
from consilium.testkit.memory.network import MemoryNetwork

PASSPHRASE = "a sentence of words"
PETRA, GINA, GERT, FRESH = (wallet_of(name) for name in ("petra", "gina", "gert", "fresh"))


async def guarded(care: MemoryNetwork) -> None:
    """Gina and Gert are Petra's guardians."""
    for guardian in (GINA, GERT):
        await records.enrol(care.north, "patient", guardian)
        body = await representation.appointment(
            care.patient, guardian.identity, "guardian", quarter_day(care)
        )
        await representation.appoint(care.patient, body)
        await care.tick()


async def proposed(care: MemoryNetwork) -> None:
    """Gina has proposed the fresh key."""
    await guarded(care)
    gina = care.session(GINA)
    await recovery.propose(gina, await recovery.offer(gina, PETRA.identity, FRESH))
    await care.tick()


@pytest.fixture(autouse=True)
def wallet_files(monkeypatch: pytest.MonkeyPatch, tmp_path: Path) -> None:
    monkeypatch.setenv(PASSPHRASE_VARIABLE, PASSPHRASE)
    monkeypatch.chdir(tmp_path)
    named: dict[str, Wallet] = {"petra": PETRA, "gina": GINA, "gert": GERT, "fresh": FRESH}
    for name, wallet in named.items():
        wallets.save(wallet, Path(f"{name}.wallet"), PASSPHRASE, Cost(1, 8 * 1024))


def test_a_guardian_proposes_the_offer_file_and_malformed_files_are_rejected() -> None:
    node, patient = MemoryNode(guarded), PETRA.identity.hex()
    offered = node.run(app, "offer", "--patient", patient, "--wallet", "fresh.wallet", "--out", "petra.offer")
    assert (offered["patient"], offered["key"]) == (patient, FRESH.signing.public.hex())
    done = node.run(app, "propose", "petra.offer", "--wallet", "gina.wallet")
    assert (done["patient"], done["key"], "transaction" in done) == (patient, offered["key"], True)
    text = Path("petra.offer").read_text()
    for changed in (text.replace(patient, "12"), text.replace("patient", "whom"), "[]", ""):
        Path("petra.offer").write_text(changed)
        refused = node.run(app, "propose", "petra.offer", "--wallet", "gina.wallet", status=2)
        assert refused["error"]["code"] == "cli.bad_value"


def test_a_proposal_is_approved_listed_and_vetoed() -> None:
    node, patient, key = MemoryNode(proposed), PETRA.identity.hex(), FRESH.signing.public.hex()
    (listed,) = node.run(app, "list", "--patient", patient)
    assert (listed["key"], listed["proposer"], listed["ready_ms"]) == (key, GINA.identity.hex(), None)
    approved = node.run(app, "approve", key, "--patient", patient, "--wallet", "gert.wallet")
    assert (approved["patient"], approved["key"]) == (patient, key)
    early = node.run(app, "complete", key, "--patient", patient, "--wallet", "gina.wallet", status=1)
    assert early["error"]["code"].startswith("recovery.")
    assert node.run(app, "veto", key, "--wallet", "petra.wallet")["key"] == key
    assert node.run(app, "list", "--patient", "00" * 16, status=1)["error"]["code"] == "identity.unknown"


def test_backup_and_recommit_report_an_error_if_a_custodian_cannot_store_backups() -> None:
    node = MemoryNode(guarded)
    assert (
        node.run(app, "recommit", "--wallet", "petra.wallet", status=1)["error"]["code"]
        == "rpc.unknown_method"
    )
    refused = node.run(app, "backup", "--wallet", "petra.wallet", status=1)
    assert refused["error"]["code"] == "recovery.backup_incomplete"
    assert "transaction" in node.run(app, "recommit", "petra.wallet", "--wallet", "petra.wallet")
