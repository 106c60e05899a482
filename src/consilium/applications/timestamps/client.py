"""Timestamp hashes on the ledger, and verify their proofs offline. Only the root of a batch reaches a node."""

from __future__ import annotations

import asyncio

import msgspec

from consilium.applications.timestamps.contract import Create
from consilium.applications.timestamps.formats.proofs import Batch, Proof, Timestamp, Verifier
from consilium.client import Committed, Session, fetch_witness_proof

__all__ = ["Batch", "Proof", "Timestamp", "Verifier", "create", "extend"]


async def create(session: Session, batch: Batch) -> tuple[Committed, bytes]:
    """Anchor a batch in one transaction.

    Returns:
        The transaction and its verified receipt. Pass the receipt to `batch.proof` for each file.

    Raises:
        Refused: As `Session.submit`, or `receipt.*` and `timestamps.*` if the node returns a wrong receipt.
    """
    transaction = await session.act("timestamps.create", Create(batch.root), certified=True)
    receipt = await session.rpc.verdict_receipt(transaction.id)
    first_proof = batch.proof(0, receipt)
    await asyncio.to_thread(Verifier(session.genesis).verify, first_proof.sha256, first_proof)
    return transaction, receipt


async def extend(session: Session, proof: Proof) -> Proof:
    """Return the proof with a path to a cosigned checkpoint, so that a witness policy can verify it.

    Raises:
        Refused: `witness.not_published` until the node's next checkpoint, or `receipt.*`.
    """
    witness_proof = await fetch_witness_proof(session.rpc, proof.receipt)
    return msgspec.structs.replace(proof, witness_proof=witness_proof.decode())
