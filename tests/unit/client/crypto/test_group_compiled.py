"""The group on the compiled path against libsodium: the same bytes, and the same refusals."""

from __future__ import annotations

import random

import pytest
from nacl import bindings

from consilium.client.crypto import boxes, group, sharing
from consilium.ledger import compiled
from consilium.ledger.crypto import NEUTRAL_POINT
from consilium.ledger.errors import Refused
from tests.support.compiled_path import in_python, needs_compiled

pytestmark = needs_compiled

PRIME = 2**255 - 19
BINDING = bytes(32)
DRAW = random.Random(84)
SCALARS = [
    group.public_scalar(number)
    for number in (1, 2, 8, 2**128, 2**252, -1, *(DRAW.randrange(1, group.ORDER) for _ in range(6)))
]
POINTS = [group.multiply_base(scalar) for scalar in SCALARS]


def both(work, *arguments, **options):
    """What `work` gives or refuses, which is the same on either path."""

    def outcome():
        try:
            return work(*arguments, **options)
        except Refused as refusal:
            return refusal.code, refusal.detail

    with in_python():
        expected = outcome()
    assert outcome() == expected
    return expected


def test_the_extension_accepts_the_same_points_as_libsodium(outsiders: tuple[bytes, ...]) -> None:
    """Every y that has two encodings, with either sign; and of random bytes one in sixteen is in the group."""
    draw = random.Random(0)
    edges = [
        (y | sign << 255).to_bytes(32, "little")
        for y in (*range(19), *range(PRIME - 2, 2**255))
        for sign in (0, 1)
    ]
    for point in (*POINTS, *outsiders, *edges, b"", bytes(33), *(draw.randbytes(32) for _ in range(400))):
        assert (compiled.loops.point(point) is not None) == group.is_point(point), point.hex()


@pytest.mark.parametrize("is_public", [False, True])
def test_compiled_point_multiplication_matches_libsodium_in_results_and_errors(
    outsiders: tuple[bytes, ...], is_public: bool
) -> None:
    for point in POINTS[-3:]:
        for scalar in SCALARS:
            both(group.multiply, scalar, point, is_public=is_public)
    for point in outsiders:
        assert both(group.multiply, SCALARS[2], point, is_public=is_public)[0] == "sealing.bad_point"


@pytest.mark.parametrize("base", [None, POINTS[-1]])
def test_compiled_proof_commitments_match_libsodium(base: bytes | None) -> None:
    for challenge in SCALARS:
        for response in SCALARS[::3]:
            both(group._commitment, challenge, response, POINTS[-2], base)
    assert both(group._commitment, SCALARS[-1], SCALARS[-1], base or POINTS[0], base) == NEUTRAL_POINT


def test_no_commitment_is_computed_for_points_outside_the_group(outsiders: tuple[bytes, ...]) -> None:
    """Also where the scalar, a multiple of eight, would hide a part of small order."""
    for point in outsiders:
        for power, base in ((point, None), (point, POINTS[-1]), (POINTS[-1], point)):
            assert both(group._commitment, SCALARS[2], SCALARS[2], power, base)[0] == "sealing.bad_point"


def test_products_with_the_generator_match_libsodium() -> None:
    for scalar in SCALARS:
        both(group.multiply_base, scalar)


def test_products_are_unchanged_after_a_point_gets_a_precomputed_table() -> None:
    point = compiled.loops.point(POINTS[-1])
    for scalar in SCALARS * 10:
        assert point.times(scalar) == bindings.crypto_scalarmult_ed25519_noclamp(scalar, POINTS[-1])


def test_announcing_many_multiplications_of_a_point_does_not_change_their_results(
    outsiders: tuple[bytes, ...],
) -> None:
    for point in (POINTS[-4], *outsiders):
        group.expect_multiplications(point, 100)
        both(group.multiply, SCALARS[-1], point, is_public=True)


def test_weighted_sums_match_libsodium(outsiders: tuple[bytes, ...]) -> None:
    for count in range(1, len(SCALARS) + 1):
        both(group.weighted_sum, list(zip(SCALARS[-count:], POINTS, strict=False)), test_points=False)
    opposite = [(group.public_scalar(weight), POINTS[-1]) for weight in (5, -5)]
    assert both(group.weighted_sum, opposite, test_points=False) == NEUTRAL_POINT
    for point in outsiders:
        assert both(group.weighted_sum, [(SCALARS[2], point)])[0] == "sealing.bad_point"
    off_curve = (2).to_bytes(32, "little")
    assert both(group.weighted_sum, [(SCALARS[2], off_curve)], test_points=False)[0] == "sealing.bad_point"


