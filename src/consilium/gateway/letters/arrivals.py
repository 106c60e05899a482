"""Put a letter into its addressee's inbox when another member says that he can read it, or has withdrawn it."""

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
from consilium.gateway.applications.context import Services
from consilium.gateway.referrals import access
from consilium.gateway.referrals.own_records import versions_of
from consilium.gateway.shared.listed_work import ListedWork
from consilium.runtime.jobs import Periodic

NOTICE_KIND: Final = "letter"
"""The notice's subject is the addressee, and its records are the letters."""
WITHDRAWAL_KIND: Final = "letter-withdrawn"
"""Its records are the letters and copies that no longer hold."""
POLL_INTERVAL_S: Final = 1.0


class Arrivals:
    """Declares the `job` that takes the notices."""

    def __init__(self, services: Services) -> None:
        self._services = services
        self._session = services.session
        notices = ListedWork[Notice](
            name="letters.notices",
            database=services.database,
            clock_ms=lambda: services.session.clock_ms,
            select=lambda transaction, limit: member_notices.received(
                transaction, (NOTICE_KIND, WITHDRAWAL_KIND), limit
            ),
            handle=self._take,
            identify=lambda notice: ItemId(
                notice.kind.encode() + notice.member + notice.patient + notice.subject, notice.patient
            ),
        )
        self.job = Periodic(notices.name, POLL_INTERVAL_S, notices.run, wait_first=False)

    async def _take(self, notice: Notice) -> None:
        """Check a notice against the ledger. The inbox asks the custodians whenever it shows the item."""
        session, database = self._session, self._services.database
        if notice.kind == WITHDRAWAL_KIND:
            await database.run(self._withdraw, notice)
            return
        await wait_until_visible(session.rpc)
        reader = await session.state(IDENTITIES, notice.subject)
        is_staff = reader is not None and (reader.kind, reader.sponsor) == (PRACTITIONER, session.identity)
        letters: list[tuple[Sequence[RecordLine], bool]] = []
        if is_staff or notice.subject == session.identity:
            scope = await access.scope_for(session, notice.subject, notice.patient)
            letters = [
                (history, history[-1].compartment not in scope.general)
                for history in await versions_of(session, notice.patient, notice.records)
                if history[-1].author == notice.member and history[-1].visible and scope.permits(history[-1])
            ]
        patient_name = await access.patient_name(self._services, notice.patient) if letters else ""

        def store() -> None:
            with database.write() as transaction:
                if member_notices.finish_unchanged(transaction, notice):
                    for history, is_sensitive in letters:
                        clinician = notice.subject if is_staff else b""
                        item = _item(notice, history, clinician, patient_name, is_sensitive=is_sensitive)
                        _deliver(transaction, item, session.clock_ms)

        await database.run(store)

    def _withdraw(self, notice: Notice) -> None:
        """Mark the letters that a member has announced as withdrawn, and open their items again."""
        with self._services.database.write() as transaction:
            if not member_notices.finish_unchanged(transaction, notice):
                return
            for item in inbox.of_patient(transaction, notice.patient):
                if (item.kind, item.source, item.audience) == ("letter", notice.member, ""):
                    parts = [
                        replace(part, change="withdrawn") if part.record in notice.records else part
                        for part in item.parts
                    ]
                    inbox.change(transaction, item.patient, item.name, parts, self._session.clock_ms)


def _item(
    notice: Notice, history: Sequence[RecordLine], clinician: bytes, patient_name: str, *, is_sensitive: bool
) -> inbox.Item:
    title = "Addressed to you" if clinician else "Addressed to your institution"
    line = history[-1]
    return inbox.Item(
        notice.patient,
        f"letter {history[0].record.hex()} to {notice.subject.hex()}",
        "letter",
        (
            inbox.Part(
                title, line.record, "DocumentReference", time_ms=line.anchored_ms, is_sensitive=is_sensitive
            ),
        ),
        source=notice.member,
        clinician=clinician,
        is_responsible=True,
        patient_name=patient_name,
    )


def _deliver(transaction: DatabaseTransaction, item: inbox.Item, now_ms: int) -> None:
    """Add an item, unless the addressee has the letter already because he follows the patient."""
    is_known = any(
        other.audience and item.clinician in (b"", other.clinician) and part.record == item.parts[0].record
        for other in inbox.of_patient(transaction, item.patient)
        for part in other.parts
    )
    if not is_known and not inbox.add(transaction, item, now_ms):
        inbox.change(transaction, item.patient, item.name, item.parts, now_ms)
