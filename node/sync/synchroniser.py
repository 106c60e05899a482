"""Block synchronisation: fetch decided blocks from peers, verify them, and pass them to the driver.

Peers are untrusted and asked in turn (`node.consensus.decided_blocks`, `node.sync.peer_tips`). Invalid data is
penalised, and a slow request is hedged with another peer. Unsolicited blocks are rejected before decoding.

Fetching, verification in threads, and execution are pipelined. Blocks that arrive together share one sync.
"""

from __future__ import annotations

import asyncio
from collections.abc import Awaitable, Callable, Sequence
from dataclasses import dataclass
from typing import Final

from consilium.consensus.context import HeightContext
from consilium.ledger import codec
from consilium.ledger.batch import VerifiedBatch
from consilium.ledger.errors import PeerFault, Refused
from consilium.node.consensus.decided_blocks import (
    FAULT_WEIGHT,
    VerifiedDecision,
    check_run,
    open_until_fault,
    sealed_by,
)
from consilium.node.peers.messages import (
    BLOCKS_BYTES_MAX,
    BLOCKS_PER_RESPONSE_MAX,
    Blocks,
    BlocksRequest,
    DecidedBlock,
    Kind,
)
from consilium.node.peers.port import Peers
from consilium.node.sync.peer_tips import PeerTips
from consilium.runtime.threads import in_verification_thread

RESPONSE_TIMEOUT_S: Final = 4.0
HEDGE_S: Final = 1.0
"""The delay before a request is also sent to another peer."""
UNCORROBORATED_HEDGE_S: Final = 0.25
"""The hedging delay for an uncorroborated height, so that a false claim cannot stall the node."""
WAIT_S_MIN: Final = 0.001
"""The minimum wait, because the clock may read slightly before a deadline."""
REQUESTS_MAX: Final = 3
"""The number of peers that may be asked for the same blocks at the same time."""
OWED_MAX: Final = 512
ECHOES_MAX: Final = 3
"""The number of duplicate responses that are dropped without penalty, because the network may duplicate messages."""
UNASKED_WEIGHT: Final = 20
GRACE_S: Final = 0.3
"""How long a replica that is one block behind waits for that block's votes before it requests the block.

The votes are usually already in transit.
"""
RELAYS: Final = 2
RELAY_GRACE_S: Final = 0.02
AHEAD_MAX: Final = 1
"""The number of responses queued between fetching and committing. Each can be over a megabyte."""
CHECK_BYTES: Final = 64 * 1024
"""The bytes of blocks verified per thread hop, which itself costs about three signature checks."""
TOGETHER_TRANSACTIONS_MAX: Final = 4_096
"""The limit of transactions committed together, which bounds the delay for votes."""
NO_BLOCKS: Final = codec.encode(Blocks([]))
"""The response of a peer that has pruned the requested height."""
STARVED_AFTER_S: Final = 10.0
"""How long the next block must be unavailable, because peers have pruned it, before `Synchroniser.starved` becomes
true.
"""


@dataclass(frozen=True, slots=True)
class _Run:
    """A peer's response to a request for blocks from `first`. `checking` yields the blocks that verify."""

    peer: bytes
    first: int
    checking: asyncio.Task[list[VerifiedDecision]] | None


