"""Fetch the events that a snapshot has skipped, and serve them to other nodes.

Suppose that Lake loses its disk, and all its peers have pruned their blocks. A snapshot gives Lake the state, but
charts are listed from events, to which no header commits. Lake therefore asks every validator for the digest of a page
of events. It downloads the page once f + 1 of them report the same digest, because one of those must be honest.
With three validators, f is 0, but Lake still requires two.
"""

from __future__ import annotations

import asyncio
from collections import defaultdict
from collections.abc import Callable
from typing import Annotated, Final

import msgspec
import structlog

from consilium.ledger import codec
from consilium.ledger.crypto import Tag
from consilium.ledger.validators import ValidatorSet
from consilium.node.peers.messages import Kind
from consilium.node.peers.port import Peers
from consilium.node.peers.requests import UNSENT, PeerRequest, PeerRequests, RequestFormat
from consilium.node.services.private_data.forwarding import capable_peers
from consilium.node.stores.event_pages import PAGE_BYTES_MAX, EventPage, page_writes, read_page
from consilium.node.sync.read_throttle import ReadThrottle
from consilium.runtime.clock import monotonic_s
from consilium.runtime.jobs import BackgroundJob, Periodic, Service
from consilium.runtime.periodic import Pause
from consilium.runtime.threads import in_thread
from consilium.storage.chain import ChainStore, Place

KINDS: Final = (Kind.EVENTS_REQUEST, Kind.EVENTS_RESPONSE)
CAPABILITY: Final = "events"
RETRY_S: Final = 3.0
"""The pause after a page that too few validators have confirmed."""
STALLED_S: Final = 30.0
"""After this long without a page, readers stop waiting for the events, and use those that the node has."""
IDLE_S: Final = 3_600.0
RESPONSE_TIMEOUT_S: Final = 10.0
REQUESTS_MAX: Final = 16
"""The limit of concurrent requests from all peers."""
REQUESTS_PER_PEER_MAX: Final = 2
LIMITS: Final[dict[int, int]] = {Kind.EVENTS_REQUEST: 128, Kind.EVENTS_RESPONSE: PAGE_BYTES_MAX + 64}

_PAGE_TAG: Final = Tag("consilium/event-page/1")

_log = structlog.get_logger("consilium.state_sync")


class EventsRequest(PeerRequest, frozen=True):
    """A request for a page of events, or for its digest. Only a node whose chain has `last_block` answers."""

    first_height: codec.Uint
    first_index: codec.Uint
    last_block: codec.Bytes32
    is_digest: bool


class EventsResponse(codec.Wire, frozen=True):
    """The response to an `EventsRequest`. `sealed` is an encoded `EventPage` or its digest, or None for a refusal."""

    nonce: codec.Bytes16
    sealed: Annotated[bytes, msgspec.Meta(max_length=PAGE_BYTES_MAX)] | None


_FORMAT: Final = RequestFormat(
    EventsRequest, Kind.EVENTS_REQUEST, EventsResponse, Kind.EVENTS_RESPONSE, LIMITS
)


