"""`consilium erasure`: whoever speaks for a patient orders what the patient may, with a later key too."""

from __future__ import annotations

import json
from pathlib import Path
from typing import Any

import pytest
from typer.testing import CliRunner

from consilium.appkit.cli.inputs import PASSPHRASE_VARIABLE
from consilium.cli.patients.erasure import app
from consilium.client import wallet as wallets
from consilium.client.operations.identity import identity
from consilium.client.wallet import Cost, Wallet
from consilium.testkit.memory.chain import wallet_of
from consilium.testkit.memory.commands import MemoryNode
from consilium.testkit.memory.network import MemoryNetwork

PETRA, CARD = wallet_of("petra"), Wallet.create("card")


async def added(care: MemoryNetwork) -> None:
    """The card's key speaks for Petra, as one does that guardians gave her."""
    await identity.add_key(care.patient, CARD)
    await care.import_notes(2)


@pytest.fixture(autouse=True)
def wallet_files(monkeypatch: pytest.MonkeyPatch, tmp_path: Path) -> None:
    monkeypatch.chdir(tmp_path)
    monkeypatch.setenv(PASSPHRASE_VARIABLE, "a sentence of words")
    wallets.save(CARD, Path("card.wallet"), "a sentence of words", Cost(1, 8 * 1024))


def request(*arguments: str, status: int = 0) -> Any:
    asked = ("request", "--node", "here", "--wallet", "card.wallet", "--basis", "consent-withdrawn", "--json")
    done = CliRunner().invoke(app, [*asked, *arguments], obj=MemoryNode(added).find)
    assert done.exit_code == status, done.output
    return json.loads(done.stdout)


def test_an_added_key_can_order_an_erasure_with_the_as_option() -> None:
    assert request("--as", PETRA.identity.hex())["outcome"] == "carried-out"
    assert request(status=1)["error"]["code"] == "identity.unknown"


def test_the_epoch_option_requires_a_compartment() -> None:
    assert request("--epoch", "1", status=2)["error"]["code"] == "cli.bad_value"
