"""What was done before a command was refused stands in its one JSON value, beside the refusal."""

from __future__ import annotations

import json
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager
from dataclasses import replace
from pathlib import Path
from types import SimpleNamespace
from typing import Any

import pytest
import typer
from typer.testing import CliRunner

from consilium.appkit.cli.inputs import PASSPHRASE_VARIABLE
from consilium.appkit.cli.output import Report, reporting
from consilium.cli.consent import access as access_commands
from consilium.cli.context import new_wallet
from consilium.cli.context.nodes import Target
from consilium.cli.identity import keys
from consilium.cli.main import app
from consilium.client import wallet as wallets
from consilium.client.crypto.envelope import HeaderFields
from consilium.client.operations.charts import access, decisions
from consilium.client.operations.charts.access import Asked, Fetched
from consilium.client.operations.consent import representation as representing
from consilium.client.operations.records import epochs, records as recording
from consilium.client.wallet import Wallet
from consilium.ledger.errors import Refused
from consilium.testkit.memory.chain import wallet_of
from consilium.testkit.memory.commands import MemoryNode
from consilium.testkit.memory.network import MemoryNetwork, network
from tests.unit.client.operations.charts.charts_fixtures import IDS, Custody

NODE = "http://127.0.0.1:1"
"""Nobody is asked there: `Target.connect` is replaced."""
RECEIPT = SimpleNamespace(id=b"t" * 32, height=7, time_ms=9)
PATIENT = bytes(16)


def run(*arguments: str, status: int) -> Any:
    done = CliRunner().invoke(app, [*arguments, "--json"])
    assert done.exit_code == status, done.output
    assert "Traceback" not in done.stderr
    return json.loads(done.stdout)


@asynccontextmanager
async def nobody(*_: object, **__: object) -> AsyncIterator[Any]:
    """In place of a node, or of custodians: its state says nothing."""

    async def state(key: bytes) -> tuple[None, int]:
        return None, 0

    yield SimpleNamespace(state=state), SimpleNamespace(chain_id=bytes(32))


@asynccontextmanager
async def no_custodians(*_: object, **__: object) -> AsyncIterator[Any]:
    yield []


@pytest.fixture(autouse=True)
def wallet(monkeypatch: pytest.MonkeyPatch, tmp_path: Path) -> Wallet:
    monkeypatch.chdir(tmp_path)
    monkeypatch.setenv(PASSPHRASE_VARIABLE, "a sentence of words")
    monkeypatch.setattr(Target, "connect", nobody)
    for module in (keys, new_wallet):
        monkeypatch.setattr(module, "custodians", no_custodians)
    made = Wallet.create("lee")
    wallets.save(made, Path("lee.wallet"), "a sentence of words")
    return made


@pytest.fixture
def custody(monkeypatch: pytest.MonkeyPatch) -> Custody:
    """Custodians as the reader's own tests have them, whose records say what they are."""
    made = Custody(monkeypatch)
    header: Any = SimpleNamespace(fields=HeaderFields("Observation", "o", "application/fhir+json"))

    async def collect(session: Any, asked: Asked, *custodians: Any, **options: Any) -> Fetched:
        found = await made._collect(session, asked, custodians, **options)
        return Fetched(tuple(replace(one, header=header) for one in found.opened), found.withheld)

    monkeypatch.setattr(access, "collect", collect)
    monkeypatch.setattr(decisions, "_write", lambda *kept: None)  # these have no keys
    return made


def read(*named: bytes) -> tuple[str, ...]:
    chosen = [word for record in named for word in ("--record", record.hex())]
    return (
        "records",
        "read",
        "--node",
        NODE,
        "--custodian",
        NODE,
        "--wallet",
        "lee.wallet",
        "--out",
        "o",
        *chosen,
    )


def test_a_withheld_record_does_not_prevent_reading_the_others(custody: Custody) -> None:
    custody.broken = {IDS[1]: "vault.unknown"}
    told = run(*read(*IDS[:3]), status=1)
    assert [one["record"] for one in told["records"]] == [IDS[0].hex(), IDS[2].hex()]
    ((withheld,),) = (one["withheld"] for one in told["requests"])
    assert (withheld["record"], withheld["code"]) == (IDS[1].hex(), "vault.unknown")
    assert (told["denied"], told["error"]["code"]) == (0, "vault.unknown")
    assert all(Path(one["file"]).is_file() for one in told["records"])
    assert len(json.loads(Path("o/index.json").read_bytes())) == 2


