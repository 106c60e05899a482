"""Work out whether a letter's addressee can read it, and then tell the sender, the patient or the addressee.

Every answer is a prediction from certified state, so the addressee learns nothing until there is something to read.
"""

from __future__ import annotations

import hashlib
from collections.abc import Mapping, Sequence
from typing import Any, Final, NamedTuple

from msgspec.structs import replace

from consilium.appkit import deaths
from consilium.client import notifications
from consilium.client.operations.charts.scope import Scope
from consilium.client.operations.network.history import RecordLine
from consilium.contracts.kernel.calendar import DAY_MS
from consilium.database import DatabaseTransaction, addressed_letters, inbox, member_notices, referrals
from consilium.database.addressed_letters import (
    EARLIER_RELEASES_MAX,
    UNKNOWN_ADDRESSEE,
    AddressedLetter,
    State,
)
from consilium.database.jobs import WorkQueue
from consilium.database.member_notices import Notice
from consilium.formats.fhir.display import mapping
from consilium.formats.fhir.letters import addressees_of, original_of
from consilium.formats.fhir.values import parts, text
from consilium.gateway.protocols.applications.context import Services
from consilium.gateway.protocols.writes.requests import WriteRequest
from consilium.gateway.shared.core.requester import FhirRequester
from consilium.gateway.workflows.letters import copies, releases
from consilium.gateway.workflows.letters.arrivals import CORRECTION_KIND, NOTICE_KIND, WITHDRAWAL_KIND
from consilium.gateway.workflows.letters.collector import RECENT_MS
from consilium.gateway.workflows.letters.own_letters import Doctors, read_letter
from consilium.gateway.workflows.letters.withholdings import is_withheld, withholdings_of
from consilium.gateway.workflows.referrals import access
from consilium.gateway.workflows.referrals.effects import letters_to_peer
from consilium.gateway.workflows.referrals.own_records import versions_of
from consilium.ingest.classification.classifier import label_classes
from consilium.ingest.classification.imaging import security_labels
from consilium.ingest.classification.institution_table import table_of
from consilium.ingest.matching.catching_up import has_recent_block
from consilium.ingest.matching.reconciliation import OwnRecord
from consilium.ingest.validation.sender_addresses import DELETED
from consilium.ledger.errors import Refused

LETTERS_AT_ONCE: Final = 4
REFRESH_TIMEOUT_S: Final = 1_800.0
"""A look may have to read much of a very large chart."""
RETRY_S_MAX: Final = 30.0
WAITING_REPEAT_MS: Final = DAY_MS
"""How often a recent letter is looked at without an event, because a new link or a new employer has none here."""
REPEAT_MS: Final = 30 * DAY_MS
UNCERTAIN_REPEAT_MS_MIN: Final = 1_000
"""A denial's conditions reach a custodian after its event. The pause before the next look grows with its age."""
KEPT_MS: Final = 400 * DAY_MS
"""How long a withheld letter can be released. A released one stays longer, so that the desk can revoke it."""
NAME_CHARS_MAX: Final = 200


