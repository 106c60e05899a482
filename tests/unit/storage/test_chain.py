"""The chain's store: what is committed is there after a crash, all of it or none; old heights answer as they were."""

from __future__ import annotations

from functools import partial
from itertools import product
from pathlib import Path

import msgspec
import pytest

from consilium.ledger import codec, merkle, trie_nodes
from consilium.ledger.block import (
    Block,
    CommitCertificate,
    Seal,
)
from consilium.ledger.errors import InvariantBroken
from consilium.ledger.execution import ReceiptLeaf
from consilium.ledger.genesis import genesis_block
from consilium.ledger.trie_parts import build
from consilium.ledger.trie_proof import EMPTY_STATE_ROOT, value_hash, verify_state
from consilium.storage import schema
from consilium.storage.chain import ChainStore, Place, create_chain
from consilium.storage.kv import MemoryKV
from consilium.storage.leveldb import LevelKV
from tests.unit.storage.chain_fixtures import (
    CHAIN as CHAIN,
    GENESIS,
    PATIENTS,
    PROOF_HEIGHTS,
    VALIDATORS as VALIDATORS,
    Run,
    block_after,
    outcome_of,
    refusal,
)


@pytest.fixture(params=["memory", "leveldb"])
def run(request: pytest.FixtureRequest, tmp_path: Path) -> Run:
    return Run(MemoryKV() if request.param == "memory" else LevelKV(tmp_path / "chain", create=True))


def test_all_data_of_a_committed_height_can_be_read(run: Run) -> None:
    run.add_many(9)
    chain = run.open()
    tip = chain.tip
    assert tip == run.chain.tip
    assert tip.height == 9
    parent = genesis_block(GENESIS).hash
    for height in range(1, 10):
        block, batch = chain.block(height), run.batches[height]
        assert batch is not None
        assert block.header == chain.header(height)
        assert block.header.parent == parent
        certificate = chain.certificate(height)
        assert certificate is not None
        assert certificate.block_hash == block.hash
        assert chain.height_of(block.hash) == height
        assert chain.batches(height) == [batch.raw]
        assert chain.batch(batch.digest) == batch.raw
        leaves = chain.leaves(height)
        assert [codec.decode(raw, ReceiptLeaf, 1000).transaction for raw in leaves] == [
            t.id for t in batch.transactions
        ]
        seen = chain.transactions(height)
        assert (seen.height, seen.time_ms, list(seen.ids)) == (
            height,
            block.header.time_ms,
            [t.id for t in batch.transactions],
        )
        for index, transaction in enumerate(batch.transactions):
            assert chain.place_of(transaction.id) == Place(height, index)
        parent = block.hash
    assert chain.block(0) == genesis_block(GENESIS)
    assert chain.certificate(0) is None
    assert chain.validators(VALIDATORS.hash) == VALIDATORS
    assert chain.place_of(bytes(32)) is None
    assert chain.batch(bytes(32)) is None
    assert chain.height_of(bytes(32)) is None
    for read in (
        chain.block,
        chain.header,
        chain.certificate,
        chain.batches,
        chain.leaves,
        chain.transactions,
    ):
        assert refusal(partial(read, 10)) == "chain.unknown_height"
    assert refusal(lambda: chain.block(-1)) == "chain.unknown_height"
    with pytest.raises(InvariantBroken):
        chain.validators(bytes(32))


def test_state_and_proofs_are_available_only_for_retained_heights(run: Run) -> None:
    run.add_many(25, seed=3)
    run.add([])  # its header carries the state root of the height before
    chain = run.open()
    keys = [b"genesis", b"absent", *(b"key %d" % number for number in range(60))]
    oldest = chain.tip.height - PROOF_HEIGHTS
    for height in range(oldest, chain.tip.height):
        state, root = chain.state_at(height), chain.header(height + 1).state_root
        for key in keys:
            value, proof = chain.prove(key, height)
            assert value == state.get(key) == run.states[height].get(key)
            assert verify_state(root, key, value, proof)
            assert not verify_state(root, key, b"another", proof)
        twice = [*keys, *reversed(keys)]
        assert state.get_all(twice) == [run.states[height].get(key) for key in twice]
    for key in keys:
        assert chain.state.get(key) == run.chain.state.get(key) == run.states[-1].get(key)
    assert refusal(lambda: chain.prove(b"key 1", oldest - 1)) == "chain.height_pruned"
    assert refusal(lambda: chain.state_at(0)) == "chain.height_pruned"
    assert refusal(lambda: chain.state_at(chain.tip.height + 1)) == "chain.unknown_height"
    rows = list(chain.state_rows())
    assert {key: value for _, key, value in rows} == run.states[-1]
    assert [path for path, _, _ in rows] == sorted(path for path, _, _ in rows)
    assert list(chain.state_rows(after=rows[3][0], limit=2)) == rows[4:6]


