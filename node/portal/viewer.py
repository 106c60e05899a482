"""Apply the portal listener's rules to one call: check the caller and their roles, filter events, and log lookups."""

from __future__ import annotations

import asyncio
from collections import defaultdict
from collections.abc import Awaitable, Callable, Collection
from functools import partial
from typing import Any, Final, NamedTuple

from consilium.appkit.policy.operations import OperationClass
from consilium.client.certified_state import CertifiedState
from consilium.client.linking.person import AccountGraph
from consilium.client.operations.network.history import transaction_events
from consilium.client.rpc.disclosure_log import LEDGER_LOOKUP, StaffRead
from consilium.client.rpc.results import Committed, EventAt
from consilium.client.rpc.values import Hex16
from consilium.contracts.access import accounting
from consilium.contracts.people import credentials as ledger_credentials, licences
from consilium.ledger import codec
from consilium.ledger.errors import Refused
from consilium.ledger.execution import EVENT_BYTES_MAX, Event
from consilium.ledger.receipt_format import TransactionStatement, VerdictStatement, decode_receipt
from consilium.ledger.state import StateReader
from consilium.ledger.transaction import Transaction
from consilium.node.portal import access, proofs, representatives
from consilium.node.portal.chart_index import ChartIndex
from consilium.node.portal.lookups import LookupLog
from consilium.node.portal.other_members import VisibleEvents, Visitor, patients_among
from consilium.node.portal.signed_entries import Unsigned
from consilium.node.rpc.api import NodeApi
from consilium.node.rpc.dispatch import EventFilter
from consilium.node.rpc.params import EventsParams, StateReceiptParams
from consilium.runtime.clock import NodeClock

UNAUTHORISED: Final = "portal.unauthorised"

Rule = Callable[[access.Credentials, Any, StateReader], bool]


class Host(NamedTuple):
    """The node's institution, if it has one, and the node's newest state."""

    institution: bytes | None
    state: Callable[[], StateReader]
    graph_of: Callable[[bytes], AccountGraph] | None = None
    """Reads the merges and links around an account from the institution's database. It blocks."""
    lookups: LookupLog | None = None
    without_neighbours: Callable[[bytes], Awaitable[bytes]] | None = None
    """Replaces the Merkle proof of a state receipt with signatures. It is None unless `rpc.require_token` is set."""


class Permission(NamedTuple):
    """The reason why a caller may ask. The patient herself is neither a visitor nor a representative."""

    visitor: Visitor | None
    representative: Visitor | None


def state_rule(credentials: access.Credentials, params: Any, state: StateReader) -> bool:
    """Decide a query of state. A query by a transaction's id needs `Viewer.require_transaction` instead."""
    key = getattr(params, "key", None)
    return key is None or access.may_read_state(credentials, bytes(key), state)


def events_rule(credentials: access.Credentials, params: Any, state: StateReader) -> bool:
    """Decide a query of events. `Viewer.event_filter` must still filter the result."""
    return access.may_read_events(credentials, _subject_of(params), params.kinds, state)


