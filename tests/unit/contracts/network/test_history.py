"""A network's whole life is executed again from genesis, and gives what `tests/golden/history.json` says.

The first `first_release` blocks there are as the first release computes them: its own program executes them here too.
The others were made by the rules that a vote brought, and those rules never change: whoever changes what a network runs
gives it another version. `CONSILIUM_REWRITE_GOLDEN=1` writes the file anew; only more blocks at the end are no break.
"""

from __future__ import annotations

import io
import json
import os
import subprocess
import sys
from collections.abc import Callable, Sequence
from pathlib import Path
from typing import Any

import pytest

from consilium.appkit import plugins
from consilium.consensus.context import make_block
from consilium.contracts.network import documents, rules
from consilium.contracts.network.rules import SHARED
from consilium.contracts.registry import SHARED as SHARED_CONTRACTS, Rulebook
from consilium.ledger import codec
from consilium.ledger.batch import verify_batch
from consilium.ledger.block import CommitCertificate
from consilium.ledger.errors import Refused
from consilium.ledger.execution import execute_genesis
from consilium.ledger.genesis import genesis_block
from consilium.ledger.snapshot import check_manifest
from consilium.ledger.state import MemoryState
from consilium.node.consensus.decided_blocks import VerifiedDecision
from consilium.node.consensus.executor import Executor
from consilium.node.stores.backup_format import BackupReader, Head, write_backup
from consilium.node.sync.snapshot_server import make_manifest
from consilium.storage.chain import ChainStore
from consilium.storage.kv import MemoryKV, Write
from consilium.storage.staging import Staging
from consilium.testkit.contracts import NORTH, SOUTH, START_MS, actor
from tests.support.copying import PROJECT, released
from tests.unit.contracts.network import history as h
from tests.unit.contracts.network.history import NOTES, History, Kept, noting
from tests.unit.storage.staging_fixtures import Source, fetch_blocks, fetch_leaves, fetch_state

GOLDEN = PROJECT / "tests" / "golden" / "history.json"
APPLICATIONS = plugins.in_every_version()
BOOK = Rulebook([*APPLICATIONS, noting(1), noting(2)])

SWITCHES = {
    "shared version 2 is in force": "shared, version 2",
    "notes are in force": "notes, version 1",
    "version 2 of notes is in force": "notes, version 2",
    "notes are over": "",
    "shared version 3 is in force": "shared, version 3",
}
"""The first block under other rules, and what a program needs for it that it did not need before."""

KERNEL = {
    "codec.malformed",
    "codec.not_canonical",
    "contract.fault",
    "contract.founding_only",
    "identity.key_not_authorised",
    "identity.unknown",
    "quota.member_full",
    "quota.patient_full",
    "transaction.duplicate",
    "transaction.expired",
    "transaction.postponed",
    "transaction.too_far_ahead",
    "transaction.too_heavy",
    "transaction.unknown_operation",
}
"""Every way in which a transaction comes to nothing before, beside and after what its contract says."""


@pytest.fixture(scope="module")
def history() -> History:
    return h.written(BOOK)


@pytest.fixture(scope="module")
def golden(history: History) -> dict[str, Any]:
    if os.environ.get("CONSILIUM_REWRITE_GOLDEN"):
        made = {
            "chain_id": history.genesis.chain_id.hex(),
            "first_release": history.height("the first vote is won"),
            "blocks": [{"title": page.title, **page.shown} for page in history.pages],
        }
        GOLDEN.write_text(json.dumps(made, indent=1) + "\n", encoding="ascii")
    known: dict[str, Any] = json.loads(GOLDEN.read_text(encoding="ascii"))
    return known


def blocks(golden: dict[str, Any]) -> list[dict[str, Any]]:
    """As `history.shown` has them."""
    return [{key: value for key, value in one.items() if key != "title"} for one in golden["blocks"]]


def decisions(history: History, after: int = 0, upto: int | None = None) -> list[VerifiedDecision]:
    """Blocks above one height and up to another, from the bytes that the chain's store keeps."""
    store, found = history.store, []
    for height in range(after + 1, (store.tip.height if upto is None else upto) + 1):
        certificate = store.certificate(height)
        assert certificate is not None
        batches = [verify_batch(raw, store.chain_id) for raw in store.batches(height)]
        found.append(VerifiedDecision(store.block(height), certificate, tuple(batches)))
    return found


