"""Arithmetic in Ed25519's prime-order group, with proofs of knowledge and of equality of discrete logarithms.

The arithmetic uses libsodium (`nacl.bindings`) with unclamped scalar multiplication, because X25519's clamping
would break secret sharing. The curve has cofactor 8. libsodium's multiplication and `is_valid_point` reject points
outside the group, the identity and non-canonical encodings, and every point is validated before a secret multiplies
it. Secret scalars stay in constant-time functions; only public values (indexes, orders) become Python integers.

libsodium revalidates a point at every multiplication and has no double-scalar multiplication. If the optional wheel
(`ledger.compiled`) is installed, curve25519-dalek computes the same results, validates each point once, and is also
constant-time for secrets. Inputs that it rejects go to libsodium, so all errors come from libsodium.

A proof is `challenge || response`, two canonical scalars. Both kinds use Fiat-Shamir over a tagged hash of the
whole statement and a 32-byte binding from the caller, so a proof cannot be reused for another purpose.

Sources: RFC 8032 section 5.1 (the curve); RFC 8235 (non-interactive Schnorr proof); Chaum and Pedersen, "Wallet
Databases with Observers", CRYPTO 1992, section 3.2 (equality of logarithms).
"""

from __future__ import annotations

from collections.abc import Sequence
from functools import lru_cache, reduce
from typing import Final

from nacl import bindings, exceptions as nacl_errors
from nacl.utils import random

from consilium.ledger import compiled
from consilium.ledger.crypto import GROUP_ORDER, Tag
from consilium.ledger.errors import Refused

ORDER: Final = GROUP_ORDER
"""The number of points in the group, a prime."""
SCALAR_BYTES: Final = 32
POINT_BYTES: Final = 32
PROOF_BYTES: Final = 64
COFACTOR_DOUBLINGS: Final = 3
"""The curve has eight times as many points as the group."""
HASH_TRIES_MAX: Final = 200
"""The attempt limit for hashing to a point. About half of all digests encode a point."""
POINTS_CACHED_MAX: Final = 256
"""The size of the cache of validated public points.

A record's point is used three times in a row, and a compartment's for all its records. A point that is
used often gets a table of 30 KiB, so the cache holds at most 8 MiB.
"""

_NONCE: Final = Tag("consilium/proof-nonce/1")
_KNOWLEDGE: Final = Tag("consilium/proof-knowledge/1")
_EQUALITY: Final = Tag("consilium/proof-equality/1")


def is_scalar(scalar: bytes) -> bool:
    """Return whether the bytes are a canonical non-zero scalar (little-endian, below the group order)."""
    return len(scalar) == SCALAR_BYTES and 0 < int.from_bytes(scalar, "little") < ORDER


def is_point(point: bytes) -> bool:
    """Return whether the bytes canonically encode a non-identity point of the prime-order group."""
    return len(point) == POINT_BYTES and bindings.crypto_core_ed25519_is_valid_point(point)


def public_scalar(number: int) -> bytes:
    """Encode a public integer as a 32-byte scalar modulo the order. Not constant-time, so never use it for secrets."""
    return (number % ORDER).to_bytes(SCALAR_BYTES, "little")


def random_scalar() -> bytes:
    """Generate a random non-zero secret scalar. Reducing 64 random bytes keeps the bias below 2^-256."""
    while True:
        scalar = bindings.crypto_core_ed25519_scalar_reduce(random(64))
        if is_scalar(scalar):
            return scalar


def hash_to_scalar(tag: Tag, *parts: bytes) -> bytes:
    """Hash `parts` (as in `Tag.digest`) to a scalar by reducing two concatenated, domain-separated digests."""
    wide_digest = tag.digest(b"\x00", *parts) + tag.digest(b"\x01", *parts)
    return bindings.crypto_core_ed25519_scalar_reduce(wide_digest)


