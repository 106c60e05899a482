"""Asking and answering at a start: four nodes on one table, whose messages are handed over at once."""

from __future__ import annotations

import asyncio
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager, suppress
from types import SimpleNamespace

import pytest
from hypothesis import given, settings, strategies as st

from consilium.consensus.io import Advanced, MessageReceived, Started
from consilium.consensus.messages import (
    PreparedCertificate,
    Signed,
    sign_commit,
    sign_prepare,
    verify_message,
)
from consilium.consensus.promise import (
    NEW_LOG,
    STALE_LOG,
    Promise,
    no_promise,
    promise_commit,
    promise_prepare,
)
from consilium.consensus.restart import (
    SEARCHED_HEIGHTS,
    CompactVote,
    Status,
    StatusRequest,
    Verdict,
    VoteLogState,
    compact_vote,
)
from consilium.contracts.network import ballot
from consilium.contracts.network.replacement import ReplaceKey, replacement_digest
from consilium.contracts.registry import operation
from consilium.ledger import codec
from consilium.ledger.block import CommitCertificate, Seal, sign_seal
from consilium.ledger.crypto import SigningKey
from consilium.ledger.errors import PeerFault, Refused
from consilium.ledger.transaction import Operation
from consilium.ledger.validators import ValidatorSet
from consilium.node.consensus import restart as restarts
from consilium.node.consensus.executor import Executor
from consilium.node.consensus.restart import Restart
from consilium.node.peers.messages import LIMITS, Kind
from consilium.p2p.frame import Lane
from consilium.testkit.memory.chain import ChainHarness, HostedNode, until
from tests.support.lost_answers import LostResult, early_and_late


class FakeSubmitter:
    """Remembers what it was to submit; an operation makes the two blocks that it would make."""

    def __init__(self, network: Network | None = None) -> None:
        self.submitted: list[Operation] = []
        self.network = network
        self.institution = bytes(16)

    async def submit(self, operation: Operation) -> str:
        self.submitted.append(operation)
        if self.network is not None:
            self.network.grow(2)
        return "ok"


class Network:
    """Every node's chain is `height` high. `promises[i]` is what node i kept; `dead` ones neither ask nor answer."""

    def __init__(self, n: int = 4, height: int = 5) -> None:
        self.harness = ChainHarness(n)
        self.nodes = [HostedNode(self.harness, index) for index in range(n)]
        self.dead: set[int] = set()
        self.released: list[int | None] = [None] * n
        self.remembered: dict[int, Promise] = {}
        self.submitter: FakeSubmitter | None = None
        self.restarts: list[Restart] = []
        self._answering: set[asyncio.Task[None]] = set()
        self.grow(height)
        self.promises: list[Promise | None] = [no_promise(height + 1) for _ in range(n)]

    def grow(self, blocks: int, *indexes: int) -> None:
        for index in indexes or range(len(self.nodes)):
            node = self.nodes[index]
            for _ in range(blocks):
                self.harness.commit(node.executor)
            node.replica.step(Advanced(node.executor.context, False), node.clock())

    def build(self) -> None:
        self.restarts = [self._restart(index) for index in range(len(self.nodes))]

    def _restart(self, index: int) -> Restart:
        node = self.nodes[index]
        node.replica.step(Started(), node.clock())
        return Restart(
            key=node.key.public,
            validates=True,
            vote_log=self.promises[index],
            executor=node.executor,
            replica=node.replica,
            sender=Place(self, index),
            inbox=Place(self, index),  # type: ignore[arg-type]
            synchroniser=node.synchroniser,
            persister=Place(self, index),
            submitter=self.submitter,  # type: ignore[arg-type]
        )

    def hand_over(self, source: int, peer: bytes, kind: int, body: bytes) -> bool:
        assert len(body) <= LIMITS[kind]
        target = next(at for at, one in enumerate(self.nodes) if one.key.public == peer)
        if target in self.dead:
            return False
        work = self.restarts[target].handle(self.nodes[source].key.public, kind, body)
        self._answering.add(asyncio.get_running_loop().create_task(work))
        return True

    async def settle(self) -> None:
        """Let every answer that is under way arrive; a fault of a peer is raised here."""
        while self._answering:
            done, self._answering = self._answering, set()
            await asyncio.gather(*done)

    def hear(self, at: int, message: Signed) -> None:
        """A node hears a vote."""
        node = self.nodes[at]
        verified = verify_message(message, self.harness.chain_id, self.harness.validators)
        node.replica.step(MessageReceived(verified), node.clock())


