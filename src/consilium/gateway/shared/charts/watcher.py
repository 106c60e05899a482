"""Evict open charts when ledger events may have ended their access decisions.

Only the contract could tell which decisions an event ends, so any relevant event about a patient (consent,
treatment) or a reader (key, licence, team) evicts their charts. The next request gets a new decision.

The watcher fails closed. While other institutions' records are open, it asks the validators every second whether
this node is in sync. Without a quorum or an event stream, it evicts those records.
"""

from __future__ import annotations

import asyncio
from collections.abc import Callable, Sequence
from contextlib import suppress
from typing import Final

import structlog
from nacl.utils import random

from consilium.client.events import EventCursor
from consilium.client.rpc import Cursor, RpcClient
from consilium.consensus.freshness import NEWEST_BYTES_MAX, Newest, is_signed, needed_height
from consilium.contracts.access import consent, death, delegation, emergency, lost_keys, mandates, treatment
from consilium.contracts.erasure import erasure_types
from consilium.contracts.kernel import settings
from consilium.contracts.kernel.operation import EventKind
from consilium.contracts.network import roles
from consilium.contracts.people import (
    choices,
    credentials,
    identity,
    preferences,
    representation,
    sessions,
    teams,
)
from consilium.contracts.records import records, takeover
from consilium.contracts.writing import corrections, writing
from consilium.gateway.shared.charts.cache import OpenCharts
from consilium.ledger import codec
from consilium.ledger.errors import Refused
from consilium.ledger.execution import EVENT_BYTES_MAX
from consilium.ledger.validators import Validator, ValidatorSet
from consilium.runtime.clock import monotonic_s
from consilium.runtime.periodic import Failure, Tolerance, periodically

LOST_S: Final = 1.0
"""How long the event stream may be down before other institutions' records are evicted."""
SYNC_CHECK_INTERVAL_S: Final = 1.0
SYNC_CHECK_TIMEOUT_S: Final = 2.0
CONFIRMED_S: Final = 4.0
"""The maximum age of the validator quorum's last confirmation that this node is in sync."""
NONCE_BYTES: Final = 16

