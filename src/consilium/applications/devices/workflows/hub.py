"""The device gateway: it receives readings, anchors them every minute, raises alerts and writes daily records.

    gateway = Gateway(session, database, owner)
    await gateway.begin()
    outcomes = await gateway.ingest(readings)
    await gateway.tick()  # normally once a minute

Readings are stored before they are acknowledged. All other work is driven from the database and retried until
the ledger has it, so an outage or a crash neither loses nor duplicates anything.
"""

from __future__ import annotations

import asyncio
from collections.abc import Awaitable, Callable, Collection, Mapping, Sequence
from contextlib import suppress
from datetime import tzinfo
from functools import partial
from typing import TYPE_CHECKING, Final, NamedTuple

from consilium.appkit import ItemId, JobItems, Nature, nature_of
from consilium.applications.devices import client, contract
from consilium.applications.devices.contract import MINUTE_MS
from consilium.applications.devices.database import alerts, minutes
from consilium.applications.devices.database.device_zones import FormerZone, former_zones_of, zones_of
from consilium.applications.devices.database.erased_accounts import (
    identities_of,
    mark_erased,
    unmarked_patients,
)
from consilium.applications.devices.database.pruning import prune
from consilium.applications.devices.database.store import DeviceDatabase, Owner
from consilium.applications.devices.errors import CLOCK_BEHIND
from consilium.applications.devices.model.acceptance import Outcome
from consilium.applications.devices.model.readings import ClockNote, Names, Reading
from consilium.applications.devices.workflows.recording import (
    DailyRecordResult,
    all_of,
    record_due,
    record_in_job,
)
from consilium.client import Bookmark, Disclosure, RefusedByLedger, Session, erased_patients, log_disclosure
from consilium.contracts.api import identity
from consilium.ledger.api import Refused

if TYPE_CHECKING:
    from consilium.database import DatabaseTransaction, PatientRef

SILENCE_MINUTES: Final = 5
"""The interval between checks for silent devices."""
ALERTS_AT_ONCE: Final = 256
ALERT_RETRY_S_MAX: Final = 10.0
ERASURE_CHECK_TIMEOUT_S: Final = 5.0
CLOCK_MS_MAX: Final = 5 * MINUTE_MS
"""How far the gateway's clock may lag behind the network's."""


class TickResult(NamedTuple):
    """The result of one periodic run of the device gateway: the number of Merkle roots submitted to the ledger, the
    number of alerts raised, and the daily records written.
    """

    anchored: int
    flagged: int
    recorded: Sequence[DailyRecordResult]


