"""Recovery words: the vectors of BIP-39, what is refused, and a wallet from words and a chain."""

from __future__ import annotations

from typing import Any

import msgspec
import pytest
from hypothesis import given, strategies as st

from consilium.client.wallet import Signing, Wallet, recovery_words
from consilium.contracts.people.identity import (
    IDENTITIES,
    KEYS,
    Identity,
    KeyEntry,
)
from consilium.ledger import codec
from consilium.ledger.errors import Refused

VECTORS = {  # BIP-39's own, for 256 bits
    "00" * 32: " ".join(["abandon"] * 23 + ["art"]),
    "7f" * 32: " ".join(["legal winner thank year wave sausage worth useful"] * 2)
    + " legal winner thank year wave sausage worth title",
    "ff" * 32: " ".join(["zoo"] * 23 + ["vote"]),
}
WHO = b"\x05" * 16


class Chain:
    """What `restore` asks of a node: state by key."""

    def __init__(self) -> None:
        self.kept: dict[bytes, bytes] = {}

    def put(self, key: bytes, value: codec.Wire) -> None:
        self.kept[key] = codec.encode(value)

    async def state(self, key: bytes) -> tuple[bytes | None, int]:
        return self.kept.get(key), 9


@pytest.fixture
def chain() -> Any:
    return Chain()


@pytest.mark.parametrize("root", sorted(VECTORS))
def test_phrases_match_the_bip39_test_vectors(root: str) -> None:
    wallet = Wallet.of_root(bytes.fromhex(root))
    assert recovery_words.words_of(wallet) == VECTORS[root]
    assert recovery_words.wallet_of(VECTORS[root]).identity == wallet.identity


def test_a_replaced_signing_key_adds_words_to_the_phrase() -> None:
    wallet = Wallet.create("St. Anna").with_signing(Signing(b"s" * 32, None, None))
    words = recovery_words.words_of(wallet)
    assert len(words.split()) == 48
    again = recovery_words.wallet_of(words)
    assert (again.identity, again.signing.public) == (wallet.identity, wallet.signing.public)
    with pytest.raises(Refused, match="47 words"):
        recovery_words.wallet_of(words.rpartition(" ")[0])


@given(st.binary(min_size=32, max_size=32))
def test_a_recovery_phrase_restores_the_wallet(root: bytes) -> None:
    wallet = Wallet.of_root(root)
    again = recovery_words.wallet_of("  " + recovery_words.words_of(wallet).upper().replace(" ", "\n"))
    assert again.root == root
    assert (again.signing.public, again.encryption_public, again.point) == (
        wallet.signing.public,
        wallet.encryption_public,
        wallet.point,
    )


@pytest.mark.parametrize(
    ("words", "why"),
    [
        ("", "0 words"),
        ("abandon " * 23, "23 words"),
        ("abandon " * 24, "checksum"),
        ("secretword " + "abandon " * 22 + "art", "word 1 is not in the list"),
        ("abandon " * 200, "200 words"),
        pytest.param("abandon " * 5_000, "more than", id="oversized"),
    ],
)
def test_an_invalid_phrase_is_refused_without_quoting_its_words(words: str, why: str) -> None:
    with pytest.raises(Refused, match=why) as refused:
        recovery_words.wallet_of(words)
    assert refused.value.code == "wallet.bad_words"
    assert "secretword" not in str(refused.value)


def test_the_checksum_detects_most_swapped_words() -> None:
    words = recovery_words.words_of(Wallet.of_root(bytes(range(32)))).split()
    noticed = 0
    for place in range(23):
        swapped = list(words)
        swapped[place], swapped[place + 1] = swapped[place + 1], swapped[place]
        try:
            recovery_words.wallet_of(" ".join(swapped))
        except Refused:
            noticed += 1
    assert noticed >= 22


async def test_restoring_looks_up_the_identity_on_the_chain(chain: Any) -> None:
    wallet = Wallet.of_root(b"\x01" * 32)
    words = recovery_words.words_of(wallet)
    unknown = await recovery_words.restore(chain, words, "Ada")
    assert not unknown.known
    assert unknown.wallet.identity == wallet.identity
    chain.put(KEYS.key(wallet.signing.public), KeyEntry(WHO, 1, None))
    chain.put(
        IDENTITIES.key(WHO),
        Identity("patient", "active", None, [wallet.signing.public], bytes(32), None, [], 1),
    )
    found = await recovery_words.restore(chain, words, "Ada")
    assert found.known
    assert (found.wallet.identity, found.wallet.role, found.wallet.label) == (WHO, "patient", "Ada")


async def test_the_phrase_of_a_revoked_key_is_refused(chain: Any) -> None:
    wallet = Wallet.of_root(b"\x01" * 32)
    entry = KeyEntry(WHO, 1, None)
    chain.put(KEYS.key(wallet.signing.public), msgspec.structs.replace(entry, revoked_ms=2))
    with pytest.raises(Refused) as refused:
        await recovery_words.restore(chain, recovery_words.words_of(wallet))
    assert refused.value.code == "identity.key_not_authorised"