class _LetterSnapshot(NamedTuple):
    """A letter as it was read.

    Attributes:
        version: Identifies its newest record and files, and is empty if it has ended.
        unread_denial_ms: When the patient made the latest denial whose conditions the gateway could not read.
        withdrawn_ids: The records that the addressee could read, and that no longer hold.
        other_rows: The rows of its addressees whom the gateway can find, if this row is for the unknown ones.
        is_corrected: Whether the addressee must be told that one of its files has changed.
        is_suspended: Whether it is sensitive, and its patient is recorded as dead. The job then checks it daily,
            because the correction of a mistaken death in a Patient record triggers no check.
    """

    letter: AddressedLetter
    version: bytes = b""
    title: str = ""
    author: bytes = b""
    is_sensitive: bool = False
    unread_denial_ms: int = 0
    withdrawn_ids: tuple[bytes, ...] = ()
    other_rows: Sequence[AddressedLetter] = ()
    is_corrected: bool = False
    is_suspended: bool = False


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
        is_behind = not await has_recent_block(self._session)
        look = await self._look(letter)
        if is_behind and (look.withdrawn_ids or not look.version):
            raise Refused("rpc.behind", "a letter seems to have ended, but the newest block is old")
        if await self._database.run(self._store, look):
            await notifications.notify(self._session, letter.patient, representatives=False)

    async def _newest(self, patient: bytes, record_id: bytes) -> tuple[list[RecordLine], OwnRecord | None]:
        """Return an own record's versions, and the newest one's content unless it is erased or withdrawn."""
        (history, *_) = await versions_of(self._session, patient, [record_id]) or [[]]
        is_own = bool(history) and history[-1].author == self._session.identity and history[-1].visible
        record = await read_letter(self._session, history[-1].record) if is_own else None
        if record is None or record.resource.get("status") == "entered-in-error":
            return history, None
        return history, None if DELETED in parts(mapping(record.resource.get("meta")).get("tag")) else record

    async def _look(self, letter: AddressedLetter) -> _LetterSnapshot:
        history, record = await self._newest(letter.patient, letter.letter)
        copy_line = await self._valid_copy(letter, history, record)
        look = await self._look_at_access(letter, history, record, copy_line)
        valid_ids = {copy_line.record} if copy_line else set()
        if record is not None and record.resource.get("status") != "superseded":
            # A correction that the addressee can read replaces the earlier version in his inbox.
            is_readable = history[-1].record in look.letter.readable_ids
            valid_ids.update(line.record for line in (history if is_readable else history[-1:]))
        withdrawn_ids = tuple(record_id for record_id in letter.readable_ids if record_id not in valid_ids)
        return look._replace(withdrawn_ids=withdrawn_ids)

    async def _look_at_access(
        self,
        letter: AddressedLetter,
        history: Sequence[RecordLine],
        record: OwnRecord | None,
        copy_line: RecordLine | None,
    ) -> _LetterSnapshot:
        session, patient = self._session, letter.patient
        if record is not None and letter.addressee == UNKNOWN_ADDRESSEE:
            return await self._look_without_addressee(letter, history[-1], record, copy_line is not None)
        if record is None or not await self._is_awaited(letter, record):
            granted = await releases.releases_of(session, letter)
            ended = replace(
                letter, state="ended", offer=None, releases=tuple(granted.used_ids), readable_ids=()
            )
            is_gone = record is None and not granted.active_ids
            look = _LetterSnapshot(replace(ended, addressee_name=""), b"" if is_gone else b"ended")
            if record is not None and await deaths.has_died(session, self._database, [patient]):
                _, is_sensitive = await self._parts_and_sensitivity(patient, history[-1], record)
                return look._replace(is_suspended=is_sensitive)
            return look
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
        withholdings = await withholdings_of(session, letter)
        readable_copy = copy_line if copy_line and scope.without_selective().permits(copy_line) else None
        if readable_copy and await is_withheld(session, withholdings, [readable_copy]):
            readable_copy = None
        state = _state(scope, compartments, releases.is_released(letter, granted), readable_copy is not None)
        if await is_withheld(session, withholdings, [*history, *lines[1:]]):
            state, readable_copy = "blocked" if sensitive_ids else "unshared", None
        readable_ids = [readable_copy.record] if readable_copy else []
        readable_ids += [line.record] if state in ("readable", "released") else []
        files_ms = max((file.anchored_ms for file in lines[1:]), default=0)
        # If he cannot read the corrected file, he is told now, and again when he can.
        is_corrected = (
            0 < letter.files_ms < files_ms
            and line.record in (*letter.readable_ids, *readable_ids)
            and await self._has_corrected_file(letter, line, record, letter.files_ms)
        )
        letter = replace(
            letter,
            state=state,
            files_ms=files_ms if line.record in readable_ids else letter.files_ms,
            addressee_name=_names_of(self._links_to(letter, record)[:1]),
            is_uncertain=bool(withholdings.unread_ms),
            releases=tuple(granted.used_ids[-EARLIER_RELEASES_MAX:]),
            readable_ids=tuple(readable_ids),
            has_copy=copy_line is not None,
            reads_general=scope.permitted.issuperset(scope.general),
            is_declined=state != "released"
            and offer is not None
            and offer.consent_ids[0] in granted.used_ids,
        )
        title, author = copies.title_of(resource), await self._author(resource)
        look = _LetterSnapshot(
            letter, _version_of(lines), title, author, bool(sensitive_ids), withholdings.unread_ms
        )
        return look._replace(is_corrected=is_corrected)

    async def _look_without_addressee(
        self, letter: AddressedLetter, line: RecordLine, record: OwnRecord, has_copy: bool
    ) -> _LetterSnapshot:
        """Look at a letter for the addressees whom the gateway cannot find. Only a copy can help them."""
        session, resource = self._session, record.resource
        links = addressees_of(resource)
        members = await self._doctors.members_of(links)
        unknown_links = self._doctors.unknown_among(links, members)
        lines, is_sensitive = await self._parts_and_sensitivity(letter.patient, line, record)
        if not is_sensitive and not letter.copies:
            return _LetterSnapshot(letter)
        is_awaited = is_sensitive and bool(unknown_links) and await self._is_current(letter, record)
        other_rows = [  # An operator may have mapped an addressee since the letter arrived.
            AddressedLetter(
                letter.patient, letter.letter, addressee, member, letter.sent_ms, copies=letter.copies
            )
            for addressee, member in members.items()
            if is_sensitive and member != session.identity
        ]
        letter = replace(
            letter,
            state="unknown-addressee" if is_awaited else "ended",
            record=line.record,
            resource_type=resource["resourceType"],
            addressee_name=_names_of(unknown_links),
            has_copy=has_copy,
        )
        title, author = copies.title_of(resource), await self._author(resource)
        return _LetterSnapshot(letter, _version_of(lines), title, author, is_sensitive, other_rows=other_rows)

    async def _parts_and_sensitivity(
        self, patient: bytes, line: RecordLine, record: OwnRecord
    ) -> tuple[Sequence[RecordLine], bool]:
        """Return the records of a document and its files, and whether any of them is sensitive."""
        session = self._session
        general_ids = (await access.scope_for(session, session.identity, patient)).general
        lines, _ = await releases.parts_of(
            session, patient, line, record, is_general=line.compartment in general_ids
        )
        return lines, not access.compartments_of(lines).issubset(general_ids)

    async def _author(self, resource: Mapping[str, Any]) -> bytes:
        """Return the ledger id of the staff member who has signed or written a letter, or nothing."""
        authors = await self._doctors.members_of(
            parts([resource.get("authenticator"), *parts(resource.get("author"))])
        )
        institution = self._session.identity
        return next((person for person, member in authors.items() if person != member == institution), b"")

    async def _is_awaited(self, letter: AddressedLetter, record: OwnRecord) -> bool:
        """Return whether a letter is current and still meant for its addressee, and the patient is alive."""

        def is_referred() -> bool:
            with self._database.read() as transaction:
                return any(
                    version.resource == letter.letter
                    for referral in referrals.of_patient(transaction, letter.patient)
                    if referral.peer == letter.addressee and (progress := referral.progress)
                    if progress.state not in ("cancelled", "declined")
                    for version in letters_to_peer(referral, progress)
                )

        is_addressed = bool(self._links_to(letter, record)) or await self._database.query(is_referred)
        return is_addressed and await self._is_current(letter, record)

    async def _is_current(self, letter: AddressedLetter, record: OwnRecord) -> bool:
        return record.resource.get("status") != "superseded" and not await deaths.has_died(
            self._session, self._database, [letter.patient]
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
                and not await self._has_corrected_file(
                    letter, history[-1], original, copy_history[0].anchored_ms
                )
            )
            if copy.resource.get("status") == "current" and not is_valid:
                patch["status"] = "superseded"
            if patch:
                request = WriteRequest("PATCH", "DocumentReference", copy_id.hex(), patch=patch, merges=True)
                await self._write(request, letter)
            elif copy.resource.get("status") == "current":
                valid_line = copy_history[-1]
        return valid_line

    async def _has_corrected_file(
        self, letter: AddressedLetter, line: RecordLine, original: OwnRecord, since_ms: int
    ) -> bool:
        """Return whether a file has changed since a time. That gives its letter no new version."""
        session = self._session
        lines, _ = await releases.parts_of(session, letter.patient, line, original, is_general=True)
        newer_ids = [file.record for file in lines[1:] if file.anchored_ms > since_ms]
        for history in await versions_of(session, letter.patient, newer_ids) if newer_ids else ():
            earlier_lines = [file for file in history if file.anchored_ms <= since_ms]
            earlier = await read_letter(session, earlier_lines[-1].record) if earlier_lines else None
            newest = await read_letter(session, history[-1].record)
            if not (earlier and newest and copies.has_same_content(earlier.resource, newest.resource)):
                return True
        return False

    async def _write(self, request: WriteRequest, letter: AddressedLetter) -> None:
        requester = FhirRequester(self._session, is_service=True, automated=True, patient=letter.patient)
        await self._services.writer.write(requester, [request], "")

    def _store(self, look: _LetterSnapshot) -> bool:
        """Store a look with all its effects, and return whether the patient has a new letter to decide about."""
        now_ms, letter = self._session.clock_ms, look.letter
        with self._database.write() as transaction:
            stored = addressed_letters.current(transaction, letter)
            if stored is None or stored.wakeups != letter.wakeups:
                return False  # The look is out of date, and the letter is due again.
            age_ms = now_ms - letter.sent_ms
            for row in look.other_rows:
                if addressed_letters.current(transaction, row) is None:
                    addressed_letters.wake(transaction, row)
            corrected_ids = (letter.record,) if look.is_corrected else ()
            for kind, record_ids in ((WITHDRAWAL_KIND, look.withdrawn_ids), (CORRECTION_KIND, corrected_ids)):
                if record_ids:
                    notice = Notice(
                        letter.member, kind, letter.patient, letter.addressee, record_ids, event_ms=now_ms
                    )
                    member_notices.send(transaction, notice, now_ms)
            is_news = _tell_sender(transaction, look, now_ms)
            if letter.is_referral and (stored.state, stored.readable_ids) != (
                letter.state,
                letter.readable_ids,
            ):
                referrals.wake_all(transaction, [letter.patient])
            is_kept = letter.needs_remedy or letter.copies or look.is_sensitive or look.is_suspended
            kept_ms = KEPT_MS + (releases.RELEASE_MS if letter.releases else 0) if is_kept else RECENT_MS
            if not look.version or (age_ms >= kept_ms and letter.state != "released"):
                addressed_letters.delete(transaction, letter)
                return False
            letter = _tell_addressee(transaction, replace(letter, reported=look.version), stored, now_ms)
            is_waiting = look.is_suspended or (age_ms < RECENT_MS and not letter.readable_ids)
            pause_ms = WAITING_REPEAT_MS if is_waiting else REPEAT_MS
            if look.unread_denial_ms:
                pause_ms = min(pause_ms, max(UNCERTAIN_REPEAT_MS_MIN, now_ms - look.unread_denial_ms))
            addressed_letters.save(transaction, letter, now_ms + pause_ms)
            return is_news and letter.state == "withheld"