def invert(scalar: bytes) -> bytes:
    """Return a scalar's multiplicative inverse in constant time. Raises ValueError if it is zero or not canonical."""
    if not is_scalar(scalar):
        raise ValueError("a scalar must be canonical and not zero")
    return bindings.crypto_core_ed25519_scalar_invert(scalar)


def hash_to_point(tag: Tag, *parts: bytes) -> bytes:
    """Hash `parts` (as in `Tag.digest`) to a group point with an unknown logarithm, by try-and-increment.

    The first digest that encodes a curve point is multiplied by the cofactor 8. The number of attempts depends on
    the input, so call this only on a machine that already knows the input. Source: RFC 9380, section 7 (clearing
    the cofactor) and appendix A (timing of try-and-increment).
    """
    for attempt in range(HASH_TRIES_MAX):
        point: bytes = tag.digest(bytes((attempt,)), *parts)
        try:
            for _ in range(COFACTOR_DOUBLINGS):
                point = add(point, point)
        except Refused:
            continue
        if is_point(point):
            return point
    raise ValueError(
        f"hashing to a curve point failed after {HASH_TRIES_MAX} attempts"
    )  # once in 2^200 inputs


def multiply_base(scalar: bytes) -> bytes:
    """Return `scalar · G`. Raises ValueError if the scalar is zero or not canonical, which is a caller bug."""
    if not is_scalar(scalar):
        raise ValueError("a scalar must be canonical and not zero")
    if compiled.loops is not None and (product := compiled.loops.times_base(bytes(scalar))) is not None:
        return product
    return bindings.crypto_scalarmult_ed25519_base_noclamp(scalar)


def multiply(scalar: bytes, point: bytes, *, is_public: bool = False) -> bytes:
    """Return `scalar · point`. If `is_public` is set, the point's validation may be cached.

    Raises Refused `sealing.bad_point` for a point outside the group, and ValueError for an invalid scalar.
    """
    if not is_scalar(scalar):
        raise ValueError("a scalar must be canonical and not zero")
    validated_point = _validated_point(point, is_public=is_public)
    if validated_point is not None and (product := validated_point.times(scalar)) is not None:
        return product
    try:
        return bindings.crypto_scalarmult_ed25519_noclamp(scalar, point)
    except nacl_errors.RuntimeError, nacl_errors.TypeError:
        raise Refused("sealing.bad_point", "a point lies outside the prime-order group") from None


def public_point(point: bytes) -> compiled.Point | None:
    """Return the extension's form of a public point, or None if it is invalid or there is no extension."""
    return _validated_point(point, is_public=True)


def expect_multiplications(point: bytes, count: int) -> None:
    """Announce that a public point is about to be multiplied `count` times. This only affects speed."""
    if (validated_point := _validated_point(point, is_public=True)) is not None:
        validated_point.expect(count)


def add(left: bytes, right: bytes) -> bytes:
    """Return `left + right`, which may be the identity.

    Raises Refused `sealing.bad_point` for a point not on the curve.
    """
    try:
        return bindings.crypto_core_ed25519_add(left, right)
    except nacl_errors.RuntimeError, nacl_errors.TypeError:
        raise Refused("sealing.bad_point", "a point is not on the curve") from None


def weighted_sum(terms: Sequence[tuple[bytes, bytes]], *, test_points: bool = True) -> bytes:
    """Return the sum of `weight · point` over the terms, which may be the identity. The weights must be public.

    Raises Refused `sealing.bad_point`. Without `test_points`, a point outside the group may go unnoticed, so the
    caller must authenticate the result and never multiply it by a secret.
    """
    if not test_points and compiled.loops is not None and (total := compiled.loops.weighted_sum(terms)):
        return total
    return reduce(add, (multiply(weight, point) for weight, point in terms))


def scalar_multiply_add(factor: bytes, scalar: bytes, addend: bytes) -> bytes:
    """Return `factor * scalar + addend` modulo the order, in constant time."""
    return bindings.crypto_core_ed25519_scalar_add(
        bindings.crypto_core_ed25519_scalar_mul(factor, scalar), addend
    )


