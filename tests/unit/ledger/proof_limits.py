"""The largest encoded sizes of proofs, which the tests use as decoding limits."""

from __future__ import annotations

from typing import Final

from consilium.ledger.merkle import PATH_HASHES_MAX
from consilium.ledger.trie_proof import BUCKET_KEYS_MAX, DEPTH_MAX, PAIR_BYTES

TRIE_PROOF_BYTES_MAX: Final = 1 + 3 + DEPTH_MAX * (1 + 3 + 3 + 512) + 3 + BUCKET_KEYS_MAX * PAIR_BYTES


INCLUSION_PROOF_BYTES_MAX: Final = 1 + 9 + 9 + 3 + PATH_HASHES_MAX * 34
