"""Send and answer freshness requests, which confirm that a node has all blocks and establish the time.

`consensus.freshness` defines the rule. Call `confirm` before acting on the latest state. It returns once a quorum
has answered a request sent *after* the call and this node has the reported blocks. Concurrent callers share one
request. `quorum_clock` processes the reported times.

Only peers that advertise ASKABLE receive the request. Validators of the first release get a restart status request
instead (`consensus.restart`), which reports their newest block but no time.
"""

from __future__ import annotations

import asyncio
import contextlib
import secrets
from collections.abc import Callable
from dataclasses import dataclass, field
from typing import Any, Final, NamedTuple

from consilium.consensus.freshness import (
    HOPS_MAX,
    NEWEST_BYTES_MAX,
    NEWEST_REQUEST_BYTES_MAX,
    Newest,
    NewestRequest,
    is_signed,
    needed_height,
    sign_newest,
)
from consilium.consensus.replica import Replica
from consilium.consensus.restart import STATUS_BYTES_MAX, Status, StatusRequest
from consilium.ledger import codec
from consilium.ledger.crypto import SigningKey
from consilium.ledger.errors import PeerFault, Refused
from consilium.node.consensus.executor import Executor
from consilium.node.consensus.ports import MeshSender
from consilium.node.consensus.quorum_clock import QuorumClock
from consilium.node.peers.messages import Kind
from consilium.p2p.frame import Lane

KINDS: Final = (Kind.NEWEST_REQUEST, Kind.NEWEST)
ASKABLE: Final = "newest"
"""The capability that a node advertises if it answers freshness requests."""

TIMEOUT_S: Final = 3.0
"""The time allowed for validators to respond and for this node to fetch missing blocks."""
ASK_AGAIN_S: Final = 0.25
SPACING_S: Final = 0.01
"""The minimum interval between requests. Callers that arrive in between share the next one."""
FIRST_RELEASE_SPACING_S: Final = 0.06
"""The interval if a first-release validator is queried, because it answers a peer at most every 50 ms."""
LOOK_S: Final = 1.0
"""The interval between checks for a jump of the local clock."""
ASK_EVERY_S: Final = 10.0
"""The interval between time requests, which keeps an idle network cheap."""
LATE_S: Final = 0.5
"""How long to keep collecting clock readings after a quorum has responded."""
JUMP_MS: Final = 1_000
WITNESSES_S: Final = 1.0
WITNESSED_MAX: Final = 8
"""The maximum number of concurrent freshness requests from clients."""
PASSED_MAX: Final = 256
PASS_ON_EVERY_S: Final = 0.05
"""The minimum interval between forwarding one peer's requests."""
NONCE_BYTES: Final = 16
FORGED_WEIGHT: Final = 50


@dataclass(slots=True)
class _Question:
    nonce: bytes
    asked_s: float
    heights: dict[bytes, int] = field(default_factory=dict)
    signed: list[Newest] = field(default_factory=list)
    heard: asyncio.Event = field(default_factory=asyncio.Event)


class CompletedFreshnessCheck(NamedTuple):
    """A completed freshness check: its monotonic start time and the height that it required."""

    asked_s: float
    height: int