def test_text_output_reports_both_the_read_and_the_denied_records(custody: Custody) -> None:
    custody.broken, custody.denied = {IDS[1]: "vault.unknown"}, frozenset({IDS[300]})
    done = CliRunner().invoke(app, list(read(*IDS[:301])))
    assert done.exit_code == 1
    assert "255 records" in done.stdout
    assert "DENY 45 records" in done.stdout
    assert "vault.unknown" in done.stderr


def test_a_command_without_a_partial_result_outputs_only_the_error(custody: Custody) -> None:
    custody.broken = {IDS[0]: "whole custodian.stale"}
    assert list(run(*read(IDS[0]), status=1)) == ["error"]


def test_the_final_result_replaces_a_partial_result_and_is_printed_once(
    capsys: pytest.CaptureFixture[str],
) -> None:
    def work(report: Report) -> None:
        report.stands({"done": 1})
        report.result({"done": 2}, lambda console: None)
        raise Refused("rpc.timeout")

    with pytest.raises(typer.Exit), reporting(True) as report:
        work(report)
    assert json.loads(capsys.readouterr().out) == {"done": 2}


@pytest.mark.parametrize("command", ["renew", "takeover"])
def test_a_committed_transaction_is_reported_if_a_custodian_rejects_its_share(
    command: str, monkeypatch: pytest.MonkeyPatch, wallet: Wallet
) -> None:
    async def begin(*_: object, **__: object) -> Any:
        return wallet, RECEIPT

    async def take_over(*_: object, **__: object) -> Any:
        return SimpleNamespace(
            wallet=SimpleNamespace(compartments=["general"]), session=None, committed=RECEIPT
        )

    async def refuse(*_: object, **__: object) -> None:
        raise Refused("vault.behind")

    monkeypatch.setattr(epochs, "begin_epoch", begin)
    monkeypatch.setattr(representing, "take_over", take_over)
    monkeypatch.setattr(recording, "deliver_begun", refuse)
    common = ("--node", NODE, "--wallet", "lee.wallet")
    if command == "renew":
        told = run("keys", "renew", "00" * 16, *common, status=1)
    else:
        told = run("representation", "takeover", *common, "--out", "own.wallet", status=1)
        assert told["file"] == "own.wallet"
    assert (told["transaction"], told["error"]["code"]) == (RECEIPT.id.hex(), "vault.behind")


async def test_delivered_shares_are_reported_if_a_later_custodian_rejects_its_share(
    monkeypatch: pytest.MonkeyPatch, capsys: pytest.CaptureFixture[str]
) -> None:
    async with network() as care:

        @asynccontextmanager
        async def here() -> AsyncIterator[Any]:
            yield care.rpc, care.harness.genesis

        async def refuse(*parcels: bytes) -> None:
            raise Refused("custodian.not_ours")

        @asynccontextmanager
        async def two(*_: object, **__: object) -> AsyncIterator[Any]:
            refusing = SimpleNamespace(deposit_share=refuse)
            yield [
                SimpleNamespace(institution=care.north.identity, rpc=care.rpc),
                SimpleNamespace(institution=care.south.identity, rpc=refusing),
            ]

        monkeypatch.setattr(keys, "custodians", two)
        node: Any = SimpleNamespace(connect=here)
        with pytest.raises(typer.Exit), reporting(True) as report:
            await keys._deliver(report, node, [], care.petra, care.petra.identity)
        told = json.loads(capsys.readouterr().out)
        assert told["custodians"] == [care.north.identity.hex()]
        assert told["error"]["code"] == "custodian.not_ours"


def test_the_accounting_is_returned_even_if_an_old_receipt_is_unavailable() -> None:
    async def forgetful(care: MemoryNetwork) -> None:
        async def receipt(transaction: bytes) -> bytes:
            raise Refused("chain.before_snapshot")

        care.rpc.verdict_receipt = receipt  # type: ignore[attr-defined]

    wallets.save(wallet_of("petra"), Path("petra.wallet"), "a sentence of words")
    asked = (
        "accounting",
        "--node",
        "here",
        "--wallet",
        "petra.wallet",
        "--out",
        "out",
        "--receipts",
        "--json",
    )
    done = CliRunner().invoke(access_commands.app, asked, obj=MemoryNode(forgetful).find)
    told = json.loads(done.stdout)
    assert (done.exit_code, len(told["lines"]), told["out"]) == (1, 1, "out")
    assert told["error"]["code"] == "chain.before_snapshot"
