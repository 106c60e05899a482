"""What is sealed: it opens for whoever has the slip, says little by its length, and bad bytes are refused."""

from __future__ import annotations

import zlib
from datetime import date
from decimal import Decimal
from typing import Any

import msgspec
import pytest
from hypothesis import given, settings, strategies as st

from consilium.applications.prescription.model import document
from consilium.applications.prescription.model.document import Dispense, Limits, Note, Prescription, Text
from consilium.client.crypto import boxes, texts
from consilium.client.wallet import Wallet
from consilium.ledger.errors import Refused

KEY, CHAIN, SLIP = bytes(32), b"c" * 32, b"s" * 32
DOCTOR, PHARMACY = Wallet.create("ada"), Wallet.create("linden")


def text(bundle: bytes = b"{}") -> Text:
    prescription = Prescription(
        bundle=bundle,
        request="rx1",
        patient=("id|pat",),
        medicine="Ramipril 5 mg",
        products=("pzn|1",),
        amount=Decimal("28"),
        unit="tablet",
        written=date(2026, 3, 2),
    )
    limits = Limits(total=Decimal(28), portion=Decimal(28), unit="tablet", from_ms=0, until_ms=1)
    return document.sign_text(
        DOCTOR,
        CHAIN,
        key=SLIP,
        clinic=b"k" * 16,
        prescription=prescription,
        limits=limits,
        signed_ms=5,
    )


def note(count: int, size: int = 0) -> Note:
    found = Note()
    for number in range(count):
        found = document.with_signed_entry(
            found,
            PHARMACY,
            CHAIN,
            pharmacy=PHARMACY.identity,
            key=SLIP,
            entry_kind="fill",
            amount=Decimal(1),
            dispenses=[Dispense(id=f"d{number}", resource=noise(size, number))],
            time_ms=number,
        )
    return found


def refused(sealed: bytes, key: bytes = KEY) -> str:
    with pytest.raises(Refused) as refusal:
        document.open_text(key, sealed)
    return refusal.value.code


def noise(size: int, number: int = 0) -> bytes:
    """Bytes that cannot be packed."""
    return bytes(boxes.encrypt(KEY, number.to_bytes(24, "big"), bytes(size), b""))


def test_an_encrypted_text_decrypts_only_with_the_slip_key() -> None:
    sealed = document.seal_text(KEY, text(b"<Bundle/>"))
    assert document.open_text(KEY, sealed) == text(b"<Bundle/>")
    assert b"Ramipril" not in sealed
    assert refused(sealed, b"k" * 32) == "prescription.text_differs"
    assert refused(document.seal_note(KEY, note(1))) == "prescription.text_differs"


def test_ciphertexts_are_padded_to_fixed_lengths() -> None:
    short = {len(document.seal_text(KEY, text(b"x" * size))) for size in (0, 10, 1_000, 5_000)}
    assert short == {len(document.seal_note(KEY, note(1)))} == {texts.LENGTHS[0]}
    assert len(document.seal_text(KEY, text(noise(20_000)))) == texts.LENGTHS[2]
    with pytest.raises(Refused, match="too_long"):
        document.seal_text(KEY, text(noise(70_000)))


def test_an_oversized_note_keeps_all_entries_and_drops_the_oldest_resources() -> None:
    opened = document.open_note(KEY, document.seal_note(KEY, note(20, 6_000)))
    assert (opened.given(), len(opened.entries)) == (20, 20)
    assert [len(resources) for resources in opened.resources] == [0] * 10 + [1] * 10
    assert opened.resources[-1] == (noise(6_000, 19),)


def test_signatures_are_valid_only_for_one_slip_on_one_network() -> None:
    signed = text()
    assert document.is_signed(signed, CHAIN)
    assert not document.is_signed(signed, b"d" * 32)
    assert not document.is_signed(msgspec.structs.replace(signed, key=b"t" * 32), CHAIN)
    (entry,) = note(1).entries
    assert document.is_entry_signed(entry, CHAIN, SLIP)
    assert not document.is_entry_signed(entry, CHAIN, b"t" * 32)
    assert not document.is_entry_signed(msgspec.structs.replace(entry, amount=Decimal(2)), CHAIN, SLIP)


@settings(max_examples=50)
@given(st.binary(max_size=200))
def test_decrypting_arbitrary_bytes_fails_with_an_error_code(raw: bytes) -> None:
    assert refused(raw) in ("codec.newer_version", "prescription.text_differs")


@pytest.mark.parametrize(
    "plain",
    [
        b"",
        b"\xff\xff\xff\xff",
        b"\0\0\0\x05hello",
        (packed := zlib.compress(bytes(50_000_000))) and len(packed).to_bytes(4, "big") + packed,
    ],
)
def test_a_malformed_plaintext_under_the_correct_key_is_rejected(plain: bytes) -> None:
    nonce: Any = bytes(24)
    sealed = b"\x01" + nonce + boxes.encrypt(KEY, nonce, plain, document._TEXT.prefix)
    assert refused(sealed) == "prescription.text_differs"
    assert refused(b"\x02" + sealed[1:]) == "codec.newer_version"
