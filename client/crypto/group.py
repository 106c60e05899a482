"""The prime-order group of Ed25519, and two proofs: knowledge of a logarithm, and equality of two logarithms.

The arithmetic is libsodium's, through `nacl.bindings`: unclamped scalar multiplication, because X25519's clamping would
break sharing. The curve has points outside the prime-order group (cofactor 8), and libsodium's multiplication and
`is_valid_point` refuse them, together with the identity and non-canonical encodings; nothing here trusts a point
before it was tested. Secret scalars stay in constant-time functions: only public ones (indexes, orders) ever become
Python integers.

libsodium tests a point anew at every multiplication, and has none of two points at once. Where the optional wheel is
installed (`ledger.compiled`), curve25519-dalek does both with the same results: it tests a point once, and multiplies
by secrets in constant time too. What it does not take goes to libsodium, so every refusal is libsodium's.

A proof is `challenge || response`, two canonical scalars. Both kinds are Fiat-Shamir over a tagged hash of the whole
statement and a 32-byte binding of the caller's, so that a proof made for one purpose proves nothing for another.

Sources: RFC 8032 section 5.1 (the curve); RFC 8235 (Schnorr's proof, non-interactive); Chaum and Pedersen,
"Wallet Databases with Observers", CRYPTO 1992, section 3.2 (equality of logarithms).
"""

from __future__ import annotations

from collections.abc import Iterable, Iterator, Mapping
from contextlib import contextmanager
from contextvars import ContextVar
from functools import lru_cache
from typing import Final, NamedTuple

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
"""Every second digest encodes a point."""
POINTS_REMEMBERED_MAX: Final = 256
"""Public points that were tested. A record's is used three times in a row, a compartment's for all of its records."""

_NONCE: Final = Tag("consilium/proof-nonce/1")
_KNOWLEDGE: Final = Tag("consilium/proof-knowledge/1")
_EQUALITY: Final = Tag("consilium/proof-equality/1")
_ahead: ContextVar[Mapping[compiled.Terms, bytes | None] | None] = ContextVar("commitments", default=None)


class Claim(NamedTuple):
    """That `proof` is about the logarithm of `power` to `base`; to G where there is none. A proof of knowledge makes
    one claim, a proof of equality two."""

    proof: bytes
    power: bytes
    base: bytes | None = None


def is_scalar(scalar: bytes) -> bool:
    """Whether the bytes are a canonical scalar (little-endian, below the order) other than zero."""
    return len(scalar) == SCALAR_BYTES and 0 < int.from_bytes(scalar, "little") < ORDER


def is_point(point: bytes) -> bool:
    """Whether the bytes are the canonical encoding of a point of the prime-order group other than its identity."""
    return len(point) == POINT_BYTES and bindings.crypto_core_ed25519_is_valid_point(point)


def public_scalar(number: int) -> bytes:
    """A public integer, reduced modulo the order, as 32 bytes. Never for secrets: integers take varying time."""
    return (number % ORDER).to_bytes(SCALAR_BYTES, "little")


def random_scalar() -> bytes:
    """A fresh secret scalar, never zero; 64 random bytes are reduced, so that its bias is below 2^-256."""
    while True:
        scalar = bindings.crypto_core_ed25519_scalar_reduce(random(64))
        if is_scalar(scalar):
            return scalar


def hash_to_scalar(tag: Tag, *parts: bytes) -> bytes:
    """Two tagged digests, which differ in a first byte, reduced as one 64-byte number. Parts as for `Tag.digest`."""
    wide = tag.digest(b"\x00", *parts) + tag.digest(b"\x01", *parts)
    return bindings.crypto_core_ed25519_scalar_reduce(wide)


def invert(scalar: bytes) -> bytes:
    """The scalar that undoes a multiplication by this one, in constant time. Raises ValueError as `multiply_base`."""
    if not is_scalar(scalar):
        raise ValueError("a scalar must be canonical and not zero")
    return bindings.crypto_core_ed25519_scalar_invert(scalar)