def followed(history: History, height: int, book: Rulebook = BOOK) -> Executor:
    """A node that has executed everything up to a height."""
    executor = Executor(h.first_store(history.genesis), book)
    executor.commit_all(decisions(history, upto=height))
    return executor


def kv_of(store: ChainStore) -> MemoryKV:
    kv = store._store
    assert isinstance(kv, MemoryKV)
    return kv


# --- from genesis ---------------------------------------------------------------------------------------------------


def test_the_generated_history_has_the_same_transactions_as_the_golden_file(
    history: History, golden: dict[str, Any]
) -> None:
    """Where this fails, `history.py` or what it builds with has changed, and nothing is said about the rules."""
    assert history.genesis.chain_id.hex() == golden["chain_id"]
    contents = {page.title: page.shown["contents"] for page in history.pages}
    assert contents == {one["title"]: one["contents"] for one in golden["blocks"]}


def test_replaying_each_block_matches_the_golden_results(history: History, golden: dict[str, Any]) -> None:
    executor = Executor(h.first_store(history.genesis), BOOK)
    for decision, expected in zip(decisions(history), blocks(golden), strict=True):
        done = executor.commit(decision.block, decision.certificate, decision.batches)
        found = h.shown(executor, done.outcome, history.labels)
        # As text: the order in which transactions are executed counts.
        assert json.dumps(found, indent=1) == json.dumps(expected, indent=1)


@pytest.mark.integration
def test_the_first_release_computes_the_same_block_results(
    history: History, golden: dict[str, Any], tmp_path: Path
) -> None:
    known = [
        (codec.encode(one.block), codec.encode(one.certificate), [batch.raw for batch in one.batches])
        for one in decisions(history, upto=golden["first_release"])
    ]
    path = released()
    done = subprocess.run(
        [sys.executable, "-P", "-c", FIRST_RELEASE, str(path)],
        input=codec.encode((codec.encode(history.genesis), known)),
        capture_output=True,
        check=False,
        timeout=60,
    )
    assert done.returncode == 0, done.stderr.decode()
    computed = json.loads(done.stdout)
    assert len(computed) == golden["first_release"]
    for found, expected in zip(computed, blocks(golden), strict=False):
        labels = {identifier.hex(): label for identifier, label in history.labels.items()}
        codes = [(labels[identifier], code) for identifier, code in found.pop("transactions")]
        skipped = [f"{labels[identifier]}: {code}" for identifier, code in found.pop("skipped")]
        assert codes == list(expected["transactions"].items())
        assert skipped == expected["skipped"]
        assert found == {key: expected[key] for key in found}


FIRST_RELEASE = """
import json, sys
sys.path.insert(0, sys.argv[1])
import consilium, msgspec
assert list(consilium.__path__)[0].startswith(sys.argv[1])
from consilium.contracts.registry import default_registry
from consilium.ledger import codec
from consilium.ledger.batch import verify_batch
from consilium.ledger.block import BLOCK_BYTES_MAX, Block, CommitCertificate
from consilium.ledger.execution import LEAF_BYTES_MAX, ReceiptLeaf, execute_genesis
from consilium.ledger.genesis import GENESIS_BYTES_MAX, Genesis, genesis_block
from consilium.ledger.state import MemoryState
from consilium.node.executor import Executor
from consilium.storage.chain import ChainStore, create_chain
from consilium.storage.kv import MemoryKV

raw, blocks = msgspec.msgpack.decode(sys.stdin.buffer.read(), type=tuple[bytes, list[tuple[bytes, bytes, list[bytes]]]])
genesis = codec.decode(raw, Genesis, GENESIS_BYTES_MAX)
kv = MemoryKV()
outcome = execute_genesis(genesis, MemoryState(), default_registry())
create_chain(kv, genesis_block(genesis), outcome, genesis.validator_set)
executor = Executor(ChainStore(kv, genesis.chain_id), default_registry())
told = []
for block, certificate, batches in blocks:
    done = executor.commit(
        codec.decode(block, Block, BLOCK_BYTES_MAX),
        codec.decode(certificate, CommitCertificate, BLOCK_BYTES_MAX),
        [verify_batch(batch, genesis.chain_id) for batch in batches],
    )
    leaves = [codec.decode(leaf, ReceiptLeaf, LEAF_BYTES_MAX) for leaf in done.outcome.leaves]
    told.append({
        "height": done.tip.height,
        "state_root": done.tip.state_root.hex(),
        "receipts_root": done.tip.receipts_root.hex(),
        "next_validators": done.tip.next_validators_hash.hex(),
        "transactions": [(leaf.transaction.hex(), leaf.code) for leaf in leaves],
        "skipped": [(identifier.hex(), code) for identifier, code in done.outcome.skipped],
    })
print(json.dumps(told))
"""


