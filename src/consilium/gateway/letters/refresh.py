"""Work out whether a letter's addressee can read it, and then tell the sender, the patient or the addressee.

Every answer is a prediction from certified state, so the addressee learns nothing until there is something to read.
"""

from __future__ import annotations

from collections.abc import Sequence
from typing import Any, Final, NamedTuple

from msgspec.structs import replace

from consilium.appkit import deaths
from consilium.client import notifications
from consilium.client.operations.charts.scope import Scope
from consilium.client.operations.network.history import RecordLine
from consilium.contracts.kernel.calendar import DAY_MS
from consilium.database import DatabaseTransaction, addressed_letters, inbox, member_notices, referrals
from consilium.database.addressed_letters import EARLIER_RELEASES_MAX, AddressedLetter, State
from consilium.database.jobs import WorkQueue
from consilium.database.member_notices import Notice
from consilium.formats.fhir.display import mapping
from consilium.formats.fhir.letters import addressees_of, original_of
from consilium.formats.fhir.values import parts, text
from consilium.gateway.applications.context import Services
from consilium.gateway.core.requester import FhirRequester
from consilium.gateway.letters import copies, releases
from consilium.gateway.letters.arrivals import NOTICE_KIND
from consilium.gateway.letters.collector import RECENT_MS
from consilium.gateway.letters.own_letters import Doctors, read_letter
from consilium.gateway.referrals import access
from consilium.gateway.referrals.own_records import versions_of
from consilium.gateway.writes.requests import WriteRequest
from consilium.ingest.classification.classifier import label_classes
from consilium.ingest.classification.imaging import security_labels
from consilium.ingest.classification.institution_table import table_of
from consilium.ingest.matching.reconciliation import OwnRecord
from consilium.ingest.validation.sender_addresses import DELETED

LETTERS_AT_ONCE: Final = 4
REFRESH_TIMEOUT_S: Final = 1_800.0
"""A look may have to read much of a very large chart."""
RETRY_S_MAX: Final = 30.0
WAITING_REPEAT_MS: Final = DAY_MS
"""How often a recent letter is looked at without an event, because a new link or a new employer has none here."""
REPEAT_MS: Final = 30 * DAY_MS
KEPT_MS: Final = 400 * DAY_MS
"""How long a withheld letter can be released. A released one stays longer, so that the desk can revoke it."""
NAME_CHARS_MAX: Final = 200


class _Look(NamedTuple):
    """A letter as it was read. `version` identifies its newest record and categories, and is empty if it has ended."""

    letter: AddressedLetter
    version: bytes = b""
    title: str = ""
    author: bytes = b""
    is_sensitive: bool = False


