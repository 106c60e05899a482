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
from consilium.ledger.validators import VALIDATORS_MAX
from consilium.node.consensus.executor import Executor
from consilium.node.consensus.ports import MeshSender
from consilium.node.consensus.quorum_clock import QuorumClock
from consilium.node.peers.messages import Kind
from consilium.p2p.frame import Lane
from consilium.runtime.periodic import until_next_round_s

KINDS: Final = (Kind.NEWEST_REQUEST, Kind.NEWEST)
ASKABLE: Final = "newest"
"""The capability that a node advertises if it answers freshness requests."""

TIMEOUT_S: Final = 3.0
"""The time allowed for validators to respond and for this node to fetch missing blocks."""
ASK_AGAIN_S: Final = 0.25
SPACING_S: Final = 0.01
"""The minimum interval between requests. Callers that arrive in between share the next one."""
FIRST_RELEASE_SPACING_S: Final = 0.06
"""The minimum interval between freshness requests if a validator runs the first release, which answers a peer at most
every 50 ms.
"""
CLOCK_CHECK_S: Final = 1.0
"""The interval between checks for a jump of the local clock."""
ASK_EVERY_S: Final = 10.0
"""The interval between time requests, which keeps an idle network cheap."""
LATE_S: Final = 0.5
"""How long to keep collecting clock readings after a quorum has responded."""
JUMP_MS: Final = 1_000
WITNESSES_S: Final = 1.0
WITNESSED_MAX: Final = 8
"""The maximum number of concurrent freshness requests from clients."""
FORWARDED_MAX: Final = 256
FORWARD_EVERY_S: Final = 0.05
"""The minimum interval between forwarding one peer's requests."""
ROUTE_S: Final = TIMEOUT_S + LATE_S
"""How long a node forwards the responses to a request. The requester has stopped listening by then."""
NONCE_BYTES: Final = 16
FORGED_WEIGHT: Final = 50


@dataclass(slots=True)
class _PendingRequest:
    nonce: bytes
    asked_s: float
    heights: dict[bytes, int] = field(default_factory=dict)
    responses: list[Newest] = field(default_factory=list)
    changed: asyncio.Event = field(default_factory=asyncio.Event)


@dataclass(slots=True)
class _ReturnRoute:
    """The peer that first sent a request, and the validators whose responses it has received since it last asked."""

    requester: bytes
    expires_s: float
    hops: int = 0
    forwarded_validators: set[bytes] = field(default_factory=set)


class CompletedFreshnessCheck(NamedTuple):
    """A completed freshness check: its monotonic start time and the height that it required."""

    asked_s: float
    height: int


