"""Who may read the sealed text of a thing: whom it names, while it stands."""

from __future__ import annotations

import msgspec
import pytest

from consilium.contracts.kernel import fields
from consilium.contracts.kernel.operation import Contract, application_slot
from consilium.contracts.kernel.private_data_kinds import LetterKind
from consilium.ledger import codec
from consilium.ledger.state import MemoryState, Overlay

CLINIC, PHARMACY, KEY, DIGEST = b"c" * 16, b"p" * 16, b"k" * 32, b"d" * 32
PLACE = b"day" + b"number__"


class Slip(codec.Wire, frozen=True):
    """Under a day and a number."""

    clinic: fields.Who
    pharmacy: fields.Who | None
    key: fields.SigningKey
    sealed: fields.Letter | None
    until_ms: fields.Instant | None


class Last(codec.Wire, frozen=True):
    """Who gave of it last."""

    pharmacy: fields.Who


class Given(Slip, frozen=True):
    """One of which something was given."""

    last: Last | None


SLIPS = application_slot("paper", "slips", (3, 8), Slip, 256)
LETTER = LetterKind(SLIPS, "sealed", ("clinic", "pharmacy", "key"), "until_ms")
ISSUED = Slip(CLINIC, None, KEY, DIGEST, 1_000)


def state_of(slip: Slip) -> Overlay:
    state = Overlay(MemoryState())
    SLIPS.put(state, slip, b"day", b"number__")
    return state


def readers(slip: Slip, time_ms: int = 0) -> list[bytes]:
    state = state_of(slip)
    return [who for who in (CLINIC, PHARMACY, KEY) if LETTER.may_read(state, PLACE, who, time_ms)]


def test_only_the_readers_that_the_state_object_names_may_read() -> None:
    assert readers(ISSUED) == [CLINIC, KEY]
    assert readers(msgspec.structs.replace(ISSUED, pharmacy=PHARMACY)) == [CLINIC, PHARMACY, KEY]
    assert LETTER.named(state_of(ISSUED), PLACE, 0) == DIGEST


def test_a_reader_in_a_nested_field_may_read() -> None:
    slot = application_slot("paper", "given", (3, 8), Given, 256)
    kind = LetterKind(slot, "sealed", ("clinic", "last.pharmacy"))
    for last, expected in ((None, False), (Last(PHARMACY), True)):
        state = Overlay(MemoryState())
        slot.put(state, Given(CLINIC, None, KEY, DIGEST, 1_000, last), b"day", b"number__")
        assert kind.may_read(state, PLACE, PHARMACY, 0) == expected


def test_an_expired_or_deleted_object_or_one_without_private_data_has_no_readers() -> None:
    assert readers(ISSUED, 999) == [CLINIC, KEY]
    assert readers(ISSUED, 1_000) == []
    assert readers(msgspec.structs.replace(ISSUED, until_ms=None), 1_000) == [CLINIC, KEY]
    assert readers(msgspec.structs.replace(ISSUED, sealed=None)) == []
    assert LETTER.named(state_of(ISSUED), PLACE, 1_000) is None
    assert not LETTER.may_read(MemoryState(), PLACE, CLINIC, 0)
    with pytest.raises(ValueError, match="11 bytes"):
        LETTER.may_read(MemoryState(), PLACE[1:], CLINIC, 0)


def test_passcode_readers_lose_access_at_expiry_and_other_readers_after_the_grace_period() -> None:
    kind = LetterKind(SLIPS, "sealed", ("clinic",), "until_ms", guarded=("key",), kept_ms=500)
    state = state_of(ISSUED)
    found = {
        time_ms: (kind.may_read(state, PLACE, CLINIC, time_ms), kind.may_try(state, PLACE, KEY, time_ms))
        for time_ms in (999, 1_000, 1_499, 1_500)
    }
    assert found == {999: (True, True), 1_000: (True, False), 1_499: (True, False), 1_500: (False, False)}
    assert not kind.may_read(state, PLACE, KEY, 0)
    assert not kind.may_try(state, PLACE, CLINIC, 0)


def test_a_declaration_must_name_existing_fields_and_slots() -> None:
    with pytest.raises(ValueError, match="has no doctor, text"):
        LetterKind(SLIPS, "text", ("clinic", "doctor"))
    with pytest.raises(ValueError, match="has no doctor"):
        LetterKind(SLIPS, "sealed", ("clinic",), guarded=("doctor",))
    with pytest.raises(ValueError, match="has no readers"):
        LetterKind(SLIPS, "sealed", ())
    with pytest.raises(ValueError, match="not its own"):
        Contract("other", (), letters=(LETTER,))
    assert Contract("paper", (), (SLIPS,), letters=(LETTER,)).letters == (LETTER,)