class Viewer:
    """The caller of one method. `key` is the signing key that their token proves, or None."""

    def __init__(
        self,
        api: NodeApi,
        host: Host,
        clock: NodeClock,
        key: bytes | None,
        index_of: Callable[[bytes], ChartIndex],
    ) -> None:
        self._api, self._host, self._clock, self._key, self._index_of = api, host, clock, key, index_of
        self._role, self._role_title = "", ""

    async def authorise(self, rule: Rule, params: Any) -> Permission | None:
        """Apply a rule and the caller's roles, and log the lookup. Return None if the query is public.

        Raises Refused `portal.unauthorised`, `policy.denied`, `database.*`, `rpc.busy`.
        """
        state, host = CertifiedState(self._api), self._host
        credentials = access.Credentials(self._key, self._clock(), host.institution, host.graph_of)
        if await state.judge(partial(rule, credentials._replace(key=None), params)):
            return None
        if self._key is None:
            raise Refused(UNAUTHORISED, "the query needs a portal token")
        visitor = await state.judge(partial(access.visitor_of, credentials))
        if host.graph_of is not None and (visitor is None or visitor.is_own_staff):
            credentials = credentials._replace(graph_of=partial(_graph_or_empty, host.graph_of))
        is_allowed = await _is_allowed(state, rule, credentials, params)
        if visitor is not None:
            patients = await state.judge(partial(_patients_in_query, params))
            if is_allowed:
                await self._require_role(visitor, self._key, params)
            else:  # Clients probe entries that they may not read, so only a blocked caller's attempt is logged.
                patients = await state.judge(partial(visitor._replace(graph_of=None).blocking, patients))
            await self._log(visitor, patients, is_refused=not is_allowed)
        elif host.lookups is not None:
            await host.lookups.flush()  # The patient may be about to read her log.
        if not is_allowed:
            raise Refused(UNAUTHORISED, "the caller may not see this")
        subject = _subject_of(params)
        if visitor is not None:
            return Permission(visitor._replace(graph_of=credentials.graph_of), None)
        return Permission(
            await state.judge(partial(access.invited_reader, credentials, subject)),
            await state.judge(partial(access.representative_of, credentials, subject)),
        )

    async def event_filter(self, params: Any, *, is_stream: bool = False) -> EventFilter:
        """Authorise a query of events, and return the filter for its pages. Raises like `authorise`."""
        permission, subject = await self.authorise(events_rule, params), _subject_of(params)
        visible_events = VisibleEvents(self._api, self._host.state, subject, self._index_of)
        checked_height = None

        async def select(page: list[EventAt]) -> list[EventAt]:
            nonlocal permission, checked_height
            if page and is_stream and page[-1].cursor.height != checked_height:
                # A subscription ends with the permission.
                permission = await self.authorise(events_rule, params)
                checked_height = page[-1].cursor.height
            if permission is None:
                return [row for row in page if not _labels_programme(row.event)]
            return await self._select(permission, subject, visible_events, page) if page else []

        return select

    async def require_transaction(self, committed: Committed) -> None:
        """Check that the caller may see all that a transaction says about patients. Raises like `authorise`.

        For example, one import holds Ada's general record, her sensitive record and Ben's record. A reader of the first
        learns the transaction's id from its event, and must not get the other two with it.
        """
        rows = await transaction_events(self._api.events, committed)
        if any(row.event.kind == accounting.RELEASED.name for row in rows):
            # A custodian's report can list other patients' releases that have no event.
            if not await self._is_sender(committed.id):
                raise Refused(UNAUTHORISED, "only its custodian sees a report of releases")
            return
        if len(rows) <= 1:
            return  # Only the sender and those who may see this event know the transaction's id.
        state = self._host.state()
        rows_with_patients = await asyncio.to_thread(
            lambda: [
                (row, patients) for row in rows if (patients := patients_among(state, row.event.subjects))
            ]
        )
        if not rows_with_patients or await self._is_sender(committed.id):
            return
        hidden_cursors = {row.cursor for row, _ in rows_with_patients}
        for patient in dict.fromkeys(patient for _, patients in rows_with_patients for patient in patients):
            page = [row for row, patients in rows_with_patients if patient in patients]
            try:
                select = await self.event_filter(EventsParams(subject=Hex16(patient)))
            except Refused as refusal:
                if refusal.code != UNAUTHORISED:
                    raise
            else:
                hidden_cursors -= {row.cursor for row in await select(page)}
        if hidden_cursors:
            raise Refused(UNAUTHORISED, "the transaction also concerns records that the caller may not see")

    async def private_receipt(self, params: StateReceiptParams, receipt: bytes) -> bytes:
        """Return a state receipt that discloses no other entry. Raises Refused `rpc.*`, `portal.unauthorised`."""
        state, key = CertifiedState(self._api), bytes(params.key)
        credentials = access.Credentials(self._key, self._clock(), self._host.institution)
        needs_signatures = partial(proofs.needs_signatures, key, params.since, credentials.time_ms)
        if self._host.without_neighbours is None or not await state.judge(needs_signatures):
            return receipt
        try:
            return await self._host.without_neighbours(receipt)
        except Refused as refusal:
            # A caller could cause a failure with an old height, or by filling the queue.
            is_outage = isinstance(refusal, Unsigned) and params.height is None
            if await state.judge(partial(proofs.may_fall_back, credentials, key, is_outage)):
                return receipt
            if self._key is None:  # Clients send their token only after this error.
                raise Refused(UNAUTHORISED, f"{refusal.detail}, so the query needs a portal token") from None
            raise

    async def _is_sender(self, transaction_id: bytes) -> bool:
        if self._key is None:
            return False
        transaction = transaction_in(await self._api.transaction_receipt(transaction_id))
        credentials = access.Credentials(self._key, self._clock())
        return transaction is not None and (
            transaction.key == self._key
            or transaction.sender
            == await CertifiedState(self._api).judge(partial(access.caller_of, credentials))
        )

    async def _select(
        self,
        permission: Permission,
        subject: bytes | None,
        visible_events: VisibleEvents,
        page: list[EventAt],
    ) -> list[EventAt]:
        visitor, reader = permission
        if visitor is None:
            if reader is None or subject is None:
                return page
            index = self._index_of(subject)
            await index.update(self._api)
            return await asyncio.to_thread(
                lambda: representatives.visible_events(self._host.state(), reader, subject, index, page)
            )
        rows = await visible_events.filter(visitor, page)
        if visitor.is_own_staff and subject != visitor.caller:
            subjects = {subject for row in rows for subject in row.event.subjects}
            patients = await asyncio.to_thread(lambda: patients_among(self._host.state(), subjects))
            await self._log(visitor, patients, is_refused=False)
        return rows

    async def _require_role(self, visitor: Visitor, key: bytes, params: Any) -> None:
        """Check a practitioner's roles, unless they ask for their own events."""
        if visitor.caller in (visitor.member, _subject_of(params)):
            return
        if not visitor.is_own_staff:
            await self._api.require_visitor_role(visitor.caller, key, visitor.member)
            return
        staff_access = await self._api.staff_access(visitor.caller, key)
        staff_access.require(OperationClass.LOOKUP)
        self._role, self._role_title = staff_access.role, staff_access.title

    async def _log(self, visitor: Visitor, patients: Collection[bytes], *, is_refused: bool) -> None:
        if self._host.lookups is None or not patients:
            return
        is_clinician = (await self._api.state(licences.LICENCES.key(visitor.caller)))[0] is not None
        lookup = StaffRead(
            time_ms=self._clock(),
            reader=visitor.caller.hex(),
            role=self._role,
            role_title=self._role_title,
            purpose="TREAT" if is_clinician else "HOPERAT",
            source=LEDGER_LOOKUP,
            is_refused=is_refused,
            is_automated=visitor.caller == visitor.member,
        )
        await self._host.lookups.add(patients, lookup, is_urgent=is_clinician)