class Place:
    """A node's place at the table: its mesh, its driver's inbox, and where it keeps its word."""

    def __init__(self, network: Network, index: int) -> None:
        self.network, self.index = network, index

    def send(self, peer_key: bytes, kind: int, body: bytes, lane: Lane) -> bool:
        assert lane is Lane.VOTES
        return self.network.hand_over(self.index, peer_key, kind, body)

    def broadcast(self, kind: int, body: bytes, lane: Lane) -> int:
        raise AssertionError("each is asked by itself")

    def connected(self) -> frozenset[bytes]:
        return self.network.nodes[self.index].outlet.peers

    def vote_from(self, floor: int) -> None:
        self.network.released[self.index] = floor

    def keep(self, promise: Promise, batches: object) -> None:
        self.network.remembered[self.index] = promise


@asynccontextmanager
async def asking(network: Network, *indexes: int) -> AsyncIterator[None]:
    """These nodes start; tasks end with the block."""
    if not network.restarts:
        network.build()
    tasks = [asyncio.create_task(network.restarts[index].run()) for index in indexes]
    try:
        yield
    finally:
        for task in tasks:
            task.cancel()
            with suppress(asyncio.CancelledError):
                await task
        await network.settle()


@pytest.fixture(autouse=True)
def patient(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(restarts, "GRACE_S", 30.0)


@pytest.fixture
def impatient(monkeypatch: pytest.MonkeyPatch) -> None:
    """For those who wait for somebody that never answers."""
    monkeypatch.setattr(restarts, "GRACE_S", 0.2)


async def test_all_validators_resume_voting_after_restarting_together() -> None:
    network = Network()
    async with asking(network, 0, 1, 2, 3):
        await until(lambda: all(floor is not None for floor in network.released))
    assert network.released == [6] * 4
    assert [one.silent for one in network.restarts] == [""] * 4


@pytest.mark.usefixtures("impatient")
async def test_a_restarted_validator_waits_for_a_quorum_of_answers() -> None:
    network = Network()
    network.dead = {2, 3}
    async with asking(network, 0):
        await until(lambda: len(network.restarts[0]._answers) == 2)
        assert network.released[0] is None
        assert "2 of 3 validators" in network.restarts[0].silent
        network.dead = {3}
        await until(lambda: network.released[0] == 6)


async def test_two_validators_that_lost_their_vote_logs_do_not_vouch_for_each_other() -> None:
    """2 lags, 3 is away and knows better: of what 0 and 1 said above the tip of 2, 3 alone can tell."""
    network = Network(height=2)
    network.grow(5, 3)
    network.promises = [None, None, no_promise(3), no_promise(8)]
    network.dead = {3}
    async with asking(network, 0, 1):
        for index in (0, 1):
            await until(lambda: len(network.restarts[index]._answers) == 3)  # noqa: B023
            assert "2 of 3 validators with an intact vote log" in network.restarts[index].silent
        await network.settle()
        assert network.released[:2] == [None, None]
        network.dead = set()
        network.grow(5, 0, 1)
        await until(lambda: network.released[:2] == [10, 10])


@pytest.mark.parametrize("vote_log", [None, no_promise(1)], ids=["lost", "stale"])
async def test_after_a_loss_a_validator_needs_the_reported_blocks_that_could_change_the_validators(vote_log):
    network = Network(height=2)
    network.grow(3, 1, 2, 3)
    network.promises = [vote_log, *[no_promise(6)] * 3]
    async with asking(network, 0):
        await asyncio.sleep(60)
        assert network.released[0] is None
        assert "must catch up" in network.restarts[0].silent
        assert not network.restarts[0].remembers
        network.grow(3, 0)
        await until(lambda: network.released[0] == 8)


class KeyChangeNetwork(Network):
    """Four validators and node 4. Block 1 replaces the key of validator 3 with that of node 4, from height 3."""

    def __init__(self) -> None:
        super().__init__(height=0)
        harness, old_key, new_key = self.harness, self.nodes[3].key, SigningKey(bytes([7]) * 32)
        harness.keys.append(new_key)
        self.nodes.append(HostedNode(harness, 4))
        self.released.append(None)
        for node in self.nodes:
            node.outlet.peers = frozenset(key.public for key in harness.keys) - {node.key.public}
        institution = harness.validators.validators[3].institution
        wallet = next(wallet for wallet in harness.wallets if wallet.identity == institution)
        digest = replacement_digest(
            chain_id=harness.chain_id, institution=institution, old=old_key.public, new=new_key.public
        )
        body = ReplaceKey(old_key.public, new_key.public, old_key.sign(digest), new_key.sign(digest))
        self.batch = harness.batch([harness.transaction(wallet, operation("governance.replace_key", body))])

    def extend(self, index: int, height: int) -> None:
        """Commit blocks at one node up to this height. Nodes 0 and 1 sign each, with node 2 and later node 4."""
        executor, chain_id = self.nodes[index].executor, self.harness.chain_id
        while (context := executor.context).height <= height:
            batches = [self.batch] if context.height == 1 else []
            block = self.harness.decide(context, batches).block
            signers = [self.nodes[signer].key for signer in (0, 1, 2 if context.height < 3 else 4)]
            seals = [
                Seal(
                    context.validators.index(key.public),
                    sign_seal(key, chain_id, block.height, 0, block.hash),
                )
                for key in sorted(signers, key=lambda key: key.public)
            ]
            executor.commit(block, CommitCertificate(block.height, 0, block.hash, seals), batches)


@pytest.mark.usefixtures("impatient")
async def test_lagging_former_validators_cannot_make_a_wiped_validator_vote_twice_at_a_height() -> None:
    """Node 0 may have voted at height 4. If it and then node 1 resumed there, node 2 could complete a rival quorum."""
    network = KeyChangeNetwork()
    for index, height in {1: 3, 2: 1, 3: 1, 4: 3}.items():
        network.extend(index, height)
    network.promises = [None, no_promise(4), no_promise(2), no_promise(2), no_promise(4)]
    network.dead = {1, 4}
    async with asking(network, 0):
        await asyncio.sleep(60)
        assert network.released[0] is None
        network.extend(0, 1)
        await asyncio.sleep(60)
        assert network.released[0] is None
        network.dead = {1}
        network.extend(0, 3)
        await until(lambda: network.released[0] is not None)
    assert network.released[0] == 6


async def test_a_stale_vote_log_stays_stale_when_catching_up_hides_the_vote_that_proved_it() -> None:
    """Only node 3's own chain shows its forgotten vote, and only while block 1 is among the searched certificates."""
    network = Network(height=0)
    harness, top = network.harness, SEARCHED_HEIGHTS + 2
    for node in network.nodes:
        block = harness.decide(node.executor.context).block
        seals = [
            Seal(index, sign_seal(harness.keys[index], harness.chain_id, 1, 0, block.hash))
            for index in (0, 1, 3)
        ]
        node.executor.commit(block, CommitCertificate(1, 0, block.hash, seals), [])
    network.grow(top - 1, 0, 1, 2)
    network.promises = [*[no_promise(top + 1)] * 3, no_promise(1)]
    async with asking(network, 3):
        await until(lambda: "must catch up" in network.restarts[3].silent)
        network.grow(top - 1, 3)
        await until(lambda: network.released[3] is not None)
    assert network.restarts[3].verdict == Verdict(VoteLogState.STALE, top + 3, top)
    network.grow(2, 3)
    assert network.restarts[3].remembers


@pytest.mark.usefixtures("impatient")
async def test_a_peer_that_is_always_one_block_ahead_cannot_keep_a_wiped_validator_waiting() -> None:
    """Node 6 has no vote log, so node 0 keeps asking it. The others form a quorum with node 0."""
    network = Network(7, height=2)
    network.promises[0] = network.promises[6] = None
    network.grow(1, 6)
    async with asking(network, 0):
        for _ in range(5):
            await asyncio.sleep(1)
            network.grow(1, 6)
            await asyncio.sleep(1)
            network.grow(1, *range(6))
    assert network.released[0] == 6


@pytest.mark.usefixtures("impatient")
async def test_a_block_that_is_stored_but_whose_validators_are_not_loaded_yet_does_not_end_the_check() -> (
    None
):
    """The thread that commits a block stores the tip before it updates the executor's validator sets."""
    network = KeyChangeNetwork()
    executor = network.nodes[0].executor
    genesis_sets = executor._heights
    for index in (0, 2, 3):
        network.extend(index, 1)
    executor._heights = genesis_sets
    network.promises = [None, *[no_promise(2)] * 4]
    network.dead = {1, 4}
    async with asking(network, 0):
        await asyncio.sleep(60)
    assert network.released[0] is None


@pytest.mark.usefixtures("impatient")
async def test_a_restart_quorum_excludes_a_peer_until_its_chain_catches_up_with_its_vote_log() -> None:
    network = Network(height=2)
    network.grow(4, 0, 2, 3)
    network.promises = [no_promise(7), no_promise(7), no_promise(7), None]
    network.dead = {2}
    async with asking(network, 3):
        await until(lambda: len(network.restarts[3]._answers) == 3)
        await network.settle()
        assert network.released[3] is None
        network.grow(4, 1)
        await until(lambda: network.released[3] == 9)


@pytest.mark.parametrize("memory", [VoteLogState.LOST, VoteLogState.STALE, VoteLogState.FOUNDING])
async def test_a_validator_that_may_not_vote_yet_does_not_count_towards_the_quorum(
    memory: VoteLogState,
) -> None:
    network = Network()
    network.build()
    restart = network.restarts[1]
    assert restart._has_reliable_log(5)
    restart.verdict = Verdict(memory, 9, 6)
    assert [restart._has_reliable_log(tip) for tip in (5, 7, 8)] == [False, False, True]
    restart.verdict = Verdict(VoteLogState.INTACT, 9, 6)
    assert [restart._has_reliable_log(tip) for tip in (4, 5)] == [False, True]


@pytest.mark.usefixtures("impatient")
async def test_a_connected_but_unresponsive_peer_delays_a_restart_only_briefly() -> None:
    network = Network()
    network.dead = {2}
    async with asking(network, 0):
        await until(lambda: network.released[0] == 6)
    assert network.nodes[2].key.public not in network.restarts[0]._answers
    assert network.nodes[1].key.public in network.restarts[0]._answers
    assert network.nodes[3].key.public in network.restarts[0]._answers


async def test_tips_signed_before_a_validator_set_change_are_accepted(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    """The next height belongs to another set, and without those who start there may be no block of it."""
    network = Network(5)
    network.build()
    smaller = ValidatorSet(network.harness.validators.validators[:4])
    monkeypatch.setattr(Executor, "coming_validators", lambda _: (smaller, smaller))
    async with asking(network, 0, 1, 2, 3):
        await until(lambda: None not in network.released[:4])
    assert [one.verdict.memory for one in network.restarts[:4] if one.verdict] == [VoteLogState.INTACT] * 4


async def test_a_single_validator_restarts_without_peers() -> None:
    network = Network(1)
    async with asking(network, 0):
        await until(lambda: network.released[0] == 6)


async def test_a_validator_with_an_empty_disk_abstains_and_reports_it() -> None:
    network = Network()
    network.promises[3] = None
    network.submitter = submitter = FakeSubmitter(network)
    async with asking(network, 3):
        await until(lambda: network.released[3] is not None)
        assert network.released[3] == 8
        await until(lambda: network.nodes[3].height >= 7)
    verdict = network.restarts[3].verdict
    assert verdict is not None
    assert verdict.memory is VoteLogState.LOST
    assert network.restarts[3].silent == ""
    (submitted,) = submitter.submitted
    assert submitted.name == "governance.returned"
    assert codec.decode(submitted.body, ballot.Returned, 64).key == network.nodes[3].key.public


@pytest.mark.usefixtures("impatient")
async def test_a_validator_that_never_voted_is_not_treated_as_having_lost_its_disk() -> None:
    """It ran from the beginning and never voted: the others were faster. One of them is dead when it starts again."""
    network = Network(height=0)
    network.promises[3] = NEW_LOG
    async with asking(network, 3):
        await until(lambda: network.released[3] is not None)
    verdict = network.restarts[3].verdict
    assert verdict is not None
    assert verdict.memory is VoteLogState.FOUNDING
    again = Network(height=2)
    again.promises[3] = network.remembered[3]
    again.dead.add(0)
    async with asking(again, 3):
        await until(lambda: again.released[3] is not None)
    verdict = again.restarts[3].verdict
    assert verdict is not None
    assert (verdict.memory, verdict.floor) == (VoteLogState.INTACT, 3)
    assert again.remembered == {}


async def test_blocks_committed_while_a_genesis_validator_starts_do_not_imply_a_lost_vote_log() -> None:
    network = Network(height=0)
    network.promises = [NEW_LOG] * 4
    network.dead = {0}  # the others seal
    async with asking(network, 3):
        restart = network.restarts[3]
        await until(lambda: restart._grace_deadline_s is not None)
        await network.settle()
        network.grow(1, 1, 2, 3)
        network.dead = set()
        await until(lambda: network.released[3] is not None)
        assert restart.verdict is not None
        assert (restart.verdict.memory, network.released[3]) == (VoteLogState.FOUNDING, 1)


async def test_a_genesis_validator_detects_a_lost_vote_log_if_a_peer_reports_its_earlier_vote() -> None:
    network = Network(height=0)
    network.promises = [NEW_LOG, no_promise(1), no_promise(1), no_promise(1)]
    network.dead = {3}
    key, chain_id = network.nodes[0].key, network.harness.chain_id
    async with asking(network, 0):
        restart = network.restarts[0]
        await until(lambda: restart._grace_deadline_s is not None)
        network.dead = set()
        network.hear(3, sign_prepare(key, chain_id, 1, 0, bytes(32)))
        await until(lambda: network.released[0] is not None)
        assert restart.verdict is not None
        assert restart.verdict.memory is VoteLogState.LOST


async def test_a_validator_with_an_intact_vote_log_submits_no_transaction() -> None:
    network = Network()
    network.submitter = submitter = FakeSubmitter(network)
    async with asking(network, 3):
        await until(lambda: network.released[3] is not None)
    assert submitter.submitted == []


async def test_a_lagging_validator_uses_the_highest_tip_and_catches_up() -> None:
    network = Network(height=2)
    network.grow(4, 0, 1, 2)
    network.promises[3] = no_promise(3)
    async with asking(network, 3):
        await until(lambda: network.released[3] == 7)
    assert 6 in [height for _, height in network.nodes[3].synchroniser.hints]


async def test_a_vote_that_peers_received_proves_a_restored_vote_log_stale() -> None:
    network = Network()
    decided = network.harness.decide(network.nodes[0].executor.context)
    vote = sign_prepare(network.nodes[3].key, network.harness.chain_id, 6, 0, decided.block.hash)
    network.hear(1, vote)
    network.build()
    async with asking(network, 3):
        await until(lambda: network.released[3] is not None)
    verdict = network.restarts[3].verdict
    assert verdict is not None
    assert (verdict.memory, verdict.floor) == (VoteLogState.STALE, 8)


async def test_peers_also_report_a_vote_for_the_next_height() -> None:
    network = Network()
    vote = sign_commit(network.nodes[3].key, network.harness.chain_id, 7, 0, bytes(32))
    network.hear(1, vote)
    assert network.nodes[1].replica.votes_from(vote.sender) == [vote]
    network.promises[3] = no_promise(6)
    network.build()
    async with asking(network, 3):
        await until(lambda: network.released[3] is not None)
    assert network.restarts[3].verdict is not None
    assert network.restarts[3].verdict.memory is VoteLogState.STALE


async def test_a_signature_in_a_certificate_proves_an_older_vote_log_stale() -> None:
    network = Network()
    # The harness' certificates are of the first quorum: validator 0 sealed height 5.
    network.promises[0] = no_promise(3)
    async with asking(network, 0):
        await until(lambda: network.released[0] is not None)
    assert network.restarts[0].verdict is not None
    assert network.restarts[0].verdict.memory is VoteLogState.STALE


async def test_a_restarted_peer_reports_the_votes_stored_in_its_vote_log() -> None:
    """Node 1 restarted: it heard nothing, but its promise holds a certificate with the asker's prepare."""
    network = Network()
    block = network.harness.decide(network.nodes[0].executor.context).block
    chain_id, keys = network.harness.chain_id, network.harness.keys
    seals = [
        Seal(place, sign_prepare(keys[place], chain_id, 6, 0, block.hash).signature) for place in (0, 1, 3)
    ]
    certificate = PreparedCertificate(0, block.hash, seals)
    network.promises[1] = promise_commit(promise_prepare(no_promise(6), 0, block), certificate)
    network.build()
    status = network.restarts[1]._build_status(bytes(16), network.nodes[3].key.public, [])
    assert CompactVote(0, 6, 0, block.hash, certificate.signatures[2].signature) in status.said
    async with asking(network, 3):
        await until(lambda: network.released[3] is not None)
    assert network.restarts[3].verdict is not None
    assert network.restarts[3].verdict.memory is VoteLogState.STALE


async def start_again(network: Network, index: int) -> Verdict | None:
    """Start one node with the vote log that it stored last, and return its verdict after a minute."""
    network.promises[index] = network.remembered.get(index, network.promises[index])
    if network.restarts:
        network.restarts[index] = network._restart(index)
    async with asking(network, index):
        await asyncio.sleep(60)
    return network.restarts[index].verdict


@pytest.mark.parametrize("height", [0, 5], ids=["lost disk", "backup"])
async def test_a_sole_validator_without_its_vote_log_waits_at_every_start(height) -> None:
    network = Network(1, height)
    network.promises = [None]
    assert [await start_again(network, 0) for _ in range(3)] == [None] * 3
    assert not network.restarts[0].remembers


async def test_a_sole_founder_founds_once() -> None:
    network = Network(1, height=0)
    network.promises = [NEW_LOG]
    states = [(await start_again(network, 0)).memory for _ in range(2)]
    assert states == [VoteLogState.FOUNDING, VoteLogState.INTACT]


async def test_two_lost_disks_and_a_late_founder_do_not_found_the_network_again() -> None:
    network = Network(height=0)
    network.grow(5, 2)
    network.promises, network.dead = [None, None, no_promise(6), NEW_LOG], {2}
    assert [await start_again(network, index) for index in (3, 0, 1)] == [None] * 3


@pytest.mark.parametrize("vote_log", [NEW_LOG, no_promise(1)], ids=["joined again", "disk image"])
async def test_own_votes_count_even_if_an_unknown_set_signed_the_peers_tip(vote_log) -> None:
    network = KeyChangeNetwork()
    network.extend(1, 5)
    network.promises = [vote_log, no_promise(6), no_promise(1), no_promise(1), None]
    verdict = await start_again(network, 0)
    assert verdict.memory in (VoteLogState.LOST, VoteLogState.STALE)
    assert verdict.floor > 5


@pytest.mark.parametrize(
    "absent_peers", [set(), {0, 2}], ids=["after the verdict", "before a quorum answers"]
)
async def test_a_noticed_loss_survives_restarts_without_the_peer_that_proved_it(absent_peers) -> None:
    network = Network()
    network.build()
    network.hear(1, sign_prepare(network.harness.keys[3], network.harness.chain_id, 6, 0, bytes(32)))
    network.dead = absent_peers
    await start_again(network, 3)
    assert network.remembered[3] == (STALE_LOG if absent_peers else no_promise(8))
    network.dead = {1}
    for _ in range(2):
        assert (await start_again(network, 3)).floor == 8
        assert not network.restarts[3].remembers


@pytest.mark.parametrize(
    ("vote_log", "absent_peers", "floor"),
    [(no_promise(6), {0, 1}, 7), (no_promise(9), set(), 9), (None, set(), 8), (None, {0, 1}, None)],
)
async def test_a_replacement_key_inherits_the_loss_of_the_old_keys_log(vote_log, absent_peers, floor) -> None:
    network = Network()
    network.promises[3], network.dead = vote_log, absent_peers
    await start_again(network, 3)
    assert network.restarts[3].floor_for_next_key(7) == floor


async def test_a_false_answer_to_a_restart_query_is_a_peer_fault() -> None:
    network = Network()
    network.build()
    asker = network.restarts[0]
    true = network.restarts[1]._build_status(asker._nonce, network.nodes[0].key.public, [])
    forged = compact_vote(sign_prepare(network.nodes[1].key, network.harness.chain_id, 9, 0, bytes(32)))
    lie = Status(true.nonce, true.header, true.certificate, True, [forged])
    with pytest.raises(PeerFault):
        await asker.handle(network.nodes[1].key.public, Kind.STATUS, codec.encode(lie))
    assert asker._answers == {}


async def test_restart_answers_meant_for_an_earlier_start_are_ignored() -> None:
    network = Network()
    network.build()
    old = network.restarts[1]._build_status(b"o" * 16, network.nodes[0].key.public, [])
    await network.restarts[0].handle(network.nodes[1].key.public, Kind.STATUS, codec.encode(old))
    assert network.restarts[0]._answers == {}


async def test_restart_answers_to_a_peer_are_rate_limited(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(restarts, "RESPONSE_INTERVAL_S", 60.0)
    network = Network()
    network.build()
    request = codec.encode(StatusRequest(bytes(16)))
    for _ in range(3):
        await network.restarts[1].handle(network.nodes[0].key.public, Kind.STATUS_REQUEST, request)
    assert len(network._answering) == 1
    await network.settle()


@pytest.mark.integration
@settings(max_examples=60, deadline=None)
@given(st.binary(max_size=60), st.integers(0, 2_000), st.booleans())
@pytest.mark.extended
def test_arbitrary_bytes_never_crash_the_restart_protocol(noise: bytes, at: int, request: bool) -> None:
    async def scenario() -> None:
        network = Network(height=1)
        network.build()
        asker = network.restarts[0]
        peer = network.nodes[1].key.public
        good = codec.encode(
            StatusRequest(asker._nonce)
            if request
            else network.restarts[1]._build_status(asker._nonce, network.nodes[0].key.public, [])
        )
        place = at % (len(good) + 1)
        body = good[:place] + noise + good[place + len(noise) :]
        with suppress(PeerFault, Refused):
            await asker.handle(peer, Kind.STATUS_REQUEST if request else Kind.STATUS, body)
        await network.settle()

    asyncio.run(scenario())


def test_a_non_validator_reports_no_reason_for_abstaining() -> None:
    """A node that runs as an observer on a validator's key asks nobody, and owes nobody a vote."""
    network = Network()
    network.build()
    restart = network.restarts[0]
    assert "0 of 3 validators" in restart.status()["silent"]
    restart._validates = False
    assert restart.status() == {"memory": None, "from_height": None, "silent": ""}


@early_and_late
async def test_governance_returned_takes_effect_once_despite_a_timeout(is_late):
    harness = ChainHarness(4)
    executor = harness.executor()
    submitter = LostResult(lambda report: harness.act(executor, harness.wallets[0], report).code, is_late)
    keys = {validator.institution: validator.key for validator in executor.context.validators.validators}
    restart = SimpleNamespace(_key=keys[harness.wallets[0].identity], _executor=executor)
    verdict = SimpleNamespace(top=0, floor=executor.context.height + 3)
    await Restart._report_lost_vote_log(restart, verdict, submitter)
    assert submitter.codes == ["ok", "governance.returned_already"]
