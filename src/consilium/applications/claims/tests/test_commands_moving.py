"""The commands with which a patient changes payers, and an institution keeps a claim, as they are typed."""

from __future__ import annotations

import asyncio
from decimal import Decimal
from pathlib import Path
from typing import Any

import pytest

from consilium.appkit.cli import inputs, signing
from consilium.appkit.cli.inputs import PASSPHRASE_VARIABLE
from consilium.applications.claims import client
from consilium.applications.claims.cli.payer_transfer import app
from consilium.applications.claims.database.store import ClaimsDatabase, KnownClaim, KnownCover
from consilium.applications.claims.model.cards import Card
from consilium.applications.claims.model.documents import Decided, ResponseDocument
from consilium.applications.claims.model.private_data import BillText, CoverText, signed
from consilium.applications.claims.tests.plan_fixtures import bill, cover, line
from consilium.client import wallet as wallets
from consilium.client.wallet import Cost
from consilium.testkit.memory.chain import START_MS, wallet_of
from consilium.testkit.memory.commands import MemoryNode
from consilium.testkit.memory.network import MemoryNetwork

PASSPHRASE = "a sentence of words"
OLD, NEW, CLINIC = (wallet_of(f"institution {number}") for number in range(3))
CARD = Card(OLD.identity, b"\x80 pat's old card")
LATER = Card(NEW.identity, b"\x80 pat's new card")
PERSON = b"pat, to everyone"
BY_NEW = ("--wallet", "new.wallet", "--book", "new.sqlite")
PHYSIO = bill(line("PHYSIO", units=Decimal(10)), use="standard", document=b"")
REPLY = ResponseDocument(
    document=b"",
    names=(),
    claim=PHYSIO.names,
    outcome="granted",
    use="standard",
    currency="USD",
    lines=(Decided(number=1),),
    number="AUTH-7",
)
ANSWERED = signed(OLD, bytes(32), CARD.at(CLINIC.point).claim(0), REPLY)
ASKED = KnownClaim(
    ANSWERED.claim, CARD.look, CLINIC.identity, OLD.identity, 0, BillText(PHYSIO, ()), ANSWERED
)


def covered(card: Card) -> CoverText:
    return CoverText(
        PERSON, cover(document=b"", names=(f"Coverage|{card.secret[-8:].decode()}",)), None, card.point
    )


@pytest.fixture(autouse=True)
def files(monkeypatch: pytest.MonkeyPatch, tmp_path: Path) -> None:
    """Both payers have a book, in which the patient stands."""
    monkeypatch.setenv(PASSPHRASE_VARIABLE, PASSPHRASE)
    for module in (signing, inputs):  # the network in memory has a clock of its own
        monkeypatch.setattr(module, "wall_ms", lambda: START_MS)
    monkeypatch.chdir(tmp_path)
    wallets.save(NEW, Path("new.wallet"), PASSPHRASE, Cost(1, 8 * 1024))

    async def write() -> None:
        for name, card, owner in (("claims.sqlite", CARD, OLD), ("new.sqlite", LATER, NEW)):
            async with ClaimsDatabase(Path(name)) as book:
                await book.keep_cover(KnownCover(card, card.at(owner.point), 0, covered(card)))
                if card is CARD:
                    await book.keep_claim(ASKED)

    asyncio.run(write())


async def lived(care: MemoryNetwork) -> None:
    """The clinic `west` asked the old payer, `north`, for physiotherapy; `south` covers the patient now."""
    for session, card in ((care.north, CARD), (care.south, LATER)):
        await client.cover(session, card, covered(card))
    view = CARD.at(CLINIC.point)
    await client.submit(care.west, view, ASKED.text, number=0)
    await client.answer(care.north, view, ASKED.id, ANSWERED, units=[10])


NODE: Any = MemoryNode(lived)


def test_a_patient_changes_payers() -> None:
    Path("card.txt").write_text(f"{CARD.code}\n")
    asked = ("ask-move", "card.txt", "--to", NEW.identity.hex(), "--until", "30d", "--out", "move.json")
    assert NODE.run(app, *asked)["payer"] == OLD.identity.hex()
    NODE.run(app, "hand-over", "move.json", "--out", "history.sealed")
    assert NODE.run(app, "take-over", "history.sealed", "new card", *BY_NEW) == {
        "from": OLD.identity.hex(),
        "claims": 1,
    }
    (left,) = NODE.run(app, "authorised", "new card", *BY_NEW, "--out", "history.json")
    assert (left["number"], left["units"]) == ("AUTH-7", 10)
    assert b"AUTH-7" in Path("history.json").read_bytes()


def test_the_provider_code_cannot_request_a_history_transfer() -> None:
    asked = ("ask-move", CARD.shown.code, "--to", NEW.identity.hex(), "--until", "30d", "--out", "move.json")
    assert NODE.run(app, *asked, status=1)["error"]["code"] == "claims.bad_code"


def test_an_archived_claim_verifies_and_a_modified_copy_does_not() -> None:
    kept = NODE.run(app, "keep", ASKED.id.hex(), "--out", "one.claim")
    assert kept["state"] == "granted"
    known = NODE.run(app, "check-copy", "one.claim")
    assert (known["state"], known["answer"], known["provider"]) == (
        "granted",
        "granted",
        CLINIC.identity.hex(),
    )
    Path("one.claim").write_bytes(Path("one.claim").read_bytes().replace(b"granted", b"denied!"))
    assert NODE.run(app, "check-copy", "one.claim", status=1)["error"]["code"].startswith(
        ("claims.", "codec.")
    )
