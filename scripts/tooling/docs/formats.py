"""Generate `cli/inspect/shapes.json`, the type definitions that `consilium inspect` uses.

Types are written as in `browser`, with one more form: `["row", type, …]` is an array of exactly these types.
"""

from __future__ import annotations

import json
from collections.abc import Mapping, Sequence
from typing import Any, Final

import msgspec

from consilium.appkit import plugins
from consilium.cli.inspect.shape_builder import ShapeBuilder
from consilium.client.crypto import envelope, obligations, release, sharing, tag_keys
from consilium.client.custody import encrypted_files
from consilium.client.documents import share_link
from consilium.client.operations.charts import disclosures
from consilium.client.operations.identity import attestation, carried
from consilium.client.operations.records import erasure_certificate
from consilium.client.wallet import file
from consilium.consensus import evidence, freshness, messages, promise, restart
from consilium.contracts.registry import SHARED
from consilium.ledger import (
    batch,
    block,
    execution,
    genesis,
    merkle,
    receipt_format,
    snapshot,
    transaction,
    trie_proof,
)
from consilium.node.custody import peer_messages as custody_messages
from consilium.node.custody.emergency import summary_log
from consilium.node.membership.genesis import ceremony
from consilium.node.peers import messages as peer_messages, snapshot_messages
from consilium.node.services.private_data import peer_messages as private_data_messages
from consilium.node.services.proxy import peer_messages as proxy_messages
from consilium.node.stores import backup_format, promises
from consilium.storage import height

KINDS: Final[Mapping[str, type[msgspec.Struct]]] = {
    "transaction": transaction.Transaction,
    "batch": batch.Batch,
    "block": block.Block,
    "block with its batches": peer_messages.DecidedBlock,
    "header of a block": block.Header,
    "certificate of a block": block.CommitCertificate,
    "receipt": receipt_format.Receipt,
    "genesis": genesis.Genesis,
    "verdict on a transaction": execution.ReceiptLeaf,
    "event": execution.Event,
    "vote": messages._Envelope,
    "evidence of a validator's fault": evidence.Evidence,
    "votes that a validator keeps": promise.Votes,
    "proposal that a validator keeps": promises._KeptProposal,
    "vault share": sharing.ShareParcel,
    "share of a tag key": tag_keys.Deal,
    "released parts of records": release.Release,
    "emergency opening": summary_log.Logged,
    "note on a sealed file": encrypted_files.Note,
    "manifest of a snapshot": snapshot.Manifest,
    "newest block of a node": peer_messages.Tip,
    "offer of a snapshot": snapshot_messages.SnapshotOffer,
    "piece of a snapshot": snapshot_messages.PartAnswer,
    "blocks of a snapshot": snapshot_messages.RunAnswer,
    "verdicts of a snapshot": snapshot_messages.LeavesAnswer,
    "blocks from a node": peer_messages.Blocks,
    "word of a validator that starts": restart.Status,
    "newest block of a validator": freshness.Newest,
    "request for a piece of an envelope": custody_messages.EnvelopeRequest,
    "piece of an envelope": custody_messages.EnvelopePiece,
    "letter on its way": private_data_messages.LetterAsk,
    "answer to a letter": private_data_messages.LetterAnswer,
    "call to an institution": proxy_messages.CallAsk,
    "request for batches": peer_messages.BatchRequest,
    "proof of state": trie_proof.TrieProof,
    "proof of a place": merkle.InclusionProof,
}
"""The types that `consilium inspect` tries in turn to decode bytes without a type label, with the most distinctive
first.
"""
PARTS: Final[Sequence[type[msgspec.Struct]]] = (
    backup_format._Frame,
    envelope.EnvelopeHead,
    erasure_certificate.Certificate,
    file._File,
    share_link.GuestLetter,
    height.Tip,
    obligations.SealedConditions,
    snapshot.StateRow,
)
"""The types that are stored inside a file, after a format name or a length prefix."""

VERSIONS: Final[Mapping[type[msgspec.Struct], int]] = {
    transaction.Transaction: transaction.TRANSACTION_VERSION,
    batch.Batch: batch.BATCH_VERSION,
    block.Header: block.BLOCK_VERSION,
    receipt_format.Receipt: receipt_format.RECEIPT_VERSION,
    genesis.Genesis: genesis.GENESIS_VERSION,
    snapshot.Manifest: snapshot.SNAPSHOT_VERSION,
    envelope.EnvelopeHead: envelope.ENVELOPE_VERSION,
    erasure_certificate.Certificate: erasure_certificate.CERTIFICATE_VERSION,
    release.Release: release.RELEASE_VERSION,
    encrypted_files.Note: encrypted_files.NOTE_VERSION,
    sharing.ShareParcel: sharing.PARCEL_VERSION,
    tag_keys.Deal: tag_keys.DEAL_VERSION,
}
"""The newest version of each type that begins with a version number."""
DOCUMENTS: Final[Mapping[str, int]] = {
    **{
        name: int(version)
        for name, _, version in (
            format_name.partition("/")
            for format_name in (
                attestation.DRAFT_FORMAT,
                carried.FORMAT,
                genesis.GENESIS_FORMAT,
                ceremony.CARD_FORMAT,
            )
        )
    },
    disclosures.PROOF_FORMAT: disclosures.PROOF_VERSION,
    "consilium-wallet": int(file.MAGIC_6.removeprefix(file.MAGIC_WORD)),
}
"""The newest version of each file format whose files contain the format's name as text."""


def page(builder: ShapeBuilder | None = None) -> str:
    """Return the definitions of every type that is stored or sent. The types are also collected in `builder`."""
    builder = builder or ShapeBuilder()
    kinds = {name: builder.name(wire_type) for name, wire_type in KINDS.items()}
    for wire_type in PARTS:
        builder.name(wire_type)
    shared_contracts = [contract for version in sorted(SHARED, reverse=True) for contract in SHARED[version]]
    for contract in dict.fromkeys((*shared_contracts, *plugins.in_every_version())):
        builder.add_contract(contract)
    table = {
        "kinds": kinds,
        "versions": {builder.name(wire_type): version for wire_type, version in VERSIONS.items()},
        "documents": DOCUMENTS,
        "operations": dict(sorted(builder.operations.items())),
        "events": dict(sorted(builder.events.items())),
        "state": dict(sorted(builder.state.items())),
        "tags": dict(sorted(builder.tags.items())),
        "types": dict(sorted(builder.types().items())),
    }
    return "{\n" + ",\n".join(f" {json.dumps(name)}: {_rows(rows)}" for name, rows in table.items()) + "\n}\n"


def _rows(rows: Mapping[str, Any]) -> str:
    return (
        "{\n" + ",\n".join(f"  {json.dumps(name)}: {json.dumps(row)}" for name, row in rows.items()) + "\n }"
    )
