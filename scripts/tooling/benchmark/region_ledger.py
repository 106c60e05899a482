"""Write two weeks of a region's history into the stores of a stopped cluster.

For example, one round enrols 500 patients, and gives each a consent, a segment of 40 records and 10 accesses. The real
contracts execute these signed transactions, in a few oversized blocks that no node votes on. Six institutions without
nodes are the authors and custodians, so the records need no envelopes or key shares.
"""

from __future__ import annotations

import functools
import itertools
import os
import shutil
from collections.abc import Iterable, Iterator, Sequence
from concurrent.futures import ProcessPoolExecutor
from contextlib import closing
from multiprocessing import get_context
from typing import Final, NamedTuple
from unittest.mock import patch

from consilium.appkit import plugins
from consilium.client.crypto.sharing import make_compartment
from consilium.client.rpc import Cursor, EventAt
from consilium.consensus.context import make_block
from consilium.contracts.access.access import AccessRequest
from consilium.contracts.access.consent import GrantConsent
from consilium.contracts.kernel.calendar import DAY_MS
from consilium.contracts.kernel.classes import CLASSES
from consilium.contracts.kernel.consents import Provision
from consilium.contracts.kernel.operation import ID_BYTES
from consilium.contracts.people import identity
from consilium.contracts.records import records, rekeying
from consilium.contracts.registry import operation
from consilium.contracts.writing.segments import AnchorSegment
from consilium.database import open_database
from consilium.gateway.workflows.oversight import access_tables, accesses
from consilium.ledger import codec, execution
from consilium.ledger.batch import seal_batch
from consilium.ledger.crypto import SigningKey, is_group_point
from consilium.ledger.state import Change
from consilium.ledger.transaction import Operation, Transaction, Verified, sign_transaction
from consilium.ledger.weight import BLOCK_WEIGHT_MAX
from consilium.node.consensus.executor import Executor
from consilium.node.stores.disk import CHAIN_FOLDER, VAULT_FOLDER, read_genesis
from consilium.runtime.files import load_node_key
from consilium.runtime.garbage_collection import tune_garbage_collector
from consilium.storage.chain import ChainStore, Place
from consilium.storage.events import EVENT_INDEX_LAST
from consilium.storage.leveldb import LevelKV
from consilium.storage.schema import PROOF_HEIGHTS
from consilium.storage.vault.anchors import AnchorIndex
from consilium.testkit.cluster.folder import NodeFolder
from scripts.tooling.benchmark import grown
from scripts.tooling.benchmark.rounds import Progress

RECORDS_PER_PATIENT: Final = 40
ACCESSES_PER_PATIENT: Final = 10
PATIENTS_PER_READER: Final = 50
HISTORY_MS: Final = 14 * DAY_MS
ROUNDS_MIN: Final = 14
ROUND_PATIENTS_MAX: Final = 500
INSTITUTIONS: Final = 6
TRANSACTION_OPERATIONS: Final = 20
BATCH_TRANSACTIONS: Final = 12
BUFFER_BYTES: Final = 512 * 2**20


class _Person(NamedTuple):
    key: SigningKey
    id: bytes


def _new_people(count: int) -> list[_Person]:
    keys = (SigningKey(os.urandom(32)) for _ in range(count))
    return [_Person(key, identity.identity_of(key.public)) for key in keys]


