"""Generate Ed25519 edge cases, and compare the native verifier with libsodium on them."""

from __future__ import annotations

import hashlib
import random
from collections import Counter
from functools import cache

from nacl import bindings
from nacl.exceptions import BadSignatureError

from consilium.ledger import compiled
from consilium.ledger.crypto import GROUP_ORDER, NEUTRAL_POINT

FIELD_PRIME = 2**255 - 19
SIGN_BIT = 2**255


def encode(number):
    return number.to_bytes(32, "little")


def decode(encoding):
    return int.from_bytes(encoding, "little")


def libsodium_accepts(key, message, signature):
    if (len(key), len(signature)) != (32, 64):
        return False
    try:
        bindings.crypto_sign_open(signature + message, key)
    except BadSignatureError:
        return False
    return True


@cache
def torsion():
    """Return the multiples 0 to 7 of a point of order 8. Multiplying a curve point by the group order gives one."""
    point, generator = encode(3), NEUTRAL_POINT
    for bit in f"{GROUP_ORDER:b}":
        generator = bindings.crypto_core_ed25519_add(generator, generator)
        if bit == "1":
            generator = bindings.crypto_core_ed25519_add(generator, point)
    points = [NEUTRAL_POINT]
    for _ in range(7):
        points.append(bindings.crypto_core_ed25519_add(points[-1], generator))
    assert len(set(points)) == 8
    assert bindings.crypto_core_ed25519_add(points[-1], generator) == NEUTRAL_POINT
    return points


def non_canonical():
    """Return every encoding with an unreduced y, and both encodings of a negative zero x."""
    unreduced = [encode(FIELD_PRIME + y + sign) for y in range(19) for sign in (0, SIGN_BIT)]
    return [*unreduced, encode(1 + SIGN_BIT), encode(FIELD_PRIME - 1 + SIGN_BIT)]


def point(scalar, torsion_index=0):
    """Return `scalar * B` plus a point of small order."""
    product = bindings.crypto_scalarmult_ed25519_base_noclamp(encode(scalar)) if scalar else NEUTRAL_POINT
    return bindings.crypto_core_ed25519_add(product, torsion()[torsion_index]) if torsion_index else product


def sign(secret, key, nonce, r, message):
    """Return a case that satisfies the verification equation in the prime-order group, for any encodings."""
    challenge = decode(hashlib.sha512(r + key + message).digest())
    return key, message, r + encode((nonce + challenge * secret) % GROUP_ORDER)


def random_case(draw, secret, key):
    """Return a kind of case and an example, which starts from a signature of `key`."""
    nonce, message = draw.randrange(1, GROUP_ORDER), draw.randbytes(32)
    kind = draw.choice(
        ["plain"] * 3 + ["mixed R"] * 3 + ["odd R", "odd key", "large S", "odd S", "bit", "sign", "noise"]
    )
    r = point(nonce, draw.randrange(8) if kind == "mixed R" else 0)
    if kind == "odd R":
        nonce, r = 0, draw.choice(draw.choice([torsion(), non_canonical()]))
    elif kind == "odd key":
        secret, key = 0, draw.choice(draw.choice([torsion(), non_canonical()]))
    elif kind == "sign":
        r = encode(decode(r) ^ SIGN_BIT)
    claim = bytearray(b"".join(sign(secret, key, nonce, r, message)))
    if kind == "large S":
        claim[96:] = encode(decode(claim[96:]) + draw.randint(1, 14) * GROUP_ORDER)
    elif kind == "odd S":
        claim[96:] = encode(draw.choice([0, 1, GROUP_ORDER - 1, GROUP_ORDER, 2**252, 2**256 - 1]))
    elif kind == "bit":
        claim[draw.randrange(128)] ^= 1 << draw.randrange(8)
    elif kind == "noise":
        start = draw.choice([0, 64, 96])
        claim[start : start + 32] = draw.randbytes(32)
    return kind, (bytes(claim[:32]), bytes(claim[32:64]), bytes(claim[64:]))


def compare(cases):
    """Check that the native verifier accepts the same cases as libsodium, and return libsodium's results.

    Each case is verified alone and in a list, both without a table and with one for every key that can get one.
    """
    expected = [libsodium_accepts(*case) for case in cases]
    valid_keys = {case[0] for case, is_valid in zip(cases, expected, strict=True) if is_valid}
    listed = [index for index, case in enumerate(cases) if tuple(map(len, case)) == (32, 32, 64)]
    claims = b"".join(b"".join(cases[index]) for index in listed)
    for keys_with_tables in (set(), valid_keys):
        verifier = compiled.loops.Verifier(len(keys_with_tables), 1, 2**31)
        for case in {case[0]: case for case, valid in zip(cases, expected, strict=True) if valid}.values():
            verifier.accepts(*case)
        assert set(verifier.keys_with_tables()) == keys_with_tables
        for case, is_valid in zip(cases, expected, strict=True):
            assert verifier.accepts(*case) is is_valid, [part.hex() for part in case]
        assert list(verifier.accepts_claims(claims)) == [expected[index] for index in listed]
    return expected


def fuzz(seed, rounds):
    """Compare 500 random cases in each round. Return the number of cases by kind and by libsodium's result."""
    draw, totals = random.Random(seed), Counter()
    for _ in range(rounds):
        secrets = [draw.randrange(1, GROUP_ORDER) for _ in range(4)]
        signers = [(secret, point(secret, draw.choice([0, draw.randrange(8)]))) for secret in secrets]
        kinds, cases = zip(*(random_case(draw, *draw.choice(signers)) for _ in range(500)), strict=True)
        totals.update(zip(kinds, compare(cases), strict=True))
    return totals