class Gateway:
    """A running device gateway that signs with `session`.

    `recorder` writes daily records for the institution, or is None if they are written elsewhere. `retention` returns
    the retention period in milliseconds. It is called before each deletion, because the institution can change the
    period while the gateway runs. The gateway deletes nothing if `retention` is None or returns None.
    """

    def __init__(
        self,
        session: Session,
        database: DeviceDatabase,
        owner: Owner,
        recorder: Session | None = None,
        *,
        retention: Callable[[], Awaitable[int | None]] | None = None,
    ) -> None:
        self._session = session
        self._database = database
        self._owner = owner
        self._recorder = recorder
        self._retention = retention
        self._silence_check_ms = 0
        """When the latest search for silent devices began. Its later rounds check the patients who were due then."""
        self._has_due_checks = self._has_due_days = False
        self._offline_until_ms = 0

    @property
    def now_ms(self) -> int:
        """The current time by the gateway's clock."""
        return self._session.clock_ms

    @property
    def minute(self) -> int:
        """The current minute, counted from 1970."""
        return self.now_ms // MINUTE_MS

    @property
    def has_backlog(self) -> bool:
        """Whether the last `tick` in a job has left work for the next one, which should not wait for a minute."""
        return self._has_due_checks or self._has_due_days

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
        signer_identity = await self._session.identity_of(self._session.identity)
        if signer_identity.kind not in (identity.APPLICATION, identity.INSTITUTION):
            raise contract.NOT_A_GATEWAY(signer_identity.kind)  # its batches could never be anchored
        ahead_ms = self._session.clock_ms - await self._session.tip_ms()
        if ahead_ms < -CLOCK_MS_MAX:
            raise CLOCK_BEHIND(f"it is behind by {-ahead_ms // 1000} s")
        gateway_id, secret = self._session.identity, self._owner.secret
        minute = await self.time_ms() // MINUTE_MS
        await self._database.change(
            lambda transaction: minutes.begin(transaction, gateway_id, secret, minute)
        )

    async def ingest(self, received: Sequence[Reading | ClockNote]) -> list[Outcome | None]:
        """Durably store received readings and clock comparisons, and return their outcomes."""
        now_ms = self._session.clock_ms
        senders = {message.device for message in received}
        await self._check_erasures(await self._database.ask(partial(unmarked_patients, senders=senders)))
        return await self._database.take(received, now_ms)

    async def zones(self, senders: Collection[Names]) -> Mapping[Names, tzinfo]:
        """Return the configured time zones of those senders that have one."""
        return await self._database.ask(partial(zones_of, senders=senders)) if senders else {}

    async def former_zones(self, senders: Collection[Names]) -> Mapping[Names, Sequence[FormerZone]]:
        """Return the earlier time zones of those senders whose zone has changed."""
        return await self._database.ask(partial(former_zones_of, senders=senders)) if senders else {}

    async def stored_entries(self, readings: Sequence[Reading]) -> list[int | None]:
        """Return each reading's log entry if it is already stored with this time, or else None."""
        return await self._database.stored_entries(readings, self.now_ms)

    async def _check_erasures(self, patients: Sequence[bytes]) -> None:
        """Flag in the local database the patients that the ledger reports as erased, so that nothing new is stored
        about them.

        Readings must be stored even during a network outage. The check then pauses for a minute, and the existing flags
        apply.
        """
        if not patients or self.now_ms < self._offline_until_ms:
            return
        try:
            async with asyncio.timeout(ERASURE_CHECK_TIMEOUT_S):
                erased_ids = await erased_patients(self._session, patients)
        except (Refused, TimeoutError) as error:
            if isinstance(error, Refused) and not is_network_outage(error):
                raise
            self._offline_until_ms = self.now_ms + MINUTE_MS
            return
        if erased_ids:
            await self._database.change(partial(mark_erased, patients=erased_ids))

    async def tick(self, *, is_last: bool = False, job_items: JobItems | None = None) -> TickResult:
        """Raise alerts, anchor completed minutes, write due daily records and prune old data.

        With `is_last`, the current minute is anchored too. Raises Refused if the network is unreachable or a clock
        is wrong. With `job_items`, it checks one page of patients and records one page of days (see `has_backlog`). An
        alert or a day that fails is then stored, and the result lists no daily records.
        """
        async with self._database.exclusive():
            alert_count = await self.submit_alerts(job_items)
            now_ms = await self.time_ms()
            root_count = await self.anchor(now_ms // MINUTE_MS + is_last)
            daily_records: Sequence[DailyRecordResult] = ()
            if self._recorder is not None and job_items is not None:
                self._has_due_days = await record_in_job(
                    self._recorder, self._database, self._owner, now_ms, job_items.part("days")
                )
            elif self._recorder is not None:
                daily_records = await record_due(self._recorder, self._database, self._owner, now_ms)
            if self._retention is not None and (retention_ms := await self._retention()) is not None:
                shows_failed_days = self._recorder is not None and job_items is not None
                await self._database.change(
                    partial(
                        prune, now_ms=now_ms, retention_ms=retention_ms, keeps_unrecorded=shows_failed_days
                    )
                )
        return TickResult(root_count, alert_count, daily_records)

    async def anchor(self, minute: int) -> int:
        """Anchor the log of every minute before `minute` on the ledger, and return the number of Merkle roots
        submitted.
        """
        gateway_id, secret = self._session.identity, self._owner.secret
        root_count = 0
        await self._database.change(partial(minutes.reset_future_minutes, minute=self.minute))
        while pending_batches := await self._database.change(
            partial(minutes.pending_batches, gateway_id=gateway_id, secret=secret, minute=minute)
        ):
            for batch in pending_batches:
                await client.anchor(self._session, batch.body)
                await self._database.change(
                    partial(minutes.mark_anchored, gateway_id=gateway_id, batch_index=batch.position)
                )
                root_count += 1
        return root_count

    async def anchor_during_import(self) -> None:
        """Anchor the completed minutes during a long import, so that no batch grows too large to hash in memory.

        Anchoring is postponed if the network is unavailable.
        """
        try:
            async with self._database.exclusive():
                await self.anchor(await self.time_ms() // MINUTE_MS)
        except Refused as refusal:
            if not is_network_outage(refusal):
                raise

    async def has_pending_alerts(self) -> bool:
        """Return whether an alert is waiting to be submitted. The caller should then not wait for the next minute."""
        return await self._database.ask(alerts.has_due)

    async def submit_alerts(self, job_items: JobItems | None = None) -> int:
        """Check for silent devices, submit pending alerts to the ledger and return how many were submitted."""
        if is_due := self.minute >= self._silence_check_ms // MINUTE_MS + SILENCE_MINUTES:
            self._silence_check_ms = await self.time_ms()
        if job_items is None:
            while is_due:
                is_due = await self._check_missing_data(self._silence_check_ms)
        elif is_due or self._has_due_checks:
            self._has_due_checks = (
                False  # A check that raises an error must not hold up the next round's alerts.
            )
            self._has_due_checks = await self._check_missing_data_in_job(
                self._silence_check_ms, job_items.part("silence")
            )
        due_alerts = await self._database.ask(alerts.due)
        plan_ids_by_name = (
            {plan.name: plan.id for plan in await self._database.ask(alerts.plans)} if due_alerts else {}
        )
        for ended_plan in {alert.plan for alert in due_alerts} - plan_ids_by_name.keys():
            await self._database.change(partial(alerts.drop_plan, name=ended_plan))
        due_alerts = [alert for alert in due_alerts if alert.plan in plan_ids_by_name]
        outcomes: list[bool] = []

        async def submit(alert: alerts.StoredAlert) -> None:
            outcomes.append(await self._submit_alert(alert, plan_ids_by_name[alert.plan]))

        if job_items is None:
            await all_of(map(submit, due_alerts))
        else:
            await job_items.part("alerts").for_each(
                due_alerts,
                submit,
                lambda alert: ItemId(alert.id, alert.person),
                items_at_once=ALERTS_AT_ONCE,
                delay_s_max=ALERT_RETRY_S_MAX,
            )
        return sum(outcomes)

    async def _check_missing_data(self, now_ms: int) -> bool:
        """Create alerts for the silent devices of one page of due patients, and return whether more may be due."""
        due_patients, silent_patients = await self._database.ask(partial(alerts.find_silent, now_ms=now_ms))
        if silent_patients:
            await self._check_erasures(
                await self._database.ask(partial(identities_of, patient_refs=silent_patients))
            )
            await self._database.change(
                partial(alerts.check_missing_data, patient_refs=silent_patients, now_ms=now_ms)
            )
        if due_patients:
            await self._database.change(
                partial(alerts.schedule_silence_checks, patient_refs=due_patients, now_ms=now_ms)
            )
        return len(due_patients) >= alerts.PATIENTS_PER_PAGE

    async def _check_missing_data_in_job(self, now_ms: int, job_items: JobItems) -> bool:
        """Act as `_check_missing_data`. If the page fails, check its patients one at a time."""

        async def check(patient_ref: PatientRef) -> None:
            await self._check_erasures(
                await self._database.ask(partial(identities_of, patient_refs=[patient_ref]))
            )
            for step in (alerts.check_missing_data, alerts.schedule_silence_checks):
                await self._database.change(partial(step, patient_refs=[patient_ref], now_ms=now_ms))

        with suppress(Exception):  # The check of a single patient meets the error again, and stores it.
            if await self._check_missing_data(now_ms):
                return True
        limit = await job_items.page_size(alerts.PATIENTS_PER_PAGE)
        remaining = await self._database.ask(
            partial(alerts.due_for_silence_check, now_ms=now_ms, limit=limit)
        )
        await job_items.for_each(
            remaining,
            check,
            lambda patient_ref: ItemId(patient_ref, patient_ref=patient_ref),
            is_complete=len(remaining) < limit,
        )
        return len(remaining) >= limit

    async def _submit_alert(self, alert: alerts.StoredAlert, plan_id: bytes) -> bool:
        """Submit one alert and return whether it is now on the ledger."""
        try:
            await client.flag(self._session, alert.id, plan_id)
        except RefusedByLedger as refusal:
            if refusal.code == contract.UNKNOWN_PLAN.code:
                return False  # the plan is ending, and `drop_plan` will close the alert
            if refusal.code != contract.ID_TAKEN.code:
                raise
            (ledger_alert,) = await client.looks(self._session, [alert.id])
            if (
                ledger_alert is None or ledger_alert.institution != self._owner.who
            ):  # otherwise an earlier run submitted it
                await self._database.change(partial(alerts.regenerate_id, alert_id=alert.id))
                return False
        (ledger_alert,) = await client.looks(self._session, [alert.id])
        flagged_ms = self._session.clock_ms if ledger_alert is None else ledger_alert.flagged_ms
        await self._database.change(lambda transaction: alerts.mark_raised(transaction, alert.id, flagged_ms))
        await log_alert(
            self._session, alert.id, alert.person, () if ledger_alert is None else ledger_alert.responders
        )
        return True


def disclosure_of(alert_id: bytes, responder_id: bytes) -> Disclosure:
    """Describe an alert for the patient's accounting of disclosures."""
    return Disclosure("devices", alert_id, responder_id, "TREAT")


async def log_alert(session: Session, alert_id: bytes, patient: bytes, responders: Sequence[bytes]) -> None:
    """Log a raised alert as a disclosure to each responder other than the session's institution.

    An alert must not fail because of the log. If the log is unavailable, `privacy.account` reports who responded.
    """
    with suppress(Refused):
        for responder in responders:
            if responder != session.identity:
                await log_disclosure(session, disclosure_of(alert_id, responder), [patient])


async def sync_alerts(session: Session, database: DeviceDatabase) -> list[alerts.StoredAlert]:
    """Update the local alerts with acknowledgements and closures from the ledger, and return the open ones."""
    submitted_alerts = [alert for alert in await database.ask(alerts.open_alerts) if alert.state != "due"]
    ledger_alerts = await client.looks(session, [alert.id for alert in submitted_alerts])
    for alert, ledger_alert in zip(submitted_alerts, ledger_alerts, strict=True):
        ledger_status = await client.closing(session, alert.id) if ledger_alert is None else ledger_alert
        if ledger_status is not None:
            await database.change(
                partial(
                    _store_alert_status,
                    alert_id=alert.id,
                    ledger_status=ledger_status,
                    now_ms=session.clock_ms,
                )
            )
    return await database.ask(alerts.open_alerts)


async def external_alerts(
    session: Session, database: DeviceDatabase, owner: Owner
) -> dict[bytes, contract.Look]:
    """Return the open alerts that other institutions have assigned to this institution or to the signer.

    Only the institution that raised an alert knows the patient.
    """
    for responder in dict.fromkeys((owner.who, session.identity)):
        bookmark = await Bookmark.resume(
            session.rpc, await database.ask(partial(alerts.cursor_of, responder_id=responder))
        )
        alert_ids, cursor = await client.asked(session, responder, bookmark.position)
        if alert_ids:
            await database.change(
                partial(
                    alerts.store_external_alerts,
                    responder_id=responder,
                    alert_ids=alert_ids,
                    cursor=str(bookmark.at(cursor)),
                )
            )
    alert_ids = await database.ask(alerts.external_alert_ids)
    ledger_alerts = await client.looks(session, alert_ids)
    closed_ids = [
        alert_id
        for alert_id, ledger_alert in zip(alert_ids, ledger_alerts, strict=True)
        if ledger_alert is None
    ]
    if closed_ids:
        await database.change(partial(alerts.drop_external_alerts, alert_ids=closed_ids))
    return {
        alert_id: ledger_alert
        for alert_id, ledger_alert in zip(alert_ids, ledger_alerts, strict=True)
        if ledger_alert is not None
    }


def _store_alert_status(
    transaction: DatabaseTransaction,
    alert_id: bytes,
    ledger_status: contract.Look | contract.Looked,
    now_ms: int,
) -> None:
    if ledger_status.answered_by is not None and ledger_status.answered_ms is not None:
        alerts.mark_acknowledged(transaction, alert_id, ledger_status.answered_by, ledger_status.answered_ms)
    if isinstance(ledger_status, contract.Looked):
        alerts.mark_closed(transaction, alert_id, now_ms)


def is_network_outage(refusal: Refused) -> bool:
    """Return whether an error means only that the network or the database is unavailable for now."""
    return nature_of(refusal) is not Nature.FINAL