def test_the_certified_state_is_the_state_before_the_newest_block(run: Run) -> None:
    assert run.chain.certified_state.get(b"genesis") == b"yes"
    run.add_many(5, seed=3)
    keys = set(run.states[-1]) | set(run.states[-2])
    assert {key: run.chain.certified_state.get(key) for key in keys} == {
        key: run.states[-2].get(key) for key in keys
    }


def test_a_state_reader_fails_once_its_height_is_pruned(run: Run) -> None:
    run.add_many(3)
    state = run.chain.state_at(1)
    assert state.get(b"genesis") == b"yes"
    run.add_many(PROOF_HEIGHTS + 2)
    assert refusal(lambda: state.get(b"genesis")) == "chain.height_pruned"


def test_pruning_leaves_only_what_the_kept_heights_need(run: Run) -> None:
    run.add_many(30, seed=9)
    store, tip = run.store, run.chain.tip.height
    for kind in (schema.UNDO, schema.MOVES):
        heights = [schema.height_in(key) for key, _ in store.iterate(kind)]
        assert heights == list(range(tip - PROOF_HEIGHTS + 1, tip + 1))
    roots = [schema.height_in(key) for key, _ in store.iterate(schema.ROOT)]
    assert roots == list(range(tip - PROOF_HEIGHTS, tip + 1))
    # With no change for PROOF_HEIGHTS, the branches that are left are exactly those of the last tree.
    for _ in range(PROOF_HEIGHTS + 1):
        run.add([])
    pairs = [(path, value_hash(value)) for path, _, value in run.chain.state_rows()]
    _, branches = build(pairs, b"")
    assert branches
    assert {key[1:]: trie_nodes.BRANCH_HEAD + row for key, row in store.iterate(schema.BRANCH)} == dict(
        branches
    )


def test_history_proofs_verify_against_each_later_header(run: Run) -> None:
    run.add_many(12)
    chain = run.chain
    for size in range(1, 13):
        root = chain.header(size).history_root
        for height in range(size):
            proof = chain.history_proof(height, size)
            leaf = merkle.leaf_hash(chain.header(height).hash)
            assert merkle.verify_inclusion(leaf, proof.index, proof.size, proof.path, root)
    assert chain.history_proof(12, 13).index == 12  # of the header to come
    for height, size in ((-1, 3), (3, 3), (5, 14)):
        assert refusal(partial(chain.history_proof, height, size)) == "chain.unknown_height"


def test_events_are_paged_from_a_cursor_and_filtered_by_subject(run: Run) -> None:
    run.add_many(7)
    chain = run.chain
    everything = chain.events(Place(-1, -1), 1000)
    assert [place for place, _ in everything] == [
        Place(height, index) for height in range(1, 8) for index in (0, 1)
    ]
    for at, (place, _) in enumerate(everything):
        assert chain.events(place, 3) == everything[at + 1 : at + 4]
    assert chain.events(Place(4, -1), 1) == [everything[6]]
    for patient in PATIENTS:
        of_patient = [(place, event) for place, event in everything if patient in event.subjects]
        assert of_patient
        assert chain.events_of(patient, Place(-1, -1), 1000) == of_patient
        for at, (place, _) in enumerate(of_patient):
            assert chain.events_of(patient, place, 2) == of_patient[at + 1 : at + 3]
    assert chain.events_of(bytes(15) + b"x", Place(-1, -1), 10) == []