def prove_knowledge(secret: bytes, point: bytes, binding: bytes) -> bytes:
    """Prove that the author of `point = secret · G` knows `secret`, for the statement in `binding` (32 bytes)."""
    nonce = _nonce(secret, binding)
    challenge = hash_to_scalar(_KNOWLEDGE, binding, point, multiply_base(nonce))
    return challenge + scalar_multiply_add(challenge, secret, nonce)


def verify_knowledge(point: bytes, binding: bytes, proof: bytes) -> bool:
    """Verify a 64-byte Schnorr proof of knowledge of the logarithm of `point`, bound to `binding`."""
    proof_scalars = _parse(proof)
    if proof_scalars is None:
        return False
    challenge, response = proof_scalars
    try:
        commitment = _commitment(challenge, response, point)
    except Refused:
        return False
    return hash_to_scalar(_KNOWLEDGE, binding, point, commitment) == challenge


def prove_equality(
    secret: bytes, key: bytes, base: bytes, power: bytes, binding: bytes, *, is_public: bool = False
) -> bytes:
    """Prove that `key = secret · G` and `power = secret · base` have the same logarithm, for `binding` (32 bytes).

    `is_public` applies to `base`, as in `multiply`. A point hashed from personal data is not public, because its
    input can be guessed.
    """
    nonce = _nonce(secret, binding + base)
    commitments = multiply_base(nonce) + multiply(nonce, base, is_public=is_public)
    challenge = hash_to_scalar(_EQUALITY, binding, key, base, power, commitments)
    return challenge + scalar_multiply_add(challenge, secret, nonce)


def verify_equality(key: bytes, base: bytes, power: bytes, binding: bytes, proof: bytes) -> bool:
    """Verify a 64-byte Chaum-Pedersen proof that log_base(power) equals log_G(key)."""
    proof_scalars = _parse(proof)
    if proof_scalars is None:
        return False
    challenge, response = proof_scalars
    try:
        key_commitment = _commitment(challenge, response, key)
        power_commitment = _commitment(challenge, response, power, base)
    except Refused:
        return False
    return (
        hash_to_scalar(_EQUALITY, binding, key, base, power, key_commitment + power_commitment) == challenge
    )


def _nonce(secret: bytes, binding: bytes) -> bytes:
    """Derive a proof nonce from randomness and the secret, so that a weak random generator alone leaks nothing."""
    return hash_to_scalar(_NONCE, random(32), secret, binding)


def _parse(proof: bytes) -> tuple[bytes, bytes] | None:
    challenge, response = proof[:SCALAR_BYTES], proof[SCALAR_BYTES:]
    return (challenge, response) if is_scalar(challenge) and is_scalar(response) else None


def _commitment(challenge: bytes, response: bytes, power: bytes, base: bytes | None = None) -> bytes:
    """Recompute the prover's commitment `response · base - challenge · power`, using G if `base` is None.

    Raises Refused `sealing.bad_point`.
    """
    # A power of G is a public key. Another base may reveal personal data, and its power may decrypt a record, so
    # neither is cached.
    validated_power = _validated_point(power, is_public=base is None)
    validated_base = None if base is None else _validated_point(base, is_public=False)
    if validated_power is not None and (base is None or validated_base is not None):
        commitment = validated_power.commitment(challenge, response, validated_base)
        if commitment is not None:
            return commitment
    response_point = multiply_base(response) if base is None else multiply(response, base)
    return bindings.crypto_core_ed25519_sub(response_point, multiply(challenge, power))


def _validated_point(point: bytes, *, is_public: bool) -> compiled.Point | None:
    """Validate a point with the compiled extension.

    Return None if the extension is missing or the point is invalid.
    """
    if compiled.loops is None or type(point) is not bytes or len(point) != POINT_BYTES:
        return None
    return _cached_point(point) if is_public else compiled.loops.point(point)


@lru_cache(maxsize=POINTS_CACHED_MAX)
def _cached_point(point: bytes) -> compiled.Point | None:
    return _validated_point(point, is_public=False)