class Synchroniser:
    """The background task that fetches missing blocks. Use it from one event loop."""

    def __init__(
        self,
        *,
        peers: Peers,
        context: Callable[[], HeightContext],
        deliver: Callable[[Sequence[VerifiedDecision]], Awaitable[None]],
        find_batch: Callable[[bytes], VerifiedBatch | None] = lambda _: None,
        observer: bytes | None = None,
    ) -> None:
        self._peers = peers
        self._context = context
        self._deliver = deliver
        self._find_batch = find_batch
        self._observer = observer
        self._peer_tips = PeerTips(peers.connected, context, observer)
        self._wake = asyncio.Event()
        self._pending_by_peer: dict[bytes, asyncio.Future[bytes]] = {}
        """The future for each outstanding request, by peer."""
        self._late_counts: dict[bytes, int] = {}
        """The number of responses that may still arrive from each peer for abandoned requests."""
        self._duplicates_allowed: dict[bytes, int] = {}
        """The number of duplicate responses still tolerated from each peer."""
        self._late_response: tuple[bytes, bytes] | None = None
        """One buffered late response and its sender."""
        self._is_fetching = False
        self._fetch_task: asyncio.Task[None] | None = None
        self._paused = False
        self._pruned: tuple[int, float] | None = None
        """The height that a peer reported as pruned, and when. It is cleared on progress."""

    def hint(self, peer: bytes, height: int, *, is_guess: bool = False) -> None:
        """Record a peer's unverified claim to have decided `height`, or this node's guess that it has."""
        self._peer_tips.record_claim(peer, height, is_guess=is_guess)
        if height >= self._context().height:
            self._wake.set()

    def pause(self, paused: bool) -> None:
        """Pause block sync during a snapshot fetch, or resume it at the next hint."""
        self._paused = paused

    def offer(self, peer: bytes, body: bytes) -> None:
        """Accept a peer's response with blocks. Raises PeerFault if it is unsolicited."""
        response_future = self._pending_by_peer.pop(peer, None)
        if response_future is not None and not response_future.done():
            response_future.set_result(body)
        elif response_future is not None or peer in self._late_counts:
            if (late_count := self._late_counts.pop(peer, 1) - 1) > 0:
                self._late_counts[peer] = late_count
            if self._late_response is None and not self._pending_by_peer:
                self._late_response = (peer, body)
                self._wake.set()
        elif (duplicates_allowed := self._duplicates_allowed.get(peer, 0)) > 0:
            self._duplicates_allowed[peer] = duplicates_allowed - 1
        else:
            raise PeerFault("the peer sent unsolicited blocks", UNASKED_WEIGHT)

    @property
    def best_known(self) -> int:
        """The highest tip that f+1 validators claim, so that at least one is honest."""
        return self._peer_tips.corroborated

    def tip_of(self, peer: bytes) -> int:
        """Return a peer's claimed height, or 0 if it has made no claim. This node's guesses do not count."""
        peer_tip = self._peer_tips.peers.get(peer)
        return 0 if peer_tip is None else min(peer_tip.tip, peer_tip.stated_tip)

    @property
    def catching_up(self) -> bool:
        """Whether this node is fetching or paused, and the network is beyond the height that the node is deciding."""
        return (self._is_fetching or self._paused) and self.best_known > self._context().height

    @property
    def starved(self) -> bool:
        """Whether the next block is decided but has been pruned by the peers.

        One faulty peer cannot fake a higher height, or keep this true while the chain grows.
        """
        next_height = self._context().height
        if self._pruned is None or self._pruned[0] != next_height or self.best_known < next_height:
            return False
        return asyncio.get_running_loop().time() - self._pruned[1] > STARVED_AFTER_S

    async def run(self) -> None:
        """Follow peers that are ahead until cancelled. Only a local fault ends the task."""
        while True:
            await self._wake.wait()
            self._wake.clear()
            if self._late_response is not None:
                (peer, body), self._late_response = self._late_response, None
                await self._verify_and_deliver(
                    peer, await self._verify_blocks(peer, await self._decode(peer, body))
                )
            if self._peer_tips.best >= self._context().height and not self._paused:
                await self._catch_up()

    # ---- following

    async def _catch_up(self) -> None:
        start_height = self._context().height
        await asyncio.sleep(self._grace_s())
        if self._context().height > start_height and self._peer_tips.best <= self._context().height:
            return
        self._is_fetching = True
        try:
            while not self._paused and await self._follow():
                pass
        finally:
            # Do not await here, because a simulated kill closes coroutines where they are.
            self._is_fetching = False
            if self._fetch_task is not None:
                self._fetch_task.cancel()

    def _grace_s(self) -> float:
        """Return the delay before fetching.

        A validator waits for its votes. The first few observers in key order fetch immediately, and the rest wait
        and fetch from them.
        """
        if self._observer is None or self._peer_tips.observers_before() >= RELAYS:
            return GRACE_S
        return RELAY_GRACE_S

    async def _follow(self) -> bool:
        """Commit blocks from peers until a response makes no progress or there are no more.

        Return whether to continue.
        """
        runs: asyncio.Queue[_Run] = asyncio.Queue(maxsize=AHEAD_MAX)
        first_height = self._context().height
        fetch_task = self._fetch_task = asyncio.create_task(self._fetch(first_height, runs))
        while (run := await _next_run(runs, fetch_task)) is not None and not self._paused:
            if not await self._commit(run):
                self._peer_tips.failed(run.peer, run.first)
                fetch_task.cancel()
                await asyncio.gather(fetch_task, return_exceptions=True)
                return True
        return self._context().height > first_height

    async def _fetch(self, first_height: int, runs: asyncio.Queue[_Run]) -> None:
        """Request successive runs of blocks from `first_height`, and start verifying each."""
        check_tasks: list[asyncio.Task[list[VerifiedDecision]]] = []
        try:
            while (response := await self._ask(first_height)) is not None:
                peer, body = response
                blocks = await self._decode(peer, body)
                if body == NO_BLOCKS and (self._pruned is None or self._pruned[0] != first_height):
                    self._pruned = (first_height, asyncio.get_running_loop().time())
                last_height = _last_of(blocks, first_height)
                if last_height < first_height:
                    await runs.put(_Run(peer, first_height, None))
                    return
                check_tasks = [task for task in check_tasks if not task.done()]
                check_tasks.append(asyncio.create_task(self._verify_blocks(peer, blocks)))
                await runs.put(_Run(peer, first_height, check_tasks[-1]))
                first_height = last_height + 1
        except asyncio.CancelledError:
            for task in check_tasks:
                task.cancel()
            raise

    async def _commit(self, run: _Run) -> bool:
        """Commit the blocks of one peer's response, and return whether the local chain now includes the first requested
        height, from this response or another source.
        """
        if run.checking is not None:
            await self._verify_and_deliver(run.peer, await run.checking)
        if self._context().height <= run.first:
            return False
        self._peer_tips.succeeded(run.peer)
        self._pruned = None
        return True

    # ---- asking

    async def _ask(self, first_height: int) -> tuple[bytes, bytes] | None:
        """Return the first peer to respond with blocks from `first_height` and its response, or None if no peer has
        them.
        """
        request = codec.encode(BlocksRequest(first_height, BLOCKS_PER_RESPONSE_MAX))
        loop = asyncio.get_running_loop()
        requests_by_peer: dict[bytes, tuple[asyncio.Future[bytes], float]] = {}
        try:
            while True:
                peer = (
                    self._peer_tips.next_peer(first_height, requests_by_peer)
                    if len(requests_by_peer) < REQUESTS_MAX
                    else None
                )
                if peer is not None:
                    new_future: asyncio.Future[bytes] = loop.create_future()
                    requests_by_peer[peer] = (new_future, loop.time() + RESPONSE_TIMEOUT_S)
                    self._pending_by_peer[peer] = new_future
                    self._duplicates_allowed[peer] = ECHOES_MAX
                    if not self._peers.send(peer, Kind.BLOCKS_REQUEST, request):
                        del self._pending_by_peer[peer]  # No response is expected.
                        new_future.cancel()
                        self._peer_tips.failed(peer, first_height)
                        del requests_by_peer[peer]
                        continue
                if not requests_by_peer:
                    return None
                hedge_s = HEDGE_S if first_height <= self.best_known else UNCORROBORATED_HEDGE_S
                until_s = min(loop.time() + hedge_s, *(until_s for _, until_s in requests_by_peer.values()))
                await asyncio.wait(
                    {response_future for response_future, _ in requests_by_peer.values()},
                    timeout=max(WAIT_S_MIN, until_s - loop.time()),
                    return_when=asyncio.FIRST_COMPLETED,
                )
                responder = next(
                    (
                        peer
                        for peer, (response_future, _) in requests_by_peer.items()
                        if response_future.done()
                    ),
                    None,
                )
                for peer, (response_future, deadline_s) in list(requests_by_peer.items()):
                    if peer == responder:
                        return peer, response_future.result()
                    # If another peer responded first, treat this one as slow.
                    if responder is not None or loop.time() >= deadline_s:
                        self._peer_tips.failed(peer, first_height)
                        self._give_up(peer)
                        del requests_by_peer[peer]
        finally:
            for peer in requests_by_peer:
                self._give_up(peer)

    def _give_up(self, peer: bytes) -> None:
        """Stop waiting for a peer's response. A late one is not a fault."""
        if self._pending_by_peer.pop(peer, None) is not None:
            late_count = self._late_counts.pop(peer, 0) + 1
            if len(self._late_counts) >= OWED_MAX:
                del self._late_counts[next(iter(self._late_counts))]
            self._late_counts[peer] = late_count

    # ---- checking

    async def _decode(self, peer: bytes, body: bytes) -> list[DecidedBlock]:
        try:
            return list((await in_verification_thread(codec.decode, body, Blocks, BLOCKS_BYTES_MAX)).blocks)
        except Refused as refusal:
            self._peers.fault(peer, PeerFault(str(refusal), FAULT_WEIGHT))
            return []

    async def _verify_blocks(self, peer: bytes, blocks: list[DecidedBlock]) -> list[VerifiedDecision]:
        """Run the stateless checks on blocks in threads, up to the first fault."""
        context = self._context()
        new_blocks = [
            decided_block for decided_block in blocks if decided_block.block.height >= context.height
        ]
        group_results = await asyncio.gather(
            *(
                in_verification_thread(
                    open_until_fault, group, context.chain_id, self._find_batch, context.validators
                )
                for group in _split_blocks(new_blocks)
            )
        )
        decisions: list[VerifiedDecision] = []
        for group_decisions, fault in group_results:
            decisions += group_decisions
            if fault is not None:
                self._peers.fault(peer, fault)
                break
        return decisions

    async def _verify_and_deliver(self, peer: bytes, decisions: Sequence[VerifiedDecision]) -> None:
        """Verify certificates and commit the blocks that extend the local chain. Others are ignored."""
        while consecutive_decisions := _consecutive(decisions, (context := self._context()).height):
            try:
                if all(sealed_by(decision, context.validators) for decision in consecutive_decisions):
                    consecutive_decisions = check_run(consecutive_decisions, context)
                else:
                    consecutive_decisions = await in_verification_thread(
                        check_run, consecutive_decisions, context
                    )
            except PeerFault as fault:
                self._peers.fault(peer, fault)
                return
            await self._deliver(consecutive_decisions)
            if self._context().height <= context.height:
                return


