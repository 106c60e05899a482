"""A custodian without a node obeys what receipts prove, as a custodian with one obeys its chain, and nothing else."""

from __future__ import annotations

import asyncio
import dataclasses
from collections.abc import AsyncIterator, Sequence
from typing import Any

import msgspec
import pytest

from consilium.client.custody import routing
from consilium.client.operations.charts import access as reading, erasure
from consilium.client.operations.charts.access import Asked, release_digest
from consilium.client.operations.consent import consent as consenting
from consilium.client.operations.records import corrections
from consilium.client.rpc.results import Released
from consilium.client.session import Session
from consilium.consensus.freshness import sign_newest
from consilium.contracts.access import (
    access,
    consent,
    disclosures,
)
from consilium.contracts.registry import operation
from consilium.ledger import codec
from consilium.ledger.errors import Refused
from consilium.ledger.receipt_format import decode_receipt, encode_receipt
from consilium.node.custody import receipt_custodian
from consilium.node.custody.custodian import Custodian
from consilium.node.custody.receipt_custodian import (
    TIPS_MIN,
    ReceiptCustodian,
    SessionSpeaker,
    SessionSubmitter,
    TrustedHeader,
)
from consilium.node.custody.release_reporter import ReleaseReporter
from consilium.node.stores.receipts import ReceiptBuilder
from consilium.testkit.memory.network import HEADER, STALENESS_MS, MemoryNetwork, network

KEPT_BY = 0
"""The institution that keeps petra's records, and has no node here."""


class Node:
    """A node that is asked for receipts: honest, or bent as a test wants."""

    def __init__(self, care: MemoryNetwork) -> None:
        self.care = care
        self.frozen_at: int | None = None
        """Shows nothing above this height, as a node that fell behind, or withholds."""
        self.silent = False
        self.hangs_on_values = False
        """Shows its newest header, and answers nothing else."""
        self.spoils = False
        self.instead: bytes | None = None
        """Proves another key than it is asked for."""
        self.asked: list[bytes] = []

    async def state_receipt(self, key: bytes, height: int | None = None, since: int | None = None) -> bytes:
        self.asked.append(key)
        if self.silent:
            raise Refused("rpc.unreachable", "it is down")
        if self.hangs_on_values and height is not None:
            await asyncio.Event().wait()
        store = self.care.node.executor.store
        newest = store.tip.height - 1 if self.frozen_at is None else self.frozen_at
        if height is not None and height > newest:
            raise Refused("receipt.not_certified", str(height))
        builder = ReceiptBuilder(store, self.care.harness.genesis)
        raw = builder.state(self.instead or key, newest if height is None else height, since)
        if self.spoils:
            receipt = decode_receipt(raw)
            header = msgspec.structs.replace(receipt.header, time_ms=receipt.header.time_ms + 1)
            return encode_receipt(msgspec.structs.replace(receipt, header=header))
        return raw


class Witness(Node):
    """A node that hands on what validators answer: all of them are as far as the chain, or `behind` it."""

    def __init__(self, care: MemoryNetwork) -> None:
        super().__init__(care)
        self.answering = len(care.harness.keys)
        self.ahead_ms = 0

    async def newest(self, nonce: bytes) -> list[bytes]:
        height, time_ms = self.care.node.executor.store.tip.height, self.care.node.clock.wall_ms
        chain_id = self.care.harness.chain_id
        return [
            codec.encode(sign_newest(key, chain_id, nonce, height, time_ms + self.ahead_ms))
            for key in self.care.harness.keys[: self.answering]
        ]


class Remote:
    """The institution's own service, which its custodian answers by: what a reader asks."""

    def __init__(
        self, care: MemoryNetwork, nodes: Sequence[Any], trusted: TrustedHeader | None = None
    ) -> None:
        self.care = care
        who = care.harness.wallets[KEPT_BY].identity
        self.custodian = ReceiptCustodian(care.harness.genesis, nodes, who, self._build, trusted)

    def _build(self, ledger: Any) -> Custodian:
        return Custodian(
            wallet=self.care.harness.wallets[KEPT_BY],
            chain_id=self.care.harness.chain_id,
            ledger=ledger,
            shares=self.care.custodian._shares,
            envelopes=self.care.custodian._envelopes,
            journal=self.care.journal,
            staleness_max_ms=STALENESS_MS,
            clock_ms=self.care.node.clock.now_ms,
        )

    async def release(self, transaction: bytes, operation: int, signature: bytes, start: int = 0) -> Released:
        return await self.custodian.release(transaction, operation, signature, start)