def test_the_extension_returns_none_for_invalid_scalars() -> None:
    point = compiled.loops.point(POINTS[-1])
    for scalar in (b"", b"\x01" * 31, bytes(32), group.ORDER.to_bytes(32, "little"), b"\xff" * 32):
        assert point.times(scalar) is None
        assert compiled.loops.times_base(scalar) is None
        assert compiled.loops.weighted_sum([(scalar, POINTS[-1])]) is None
        assert point.commitment(scalar, SCALARS[0], None) is None
        assert point.commitment(SCALARS[0], scalar, point) is None


def test_proofs_verify_across_the_extension_and_libsodium(monkeypatch: pytest.MonkeyPatch) -> None:
    secret, key, base = SCALARS[-1], POINTS[-1], POINTS[-2]
    power = group.multiply(secret, base)
    monkeypatch.setattr(group, "random", bytes)
    proof = both(group.prove_equality, secret, key, base, power, BINDING)
    known = group.prove_knowledge(secret, key, BINDING)
    assert both(group.verify_equality, key, base, power, BINDING, proof)
    assert both(group.verify_knowledge, key, BINDING, known)
    assert not both(group.verify_equality, key, base, POINTS[0], BINDING, proof)
    assert not both(group.verify_knowledge, base, BINDING, known)


def test_the_extension_multiplies_valid_points_and_caches_only_public_ones(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    secret, key, base = SCALARS[-1], POINTS[-1], POINTS[-2]
    monkeypatch.delattr(bindings, "crypto_scalarmult_ed25519_noclamp")
    group._cached_point.cache_clear()
    power = group.multiply(secret, base)
    proof = group.prove_equality(secret, key, base, power, BINDING)
    assert group.verify_equality(key, base, power, BINDING, proof)
    group.multiply(secret, power)
    assert group._cached_point.cache_info().currsize == len({key})


def test_box_keys_match_libsodium_with_and_without_a_table() -> None:
    draw = random.Random(1)
    secrets = [bytes(32), b"\xff" * 32, *(draw.randbytes(32) for _ in range(80))]
    for public in (bindings.crypto_scalarmult_base(draw.randbytes(32)) for _ in range(4)):
        point = compiled.loops.box_point(public)
        for secret in secrets:
            expected = bindings.crypto_scalarmult_base(secret) + bindings.crypto_box_beforenm(public, secret)
            assert point.box_keys(secret) == expected
    assert point.box_keys(bytes(31)) is None


def test_libsodium_opens_a_box_for_a_custodian() -> None:
    public, secret = bindings.crypto_box_keypair()
    sealed = {boxes.seal_to_custodian(public, b"key") for _ in range(80)}
    assert len(sealed) == 80
    assert {bindings.crypto_box_seal_open(one, public, secret) for one in sealed} == {b"key"}


def test_unusual_box_keys_fall_back_to_libsodium() -> None:
    """Most random keys are on the twist or have a component of small order. libsodium accepts those."""
    draw = random.Random(2)
    small_order = [u.to_bytes(32, "little") for u in (0, 1, PRIME - 1, PRIME, PRIME + 1)]
    for public in (*small_order, b"", bytes(33)):
        assert compiled.loops.box_point(public) is None
        assert both(boxes.seal_to_custodian, public, b"key")[0] == "sealing.bad_recipient"
    not_canonical = [(PRIME + 9).to_bytes(32, "little"), (9 + 2**255).to_bytes(32, "little")]
    assert [compiled.loops.box_point(public) for public in not_canonical] == [None, None]
    for public in (*not_canonical, *(draw.randbytes(32) for _ in range(200))):
        secret, point = draw.randbytes(32), compiled.loops.box_point(public)
        assert point is None or point.box_keys(secret)[32:] == bindings.crypto_box_beforenm(public, secret)
        assert len(boxes.seal_to_custodian(public, b"key")) == 3 + boxes.BOX_OVERHEAD_BYTES


@pytest.mark.parametrize("threshold", [1, 2, 5, 16])
def test_share_verification_gives_the_same_result_without_point_checks(threshold: int) -> None:
    secret = sharing.make_compartment(threshold, 16)
    for share in (secret.shares[0], secret.shares[-1]):
        assert both(sharing.share_matches, share, secret.commitments, test_points=False) is True
        wrong = sharing.Share(share.index, SCALARS[-1])
        assert both(sharing.share_matches, wrong, secret.commitments, test_points=False) is False
