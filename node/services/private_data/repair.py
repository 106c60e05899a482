"""Replace lost copies of private data, so that two nodes hold each item.

For example, North and South hold a prescription, and North restores an older backup. When North reconnects, South asks
its peers which of its items they hold. No peer holds the prescription, so South copies it to a validator.

A node checks when a peer has restarted, when its peers or the validators change, and every CHECK_EVERY_S. A validator
that does not answer may still hold a copy, so the node waits for it before it copies anything. Otherwise every outage
would spread the data. Between those checks of all items, the node checks only its new items, shortly after they arrive.
"""

from __future__ import annotations

import asyncio
from collections.abc import Callable, Mapping
from typing import Final

import structlog

from consilium.contracts.kernel.operation import ID_BYTES
from consilium.node.peers.messages import Kind
from consilium.node.peers.port import Peers
from consilium.node.peers.requests import UNSENT, PeerRequests
from consilium.node.services.private_data.forwarding import ANSWER_S, TRIED_MAX, capable_peers, nearest_first
from consilium.node.services.private_data.peer_messages import COPY_FORMAT, DIGESTS_MAX, CopyAsk
from consilium.node.services.private_data.service import PrivateDataService
from consilium.node.services.private_data.sweep import PrivateDataSweep
from consilium.runtime.clock import monotonic_s
from consilium.runtime.jobs import BackgroundJob, Periodic, Service
from consilium.runtime.threads import in_vault_thread
from consilium.storage.vault.private_data import PrivateDataIndex

KINDS: Final = (Kind.COPY_ASK, Kind.COPY_ANSWER)
CAPABILITY: Final = "copies"
"""The capability that a node advertises if it supports these messages."""
WATCH_EVERY_S: Final = 1.0
"""How often a node looks for a change of its peers or of the validators."""
CHECK_EVERY_S: Final = 6 * 3600.0
NEW_ITEM_WAIT_S: Final = 3.0
"""The delay before a node checks a new item, during which the forwarder normally stores the second copy."""
RETRY_S: Final = 60.0
"""The pause after a check that could not finish."""
SILENT_WAIT_S: Final = 3600.0
"""How long a node waits for a validator that does not answer."""
REST_FACTOR: Final = 3
"""The minimum pause, as a multiple of the check's duration."""
REQUESTS_MAX: Final = 8
"""The limit of concurrent requests from all peers."""
REQUESTS_PER_PEER_MAX: Final = 2
OBSERVERS: Final = bytes(ID_BYTES)
"""The quota that all copies from observers share. A validator's copies count against its own institution."""

_log = structlog.get_logger("consilium.letters")