@pytest.fixture
async def care() -> AsyncIterator[MemoryNetwork]:
    async with network() as made:
        yield made


@pytest.fixture
def nodes(care: MemoryNetwork) -> list[Node]:
    return [Node(care), Node(care)]


@pytest.fixture
def remote(care: MemoryNetwork, nodes: list[Node]) -> Remote:
    return Remote(care, nodes)


async def permitted(care: MemoryNetwork, count: int = 2) -> tuple[Asked, bytes]:
    """South may read, and has asked; with the consent."""
    imported = await care.import_notes(count)
    now_ms = care.node.clock.wall_ms
    found, _ = await consenting.grant(
        care.patient,
        care.south.identity,
        ["TREAT"],
        not_before_ms=now_ms - 1,
        not_after_ms=now_ms + 86_400_000,
    )
    asked = await reading.request(care.south, "TREAT", record_ids=imported.records)
    await care.tick()
    return asked, found


async def code_of(remote: Remote, asked: Asked, who: Session | None = None, operation: int = 0) -> str:
    session = who or remote.care.south
    signature = session.wallet.signing.sign(release_digest(session.chain_id, asked.transaction, operation))
    try:
        await remote.release(asked.transaction, operation, signature)
    except Refused as refusal:
        return refusal.code
    return "ok"


async def test_a_reader_receives_the_records_that_the_access_decision_names(
    care: MemoryNetwork, remote: Remote
) -> None:
    asked, _ = await permitted(care)
    found = await reading.fetch(care.south, asked, remote)  # type: ignore[arg-type]
    by_node = await reading.fetch(care.south, asked, care.rpc)  # type: ignore[arg-type]
    assert sorted(one.payload for one in found) == sorted(one.payload for one in by_node)
    assert len(list(found)) == 2
    assert care.journal.waiting == 1, "it is attested like any release"


async def test_an_earlier_version_is_left_to_custodians_that_can_list_erasures(care, remote):
    await permitted(care)
    outdated, record = (await care.import_notes(2, "letter")).records
    await corrections.correct(care.north, {record: outdated})
    for record_id, code in ((outdated, "custodian.unlisted"), (record, "ok")):
        asked = await reading.request(care.south, "TREAT", record_ids=[record_id])
        await care.tick()
        assert await code_of(remote, asked) == code


async def test_a_chart_with_a_withheld_record_is_left_to_custodians_that_can_list_its_parts(care, remote):
    asked, _ = await permitted(care)
    (record_id,) = (await care.import_notes(1, "letter")).records
    await consenting.withhold(care.patient, record_id, HEADER)
    await care.tick()
    assert await code_of(remote, asked) == "custodian.unlisted"


async def test_a_large_read_can_name_a_custodian_without_a_node(care, remote, monkeypatch):
    monkeypatch.setattr(reading, "MANY_RECORDS", 2)
    monkeypatch.setattr(routing, "PROBE_S", 600)
    asked, _ = await permitted(care)
    assert len(await reading.fetch(care.south, asked, remote.custodian)) == 2
    assert await routing.identified([remote.custodian, care.rpc]) == {care.north.identity: 0}


async def test_a_revocation_in_an_earlier_block_stops_the_release(
    care: MemoryNetwork, remote: Remote
) -> None:
    asked, found = await permitted(care)
    assert await code_of(remote, asked) == "ok"
    await consenting.revoke(care.patient, found)
    await care.tick()
    assert await code_of(remote, asked) == "access.consent_ended"


