"""Read a referral's new records, and then store its state, notify the other party and ask the patient."""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from itertools import chain
from typing import Final, NamedTuple

from msgspec.structs import replace

from consilium.appkit import deaths
from consilium.client import notifications
from consilium.client.operations.charts.scope import Scope
from consilium.client.operations.network.history import RecordLine
from consilium.contracts.kernel.calendar import DAY_MS
from consilium.contracts.kernel.classes import RESTRICTED
from consilium.database import (
    DatabaseTransaction,
    addressed_letters,
    following,
    member_notices,
    people,
    referrals,
)
from consilium.database.addressed_letters import AddressedLetter
from consilium.database.jobs import WorkQueue
from consilium.database.referrals import Need, Referral
from consilium.formats.fhir.display import mapping
from consilium.formats.fhir.orders import order_numbers_of
from consilium.formats.fhir.referrals import OPEN_STATES, Version, is_other_test, kind_of, with_content
from consilium.formats.fhir.values import parts, text
from consilium.gateway.protocols.applications.context import Services
from consilium.gateway.shared.charts.chart import Entry
from consilium.gateway.shared.charts.records import ChartReader, record_categories
from consilium.gateway.shared.core.requester import FhirRequester
from consilium.gateway.workflows.referrals import access, effects
from consilium.gateway.workflows.referrals.own_records import (
    Content,
    addresses_of,
    belongs,
    earlier_records,
    is_output,
    read_own,
    versions_of,
)
from consilium.gateway.workflows.referrals.treatments import ReferralTreatments
from consilium.ingest.classification.links import order_names
from consilium.ingest.matching.earlier_records import EarlierClasses
from consilium.ingest.matching.journal import IntakeJournal
from consilium.ingest.validation.sender_addresses import DELETED

REFERRALS_AT_ONCE: Final = 4
REFRESH_TIMEOUT_S: Final = 1_800.0
"""A look may have to open a very large chart."""
RETRY_MS: Final = 30_000
"""The least wait before another look at a request that could not be read or attested."""
ATTESTATION_RETRY_MS_MAX: Final = 300_000
"""The longest wait after a failed attestation, even if the request has waited long for the patient's agreement."""
RETRY_S_MAX: Final = 30.0
UNANSWERED_REPEAT_MS: Final = 3_600_000
OPEN_REPEAT_MS: Final = DAY_MS
"""How often a party repeats its notice, because the other may have restored a backup."""
ENDING_REPEATED_MS: Final = 7 * DAY_MS
"""How long a party repeats the notice of an ending that the other may not read, and so cannot find after a restore."""
CATCH_UP_MS: Final = 60_000
"""The least time between two notices that bring a restored party up to date."""
KEPT_MS: Final = 400 * DAY_MS
"""How long after its last step a referral stays in the worklists."""


class _ReferralSnapshot(NamedTuple):
    """A referral as it was read. `shareable` are its own records that the other party may read."""

    referral: Referral
    shareable: tuple[bytes, ...] = ()
    strays: frozenset[bytes] = frozenset()
    is_void: bool = False
    is_attestation_pending: bool = False
    is_peer_blocked: bool = False


