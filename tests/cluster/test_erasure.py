"""The drill: what is erased leaves every disk, stays away, and nothing else is lost.

A backup is made before, and restored after; a holder is away while it happens, and comes back. Every byte of every file
of every node is looked at, before (where it must be found) and after. Old receipts still verify, the chain replays from
its genesis, and the certificate proves offline who attested.
"""

from __future__ import annotations

import asyncio
import time
from pathlib import Path

import pytest

from consilium.appkit import plugins
from consilium.client.operations.charts import access, erasure as erasing
from consilium.client.operations.consent import consent
from consilium.client.operations.records.erasure_certificate import Certified, verify_certificate
from consilium.client.session import Session
from consilium.contracts.kernel.classes import (
    GENERAL,
    HIV,
)
from consilium.contracts.records import records
from consilium.ledger.batch import verify_batch
from consilium.ledger.execution import execute_genesis
from consilium.ledger.genesis import genesis_block
from consilium.ledger.receipt import verify_receipt
from consilium.ledger.state import MemoryState
from consilium.node.consensus.executor import Executor
from consilium.node.stores.backup import (
    check_stores,
)
from consilium.node.stores.disk import CHAIN_FOLDER
from consilium.storage.chain import ChainStore, create_chain
from consilium.storage.kv import MemoryKV
from consilium.storage.leveldb import LevelKV
from consilium.testkit.local_cluster import LocalCluster
from tests.cluster import erasure_needles as needles
from tests.cluster.erasure_fixtures import (
    AWAY,
    LARGE,
    READER,
    SMALL,
    back_up,
    code_of,
    holds,
    never_served_until_gone,
    record,
    restored,
    settle,
    until,
)
from tests.cluster.erasure_needles import Needles

pytestmark = [pytest.mark.cluster, pytest.mark.extended]

TEST_TIMEOUT_S = 600
HOLDERS = (0, 1, 2)
"""The custodian, the author, and a custodian of the sensitive classes, who will be away."""


async def clean(cluster: LocalCluster, node: int, sought: Needles) -> bool:
    return not await asyncio.to_thread(sought.found, cluster.nodes[node].path)


async def there(cluster: LocalCluster, node: int, sought: Needles, names: set[str]) -> bool:
    """Exactly these are there. Asked again, since a store that runs may replace a file while it is looked at."""
    return set(await asyncio.to_thread(sought.found, cluster.nodes[node].path)) == names


def replay(cluster: LocalCluster, node: int) -> int:
    """Execute a stopped node's chain again from the genesis document alone. Every header is held against its own roots
    and the last against the node's tip. Returns the height."""
    genesis = cluster.genesis
    level = LevelKV(cluster.nodes[node].config().data_dir / CHAIN_FOLDER)
    kept = ChainStore(level, genesis.chain_id)
    memory = MemoryKV()
    outcome = execute_genesis(genesis, MemoryState(), plugins.registry())
    create_chain(memory, genesis_block(genesis), outcome, genesis.validator_set)
    again = Executor(ChainStore(memory, genesis.chain_id), plugins.rulebook())
    for height in range(1, kept.tip.height + 1):
        certificate = kept.certificate(height)
        assert certificate is not None
        batches = [verify_batch(raw, genesis.chain_id) for raw in kept.batches(height)]
        again.commit(kept.block(height), certificate, batches)
    assert again.store.tip == kept.tip
    level.close()
    return kept.tip.height


async def prove(session: Session, erasure: bytes, cluster: LocalCluster) -> Certified:
    raw = await erasing.certificate(session, erasure)
    return await asyncio.to_thread(verify_certificate, raw, cluster.genesis)


@pytest.mark.parametrize(
    "size", [16, needles.WINDOW_BYTES - 2, needles.WINDOW_BYTES - 1, needles.WINDOW_BYTES]
)
def test_the_byte_search_finds_a_pattern_at_every_offset(size: int) -> None:
    window = bytes(range(1, size + 1))
    sought = Needles({"present": [window], "absent": [window[:-1] + b"\xff"]})
    for offset in range(2 * needles.STRIDE_BYTES):
        assert sought.found_in(bytes(offset) + window) == ["present"]
    assert sought.found_in(b"") == []


