"""Domain-separated SHA-256, Ed25519 signatures and group operations. No other consensus code uses PyNaCl.

Every preimage starts with a domain tag, so bytes hashed or signed for one purpose are invalid for another.
Signatures cover a 32-byte tagged digest, never raw input. libsodium defines which signatures are valid, because
verifiers differ on edge cases and a disagreement would split a network. The optional native verifier only accepts
signatures that libsodium also accepts, and leaves all others to it (ADR 128).

Functions that take untrusted bytes return a result for any input. Contracts do not catch libsodium's exceptions, so
one would stop every node at the same block.

Sources: FIPS 180-4 (SHA-256), RFC 8032 (Ed25519).
"""

from __future__ import annotations

import hashlib
from collections.abc import Callable, Sequence
from typing import Final, NewType, Protocol, TypeAlias, overload

from nacl import bindings
from nacl.exceptions import BadSignatureError

from consilium.ledger import compiled

Digest = NewType("Digest", bytes)
"""32 bytes: a tagged SHA-256."""

DIGEST_BYTES: Final = 32
KEY_BYTES: Final = 32
SEED_BYTES: Final = 32
SIGNATURE_BYTES: Final = 64
GROUP_ORDER: Final = 2**252 + 27742317777372353535851937790883648493
"""The number of points in the prime-order group of Ed25519, its neutral element included."""
NEUTRAL_POINT: Final = b"\x01" + bytes(31)
"""The identity element of the group."""
TAG_CHARS_MAX: Final = 40


_sha256 = hashlib.sha256


class Hasher(Protocol):
    """An incremental hash computation."""

    def update(self, piece: bytes, /) -> None:
        """Add data to the hash."""
        ...

    def digest(self) -> bytes:
        """Return the 32-byte digest of the data so far."""
        ...


class Tag:
    """A domain separator for hashing. Every preimage starts with `len(name) || name || 0x00`."""

    __slots__ = ("_prefix", "name")

    def __init__(self, name: str) -> None:
        encoded_name = name.encode("ascii")
        if not 0 < len(encoded_name) <= TAG_CHARS_MAX:
            raise ValueError(f"a tag must have 1 to {TAG_CHARS_MAX} ASCII characters: {name!r}")
        self.name = name
        self._prefix = bytes((len(encoded_name),)) + encoded_name + b"\x00"

    def digest(self, *parts: bytes) -> Digest:
        """Hash the concatenation of the parts. Callers must pass fixed-width parts, or one self-delimiting part."""
        # Joining short parts is faster than updating a copied hash state. Calling `Digest` would add overhead.
        return _sha256(b"".join((self._prefix, *parts))).digest()  # type: ignore[return-value]

    def digest_of(self, part: bytes) -> bytes:
        """Hash a single part. This is faster than `digest`, for use in hot loops."""
        if compiled.loops is not None:
            return compiled.loops.digest(self._prefix, part)
        return _sha256(self._prefix + part).digest()

    @overload
    def digests(self, parts: Sequence[bytes]) -> list[bytes]: ...

    @overload
    def digests(self, parts: Sequence[bytes | None]) -> list[bytes | None]: ...

    def digests(self, parts: Sequence[bytes | None]) -> list[bytes] | list[bytes | None]:
        """Hash each part separately. None entries stay None."""
        prefix = self._prefix
        if compiled.loops is not None:
            return compiled.loops.digests(prefix, parts)
        return [None if part is None else _sha256(prefix + part).digest() for part in parts]

    @property
    def prefix(self) -> bytes:
        """The prefix of every preimage in this domain, for callers that store whole preimages."""
        return self._prefix

    def hasher(self) -> Hasher:
        """Return an incremental hasher for this domain."""
        return _sha256(self._prefix)


def sign(seed: bytes, digest: Digest) -> bytes:
    """Sign a 32-byte tagged digest with an Ed25519 seed (32 bytes). Returns 64 bytes."""
    _, secret = _keypair(seed)
    return bindings.crypto_sign(digest, secret)[:SIGNATURE_BYTES]


def verify(key: bytes, digest: Digest, signature: bytes) -> bool:
    """Return whether libsodium accepts the signature. `verify_claims` is faster for many signatures."""
    # The extension takes only `bytes`. libsodium's binding decides what happens with other buffer types.
    is_bytes = type(key) is type(digest) is type(signature) is bytes
    if is_bytes and compiled.verifier is not None and compiled.verifier.accepts(key, digest, signature):
        return True
    return _verify_with_libsodium(key, digest, signature)


