"""Evict open charts when ledger events may have ended their access decisions.

Only the contract could tell which decisions an event ends, so any relevant event about a patient (consent,
treatment) or a reader (key, licence, team) evicts their charts. The next request gets a new decision.

The watcher fails closed. While other institutions' records are open, it asks the validators every second whether
this node is in sync. Without a quorum or an event stream, it evicts those records.
"""

from __future__ import annotations

import asyncio
from collections.abc import Callable, Sequence
from typing import Final

import structlog
from nacl.utils import random

from consilium.client.events import EventCursor
from consilium.client.rpc import Cursor, RpcClient
from consilium.consensus.freshness import NEWEST_BYTES_MAX, Newest, is_signed, needed_height
from consilium.contracts.access import consent, death, emergency, mandates, treatment
from consilium.contracts.erasure import erasure_types
from consilium.contracts.kernel import settings
from consilium.contracts.kernel.operation import EventKind
from consilium.contracts.network import roles
from consilium.contracts.people import credentials, identity, preferences, representation, sessions, teams
from consilium.contracts.records import records, takeover
from consilium.contracts.writing import corrections, writing
from consilium.gateway.charts.cache import OpenCharts
from consilium.ledger import codec
from consilium.ledger.errors import Refused
from consilium.ledger.validators import Validator, ValidatorSet
from consilium.runtime.clock import monotonic_s
from consilium.runtime.periodic import Failure, Tolerance, periodically

LOST_S: Final = 1.0
"""How long the event stream may be down before other institutions' records are evicted."""
ASKED_EVERY_S: Final = 1.0
ANSWER_S: Final = 2.0
CONFIRMED_S: Final = 4.0
"""The maximum age of the quorum's last confirmation that this node is in sync."""
NONCE_BYTES: Final = 16

_ENDING: Final[tuple[EventKind, ...]] = (
    consent.GRANTED,
    consent.REVOKED,
    treatment.ENDED,
    mandates.WITHDRAWN,
    emergency.CLOSED,
    preferences.CHANGED,
    representation.DISMISSED,
    takeover.COMPLETED,
    erasure_types.CARRIED,
    records.EPOCH_BEGUN,
    writing.HIDDEN_BY,
    credentials.REVOKED,
    identity.KEY_REVOKED,
    identity.STATUS_CHANGED,
    sessions.ENDED,
    teams.LEFT,
)
"""Events that may end the decisions of their first subject, whether patient or reader."""
_FOR_ALL: Final = (settings.CHANGED, roles.ROLES_CHANGED)
"""Events that may end any decision."""
_NEWS: Final = (
    records.COMPLETED,
    corrections.CORRECTED,
    writing.CONFIRMED_BY,
    treatment.ATTESTED,
    mandates.ISSUED,
    emergency.DECLARED,
    death.VETOED,
    death.REVERSED,
)
"""Events that add records to the chart of their first subject, or let more of them be read."""
KINDS: Final = tuple(one.name for one in (*_ENDING, *_FOR_ALL, *_NEWS))


class RevocationWatcher:
    """Watches ledger events and the node's sync status, and evicts charts accordingly."""

    def __init__(
        self,
        rpc: RpcClient,
        chain_id: bytes,
        charts: OpenCharts,
        monotonic: Callable[[], float] = monotonic_s,
    ) -> None:
        self._rpc = rpc
        self._chain_id = chain_id
        self._charts = charts
        self._monotonic = monotonic
        self._hears = self._is_whole = False
        self.told = asyncio.Event()
        """Set once revocations can be detected."""
        self._update_cache()

    def _update_cache(self) -> None:
        """Tell the cache whether revocations can be detected."""
        self._charts.is_told = self._hears and self._is_whole
        if self._charts.is_told:
            self.told.set()
        else:
            self._charts.close_others()

    async def run(self) -> None:
        """Follow events and check the node's sync status until cancelled."""
        async with asyncio.TaskGroup() as group:
            group.create_task(self._follow())
            group.create_task(self._follow_certified())
            group.create_task(self._check_sync())

    async def _follow(self) -> None:
        """Act on each event as soon as it is committed. A revocation must not wait for the next block."""

        async def listen() -> None:
            height = int((await self._rpc.status())["height"])
            # The subscription below covers every later block.
            self._hears = True
            self._update_cache()
            async for item in self._rpc.subscribe(Cursor(height + 1, -1), KINDS, give_up_s=LOST_S):
                self._handle_event(item.event.kind, item.event.subjects)

        def report(failure: Failure) -> None:
            if self._hears:
                _log.warning("gateway.events_lost", code=failure.error.code, detail=failure.error.detail)
            self._hears = False
            self._update_cache()

        await periodically(LOST_S, listen, tolerance=Tolerance((Refused,), report))

    async def _follow_certified(self) -> None:
        """Mark a chart as outdated again once its new records are certified. A read before that could not open them."""
        cursor: EventCursor | None = None

        async def listen() -> None:
            nonlocal cursor
            cursor = cursor or await EventCursor.from_now(self._rpc, sorted(_NEWS_NAMES))
            async for item in cursor.follow():
                self._charts.note_news(item.event.subjects[0])

        await periodically(LOST_S, listen, tolerance=Tolerance((Refused,)))  # `_follow` reports a lost node.

    def _handle_event(self, kind: str, subjects: Sequence[bytes]) -> None:
        if kind in _FOR_ALL_NAMES:
            self._charts.close_all()
        elif kind in _NEWS_NAMES:
            self._charts.note_news(subjects[0])
        else:
            self._charts.close_of(subjects[0], erased=kind == erasure_types.CARRIED.name)

    async def _check_sync(self) -> None:
        """Check with the validators that the node is in sync, while other institutions' records are open."""
        confirmed_s = -CONFIRMED_S

        async def check() -> None:
            nonlocal confirmed_s
            asked_s = self._monotonic()
            if (self._is_whole and not self._charts.has_others) or await self._has_every_block():
                confirmed_s = asked_s
            is_whole = self._monotonic() - confirmed_s < CONFIRMED_S - ASKED_EVERY_S
            if is_whole is not self._is_whole:
                self._is_whole = is_whole
                self._update_cache()
                if not is_whole:
                    _log.warning("gateway.network_silent")

        await periodically(ASKED_EVERY_S, check)

    async def _has_every_block(self) -> bool:
        nonce = random(NONCE_BYTES)
        try:
            async with asyncio.timeout(ANSWER_S):
                answers = [
                    codec.decode(one, Newest, NEWEST_BYTES_MAX) for one in await self._rpc.newest(nonce)
                ]
                status = await self._rpc.status()
        except (Refused, TimeoutError):
            return False
        validators = ValidatorSet(
            [
                Validator(bytes.fromhex(one["key"]), bytes.fromhex(one["institution"]))
                for one in status["validators"]
            ]
        )
        heights = {
            one.validator: one.height
            for one in answers
            if one.nonce == nonce and is_signed(one, self._chain_id)
        }
        needed = needed_height(heights, [validators])
        return needed is not None and int(status["height"]) >= needed


_FOR_ALL_NAMES: Final = frozenset(one.name for one in _FOR_ALL)
_NEWS_NAMES: Final = frozenset(one.name for one in _NEWS)
_log = structlog.get_logger("gateway")