def _version_of(lines: Sequence[RecordLine]) -> bytes:
    return hashlib.sha256(b"".join(line.record for line in lines)).digest()


def _names_of(links: Sequence[Mapping[str, Any]]) -> str:
    return ", ".join(filter(None, (text(link.get("display")) for link in links)))[:NAME_CHARS_MAX]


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


def _tell_sender(transaction: DatabaseTransaction, look: _LetterSnapshot, now_ms: int) -> bool:
    """Open an item once for each version that is withheld, close it after a remedy, and return whether it opened."""
    letter = look.letter
    name = f"withheld {letter.letter.hex()} from {letter.addressee.hex()}"
    is_unreachable = letter.state == "unknown-addressee" and not letter.has_copy
    if not look.version or not (letter.state in ("withheld", "blocked") or is_unreachable):
        inbox.close(transaction, letter.patient, name, now_ms)
        return False
    if look.version == letter.reported:
        return False
    part = inbox.Part(
        look.title or "Letter",
        letter.record,
        letter.resource_type,
        time_ms=letter.sent_ms,
        is_sensitive=True,
        digest=look.version,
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
        notice = Notice(
            letter.member, NOTICE_KIND, letter.patient, letter.addressee, (record_id,), event_ms=now_ms
        )
        member_notices.send(transaction, notice, now_ms)
    return replace(letter, notified=record_id)