class Refresher:
    """Declares the `job` that looks at the letters that are due. The constructor blocks."""

    def __init__(self, services: Services) -> None:
        self._services = services
        self._session = services.session
        self._database = services.database
        self._doctors = Doctors(services.session, services.database)
        self._table = table_of(services.database.config)
        self.job = WorkQueue[AddressedLetter](
            name="letters.refresh",
            database=services.database,
            clock_ms=lambda: services.session.clock_ms,
            table=addressed_letters.LETTERS,
            read=lambda transaction, rows: transaction.unpack(rows[0].value, AddressedLetter),
            handle=self._refresh,
            items_at_once=LETTERS_AT_ONCE,
            timeout_s=REFRESH_TIMEOUT_S,
            renews_claims=True,
            delay_s_max=RETRY_S_MAX,
            pauses_in_outage=False,
        )

    async def _refresh(self, letter: AddressedLetter) -> None:
        if await self._database.run(self._store, await self._look(letter)):
            await notifications.notify(self._session, letter.patient, representatives=False)

    async def _newest(self, patient: bytes, record_id: bytes) -> tuple[list[RecordLine], OwnRecord | None]:
        """Return an own record's versions, and the newest one's content unless it is erased or withdrawn."""
        (history, *_) = await versions_of(self._session, patient, [record_id]) or [[]]
        is_own = bool(history) and history[-1].author == self._session.identity and history[-1].visible
        record = await read_letter(self._session, history[-1].record) if is_own else None
        if record is None or record.resource.get("status") == "entered-in-error":
            return history, None
        return history, None if DELETED in parts(mapping(record.resource.get("meta")).get("tag")) else record

    async def _look(self, letter: AddressedLetter) -> _Look:
        session, patient = self._session, letter.patient
        history, record = await self._newest(patient, letter.letter)
        copy_line = await self._valid_copy(letter, history, record)
        if record is None or not await self._is_awaited(letter, record):
            granted = await releases.releases_of(session, letter)
            ended = replace(
                letter, state="ended", offer=None, releases=tuple(granted.used_ids), readable_ids=()
            )
            is_gone = record is None and not granted.active_ids
            return _Look(replace(ended, addressee_name=""), b"" if is_gone else b"ended")
        line, resource = history[-1], record.resource
        scope = await access.peer_scope(self._services, letter.member, letter.addressee, patient)
        lines, names = await releases.parts_of(
            session, patient, line, record, is_general=line.compartment in scope.general
        )
        compartments = access.compartments_of(lines)
        sensitive_ids = compartments.difference(scope.general)
        letter = replace(letter, record=line.record, resource_type=resource["resourceType"])
        offer = (
            releases.offer_for(self._database, letter, compartments, names)
            if sensitive_ids and names
            else None
        )
        # A release of the previous version may have been given since the last look.
        letter = replace(letter, releases=letter.consent_ids, offer=offer)
        granted = await releases.releases_of(session, letter)
        readable_copy = copy_line if copy_line and scope.without_selective().permits(copy_line) else None
        state = _state(scope, compartments, releases.is_released(letter, granted), readable_copy is not None)
        readable_ids = [readable_copy.record] if readable_copy else []
        readable_ids += [line.record] if state in ("readable", "released") else []
        authors = await self._doctors.members_of(
            parts([resource.get("authenticator"), *parts(resource.get("author"))])
        )
        own_staff = (person for person, member in authors.items() if person != member == session.identity)
        letter = replace(
            letter,
            state=state,
            addressee_name=next((text(link.get("display")) for link in self._links_to(letter, record)), "")[
                :NAME_CHARS_MAX
            ],
            releases=tuple(granted.used_ids[-EARLIER_RELEASES_MAX:]),
            readable_ids=tuple(readable_ids),
            has_copy=copy_line is not None,
            reads_general=scope.permitted.issuperset(scope.general),
            is_declined=state != "released"
            and offer is not None
            and offer.consent_ids[0] in granted.used_ids,
        )
        version = b"".join((line.record, *sorted(compartments)))
        return _Look(letter, version, copies.title_of(resource), next(own_staff, b""), bool(sensitive_ids))

    async def _is_awaited(self, letter: AddressedLetter, record: OwnRecord) -> bool:
        """Return whether a letter is current and still meant for its addressee, and the patient is alive."""

        def is_referred() -> bool:
            with self._database.read() as transaction:
                return any(
                    version.resource == letter.letter
                    for referral in referrals.of_patient(transaction, letter.patient)
                    if referral.peer == letter.addressee and (progress := referral.progress)
                    if progress.state not in ("cancelled", "declined")
                    for version in progress.letters
                )

        is_addressed = bool(self._links_to(letter, record)) or await self._database.query(is_referred)
        is_current = record.resource.get("status") != "superseded"
        return (
            is_addressed
            and is_current
            and not await deaths.has_died(self._session, self._database, [letter.patient])
        )

    def _links_to(self, letter: AddressedLetter, record: OwnRecord) -> list[dict[str, Any]]:
        return [
            link
            for link in addressees_of(record.resource)
            if self._doctors.ledger_id(link) == letter.addressee
        ]

    async def _valid_copy(
        self, letter: AddressedLetter, history: Sequence[RecordLine], original: OwnRecord | None
    ) -> RecordLine | None:
        """Return the newest copy of the letter's present text, and withdraw every other copy."""
        valid_line = None
        for copy_id in reversed(letter.copies):
            copy_history, copy = await self._newest(letter.patient, copy_id)
            if copy is None:
                continue
            if original is None:
                await self._write(WriteRequest("DELETE", "DocumentReference", copy_id.hex()), letter)
                continue
            source_id = bytes.fromhex(original_of(copy.resource).partition("/")[2])
            is_version = any(line.record == source_id and line.visible for line in history)
            source = await read_letter(self._session, source_id) if is_version else None
            patch: dict[str, Any] = {}
            if source is not None and (
                label_classes(original.resource, self._table)
                - label_classes(source.resource, self._table)
                - label_classes(copy.resource, self._table)
            ):
                patch["meta"] = {
                    "security": security_labels(label_classes(original.resource, self._table), self._table)
                }
            is_valid = (
                valid_line is None
                and source is not None
                and copies.has_same_content(source.resource, original.resource)
                and original.resource.get("status") != "superseded"
            )
            if copy.resource.get("status") == "current" and not is_valid:
                patch["status"] = "superseded"
            if patch:
                request = WriteRequest("PATCH", "DocumentReference", copy_id.hex(), patch=patch, merges=True)
                await self._write(request, letter)
            elif copy.resource.get("status") == "current":
                valid_line = copy_history[-1]
        return valid_line

    async def _write(self, request: WriteRequest, letter: AddressedLetter) -> None:
        requester = FhirRequester(self._session, is_service=True, automated=True, patient=letter.patient)
        await self._services.writer.write(requester, [request], "")

    def _store(self, look: _Look) -> bool:
        """Store a look with all its effects, and return whether the patient has a new letter to decide about."""
        now_ms, letter = self._session.clock_ms, look.letter
        with self._database.write() as transaction:
            stored = addressed_letters.current(transaction, letter)
            if stored is None or stored.wakeups != letter.wakeups:
                return False  # The look is out of date, and the letter is due again.
            age_ms = now_ms - letter.sent_ms
            is_news = _tell_sender(transaction, look, now_ms)
            if letter.is_referral and (stored.state, stored.readable_ids) != (
                letter.state,
                letter.readable_ids,
            ):
                referrals.wake_all(transaction, [letter.patient])
            is_kept = letter.needs_remedy or letter.copies or look.is_sensitive
            kept_ms = KEPT_MS + (releases.RELEASE_MS if letter.releases else 0) if is_kept else RECENT_MS
            if not look.version or (age_ms >= kept_ms and letter.state != "released"):
                addressed_letters.delete(transaction, letter)
                return False
            letter = _tell_addressee(transaction, replace(letter, reported=look.version), stored, now_ms)
            is_waiting = age_ms < RECENT_MS and not letter.readable_ids
            addressed_letters.save(
                transaction, letter, now_ms + (WAITING_REPEAT_MS if is_waiting else REPEAT_MS)
            )
            return is_news and letter.state == "withheld"


