"""Make Python, libsodium and OpenSSL draw from a seed. Every key that is made meanwhile is predictable."""

from __future__ import annotations

import math
import os
import random
import sys
from collections.abc import Callable
from functools import cache, partial
from importlib import import_module
from itertools import count
from typing import Any, Final

from cryptography.hazmat.primitives.asymmetric import ec, rsa
from cryptography.hazmat.primitives.ciphers.aead import ChaCha20Poly1305
from joserfc._rfc7518 import ec_key, jws_algs, rsa_key
from nacl import bindings

from consilium.client.crypto import boxes, hybrid

RSA_EXPONENT: Final = 65_537
_SMALL_FACTORS: Final = math.factorial(2_000)
_IMPORT_SYSTEM: Final = import_module("importlib._bootstrap")
_system_random_bytes: Final = os.urandom
_load_module: Final = _IMPORT_SYSTEM._find_and_load_unlocked

Replacement = tuple[object, str, object]
"""An object, the name of one of its attributes, and the attribute's value during a simulation."""


def seeded_randomness(seed: str) -> list[Replacement]:
    """Return the replacements for every source of randomness that the product uses."""
    rng = random.Random(seed)
    random_bytes, key_numbers = rng.randbytes, count(1)
    suite = _SeededSuite(hybrid._suite(), random_bytes)

    def box_key_pair() -> tuple[bytes, bytes]:
        return bindings.crypto_box_seed_keypair(random_bytes(bindings.crypto_box_SEEDBYTES))

    def seal(message: bytes, recipient: bytes) -> bytes:
        return boxes.seal_from(boxes.new_box_key(), recipient, message)

    def start_stream(state: Any, key: bytes) -> bytes:
        header = random_bytes(bindings.crypto_secretstream_xchacha20poly1305_HEADERBYTES)
        bindings.crypto_secretstream_xchacha20poly1305_init_pull(state, header, key)
        return header

    def curve_key(curve: ec.EllipticCurve, backend: object = None) -> ec.EllipticCurvePrivateKey:
        return ec.derive_private_key(int.from_bytes(random_bytes(curve.key_size // 8 - 1)), curve)

    return [
        (_IMPORT_SYSTEM, "_find_and_load_unlocked", partial(_load_without_drawing, rng)),
        (os, "urandom", partial(_draw_unless_for_sql, random_bytes)),
        (random, "_urandom", random_bytes),
        (bindings, "crypto_box_keypair", box_key_pair),
        (bindings, "crypto_box_seal", seal),
        (bindings, "crypto_secretstream_xchacha20poly1305_init_push", start_stream),
        (ChaCha20Poly1305, "generate_key", partial(random_bytes, boxes.CIPHER_KEY_BYTES)),
        (hybrid, "_suite", lambda: suite),
        (ec, "generate_private_key", curve_key),
        (ec_key, "generate_private_key", curve_key),
        (jws_algs, "ECDSA", partial(ec.ECDSA, deterministic_signing=True)),
        (rsa_key, "generate_private_key", lambda key_size, **_: _rsa_key(next(key_numbers), key_size)),
    ]


def _draw_unless_for_sql(random_bytes: Callable[[int], bytes], length: int) -> bytes:
    """Return bytes from the story's generator, unless SQLAlchemy needs them to tell its aliases apart.

    The product builds many queries once in a process, so only its first story would draw those bytes. They never
    appear in the SQL.
    """
    is_for_sql = sys._getframe(1).f_globals.get("__name__", "").startswith("sqlalchemy.")
    return _system_random_bytes(length) if is_for_sql else random_bytes(length)


def _load_without_drawing(rng: random.Random, *arguments: Any) -> Any:
    """Load a module, and then restore the story's generators.

    For example, `numpy.random` draws 16 bytes when it loads. Only the first story that needs it in a process loads it,
    so that story would otherwise get different keys and ids than it gets after other stories.
    """
    rng_state, global_state = rng.getstate(), random.getstate()
    try:
        return _load_module(*arguments)
    finally:
        rng.setstate(rng_state)
        random.setstate(global_state)


class _SeededSuite:
    """HPKE, whose randomness OpenSSL does not let anybody choose.

    The real ciphertext stays here, and seeded bytes of the same length travel in its place.
    """

    def __init__(self, suite: Any, random_bytes: Callable[[int], bytes]) -> None:
        self._suite = suite
        self._random_bytes = random_bytes
        self._ciphertexts: dict[bytes, bytes] = {}

    def encrypt(self, message: bytes, recipient: object, purpose: bytes) -> bytes:
        ciphertext = self._suite.encrypt(message, recipient, purpose)
        substitute = self._random_bytes(len(ciphertext))
        self._ciphertexts[substitute] = ciphertext
        return substitute

    def decrypt(self, substitute: bytes, key: object, purpose: bytes) -> Any:
        return self._suite.decrypt(self._ciphertexts.get(bytes(substitute), substitute), key, purpose)


@cache
def _prime(number: int, bits: int) -> int:
    """Return the probable prime with this number."""
    start = random.Random(f"prime {number}").getrandbits(bits) | 3 << bits - 2 | 1
    return next(
        candidate
        for candidate in count(start, 2)
        if math.gcd(candidate, _SMALL_FACTORS) == 1
        and candidate % RSA_EXPONENT != 1
        and pow(2, candidate - 1, candidate) == 1
    )


@cache
def _rsa_key(number: int, bits: int) -> rsa.RSAPrivateKey:
    """Return a story's key with this number. The keys of one story differ, and the next story reuses them."""
    primes = _prime(0, bits // 2), _prime(number, bits // 2)
    exponent = rsa.rsa_recover_private_exponent(RSA_EXPONENT, *primes)
    return rsa.RSAPrivateNumbers(
        *primes,
        exponent,
        rsa.rsa_crt_dmp1(exponent, primes[0]),
        rsa.rsa_crt_dmq1(exponent, primes[1]),
        rsa.rsa_crt_iqmp(*primes),
        rsa.RSAPublicNumbers(RSA_EXPONENT, math.prod(primes)),
    ).private_key()