class PrivateDataRepair:
    """Keeps a second copy of the local private data, and answers the peers that do the same.

    `validators` maps each validator's key to its institution.
    """

    def __init__(
        self,
        *,
        node_key: bytes,
        service: PrivateDataService,
        sweep: PrivateDataSweep,
        index: PrivateDataIndex,
        peers: Peers,
        capabilities_of: Callable[[bytes], str],
        validators: Callable[[], Mapping[bytes, bytes]],
        is_current: Callable[[], bool],
    ) -> None:
        self._node_key = node_key
        self._service = service
        self._sweep = sweep
        self._index = index
        self._peers = peers
        self._capabilities_of = capabilities_of
        self._validators = validators
        self._is_current = is_current
        self._requests = PeerRequests(
            COPY_FORMAT, peers, self._answer, total_max=REQUESTS_MAX, per_peer_max=REQUESTS_PER_PEER_MAX
        )
        self._greeted_peers: set[bytes] = set()
        self._checked_network: object = None
        self._is_checking = False
        self._is_complete = False
        self._next_check_s = 0.0
        self._silent_since_s: dict[bytes, float] = {}
        self._checked_count = 0
        """The index's `added_count` up to which `_is_complete` accounts for the items."""
        self._batch_end_count = 0
        """The index's `added_count` up to which the node checks the new items at `_batch_due_s`."""
        self._batch_due_s = 0.0

    def status(self) -> dict[str, int]:
        """Return this service's fields in the `repair` section of `NodeApi.status`.

        A caller who notes `letters_added`, and waits until `letters_checked` reaches it, waits for no later item.
        """
        added_count = self._index.added_count
        return {
            "checking_letters": self.is_pending,
            "letters_at_risk": self.may_lack_copies,
            "letters_added": added_count,
            "letters_checked": self._checked_count if self._can_check_new_items() else added_count,
        }

    @property
    def is_pending(self) -> bool:
        """Whether a check is due or running, or this node has yet to tell a peer that it has restarted.

        An incomplete check does not count, because it waits an hour for a validator that may never return.
        """
        peers = set(capable_peers(self._peers, self._capabilities_of, CAPABILITY))
        if not peers <= self._greeted_peers:
            return True
        return self._can_copy() and (self._is_checking or self._network() != self._checked_network)

    @property
    def may_lack_copies(self) -> bool:
        """Whether another validator should hold a copy of a local item, and no current check has confirmed one."""
        needs_copies = bool(self._index.totals.letters and self._validators().keys() - {self._node_key})
        is_stale = self._network() != self._checked_network or (
            self._checked_count < self._index.added_count and not self._can_check_new_items()
        )
        return needs_copies and (not self._is_complete or is_stale)

    def jobs(self) -> list[BackgroundJob]:
        """Declare the jobs that answer peers and check the copies."""
        return [
            Service("private data repair requests", self._requests.run),
            Periodic(
                "private data repair",
                WATCH_EVERY_S,
                self._check_if_due,
                wait_first=False,
                rest_factor=REST_FACTOR,
            ),
        ]

    def handle(self, peer: bytes, kind: int, body: bytes) -> None:
        """Handle a peer message whose kind is in KINDS. Raises Refused if it is malformed."""
        self._requests.handle(peer, kind, body)

    def request_check(self) -> None:
        """Make a check of all items due. The status counts no earlier check from now on."""
        self._checked_network = None

    async def check(self) -> bool:
        """Copy each item that no peer holds to a validator. Return False if an item may still lack its second copy."""
        return await self._copy_single_items(
            *await self._find_single_copies(await in_vault_thread(self._index.digests))
        )

    async def _copy_single_items(self, digests: set[bytes], answering_peers: set[bytes]) -> bool:
        """Copy these items unless a silent validator may hold them. Return whether none still needs a copy."""
        now_s = monotonic_s()
        silent_validators = self._validators().keys() - answering_peers - {self._node_key} if digests else ()
        self._silent_since_s = {key: self._silent_since_s.get(key, now_s) for key in silent_validators}
        if not digests:
            return True
        if any(now_s - since_s < SILENT_WAIT_S for since_s in self._silent_since_s.values()):
            return False
        if not (recipients := answering_peers & self._validators().keys()):
            return False  # Otherwise a network's only validator would scan its whole state every minute.
        object_keys = await asyncio.to_thread(self._sweep.find_referenced, digests)
        copied_count = 0
        for digest, object_key in object_keys.items():
            copied_count += await self._copy(digest, object_key, recipients)
        if copied_count:
            _log.info("letters.copied", letters=copied_count)
        return copied_count == len(object_keys)

    async def _check_if_due(self) -> None:
        if not self._is_current():
            return
        for peer in capable_peers(self._peers, self._capabilities_of, CAPABILITY):
            if peer not in self._greeted_peers:
                self._greeted_peers.add(peer)
                await self._requests.put(peer, CopyAsk(UNSENT, []), ANSWER_S)
        if not self._index.totals.letters:
            return
        network = self._network()
        if network != self._checked_network or monotonic_s() >= self._next_check_s:
            self._checked_network, self._is_checking = network, True
            added_count = self._index.added_count
            try:
                self._is_complete = await self.check()
            finally:
                self._is_checking = False
            self._checked_count = added_count
            self._next_check_s = monotonic_s() + (CHECK_EVERY_S if self._is_complete else RETRY_S)
        else:
            await self._check_new_items()

    async def _check_new_items(self) -> None:
        """Check the batch of new items if it is due, and start the next batch."""
        if not self._is_complete:  # The status already warns, and the retry will check every item.
            self._checked_count = self._index.added_count
        elif self._checked_count < self._batch_end_count and monotonic_s() >= self._batch_due_s:
            digests = await in_vault_thread(
                self._index.digests_added, self._checked_count, self._batch_end_count
            )
            single_digests, answering_peers = await self._find_single_copies(digests)
            if not await self._copy_single_items(single_digests, answering_peers):
                self._is_complete, self._next_check_s = False, monotonic_s() + RETRY_S
            self._checked_count = self._batch_end_count
        if self._batch_end_count <= self._checked_count:
            self._batch_end_count = self._index.added_count
            self._batch_due_s = monotonic_s() + NEW_ITEM_WAIT_S

    def _can_copy(self) -> bool:
        peers = capable_peers(self._peers, self._capabilities_of, CAPABILITY)
        return bool(self._index.totals.letters and self._validators().keys() & peers)

    def _can_check_new_items(self) -> bool:
        return self._is_current() and self._can_copy()

    def _network(self) -> object:
        return self._peers.connected(), self._validators()

    async def _find_single_copies(self, digests: set[bytes]) -> tuple[set[bytes], set[bytes]]:
        """Reduce `digests` to those that no peer reported. Return them and the peers that answered in full."""
        answering_peers = set[bytes]()
        for peer in capable_peers(self._peers, self._capabilities_of, CAPABILITY):
            remaining_digests = list(digests)
            for start in range(0, len(remaining_digests), DIGESTS_MAX):
                page = remaining_digests[start : start + DIGESTS_MAX]
                holdings = await self._requests.put(peer, CopyAsk(UNSENT, digests=page), ANSWER_S)
                if holdings is None or len(holdings) != len(page):
                    break
                digests.difference_update(
                    digest for digest, is_held in zip(page, holdings, strict=True) if is_held
                )
            else:
                answering_peers.add(peer)
        return digests, answering_peers

    async def _copy(self, digest: bytes, object_key: bytes, recipients: set[bytes]) -> bool:
        """Offer an item to the recipients in turn, and return whether one stored it."""
        copy = await self._service.read_copy(digest, object_key)
        if copy is not None:
            for peer in nearest_first(recipients, digest)[:TRIED_MAX]:
                if await self._requests.put(peer, CopyAsk(UNSENT, [], copy), ANSWER_S) is not None:
                    return True
        return False

    async def _answer(self, peer: bytes, request: CopyAsk) -> bytes:
        if request.copy is not None:
            await self._service.keep_copy(request.copy, self._validators().get(peer, OBSERVERS))
        elif not request.digests:  # The peer has restarted, and may have lost its copies.
            self.request_check()
        return bytes(await in_vault_thread(self._service.holds, request.digests))