def _state(scope: Scope, compartments: set[bytes], is_released: bool, has_readable_copy: bool) -> State:
    if compartments <= scope.without_selective().permitted:
        return "readable"
    if is_released and compartments <= scope.permitted:
        return "released"
    if compartments.issubset(scope.general):
        return "unshared"
    if has_readable_copy:
        return "copied"
    return "blocked" if is_released or compartments & scope.blocked else "withheld"


def _tell_sender(transaction: DatabaseTransaction, look: _Look, now_ms: int) -> bool:
    """Open an item once for each version that is withheld, close it after a remedy, and return whether it opened."""
    letter = look.letter
    name = f"withheld {letter.letter.hex()} from {letter.addressee.hex()}"
    if not look.version or letter.state not in ("withheld", "blocked"):
        inbox.close(transaction, letter.patient, name, now_ms)
        return False
    if look.version == letter.reported:
        return False
    part = inbox.Part(
        look.title or "Letter", letter.record, letter.resource_type, time_ms=letter.sent_ms, is_sensitive=True
    )
    item = inbox.Item(
        letter.patient,
        name,
        "withheld-letter",
        (part,),
        clinician=look.author,
        is_responsible=True,
        link=f"#/letters/{addressed_letters.id_of(transaction, letter).hex()}",
    )
    if not inbox.add(transaction, item, now_ms):
        inbox.change(transaction, letter.patient, name, (part,), now_ms)
    return True


def _tell_addressee(
    transaction: DatabaseTransaction, letter: AddressedLetter, stored: AddressedLetter, now_ms: int
) -> AddressedLetter:
    """Queue a notice if the addressee has something new to read. A referral itself announces a readable letter."""
    record_id = letter.readable_ids[-1] if letter.readable_ids else b""
    is_announced = letter.is_referral and not (stored.needs_remedy or letter.needs_remedy)
    if record_id not in (b"", letter.notified) and not is_announced:
        notice = Notice(letter.member, NOTICE_KIND, letter.patient, letter.addressee, (record_id,))
        member_notices.send(transaction, notice, now_ms)
    return replace(letter, notified=record_id)