def hash_to_point(tag: Tag, *parts: bytes) -> bytes:
    """A point of the group whose logarithm nobody knows. Parts as for `Tag.digest`; it takes a few tries.

    The first digest that encodes a point of the curve, times eight, which leads into the group. How many tries it took
    follows from the parts, so they are hashed where they are no secret: at whoever knows them. Source: RFC 9380,
    section 7 (clearing the cofactor) and appendix A (try and increment, and its timing).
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
    raise ValueError(f"no point in {HASH_TRIES_MAX} digests")  # once in 2^200 inputs


def multiply_base(scalar: bytes) -> bytes:
    """`scalar · G`. Raises ValueError for a scalar that is zero or not canonical: no caller may hold one."""
    if not is_scalar(scalar):
        raise ValueError("a scalar must be canonical and not zero")
    return bindings.crypto_scalarmult_ed25519_base_noclamp(scalar)


def multiply(scalar: bytes, point: bytes, *, is_public: bool = False) -> bytes:
    """`scalar · point`. Raises Refused `sealing.bad_point` for one outside the group, ValueError for a bad scalar.

    Of a point that `is_public` it may be remembered that it is in the group.
    """
    if not is_scalar(scalar):
        raise ValueError("a scalar must be canonical and not zero")
    tested = _tested(point, is_public=is_public)
    if tested is not None and (product := tested.times(scalar)) is not None:
        return product
    try:
        return bindings.crypto_scalarmult_ed25519_noclamp(scalar, point)
    except (nacl_errors.RuntimeError, nacl_errors.TypeError):
        raise Refused("sealing.bad_point", "a point lies outside the prime-order group") from None


def add(left: bytes, right: bytes) -> bytes:
    """`left + right`; may be the identity. Raises Refused `sealing.bad_point` for bytes that are not on the curve."""
    try:
        return bindings.crypto_core_ed25519_add(left, right)
    except (nacl_errors.RuntimeError, nacl_errors.TypeError):
        raise Refused("sealing.bad_point", "a point is not on the curve") from None


def scalar_multiply_add(factor: bytes, scalar: bytes, addend: bytes) -> bytes:
    """`factor * scalar + addend` modulo the order, in constant time."""
    return bindings.crypto_core_ed25519_scalar_add(
        bindings.crypto_core_ed25519_scalar_mul(factor, scalar), addend
    )


def prove_knowledge(secret: bytes, point: bytes, binding: bytes) -> bytes:
    """Prove that the author of `point = secret · G` knows `secret`, for the statement in `binding` (32 bytes)."""
    nonce = _nonce(secret, binding)
    challenge = hash_to_scalar(_KNOWLEDGE, binding, point, multiply_base(nonce))
    return challenge + scalar_multiply_add(challenge, secret, nonce)


def verify_knowledge(point: bytes, binding: bytes, proof: bytes) -> bool:
    """Whether the proof (64 bytes) was made by who knows the logarithm of `point`, for this very `binding`."""
    parsed = _parse(proof)
    if parsed is None:
        return False
    challenge, response = parsed
    try:
        commitment = _commitment(challenge, response, point)
    except Refused:
        return False
    return hash_to_scalar(_KNOWLEDGE, binding, point, commitment) == challenge


def prove_equality(
    secret: bytes, key: bytes, base: bytes, power: bytes, binding: bytes, *, is_public: bool = False
) -> bytes:
    """Prove that `key = secret · G` and `power = secret · base` have the same logarithm, for `binding` (32 bytes).

    `is_public`, of `base`, as for `multiply`. A point that was hashed from facts is not: they can be tried out.
    """
    nonce = _nonce(secret, binding + base)
    commitments = multiply_base(nonce) + multiply(nonce, base, is_public=is_public)
    challenge = hash_to_scalar(_EQUALITY, binding, key, base, power, commitments)
    return challenge + scalar_multiply_add(challenge, secret, nonce)


def verify_equality(key: bytes, base: bytes, power: bytes, binding: bytes, proof: bytes) -> bool:
    """Whether the proof (64 bytes) shows that `power` stands to `base` as `key` stands to G."""
    parsed = _parse(proof)
    if parsed is None:
        return False
    challenge, response = parsed
    try:
        first = _commitment(challenge, response, key)
        second = _commitment(challenge, response, power, base)
    except Refused:
        return False
    return hash_to_scalar(_EQUALITY, binding, key, base, power, first + second) == challenge


@contextmanager
def computed_ahead(claims: Iterable[Claim]) -> Iterator[None]:
    """Within it, verifying these claims finds their arithmetic done. It judges nothing, and changes no answer.

    Threads that let go of the interpreter for every multiplication spend more on handing it over than they gain. The
    compiled path does all of them in one call; without it this does nothing.
    """
    found = None
    if compiled.loops is not None:
        terms = [(proof[:SCALAR_BYTES], proof[SCALAR_BYTES:], power, base) for proof, power, base in claims]
        found = dict(zip(terms, compiled.loops.commitments(terms), strict=True))
    token = _ahead.set(found)
    try:
        yield
    finally:
        _ahead.reset(token)


def _nonce(secret: bytes, binding: bytes) -> bytes:
    """A secret scalar for one proof: hashed from chance and the secret, so that bad chance alone reveals nothing."""
    return hash_to_scalar(_NONCE, random(32), secret, binding)


def _parse(proof: bytes) -> tuple[bytes, bytes] | None:
    challenge, response = proof[:SCALAR_BYTES], proof[SCALAR_BYTES:]
    return (challenge, response) if is_scalar(challenge) and is_scalar(response) else None


def _commitment(challenge: bytes, response: bytes, power: bytes, base: bytes | None = None) -> bytes:
    """What the prover must have committed to: `response · base - challenge · power`, with G where there is no base.

    Raises Refused `sealing.bad_point`.
    """
    ahead = _ahead.get()
    if ahead is not None and (commitment := ahead.get((challenge, response, power, base))) is not None:
        return commitment
    # A power of G is a public key. Another base may tell facts, and its power open a record: neither is kept.
    tested = _tested(power, is_public=base is None)
    tested_base = None if base is None else _tested(base, is_public=False)
    if tested is not None and (base is None or tested_base is not None):
        commitment = tested.commitment(challenge, response, tested_base)
        if commitment is not None:
            return commitment
    powered = multiply_base(response) if base is None else multiply(response, base)
    return bindings.crypto_core_ed25519_sub(powered, multiply(challenge, power))


def _tested(point: bytes, *, is_public: bool) -> compiled.Point | None:
    """The point as the compiled path has it; None without that path, and for what is no point of the group."""
    if compiled.loops is None or type(point) is not bytes or len(point) != POINT_BYTES:
        return None
    return _remembered(point) if is_public else compiled.loops.point(point)


@lru_cache(maxsize=POINTS_REMEMBERED_MAX)
def _remembered(point: bytes) -> compiled.Point | None:
    return _tested(point, is_public=False)