def test_seen_since_returns_the_heights_after_a_time_newest_first(run: Run) -> None:
    run.add_many(6)
    times = {height: run.chain.header(height).time_ms for height in range(7)}
    assert [seen.height for seen in run.chain.seen_since(times[3])] == [6, 5, 4]
    assert [seen.height for seen in run.chain.seen_since(0)] == [6, 5, 4, 3, 2, 1, 0]


def test_a_commit_is_one_synced_batch() -> None:
    store = MemoryKV()
    run = Run(store)
    run.add_many(4)
    assert store.unsynced_writes == 0
    chain = run.open(store.crash())
    assert chain.tip == run.chain.tip
    store.fail_next_write = True
    with pytest.raises(InvariantBroken):
        run.add([(b"key 1", b"lost")])
    assert run.chain.tip.height == 4
    assert run.chain.state.get(b"key 1") == run.states[-1].get(b"key 1")


def test_a_prepared_update_that_is_not_committed_changes_nothing(run: Run) -> None:
    run.add_many(3)
    rows = list(run.store.iterate(b""))
    run.chain.prepare(outcome_of(4, [(b"key 1", b"dropped"), (b"genesis", None)]))
    assert list(run.store.iterate(b"")) == rows
    run.add([(b"key 1", b"kept")], ahead=True)
    assert run.chain.state.get(b"key 1") == b"kept"
    assert run.chain.state.get(b"genesis") == b"yes"


@pytest.mark.parametrize(
    ("field", "value"),
    [
        ("height", 9),
        ("parent", bytes(32)),
        ("chain_id", bytes(32)),
        ("state_root", bytes(32)),
        ("receipts_root", bytes(32)),
        ("history_root", bytes(32)),
        ("next_validators_hash", bytes(32)),
    ],
)
def test_committing_a_header_that_disagrees_with_the_local_chain_halts_the_node(
    field: str, value: object
) -> None:
    run = Run(MemoryKV())
    run.add_many(2)
    rows = list(run.store.iterate(b""))
    block, _ = block_after(run.chain.tip, [])
    header = msgspec.structs.replace(block.header, **{field: value})
    certificate = CommitCertificate(header.height, 0, header.hash, [Seal(0, bytes(64))])
    with pytest.raises(InvariantBroken):
        run.chain.commit(Block(header, []), certificate, [], outcome_of(header.height, []))
    assert list(run.store.iterate(b"")) == rows


def test_committing_a_block_with_mismatched_parts_halts_the_node() -> None:
    run = Run(MemoryKV())
    block, certificate = block_after(run.chain.tip, [])
    other = msgspec.structs.replace(certificate, block_hash=bytes(32))
    for given, batches, height in ((other, [], 1), (certificate, [b"batch"], 1), (certificate, [], 2)):
        with pytest.raises(InvariantBroken):
            run.chain.commit(block, given, batches, outcome_of(height, []))
    assert run.chain.tip.height == 0


def test_opening_a_damaged_or_foreign_store_gives_a_specific_error() -> None:
    store = MemoryKV()
    run = Run(store)
    run.add_many(2)

    def opened_with(key: bytes, value: bytes | None, chain_id: bytes = CHAIN) -> str:
        damaged = store.crash()
        damaged.write([(key, value)], sync=True)
        return refusal(lambda: ChainStore(damaged, chain_id))

    tip = run.chain.tip
    assert opened_with(schema.FORMAT, schema.format_bytes(schema.STORE_FORMAT + 1)) == "store.newer_format"
    assert opened_with(schema.FORMAT, schema.format_bytes(0)) == "store.older_format"
    assert opened_with(schema.FORMAT, None) == "store.corrupt"
    assert opened_with(b"unused", b"", chain_id=bytes(32)) == "store.wrong_chain"
    assert opened_with(schema.TIP, None) == "store.corrupt"
    assert opened_with(schema.TIP, b"\x00") == "store.corrupt"
    assert (
        opened_with(schema.TIP, codec.encode(msgspec.structs.replace(tip, block_hash=bytes(32))))
        == "store.corrupt"
    )
    assert (
        opened_with(schema.TIP, codec.encode(msgspec.structs.replace(tip, state_root=bytes(32))))
        == "store.corrupt"
    )
    assert opened_with(schema.at_height(schema.BLOCK, 2), None) == "store.corrupt"
    assert opened_with(schema.at_height(schema.ROOT, 2), b"") == "store.corrupt"
    assert (
        refusal(lambda: create_chain(store, genesis_block(GENESIS), outcome_of(0, []), VALIDATORS))
        == "store.exists"
    )


