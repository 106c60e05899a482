"""`consilium access`: a file beside the proof says what the proof does, or is named as one that does not; and what is
printed is what is written."""

from __future__ import annotations

import json
from pathlib import Path

import pytest
from typer.testing import CliRunner

from consilium.appkit.cli.inputs import PASSPHRASE_VARIABLE
from consilium.cli.consent import access
from consilium.client import wallet as wallets
from consilium.client.operations.charts.disclosures import Accounting
from consilium.client.operations.identity import identity
from consilium.client.wallet import Cost, Wallet
from consilium.ledger.errors import Refused
from consilium.testkit.memory.chain import wallet_of
from consilium.testkit.memory.commands import MemoryNode
from consilium.testkit.memory.network import MemoryNetwork
from tests.unit.client.operations.charts.disclosures_fixtures import opened_without_a_quorum


def exported(tmp_path: Path, form: access.Format) -> tuple[Path, Accounting]:
    found = opened_without_a_quorum()
    path = tmp_path / access.FILES[form]
    path.write_bytes(access._rendered(found, form))
    return path, found


@pytest.mark.parametrize("form", list(access.Format))
def test_an_unchanged_export_matches_the_proof_and_a_missing_one_is_skipped(
    tmp_path: Path, form: access.Format
) -> None:
    path, found = exported(tmp_path, form)
    assert access._compare_file(path, found, form) == []
    path.unlink()
    assert access._compare_file(path, found, form) is None


@pytest.mark.parametrize("form", list(access.Format))
def test_a_modified_export_file_fails_verification(tmp_path: Path, form: access.Format) -> None:
    path, found = exported(tmp_path, form)
    raw = path.read_bytes()
    for changed in (
        b"",
        raw[: len(raw) // 2],
        raw + b"x",
        raw * 3,
        raw.replace(b"danger-to-life", b"unknown"),
    ):
        path.write_bytes(changed)
        with pytest.raises(Refused) as refused:
            access._compare_file(path, found, form)
        assert refused.value.code == "accounting.broken"


@pytest.fixture
def petra(monkeypatch: pytest.MonkeyPatch, tmp_path: Path) -> Path:
    monkeypatch.chdir(tmp_path)
    monkeypatch.setenv(PASSPHRASE_VARIABLE, "a sentence of words")
    wallets.save(wallet_of("petra"), Path("petra.wallet"), "a sentence of words", Cost(1, 8 * 1024))
    return Path("petra.wallet")


@pytest.mark.parametrize("form", list(access.Format))
def test_the_printed_accounting_equals_the_exported_file(petra: Path, form: access.Format) -> None:
    asked = ("accounting", "--node", "here", "--wallet", str(petra), "--out", "out", "--format", form.value)
    done = CliRunner().invoke(access.app, asked, obj=MemoryNode().find)
    assert done.exit_code == 0, done.output
    assert done.stdout_bytes == Path("out", access.FILES[form]).read_bytes()


def test_a_patient_can_request_the_accounting_with_an_added_key(petra: Path) -> None:
    """A key that was given by guardians speaks for the patient, and is no part of the patient's first wallet."""
    card = Wallet.create("card")
    wallets.save(card, Path("card.wallet"), "a sentence of words", Cost(1, 8 * 1024))

    async def added(care: MemoryNetwork) -> None:
        await identity.add_key(care.patient, card)
        await care.tick()

    who = wallet_of("petra").identity.hex()
    asked = ("accounting", "--node", "here", "--wallet", "card.wallet", "--json")
    node = MemoryNode(added)
    done = CliRunner().invoke(access.app, [*asked, "--as", who], obj=node.find)
    assert (done.exit_code, json.loads(done.stdout)["patient"]) == (0, who), done.output
    assert CliRunner().invoke(access.app, asked, obj=node.find).exit_code == 1