async def test_a_revocation_that_one_node_withholds_is_learned_from_another(
    care: MemoryNetwork, nodes: list[Node], remote: Remote
) -> None:
    asked, found = await permitted(care)
    frozen = care.node.executor.store.tip.height - 1
    nodes[0].frozen_at = frozen
    assert await code_of(remote, asked) == "ok"
    await consenting.revoke(care.patient, found)
    await care.tick()
    assert await code_of(remote, asked) == "access.consent_ended"
    # Once seen, it is not unseen: not even by both.
    nodes[1].frozen_at = frozen
    assert await code_of(remote, asked) != "ok"


async def test_all_nodes_together_can_withhold_a_revocation_only_while_the_tip_is_fresh(
    care: MemoryNetwork, nodes: list[Node], remote: Remote
) -> None:
    """The bound, which is that of a node that is cut off from all honest peers."""
    asked, found = await permitted(care)
    for node in nodes:
        node.frozen_at = care.node.executor.store.tip.height - 1
    await consenting.revoke(care.patient, found)
    await care.tick()
    assert await code_of(remote, asked) == "ok"
    care.node.clock.wall_ms += STALENESS_MS + 1_000
    assert await code_of(remote, asked) == "custodian.stale"


async def test_a_release_needs_responses_from_more_than_one_node(
    care: MemoryNetwork, nodes: list[Node], remote: Remote
) -> None:
    asked, _ = await permitted(care)
    nodes[1].silent = True
    assert await code_of(remote, asked) == "custodian.too_few_nodes"
    with pytest.raises(ValueError, match=str(TIPS_MIN)):
        Remote(care, nodes[:1])


@pytest.mark.integration
async def test_a_node_that_hangs_is_skipped_after_one_timeout(
    care: MemoryNetwork, nodes: list[Node], remote: Remote, monkeypatch: pytest.MonkeyPatch
) -> None:
    asked, _ = await permitted(care)
    monkeypatch.setattr(receipt_custodian, "NODE_TIMEOUT_S", 0.5)
    nodes[0].hangs_on_values = True
    assert await code_of(remote, asked) == "ok"
    assert len(nodes[0].asked) == 2, "its tip, and one value: the others are asked of who answers"


async def test_a_release_times_out_if_the_nodes_are_slow(
    care: MemoryNetwork, nodes: list[Node], remote: Remote, monkeypatch: pytest.MonkeyPatch
) -> None:
    asked, _ = await permitted(care)
    monkeypatch.setattr(receipt_custodian, "RELEASE_TIMEOUT_S", 0.1)
    for node in nodes:
        node.hangs_on_values = True
    assert await code_of(remote, asked) == "rpc.timeout"
    for node in nodes:
        node.hangs_on_values = False
    monkeypatch.setattr(receipt_custodian, "RELEASE_TIMEOUT_S", 60.0)
    assert await code_of(remote, asked) == "ok"


async def test_an_uncertified_receipt_or_one_for_another_key_is_rejected(
    care: MemoryNetwork, nodes: list[Node], remote: Remote
) -> None:
    asked, _ = await permitted(care)
    nodes[1].spoils = True
    assert await code_of(remote, asked) == "custodian.too_few_nodes"
    nodes[1].spoils = False
    nodes[1].instead = consent.CONSENTS.key(bytes(16))
    assert await code_of(remote, asked) == "custodian.too_few_nodes"


async def test_receipts_must_build_on_the_trusted_header(care: MemoryNetwork, nodes: list[Node]) -> None:
    asked, _ = await permitted(care)
    header = care.node.executor.store.header(care.node.executor.store.tip.height - 2)
    assert await code_of(Remote(care, nodes, TrustedHeader(header.height, header.hash)), asked) == "ok"
    other = TrustedHeader(header.height, bytes(32))
    assert await code_of(Remote(care, nodes, other), asked) == "custodian.too_few_nodes"


async def test_releases_are_attested_through_another_institutions_node(
    care: MemoryNetwork, remote: Remote
) -> None:
    asked, _ = await permitted(care)
    assert await code_of(remote, asked) == "ok"
    assert care.journal.waiting == 1
    assert await ReleaseReporter(
        care.journal, SessionSubmitter(care.north), care.node.clock.now_ms
    ).attest_batch()
    assert care.journal.waiting == 0
    place = disclosures.release_key_parts(asked.transaction, 0, 0, care.north.identity)
    entry = disclosures.RELEASES.get(care.node.executor.store.state, *place)
    assert entry is not None
    assert (
        await SessionSpeaker(care.north).say(operation("consent.revoke", consent.RevokeConsent(bytes(16))))
        == "consent.unknown"
    )