def test_the_golden_history_covers_every_kernel_error_code(golden: dict[str, Any]) -> None:
    codes = {code for one in blocks(golden) for code in one["transactions"].values()}
    codes |= {skipped.rpartition(": ")[2] for one in blocks(golden) for skipped in one["skipped"]}
    assert codes >= KERNEL | {"ok"}


def test_the_active_contract_versions_follow_from_the_parent_state(history: History) -> None:
    said = []
    for height in range(history.store.tip.height):
        parent = history.store.header(height)
        running = rules.in_force(history.store.state_at(height), parent.time_ms)
        words = ", ".join(f"{one.name} {one.version}" for one in running)
        if not said or said[-1][1] != words:
            said.append((history.pages[height].title, words))
    assert said == [
        ("people are enrolled", "recovery 1, shared 1"),
        ("shared version 2 is in force", "recovery 1, shared 2"),
        ("notes are in force", "notes 1, recovery 1, shared 2"),
        ("version 2 of notes is in force", "notes 2, recovery 1, shared 2"),
        ("notes are over", "recovery 1, shared 2"),
        ("shared version 3 is in force", "recovery 1, shared 3"),
    ]


def test_reopened_restored_and_fetched_stores_serve_published_documents(history: History) -> None:
    (newest,) = documents.newest_of(history.store.state, NORTH.id)
    older = documents.about(history.store.state, newest.document).replaces
    assert older is not None
    for copied in (reopened, restored, fetched):
        state = ChainStore(copied(history, history.store.tip.height - 1), history.genesis.chain_id).state
        about = documents.served(state, older)
        content = b"".join(
            documents.piece(state, one) for one in documents.places(NORTH.id, older, about.size)
        )
        assert (
            documents.document_digest(NORTH.id, about.name, about.version, about.media_type, content) == older
        )
        with pytest.raises(Refused, match=r"documents\.withdrawn"):
            documents.served(state, newest.document)


def test_a_batch_runs_under_the_versions_of_the_block_that_includes_it(history: History) -> None:
    """It waits in the pool across the switch. Had the block before taken it, nobody would have known its operations."""
    height = history.height("notes are in force")
    before = followed(history, height - 2)
    waited = decisions(history)[height - 1].batches[0]
    context = before.context
    block = make_block(context, [waited.digest], context.parent.time_ms + 1, context.primary(0))
    certificate = CommitCertificate(block.height, 0, block.hash, [])
    outcome = before.commit(block, certificate, [waited]).outcome
    taken = h.shown(before, outcome, history.labels)["transactions"]
    assert taken == dict.fromkeys(taken, "transaction.unknown_operation")
    after = history.pages[height - 1].shown["transactions"]
    assert {label: after[label] for label in taken} == {
        "a note that waited": "ok",
        "a share that waited": "contract.fault",
        "garbage that waited": "codec.malformed",
    }


def test_a_deactivated_applications_state_is_retained(history: History) -> None:
    running = rules.in_force(history.store.state, history.store.tip.time_ms)
    assert "notes" not in [one.name for one in running]
    assert NOTES.get(history.store.state, NORTH.id) == Kept(4 * 2)
    assert NOTES.get(history.store.state, SOUTH.id) == Kept(5)


