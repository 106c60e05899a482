"""Every piece of a snapshot is accepted or refused alone, and a piece with any byte changed is refused."""

from __future__ import annotations

from collections.abc import Callable
from functools import partial

import pytest
from hypothesis import given, strategies as st
from msgspec.structs import replace

from consilium.ledger import codec
from consilium.ledger.block import CommitCertificate
from consilium.ledger.errors import Refused
from consilium.ledger.receipt_format import SetChange
from consilium.ledger.snapshot import (
    MANIFEST_BYTES_MAX,
    PART_BYTES_MAX,
    BranchPart,
    Certified,
    Manifest,
    Part,
    RowsPart,
    StateRow,
    certificate_below,
    check_branch,
    check_leaves,
    check_manifest,
    check_rows,
    check_run,
    decode_manifest,
)
from consilium.ledger.trie_parts import build, join
from consilium.ledger.trie_proof import EMPTY_STATE_ROOT, key_hash, value_hash
from consilium.node.sync.snapshot_server import make_manifest
from tests.unit.ledger.receipts_world import large, quiet, restless
from tests.unit.ledger.world import World


def code(act: Callable[[], object]) -> str:
    with pytest.raises(Refused) as refused:
        act()
    return refused.value.code


def rows_of(count: int) -> list[StateRow]:
    rows = [StateRow(b"key %d" % number, b"value %d" % number) for number in range(count)]
    return sorted(rows, key=lambda row: key_hash(row.key))


def hash_of(rows: list[StateRow], prefix: bytes = b"") -> bytes:
    return build([(key_hash(r.key), value_hash(r.value)) for r in rows], prefix)[0].hash


# --- parts of the state ---------------------------------------------------------------------------------------------


def test_a_snapshot_part_with_all_its_state_rows_is_accepted() -> None:
    for count in (1, 24, 25, 300):
        rows = rows_of(count)
        checked = check_rows(RowsPart(rows), b"", hash_of(rows))
        assert checked.subtree.branch == (count > 24)
        assert [row.key for row in checked.rows] == [row.key for row in rows]
        assert list(checked.paths) == [key_hash(row.key) for row in rows]
    assert check_rows(RowsPart([]), b"", EMPTY_STATE_ROOT).nodes == ()


def test_missing_extra_changed_or_reordered_rows_are_rejected() -> None:
    rows = rows_of(40)
    expected = hash_of(rows)
    twice = sorted([*rows, rows[3]], key=lambda row: key_hash(row.key))
    for wrong in (
        rows[1:],
        rows[:-1],
        rows[::-1],
        twice,
        [*rows[1:], rows[0]],
        [*rows[:-1], replace(rows[-1], value=b"another")],
        [*rows[:-1], replace(rows[-1], key=b"another")],
        sorted([*rows, StateRow(b"more", b"")], key=lambda row: key_hash(row.key)),
        [],
    ):
        assert code(partial(check_rows, RowsPart(wrong), b"", expected)) == "snapshot.invalid"
    assert code(lambda: check_rows(RowsPart([]), b"\x01", EMPTY_STATE_ROOT)) == "snapshot.invalid"
    # The right rows, under a prefix that they do not have.
    nibble = key_hash(rows[0].key)[0] >> 4
    other = bytes(((nibble + 1) % 16,))
    assert code(lambda: check_rows(RowsPart(rows[:1]), other, hash_of(rows[:1]))) == "snapshot.invalid"


def branch_of(count: int) -> tuple[BranchPart, bytes, list[tuple[int, bytes]]]:
    rows = rows_of(count)
    children = []
    for slot in range(16):
        below = [row for row in rows if key_hash(row.key)[0] >> 4 == slot]
        if below:
            pairs = [(key_hash(r.key), value_hash(r.value)) for r in below]
            children.append((slot, build(pairs, bytes((slot,)))[0]))
    subtree, _ = join(children, b"")
    bitmap = sum(1 << slot for slot, _ in children)
    part = BranchPart(bitmap, b"".join(child.hash for _, child in children))
    return part, subtree.hash, [(slot, child.hash) for slot, child in children]


