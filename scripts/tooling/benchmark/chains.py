"""A single-validator chain on a real store, without a network, for the benchmarks of processing steps and queries."""

from __future__ import annotations

import os
import time
from collections.abc import Sequence
from pathlib import Path
from typing import Final

from consilium.appkit import plugins
from consilium.client.crypto.sharing import make_compartment
from consilium.client.wallet import Wallet
from consilium.consensus.context import make_block
from consilium.contracts.kernel.classes import (
    CLASSES,
    GENERAL,
)
from consilium.contracts.people import identity
from consilium.contracts.records import records
from consilium.contracts.registry import operation
from consilium.ledger.batch import VerifiedBatch, seal_batch
from consilium.ledger.block import BLOCK_TRANSACTIONS_MAX, Block, CommitCertificate, Seal, sign_seal
from consilium.ledger.crypto import SigningKey
from consilium.ledger.execution import execute_genesis
from consilium.ledger.genesis import GENESIS_VERSION, Genesis, genesis_block
from consilium.ledger.state import MemoryState
from consilium.ledger.transaction import VALIDITY_MAX_MS, Operation, Transaction, Verified, sign_transaction
from consilium.ledger.validators import Validator
from consilium.node.consensus.executor import Commit, Executor
from consilium.node.membership.genesis.ceremony import first_rules
from consilium.storage.chain import ChainStore, create_chain
from consilium.storage.kv import KeyValue
from consilium.storage.leveldb import LevelKV
from scripts.tooling.benchmark.workload import ID_BYTES, bundle_of

BLOCK_MS: Final = 1_000
PATIENTS: Final = 32
BATCH: Final = 256


class LoneChain:
    """A chain with one validator, whose blocks the benchmark builds and commits directly."""

    def __init__(self, folder: Path, wrap: type[KeyValue] | None = None) -> None:
        self.key = SigningKey(os.urandom(32))
        self.wallet = Wallet.create("institution", "institution")
        self.second_wallet = Wallet.create("another", "institution")
        """A second custodian, because sensitive records always need more than one."""
        start_ms = time.time_ns() // 1_000_000
        self.genesis = Genesis(
            GENESIS_VERSION,
            "bench",
            start_ms,
            [Validator(self.key.public, self.wallet.identity)],
            [
                *(
                    operation("identity.found", _founding(wallet))
                    for wallet in (self.wallet, self.second_wallet)
                ),
                *first_rules(),
            ],
        )
        self.chain_id = self.genesis.chain_id
        store: KeyValue = LevelKV(folder, create=True)
        outcome = execute_genesis(self.genesis, MemoryState(), plugins.registry())
        create_chain(store, genesis_block(self.genesis), outcome, self.genesis.validator_set)
        self.store = ChainStore(wrap(store) if wrap is not None else store, self.chain_id)  # type: ignore[call-arg]
        self.executor = Executor(self.store, plugins.rulebook())
        self.compartments: list[bytes] = []
        self._sequence = 0

    def sign(self, operations: list[Operation], wallet: Wallet | None = None) -> Verified[Transaction]:
        """Sign a transaction for the next block, as the institution or with the given wallet."""
        sender = wallet or self.wallet
        return sign_transaction(
            sender.signing,
            chain_id=self.chain_id,
            sender=sender.identity,
            nonce=os.urandom(ID_BYTES),
            valid_until=self.executor.context.parent.time_ms + VALIDITY_MAX_MS // 2,
            operations=operations,
        )

    def enrol_patients(self, patient_count: int = PATIENTS) -> None:
        """Enrol patients and open their compartments."""
        wallets = [Wallet.create("patient") for _ in range(patient_count)]
        for offset in range(0, patient_count, PATIENTS):
            self.decide(
                [self.sign([self._enrolment(wallet) for wallet in wallets[offset : offset + PATIENTS]])]
            )
        for wallet in wallets:
            ids_and_classes = sorted((os.urandom(ID_BYTES), code) for code in CLASSES)
            new_compartments = [
                self._compartment(compartment_id, code) for compartment_id, code in ids_and_classes
            ]
            open_operation = operation(
                "records.open_compartments", records.OpenCompartments(wallet.identity, new_compartments)
            )
            self.decide([self.sign([open_operation], wallet)])
            self.compartments += [
                compartment_id for compartment_id, code in ids_and_classes if code == GENERAL
            ]

    def anchoring(self, index: int, record_count: int = 1) -> Verified[Transaction]:
        """Build a transaction that anchors a bundle of `record_count` records."""
        compartment_id = self.compartments[index % len(self.compartments)]
        return self.sign(bundle_of([os.urandom(ID_BYTES) for _ in range(record_count)], compartment_id))

    def seal(self, transactions: Sequence[Verified[Transaction]]) -> VerifiedBatch:
        """Sign these transactions as a batch of this validator."""
        self._sequence += 1
        return seal_batch(self.key, self.chain_id, self._sequence, list(transactions))

    def block(self, batches: Sequence[VerifiedBatch]) -> tuple[Block, CommitCertificate]:
        """Build the next block with its commit certificate."""
        context = self.executor.context
        time_ms = context.parent.time_ms + BLOCK_MS
        block = make_block(context, [batch.digest for batch in batches], time_ms, self.key.public)
        seal = sign_seal(self.key, self.chain_id, block.height, 0, block.hash)
        return block, CommitCertificate(block.height, 0, block.hash, [Seal(0, seal)])

    def decide(self, transactions: Sequence[Verified[Transaction]]) -> Commit:
        """Commit the next block with these transactions."""
        if len(transactions) > BLOCK_TRANSACTIONS_MAX:
            raise ValueError(
                f"{len(transactions)} transactions exceed the block limit of {BLOCK_TRANSACTIONS_MAX}"
            )
        batches = [
            self.seal(transactions[offset : offset + BATCH]) for offset in range(0, len(transactions), BATCH)
        ]
        block, certificate = self.block(batches)
        commit = self.executor.commit(block, certificate, batches)
        rejected_leaves = [leaf for leaf in commit.outcome.leaves if b"\xa2ok" not in leaf]
        if rejected_leaves or commit.outcome.skipped:
            raise RuntimeError(
                f"{len(rejected_leaves)} transactions were rejected and {len(commit.outcome.skipped)} were skipped"
            )
        return commit

    def _compartment(self, compartment_id: bytes, class_code: int) -> records.NewCompartment:
        custodian_ids = [wallet.identity for wallet in (self.wallet, self.second_wallet)][
            : 1 if class_code == GENERAL else 2
        ]
        secret = make_compartment(threshold=len(custodian_ids), custodian_count=len(custodian_ids))
        return records.NewCompartment(
            compartment_id, class_code == GENERAL, os.urandom(32), list(secret.commitments), custodian_ids
        )

    def _enrolment(self, patient: Wallet) -> Operation:
        digest = identity.enrolment_digest(
            chain_id=self.chain_id,
            sponsor=self.wallet.identity,
            kind="patient",
            key=patient.signing.public,
            encryption_key=patient.encryption_public,
        )
        proof = patient.signing.sign(digest)
        body = identity.Enrol("patient", patient.signing.public, patient.encryption_public, proof)
        return operation("identity.enrol", body)


def _founding(wallet: Wallet) -> identity.FoundInstitution:
    roles: list[identity.Role] = ["author", "custodian", "manager"]
    author_public_key = wallet.author_keys.point
    return identity.FoundInstitution(
        wallet.signing.public, wallet.encryption_public, author_public_key, roles
    )
