"""Put a letter into its addressee's inbox when another member announces, corrects or withdraws it.

Notices can overtake each other. An item therefore shows the newest version that any notice has named, and the
withdrawal of a version is final.
"""

from __future__ import annotations

from collections.abc import Sequence
from typing import Final

from msgspec.structs import replace

from consilium.client.events import wait_until_visible
from consilium.client.operations.network.history import RecordLine
from consilium.contracts.people.identity import IDENTITIES, PRACTITIONER
from consilium.database import DatabaseTransaction, inbox, member_notices
from consilium.database.jobs import ItemId
from consilium.database.member_notices import Notice
from consilium.gateway.protocols.applications.context import Services
from consilium.gateway.shared.state.listed_work import ListedWork
from consilium.gateway.workflows.referrals import access
from consilium.gateway.workflows.referrals.own_records import versions_of
from consilium.runtime.jobs import Periodic

NOTICE_KIND: Final = "letter"
"""The notice's subject is the addressee, and its records are the letters."""
WITHDRAWAL_KIND: Final = "letter-withdrawn"
"""Its records are the letters and copies that no longer hold."""
CORRECTION_KIND: Final = "letter-corrected"
"""Its records are the letters whose separate files have changed, which gives a letter no new version."""
POLL_INTERVAL_S: Final = 1.0
_CHANGES: Final[dict[str, inbox.Change]] = {
    NOTICE_KIND: "",
    CORRECTION_KIND: "corrected",
    WITHDRAWAL_KIND: "withdrawn",
}


class Arrivals:
    """Declares the `job` that takes the notices."""

    def __init__(self, services: Services) -> None:
        self._services = services
        self._session = services.session
        notices = ListedWork[Notice](
            name="letters.notices",
            database=services.database,
            clock_ms=lambda: services.session.clock_ms,
            select=lambda transaction, limit: member_notices.received(transaction, tuple(_CHANGES), limit),
            handle=self._take,
            identify=lambda notice: ItemId(
                notice.kind.encode() + notice.member + notice.patient + notice.subject, notice.patient
            ),
        )
        self.job = Periodic(notices.name, POLL_INTERVAL_S, notices.run, wait_first=False)

    async def _take(self, notice: Notice) -> None:
        """Check a notice against the ledger. The inbox asks the custodians whenever it shows the item."""
        session, database = self._session, self._services.database
        is_withdrawal = notice.kind == WITHDRAWAL_KIND
        tip_ms, unsettled_ids = await session.tip_ms(), set(notice.records)
        await wait_until_visible(session.rpc)
        reader = await session.state(IDENTITIES, notice.subject)
        is_staff = reader is not None and (reader.kind, reader.sponsor) == (PRACTITIONER, session.identity)
        letters: list[tuple[Sequence[RecordLine], RecordLine, bool]] = []
        if is_staff or notice.subject == session.identity:
            scope = await access.scope_for(session, notice.subject, notice.patient)
            for history in await versions_of(session, notice.patient, notice.records):
                line = next(line for line in reversed(history) if line.record in notice.records)
                is_accepted = (
                    line.author == notice.member and line.visible and (is_withdrawal or scope.permits(line))
                )
                if is_accepted:
                    letters.append((history, line, line.compartment not in scope.general))
                if is_accepted or not line.visible:
                    unsettled_ids.difference_update(version.record for version in history)
        if unsettled_ids:
            notice.require_blocks(tip_ms)
        needs_name = bool(letters) and not is_withdrawal
        patient_name = await access.patient_name(self._services, notice.patient) if needs_name else ""

        def store() -> None:
            with database.write() as transaction:
                if not member_notices.finish_unchanged(transaction, notice):
                    return
                if is_withdrawal:
                    _withdraw(transaction, notice, session.clock_ms)
                for history, line, is_sensitive in letters:
                    version_ids = [version.record for version in history]
                    part = inbox.Part(
                        "Addressed to you" if is_staff else "Addressed to your institution",
                        line.record,
                        "DocumentReference",
                        time_ms=line.anchored_ms,
                        is_sensitive=is_sensitive,
                        change=_CHANGES[notice.kind],
                    )
                    item = inbox.Item(
                        notice.patient,
                        f"letter {version_ids[0].hex()} to {notice.subject.hex()}",
                        "letter",
                        (part,),
                        source=notice.member,
                        clinician=notice.subject if is_staff else b"",
                        is_responsible=True,
                        patient_name=patient_name,
                    )
                    _deliver(transaction, item, version_ids, session.clock_ms)

        await database.run(store)


def _withdraw(transaction: DatabaseTransaction, notice: Notice, now_ms: int) -> None:
    """Mark the withdrawn records in every addressee's item, even if that addressee has left the institution."""
    for item in inbox.of_patient(transaction, notice.patient):
        if (item.kind, item.source, item.audience) == ("letter", notice.member, ""):
            inbox.change(
                transaction, item.patient, item.name, _marked(item, notice.records, "withdrawn"), now_ms
            )


def _marked(item: inbox.Item, record_ids: Sequence[bytes], change: inbox.Change) -> tuple[inbox.Part, ...]:
    return tuple(replace(part, change=change) if part.record in record_ids else part for part in item.parts)


def _deliver(
    transaction: DatabaseTransaction, item: inbox.Item, version_ids: Sequence[bytes], now_ms: int
) -> None:
    """Add or update a letter's item. An addressee who has it because he follows the patient gets no second one."""
    (part,) = item.parts
    current_ids = version_ids[version_ids.index(part.record) :]
    followed_items = [
        other
        for other in inbox.of_patient(transaction, item.patient)
        if other.audience and item.clinician in (b"", other.clinician)
        if any(known.record in current_ids for known in other.parts)
    ]
    for other in followed_items if part.change == "corrected" else ():
        if any(known.record == part.record and known.change in ("", "corrected") for known in other.parts):
            parts = _marked(other, [part.record], "corrected")
            inbox.save(transaction, replace(inbox.reopened(other, now_ms), parts=parts))
    stored = inbox.find(transaction, item.patient, item.name)
    if stored is None:
        if part.change == "withdrawn":  # The closed item waits for the notice that this one has overtaken.
            inbox.add(transaction, item, now_ms)
            inbox.close(transaction, item.patient, item.name, now_ms)
        elif not followed_items:
            inbox.add(transaction, item, now_ms)
        return
    (stored_part,) = stored.parts
    is_unannounced = stored.acknowledgement is not None and not stored.acknowledgement.person
    is_news = stored_part.record not in current_ids or (
        stored_part.record == part.record and part.change == "corrected" and stored_part.change != "withdrawn"
    )
    if is_news or (is_unannounced and part.change != "withdrawn" and not followed_items):
        stored = replace(stored, patient_name=item.patient_name or stored.patient_name)
        parts = item.parts if is_news else stored.parts
        inbox.save(transaction, replace(inbox.reopened(stored, now_ms), parts=parts))