class Refresher:
    """Declares the `job` that looks at the referrals that are due."""

    def __init__(self, services: Services, reader: ChartReader, journal: IntakeJournal) -> None:
        self._journal = journal
        self._services = services
        self._session = services.session
        self._database = services.database
        self._reader = reader
        self._treatments = ReferralTreatments(services.session, services.database)
        self._requester = FhirRequester(
            services.session, is_service=True, automated=True, permitted_only=True
        )
        self.job = WorkQueue[Referral](
            name="referrals.refresh",
            database=services.database,
            clock_ms=lambda: services.session.clock_ms,
            table=referrals.REFERRALS,
            read=lambda transaction, rows: transaction.unpack(rows[0].value, Referral),
            handle=self._refresh,
            items_at_once=REFERRALS_AT_ONCE,
            timeout_s=REFRESH_TIMEOUT_S,
            renews_claims=True,
            delay_s_max=RETRY_S_MAX,
            pauses_in_outage=False,
        )

    async def _refresh(self, referral: Referral) -> None:
        look = await self._look(referral)
        names = _names(referral)
        while look.referral.progress is not None and not _names(look.referral) <= names:
            names |= _names(look.referral)
            if found_ids := set(await self._earlier_records(look.referral)).difference(look.referral.records):
                look = await self._look(referrals.with_records(look.referral, sorted(found_ids)))
        if new_needs := await self._database.run(self._store, look):
            is_sensitive = any(version.is_sensitive for version in look.referral.versions) or any(
                need.is_sensitive for need in new_needs
            )
            await notifications.notify(self._session, referral.patient, representatives=not is_sensitive)

    # --- reading ---

    async def _look(self, referral: Referral) -> _ReferralSnapshot:
        """Read the sender's records and then the recipient's, because only a request that names both joins them."""
        own_id, patient = self._session.identity, referral.patient
        sender, recipient = (own_id, referral.peer) if referral.role == "sender" else (referral.peer, own_id)
        # The clock would also count the time for which this node has been behind.
        is_overdue = await self._session.tip_ms() >= referral.changed_ms + UNANSWERED_REPEAT_MS
        histories = await versions_of(self._session, patient, referral.records)
        request = next((history for history in histories if history[0].record == referral.request), None)
        if request is None or request[0].author != sender or request[-1].erased:
            # This node may not have the request's block yet. The sender repeats its notice in any case.
            return _ReferralSnapshot(referral, is_void=request is not None or is_overdue)
        if referral.role == "recipient" and referral.progress is None and sender != own_id:
            await self._treatments.update(referral)  # The recipient may need it to read the request.
        scope = await self._own_scope(patient)
        is_stopped = referral.role == "sender" and await self._database.query(self._is_stopped, patient)
        ordered = sorted(histories, key=lambda history: history is not request)
        other_histories = await self._answers_elsewhere(referral, recipient)
        referral = replace(
            referral,
            versions=_relinked(referral.versions, list(chain(histories, *other_histories.values()))),
            other_accounts=tuple(other_histories),
        )
        strays: set[bytes] = set()
        for author in dict.fromkeys((sender, recipient)):
            if author == own_id or not is_stopped:
                authored = [history for history in ordered if history[0].author == author]
                referral = await self._read(referral, patient, authored, scope, strays)
            if referral.progress is None:
                is_read = any(version.record == request[-1].record for version in referral.versions)
                # The version that names the recipient may not yet be linked to the request.
                return _ReferralSnapshot(referral, is_void=is_read and is_overdue)
        for account, authored in other_histories.items():
            if authored and not is_stopped:
                referral = await self._read(
                    referral, account, authored, await self._own_scope(account), strays
                )
        referral = referrals.with_records(referral, [version.record for version in referral.versions])
        if referral.role == "recipient" and not referral.patient_name and not referral.notified_ms:
            referral = replace(referral, patient_name=await access.patient_name(self._services, patient))
        look = await self._with_access(referral, histories, scope)
        shareable = (*look.shareable, *await self._shareable_elsewhere(referral, other_histories))
        return look._replace(shareable=shareable, strays=frozenset(strays))

    async def _answers_elsewhere(
        self, referral: Referral, recipient: bytes
    ) -> dict[bytes, list[list[RecordLine]]]:
        """Return the versions of the recipient's records in each of the patient's other accounts."""
        return {
            account: [
                history
                for history in await versions_of(self._session, account, referral.records)
                if history[0].author == recipient
            ]
            for account in sorted(await self._services.gate.linked_accounts(referral.patient))
        }

    async def _shareable_elsewhere(
        self, referral: Referral, histories: Mapping[bytes, Sequence[Sequence[RecordLine]]]
    ) -> list[bytes]:
        """Return the own answers in other accounts that the sender may read, each under that account's consent."""
        record_ids: list[bytes] = []
        read_ids = {version.record for version in referral.versions}
        for account, authored in histories.items() if referral.role == "recipient" else ():
            if lines := [line for line in chain(*authored) if line.record in read_ids]:
                peer_scope = await self._peer_scope(referral.peer, account)
                is_self = referral.peer == self._session.identity
                record_ids += [line.record for line in lines if is_self or peer_scope.permits(line)]
        return record_ids

    async def _earlier_records(self, referral: Referral) -> list[bytes]:
        """Return the own letters and answers that are older than the gateway's knowledge of their referral."""
        references = {letter for version in referral.versions for letter in version.letters}
        is_self = referral.peer == self._session.identity
        if referral.role == "sender" and not (references or is_self):
            return []
        roles = referrals.NOTICE_KINDS if is_self else [referral.role]
        return [
            record_id
            for account in (referral.patient, *referral.other_accounts)
            for record_id in await earlier_records(
                self._session,
                self._journal,
                account,
                ordered_ms=min(version.time_ms for version in referral.versions if version.kind == "request"),
                references=references,
                with_orders="recipient" in roles,
                is_wanted=lambda content: any(
                    belongs(content, replace(referral, role=role)) for role in roles
                ),
            )
        ]

    async def _own_scope(self, patient: bytes) -> Scope:
        """Predict what the institution may read. Only the gate knows the blocks in merged and linked accounts."""
        scope = await access.scope_for(self._session, self._session.identity, patient)
        limit = await self._services.gate.merged_limit(self._requester, patient)
        return scope if limit is None else access.with_block(scope, limit.institution_block)

    async def _peer_scope(self, peer: bytes, patient: bytes) -> Scope:
        """Predict what the other party may read. The release of one letter opens no other record."""
        return (await access.peer_scope(self._services, peer, peer, patient)).without_selective()

    async def _read(
        self,
        referral: Referral,
        account: bytes,
        histories: Sequence[Sequence[RecordLine]],
        scope: Scope,
        strays: set[bytes],
    ) -> Referral:
        """Add the unread versions of one party's records in an account. Those that do not belong join `strays`."""
        own_id = self._session.identity
        is_self, read_ids = referral.peer == own_id, {version.record for version in referral.versions}
        unread = [
            (history, number, line)
            for history in histories
            for number, line in enumerate(history)
            if line.visible and not line.is_placeholder and line.record not in read_ids
        ]
        contents = await self._contents(referral, account, histories, [line for _, _, line in unread], scope)
        for history, number, line in unread:
            if (content := contents.get(line.record)) is None:
                if line.record in contents:
                    referral = replace(referral, withheld=(*referral.withheld, line.record))
                continue
            is_by_sender = (line.author == own_id) == (referral.role == "sender")
            kind = kind_of(
                content.resource,
                is_by_sender=is_by_sender or is_self,
                is_by_recipient=not is_by_sender or is_self,
            )
            if is_self and kind == "letter" and is_output(content, referral):
                kind = "reply"
            if is_self and kind == "request" and history[0].record != referral.request:
                kind = "task"
            # The other party's notice may name any record, so an own one must itself say that it belongs.
            is_known = any(version.resource == history[0].record for version in referral.versions)
            is_own_match = any(
                belongs(content, replace(referral, role=role)) for role in referrals.NOTICE_KINDS
            )
            if kind == "request":
                is_match = history[0].record == referral.request
            else:
                is_match = line.author != own_id or is_known or is_own_match
            if kind is None or not is_match:
                strays.add(line.record)
                if line.author != own_id:
                    referral = replace(referral, withheld=(*referral.withheld, line.record))
                continue
            is_sensitive = not access.compartments_of([line]) <= set(scope.general)
            version = Version(line.record, history[0].record, number, line.anchored_ms, is_sensitive, kind)
            is_deleted = DELETED in parts(mapping(content.resource.get("meta")).get("tag"))
            recipient = referral.peer if referral.role == "sender" else own_id
            version = with_content(version, content.resource, recipient, is_deleted=is_deleted)
            if (kind, version.resource_type) == ("task", "ServiceRequest"):
                version = replace(version, is_other_test=is_other_test(content.resource, referral.versions))
            if account != referral.patient:  # That account's erasure would not find this row.
                version = replace(version, account=account, title="", reason="", start="")
            referral = replace(
                referral, versions=(*referral.versions, replace(version, addresses=content.addresses))
            )
            if kind == "request" and (name := text(mapping(content.resource.get("subject")).get("display"))):
                referral = replace(referral, patient_name=name)
        return referral

    async def _contents(
        self,
        referral: Referral,
        account: bytes,
        histories: Sequence[Sequence[RecordLine]],
        lines: Sequence[RecordLine],
        scope: Scope,
    ) -> dict[bytes, Content | None]:
        """Decrypt own records, and request the other party's if the consent covers them. A withheld one is None."""
        own_id = self._session.identity
        contents: dict[bytes, Content | None] = {}
        for line in lines:
            if line.author == own_id and (content := await read_own(self._session, line.record)) is not None:
                contents[line.record] = content
        requested_ids = {
            line.record for line in lines if line.author == referral.peer != own_id and scope.permits(line)
        }
        if requested_ids := requested_ids.difference(referral.withheld):
            all_lines = [line for history in histories for line in history]
            entries = await self._reader.read_some(self._requester, account, own_id, all_lines, requested_ids)
            for record_id in requested_ids:
                entry = entries.get(record_id)
                contents[record_id] = (
                    None
                    if entry is None
                    else Content(record_id, entry.resource, addresses_of(entry.type, record_id))
                )
            request_lines = [
                line for history in histories if history[0].record == referral.request for line in history
            ]
            for line in request_lines:
                if (entry := entries.get(line.record)) is not None:
                    await self._database.run(self._note_categories, referral, line, entry, scope)
        return contents

    def _note_categories(self, referral: Referral, line: RecordLine, request: Entry, scope: Scope) -> None:
        """Make the import give a sensitive request's categories to its answers, before anybody here is told of it.

        The ledger does not name the categories, so a request whose content does not explain them counts as restricted.
        """
        categories = record_categories(line, request.original, scope.general, ()) or {RESTRICTED}
        references = [f"ServiceRequest/{record_id.hex()}" for record_id in (referral.request, line.record)]
        names = (*references, *order_names(references, order_numbers_of(request.resource)))
        earlier_classes = EarlierClasses(self._journal, self._session.wallet)
        for account in (referral.patient, *referral.other_accounts):
            earlier_classes.note(account, dict.fromkeys(names, sorted(categories)))

    async def _with_access(
        self, referral: Referral, histories: Sequence[Sequence[RecordLine]], scope: Scope
    ) -> _ReferralSnapshot:
        """Find the own records that the other party may read, and the access that either party lacks."""
        own_id, patient, progress = self._session.identity, referral.patient, referral.progress
        read_ids = {version.record for version in referral.versions}
        own_lines = [
            line
            for history in histories
            for line in history
            if line.author == own_id and line.record in read_ids
        ]
        if referral.peer == own_id or progress is None:
            return _ReferralSnapshot(referral, tuple(line.record for line in own_lines))
        peer_scope = await self._peer_scope(referral.peer, patient)
        coverage = await self._treatments.update(referral)
        is_covered = coverage == "covered" and referral.role == "sender"
        if is_covered:
            peer_scope, scope = access.with_treatment(peer_scope), await self._own_scope(patient)
        letters = await self._database.query(self._remedied_letters, referral)
        remedied_ids = {letter.record for letter in letters}
        released_ids = {letter.record for letter in letters if letter.state == "released"}
        current = access.compartments_of(
            [line for line in own_lines if line.later is None and line.record not in remedied_ids]
        )
        request_lines = [line for line in own_lines if line.record == progress.request.record]
        is_waiting, needs = not all(map(peer_scope.permits, request_lines)), list[Need]()
        if referral.role == "recipient" and progress.state != "cancelled":
            needs = access.need_of(referral.peer, peer_scope, current)
        elif referral.role == "sender" and progress.state in OPEN_STATES:
            lacks_basis = not is_covered and await access.lacks_write_basis(
                self._session, referral.peer, patient
            )
            needs = access.need_of(referral.peer, peer_scope, current, lacks_basis=lacks_basis)
            # The reply is likely to have the categories of the request and its letter.
            needs += access.need_of(own_id, scope, {*scope.general, *current})
        if needs and await deaths.has_died(self._session, self._database, [patient]):
            needs = []
        # A recipient learns nothing of a referral that it may not read, or that ended before it could.
        is_silent = (
            referral.role == "sender"
            and not referral.shared
            and (is_waiting or progress.state not in OPEN_STATES)
        )
        readable_lines = (
            line for line in own_lines if peer_scope.permits(line) or line.record in released_ids
        )
        shareable = () if is_silent else tuple(line.record for line in readable_lines)
        referral = replace(referral, needs=tuple(needs), is_waiting=is_waiting)
        is_blocked = not peer_scope.blocked.isdisjoint(access.compartments_of(list(chain(*histories))))
        return _ReferralSnapshot(
            referral, shareable, is_attestation_pending=coverage == "pending", is_peer_blocked=is_blocked
        )

    def _remedied_letters(self, referral: Referral) -> list[AddressedLetter]:
        """Return the letters that the other party can read without a consent for their categories."""
        with self._database.read() as transaction:
            letters = addressed_letters.of_patient(transaction, referral.patient)
        return [
            letter
            for letter in letters
            if letter.addressee == referral.peer and letter.state in ("released", "copied")
        ]

    def _is_stopped(self, patient: bytes) -> bool:
        with self._database.read() as transaction:
            accounts = people.person_in(transaction, patient).accounts
            return following.stopped_ms(transaction, accounts) is not None

    def _is_older(self, referral: Referral, duration_ms: int) -> bool:
        return self._session.clock_ms >= referral.changed_ms + duration_ms

    # --- storing ---

    def _store(self, look: _ReferralSnapshot) -> set[Need]:
        """Store a look with all its effects, and return the needs about which the patient has not yet heard."""
        now_ms, referral = self._session.clock_ms, look.referral
        with self._database.write() as transaction:
            stored = referrals.current(transaction, referral)
            if stored is None or stored.wakeups != referral.wakeups:
                return set()  # The look is out of date, and the referral is due again.
            earlier, progress = stored.progress, referral.progress
            if progress is not None and (earlier is None or earlier.steps != progress.steps):
                referral = replace(referral, changed_ms=now_ms)
            if look.is_void or self._is_older(referral, KEPT_MS if progress else member_notices.KEPT_MS):
                access.propose(transaction, stored, (), now_ms)
                referrals.delete(transaction, stored)
                return set()
            referral = replace(
                referral,
                records=tuple(record_id for record_id in referral.records if record_id not in look.strays),
            )
            access.propose(transaction, stored, referral.needs, now_ms)
            effects.apply(transaction, referral, stored, self._session.identity, now_ms)
            repeat_ms = _repeat_ms(referral)
            if ending := _unread_ending(look):
                referral = _with_ending_told(transaction, referral, stored, ending, now_ms)
            referral = _notified(transaction, referral, look.shareable, repeat_ms, now_ms)
            # A request that could not be read or attested is tried again at growing intervals.
            retry_ms = min(max(now_ms - referral.changed_ms, RETRY_MS), repeat_ms)
            wait_ms = repeat_ms if progress else retry_ms
            if ending and now_ms < ending.time_ms + ENDING_REPEATED_MS:
                wait_ms = min(wait_ms, OPEN_REPEAT_MS)
            if look.is_attestation_pending:
                wait_ms = min(retry_ms, ATTESTATION_RETRY_MS_MAX)
            referrals.save(transaction, referral, now_ms + wait_ms)
            return set(referral.needs) - set(stored.needs)


