"""`consilium guest`: a link that people can send, with a QR code, and a passcode apart from it."""

from __future__ import annotations

import json
from pathlib import Path
from typing import Any
from unittest.mock import AsyncMock

import pytest
from typer.testing import CliRunner

from consilium.appkit.cli import signing
from consilium.appkit.cli.inputs import PASSPHRASE_VARIABLE
from consilium.cli.patients.guest import app
from consilium.client import wallet as wallets
from consilium.client.documents import share_link
from consilium.client.operations.charts import guests
from consilium.client.wallet import Cost
from consilium.ledger.errors import Refused
from consilium.testkit.memory.chain import START_MS, wallet_of
from consilium.testkit.memory.commands import MemoryNode
from consilium.testkit.memory.network import MemoryNetwork, later

BY = ("--node", "there", "--wallet", "petra.wallet")


@pytest.fixture(autouse=True)
def petra(monkeypatch: pytest.MonkeyPatch, tmp_path: Path) -> None:
    monkeypatch.chdir(tmp_path)
    monkeypatch.setenv(PASSPHRASE_VARIABLE, "a sentence of words")
    monkeypatch.setattr(signing, "wall_ms", lambda: START_MS + 10_000)
    wallets.save(wallet_of("petra"), Path("petra.wallet"), "a sentence of words", Cost(1, 8 * 1024))


def run(*arguments: str, node: MemoryNode | None = None, status: int = 0) -> str:
    done = CliRunner().invoke(app, [*arguments, *BY], obj=(node or MemoryNode()).find)
    assert done.exit_code == status, done.output
    return done.stdout


def test_invite_shows_the_link_as_a_qr_code_and_the_passcode_separately() -> None:
    said = run("invite", "Dr Miller", "--for", "2d")
    assert "#/open/" in said
    assert "passcode: " in said
    assert "█" in said
    assert "passcode" not in run("invite", "Dr Miller", "--no-passcode")
    made = json.loads(run("invite", "Dr Miller", "--no-passcode", "--json"))
    assert (made["label"], made["passcode"]) == ("Dr Miller", None)


def test_list_includes_each_links_token_and_passcode() -> None:
    made: list[guests.Invited] = []

    async def invited(care: MemoryNetwork) -> None:
        made.append(await guests.invite(care.patient, "Aunt Jo", not_after_ms=later(care)))
        await care.tick()

    found: list[dict[str, Any]] = json.loads(run("list", "--json", node=MemoryNode(invited)))
    (link,) = made
    assert [(one["label"], one["token"], one["passcode"], one["state"]) for one in found] == [
        ("Aunt Jo", link.token, link.passcode, "active")
    ]
    assert "Aunt Jo" in run("list", node=MemoryNode(invited))


def test_a_malformed_link_is_rejected_before_a_node_is_contacted() -> None:
    asked = ("open", "https://hospital.example/#/open/abc", "--node", "http://x", "--out", "o", "--json")
    done = CliRunner().invoke(app, asked)
    assert json.loads(done.stdout)["error"]["code"] == "guest.bad_link"


@pytest.mark.parametrize("separator", [(), ("--",)])
@pytest.mark.parametrize("prefix", ["-h", "--", "-_", "ab"])
def test_open_accepts_every_bare_token(
    prefix: str, separator: tuple[str, ...], monkeypatch: pytest.MonkeyPatch
) -> None:
    token, open_link = prefix.ljust(22, "A"), AsyncMock(side_effect=Refused("guest.unknown"))
    monkeypatch.setattr("consilium.cli.patients.guest._open_link", open_link)
    arguments = ("open", "--node", "http://127.0.0.1:1", "--out", "chart", *separator, token)
    result = CliRunner().invoke(app, arguments, input="123456\n", help_option_names=["-h", "--help"])
    assert open_link.called, result.output
    _, link, _ = open_link.call_args.args
    assert share_link.token_of(share_link.secret_in(link)) == token


def test_invite_rejects_too_long_a_period_and_an_unknown_category() -> None:
    assert (
        json.loads(run("invite", "x", "--for", "91d", "--json", status=1))["error"]["code"]
        == "guest.bad_period"
    )
    asked = ("invite", "x", "--class", "secrets", "--json")
    assert json.loads(run(*asked, status=2))["error"]["code"] == "cli.bad_value"