def fill(nodes: Sequence[NodeFolder], patient_count: int, progress: Progress) -> None:
    """Add the history to a new cluster whose genesis is HISTORY_MS old. Only the first node indexes it."""
    config = nodes[0].config()
    genesis = read_genesis(config)
    with (
        closing(LevelKV(config.data_dir / CHAIN_FOLDER, write_buffer_bytes=BUFFER_BYTES)) as store,
        patch.object(rekeying, "is_group_point", functools.cache(is_group_point)),
        patch.object(execution, "BLOCK_WEIGHT_MAX", 100 * BLOCK_WEIGHT_MAX),
        ProcessPoolExecutor(1, get_context("spawn"), tune_garbage_collector) as indexer,
    ):
        chain = ChainStore(store, genesis.chain_id, node_cache_bytes=4 * BUFFER_BYTES)
        history = _History(nodes, chain, max(ACCESSES_PER_PATIENT, patient_count // PATIENTS_PER_READER))
        round_count, indexing = max(ROUNDS_MIN, -(-patient_count // ROUND_PATIENTS_MAX)), []
        for number in range(round_count):
            if number % 10 == 0:
                progress(f"filling: {number * patient_count // round_count:,} of {patient_count:,} patients")
            history.time_ms = max(history.time_ms, genesis.time_ms + number * HISTORY_MS // round_count)
            decisions = history.add_patients(len(range(number, patient_count, round_count)))
            indexing.append(indexer.submit(_index_accesses, nodes[0], decisions, chain.tip.height))
        for _ in range(PROOF_HEIGHTS):  # A node keeps the undo rows of this many blocks.
            history.commit_changes([])
        progress("compacting the chain, and indexing the records and accesses")
        store.compact(b"")
        for node in nodes:
            with closing(LevelKV(node.config().data_dir / VAULT_FOLDER)) as vault:
                anchors = sorted(history.anchors) if node is nodes[0] else []
                AnchorIndex(vault).follow(anchors, Place(chain.tip.height, EVENT_INDEX_LAST))
                vault.compact(b"")
            indexing.append(indexer.submit(_index_accesses, node, [], chain.tip.height))
        for job in indexing:
            job.result()
    grown.share_chain(nodes, history.executor.context, _link_table)


def _link_table(source: str, target: str) -> None:
    """Copy a file of a store. LevelDB never changes a table, so the nodes can share those."""
    (os.link if source.endswith(".ldb") else shutil.copy2)(source, target)


def _index_accesses(node: NodeFolder, decisions: Sequence[EventAt], height: int) -> None:
    """Add decisions to the auditor's tables, as a gateway does that has read the ledger up to `height`."""
    parts, _ = accesses.from_events(decisions)
    if not all(part.access.allowed for part in parts):
        raise RuntimeError("the ledger denied a generated request")
    with open_database(node.config(), node.institution()) as database:
        cursor = access_tables.Cursor(bookmark=str(Cursor(height, EVENT_INDEX_LAST)))
        access_tables.advance(
            database, "ledger", (access_tables.read_cursor(database, "ledger"), cursor), parts
        )


class _History:
    """Generates and executes the transactions. `anchors` has the envelope digest and the id of every record."""

    def __init__(self, nodes: Sequence[NodeFolder], chain: ChainStore, reader_count: int) -> None:
        self.executor = Executor(chain, plugins.rulebook())
        self.time_ms = chain.tip.time_ms + 1
        self.anchors: list[tuple[bytes, bytes]] = []
        self._chain_id = chain.chain_id
        node_keys = [load_node_key(node.config().key_path) for node in nodes]
        self._node_keys = {key.public: key for key in node_keys}
        self._batch_numbers = itertools.count(1)
        self._points = list(make_compartment(threshold=2, custodian_count=3).commitments)
        self._institutions = _new_people(INSTITUTIONS)
        self._authors = itertools.cycle(self._institutions)
        self.commit_changes([change for member in self._institutions for change in self._founding(member)])
        readers = _new_people(reader_count)
        for index, employer in enumerate(self._institutions):
            self._enrol(employer, "practitioner", readers[index::INSTITUTIONS])
        self._readers = itertools.cycle(readers)

    def add_patients(self, count: int) -> list[EventAt]:
        """Add patients with their consents, records and accesses, and return the events of those accesses."""
        author, patients = next(self._authors), _new_people(count)
        compartments = [sorted(os.urandom(ID_BYTES) for _ in CLASSES) for _ in patients]
        general_ids = [compartment_ids[0] for compartment_ids in compartments]
        self._enrol(author, "patient", patients)
        self._commit(
            zip(patients, map(self._account_setup, patients, compartments, strict=True), strict=True)
        )
        self._commit([(author, [self._segment(compartment_id) for compartment_id in general_ids])])
        requests = [
            operation("access.request", AccessRequest(None, [compartment_id], "TREAT", os.urandom(32)))
            for compartment_id in general_ids
        ]
        return self._commit(
            (next(self._readers), requests[start : start + TRANSACTION_OPERATIONS])
            for start in range(0, count, TRANSACTION_OPERATIONS)
            for _ in range(ACCESSES_PER_PATIENT)
        )

    def commit_changes(self, changes: list[Change]) -> None:
        """Commit a block that changes the state without transactions."""
        grown.commit_changes(self.executor, self._node_keys, self.time_ms, changes)
        self.time_ms += 1

    def _founding(self, member: _Person) -> list[Change]:
        entry = identity.Identity(
            kind="institution",
            status="active",
            sponsor=None,
            keys=[member.key.public],
            encryption_key=os.urandom(32),
            author_point=self._points[0],
            roles=["author", "custodian", "manager"],
            since_ms=self.time_ms,
        )
        return [
            (identity.IDENTITIES.key(member.id), codec.encode(entry)),
            (identity.KEYS.key(member.key.public), codec.encode(identity.KeyEntry(member.id, 0, None))),
        ]

    def _enrol(self, sponsor: _Person, kind: identity.EnrolledKind, people: Sequence[_Person]) -> None:
        def enrolment(key: SigningKey) -> Operation:
            encryption_key = os.urandom(32)
            digest = identity.enrolment_digest(
                chain_id=self._chain_id,
                sponsor=sponsor.id,
                kind=kind,
                key=key.public,
                encryption_key=encryption_key,
            )
            return operation(
                "identity.enrol", identity.Enrol(kind, key.public, encryption_key, key.sign(digest))
            )

        self._commit([(sponsor, [enrolment(person.key) for person in people])])

    def _account_setup(self, patient: _Person, compartment_ids: Sequence[bytes]) -> list[Operation]:
        members = sorted(member.id for member in self._institutions)
        compartments = [
            records.NewCompartment(compartment_id, index == 0, os.urandom(32), self._points, members[:3])
            for index, compartment_id in enumerate(compartment_ids)
        ]
        permit = Provision(
            0, "permit", members, ["TREAT"], [compartment_ids[0]], 0, self.time_ms + 365 * DAY_MS, False
        )
        return [
            operation("records.open_compartments", records.OpenCompartments(patient.id, compartments)),
            operation("consent.grant", GrantConsent(os.urandom(ID_BYTES), patient.id, [permit])),
        ]

    def _segment(self, compartment_id: bytes) -> Operation:
        bundle_id, count = os.urandom(ID_BYTES), RECORDS_PER_PATIENT
        bodies = [
            records.AnchorRecord(
                os.urandom(ID_BYTES),
                compartment_id,
                [],
                0,
                bundle_id,
                position,
                count,
                os.urandom(32),
                os.urandom(32),
            )
            for position in range(count)
        ]
        self.anchors += [(body.envelope, body.record) for body in bodies]
        return operation("records.anchor_segment", AnchorSegment.of(self._points[0], os.urandom(64), bodies))

    def _sign(self, sender: _Person, operations: list[Operation]) -> Iterator[Verified[Transaction]]:
        for start in range(0, len(operations), TRANSACTION_OPERATIONS):
            yield sign_transaction(
                sender.key,
                chain_id=self._chain_id,
                sender=sender.id,
                nonce=os.urandom(ID_BYTES),
                valid_until=self.time_ms + 1_000,
                operations=operations[start : start + TRANSACTION_OPERATIONS],
            )

    def _commit(self, submissions: Iterable[tuple[_Person, list[Operation]]]) -> list[EventAt]:
        """Execute each sender's operations in one block, and return the events that concern an auditor."""
        context = self.executor.context
        proposer = self._node_keys[context.primary(0)]
        transactions = [transaction for submission in submissions for transaction in self._sign(*submission)]
        batches = [
            seal_batch(
                proposer,
                self._chain_id,
                next(self._batch_numbers),
                transactions[start : start + BATCH_TRANSACTIONS],
            )
            for start in range(0, len(transactions), BATCH_TRANSACTIONS)
        ]
        block = make_block(context, [batch.digest for batch in batches], self.time_ms, proposer.public)
        certificate = grown.certify(block, context, self._node_keys)
        outcome = self.executor.commit(block, certificate, batches, sync=False).outcome
        if failures := [*outcome.skipped, *(leaf for leaf in outcome.leaves if b"\xa2ok" not in leaf)]:
            raise RuntimeError(f"the ledger rejected a generated transaction: {failures[0]!r}")
        self.time_ms += 1
        return [
            EventAt(Cursor(block.height, index), event)
            for index, event in enumerate(outcome.events)
            if event.kind in accesses.EVENT_KINDS
        ]