def test_check_branch_returns_the_child_hashes_and_rejects_a_wrong_branch() -> None:
    part, expected, children = branch_of(30)
    assert check_branch(part, expected) == children
    for wrong in (
        replace(part, hashes=part.hashes[32:]),
        replace(part, hashes=part.hashes + bytes(32)),
        replace(part, hashes=part.hashes[:-1]),
        replace(part, hashes=part.hashes[32:] + part.hashes[:32]),
        replace(part, bitmap=part.bitmap ^ 0x8001 or 1),
    ):
        assert code(partial(check_branch, wrong, expected)) == "snapshot.invalid"


@given(st.data())
def test_a_snapshot_part_with_any_byte_changed_is_refused(data: st.DataObject) -> None:
    rows = rows_of(30)
    branch, branch_hash, _ = branch_of(30)
    parts: list[tuple[Part, Callable[[Part], object]]] = [
        (RowsPart(rows), lambda part: isinstance(part, RowsPart) and check_rows(part, b"", hash_of(rows))),
        (branch, lambda part: isinstance(part, BranchPart) and check_branch(part, branch_hash)),
    ]
    part, check = data.draw(st.sampled_from(parts))
    raw = bytearray(codec.encode(part))
    raw[data.draw(st.integers(0, len(raw) - 1))] ^= data.draw(st.integers(1, 255))
    try:
        accepted = check(codec.decode(bytes(raw), Part, PART_BYTES_MAX))  # type: ignore[arg-type]
    except Refused:
        return
    assert accepted is False  # another kind of part: the asker compares it with the hash as that kind


# --- manifests ------------------------------------------------------------------------------------------------------


def worlds() -> list[World]:
    return [quiet(), restless()]


def test_the_manifest_at_every_height_verifies_against_the_genesis() -> None:
    for world in worlds():
        for height in range(1, world.store.tip.height):
            raw = codec.encode(make_manifest(world.store, height))
            certified = check_manifest(decode_manifest(raw), world.genesis)
            assert certified.height == height
            assert certified.header == world.store.header(height + 1)
            assert certified.voters.hash == world.store.header(height).validators_hash
            assert certified.sets[-1].hash == certified.header.next_validators_hash
            for certificate in certified.certificates:
                assert world.store.certificate(certificate.height) == certificate
            below = certificate_below(certified, world.store.header(height))
            assert below == world.store.certificate(height)


def test_a_manifest_of_another_chain_or_version_is_rejected() -> None:
    manifest = make_manifest(quiet().store, 3)
    assert code(lambda: check_manifest(manifest, large().genesis)) == "snapshot.wrong_chain"
    later = codec.encode(replace(manifest, version=2))
    assert code(lambda: decode_manifest(later)) == "snapshot.wrong_version"
    assert code(lambda: decode_manifest(b"\x93\x02" + b"anything")) == "snapshot.wrong_version"
    assert code(lambda: decode_manifest(bytes(MANIFEST_BYTES_MAX + 1))) == "codec.oversized"


def test_forged_manifests_are_rejected() -> None:
    world = restless()
    store, top = world.store, world.store.tip.height - 1
    good = make_manifest(store, top)
    changes = list(good.changes)
    at_change = make_manifest(store, changes[1].header.height - 1)
    wrong: list[Manifest] = [
        replace(good, height=top - 1),
        replace(good, height=top + 1),
        replace(good, height=0, header=store.header(1)),
        replace(good, header=store.header(top)),
        replace(good, sealing=good.sealing_below),
        replace(good, changes=changes[1:]),
        replace(good, changes=changes[:-1]),
        replace(good, changes=changes[::-1]),
        replace(good, changes=[*changes, changes[-1]]),
        replace(good, changes=[replace(changes[0], added=[]), *changes[1:]]),
        replace(at_change, changes=changes[:1]),
        replace(at_change, changes=changes[:3]),
    ]
    for number, manifest in enumerate(wrong):
        assert code(partial(check_manifest, manifest, world.genesis)) == "snapshot.invalid", number
    check_manifest(good, world.genesis)
    check_manifest(at_change, world.genesis)


