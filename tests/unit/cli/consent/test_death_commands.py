"""`consilium death`, against the in-memory network."""

from __future__ import annotations

from pathlib import Path

import pytest

from consilium.appkit.cli.inputs import PASSPHRASE_VARIABLE
from consilium.cli.consent.death import app
from consilium.client import wallet as wallets
from consilium.client.operations.consent import death
from consilium.client.operations.records import records
from consilium.testkit.memory.chain import wallet_of
from consilium.testkit.memory.commands import MemoryNode
from consilium.testkit.memory.network import MemoryNetwork

PATIENT = ("--patient", wallet_of("petra").identity.hex())
AS_PETRA = ("--wallet", "petra.wallet")
BEN = wallet_of("ben")


@pytest.fixture(autouse=True)
def petra(monkeypatch: pytest.MonkeyPatch, tmp_path: Path) -> None:
    monkeypatch.chdir(tmp_path)
    monkeypatch.setenv(PASSPHRASE_VARIABLE, "a sentence of words")
    wallets.save(wallet_of("petra"), Path("petra.wallet"), "a sentence of words", wallets.Cost(1, 8 * 1024))


async def attested_by_west(care: MemoryNetwork) -> None:
    await death.attest(care.west, care.petra.identity)


async def with_ben(care: MemoryNetwork) -> None:
    await records.enrol(care.north, "patient", BEN)


def test_each_command_reports_the_resulting_stage() -> None:
    assert MemoryNode().run(app, "show", *PATIENT)["stage"] == "living"
    assert MemoryNode().run(app, "attest", *PATIENT)["stage"] == "attested"
    node = MemoryNode(attested_by_west)
    second = node.run(app, "attest", *PATIENT)
    assert (second["stage"], len(second["attesters"])) == ("pending", 2)
    assert node.run(app, "reverse", *PATIENT)["objector"] == node.institution().identity.hex()
    assert node.run(app, "veto", *AS_PETRA)["stage"] == "living"


@pytest.mark.parametrize(
    ("classes", "count"), [((), 1), (("--class", "general", "--class", "hiv"), 2), (("--class", "all"), None)]
)
def test_the_patient_chooses_what_the_executor_may_read(classes: tuple[str, ...], count: int | None) -> None:
    named = MemoryNode(with_ben).run(
        app, "name-executor", BEN.identity.hex(), "--days", "30", *classes, *AS_PETRA
    )["executor"]
    assert (named["identity"], named["days"]) == (BEN.identity.hex(), 30)
    assert (named["compartments"] and len(named["compartments"])) == count


def test_the_patient_removes_the_executor() -> None:
    async def named(care: MemoryNetwork) -> None:
        await with_ben(care)
        await death.name_executor(care.patient, BEN.identity, days=1)

    assert MemoryNode(named).run(app, "remove-executor", *AS_PETRA)["executor"] is None
