"""Persist and reload the replica's vote log entry (`Promise`).

Votes are small and written often. Each proposal is written once with its batches, so a validator that prepared a
block can always serve and execute it after a crash.
"""

from __future__ import annotations

from collections.abc import Callable
from typing import Annotated

import msgspec

from consilium.consensus.promise import Promise, decode_votes
from consilium.ledger import codec
from consilium.ledger.batch import BATCH_BYTES_MAX, VerifiedBatch, verify_batch
from consilium.ledger.block import BLOCK_BATCHES_MAX, Block
from consilium.ledger.crypto import Digest, Tag
from consilium.ledger.errors import InvariantBroken, Refused
from consilium.runtime.clock import stopwatch_s
from consilium.storage.promise import PROPOSAL_BYTES_MAX, Promises

_OWNER = Tag("consilium/promise-owner/1")


class _KeptProposal(codec.Wire, frozen=True):
    block: Block
    batches: Annotated[
        list[Annotated[bytes, msgspec.Meta(max_length=BATCH_BYTES_MAX)]],
        msgspec.Meta(max_length=BLOCK_BATCHES_MAX),
    ]


def promise_owner(chain_id: bytes, key: bytes) -> Digest:
    """Return the 32-byte owner id of a vote log, which binds it to a validator key and a network."""
    return _OWNER.digest(chain_id, key)


class VoteLogWriter:
    """Writes vote log entries for the driver. It blocks on a sync, so call it in a thread.

    `on_synced` is called in that thread with the duration in seconds.
    """

    def __init__(self, promises: Promises, on_synced: Callable[[float], None] | None = None) -> None:
        self._promises = promises
        self._on_synced = on_synced

    def keep(self, vote_entry: Promise, find_batch: Callable[[bytes], VerifiedBatch | None]) -> None:
        """Durably store a vote log entry. Raises InvariantBroken if one of its batches is not available."""
        started_s = stopwatch_s()
        block_hashes: list[bytes] = []
        for block in vote_entry.proposals:
            block_hash = block.hash
            block_hashes.append(block_hash)
            if self._promises.holds(block_hash):
                continue
            raw_batches: list[bytes] = []
            for digest in block.batches:
                batch = find_batch(digest)
                if batch is None:
                    raise InvariantBroken(
                        f"cannot log a vote for block {block_hash.hex()[:16]} without its batches"
                    )
                raw_batches.append(batch.raw)
            self._promises.keep(block_hash, codec.encode(_KeptProposal(block, raw_batches)))
        self._promises.save(codec.encode(vote_entry.votes), block_hashes)
        if self._on_synced is not None:
            self._on_synced(stopwatch_s() - started_s)


def recall(vote_log: Promises, chain_id: bytes) -> tuple[Promise | None, list[VerifiedBatch]]:
    """Load the last vote log entry and its batches. This verifies every signature, so use a thread.

    Raises Refused `promise.corrupt` if the stored data is invalid.
    """
    stored_entry = vote_log.load()
    if stored_entry.votes is None:
        return None, []
    blocks: list[Block] = []
    batches_by_digest: dict[bytes, VerifiedBatch] = {}
    try:
        votes = decode_votes(stored_entry.votes)
        for block_hash, raw in stored_entry.proposals.items():
            proposal = codec.decode(raw, _KeptProposal, PROPOSAL_BYTES_MAX)
            proposal_batches = [verify_batch(batch, chain_id) for batch in proposal.batches]
            if (
                proposal.block.hash != block_hash
                or [batch.digest for batch in proposal_batches] != proposal.block.batches
            ):
                raise Refused(
                    "promise.corrupt", f"proposal {block_hash.hex()[:16]} does not match its batches"
                )
            blocks.append(proposal.block)
            batches_by_digest.update((batch.digest, batch) for batch in proposal_batches)
    except Refused as refusal:
        if refusal.code == "promise.corrupt":
            raise
        raise Refused("promise.corrupt", str(refusal)) from None
    return Promise(votes, blocks), list(batches_by_digest.values())