# --- from either side of a switch -----------------------------------------------------------------------------------


def reopened(history: History, height: int) -> MemoryKV:
    return MemoryKV(dict(kv_of(followed(history, height).store).iterate(b"")))


def restored(history: History, height: int) -> MemoryKV:
    """Out of a backup."""
    store = followed(history, height).store
    key = actor("node").key
    head = Head(store.chain_id, key.public, height, store.tip.block_hash, START_MS, [1, 1, 1])
    raw = b"".join(write_backup(head, [(0, kv_of(store).iterate(b""))], key))
    copy = MemoryKV()
    for _, rows in BackupReader(io.BytesIO(raw)).rows():
        writes: list[Write] = list(rows)
        copy.write(writes, sync=True)
    return copy


def fetched(history: History, height: int) -> MemoryKV:
    """Out of a snapshot, as another node serves it."""
    source = followed(history, height)
    snapshot = source.store.snapshot()
    source.commit_all(decisions(history, after=height, upto=height + 1))
    certified = check_manifest(make_manifest(source.store, height), history.genesis)
    genesis, copy = history.genesis, MemoryKV()
    first = execute_genesis(genesis, MemoryState(), plugins.registry())
    staging = Staging(copy, genesis_block(genesis), first)
    given = Source(Serving(source.store), snapshot, certified)  # type: ignore[arg-type]
    fetch_state(given, staging, split=True)
    fetch_blocks(given, staging)
    fetch_leaves(given, staging)
    staging.finish(certified)
    return copy


class Serving:
    """What `test_staging` fetches from."""

    def __init__(self, chain: ChainStore) -> None:
        self.chain = chain


@pytest.mark.integration
@pytest.mark.parametrize("copied", [reopened, restored, fetched])
@pytest.mark.parametrize("title", SWITCHES)
def test_a_store_copied_before_or_after_an_upgrade_replays_identically(
    history: History, golden: dict[str, Any], title: str, copied: Callable[[History, int], MemoryKV]
) -> None:
    first = history.height(title)
    for height in (first - 1, first):
        executor = Executor(ChainStore(copied(history, height), history.genesis.chain_id), BOOK)
        assert executor.store.tip.height == height
        for decision, expected in zip(decisions(history, after=height), blocks(golden)[height:], strict=True):
            done = executor.commit(decision.block, decision.certificate, decision.batches)
            assert h.shown(executor, done.outcome, history.labels) == expected


# --- without the rules ----------------------------------------------------------------------------------------------


def lacking(missing: str) -> Rulebook:
    """This program without some rules."""
    own = [one for one in (noting(1), noting(2)) if f"{one.name}, version {one.version}" != missing]
    shared = {
        version: known
        for version, known in SHARED_CONTRACTS.items()
        if f"{SHARED}, version {version}" != missing
    }
    return Rulebook([*APPLICATIONS, *own], shared)


@pytest.mark.parametrize(("title", "missing"), [one for one in SWITCHES.items() if one[1]])
def test_a_node_stops_before_the_first_block_that_needs_an_unsupported_version(
    history: History, title: str, missing: str
) -> None:
    first, book = history.height(title), lacking(missing)
    executor = Executor(h.first_store(history.genesis), book)
    commits = executor.commit_all(decisions(history))
    assert len(commits) == executor.store.tip.height == first - 1
    assert history.store.header(first).state_root == executor.store.tip.state_root
    (following,) = decisions(history, first - 1, first)
    needs_them: Sequence[Callable[[], object]] = (
        lambda: executor.commit(following.block, following.certificate, following.batches),
        lambda: Executor(ChainStore(kv_of(executor.store), history.genesis.chain_id), book),
    )
    for act in needs_them:
        with pytest.raises(Refused) as refused:
            act()
        assert (refused.value.code, refused.value.detail) == ("rules.missing", missing)
    assert executor.store.tip.height == first - 1
    upgraded = Executor(ChainStore(kv_of(executor.store), history.genesis.chain_id), BOOK)
    upgraded.commit_all(decisions(history, first - 1))
    assert upgraded.store.tip == history.store.tip