class Freshness:
    """Runs freshness checks on one event loop. Any thread may call `time.now_ms` and `require`.

    `peer_capabilities` returns a peer's advertised capabilities. `has_vote_log` returns whether this validator's vote
    log is intact. `clock_ms` is the host clock, and `test_ahead_ms` is a test network's offset within it. `hold_reason`
    returns the reason why a recovery forbids releases, or an empty string.
    """

    def __init__(
        self,
        *,
        key: SigningKey,
        is_validator: bool,
        executor: Executor,
        replica: Replica,
        outlet: MeshSender,
        peer_capabilities: Callable[[bytes], str],
        has_vote_log: Callable[[], bool],
        clock_ms: Callable[[], int],
        test_ahead_ms: Callable[[], int] = lambda: 0,
        staleness_max_ms: int = 60_000,
        hold_reason: Callable[[], str] = lambda: "",
    ) -> None:
        self._hold_reason = hold_reason
        self._key = key
        self._is_validator = is_validator
        self._executor = executor
        self._replica = replica
        self._outlet = outlet
        self._peer_capabilities = peer_capabilities
        self._has_vote_log = has_vote_log
        self._clock_ms = clock_ms
        self._staleness_max_s = staleness_max_ms / 1000
        self._loop = asyncio.get_running_loop()
        self.time = QuorumClock(clock_ms, test_ahead_ms, self._loop.time)
        self._pending_by_nonce: dict[bytes, _PendingRequest] = {}
        self._next_check: asyncio.Task[CompletedFreshnessCheck | None] | None = None
        self._check_tasks: set[asyncio.Task[CompletedFreshnessCheck | None]] = set()
        self._last_request_s = float("-inf")
        self._last_block_s = self._loop.time()
        self._client_slots = asyncio.Semaphore(WITNESSED_MAX)
        self._routes_by_nonce: dict[bytes, _ReturnRoute] = {}
        self._forwarded_s_by_peer: dict[bytes, float] = {}
        self._last_tally: tuple[int, int] = (0, 0)
        self.confirmed: CompletedFreshnessCheck | None = None
        """The most recent successful freshness check."""

    # Public methods

    async def confirm(self) -> None:
        """Return once this node has every block that was decided before the call.

        Raises Refused `custodian.stale` if too few validators respond or blocks are still missing, and
        `recovery.unconfirmed` if decided blocks may have been lost.
        """
        if self._next_check is None:
            self._next_check = self._loop.create_task(self._run_check(), name="newest")
            self._check_tasks.add(self._next_check)
            self._next_check.add_done_callback(self._check_tasks.discard)
        completed_check = await asyncio.shield(self._next_check)
        self._require_no_hold()
        if completed_check is None:
            raise Refused("custodian.stale", self._stale_reason())

    def require(self, height: int) -> None:
        """Raise Refused `custodian.stale` unless a recent freshness check covers reading the chain at this height."""
        self._require_no_hold()
        last_check = self.confirmed
        if (
            last_check is None
            or height < last_check.height
            or self._loop.time() - last_check.asked_s > self._staleness_max_s
        ):
            raise Refused("custodian.stale", self._stale_reason())

    async def witnesses(self, nonce: bytes) -> list[Newest]:
        """Collect validators' signed responses to a client's nonce, including this node's.

        A custodian without a node needs them, because it trusts no single node.
        """
        self._require_no_hold()
        async with self._client_slots:
            pending_request = _PendingRequest(nonce, self._loop.time())
            if nonce in self._pending_by_nonce or self._route(nonce) is not None:
                return []
            self._pending_by_nonce[nonce] = pending_request
            try:
                if self._counts_itself():
                    self._record_response(pending_request, self._own_answer(nonce))
                self._send(pending_request)
                with contextlib.suppress(TimeoutError):
                    async with asyncio.timeout(WITNESSES_S):
                        while len(pending_request.responses) < self._executor.context.validators.quorum:
                            pending_request.changed.clear()
                            await pending_request.changed.wait()
                return list(pending_request.responses)
            finally:
                del self._pending_by_nonce[nonce]

    def committed(self) -> None:
        """Wake pending checks after a new block."""
        self._last_block_s = self._loop.time()
        for pending_request in self._pending_by_nonce.values():
            pending_request.changed.set()

    @property
    def confirmed_height(self) -> int | None:
        """The height of the last successful freshness check, or None if there has been none since startup."""
        return None if self.confirmed is None else self.confirmed.height

    @property
    def may_be_confirmed(self) -> bool:
        """Whether any connected peer can answer or forward a freshness request."""
        return any(map(self._supports_requests, self._outlet.connected()))

    @property
    def idle_ms(self) -> int:
        """The time since the last block, or since startup."""
        return int((self._loop.time() - self._last_block_s) * 1000)

    def status(self) -> dict[str, Any]:
        """Return the `clock` section of `NodeApi.status`.

        `confirmed_age_ms` is the time since a quorum last confirmed that this node has all blocks.
        """
        last_check, clock_skew = self.confirmed, self.time.skew
        age_s = None if last_check is None else self._loop.time() - last_check.asked_s
        return {
            "time_ms": self.time.now_ms(),
            "quorum": self.time.is_known,
            "ahead_ms": 0 if clock_skew is None else clock_skew.ahead_ms,
            "confirmed_age_ms": None if age_s is None else int(age_s * 1000),
            "note": "" if clock_skew is None else str(clock_skew),
        }

    def _require_no_hold(self) -> None:
        if reason := self._hold_reason():
            raise Refused("recovery.unconfirmed", reason)

    def _stale_reason(self) -> str:
        response_count, required_height = self._last_tally
        validators, height = self._executor.context.validators, self._executor.store.tip.height
        if response_count < validators.quorum:
            reason = f"{response_count} of {len(validators)} validators answered, but {validators.quorum} are required"
        else:
            reason = f"this node has blocks up to {height}, but a quorum of validators has reached {required_height}"
        return reason if self.time.skew is None else f"{reason}; {self.time.skew}"

    # Sending requests

    async def run(self) -> None:
        """Track the quorum's time and report local clock skew, until cancelled."""
        last_offset_ms, due_s = 0, float("-inf")
        try:
            while True:
                host_offset_ms = self.time.host_ahead_ms
                if self._loop.time() >= due_s or abs(host_offset_ms - last_offset_ms) > JUMP_MS:
                    last_offset_ms = host_offset_ms
                    # Callers that need a confirmation get the error themselves.
                    with contextlib.suppress(Refused):
                        await self.confirm()
                    self._learn_time()
                    await asyncio.sleep(LATE_S)
                    self._learn_time()
                    due_s = self._loop.time() + (0 if self.confirmed is None else ASK_EVERY_S)
                await asyncio.sleep(until_next_round_s(CLOCK_CHECK_S))
        finally:
            for task in list(self._check_tasks):
                task.cancel()

    def _learn_time(self) -> None:
        context = self._executor.context
        self.time.recompute(context.validators, self._validators(), counts_itself=self._counts_itself())

    async def _run_check(self) -> CompletedFreshnessCheck | None:
        """Send a request and wait for a quorum and the required blocks. Return None on timeout."""
        connected_peers = self._outlet.connected()
        all_support_requests = all(
            self._supports_requests(peer) for peer in self._validators() if peer in connected_peers
        )
        spacing_s = SPACING_S if all_support_requests else FIRST_RELEASE_SPACING_S
        await asyncio.sleep(max(0.0, self._last_request_s + spacing_s - self._loop.time()))
        self._next_check = None
        self._last_request_s = self._loop.time()
        pending_request = _PendingRequest(secrets.token_bytes(NONCE_BYTES), self._last_request_s)
        self._pending_by_nonce[pending_request.nonce] = pending_request
        try:
            while (remaining_s := pending_request.asked_s + TIMEOUT_S - self._loop.time()) > 0:
                self._send(pending_request)
                try:
                    async with asyncio.timeout(min(remaining_s, ASK_AGAIN_S)):
                        return await self._wait_until_fresh(pending_request)
                except TimeoutError:
                    pass
            return None
        finally:
            self._loop.call_later(LATE_S, self._pending_by_nonce.pop, pending_request.nonce, None)

    async def _wait_until_fresh(self, pending_request: _PendingRequest) -> CompletedFreshnessCheck:
        while True:
            pending_request.changed.clear()
            heights = dict(pending_request.heights)
            if self._counts_itself():
                heights[self._key.public] = self._replica.sealed_height
            required_height = needed_height(heights, self._executor.coming_validators())
            self._last_tally = len(heights), required_height or 0
            if required_height is not None and self._executor.store.tip.height >= required_height:
                completed_check = CompletedFreshnessCheck(pending_request.asked_s, required_height)
                if self.confirmed is None or completed_check.asked_s > self.confirmed.asked_s:
                    self.confirmed = completed_check
                return completed_check
            await pending_request.changed.wait()

    def _send(self, pending_request: _PendingRequest) -> None:
        """Send the request to the validators that have not answered, or to all peers if a quorum is not reachable."""
        connected_peers, validators = self._outlet.connected(), self._validators()
        unanswered_validators = [
            peer for peer in validators if peer in connected_peers and peer not in pending_request.heights
        ]
        reachable_count = (
            len([peer for peer in validators if peer in connected_peers]) + self._counts_itself()
        )
        reaches_quorum = reachable_count >= self._executor.context.validators.quorum
        request = codec.encode(NewestRequest(pending_request.nonce, 0 if reaches_quorum else HOPS_MAX))
        for peer in unanswered_validators if reaches_quorum else sorted(connected_peers):
            if self._supports_requests(peer):
                self._outlet.send(peer, Kind.NEWEST_REQUEST, request, Lane.VOTES)
            elif peer in unanswered_validators:
                status_request = codec.encode(StatusRequest(pending_request.nonce))
                self._outlet.send(peer, Kind.STATUS_REQUEST, status_request, Lane.VOTES)

    def _validators(self) -> list[bytes]:
        """Return the keys of the other validators of this height and the next."""
        keys = dict.fromkeys(
            key for validators in self._executor.coming_validators() for key in validators.keys
        )
        return [key for key in keys if key != self._key.public]

    def _supports_requests(self, peer: bytes) -> bool:
        return ASKABLE in self._peer_capabilities(peer).split()

    def _counts_itself(self) -> bool:
        """Return whether this node's own response counts towards the quorum."""
        return (
            self._is_validator
            and self._key.public in self._executor.context.validators
            and self._has_vote_log()
        )

    # Messages

    async def handle(self, peer: bytes, kind: int, body: bytes) -> None:
        """Handle a message whose kind is in KINDS. Raises PeerFault or Refused if the peer is at fault."""
        if kind == Kind.NEWEST_REQUEST:
            self._answer(peer, codec.decode(body, NewestRequest, NEWEST_REQUEST_BYTES_MAX))
            return
        response = codec.decode(body, Newest, NEWEST_BYTES_MAX)
        pending_request = self._pending_by_nonce.get(response.nonce)
        if pending_request is None:
            self._forward_response(response, body)
        elif is_signed(response, self._executor.context.chain_id):
            if response.validator not in pending_request.heights:
                self.time.record(response.validator, response.time_ms, pending_request.asked_s)
            self._record_response(pending_request, response)
        elif response.validator == peer:
            raise PeerFault("the freshness response has an invalid signature", FORGED_WEIGHT)

    def _record_response(self, pending_request: _PendingRequest, response: Newest) -> None:
        if response.validator not in pending_request.heights:
            pending_request.responses.append(response)
        pending_request.heights[response.validator] = response.height
        pending_request.changed.set()

    def take_status(self, peer: bytes, body: bytes) -> bool:
        """Handle the status message with which a validator of the first release answers a freshness request, and return
        whether it matched a pending request.

        Raises Refused `codec.*`.
        """
        if not self._pending_by_nonce:
            return False
        status = codec.decode(body, Status, STATUS_BYTES_MAX)
        pending_request = self._pending_by_nonce.get(status.nonce)
        if pending_request is not None and status.remembers:
            pending_request.heights[peer] = status.header.height
            pending_request.changed.set()
        return pending_request is not None

    def _answer(self, peer: bytes, request: NewestRequest) -> None:
        if self._counts_itself():
            response = self._own_answer(request.nonce)
            self._outlet.send(peer, Kind.NEWEST, codec.encode(response), Lane.VOTES)
        if request.hops:
            self._forward(peer, request)

    def _own_answer(self, nonce: bytes) -> Newest:
        chain_id, height = self._executor.context.chain_id, self._replica.sealed_height
        return sign_newest(self._key, chain_id, nonce, height, self._clock_ms())

    def _route(self, nonce: bytes) -> _ReturnRoute | None:
        route = self._routes_by_nonce.get(nonce)
        return route if route is not None and self._loop.time() < route.expires_s else None

    def _forward_response(self, response: Newest, body: bytes) -> None:
        """Forward each validator's response once, because routes through peers of version 0.5.0 can form a circle."""
        route = self._route(response.nonce)
        if route is None or response.validator in route.forwarded_validators:
            return
        # A lagging node may not know every validator, but neither strangers nor forgeries may displace a known one.
        has_room = (
            len(route.forwarded_validators) < VALIDATORS_MAX or response.validator in self._validators()
        )
        if has_room and is_signed(response, self._executor.context.chain_id):
            route.forwarded_validators.add(response.validator)
            self._outlet.send(route.requester, Kind.NEWEST, body, Lane.VOTES)

    def _remember_route(self, peer: bytes, request: NewestRequest) -> bool:
        """Keep a request's first route. Return False for another peer's copy that would travel no further."""
        route = self._route(request.nonce) or _ReturnRoute(peer, self._loop.time() + ROUTE_S)
        if peer == route.requester:
            route.forwarded_validators.clear()  # A peer asks again if responses were lost.
        elif request.hops <= route.hops:
            return False
        route.hops = request.hops
        self._routes_by_nonce[request.nonce] = route
        if len(self._routes_by_nonce) > FORWARDED_MAX:
            del self._routes_by_nonce[next(iter(self._routes_by_nonce))]
        return True

    def _forward(self, peer: bytes, request: NewestRequest) -> None:
        """Forward a request to the validators, or to all peers if a quorum is not directly reachable."""
        now_s = self._loop.time()
        if (
            request.nonce in self._pending_by_nonce
            or now_s < self._forwarded_s_by_peer.get(peer, 0.0) + FORWARD_EVERY_S
            or not self._remember_route(peer, request)
        ):
            return
        if len(self._forwarded_s_by_peer) >= FORWARDED_MAX:
            self._forwarded_s_by_peer.clear()
        self._forwarded_s_by_peer[peer] = now_s
        connected_peers, validators = self._outlet.connected(), self._validators()
        connected_validators = [validator for validator in validators if validator in connected_peers]
        reaches_quorum = (
            len(connected_validators) + self._counts_itself() >= self._executor.context.validators.quorum
        )
        forwarded_request = codec.encode(
            NewestRequest(request.nonce, 0 if reaches_quorum else request.hops - 1)
        )
        for recipient in connected_validators if reaches_quorum else sorted(connected_peers):
            if recipient != peer and self._supports_requests(recipient):
                self._outlet.send(recipient, Kind.NEWEST_REQUEST, forwarded_request, Lane.VOTES)
