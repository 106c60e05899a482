"""The native verifier accepts only what libsodium accepts, and its cache stays within its limits."""

from __future__ import annotations

import random
from concurrent.futures import ThreadPoolExecutor
from itertools import product
from types import SimpleNamespace

import pytest

from consilium.ledger import compiled, crypto
from consilium.ledger.crypto import GROUP_ORDER
from tests.support.compiled_path import in_python, needs_compiled
from tests.support.signature_cases import (
    compare,
    decode,
    encode,
    fuzz,
    libsodium_accepts,
    non_canonical,
    point,
    random_case,
    sign,
    torsion,
)

SECRET, NONCE = 7**80, 11**70


def claim_of(signer):
    return b"".join(sign(signer + 1, point(signer + 1), NONCE, point(NONCE), bytes(32)))


@needs_compiled
def test_mixed_order_points_get_the_verdict_of_libsodium() -> None:
    """All these signatures satisfy the cofactored equation. Only about one in eight satisfies libsodium's."""
    cases = [
        sign(SECRET, point(SECRET, in_key), NONCE, point(NONCE, in_r), encode(message))
        for in_key, in_r, message in product(range(8), range(8), range(8))
    ]
    results = compare(cases)
    assert len({case[0] for case, is_valid in zip(cases, results, strict=True) if is_valid}) == 8
    assert results.count(True) < len(results) / 4


@needs_compiled
def test_small_order_and_non_canonical_keys_are_not_accepted() -> None:
    keys = [*torsion(), *non_canonical()]
    cases = [sign(0, key, NONCE, point(NONCE), encode(n)) for key in keys for n in range(24)]
    cases += [sign(0, key, 0, r, bytes(32)) for key in keys for r in torsion()]
    assert not any(compare(cases))


@needs_compiled
@pytest.mark.parametrize("in_key", [0, 1])
def test_small_order_and_non_canonical_r_is_not_accepted(in_key) -> None:
    key = point(SECRET, in_key)
    valid = [sign(SECRET, key, NONCE, point(NONCE), encode(n)) for n in range(40)]
    cases = [sign(SECRET, key, 0, r, encode(n)) for r in torsion() for n in range(40)]
    cases += [sign(SECRET, key, 0, r, bytes(32)) for r in non_canonical()]
    results = compare(valid + cases)
    assert any(results[: len(valid)])  # The key has a table.
    assert not any(results[len(valid) :])


@needs_compiled
def test_unreduced_scalars_and_wrong_lengths_are_not_accepted() -> None:
    key, message, signature = valid = sign(SECRET, point(SECRET), NONCE, point(NONCE), bytes(32))
    r, s = signature[:32], decode(signature[32:])
    cases = [(key, message, r + encode(s + times * GROUP_ORDER)) for times in range(1, 15)]
    cases += [(key, message, one) for one in (b"", r, signature[:-1], signature + b"\x00")]
    cases += [(one, message, signature) for one in (b"", key[:-1], key + b"\x00")]
    assert compare([valid, *cases]) == [True] + [False] * len(cases)
    with pytest.raises(ValueError, match="multiple of 128"):
        compiled.verifier.accepts_claims(b"".join(valid)[:-1])


@needs_compiled
def test_random_cases_get_the_verdict_of_libsodium() -> None:
    totals = fuzz(seed=128, rounds=4)
    assert {kind for kind, is_valid in totals if is_valid} == {"plain", "mixed R"}
    assert len({kind for kind, is_valid in totals if not is_valid}) == 9


def test_libsodium_decides_whatever_the_extension_does_not_accept(monkeypatch) -> None:
    draw = random.Random(1)
    cases = [random_case(draw, SECRET, point(SECRET))[1] for _ in range(60)]
    expected = [libsodium_accepts(*case) for case in cases]
    assert set(expected) == {True, False}

    def check():
        assert [crypto.verify(*case) for case in cases] == expected
        assert list(crypto.verify_claims(b"".join(map(b"".join, cases)))) == expected
        assert crypto.verify_claims(b"") == b""

    check()
    with in_python():
        check()
    undecided = SimpleNamespace(
        accepts=lambda *_: False, accepts_claims=lambda claims: bytes(len(claims) // 128)
    )
    monkeypatch.setattr(compiled, "verifier", undecided)
    check()


@needs_compiled
def test_a_natively_accepted_signature_is_not_rechecked_by_libsodium(monkeypatch) -> None:
    monkeypatch.delattr(crypto, "bindings")
    claim = claim_of(0)
    assert crypto.verify(claim[:32], claim[32:64], claim[64:])
    assert crypto.verify_claims(claim * 300) == b"\x01" * 300


@needs_compiled
def test_only_valid_signatures_count_towards_a_precomputed_table() -> None:
    verifier, claim = compiled.loops.Verifier(2, 3, 100), claim_of(0)
    verifier.accepts_claims((claim[:32] + b"\x01" * 32 + claim[64:]) * 10)
    assert verifier.counted_keys() == 0
    verifier.accepts_claims(claim * 2)
    assert verifier.keys_with_tables() == []
    verifier.accepts_claims(claim)
    assert verifier.keys_with_tables() == [claim[:32]]


@needs_compiled
def test_rare_keys_neither_evict_a_table_nor_accumulate() -> None:
    verifier, frequent = compiled.loops.Verifier(2, 3, 20), claim_of(0)
    verifier.accepts_claims(frequent * 3)
    for first in range(1, 200, 4):
        verifier.accepts_claims(frequent + b"".join(map(claim_of, range(first, first + 4))))
        assert verifier.keys_with_tables() == [frequent[:32]]
        assert verifier.counted_keys() <= 20


@needs_compiled
def test_a_full_table_cache_evicts_only_keys_that_were_rare_in_the_last_period() -> None:
    verifier = compiled.loops.Verifier(2, 3, 12)
    a, b, c, d = map(claim_of, range(4))
    for period, owners in [
        ((a, b, c, d), (a, b)),
        ((d, c, b, a), (a, b)),
        ((c, c, c, a), (a, b)),
        ((c, d, a, a), (a, c)),
    ]:
        for claim in period:
            assert verifier.accepts_claims(claim * 3) == b"\x01" * 3
        assert set(verifier.keys_with_tables()) == {claim[:32] for claim in owners}


@needs_compiled
def test_threads_share_a_verifier_while_tables_change() -> None:
    verifier = compiled.loops.Verifier(3, 4, 40)

    def verify(signer):
        valid = claim_of(signer)
        results = verifier.accepts_claims((valid + valid[:32] + b"\x01" * 32 + valid[64:]) * 5)
        return results, len(verifier.keys_with_tables()) <= 3

    with ThreadPoolExecutor(4) as threads:
        assert set(threads.map(verify, [n // 3 for n in range(90)])) == {(b"\x01\x00" * 5, True)}