class Freshness:
    """Runs freshness checks on one event loop. Any thread may call `time.now_ms` and `require`.

    `about` returns a peer's advertised capabilities. `remembers` returns whether this validator's vote log is
    intact. `clock_ms` is the host clock, and `test_ahead_ms` is a test network's offset within it. `hold` returns the
    reason why a recovery forbids releases, or an empty string.
    """

    def __init__(
        self,
        *,
        key: SigningKey,
        validates: bool,
        executor: Executor,
        replica: Replica,
        outlet: MeshSender,
        about: Callable[[bytes], str],
        remembers: Callable[[], bool],
        clock_ms: Callable[[], int],
        test_ahead_ms: Callable[[], int] = lambda: 0,
        staleness_max_ms: int = 60_000,
        hold: Callable[[], str] = lambda: "",
    ) -> None:
        self._hold = hold
        self._key = key
        self._validates = validates
        self._executor = executor
        self._replica = replica
        self._outlet = outlet
        self._about = about
        self._remembers = remembers
        self._clock_ms = clock_ms
        self._staleness_max_s = staleness_max_ms / 1000
        self._loop = asyncio.get_running_loop()
        self.time = QuorumClock(clock_ms, test_ahead_ms, self._loop.time)
        self._open: dict[bytes, _Question] = {}
        self._upcoming: asyncio.Task[CompletedFreshnessCheck | None] | None = None
        self._asking: set[asyncio.Task[CompletedFreshnessCheck | None]] = set()
        self._asked_s = float("-inf")
        self._block_s = self._loop.time()
        self._outsiders = asyncio.Semaphore(WITNESSED_MAX)
        self._passed: dict[bytes, bytes] = {}
        """The nonces of forwarded requests, mapped to the peer that sent them."""
        self._passed_at: dict[bytes, float] = {}
        self._heard: tuple[int, int] = (0, 0)
        self.confirmed: CompletedFreshnessCheck | None = None
        """The most recent successful freshness check."""

    # Public methods

    async def confirm(self) -> None:
        """Return once this node has every block that was decided before the call.

        Raises Refused `custodian.stale` if too few validators respond or blocks are still missing, and
        `recovery.unconfirmed` if decided blocks may have been lost.
        """
        if self._upcoming is None:
            self._upcoming = self._loop.create_task(self._ask(), name="newest")
            self._asking.add(self._upcoming)
            self._upcoming.add_done_callback(self._asking.discard)
        confirmed = await asyncio.shield(self._upcoming)
        self._require_no_hold()
        if confirmed is None:
            raise Refused("custodian.stale", self._why())

    def require(self, height: int) -> None:
        """Raise Refused `custodian.stale` unless a recent freshness check covers reading the chain at this height."""
        self._require_no_hold()
        confirmed = self.confirmed
        if (
            confirmed is None
            or height < confirmed.height
            or self._loop.time() - confirmed.asked_s > self._staleness_max_s
        ):
            raise Refused("custodian.stale", self._why())

    async def witnesses(self, nonce: bytes) -> list[Newest]:
        """Collect validators' signed responses to a client's nonce, including this node's.

        A custodian without a node needs them, because it trusts no single node.
        """
        self._require_no_hold()
        async with self._outsiders:
            question = _Question(nonce, self._loop.time())
            if nonce in self._open or nonce in self._passed:
                return []
            self._open[nonce] = question
            try:
                if self._votes():
                    self._take(question, self._own_answer(nonce))
                self._send(question)
                with contextlib.suppress(TimeoutError):
                    async with asyncio.timeout(WITNESSES_S):
                        while len(question.signed) < self._executor.context.validators.quorum:
                            question.heard.clear()
                            await question.heard.wait()
                return list(question.signed)
            finally:
                del self._open[nonce]

    def committed(self) -> None:
        """Wake pending checks after a new block."""
        self._block_s = self._loop.time()
        for question in self._open.values():
            question.heard.set()

    @property
    def confirmed_height(self) -> int | None:
        """The height of the last successful freshness check, or None if there has been none since startup."""
        return None if self.confirmed is None else self.confirmed.height

    @property
    def may_be_confirmed(self) -> bool:
        """Whether any connected peer can answer or forward a freshness request."""
        return any(map(self._knows, self._outlet.connected()))

    @property
    def idle_ms(self) -> int:
        """The time since the last block, or since startup."""
        return int((self._loop.time() - self._block_s) * 1000)

    def status(self) -> dict[str, Any]:
        """For `NodeApi.status`. `confirmed_age_ms`: since a quorum last confirmed that this node has all blocks."""
        confirmed, found = self.confirmed, self.time.apart
        age_s = None if confirmed is None else self._loop.time() - confirmed.asked_s
        return {
            "time_ms": self.time.now_ms(),
            "quorum": self.time.is_known,
            "ahead_ms": 0 if found is None else found.ahead_ms,
            "confirmed_age_ms": None if age_s is None else int(age_s * 1000),
            "note": "" if found is None else str(found),
        }

    def _require_no_hold(self) -> None:
        if reason := self._hold():
            raise Refused("recovery.unconfirmed", reason)

    def _why(self) -> str:
        answered, needed = self._heard
        validators, height = self._executor.context.validators, self._executor.store.tip.height
        if answered < validators.quorum:
            why = f"{answered} of {len(validators)} validators answered, but {validators.quorum} are required"
        else:
            why = f"this node has blocks up to {height}, but a quorum of validators has reached {needed}"
        return why if self.time.apart is None else f"{why}; {self.time.apart}"

    # Asking

    async def run(self) -> None:
        """Track the quorum's time and report local clock skew, until cancelled."""
        asked_ms, due_s = 0, float("-inf")
        try:
            while True:
                own_ms = self.time.host_ahead_ms
                if self._loop.time() >= due_s or abs(own_ms - asked_ms) > JUMP_MS:
                    asked_ms = own_ms
                    # Callers that need a confirmation get the error themselves.
                    with contextlib.suppress(Refused):
                        await self.confirm()
                    self._learn_time()
                    await asyncio.sleep(LATE_S)
                    self._learn_time()
                    due_s = self._loop.time() + (0 if self.confirmed is None else ASK_EVERY_S)
                await asyncio.sleep(LOOK_S)
        finally:
            for task in list(self._asking):
                task.cancel()

    def _learn_time(self) -> None:
        context = self._executor.context
        self.time.learn(context.validators, self._validators(), counts_itself=self._votes())

    async def _ask(self) -> CompletedFreshnessCheck | None:
        """Send a request and wait for a quorum and the required blocks. Return None on timeout."""
        connected = self._outlet.connected()
        all_know = all(self._knows(peer) for peer in self._validators() if peer in connected)
        spacing_s = SPACING_S if all_know else FIRST_RELEASE_SPACING_S
        await asyncio.sleep(max(0.0, self._asked_s + spacing_s - self._loop.time()))
        self._upcoming = None
        self._asked_s = self._loop.time()
        question = _Question(secrets.token_bytes(NONCE_BYTES), self._asked_s)
        self._open[question.nonce] = question
        try:
            while (left_s := question.asked_s + TIMEOUT_S - self._loop.time()) > 0:
                self._send(question)
                try:
                    async with asyncio.timeout(min(left_s, ASK_AGAIN_S)):
                        return await self._settled(question)
                except TimeoutError:
                    pass
            return None
        finally:
            self._loop.call_later(LATE_S, self._open.pop, question.nonce, None)

    async def _settled(self, question: _Question) -> CompletedFreshnessCheck:
        while True:
            question.heard.clear()
            heights = dict(question.heights)
            if self._votes():
                heights[self._key.public] = self._replica.sealed_height
            needed = needed_height(heights, self._executor.coming_validators())
            self._heard = len(heights), needed or 0
            if needed is not None and self._executor.store.tip.height >= needed:
                found = CompletedFreshnessCheck(question.asked_s, needed)
                if self.confirmed is None or found.asked_s > self.confirmed.asked_s:
                    self.confirmed = found
                return found
            await question.heard.wait()

    def _send(self, question: _Question) -> None:
        """Ask the validators that have not answered; others too, where a quorum is out of reach."""
        connected, validators = self._outlet.connected(), self._validators()
        near = [peer for peer in validators if peer in connected and peer not in question.heights]
        reaches = len([peer for peer in validators if peer in connected]) + self._votes()
        is_near = reaches >= self._executor.context.validators.quorum
        request = codec.encode(NewestRequest(question.nonce, 0 if is_near else HOPS_MAX))
        for peer in near if is_near else sorted(connected):
            if self._knows(peer):
                self._outlet.send(peer, Kind.NEWEST_REQUEST, request, Lane.VOTES)
            elif peer in near:
                status = codec.encode(StatusRequest(question.nonce))
                self._outlet.send(peer, Kind.STATUS_REQUEST, status, Lane.VOTES)

    def _validators(self) -> list[bytes]:
        """The other validators."""
        keys = dict.fromkeys(
            key for validators in self._executor.coming_validators() for key in validators.keys
        )
        return [key for key in keys if key != self._key.public]

    def _knows(self, peer: bytes) -> bool:
        return ASKABLE in self._about(peer).split()

    def _votes(self) -> bool:
        """Return whether this node's own response counts towards the quorum."""
        return self._validates and self._key.public in self._executor.context.validators and self._remembers()

    # Messages

    async def handle(self, peer: bytes, kind: int, body: bytes) -> None:
        """A message of one of KINDS. Raises PeerFault or Refused where the peer is at fault."""
        if kind == Kind.NEWEST_REQUEST:
            self._answer(peer, codec.decode(body, NewestRequest, NEWEST_REQUEST_BYTES_MAX))
            return
        answer = codec.decode(body, Newest, NEWEST_BYTES_MAX)
        question = self._open.get(answer.nonce)
        if question is None:
            asker = self._passed.get(answer.nonce)
            if asker is not None:
                self._outlet.send(asker, Kind.NEWEST, body, Lane.VOTES)
        elif is_signed(answer, self._executor.context.chain_id):
            if answer.validator not in question.heights:
                self.time.hear(answer.validator, answer.time_ms, question.asked_s)
            self._take(question, answer)
        elif answer.validator == peer:
            raise PeerFault("the freshness response has an invalid signature", FORGED_WEIGHT)

    def _take(self, question: _Question, answer: Newest) -> None:
        if answer.validator not in question.heights:
            question.signed.append(answer)
        question.heights[answer.validator] = answer.height
        question.heard.set()

    def take_status(self, peer: bytes, body: bytes) -> bool:
        """Handle a first-release validator's status, and return whether it matched a request.

        Raises Refused `codec.*`.
        """
        if not self._open:
            return False
        status = codec.decode(body, Status, STATUS_BYTES_MAX)
        question = self._open.get(status.nonce)
        if question is not None and status.remembers:
            question.heights[peer] = status.header.height
            question.heard.set()
        return question is not None

    def _answer(self, peer: bytes, request: NewestRequest) -> None:
        if self._votes():
            answer = self._own_answer(request.nonce)
            self._outlet.send(peer, Kind.NEWEST, codec.encode(answer), Lane.VOTES)
        if request.hops:
            self._pass_on(peer, request)

    def _own_answer(self, nonce: bytes) -> Newest:
        chain_id, height = self._executor.context.chain_id, self._replica.sealed_height
        return sign_newest(self._key, chain_id, nonce, height, self._clock_ms())

    def _pass_on(self, peer: bytes, request: NewestRequest) -> None:
        """Forward a request to the validators, or to all peers if a quorum is not directly reachable."""
        now_s = self._loop.time()
        if request.nonce in self._open or now_s < self._passed_at.get(peer, 0.0) + PASS_ON_EVERY_S:
            return
        if len(self._passed) >= PASSED_MAX:
            del self._passed[next(iter(self._passed))]
        if len(self._passed_at) >= PASSED_MAX:
            self._passed_at.clear()
        self._passed_at[peer] = now_s
        self._passed[request.nonce] = peer
        connected, validators = self._outlet.connected(), self._validators()
        near = [one for one in validators if one in connected]
        is_near = len(near) + self._votes() >= self._executor.context.validators.quorum
        further = codec.encode(NewestRequest(request.nonce, 0 if is_near else request.hops - 1))
        for one in near if is_near else sorted(connected):
            if one != peer and self._knows(one):
                self._outlet.send(one, Kind.NEWEST_REQUEST, further, Lane.VOTES)
