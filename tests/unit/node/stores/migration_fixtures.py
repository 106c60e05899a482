"""Fixtures and sample data that `test_migration.py` shares with other test modules."""

from __future__ import annotations

from consilium.ledger import codec
from consilium.ledger.crypto import Tag
from consilium.ledger.trie_nodes import node_key
from consilium.ledger.trie_proof import value_hash
from consilium.node.stores import migration
from consilium.storage import schema
from consilium.storage.chain import ChainStore, Place
from consilium.storage.kv import KeyValue
from tests.unit.storage.chain_fixtures import CHAIN, PROOF_HEIGHTS


def rows(store: KeyValue) -> dict[bytes, bytes]:
    return dict(store.iterate(b""))


def pairs_in(store: KeyValue) -> list[tuple[bytes, bytes]]:
    return [(key[1:], value_hash(schema.state_of(row)[1])) for key, row in store.iterate(schema.STATE)]


def old_nodes(
    pairs: list[tuple[bytes, bytes]], depth: int, nodes: dict[bytes, bytes]
) -> tuple[bytes, int, int]:
    """The trie as format 2 kept it, each node under a version: its hash, its version, and the keys of a bucket."""
    version = len(pairs) % 7 + depth
    key = version.to_bytes(8, "big") + node_key(depth, pairs[0][0])
    if len(pairs) <= 24:
        flat = b"".join(path + value for path, value in pairs)
        nodes[key] = b"\x00" + flat
        return Tag("consilium/state-bucket/1").digest(flat), version, len(pairs)
    slots = [[pair for pair in pairs if pair[0].hex()[depth] == nibble] for nibble in "0123456789abcdef"]
    bitmap = sum(1 << slot for slot, below in enumerate(slots) if below).to_bytes(2, "big")
    below = [old_nodes(inside, depth + 1, nodes) for inside in slots if inside]
    hashed = bitmap + b"".join(child for child, _, _ in below)
    versions = b"".join(version.to_bytes(8, "big") for _, version, _ in below)
    nodes[key] = b"\x01" + hashed + versions + bytes(size for _, _, size in below)
    return Tag("consilium/state-branch/1").digest(hashed), version, 0


def as_format_2(store: KeyValue, chain_id: bytes = CHAIN) -> dict[bytes, bytes]:
    """The same chain as format 2 kept it: all nodes of the trie, and what each height replaced."""
    tip = ChainStore(store, chain_id, proof_heights=PROOF_HEIGHTS).tip
    gone = (schema.BRANCH, schema.MOVES, schema.ROOT)
    old = {key: row for key, row in rows(store).items() if key[:1] not in gone}
    nodes: dict[bytes, bytes] = {b"of an earlier root": b"\x00"}
    digest, version, _ = old_nodes(pairs_in(store), 0, nodes)
    assert digest == tip.state_root
    old |= {schema.OLD_NODE + key: node for key, node in nodes.items()}
    for height in range(max(0, tip.height - 3), tip.height + 1):
        old[schema.at_height(schema.OLD_STALE, height)] = b"\x90"
        old[schema.at_height(schema.ROOT, height)] = version.to_bytes(8, "big") + digest
    fields = {name: getattr(tip, name) for name in tip.__struct_fields__}
    old[schema.TIP] = codec.encode(migration.OldTip(**fields, state_version=version))
    old[schema.FORMAT] = schema.format_bytes(2)
    return old


def as_format_1(store: KeyValue, chain_id: bytes = CHAIN) -> dict[bytes, bytes]:
    """The same chain as format 1 kept it: a row for each event, and one for each subject of each event."""
    chain = ChainStore(store, chain_id, proof_heights=PROOF_HEIGHTS)
    second = as_format_2(store, chain_id)
    old = {key: row for key, row in second.items() if key[:1] not in (schema.EVENT, schema.SUBJECT)}
    for place, event in chain.events(Place(-1, -1), 10_000):
        tail = place.height.to_bytes(8, "big") + place.index.to_bytes(4, "big")
        old[schema.EVENT + tail] = codec.encode(event)
        for subject in event.subjects:
            old[schema.SUBJECT + subject + tail] = b""
    old[schema.FORMAT] = schema.format_bytes(1)
    return old