async def test_on_a_fork_nothing_is_released(care: MemoryNetwork, nodes: list[Node]) -> None:
    """The same validators sealed another history, and a node shows that one."""
    async with network() as other:
        assert other.harness.genesis == care.harness.genesis
        asked, _ = await permitted(care)
        heights = [one.node.executor.store.tip.height for one in (care, other)]
        for _ in range(heights[0] - heights[1]):
            await other.tick()
        elsewhere = Node(other)
        elsewhere.frozen_at = nodes[0].frozen_at = min(
            one.node.executor.store.tip.height - 1 for one in (care, other)
        )
        assert await code_of(Remote(care, [nodes[0], elsewhere]), asked) == "custodian.fork"


async def test_a_foreign_denied_or_missing_decision_releases_nothing(
    care: MemoryNetwork, remote: Remote
) -> None:
    asked, _ = await permitted(care)
    assert await code_of(remote, asked, care.west) == "custodian.bad_signature"
    unknown = dataclasses.replace(asked, transaction=bytes(32))
    assert await code_of(remote, unknown) == "custodian.no_decision"
    assert await code_of(remote, asked, operation=1) == "custodian.no_decision"
    (verdict,) = asked.decision.verdicts
    assert verdict.records is not None
    denied = await reading.request(care.west, "TREAT", record_ids=verdict.records)
    await care.tick()
    assert await code_of(remote, denied, care.west) == "custodian.nothing_allowed"


async def test_an_erasure_or_the_end_of_the_window_stops_releases(
    care: MemoryNetwork, remote: Remote
) -> None:
    asked, _ = await permitted(care, 1)
    later, _ = await permitted(care, 1)
    (verdict,) = asked.decision.verdicts
    await erasure.request(care.patient, "objected", record_ids=verdict.records)
    await care.tick()
    assert await code_of(remote, asked) == "erasure.erased"
    assert await code_of(remote, later) == "ok"
    await care.pass_time(access.RELEASE_WINDOW_MS + 60_000)
    assert await code_of(remote, later) == "access.window_closed"


async def test_a_decision_on_a_whole_compartment_is_refused_as_unlisted(
    care: MemoryNetwork, remote: Remote
) -> None:
    asked, _ = await permitted(care)
    place = asked.decision.verdicts[0].compartment
    assert place is not None
    whole = await reading.request(care.south, "TREAT", compartments=[place])
    await care.tick()
    assert whole.allowed
    assert await code_of(remote, whole) == "custodian.unlisted"


async def test_freshness_checks_prevent_withheld_revocations_whatever_the_clock_says(
    care: MemoryNetwork, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(receipt_custodian, "NODE_TIMEOUT_S", 0.5)
    monkeypatch.setattr(receipt_custodian, "POLL_INTERVAL_S", 0.01)
    nodes = [Witness(care), Witness(care)]
    remote = Remote(care, nodes)
    asked, found = await permitted(care)
    care.node.clock.wall_ms += 8 * 3_600_000  # this custodian's clock; the validators' are right
    for node in nodes:
        node.ahead_ms = -8 * 3_600_000
    assert await code_of(remote, asked) == "ok"
    care.node.clock.wall_ms -= 8 * 3_600_000
    for node in nodes:
        node.ahead_ms = 0
        node.frozen_at = care.node.executor.store.tip.height - 1
    await consenting.revoke(care.patient, found)
    await care.tick()
    assert await code_of(remote, asked) == "custodian.stale"
    for node in nodes:
        node.frozen_at = None
    assert await code_of(remote, asked) == "access.consent_ended"
    # Once a quorum has answered, silence is no answer.
    for node in nodes:
        node.answering = 0
    assert await code_of(remote, asked) == "custodian.stale"
