"""Change a local cluster's validators, or sign with their keys, as tests and demos of light clients do."""

from __future__ import annotations

import asyncio
from collections.abc import Sequence

from msgspec.structs import replace

from consilium.client.session import Session
from consilium.config.node_key_file import open_node_key
from consilium.ledger.block import CommitCertificate, Seal, sign_seal
from consilium.ledger.errors import Refused
from consilium.ledger.receipt import validators_of
from consilium.ledger.receipt_format import decode_receipt, encode_receipt
from consilium.node.membership.keys.node_key import pending_key
from consilium.node.membership.keys.rotation import replace_node_key
from consilium.node.stores.receipts import sealing_of
from consilium.testkit.cluster.folder import NodeFolder


async def replace_validator(node: NodeFolder, session: Session) -> None:
    """Give a running validator a new key, and wait until its node has switched. `session` is its institution's."""
    config = node.config()
    old_key, new_key = await asyncio.to_thread(lambda: (open_node_key(config), pending_key(config)))
    await replace_node_key(session, old_key, new_key)


async def conflicting_receipts(nodes: Sequence[NodeFolder], session: Session) -> tuple[bytes, bytes]:
    """Return a receipt, and a copy whose header differs and is also signed with the validators' current keys."""
    keys = await asyncio.to_thread(lambda: [open_node_key(node.config()) for node in nodes])
    receipt_bytes = await session.rpc.state_receipt(bytes(1))
    receipt = decode_receipt(receipt_bytes)
    header, validators = (
        replace(receipt.header, time_ms=receipt.header.time_ms + 1),
        validators_of(receipt, session.genesis),
    )
    keys_by_public_key = {signing_key.public: signing_key for signing_key in keys}
    if validators is None or keys_by_public_key.keys() != {*validators.keys}:
        raise Refused("receipt.invalid", "the nodes' current keys did not sign the newest header")
    commit_signatures = [
        Seal(index, sign_seal(keys_by_public_key[key], header.chain_id, header.height, 0, header.hash))
        for index, key in enumerate(validators.keys[: validators.quorum])
    ]
    certificate = sealing_of(CommitCertificate(header.height, 0, header.hash, commit_signatures))
    return receipt_bytes, encode_receipt(replace(receipt, header=header, sealing=certificate))
