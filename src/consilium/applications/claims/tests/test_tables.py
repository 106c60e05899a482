"""What others wrote stays text on a clerk's terminal."""

from __future__ import annotations

from io import StringIO
from typing import Any

import pytest
from msgspec.structs import replace
from rich.console import Console

from consilium.appkit.cli.output import Answer
from consilium.applications.claims.cli import tables
from consilium.applications.claims.cli.tables import ClaimStatus
from consilium.applications.claims.database.store import KnownClaim
from consilium.applications.claims.model.documents import ResponseDocument
from consilium.applications.claims.model.private_data import BillText, SignedReply
from consilium.applications.claims.tests.plan_fixtures import bill, line
from consilium.applications.claims.tests.words_fixtures import SENT_MS, state
from consilium.ledger.errors import Refused

EVIL = "[red]Visit[/] \x1b]0;owned\x07\x1b[2J\u202egnp.exe"
CLINIC, PAYER = b"c" * 16, b"p" * 16


def seen(now: str = "open", reply: ResponseDocument | None = None, **other: Any) -> ClaimStatus:
    asked = replace(bill(line(called=EVIL)), numbers=(f"s|{EVIL}",), patient=(f"s|{EVIL}",))
    answer = None if reply is None else SignedReply(b"i" * 16, reply, bytes(32), bytes(64))
    claim = KnownClaim(b"i" * 16, b"l" * 16, CLINIC, PAYER, 0, BillText(asked, ()), answer)
    return ClaimStatus(claim, state(now, **other))


def shown(answer: Answer) -> str:
    console = Console(file=StringIO(), width=200, highlight=False)
    console.print(answer.shown)
    return console.file.getvalue()  # type: ignore[attr-defined,no-any-return]


@pytest.mark.parametrize(
    "answer",
    [
        tables.list_answer([seen()], PAYER, SENT_MS, {b"u" * 16: Refused("claims.unreadable", EVIL)}),
        tables.claim_answer(seen(), SENT_MS, EVIL, None),
    ],
)
def test_markup_and_control_characters_from_other_parties_have_no_effect(answer: Answer) -> None:
    text = shown(answer)
    assert "[red]Visit[/]" in text
    assert not {"\x1b", "\x07", "\u202e"} & {*text}


def test_an_inconsistent_response_is_flagged() -> None:
    said = ResponseDocument(
        document=b"", names=(), claim=(), outcome="granted", currency="USD", lines=(), paid=900_00
    )
    answer = tables.claim_answer(seen("granted", said), SENT_MS, None, None)
    assert "900.00 USD is approved" in answer.value["fault"]
    assert "is inconsistent" in shown(answer)
