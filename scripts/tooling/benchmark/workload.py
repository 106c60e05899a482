"""The benchmark workload: real operations, signed in advance. Each transaction is submitted once.

The workload is a network's most common one: an institution anchors records of its patients. A transaction with k
operations is one bundle of k records, and has the same state reads, writes, events and receipts as an import. Envelopes
are not part of the load. All records of an institution refer to a single envelope in its vault, so that the nodes find
no envelope missing.
"""

from __future__ import annotations

import asyncio
import base64
import os
from collections.abc import Iterator, Sequence
from dataclasses import dataclass
from typing import Final

from consilium.client.crypto.envelope import HeaderFields
from consilium.client.operations.records import records as recording
from consilium.client.session import Session
from consilium.client.wallet import Wallet
from consilium.contracts.records import records
from consilium.contracts.registry import operation
from consilium.ledger.crypto import SigningKey
from consilium.ledger.transaction import VALIDITY_MAX_MS, Operation, sign_transaction
from consilium.testkit.local_cluster import LocalCluster

VALIDITY_MARGIN_MS: Final = 20_000
PATIENTS_PER_INSTITUTION: Final = 8
ID_BYTES: Final = 16
DIGEST_BYTES: Final = 32


@dataclass(frozen=True, slots=True)
class Institution:
    """One node's institution, the general compartments of its patients, and the digest of an envelope that it keeps."""

    wallet: Wallet
    envelope: bytes
    compartments: tuple[bytes, ...]


@dataclass(frozen=True, slots=True)
class Request:
    """A prepared call that submits `count` transactions. `frame` lacks only its time and its ID."""

    frame: str
    count: int
    operations: int


def bundle_of(
    record_ids: Sequence[bytes],
    compartment: bytes,
    *,
    anchor: bytes | None = None,
    envelope: bytes | None = None,
) -> list[Operation]:
    """Return the operations that anchor records with these 16-byte ids as one bundle.

    If the 32-byte digest `anchor` or `envelope` is given, all records share it. Otherwise each gets a random one.
    """
    bundle_id = os.urandom(ID_BYTES)
    return [
        operation(
            "records.anchor",
            records.AnchorRecord(
                record=record_id,
                compartment=compartment,
                also=[],
                epoch=0,
                bundle=bundle_id,
                position=position,
                count=len(record_ids),
                anchor=anchor or os.urandom(DIGEST_BYTES),
                envelope=envelope or os.urandom(DIGEST_BYTES),
            ),
        )
        for position, record_id in enumerate(record_ids)
    ]


async def set_up_institutions(
    cluster: LocalCluster, patient_count: int = PATIENTS_PER_INSTITUTION
) -> list[Institution]:
    """Enrol patients of every institution and open their compartments."""
    return await asyncio.gather(
        *(_set_up_institution(cluster, index, patient_count) for index in range(cluster.size))
    )


async def _set_up_institution(cluster: LocalCluster, index: int, patient_count: int) -> Institution:
    session = cluster.session(index)
    compartments = []
    for _ in range(patient_count):
        patient = Wallet.create("patient")
        await recording.enrol(session, "patient", patient)
        patient_session = cluster.session(index, patient)
        await recording.open_compartments(patient_session, patient, session.identity, lambda wallet: None)
        compartment, _, _ = await recording.general_compartment(session, patient.identity)
        compartments.append(compartment)
    header = HeaderFields("Observation", "bench", "application/fhir+json")
    imported = await recording.import_records(session, patient.identity, [recording.Payload(b"{}", header)])
    await session.rpc.wait(imported.transactions[-1], certified=True)
    record = await session.state(records.RECORDS, imported.records[0])
    if record is None:
        raise RuntimeError("a record that was just anchored is missing from the state")
    return Institution(session.wallet, record.envelope, tuple(compartments))


class Signer:
    """Signs transactions for one chain, with an expiry just short of the maximum that the ledger allows."""

    def __init__(self, session: Session, institutions: Sequence[Institution], operations: int) -> None:
        self._chain_id = session.chain_id
        self._institutions = institutions
        self._operations = operations
        self.valid_until = 0
        self.transaction_bytes = 0
        self.fresh_keys: list[Iterator[SigningKey]] = []
        """Single-use signing keys for each institution. If there are none, its wallet signs every transaction."""

    def begin(self, tip_time_ms: int) -> None:
        """Start a round at this block time."""
        self.valid_until = tip_time_ms + VALIDITY_MAX_MS - VALIDITY_MARGIN_MS

    def requests(self, institution_index: int, count: int, per_request: int) -> list[Request]:
        """Sign transactions of one institution, and group them into calls of `per_request` each."""
        prepared_requests = []
        for offset in range(0, count, per_request):
            raw_transactions = [
                self._sign_transaction(institution_index, index)
                for index in range(offset, min(count, offset + per_request))
            ]
            encoded_transactions = b'","'.join(base64.b64encode(raw) for raw in raw_transactions).decode(
                "ascii"
            )
            frame = (
                f'{{"jsonrpc":"2.0","method":"transaction.commit",'
                f'"params":{{"transactions":["{encoded_transactions}"]'
            )
            prepared_requests.append(
                Request(frame, len(raw_transactions), len(raw_transactions) * self._operations)
            )
        return prepared_requests

    def _sign_transaction(self, institution_index: int, index: int) -> bytes:
        sender = self._institutions[institution_index]
        transaction = sign_transaction(
            next(self.fresh_keys[institution_index]) if self.fresh_keys else sender.wallet.signing,
            chain_id=self._chain_id,
            sender=sender.wallet.identity,
            nonce=os.urandom(ID_BYTES),
            valid_until=self.valid_until,
            operations=bundle_of(
                [os.urandom(ID_BYTES) for _ in range(self._operations)],
                sender.compartments[index % len(sender.compartments)],
                envelope=sender.envelope,
            ),
        )
        self.transaction_bytes = len(transaction.raw)
        return transaction.raw
