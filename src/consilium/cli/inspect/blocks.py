"""Fetch a block for inspection: from the store of a stopped node, or over RPC from a running one."""

from __future__ import annotations

import os
from collections.abc import Mapping
from contextlib import suppress
from typing import Any, Final

from consilium.cli.inspect import decoder
from consilium.client.rpc import RpcClient
from consilium.config.loader import Config
from consilium.ledger import codec
from consilium.ledger.errors import Refused
from consilium.node.stores.disk import CHAIN_FOLDER
from consilium.storage import schema
from consilium.storage.leveldb import LevelKV

VERDICTS_MAX: Final = 256
"""The maximum number of transaction results to fetch from a running node. Each result takes one request.

Further transactions show only their ids.
"""


def block_from_store(config: Config, height: int | None) -> dict[str, Any]:
    """Read the block at a height (by default, the latest) from the store, with its batches, results and events.

    Raises:
        Refused: `store.*` or `chain.unknown_height`.
    """
    _require_owner(config)
    store = LevelKV(config.data_dir / CHAIN_FOLDER)
    try:
        if height is None:
            height = next((schema.height_in(key) for key, _ in store.iterate(schema.BLOCK, reverse=True)), 0)
        block = store.get(schema.at_height(schema.BLOCK, height))
        if block is None:
            raise Refused("chain.unknown_height", f"height {height}")
        certificate = store.get(schema.at_height(schema.CERTIFICATE, height))
        batches = [raw for _, raw in store.iterate(schema.at_height(schema.BATCH, height))]
        leaves = decoder.unpack(store.get(schema.at_height(schema.LEAVES, height)) or b"\x90")
        events = [
            raw
            for _, row in store.iterate(schema.at_height(schema.EVENT, height))
            for raw in decoder.unpack(row)
        ]
    finally:
        store.close()
    decoded_batches = [decoder.decode_as("Batch", raw_batch) for raw_batch in batches]
    transactions = {
        transaction["id"]: transaction for batch in decoded_batches for transaction in batch["transactions"]
    }
    return {
        "kind": "block",
        "height": height,
        "value": {
            "block": decoder.decode_as("Block", block),
            "certificate": None
            if certificate is None
            else decoder.decode_as("CommitCertificate", certificate),
            "batches": decoded_batches,
            "verdicts": [_verdict(leaf, transactions) for leaf in leaves],
            "events": [decoder.decode_as("Event", raw_event) for raw_event in events],
        },
    }


def _require_owner(config: Config) -> None:
    """Check that the current user owns the node. Raises `Refused` (`store.no_rights`) otherwise.

    LevelDB writes files when it opens a store, and files owned by root would stop the node from starting.
    """
    with suppress(FileNotFoundError):
        if config.key_path.stat().st_uid != os.geteuid():
            raise Refused(
                "store.no_rights", f"{config.folder}: only the user who owns this node may open its stores"
            )


def _verdict(leaf: bytes, transactions: Mapping[str, Mapping[str, Any]]) -> dict[str, Any]:
    """Decode a transaction result. The genesis block has a result but no transaction."""
    decoded_leaf = decoder.decode_as("ReceiptLeaf", leaf)
    transaction = transactions.get(decoded_leaf["transaction"])
    return decoded_leaf if transaction is None else decoder.verdict(leaf, transaction)


async def block_from_rpc(rpc: RpcClient, height: int | None) -> dict[str, Any]:
    """Fetch a block from a running node, with results but without batches. Raises `Refused` (`chain.*`, `rpc.*`)."""
    if height is None:
        height = int((await rpc.status())["height"])
    fetched_block = await rpc.block(height)
    verdicts = [
        (await rpc.transaction(transaction_id)).leaf
        for transaction_id in fetched_block.transactions[:VERDICTS_MAX]
    ]
    certificate = None if fetched_block.certificate is None else codec.encode(fetched_block.certificate)
    return {
        "kind": "block",
        "height": height,
        "value": {
            "block": decoder.decode_as("Block", codec.encode(fetched_block.block)),
            "certificate": None
            if certificate is None
            else decoder.decode_as("CommitCertificate", certificate),
            "transactions": [transaction_id.hex() for transaction_id in fetched_block.transactions],
            "verdicts": [decoder.decode_as("ReceiptLeaf", codec.encode(leaf)) for leaf in verdicts],
        },
    }
