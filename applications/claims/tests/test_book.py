"""An institution's book keeps what it was told, whoever else has the file open."""

from __future__ import annotations

import sqlite3
from pathlib import Path

import pytest

from consilium.applications.claims import store as books
from consilium.applications.claims.model.documents import Reply
from consilium.applications.claims.model.private_data import BillText, SignedReply
from consilium.applications.claims.store import ClaimsDatabase, KnownClaim
from consilium.applications.claims.tests.test_plan import bill, line
from consilium.ledger.errors import Refused

CLAIM = KnownClaim(b"c" * 16, b"l" * 16, b"n" * 16, b"s" * 16, 0, BillText(bill(line("VISIT")), ()), None)


async def test_a_file_that_was_locked_is_written_durably_again(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(books, "LOCK_TIMEOUT_S", 0.01)
    async with ClaimsDatabase(tmp_path / "book") as book:
        await book.keep_claim(CLAIM)
        other = sqlite3.connect(tmp_path / "book", isolation_level=None)
        other.execute("BEGIN IMMEDIATE")
        book.taken(CLAIM.id)
        with pytest.raises(Refused, match="locked"):
            await book.claim(CLAIM.id)
        other.execute("ROLLBACK")
        other.close()
        assert await book._rows("PRAGMA synchronous") == [(2,)]
        assert await book.claim(CLAIM.id) == CLAIM


async def test_who_read_a_claim_before_its_answer_does_not_erase_that(tmp_path: Path) -> None:
    said = Reply(document=b"", names=(), claim=(), outcome="granted", currency="USD", lines=())
    answered = CLAIM._replace(reply=SignedReply(CLAIM.id, said, bytes(32), bytes(64)))
    async with ClaimsDatabase(tmp_path / "book") as book:
        for one in (CLAIM, answered, CLAIM):
            await book.keep_claim(one)
        assert await book.claim(CLAIM.id) == answered