@pytest.mark.timeout(TEST_TIMEOUT_S)
async def test_erased_records_are_permanently_removed_from_every_node(tmp_path: Path) -> None:
    async with LocalCluster(nodes=4) as cluster:
        gone = await record(cluster, "gone", [(SMALL, GENERAL), (LARGE, GENERAL), (SMALL, HIV), (LARGE, HIV)])
        half = await record(cluster, "half", [(SMALL, GENERAL), (SMALL, GENERAL)])
        general = gone.digests[:2]
        for node, digests in ((0, gone.digests + half.digests), (AWAY, gone.digests + half.digests)):
            for digest in digests:
                await until(lambda node=node, digest=digest: holds(cluster, node, digest))  # type: ignore[misc]

        # --- before: everything is there, and can be read
        reader, owner = cluster.session(READER), cluster.session(0, gone.patient)
        now_ms = int(time.time() * 1000)
        for patient in (gone.patient, half.patient):
            await consent.grant(
                cluster.session(0, patient),
                reader.identity,
                ["TREAT"],
                not_before_ms=now_ms - 60_000,
                not_after_ms=now_ms + 3_600_000,
                compartments=consent.EVERYTHING,
            )
        custodians = [cluster.clients[one] for one in HOLDERS]
        asked = await access.request(reader, "TREAT", record_ids=gone.imported.records)
        opened = await access.fetch(reader, asked, *custodians)
        assert sorted(one.payload for one in opened) == sorted(gone.payloads)
        receipts = [await cluster.clients[0].verdict_receipt(one) for one in gone.imported.transactions]
        receipts.append(await cluster.clients[0].verdict_receipt(asked.transaction))
        backups = [await back_up(cluster, node, tmp_path / f"before-{node}.backup") for node in HOLDERS]
        opened_by = await owner.state(records.PATIENTS, gone.patient.identity)
        assert opened_by is not None
        shares = [needles.shares_in(backup, opened_by.compartments) for backup in backups]
        assert [len(one.windows) for one in shares] == [9, 9, 9]
        for node in HOLDERS:
            await until(lambda node=node: there(cluster, node, gone.needles, gone.needles.names()))  # type: ignore[misc]
            own = shares[HOLDERS.index(node)]
            await until(lambda node=node, own=own: there(cluster, node, own, own.names()))  # type: ignore[misc]
            assert gone.secrets.joined(half.secrets).found(cluster.nodes[node].path) == {}
        assert set(gone.needles.found(tmp_path)) == gone.needles.names()  # the backups, too

        # --- erased, while one holder is away
        await cluster.stop_node(AWAY)
        verdict, _ = await erasing.request(owner, "consent-withdrawn")
        named = [cluster.institution(one).identity for one in HOLDERS]
        members = sorted([*named, cluster.institution(READER).identity])
        assert (verdict.outcome, verdict.kept, verdict.holders) == ("carried-out", [], members)
        one, _ = await erasing.request(
            cluster.session(0, half.patient), "objected", record_ids=half.imported.records[:1]
        )
        assert one.holders == sorted(named)

        async def attested(erasure: bytes, missing: list[bytes]) -> bool:
            return (await erasing.status(owner, erasure)).missing == missing

        await until(lambda: attested(verdict.erasure, [named[2]]))
        await until(lambda: attested(one.erasure, [named[2]]))
        await settle_without(cluster, AWAY)
        early = await prove(owner, verdict.erasure, cluster)
        assert (early.complete, early.missing, early.patient) == (False, (named[2],), gone.patient.identity)
        assert {key.destroyed for key in early.keys} == {
            True
        }  # two of three custodians suffice for two of three
        assert [one.reader for one in early.recipients] == [reader.identity]

        # --- nothing is left on the nodes that run, and nothing else went
        lost = gone.needles.joined(half.needles.only(n for n in half.needles.names() if "/0/" in n))
        kept = half.needles.only(name for name in half.needles.names() if "/1/" in name)
        for node in (0, 1, READER):
            everything = lost.joined(shares[0]).joined(shares[1]).joined(shares[2]).joined(gone.secrets)
            assert everything.found(cluster.nodes[node].path) == {}, node
        for node in (0, 1):
            await until(lambda node=node: there(cluster, node, kept, kept.names()))  # type: ignore[misc]
        assert await code_of(cluster.clients[0].get_envelope(general[0])) == "vault.deleted"
        assert await code_of(cluster.clients[0].put_envelopes([gone.envelopes[0]])) == "vault.deleted"
        denied = await access.request(reader, "TREAT", record_ids=gone.imported.records)
        assert {verdict.basis for verdict in denied.decision.verdicts} == {"erased"}
        assert await code_of(access.fetch(reader, asked, *custodians[:2])) == "erasure.erased"
        mixed = await access.request(reader, "TREAT", record_ids=half.imported.records)
        found = await access.fetch(reader, mixed, *custodians[:2], partial=True)
        assert [one.payload for one in found] == [half.payloads[1]]
        later = await back_up(cluster, 0, tmp_path / "after" / "0.backup")
        assert lost.joined(shares[0]).found(later.parent) == {}

        # --- the holder that was away comes back
        assert lost.found(cluster.nodes[AWAY].path) != {}
        await cluster.restart(AWAY)
        await never_served_until_gone(cluster, AWAY, gone.digests)
        await until(lambda: attested(verdict.erasure, []))
        await until(lambda: attested(one.erasure, []))
        assert await clean(cluster, AWAY, lost.joined(shares[2]))

        # --- a backup of before is restored
        await cluster.kill(0)
        before = (await asyncio.to_thread(restored, cluster, 0, backups[0])).head.height
        assert before < await cluster.height(1)
        assert set(gone.needles.found(cluster.nodes[0].path)) == gone.needles.names()
        await cluster.restart(0)
        await never_served_until_gone(cluster, 0, gone.digests)
        await until(lambda: clean(cluster, 0, lost.joined(shares[0])))
        assert await holds(cluster, 0, half.digests[1])
        await settle(cluster)
        for node in range(4):
            assert lost.joined(shares[0]).joined(shares[2]).found(cluster.nodes[node].path) == {}

        # --- what was proved stays proved
        final = await prove(owner, verdict.erasure, cluster)
        assert (final.complete, sorted(final.attested)) == (True, members)
        for receipt in receipts:
            assert verify_receipt(receipt, cluster.genesis).kind == "verdict"
        height = await cluster.height(READER)
        await cluster.stop_node(READER)
        assert await asyncio.to_thread(replay, cluster, READER) >= height
        checked = await asyncio.to_thread(check_stores, cluster.nodes[READER].config())
        assert int(checked["height"]) >= height
        await cluster.restart(READER)


async def settle_without(cluster: LocalCluster, away: int) -> None:
    last = await cluster.commit(1)
    again = await cluster.commit(1)
    rest = [node for node in range(cluster.size) if node != away]
    await cluster.wait_height(max(last.height, again.height), rest)
