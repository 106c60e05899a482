"""Fixtures and sample data that `test_chain.py` shares with other test modules."""

from __future__ import annotations

import random
from collections.abc import Callable

import pytest

from consilium.ledger import codec, merkle
from consilium.ledger.batch import VerifiedBatch, seal_batch
from consilium.ledger.block import (
    BLOCK_VERSION,
    Block,
    CommitCertificate,
    Header,
    Seal,
    batches_root,
    sign_seal,
)
from consilium.ledger.crypto import SigningKey
from consilium.ledger.errors import Refused
from consilium.ledger.execution import OK, Event, Outcome, ReceiptLeaf
from consilium.ledger.genesis import GENESIS_VERSION, Genesis, genesis_block
from consilium.ledger.state import Change
from consilium.ledger.transaction import Operation, Transaction, Verified, sign_transaction
from consilium.ledger.validators import Validator
from consilium.storage.chain import ChainStore, Tip, create_chain
from consilium.storage.kv import KeyValue

KEY = SigningKey(b"k" * 32)
VALIDATOR = Validator(KEY.public, bytes(16))
GENESIS = Genesis(GENESIS_VERSION, "test", 1_000_000, [VALIDATOR], [])
CHAIN = GENESIS.chain_id
VALIDATORS = GENESIS.validator_set
PATIENTS = [bytes([number]) * 16 for number in range(4)]
PROOF_HEIGHTS = 6


def outcome_of(
    height: int, changes: list[Change], transactions: tuple[Verified[Transaction], ...] = ()
) -> Outcome:
    leaves = tuple(codec.encode(ReceiptLeaf(t.id, OK, None, [b"done"])) for t in transactions)
    events = tuple(
        Event(
            "test.kind",
            [PATIENTS[height % 4], PATIENTS[number % 4]][: 1 + (height % 4 != number % 4)],
            t.id,
            0,
            5,
            b"data",
        )
        for number, t in enumerate(transactions)
    )
    return Outcome(
        height=height,
        leaves=leaves,
        transactions=transactions,
        skipped=(),
        receipts_root=merkle.merkle_root(leaves),
        changes=sorted(changes),
        events=events,
        next_validators=VALIDATORS,
    )


def batch_of(height: int, count: int) -> VerifiedBatch:
    transactions = [
        sign_transaction(
            KEY,
            chain_id=CHAIN,
            sender=bytes(16),
            nonce=height.to_bytes(8, "big") + number.to_bytes(8, "big"),
            valid_until=2_000_000,
            operations=[Operation("test", b"")],
        )
        for number in range(count)
    ]
    return seal_batch(KEY, CHAIN, height, transactions)


def block_after(
    tip: Tip, batches: list[VerifiedBatch], step_ms: int = 100
) -> tuple[Block, CommitCertificate]:
    digests: list[bytes] = [batch.digest for batch in batches]
    header = Header(
        version=BLOCK_VERSION,
        chain_id=CHAIN,
        height=tip.height + 1,
        parent=tip.block_hash,
        time_ms=tip.time_ms + step_ms,
        primary=KEY.public,
        lost=0,
        batches_root=batches_root(digests),
        state_root=tip.state_root,
        receipts_root=tip.receipts_root,
        validators_hash=VALIDATORS.hash,
        next_validators_hash=VALIDATORS.hash,
        history_root=tip.history.root(),
    )
    seal = sign_seal(KEY, CHAIN, header.height, 0, header.hash)
    return Block(header, digests), CommitCertificate(header.height, 0, header.hash, [Seal(0, seal)])


class Run:
    """A chain in the making, and a twin that remembers the whole state of every height."""

    def __init__(self, store: KeyValue) -> None:
        self.store = store
        self.step_ms = 100
        first: list[Change] = [(b"genesis", b"yes"), (b"key 1", b"one")]
        create_chain(store, genesis_block(GENESIS), outcome_of(0, first), VALIDATORS)
        self.states: list[dict[bytes, bytes]] = [{key: value for key, value in first if value is not None}]
        self.batches: list[VerifiedBatch | None] = [None]
        self.chain = self.open()

    def open(self, store: KeyValue | None = None) -> ChainStore:
        return ChainStore(store or self.store, CHAIN, proof_heights=PROOF_HEIGHTS)

    def add(self, changes: list[Change], count: int = 2, *, ahead: bool = False) -> Tip:
        height = self.chain.tip.height + 1
        batch = batch_of(height, count)
        block, certificate = block_after(self.chain.tip, [batch], self.step_ms)
        outcome = outcome_of(height, changes, batch.transactions)
        update = self.chain.prepare(outcome) if ahead else None
        tip = self.chain.commit(block, certificate, [batch.raw], outcome, update)
        state = dict(self.states[-1])
        for key, value in changes:
            if value is None:
                state.pop(key, None)
            else:
                state[key] = value
        self.states.append(state)
        self.batches.append(batch)
        return tip

    def add_many(self, count: int, seed: int = 0) -> None:
        draw = random.Random(seed)
        for number in range(count):
            keys = [b"key %d" % draw.randrange(60) for _ in range(draw.choice([0, 1, 5, 30]))]
            known = self.states[-1]
            changes: list[Change] = [
                (key, None if key in known and draw.random() < 0.3 else b"%d" % draw.randrange(10**6))
                for key in dict.fromkeys(keys)
            ]
            self.add(changes, ahead=number % 2 == 0)


def refusal(act: Callable[[], object]) -> str:
    with pytest.raises(Refused) as refused:
        act()
    return refused.value.code