async def _next_run(runs: asyncio.Queue[_Run], fetch_task: asyncio.Task[None]) -> _Run | None:
    """Return the next run, or None if there are no more. Raises any error from the fetch task."""
    if runs.empty():
        get_task = asyncio.create_task(runs.get())
        try:
            await asyncio.wait({get_task, fetch_task}, return_when=asyncio.FIRST_COMPLETED)
            if get_task.done():
                return get_task.result()
        finally:
            get_task.cancel()
        if runs.empty():
            fetch_task.result()
            return None
    return runs.get_nowait()


def _last_of(blocks: Sequence[DecidedBlock], next_height: int) -> int:
    """Return the highest height reached from `next_height` without a gap, or `next_height` - 1 if that block is
    absent.
    """
    for decided_block in blocks:
        if decided_block.block.height > next_height:
            break
        next_height += decided_block.block.height == next_height
    return next_height - 1


def _split_blocks(blocks: Sequence[DecidedBlock]) -> list[list[DecidedBlock]]:
    """Split blocks into ordered groups that are large enough to justify a thread."""
    groups: list[list[DecidedBlock]] = []
    size = CHECK_BYTES
    for decided_block in blocks:
        if size >= CHECK_BYTES:
            groups.append([])
            size = 0
        groups[-1].append(decided_block)
        size += sum(map(len, decided_block.batches))
    return groups


def _consecutive(decisions: Sequence[VerifiedDecision], height: int) -> list[VerifiedDecision]:
    """Return the consecutive decisions from `height` on, up to the limit of transactions committed together."""
    consecutive_decisions: list[VerifiedDecision] = []
    transaction_count = 0
    for decision in decisions:
        if decision.block.height != height + len(consecutive_decisions):
            if decision.block.height > height + len(consecutive_decisions):
                break
            continue
        transaction_count += sum(len(batch.transactions) for batch in decision.batches)
        if consecutive_decisions and transaction_count > TOGETHER_TRANSACTIONS_MAX:
            break
        consecutive_decisions.append(decision)
    return consecutive_decisions
