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
    open_some,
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
PATIENCE_S_MIN: Final = 0.001
"""The minimum wait, because the clock may read slightly before a deadline."""
REQUESTS_MAX: Final = 3
"""Peers that are asked for the same blocks at a time."""
OWED_MAX: Final = 512
ECHOES_MAX: Final = 3
"""The number of duplicate responses that are dropped without penalty, because the network may duplicate messages."""
UNASKED_WEIGHT: Final = 20
GRACE_S: Final = 0.3
"""How long a replica that is one block behind waits for its votes before it asks: usually they are on their way."""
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
"""How long the next block must be unavailable because of pruning before the node counts as starved."""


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
        held: Callable[[bytes], VerifiedBatch | None] = lambda _: None,
        observer: bytes | None = None,
    ) -> None:
        self._peers = peers
        self._context = context
        self._deliver = deliver
        self._held = held
        self._observer = observer
        self._peer_tips = PeerTips(peers.connected, context, observer)
        self._wake = asyncio.Event()
        self._asked: dict[bytes, asyncio.Future[bytes]] = {}
        """The future for each outstanding request, by peer."""
        self._owed: dict[bytes, int] = {}
        """The number of responses that may still arrive from each peer for abandoned requests."""
        self._echoes: dict[bytes, int] = {}
        """The number of duplicate responses still tolerated from each peer."""
        self._late: tuple[bytes, bytes] | None = None
        """One buffered late response and its sender."""
        self._chasing = False
        self._fetching: asyncio.Task[None] | None = None
        self._paused = False
        self._pruned: tuple[int, float] | None = None
        """The height that a peer reported as pruned, and when. It is cleared on progress."""

    def hint(self, peer: bytes, height: int) -> None:
        """Record a peer's unverified claim to have decided `height`."""
        self._peer_tips.hear(peer, height)
        if height >= self._context().height:
            self._wake.set()

    def pause(self, paused: bool) -> None:
        """Pause block sync during a snapshot fetch, or resume it at the next hint."""
        self._paused = paused

    def offer(self, peer: bytes, body: bytes) -> None:
        """Accept a peer's response with blocks. Raises PeerFault if it is unsolicited."""
        asked = self._asked.pop(peer, None)
        if asked is not None and not asked.done():
            asked.set_result(body)
        elif asked is not None or peer in self._owed:
            if (owed := self._owed.pop(peer, 1) - 1) > 0:
                self._owed[peer] = owed
            if self._late is None and not self._asked:
                self._late = (peer, body)
                self._wake.set()
        elif (echoes := self._echoes.get(peer, 0)) > 0:
            self._echoes[peer] = echoes - 1
        else:
            raise PeerFault("the peer sent unsolicited blocks", UNASKED_WEIGHT)

    @property
    def best_known(self) -> int:
        """The highest tip that f+1 validators claim, so that at least one is honest."""
        return self._peer_tips.corroborated

    def tip_of(self, peer: bytes) -> int:
        """Return a peer's claimed height, or 0 if it has made no claim."""
        known = self._peer_tips.peers.get(peer)
        return 0 if known is None else known.tip

    @property
    def catching_up(self) -> bool:
        """Whether the network is ahead by more than the height that is being decided, and stays so for a while."""
        return (self._chasing or self._paused) and self.best_known > self._context().height

    @property
    def starved(self) -> bool:
        """Whether the next block is decided but has been pruned by the peers.

        One faulty peer cannot fake a higher height, or keep this true while the chain grows.
        """
        needed = self._context().height
        if self._pruned is None or self._pruned[0] != needed or self.best_known < needed:
            return False
        return asyncio.get_running_loop().time() - self._pruned[1] > STARVED_AFTER_S

    async def run(self) -> None:
        """Follow peers that are ahead until cancelled. Only a local fault ends the task."""
        while True:
            await self._wake.wait()
            self._wake.clear()
            if self._late is not None:
                (peer, body), self._late = self._late, None
                await self._hand_on(peer, await self._open(peer, await self._decode(peer, body)))
            if self._peer_tips.best >= self._context().height and not self._paused:
                await self._chase()

    # ---- following

    async def _chase(self) -> None:
        start = self._context().height
        await asyncio.sleep(self._grace_s())
        if self._context().height > start and self._peer_tips.best <= self._context().height:
            return
        self._chasing = True
        try:
            while not self._paused and await self._follow():
                pass
        finally:
            # Do not await here, because a simulated kill closes coroutines where they are.
            self._chasing = False
            if self._fetching is not None:
                self._fetching.cancel()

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
        first = self._context().height
        fetching = self._fetching = asyncio.create_task(self._fetch(first, runs))
        while (run := await _next(runs, fetching)) is not None and not self._paused:
            if not await self._commit(run):
                self._peer_tips.failed(run.peer, run.first)
                fetching.cancel()
                await asyncio.gather(fetching, return_exceptions=True)
                return True
        return self._context().height > first

    async def _fetch(self, first: int, runs: asyncio.Queue[_Run]) -> None:
        """Request successive runs of blocks from `first`, and start verifying each."""
        checking: list[asyncio.Task[list[VerifiedDecision]]] = []
        try:
            while (answer := await self._ask(first)) is not None:
                peer, body = answer
                blocks = await self._decode(peer, body)
                if body == NO_BLOCKS and (self._pruned is None or self._pruned[0] != first):
                    self._pruned = (first, asyncio.get_running_loop().time())
                last = _last_of(blocks, first)
                if last < first:
                    await runs.put(_Run(peer, first, None))
                    return
                checking = [one for one in checking if not one.done()]
                checking.append(asyncio.create_task(self._open(peer, blocks)))
                await runs.put(_Run(peer, first, checking[-1]))
                first = last + 1
        except asyncio.CancelledError:
            for one in checking:
                one.cancel()
            raise

    async def _commit(self, run: _Run) -> bool:
        """Commit a run, and return whether the chain advanced, from this run or otherwise."""
        if run.checking is not None:
            await self._hand_on(run.peer, await run.checking)
        if self._context().height <= run.first:
            return False
        self._peer_tips.succeeded(run.peer)
        self._pruned = None
        return True

    # ---- asking

    async def _ask(self, first: int) -> tuple[bytes, bytes] | None:
        """Return the first peer to respond with blocks from `first` and its response, or None if no peer has them."""
        request = codec.encode(BlocksRequest(first, BLOCKS_PER_RESPONSE_MAX))
        loop = asyncio.get_running_loop()
        asked: dict[bytes, tuple[asyncio.Future[bytes], float]] = {}
        try:
            while True:
                peer = self._peer_tips.next_peer(first, asked) if len(asked) < REQUESTS_MAX else None
                if peer is not None:
                    answer: asyncio.Future[bytes] = loop.create_future()
                    asked[peer] = (answer, loop.time() + RESPONSE_TIMEOUT_S)
                    self._asked[peer] = answer
                    self._echoes[peer] = ECHOES_MAX
                    if not self._peers.send(peer, Kind.BLOCKS_REQUEST, request):
                        del self._asked[peer]  # No response is expected.
                        answer.cancel()
                        self._peer_tips.failed(peer, first)
                        del asked[peer]
                        continue
                if not asked:
                    return None
                patience_s = HEDGE_S if first <= self.best_known else UNCORROBORATED_HEDGE_S
                until_s = min(loop.time() + patience_s, *(until_s for _, until_s in asked.values()))
                await asyncio.wait(
                    {one for one, _ in asked.values()},
                    timeout=max(PATIENCE_S_MIN, until_s - loop.time()),
                    return_when=asyncio.FIRST_COMPLETED,
                )
                answered = next((peer for peer, (one, _) in asked.items() if one.done()), None)
                for peer, (one, deadline_s) in list(asked.items()):
                    if peer == answered:
                        return peer, one.result()
                    # If another peer responded first, treat this one as slow.
                    if answered is not None or loop.time() >= deadline_s:
                        self._peer_tips.failed(peer, first)
                        self._give_up(peer)
                        del asked[peer]
        finally:
            for peer in asked:
                self._give_up(peer)

    def _give_up(self, peer: bytes) -> None:
        """Stop waiting for a peer's response. A late one is not a fault."""
        if self._asked.pop(peer, None) is not None:
            owed = self._owed.pop(peer, 0) + 1
            if len(self._owed) >= OWED_MAX:
                del self._owed[next(iter(self._owed))]
            self._owed[peer] = owed

    # ---- checking

    async def _decode(self, peer: bytes, body: bytes) -> list[DecidedBlock]:
        try:
            return list((await in_verification_thread(codec.decode, body, Blocks, BLOCKS_BYTES_MAX)).blocks)
        except Refused as refusal:
            self._peers.fault(peer, PeerFault(str(refusal), FAULT_WEIGHT))
            return []

    async def _open(self, peer: bytes, blocks: list[DecidedBlock]) -> list[VerifiedDecision]:
        """Run the stateless checks on blocks in threads, up to the first fault."""
        context = self._context()
        wanted = [decided for decided in blocks if decided.block.height >= context.height]
        opened = await asyncio.gather(
            *(
                in_verification_thread(open_some, some, context.chain_id, self._held, context.validators)
                for some in _shares(wanted)
            )
        )
        decisions: list[VerifiedDecision] = []
        for some, fault in opened:
            decisions += some
            if fault is not None:
                self._peers.fault(peer, fault)
                break
        return decisions

    async def _hand_on(self, peer: bytes, decisions: Sequence[VerifiedDecision]) -> None:
        """Verify certificates and commit the blocks that extend the local chain. Others are ignored."""
        while run := _consecutive(decisions, (context := self._context()).height):
            try:
                if all(sealed_by(one, context.validators) for one in run):
                    run = check_run(run, context)
                else:
                    run = await in_verification_thread(check_run, run, context)
            except PeerFault as fault:
                self._peers.fault(peer, fault)
                return
            await self._deliver(run)
            if self._context().height <= context.height:
                return


