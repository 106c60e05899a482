"""Recovery phrases: encode a wallet's root as a 24-word BIP-39 mnemonic, and restore the wallet from it and the chain.

Each word encodes 11 bits, and the last includes an 8-bit checksum that detects a misread word with probability
255/256. The phrase is the root itself, so any holder of it controls the wallet. A replaced signing key adds 24 more
words, and so does each later generation of decryption keys.

The root yields all other keys and the blinding values of the compartments that this wallet created or claimed.
Compartment secrets are not derived, because a derived secret could never be destroyed. They are needed only to
distribute key shares, so a restored wallet can read everything and can start new epochs. After a key rotation, the
identity is looked up on the chain.

Source: BIP-39, "Mnemonic code for generating deterministic keys", section "Generating the mnemonic", for 256 bits.
"""

from __future__ import annotations

import unicodedata
from dataclasses import dataclass
from functools import cache
from typing import Final

from mnemonic import Mnemonic

from consilium.client.parties import party_of
from consilium.client.rpc import RpcClient
from consilium.client.wallet.file import (
    ROOT_BYTES,
    Signing,
    Wallet,
)
from consilium.client.wallet.generations import GENERATIONS_MAX, Generations
from consilium.contracts.people.identity import (
    KEYS,
    KeyEntry,
)
from consilium.contracts.people.online_keys import KEY_SETS
from consilium.ledger.errors import Refused

WORDS: Final = 24
WORDS_CHARS_MAX: Final = 512 * (2 + GENERATIONS_MAX)
_LANGUAGE: Final = "english"


@dataclass(frozen=True, slots=True)
class Restored:
    """A wallet restored from its recovery phrase. `known` says whether its key is registered on the chain."""

    wallet: Wallet
    known: bool


def words_of(wallet: Wallet) -> str:
    """Return a wallet's recovery phrase: 24 words, and 24 more for each replaced key that it keeps.

    It is as secret as the wallet.

    Args:
        wallet: The wallet to export.

    Returns:
        The words, separated by spaces.
    """
    generation_seeds = wallet.generations.known
    signing_seeds = [wallet.signing_seed] if generation_seeds or wallet.replacing.seed else []
    return " ".join(
        _english().to_mnemonic(secret) for secret in (wallet.root, *signing_seeds, *generation_seeds)
    )


def wallet_of(words: str, label: str = "", role: str = "") -> Wallet:
    """Rebuild a wallet from its recovery phrase.

    Args:
        words: The recovery phrase. Case and spacing are ignored.
        label: The wallet's label.
        role: The wallet's role.

    Returns:
        The wallet, without compartment secrets.

    Raises:
        Refused: `wallet.bad_words`, whose message never includes a word.
    """
    if len(words) > WORDS_CHARS_MAX:
        raise Refused("wallet.bad_words", f"the recovery phrase has more than {WORDS_CHARS_MAX} characters")
    phrase_words = unicodedata.normalize("NFKD", words).lower().split()
    if len(phrase_words) % WORDS or not 1 <= len(phrase_words) // WORDS <= 2 + GENERATIONS_MAX:
        raise Refused(
            "wallet.bad_words",
            f"{len(phrase_words)} words were given; a recovery phrase has {WORDS}, or a multiple of {WORDS} if keys "
            "were replaced",
        )
    word_list = frozenset(_english().wordlist)
    for position, word in enumerate(phrase_words, 1):
        if word not in word_list:
            raise Refused("wallet.bad_words", f"word {position} is not in the list of BIP-39")
    root, *seeds = (
        _decode_secret(phrase_words[start : start + WORDS]) for start in range(0, len(phrase_words), WORDS)
    )
    wallet = Wallet.of_root(root, label, role)
    if not seeds:
        return wallet
    return wallet.with_signing(Signing(seeds[0], None, None)).with_generations(Generations(tuple(seeds[1:])))


def _decode_secret(words: list[str]) -> bytes:
    try:
        root = bytes(_english().to_entropy(words))
    except ValueError:
        raise Refused(
            "wallet.bad_words", "the checksum does not match: a word is wrong, or two are swapped"
        ) from None
    if len(root) != ROOT_BYTES:
        raise Refused("wallet.bad_words", f"{len(root)} bytes were decoded; a wallet's root has {ROOT_BYTES}")
    return root


async def restore(rpc: RpcClient, words: str, label: str = "") -> Restored:
    """Restore a wallet from its recovery phrase, and look up its identity on the chain.

    Args:
        rpc: The client for a node.
        words: The recovery phrase. Case and spacing are ignored.
        label: The wallet's label.

    Returns:
        The wallet, and whether the chain knows its key.

    Raises:
        Refused: `wallet.bad_words`, or `identity.key_not_authorised` if the phrase belongs to an older wallet whose
            key was revoked.
    """
    wallet = wallet_of(words, label)
    key_state = await key_entry(rpc, wallet.signing.public)
    if key_state is None:
        return Restored(wallet, known=False)
    # An institution with an offline key needs only its root and decryption keys, and requests new online keys.
    if key_state.revoked_ms is not None and (await rpc.state(KEY_SETS.key(key_state.identity)))[0] is None:
        raise Refused(
            "identity.key_not_authorised",
            "this recovery phrase belongs to an older wallet, whose key was revoked",
        )
    owner = await party_of(rpc, key_state.identity)
    role = "" if owner is None else owner.kind
    return Restored(wallet_of(words, label, role).speaking_for(key_state.identity), known=True)


async def key_entry(rpc: RpcClient, key: bytes) -> KeyEntry | None:
    """Return the state entry that names a signing key's owner, as the node reports it, or None.

    Args:
        rpc: The client for a node.
        key: The public signing key.

    Returns:
        The entry, even if the key was revoked, or None if the key is unknown.
    """
    raw, _ = await rpc.state(KEYS.key(key))
    return None if raw is None else KEYS.decode(raw)


@cache
def _english() -> Mnemonic:
    return Mnemonic(_LANGUAGE)
