"""Fixtures and sample data that `test_staging.py` shares with other test modules."""

from __future__ import annotations

from dataclasses import dataclass

from consilium.ledger.snapshot import (
    BranchPart,
    Certified,
    RowsPart,
    check_branch,
    check_leaves,
    check_rows,
    check_run,
)
from consilium.ledger.trie_parts import build, starts_with
from consilium.ledger.trie_proof import key_hash, value_hash
from consilium.storage.snapshot import StateSnapshot
from consilium.storage.staging import Staging
from tests.unit.storage.chain_fixtures import Run


@dataclass
class Source:
    """A chain with a snapshot of its state at a height."""

    run: Run
    snapshot: StateSnapshot
    certified: Certified


def fetch_state(given: Source, into: Staging, parts_max: int = 10**6, *, split: bool = False) -> int:
    """Fetch parts until there are so many; with `split`, none larger than a sixteenth. How many were fetched."""
    fetched = 0
    open_parts = [(b"", bytes(given.certified.header.state_root))]
    while open_parts:
        prefix, expected = open_parts.pop()
        if into.has_part(prefix, expected):
            continue
        part = given.snapshot.part(prefix)
        assert part is not None
        if isinstance(part, RowsPart) and split and not prefix:
            part = branch_at_root(part)
        if isinstance(part, BranchPart):
            children = check_branch(part, expected)
            into.put_branch(prefix, [slot for slot, _ in children])
            open_parts += [(prefix + bytes((slot,)), below) for slot, below in children]
            continue
        into.put_rows(prefix, check_rows(part, prefix, expected))
        fetched += 1
        if fetched == parts_max:
            break
    return fetched


def branch_at_root(part: RowsPart) -> BranchPart:
    """What a node with smaller parts would send in place of all rows."""
    pairs = [(key_hash(row.key), value_hash(row.value)) for row in part.rows]
    hashes, bitmap = b"", 0
    for slot in range(16):
        below = [pair for pair in pairs if starts_with(pair[0], bytes((slot,)))]
        if below:
            hashes += build(below, bytes((slot,)))[0].hash
            bitmap |= 1 << slot
    return BranchPart(bitmap, hashes)


def fetch_blocks(given: Source, into: Staging, runs_max: int = 10**6, length: int = 3) -> None:
    chain = given.run.chain
    while runs_max and (wanted := into.wanted_block(given.certified)) is not None:
        blocks = [
            chain.block(height) for height in range(max(1, wanted.height - length + 1), wanted.height + 1)
        ]
        check_run(blocks, wanted.height, wanted.hash)
        into.put_run(blocks)
        runs_max -= 1


def fetch_leaves(given: Source, into: Staging) -> int:
    count = 0
    for height, root in list(into.wanted_leaves(given.certified)):
        leaves = given.run.chain.leaves(height)
        into.put_leaves([(height, leaves, check_leaves(leaves, root))])
        count += 1
    return count