_REVOKING_EVENTS: Final[tuple[EventKind, ...]] = (
    consent.GRANTED,
    consent.REVOKED,
    treatment.ENDED,
    mandates.WITHDRAWN,
    emergency.CLOSED,
    preferences.CHANGED,
    choices.CHOSEN,
    representation.DISMISSED,
    takeover.COMPLETED,
    erasure_types.CARRIED,
    records.EPOCH_BEGUN,
    writing.HIDDEN_BY,
    credentials.REVOKED,
    identity.KEY_REVOKED,
    identity.STATUS_CHANGED,
    sessions.ENDED,
    teams.JOINED,
    teams.LEFT,
)
"""Ledger events that may end the access decisions of their first subject: a patient, reader or grantor."""
_GLOBAL_EVENTS: Final = (settings.CHANGED, roles.ROLES_CHANGED, choices.RULE_CHANGED)
"""Events that may end any decision."""
_UPDATE_EVENTS: Final = (
    records.COMPLETED,
    corrections.CORRECTED,
    writing.CONFIRMED_BY,
    treatment.ATTESTED,
    mandates.ISSUED,
    emergency.DECLARED,
    death.VETOED,
    death.REVERSED,
    delegation.PASSED_ON,
    lost_keys.REVIEWED,
    credentials.ISSUED,
)
"""Ledger events that add records to a chart or make more of them readable. The event's first subject is the patient or
the reader.
"""
KINDS: Final = tuple(event_kind.name for event_kind in (*_REVOKING_EVENTS, *_GLOBAL_EVENTS, *_UPDATE_EVENTS))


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
        self._is_subscribed = self._is_in_sync = False
        self.ready = asyncio.Event()
        """Set once revocations can be detected."""
        self._update_cache()

    def _update_cache(self) -> None:
        """Tell the cache whether revocations can be detected."""
        self._charts.is_receiving_events = self._is_subscribed and self._is_in_sync
        if self._charts.is_receiving_events:
            self.ready.set()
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
            self._is_subscribed = True
            self._update_cache()
            async for notification in self._rpc.subscribe(Cursor(height + 1, -1), KINDS, give_up_s=LOST_S):
                self._handle_event(notification.event.kind, notification.event.subjects)

        def report(failure: Failure) -> None:
            if self._is_subscribed:
                _log.warning("gateway.events_lost", code=failure.error.code, detail=failure.error.detail)
            self._is_subscribed = False
            self._update_cache()

        await periodically(LOST_S, listen, tolerance=Tolerance((Refused,), report))

    async def _follow_certified(self) -> None:
        """Mark a chart as outdated again once a change to its records is certified. An earlier read may miss it."""
        cursor: EventCursor | None = None

        async def listen() -> None:
            nonlocal cursor
            cursor = cursor or await EventCursor.from_now(self._rpc, sorted(_RECORD_EVENT_NAMES))
            async for notification in cursor.follow():
                # Custodians refuse a moved record from the request for its erasure on. `KINDS` has no room for it.
                is_erasure = notification.event.kind == erasure_types.REQUESTED.name
                update = self._charts.close_of if is_erasure else self._charts.mark_outdated
                update(notification.event.subjects[0])
                if notification.event.kind == corrections.CORRECTED.name:
                    await self._close_if_relabelled(notification.event.data)

        await periodically(LOST_S, listen, tolerance=Tolerance((Refused,)))  # `_follow` reports a lost node.

    async def _close_if_relabelled(self, event_data: bytes) -> None:
        """Remove a patient from stored exports if a correction adds a category. Unlike a chart, they are not reread."""
        if not any(listener.has_others for listener in self._charts.listeners):
            return
        correction = codec.decode(event_data, corrections.Corrected, EVENT_BYTES_MAX)
        with suppress(Refused):  # If the node cannot answer, the record may have been relabelled.
            if await self._compartments(correction.record) <= await self._compartments(correction.outdated):
                return
        self._charts.close_of(correction.patient)

    async def _compartments(self, record_id: bytes) -> set[bytes]:
        encoded_record, _ = await self._rpc.state(records.RECORDS.key(record_id))
        record = None if encoded_record is None else records.RECORDS.decode(encoded_record)
        return set() if record is None else {record.compartment, *record.also}

    def _handle_event(self, event_name: str, subjects: Sequence[bytes]) -> None:
        if event_name in _GLOBAL_EVENT_NAMES:
            self._charts.close_all()
        elif event_name in _UPDATE_EVENT_NAMES:
            self._charts.mark_outdated(subjects[0])
        else:
            self._charts.close_of(subjects[0], erased=event_name == erasure_types.CARRIED.name)

    async def _check_sync(self) -> None:
        """Check with the validators that the node is in sync, while other institutions' records are open."""
        confirmed_s = -CONFIRMED_S

        async def check() -> None:
            nonlocal confirmed_s
            check_started_s = self._monotonic()
            if (self._is_in_sync and not self._charts.has_others) or await self._has_every_block():
                confirmed_s = check_started_s
            is_in_sync = self._monotonic() - confirmed_s < CONFIRMED_S - SYNC_CHECK_INTERVAL_S
            if is_in_sync is not self._is_in_sync:
                self._is_in_sync = is_in_sync
                self._update_cache()
                if not is_in_sync:
                    _log.warning("gateway.network_silent")

        await periodically(SYNC_CHECK_INTERVAL_S, check)

    async def _has_every_block(self) -> bool:
        nonce = random(NONCE_BYTES)
        try:
            async with asyncio.timeout(SYNC_CHECK_TIMEOUT_S):
                height_reports = [
                    codec.decode(encoded_report, Newest, NEWEST_BYTES_MAX)
                    for encoded_report in await self._rpc.newest(nonce)
                ]
                status = await self._rpc.status()
        except Refused, TimeoutError:
            return False
        validators = ValidatorSet(
            [
                Validator(bytes.fromhex(validator["key"]), bytes.fromhex(validator["institution"]))
                for validator in status["validators"]
            ]
        )
        heights = {
            report.validator: report.height
            for report in height_reports
            if report.nonce == nonce and is_signed(report, self._chain_id)
        }
        required_height = needed_height(heights, [validators])
        return required_height is not None and int(status["height"]) >= required_height


_GLOBAL_EVENT_NAMES: Final = frozenset(event_kind.name for event_kind in _GLOBAL_EVENTS)
_UPDATE_EVENT_NAMES: Final = frozenset(event_kind.name for event_kind in _UPDATE_EVENTS)
_RECORD_EVENT_NAMES: Final = _UPDATE_EVENT_NAMES | {
    event_kind.name for event_kind in (writing.HIDDEN_BY, erasure_types.REQUESTED, erasure_types.CARRIED)
}
_log = structlog.get_logger("gateway")
