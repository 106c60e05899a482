"""Acts that somebody signs at home and a member hands in: written and read whole, or refused."""

from __future__ import annotations

from typing import Any

import msgspec
import pytest
from hypothesis import given, strategies as st

from consilium.client.operations.identity import carried
from consilium.client.session import Session
from consilium.client.wallet import Wallet
from consilium.ledger.errors import Refused
from consilium.ledger.genesis import GENESIS_VERSION, Genesis
from consilium.ledger.validators import Validator
from tests.unit.contracts.samples.slips import Claim, Release
from tests.unit.contracts.samples.visits import Keep

KEY = carried.new_key()
CHAIN, SLIP, CARRIER = bytes(32), b"\x01" * 16, b"\x02" * 16
END_MS = 1_800_000_000_000
QR_BYTES_MAX = 2_953
"""What the largest QR code holds at the lowest level of correction."""


def claim(carrier: bytes | None = CARRIER, chain_id: bytes = CHAIN) -> carried.Carried[Claim]:
    body = Claim(SLIP, carried.UNSIGNED)
    return carried.sign(KEY, chain_id, "slips.claim", body, not_after_ms=END_MS, carrier=carrier)


def outcome(raw: bytes) -> carried.Carried[Claim] | str:
    """What is read, or why not."""
    try:
        return carried.read(raw, "slips.claim", Claim)
    except Refused as refusal:
        return refusal.code


def code_of(raw: bytes, operation: str = "slips.claim", kind: type[Any] = Claim) -> str:
    with pytest.raises(Refused) as refused:
        carried.read(raw, operation, kind)
    return refused.value.code


@given(
    st.none() | st.binary(min_size=16, max_size=16),
    st.binary(min_size=16, max_size=16),
    st.integers(0, 1 << 62),
)
def test_a_relayed_operation_round_trips_through_its_file(
    carrier: bytes | None, slip: bytes, end_ms: int
) -> None:
    body = Claim(slip, carried.UNSIGNED)
    signed = carried.sign(KEY, CHAIN, "slips.claim", body, not_after_ms=end_ms, carrier=carrier)
    raw = carried.write(signed)
    assert carried.read(raw, "slips.claim", Claim) == signed
    assert (signed.act.carrier, signed.act.not_after, signed.body.slip) == (carrier, end_ms, slip)
    assert len(raw) < QR_BYTES_MAX


def test_a_file_is_accepted_only_for_the_expected_operation() -> None:
    raw = carried.write(claim())
    assert code_of(raw, "visits.keep", Keep) == "carried.wrong_file"
    # A stranger's file names what it likes: what is signed for one operation is good for no other.
    renamed = raw.replace(b"slips.claim", b"visits.keep")
    assert code_of(renamed, "visits.keep", Keep) == "carried.bad_signature"


@given(st.data())
def test_a_corrupted_byte_in_the_file_is_detected(data: st.DataObject) -> None:
    raw = bytearray(carried.write(claim()))
    at = data.draw(st.integers(0, len(raw) - 1))
    raw[at] ^= data.draw(st.integers(1, 255))
    read = outcome(bytes(raw))
    # The last digit of base64 has bits that stand for nothing.
    noticed = isinstance(read, str) and read.startswith(
        ("carried.wrong_file", "carried.bad_signature", "codec.")
    )
    assert noticed or read == claim()


@pytest.mark.parametrize("raw", [b"", b"{}", b"[" * 20_000, b"\xff", b" " * (carried.FILE_BYTES_MAX + 1)])
def test_a_malformed_file_is_refused(raw: bytes) -> None:
    assert code_of(raw) == "carried.wrong_file"


def test_a_newer_or_unknown_file_format_is_refused() -> None:
    assert code_of(carried.write(claim()).replace(b"carried/1", b"carried/2")) == "codec.newer_version"
    assert code_of(carried.write(claim()).replace(b"carried/1", b"another/1")) == "carried.wrong_file"


def test_the_longest_body_fits_in_a_file() -> None:
    longest = carried.File(
        carried.FORMAT,
        carried.Hex32(CHAIN),
        "a" * carried.OPERATION_NAME_CHARS_MAX,
        carried.Hex32(KEY.public),
        bytes(carried.OPERATION_BODY_BYTES_MAX),
    )
    assert len(carried.encode_json(longest)) <= carried.FILE_BYTES_MAX


async def test_only_the_named_relayer_on_the_same_network_can_submit() -> None:
    genesis = Genesis(GENESIS_VERSION, "test", 1, [Validator(KEY.public, bytes(16))], [])
    submitted: list[tuple[str, Any]] = []

    class Handing(Session):
        async def act(self, name: str, body: Any, *, certified: bool = False) -> Any:
            submitted.append((name, body))

    rpc: Any = None
    session = Handing(rpc, genesis, Wallet.create("pharmacy"), sender=CARRIER)
    with pytest.raises(Refused, match=r"genesis\.wrong_network"):
        await carried.hand_in(session, claim())
    with pytest.raises(Refused, match=r"carried\.other_carrier"):
        await carried.hand_in(session, claim(b"\x03" * 16, genesis.chain_id))
    assert submitted == []
    for carrier in (CARRIER, None):
        own = claim(carrier, genesis.chain_id)
        await carried.hand_in(session, own)
        assert submitted.pop() == ("slips.claim", own.body)


def test_a_body_without_an_authorisation_field_cannot_be_signed() -> None:
    with pytest.raises(TypeError, match="a Release has no `act`"):
        carried.sign(KEY, CHAIN, "slips.release", Release(SLIP), not_after_ms=END_MS)


def test_each_one_time_key_is_different() -> None:
    assert carried.new_key().seed != carried.new_key().seed
    assert msgspec.structs.astuple(carried.UNSIGNED) == (None, 0, bytes(64))
