"""Commands that make keys: refused by the ledger, they leave no key behind; where nobody knows, they keep it."""

from __future__ import annotations

import json
from collections.abc import AsyncIterator, Callable
from contextlib import asynccontextmanager
from pathlib import Path
from types import SimpleNamespace
from typing import Any

import pytest
from typer.testing import CliRunner

from consilium.appkit.cli.inputs import PASSPHRASE_VARIABLE
from consilium.cli.consent import representation
from consilium.cli.context import new_wallet
from consilium.cli.context.nodes import Target
from consilium.cli.emergency import summaries
from consilium.cli.identity import keys, sessions
from consilium.client import wallet as wallets
from consilium.client.crypto.sharing import make_compartment
from consilium.client.operations.consent import representation as representing
from consilium.client.operations.records import epochs, records
from consilium.client.session import RefusedByLedger
from consilium.client.wallet import Cost, Wallet
from consilium.ledger.errors import Refused
from consilium.testkit.memory.chain import wallet_of
from consilium.testkit.memory.commands import MemoryNode
from consilium.testkit.memory.network import MemoryNetwork

PASSPHRASE = "a sentence of words"
LEE, KIM = wallet_of("lee"), wallet_of("kim")
KEY = ("key", "--holder", LEE.identity.hex(), "--holder", KIM.identity.hex(), "--out", "shares")
BEGIN = ("begin", "--practitioner", LEE.identity.hex(), "--out", "shift.wallet")
MADE = (Refused("rpc.timeout"), RefusedByLedger("identity.key_taken"))


@pytest.fixture(autouse=True)
def folder(monkeypatch: pytest.MonkeyPatch, tmp_path: Path) -> Path:
    monkeypatch.setenv(PASSPHRASE_VARIABLE, PASSPHRASE)
    monkeypatch.chdir(tmp_path)
    return tmp_path


def run(app: Any, *arguments: str, silent: bool = False) -> Any:
    """What a command says that is refused, by a ledger that is asked, or that does not answer in time."""

    async def employed(care: MemoryNetwork) -> None:
        for one in (LEE, KIM):
            await records.enrol(care.north, "practitioner", one)
        if silent:
            care.rpc.fail["wait"] = [Refused("rpc.timeout")]

    asked = [*arguments, "--node", "here", "--json"]
    done = CliRunner().invoke(app, asked, obj=MemoryNode(employed).find)
    assert done.exit_code == (3 if silent else 1), done.output
    return json.loads(done.stdout)


def test_a_rejected_emergency_key_leaves_no_share_files(folder: Path) -> None:
    told = run(summaries.app, *KEY)
    assert (list(told), told["error"]["code"]) == (["error"], "summary.switched_off")
    assert list(folder.iterdir()) == []


def test_share_files_are_kept_if_the_key_submission_times_out(folder: Path) -> None:
    told = run(summaries.app, *KEY, silent=True)
    assert (told["folder"], told["error"]["code"]) == ("shares", "rpc.timeout")
    assert len(list((folder / "shares").glob("*.share"))) == 2


def test_a_rejected_session_key_leaves_no_wallet(folder: Path) -> None:
    told = run(sessions.app, *BEGIN, "--until", "30d")
    assert list(told) == ["error"]
    assert told["error"]["detail"].startswith("the ledger refused session.begin")
    assert list(folder.iterdir()) == []


def test_a_session_wallet_is_kept_if_the_submission_times_out(folder: Path) -> None:
    told = run(sessions.app, *BEGIN, "--until", "8h", silent=True)
    assert (told["file"], told["error"]["code"]) == ("shift.wallet", "rpc.timeout")
    assert wallets.load(folder / "shift.wallet", PASSPHRASE).label == "shift"


# --- acts that custodians are told of -------------------------------------------------------------------------------


@pytest.fixture
def old(monkeypatch: pytest.MonkeyPatch, folder: Path) -> Wallet:
    """A patient's wallet in `ada.wallet`. No node and no custodian is asked."""

    @asynccontextmanager
    async def nobody(*_: object, **__: object) -> AsyncIterator[Any]:
        yield SimpleNamespace(), SimpleNamespace(chain_id=bytes(32))

    @asynccontextmanager
    async def no_custodians(*_: object, **__: object) -> AsyncIterator[Any]:
        yield []

    monkeypatch.setattr(Target, "connect", nobody)
    for module in (keys, new_wallet):
        monkeypatch.setattr(module, "custodians", no_custodians)
    made = wallet_of("ada")
    wallets.save(made, folder / "ada.wallet", PASSPHRASE, Cost(1, 8 * 1024))
    return made


def refused(app: Any, *arguments: str) -> Any:
    node = ("--node", "http://127.0.0.1:1", "--wallet", "ada.wallet", "--json")
    return json.loads(CliRunner().invoke(app, [*arguments, *node]).stdout)


@pytest.mark.parametrize("error", MADE, ids=lambda error: error.code)
def test_an_account_claim_keeps_the_new_wallet_unless_it_is_rejected(
    error: Refused, old: Wallet, monkeypatch: pytest.MonkeyPatch
) -> None:
    async def take_over(session: object, fresh: Wallet, save: Callable[[Wallet], None]) -> None:
        save(fresh)
        raise error

    monkeypatch.setattr(representing, "take_over", take_over)
    told = refused(representation.app, "takeover", "--out", "own.wallet")
    assert told["error"]["code"] == error.code
    assert ("file" in told) == Path("own.wallet").exists() == (error.code == "rpc.timeout")
    assert wallets.load(Path("ada.wallet"), PASSPHRASE).identity == old.identity


@pytest.mark.parametrize("error", MADE, ids=lambda error: error.code)
def test_a_wallet_forgets_the_secret_of_an_epoch_that_was_refused(
    error: Refused, old: Wallet, monkeypatch: pytest.MonkeyPatch
) -> None:
    async def begin(
        session: object, patient: Wallet, compartment: bytes, save: Callable[[Wallet], None]
    ) -> None:
        secret = wallets.KeptCompartment(compartment, 1, make_compartment(1, 1))
        save(patient.keeping(secret))
        raise error

    monkeypatch.setattr(epochs, "begin_epoch", begin)
    assert refused(keys.app, "renew", "00" * 16)["error"]["code"] == error.code
    kept = wallets.load(Path("ada.wallet"), PASSPHRASE).compartments
    assert len(kept) == (1 if error.code == "rpc.timeout" else 0)