def _verify_with_libsodium(key: bytes, digest: bytes, signature: bytes) -> bool:
    if len(key) != KEY_BYTES or len(signature) != SIGNATURE_BYTES:
        return False
    try:
        bindings.crypto_sign_open(signature + digest, key)
    except BadSignatureError:
        return False
    return True


CLAIM_BYTES: Final = KEY_BYTES + DIGEST_BYTES + SIGNATURE_BYTES
"""The size of one signature verification request (a claim): key, digest and signature, concatenated."""


def verify_claims(signature_entries: bytes) -> bytes:
    """Verify concatenated 128-byte (key, digest, signature) entries. Return one byte each: 1 if valid, 0 if not.

    The extension releases the GIL once for all entries. Raises ValueError if the length is not a multiple of 128.
    """
    if len(signature_entries) % CLAIM_BYTES:
        raise ValueError(
            f"the input must be a multiple of {CLAIM_BYTES} bytes, but has {len(signature_entries)}"
        )
    verifier = compiled.verifier
    validity_flags = bytearray(
        len(signature_entries) // CLAIM_BYTES
        if verifier is None
        else verifier.accepts_claims(bytes(signature_entries))
    )
    index = -1
    while (index := validity_flags.find(0, index + 1)) >= 0:
        signature_entry = signature_entries[index * CLAIM_BYTES : (index + 1) * CLAIM_BYTES]
        key, digest, signature = (
            signature_entry[:KEY_BYTES],
            signature_entry[KEY_BYTES:-SIGNATURE_BYTES],
            signature_entry[-SIGNATURE_BYTES:],
        )
        validity_flags[index] = _verify_with_libsodium(key, digest, signature)
    return bytes(validity_flags)


Verify: TypeAlias = Callable[[bytes, Digest, bytes], bool]
"""A signature verifier taking (key, digest, signature). Only large simulations replace the default, `verify`."""


def is_group_point(point: bytes) -> bool:
    """Return whether 32 bytes canonically encode a non-identity point of Ed25519's prime-order group.

    Consensus depends on this result. A libsodium release that behaves differently could split a network (as with
    CVE-2025-69277), so the project pins a PyNaCl version that includes the fix.
    """
    return len(point) == KEY_BYTES and bool(bindings.crypto_core_ed25519_is_valid_point(point))


def add_points(left: bytes, right: bytes) -> bytes | None:
    """Add two group elements, which may be the identity. Return None if either is not in the group.

    libsodium also adds curve points outside the group, which would let an attacker hide a difference in a sum.
    """
    if not (_is_in_group(left) and _is_in_group(right)):
        return None
    return bindings.crypto_core_ed25519_add(left, right)


def multiply_point(scalar: bytes, point: bytes) -> bytes | None:
    """Multiply a group element, which may be the identity, by `scalar`. Return None if either input is invalid.

    The scalar is 32 little-endian bytes and below the group order: `number.to_bytes(32, "little")`. Use only public
    inputs, because the timing reveals whether one is zero.
    """
    if len(scalar) != KEY_BYTES or int.from_bytes(scalar, "little") >= GROUP_ORDER or not _is_in_group(point):
        return None
    if point == NEUTRAL_POINT or not any(scalar):
        return NEUTRAL_POINT
    return bindings.crypto_scalarmult_ed25519_noclamp(scalar, point)


def _is_in_group(point: bytes) -> bool:
    return point == NEUTRAL_POINT or is_group_point(point)


def public_key(seed: bytes) -> bytes:
    """Return the 32-byte public key of a 32-byte Ed25519 seed."""
    return _keypair(seed)[0]


def _keypair(seed: bytes) -> tuple[bytes, bytes]:
    if len(seed) != SEED_BYTES:
        raise ValueError(f"an Ed25519 seed has {SEED_BYTES} bytes, not {len(seed)}")
    key, secret = bindings.crypto_sign_seed_keypair(seed)
    return key, secret


class SigningKey:
    """An Ed25519 key pair with its expanded secret cached.

    Deriving it from the seed would double the cost of signing.
    """

    __slots__ = ("_secret", "public", "seed")

    def __init__(self, seed: bytes) -> None:
        self.seed = seed
        self.public, self._secret = _keypair(seed)

    def sign(self, digest: Digest) -> bytes:
        """Sign a 32-byte tagged digest. Returns 64 bytes."""
        return bindings.crypto_sign(digest, self._secret)[:SIGNATURE_BYTES]

    def __repr__(self) -> str:
        return f"SigningKey({self.public.hex()[:16]}…)"