def transaction_in(receipt: bytes) -> Transaction | None:
    """Return the transaction that a receipt contains, or None for a receipt of state."""
    statement = decode_receipt(receipt).statement
    if not isinstance(statement, TransactionStatement | VerdictStatement):
        return None
    return codec.decode(statement.transaction, Transaction, len(receipt))


async def _is_allowed(
    state: CertifiedState, rule: Rule, credentials: access.Credentials, params: Any
) -> bool:
    """Apply a rule. A rule must not block, so its first run only notes the patients whose other accounts it needs."""
    graphs: dict[bytes, AccountGraph] = defaultdict(AccountGraph)
    check = partial(rule, credentials._replace(graph_of=graphs.__getitem__), params)
    is_allowed = await state.judge(check)
    if not is_allowed or not graphs or (graph_of := credentials.graph_of) is None:
        return is_allowed
    graphs.update(await asyncio.to_thread(lambda: {patient: graph_of(patient) for patient in graphs}))
    return await state.judge(check)


def _graph_or_empty(graph_of: Callable[[bytes], AccountGraph], account: bytes) -> AccountGraph:
    """Fall back on the ledger alone, so that the host's clinicians and families can work without the database."""
    try:
        return graph_of(account)
    except Refused:
        return AccountGraph()


def _subject_of(params: Any) -> bytes | None:
    subject = getattr(params, "subject", None)
    return None if subject is None else bytes(subject)


def _patients_in_query(params: Any, state: StateReader) -> list[bytes]:
    if (key := getattr(params, "key", None)) is not None:
        return access.patients_of_key(state, bytes(key))
    return patients_among(state, filter(None, [_subject_of(params)]))


def _labels_programme(event: Event) -> bool:
    """Return whether an event names an addiction treatment programme, which shows what its records are about."""
    return (
        event.kind == ledger_credentials.ISSUED.name
        and codec.decode(event.data, ledger_credentials.IssueCredential, EVENT_BYTES_MAX).kind == "part2"
    )