def _names(referral: Referral) -> set[object]:
    """Return everything by which a record can belong to a referral."""
    names: set[object] = {*(referral.references if referral.versions else ()), *referral.other_accounts}
    return names.union(*((*version.order_numbers, *version.letters) for version in referral.versions))


def _relinked(versions: Sequence[Version], histories: Sequence[Sequence[RecordLine]]) -> tuple[Version, ...]:
    """Drop the versions that have left the chart, and apply the links that the ledger has made since they were read."""
    places = {
        line.record: (history[0].record, number)
        for history in histories
        for number, line in enumerate(history)
        if line.visible
    }
    return tuple(
        replace(version, resource=places[version.record][0], number=places[version.record][1])
        for version in versions
        if version.record in places
    )


def _repeat_ms(referral: Referral) -> int:
    state = referral.progress.state if referral.progress else "waiting"
    if state == "sent" and referral.role == "sender":
        return UNANSWERED_REPEAT_MS
    return OPEN_REPEAT_MS if state in OPEN_STATES or referral.needs else KEPT_MS


def _unread_ending(look: _ReferralSnapshot) -> Version | None:
    """Return the record with which this party has ended a referral, if the other may learn of it but not read it."""
    referral, progress = look.referral, look.referral.progress
    state = "cancelled" if referral.role == "sender" else "declined"
    if progress is None or progress.state != state or (referral.role == "sender" and not referral.shared):
        return None
    endings = [step.version for step in progress.steps if step.name == state]
    if look.is_peer_blocked or not endings or (ending := endings[-1]).record in look.shareable:
        return None
    # A general referral must not reveal that a sensitive record exists.
    return None if ending.is_sensitive and not progress.request.is_sensitive else ending


