"""The device gateway: it receives readings, anchors them every minute, raises alerts and writes daily records.

    gateway = Gateway(session, book, owner)
    await gateway.begin()
    outcomes = await gateway.take(readings)
    await gateway.tick()  # normally once a minute

Readings are stored before they are acknowledged. All other work is driven from the database and retried until
the ledger has it, so an outage or a crash neither loses nor duplicates anything.
"""

from __future__ import annotations

import asyncio
from collections.abc import Collection, Mapping, Sequence
from contextlib import suppress
from datetime import tzinfo
from functools import partial
from typing import TYPE_CHECKING, Final, NamedTuple

from consilium.applications.devices import client, contract
from consilium.applications.devices.contract import MINUTE_MS
from consilium.applications.devices.database import alerts, minutes
from consilium.applications.devices.database.device_zones import zones_of
from consilium.applications.devices.database.erased_accounts import (
    identities_of,
    mark_erased,
    unmarked_patients,
)
from consilium.applications.devices.database.pruning import KEPT_MS, prune
from consilium.applications.devices.database.store import DeviceDatabase, Owner
from consilium.applications.devices.errors import CLOCK_BEHIND
from consilium.applications.devices.model.acceptance import Outcome
from consilium.applications.devices.model.readings import ClockNote, Names, Reading
from consilium.applications.devices.workflows.recording import DailyRecordResult, all_of, record_due
from consilium.client import Bookmark, Disclosure, RefusedByLedger, Session, erased_patients, log_disclosure
from consilium.contracts.api import identity
from consilium.database import TRANSIENT
from consilium.ledger.api import Refused

if TYPE_CHECKING:
    from consilium.database import DatabaseTransaction

SILENCE_MINUTES: Final = 5
"""The interval between checks for silent devices."""
ERASURE_CHECK_TIMEOUT_S: Final = 5.0
CLOCK_MS_MAX: Final = 5 * MINUTE_MS
"""How far the gateway's clock may lag behind the network's."""


class TickResult(NamedTuple):
    """The result of one tick: the number of roots anchored, the number of alerts raised and the days recorded."""

    anchored: int
    flagged: int
    recorded: Sequence[DailyRecordResult]