def test_ghsa_g5xx_c4hv_9ccc_a_changed_validator_field_is_rejected() -> None:
    """A state that was fetched named another proposer, for one field of the set was covered by no hash: whoever took it
    voted on another chain. Here every field is."""
    world = restless()
    good = make_manifest(world.store, world.store.tip.height - 1)
    bent = 0
    for place, change in enumerate(good.changes):
        for number, validator in enumerate(change.added):
            for field, value in (("institution", bytes(16)), ("key", bytes(32))):
                added = list(change.added)
                added[number] = replace(validator, **{field: value})
                changes = list(good.changes)
                changes[place] = replace(change, added=added)
                wrong = replace(good, changes=changes)
                assert code(partial(check_manifest, wrong, world.genesis)) == "snapshot.invalid"
                bent += 1
    assert bent > 1


def test_a_validator_change_at_the_snapshot_height_must_use_the_manifests_header() -> None:
    """A header with the top's height that is sealed, and is another, would be a fork: it cannot stand for the top."""
    world = restless()
    height = world.store.set_changes(0, world.store.tip.height)[0]
    manifest = make_manifest(world.store, height - 1)
    last = manifest.changes[-1]
    assert last.header == manifest.header
    bent = SetChange(
        replace(last.header, time_ms=last.header.time_ms + 1), last.sealing, last.removed, last.added
    )
    wrong = replace(manifest, changes=[*manifest.changes[:-1], bent])
    assert code(lambda: check_manifest(wrong, world.genesis)) == "snapshot.invalid"


@pytest.mark.integration
def test_a_manifest_with_any_byte_changed_is_rejected() -> None:
    """Flipping a bit of a seal makes it invalid; of the height, the header or a set, the seals no longer fit."""
    world = restless()
    manifest = make_manifest(world.store, world.store.tip.height - 1)
    raw = codec.encode(manifest)
    good = check_manifest(manifest, world.genesis)
    below = world.store.header(good.height)

    def proves(changed: bytes) -> tuple[Certified, CommitCertificate] | None:
        try:
            certified = check_manifest(decode_manifest(changed), world.genesis)
            return certified, certificate_below(certified, below)
        except Refused:
            return None

    for place in range(0, len(raw), 7):
        for bit in (1, 128):
            changed = bytearray(raw)
            changed[place] ^= bit
            assert proves(bytes(changed)) is None, place


# --- blocks and receipts --------------------------------------------------------------------------------------------


def test_a_run_of_blocks_is_verified_against_its_successors_parent_hash() -> None:
    store = quiet().store
    blocks = [store.block(height) for height in range(1, 6)]
    last = store.header(6).parent
    check_run(blocks, 5, last)
    check_run(blocks[3:], 5, last)
    for wrong in (
        [],
        blocks[:-1],
        blocks[::-1],
        [*blocks[:2], *blocks[3:]],
        [*blocks, store.block(6)],
        [blocks[0], *blocks],
        [*blocks[:-1], replace(blocks[-1], batches=[bytes(32)])],
        [replace(blocks[0], header=replace(blocks[0].header, time_ms=1)), *blocks[1:]],
    ):
        assert code(partial(check_run, wrong, 5, last)) == "snapshot.invalid"


def test_a_run_of_blocks_must_not_include_the_genesis_block() -> None:
    """A run that reaches down to genesis itself hangs together, and is one block too long: nobody needs it, and below
    it nothing could ever be joined."""
    store = quiet().store
    blocks = [store.block(height) for height in range(6)]
    assert code(partial(check_run, blocks, 5, store.header(6).parent)) == "snapshot.invalid"


def test_receipts_are_verified_against_the_next_headers_root() -> None:
    store = quiet().store
    leaves, root = store.leaves(1), store.header(2).receipts_root
    assert check_leaves(leaves, root) == list(store.transactions(1).ids)
    for wrong in (leaves[1:], leaves[::-1], [*leaves, leaves[0]], [leaves[0] + b"\x00", *leaves[1:]]):
        assert code(partial(check_leaves, wrong, root)) == "snapshot.invalid"