async def _next(runs: asyncio.Queue[_Run], fetching: asyncio.Task[None]) -> _Run | None:
    """Return the next run, or None if there are no more. Raises any error from the fetch task."""
    if runs.empty():
        getting = asyncio.create_task(runs.get())
        try:
            await asyncio.wait({getting, fetching}, return_when=asyncio.FIRST_COMPLETED)
            if getting.done():
                return getting.result()
        finally:
            getting.cancel()
        if runs.empty():
            fetching.result()
            return None
    return runs.get_nowait()


def _last_of(blocks: Sequence[DecidedBlock], first: int) -> int:
    """Return the highest height reached from `first` without a gap, or `first` - 1 if that block is absent."""
    for decided in blocks:
        if decided.block.height > first:
            break
        first += decided.block.height == first
    return first - 1


def _shares(blocks: Sequence[DecidedBlock]) -> list[list[DecidedBlock]]:
    """Split blocks into ordered groups that are large enough to justify a thread."""
    shares: list[list[DecidedBlock]] = []
    size = CHECK_BYTES
    for decided in blocks:
        if size >= CHECK_BYTES:
            shares.append([])
            size = 0
        shares[-1].append(decided)
        size += sum(map(len, decided.batches))
    return shares


def _consecutive(decisions: Sequence[VerifiedDecision], height: int) -> list[VerifiedDecision]:
    """Those from `height` on that follow each other, up to the limit of what is committed together."""
    found: list[VerifiedDecision] = []
    transactions = 0
    for one in decisions:
        if one.block.height != height + len(found):
            if one.block.height > height + len(found):
                break
            continue
        transactions += sum(len(batch.transactions) for batch in one.batches)
        if found and transactions > TOGETHER_TRANSACTIONS_MAX:
            break
        found.append(one)
    return found