class EventHistory:
    """Answers requests for old events, and fetches those that this node lacks if `is_wanted` is true."""

    def __init__(
        self,
        chain: ChainStore,
        peers: Peers,
        capabilities_of: Callable[[bytes], str],
        validators: Callable[[], ValidatorSet],
        *,
        is_wanted: bool,
    ) -> None:
        self._chain = chain
        self._peers = peers
        self._capabilities_of = capabilities_of
        self._validators = validators
        self._is_wanted = is_wanted
        self._requests = PeerRequests(
            _FORMAT, peers, self._answer, total_max=REQUESTS_MAX, per_peer_max=REQUESTS_PER_PEER_MAX
        )
        self._throttle = ReadThrottle()
        self._partial_height: list[tuple[int, bytes]] = []
        """The confirmed first events of a height that continues in the next page."""
        self._download_s: defaultdict[bytes, float] = defaultdict(float)
        """How long each peer's last download took, so that a slow peer cannot hold the others up."""
        self._progress_s = monotonic_s()
        self._problem = ""

    def jobs(self) -> list[BackgroundJob]:
        """Declare the jobs that answer peers and fetch events."""
        return [
            Service("event requests", self._requests.run),
            Periodic(
                "event history", RETRY_S, self.fetch_page, wait_first=False, problem=lambda: self._problem
            ),
        ]

    def handle(self, peer: bytes, kind: int, body: bytes) -> None:
        """Handle a peer message whose kind is in KINDS. Raises Refused if it is malformed."""
        self._requests.handle(peer, kind, body)

    def is_fetching(self) -> bool:
        """Return whether events are missing, and are expected to arrive."""
        return (
            self._is_wanted and self._chain.events_base > 0 and monotonic_s() < self._progress_s + STALLED_S
        )

    def status(self) -> dict[str, int | None]:
        """Return the fields that the `sync` section of `NodeApi.status` has about events."""
        missing_count = self._chain.base - self._chain.events_fetched
        return {
            "events_base_height": self._chain.events_base,
            "events_missing_blocks": missing_count if self._is_wanted else None,
            "is_fetching_events": self.is_fetching(),
        }

    async def fetch_page(self) -> Pause | None:
        """Fetch and store the next page of missing events."""
        chain = self._chain
        if not (self._is_wanted and chain.events_base):
            return Pause(IDLE_S)
        last_block = (await asyncio.to_thread(chain.header, chain.base)).hash
        request = EventsRequest(UNSENT, chain.events_fetched + 1, len(self._partial_height), last_block, True)
        if (page := await self._confirmed_page(request)) is None:
            if not self._problem:
                _log.warning("state_sync.events_unconfirmed", height=request.first_height)
            self._problem = "snapshot.events_unconfirmed"
            return None
        await in_thread(self._store, page)
        self._problem, self._progress_s = "", monotonic_s()
        if not chain.events_base:
            _log.info("state_sync.events_fetched", height=chain.base)
        return Pause(0.0)

    def _store(self, page: EventPage) -> None:
        """Store the heights that a page completes, because an index row covers a whole height."""
        last_height = self._chain.base if page.resume_at is None else page.resume_at[0] - 1
        events = self._partial_height + page.events
        self._chain.add_old_events(
            page_writes([entry for entry in events if entry[0] <= last_height]), last_height
        )
        self._partial_height = [entry for entry in events if entry[0] > last_height]

    async def _confirmed_page(self, request: EventsRequest) -> EventPage | None:
        """Return the page whose digest f + 1 validators report, without waiting for the slower ones."""
        validators = self._validators()
        peers = capable_peers(self._peers, self._capabilities_of, CAPABILITY)

        async def ask(peer: bytes) -> tuple[bytes, bytes | None]:
            return peer, await self._requests.put(peer, request, RESPONSE_TIMEOUT_S)

        tasks = [asyncio.create_task(ask(peer)) for peer in peers if peer in validators]
        peers_by_digest: defaultdict[bytes, list[bytes]] = defaultdict(list)
        try:
            for next_response in asyncio.as_completed(tasks):
                peer, digest = await next_response
                if digest is None:
                    continue
                peers_by_digest[digest].append(peer)
                if len(peers_by_digest[digest]) >= max(validators.weak_quorum, min(2, validators.n - 1)):
                    for dissenter in (
                        key for other, keys in peers_by_digest.items() if other != digest for key in keys
                    ):
                        _log.warning(
                            "state_sync.events_differ", peer=dissenter.hex(), height=request.first_height
                        )
                    return await self._download(request, digest, peers_by_digest[digest])
        finally:
            for task in tasks:
                task.cancel()
        return None

    async def _download(self, request: EventsRequest, digest: bytes, peers: list[bytes]) -> EventPage | None:
        request = msgspec.structs.replace(request, is_digest=False)
        for peer in sorted(peers, key=self._download_s.__getitem__):
            started_s = monotonic_s()
            encoded_page = await self._requests.put(peer, request, RESPONSE_TIMEOUT_S)
            if encoded_page is not None and _PAGE_TAG.digest(encoded_page) == digest:
                self._download_s[peer] = monotonic_s() - started_s
                return await asyncio.to_thread(codec.decode, encoded_page, EventPage, PAGE_BYTES_MAX)
            self._download_s[peer] += RESPONSE_TIMEOUT_S
            if encoded_page is not None:
                _log.warning("state_sync.events_differ", peer=peer.hex(), height=request.first_height)
        return None

    async def _answer(self, peer: bytes, request: EventsRequest) -> bytes | None:
        if peer in self._validators():
            return await self._throttle.for_validator(self._read, request)
        responses: list[bytes | None] = []
        await self._throttle.for_other(responses.append, self._read, request)
        return responses[0]

    def _read(self, request: EventsRequest) -> bytes | None:
        """Return the answer to a request. Raises Refused `chain.before_snapshot` if this node lacks the events too."""
        if (last_height := self._chain.height_of(request.last_block)) is None:
            return None
        store, _ = self._chain.event_index(Place(request.first_height, -1))
        encoded_page = read_page(store, Place(request.first_height, request.first_index), last_height)
        return _PAGE_TAG.digest(encoded_page) if request.is_digest else encoded_page
