"""Wallets that one client writes and the other opens; what they sign is the same."""

from __future__ import annotations

import json
from collections.abc import Callable
from pathlib import Path
from typing import Any

import pytest

from consilium.client.crypto.sharing import make_compartment
from consilium.client.wallet import Cost, KeptCompartment, Wallet, recovery_words
from consilium.ledger.transaction import Operation, sign_transaction

GOLDEN = Path(__file__).resolve().parents[1] / "golden" / "client"
PASSPHRASE = "ein Satz aus mehreren Wörtern"
CHEAP = Cost(passes=1, memory_bytes=8 * 1024)

Client = Callable[..., Any]


@pytest.mark.parametrize("name", ["wallet.json", "wallet-1.json", "wallet-2.json"])
def test_golden_wallets_open(client: Client, name: str) -> None:
    golden = json.loads((GOLDEN / name).read_text("utf-8"))
    opened = client("open", file=golden["file"], passphrase="golden passphrase")
    for field in ("identity", "label", "role", "encryption_public", "point"):
        assert opened[field] == golden[field]


def test_python_opens_a_wallet_that_javascript_created(client: Client) -> None:
    made = client("make", label="Ada", passphrase=PASSPHRASE)
    opened = Wallet.opened(bytes.fromhex(made["file"]), PASSPHRASE)
    assert (opened.identity.hex(), opened.label, opened.role) == (made["identity"], "Ada", "patient")
    assert opened.signing.public.hex() == made["signing"]
    assert recovery_words.words_of(opened) == made["words"]
    assert client("restore", words=made["words"].upper())["identity"] == made["identity"]


def test_javascript_opens_a_python_wallet_without_losing_data(client: Client) -> None:
    kept = KeptCompartment(b"\x05" * 16, 3, make_compartment(2, 3))
    mine = Wallet.create("Grace").keeping(kept).speaking_for(b"\x07" * 16)
    opened = client("open", file=mine.sealed(PASSPHRASE, CHEAP).hex(), passphrase=PASSPHRASE)
    assert (opened["identity"], opened["compartments"]) == ("07" * 16, 1)
    again = Wallet.opened(bytes.fromhex(opened["file"]), PASSPHRASE)
    assert (again.root, again.compartments, again.identity) == (mine.root, mine.compartments, mine.identity)


def test_bad_files_and_passphrases_are_told_apart(client: Client) -> None:
    file = Wallet.create("Ada").sealed(PASSPHRASE, CHEAP)
    flipped = bytearray(file)
    flipped[-40] ^= 1
    newer = file.replace(b"wallet 3\n", b"wallet 9\n")
    for raw, passphrase, code in (
        (file, "another passphrase", "wallet.wrong_passphrase"),
        (file, "", "wallet.wrong_passphrase"),
        (bytes(flipped), PASSPHRASE, "wallet.damaged"),
        (file[:50], PASSPHRASE, "wallet.damaged"),
        (b"%PDF-1.7 no wallet", PASSPHRASE, "wallet.damaged"),
        (newer, PASSPHRASE, "wallet.wrong_version"),
    ):
        assert client("open", file=raw.hex(), passphrase=passphrase) == {"refused": code}
    assert client("make", label="Ada", passphrase="short") == {"refused": "wallet.weak_passphrase"}
    assert client("restore", words="abandon " * 24) == {"refused": "wallet.bad_words"}


def test_javascript_and_python_sign_a_transaction_to_the_same_bytes(client: Client) -> None:
    mine = Wallet.create("Ada")
    operations = [Operation("consent.revoke", b"\x91\xc4\x10" + bytes(16)), Operation("x" * 40, bytes(300))]
    signed = sign_transaction(
        mine.signing,
        chain_id=b"\x01" * 32,
        sender=mine.identity,
        nonce=b"\x02" * 16,
        valid_until=1_800_000_000_000,
        operations=operations,
    )
    made = client(
        "sign",
        file=mine.sealed(PASSPHRASE, CHEAP).hex(),
        passphrase=PASSPHRASE,
        chain_id="01" * 32,
        nonce="02" * 16,
        valid_until=1_800_000_000_000,
        bodies=[(one.name, one.body.hex()) for one in operations],
    )
    assert made == {"id": signed.id.hex(), "bytes": signed.raw.hex()}