def _with_ending_told(
    transaction: DatabaseTransaction, referral: Referral, stored: Referral, ending: Version, now_ms: int
) -> Referral:
    """Tell the other party of an ending that it may not read. The notice names only the request, which it knows."""
    earlier, progress = stored.progress, referral.progress
    has_just_ended = earlier is None or progress is None or earlier.state != progress.state
    # The patient may have revoked her consent after the usual notice, but before the other party read the record.
    is_news = has_just_ended or ending.record in referral.shared
    if not is_news and now_ms >= ending.time_ms + ENDING_REPEATED_MS:
        return referral
    member_notices.send(
        transaction, replace(referral.notice, kind=referrals.ENDING_KINDS[referral.role]), now_ms
    )
    return replace(
        referral, shared=tuple(record_id for record_id in referral.shared if record_id != ending.record)
    )


def _notified(
    transaction: DatabaseTransaction,
    referral: Referral,
    shareable: tuple[bytes, ...],
    repeat_ms: int,
    now_ms: int,
) -> Referral:
    """Queue a notice if the other party has something to learn. It also names that party's own records."""
    has_news = not set(shareable) <= set(referral.shared)
    if not shareable or not (
        has_news or referral.is_peer_behind or now_ms >= referral.notified_ms + repeat_ms
    ):
        return referral
    due_ms = now_ms if has_news else max(now_ms, referral.notified_ms + CATCH_UP_MS)
    peer_kinds = ("request", "letter", "cancellation")
    peer_ids = (
        version.record
        for version in referral.versions
        if (version.kind in peer_kinds) == (referral.role == "recipient")
    )
    member_notices.send(transaction, replace(referral.notice, records=(*peer_ids, *shareable)), due_ms)
    return replace(referral, shared=shareable, notified_ms=due_ms, is_peer_behind=False)