class Gateway:
    """A running device gateway that signs with `session`.

    `recorder` writes daily records for the institution, or is None if they are written elsewhere. Received data is
    retained for `kept_ms`, or is not deleted by this gateway if that is None.
    """

    def __init__(
        self,
        session: Session,
        book: DeviceDatabase,
        owner: Owner,
        recorder: Session | None = None,
        *,
        kept_ms: int | None = KEPT_MS,
    ) -> None:
        self._session = session
        self._book = book
        self._owner = owner
        self._recorder = recorder
        self._kept_ms = kept_ms
        self._asked_at = 0
        self._offline_until_ms = 0

    @property
    def now_ms(self) -> int:
        """The current time by the gateway's clock."""
        return self._session.clock_ms

    @property
    def minute(self) -> int:
        """The current minute, counted from 1970."""
        return self.now_ms // MINUTE_MS

    async def time_ms(self) -> int:
        """Return the current time, capped at one minute after the latest block.

        A clock that briefly jumps ahead must not cause early daily records, false silence alerts or future batches.
        """
        return min(self.now_ms, await self._session.tip_ms() + MINUTE_MS)

    async def begin(self) -> None:
        """Check the gateway's identity and clock, and record its start.

        Raises:
            Refused: `devices.not_a_gateway`, or `devices.clock_behind` because this clock is used to correct the
                devices' clocks.
        """
        who = await self._session.identity_of(self._session.identity)
        if who.kind not in (identity.APPLICATION, identity.INSTITUTION):
            raise contract.NOT_A_GATEWAY(who.kind)  # its batches could never be anchored
        ahead_ms = self._session.clock_ms - await self._session.tip_ms()
        if ahead_ms < -CLOCK_MS_MAX:
            raise CLOCK_BEHIND(f"by {-ahead_ms // 1000} s")
        gateway, secret = self._session.identity, self._owner.secret
        minute = await self.time_ms() // MINUTE_MS
        await self._book.change(lambda transaction: minutes.begin(transaction, gateway, secret, minute))

    async def take(self, came: Sequence[Reading | ClockNote]) -> list[Outcome | None]:
        """Durably store received readings and clock comparisons, and return their outcomes."""
        now_ms = self._session.clock_ms
        senders = {one.device for one in came}
        await self._check_erasures(await self._book.ask(partial(unmarked_patients, senders=senders)))
        return await self._book.take(came, now_ms)

    async def zones(self, senders: Collection[Names]) -> Mapping[Names, tzinfo]:
        """Return the configured time zones of those senders that have one."""
        return await self._book.ask(partial(zones_of, senders=senders)) if senders else {}

    async def _check_erasures(self, patients: Sequence[bytes]) -> None:
        """Mark those of the patients whom the ledger has erased, so that nothing new is stored about them.

        Readings must be stored during a network outage, so the check then pauses and the existing marks apply.
        """
        if not patients or self.now_ms < self._offline_until_ms:
            return
        try:
            async with asyncio.timeout(ERASURE_CHECK_TIMEOUT_S):
                erased = await erased_patients(self._session, patients)
        except (Refused, TimeoutError) as error:
            if isinstance(error, Refused) and not is_network_outage(error):
                raise
            self._offline_until_ms = self.now_ms + MINUTE_MS
            return
        if erased:
            await self._book.change(partial(mark_erased, patients=erased))

    async def tick(self, *, is_last: bool = False) -> TickResult:
        """Raise alerts, anchor completed minutes, write due daily records and prune old data.

        With `is_last`, the current minute is anchored too. Raises Refused if the network is unreachable or a clock
        is wrong.
        """
        async with self._book.alone():
            flagged = await self.flag()
            now_ms = await self.time_ms()
            anchored = await self.anchor(now_ms // MINUTE_MS + is_last)
            recorded: Sequence[DailyRecordResult] = ()
            if self._recorder is not None:
                recorded = await record_due(self._recorder, self._book, self._owner, now_ms)
            if self._kept_ms is not None:
                await self._book.change(partial(prune, now_ms=now_ms, kept_ms=self._kept_ms))
        return TickResult(anchored, flagged, recorded)

    async def anchor(self, minute: int) -> int:
        """Anchor all minutes before `minute` and return the number of roots submitted."""
        gateway, secret = self._session.identity, self._owner.secret
        count = 0
        await self._book.change(partial(minutes.reset_future_minutes, minute=self.minute))
        while waiting := await self._book.change(
            partial(minutes.pending_batches, gateway=gateway, secret=secret, minute=minute)
        ):
            for one in waiting:
                await client.anchor(self._session, one.body)
                await self._book.change(partial(minutes.anchored, gateway=gateway, place=one.place))
                count += 1
        return count

    async def anchor_during_import(self) -> None:
        """Anchor the completed minutes, because a batch is hashed in memory. An outage postpones this."""
        try:
            async with self._book.alone():
                await self.anchor(await self.time_ms() // MINUTE_MS)
        except Refused as refusal:
            if not is_network_outage(refusal):
                raise

    async def has_news(self) -> bool:
        """Return whether an alert is waiting to be submitted, which should not wait for the next minute."""
        return await self._book.ask(alerts.has_due)

    async def flag(self) -> int:
        """Check for silent devices, submit pending alerts to the ledger and return how many were submitted."""
        if self.minute >= self._asked_at + SILENCE_MINUTES:
            now_ms = await self.time_ms()
            self._asked_at = now_ms // MINUTE_MS
            await self._check_missing_data(now_ms)
        due = await self._book.ask(alerts.due)
        plans = {one.name: one.id for one in await self._book.ask(alerts.plans)} if due else {}
        for ended in {one.plan for one in due} - plans.keys():
            await self._book.change(partial(alerts.drop_plan, name=ended))
        return sum(await all_of(self._flag(one, plans[one.plan]) for one in due if one.plan in plans))

    async def _check_missing_data(self, now_ms: int) -> None:
        """Search for silent devices without the write lock, and take it only to create their alerts."""
        after: bytes | None = b""
        while after is not None:
            silent, after = await self._book.ask(partial(alerts.find_silent, now_ms=now_ms, after=after))
            if silent:
                await self._check_erasures(await self._book.ask(partial(identities_of, people=silent)))
                await self._book.change(partial(alerts.check_missing_data, people=silent, now_ms=now_ms))

    async def _flag(self, look: alerts.StoredAlert, plan: bytes) -> bool:
        """Submit one alert and return whether it is now on the ledger."""
        try:
            await client.flag(self._session, look.id, plan)
        except RefusedByLedger as refusal:
            if refusal.code == contract.UNKNOWN_PLAN.code:
                return False  # the plan is ending, and `drop_plan` will close the alert
            if refusal.code != contract.ID_TAKEN.code:
                raise
            (known,) = await client.looks(self._session, [look.id])
            if known is None or known.institution != self._owner.who:  # otherwise an earlier run submitted it
                await self._book.change(partial(alerts.regenerate_id, look=look.id))
                return False
        (known,) = await client.looks(self._session, [look.id])
        flagged_ms = self._session.clock_ms if known is None else known.flagged_ms
        await self._book.change(lambda transaction: alerts.flagged(transaction, look.id, flagged_ms))
        await log_alert(self._session, look.id, look.person, () if known is None else known.responders)
        return True


def disclosure_of(alert: bytes, responder: bytes) -> Disclosure:
    """Describe an alert for the patient's accounting of disclosures."""
    return Disclosure("devices", alert, responder, "TREAT")


async def log_alert(session: Session, alert: bytes, patient: bytes, responders: Sequence[bytes]) -> None:
    """Log a raised alert as a disclosure to each responder other than the session's institution.

    An alert must not fail because of the log. If the log is unavailable, `privacy.account` reports who responded.
    """
    with suppress(Refused):
        for responder in responders:
            if responder != session.identity:
                await log_disclosure(session, disclosure_of(alert, responder), [patient])


async def sync_alerts(session: Session, book: DeviceDatabase) -> list[alerts.StoredAlert]:
    """Update the local alerts with acknowledgements and closures from the ledger, and return the open ones."""
    known = [one for one in await book.ask(alerts.waiting) if one.state != "due"]
    found = await client.looks(session, [one.id for one in known])
    for one, look in zip(known, found, strict=True):
        told = await client.closing(session, one.id) if look is None else look
        if told is not None:
            await book.change(partial(_keep, look=one.id, told=told, now_ms=session.clock_ms))
    return await book.ask(alerts.waiting)


async def external_alerts(session: Session, book: DeviceDatabase, owner: Owner) -> dict[bytes, contract.Look]:
    """Return the open alerts that other institutions have assigned to this institution or to the signer.

    Only the institution that raised an alert knows the patient.
    """
    for who in dict.fromkeys((owner.who, session.identity)):
        seen = await Bookmark.resume(session.rpc, await book.ask(partial(alerts.cursor_of, subject=who)))
        named, cursor = await client.asked(session, who, seen.position)
        if named:
            await book.change(
                partial(alerts.store_external_alerts, subject=who, named=named, cursor=str(seen.at(cursor)))
            )
    named = await book.ask(alerts.asked)
    found = await client.looks(session, named)
    closed = [one for one, look in zip(named, found, strict=True) if look is None]
    if closed:
        await book.change(partial(alerts.drop_external_alerts, named=closed))
    return {one: look for one, look in zip(named, found, strict=True) if look is not None}


def _keep(
    transaction: DatabaseTransaction, look: bytes, told: contract.Look | contract.Looked, now_ms: int
) -> None:
    if told.answered_by is not None and told.answered_ms is not None:
        alerts.answered(transaction, look, told.answered_by, told.answered_ms)
    if isinstance(told, contract.Looked):
        alerts.closed(transaction, look, now_ms)


def is_network_outage(refusal: Refused) -> bool:
    """Return whether an error means only that the network or the database is unavailable for now."""
    return (
        refusal.code in TRANSIENT
        or refusal.code.partition(".")[0] in ("mempool", "rpc")
        or refusal.code == "transaction.expired"
    )