def test_reading_damaged_data_below_the_tip_halts_the_node() -> None:
    store = MemoryKV()
    run = Run(store)
    run.add_many(3)
    store.write(
        [
            (schema.at_height(schema.BLOCK, 1), None),
            (schema.at_height(schema.CERTIFICATE, 2), b"\x90"),
            *((key, None) for key, _ in list(store.iterate(schema.STATE))),
        ],
        sync=True,
    )
    chain = run.open()
    with pytest.raises(InvariantBroken):
        chain.block(1)
    with pytest.raises(InvariantBroken):
        chain.certificate(2)
    with pytest.raises(InvariantBroken):
        chain.prepare(outcome_of(4, [(b"key 1", b"x")]))


def test_an_empty_state_has_a_root_and_proves_absence() -> None:
    store = MemoryKV()
    create_chain(store, genesis_block(GENESIS), outcome_of(0, []), VALIDATORS)
    chain = ChainStore(store, CHAIN)
    assert chain.tip.state_root == EMPTY_STATE_ROOT
    value, proof = chain.prove(b"key", 0)
    assert value is None
    assert verify_state(chain.tip.state_root, b"key", None, proof)


def test_a_blocks_events_appear_only_once_the_state_includes_the_block(run, monkeypatch):
    """Another thread can read between a commit's write and its update of the state's caches."""
    run.add([])
    write, seen = type(run.store).write, []

    def follow(after):
        page, upto = run.chain.events_of_kinds(after, 100, ["test.kind"])
        pages = (run.chain.events(after, 100), run.chain.events_of(PATIENTS[1], after, 100))
        assert page == [event for _, event in pages[0]]
        return [{place.height for place, _ in one} for one in pages], upto

    def write_and_follow(store, writes, sync):
        write(store, writes, sync=sync)
        seen.append(follow(Place(-1, -1)))

    monkeypatch.setattr(type(run.store), "write", write_and_follow)
    run.add([(b"new", b"value")])
    ((heights, upto),) = seen
    assert heights == [{1}] * 2
    assert follow(upto) == ([{2}] * 2, Place(2, 1))


def test_cached_values_and_events_equal_those_on_disk(run: Run) -> None:
    keys, hit_count = [b"key %d" % number for number in range(62)], 0
    for seed in range(24):
        if seed % 8 == 7:
            run.chain = run.open()
        run.add_many(1, seed)
        if seed % 3 == 0:
            block, certificate = block_after(run.chain.tip, [])
            run.chain.commit(block, certificate, [], outcome_of(block.height, []))
            run.states.append(run.states[-1])
        chain, height = run.chain, run.chain.tip.height
        for key in keys:
            if (cached_value := chain.cached_certified(key)) is not None:
                assert cached_value == (run.states[height - 1].get(key), height - 1)
                hit_count += 1
        for first_height, index, limit in product(range(height - 3, height + 2), (-1, 0, 1, 5), (1, 3, 99)):
            after = Place(first_height, index)
            assert chain.cached_events(after, limit) in (None, chain.events(after, limit))
        assert chain.cached_events(Place(height, -1), 99) is not None
    assert hit_count > 20 * len(keys) // 2


def test_no_value_is_served_from_memory_during_a_commit(monkeypatch: pytest.MonkeyPatch) -> None:
    run, cached_values = Run(MemoryKV()), []
    run.add([(b"key 1", b"two")])
    assert run.chain.cached_certified(b"key 1") == (b"one", 0)
    write = MemoryKV.write

    def write_and_read(store, writes, **options) -> None:
        write(store, writes, **options)
        cached_values.append(run.chain.cached_certified(b"key 1"))

    monkeypatch.setattr(MemoryKV, "write", write_and_read)
    run.add([(b"key 1", None)])
    assert (cached_values, run.chain.cached_certified(b"key 1")) == ([None], (b"two", 1))
