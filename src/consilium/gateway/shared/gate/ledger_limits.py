"""The limits that the ledger sets on a requester: suspensions, ended licences, erasures and personal denials.

A lookup that finds no limit is reused for FRESH_MS, unless an event concerns the requester or the patient. A limit is
looked up again on every request, so that an emergency or a reinstatement takes effect immediately. While the node is
unreachable, the last result applies, because the gateway must keep accepting writes.

The institution's pending blocks and suspensions apply on top of those results, and never enter their caches.
"""

from __future__ import annotations

import asyncio
from collections.abc import Awaitable, Callable, Collection, Sequence
from contextlib import suppress
from functools import partial
from itertools import compress
from typing import Final, NamedTuple

from consilium.appkit.policy.access import DENIED
from consilium.appkit.policy.licences import Licence, licence_of
from consilium.client.certified_state import CertifiedState, judge_all, judge_in_rounds
from consilium.client.events import wait_until_visible
from consilium.client.linking.blocks import Extent, blocked_extent
from consilium.client.linking.document import VerifiedLink
from consilium.client.linking.person import AccountGraph
from consilium.client.pending_restrictions import EnforcedRestrictions, RestrictionCache, binds
from consilium.client.rpc import remote_members
from consilium.client.session import Session
from consilium.contracts.access.consent import EVERYBODY, GRANTS
from consilium.contracts.access.personal_denials import NO_CHART, denied_compartments, has_personal_denials
from consilium.contracts.people import identity, licences
from consilium.contracts.records import records, tombstones
from consilium.database import Database, pending_restrictions, people, staff_merges
from consilium.database.people import People
from consilium.database.staff_merges import MergedPatient
from consilium.gateway.shared.core.requester import FhirRequester
from consilium.ledger.errors import Refused
from consilium.ledger.state import StateReader
from consilium.runtime.cache import BoundedCache, ExpiringCache
from consilium.runtime.decision_cache import DecisionCache
from consilium.runtime.transient_errors import is_node_error

FRESH_MS: Final = 2_000
RESULTS_MAX: Final = 50_000
EVENT_RETENTION_S: Final = 10.0
"""For this long after an event, a lookup waits until the certified state includes that event."""
CERTIFIED_WAIT_S: Final = 3.0
LOOKUP_TIMEOUT_S: Final = 15.0
SUSPENDED: Final = "identity.suspended"
_REQUESTER: Final = b""
"""The placeholder for the patient id in the cache key of a restriction that applies to the requester for all patients.
"""
_LICENCE: Final = b"licence"
_DECISIVE_LICENCE: Final = b"decisive licence"
"""The placeholders for the patient id in the cache keys of the requester's licence."""


class Limit(NamedTuple):
    """What the ledger withholds from a requester.

    Attributes:
        code: The error for a requester who has no access at all, or for an erased patient.
        denied: The patient's compartments that are denied to the requester by name.
        is_general_denied: Whether they include the general one, which has the patient's name.
        licence: The result of a lookup of the requester's licence.
        merged_block: What another account denies to the requester by name.
        institution_block: What another account denies to the institution. It covers only other authors' records.
    """

    code: str = ""
    denied: frozenset[bytes] = frozenset()
    is_general_denied: bool = False
    licence: Licence | None = None
    merged_block: Extent = Extent.NONE
    institution_block: Extent = Extent.NONE

    @property
    def hides_patient(self) -> bool:
        """Whether the requester may not even see who the patient is."""
        return bool(self.code) or self.is_general_denied

    @property
    def is_personal(self) -> bool:
        """Whether the requester may not read some of the institution's own records about the patient."""
        return self.hides_patient or bool(self.denied or self.merged_block)


NO_LIMIT: Final = Limit()
_NO_RESTRICTIONS: Final = EnforcedRestrictions()


class LedgerLimits:
    """Looks up access restrictions, such as suspensions and denials, at the institution's node. It is an
    `EvictionListener` of the chart cache. Without a `database`, it knows no merges or links. The constructor blocks.
    """

    has_others: Final = False

    def __init__(self, institution: Session, database: Database | None = None) -> None:
        if database is not None:
            database.prepare(people.SCHEMA)
            database.prepare(pending_restrictions.SCHEMA)
        self._database = database
        self._institution = institution
        self._rpc = institution.rpc
        self._fresh: DecisionCache[tuple[object, bytes], Limit] = DecisionCache(
            RESULTS_MAX, lambda: institution.clock_ms
        )
        self._last_known: BoundedCache[tuple[object, bytes], Limit] = BoundedCache(RESULTS_MAX)
        """The results that apply during an outage. No event evicts them, because a block must outlast the outage."""
        self.people: Final = People(institution, database)
        self._pending = RestrictionCache(self._load_pending)
        self._recently_evicted: ExpiringCache[bytes, None] = ExpiringCache(RESULTS_MAX, EVENT_RETENTION_S)
        self._running_lookups: dict[object, asyncio.Event] = {}
        """The keys that are being looked up, each with an event that is set when the lookup ends."""

    async def of_requester(self, requester: FhirRequester) -> Limit:
        """Return the access restriction that applies to the practitioner, their institution or their application, for
        all patients.
        """

        async def look_up(_: Sequence[bytes]) -> list[Limit]:
            rule = partial(_requester_limit, requester, self._institution.clock_ms)
            return [await CertifiedState(self._rpc).judge(rule)]

        if (await self._pending.current()).suspended & {requester.session.identity, requester.application}:
            return Limit(SUSPENDED)
        return await self._shared_limit(requester, _REQUESTER, look_up) or NO_LIMIT

    async def licence_of(self, requester: FhirRequester, *, is_decisive: bool) -> Licence | None:
        """Return the state of the practitioner's licences, or None if the node is unreachable and was never asked.

        If a licence `is_decisive` for the request, its absence is looked up every time, like any other limit.
        """
        subject = _DECISIVE_LICENCE if is_decisive else _LICENCE

        async def look_up(_: Sequence[bytes]) -> list[Limit]:
            licence = await licence_of(self._institution, requester.session.identity)
            is_limit = licence == Licence.ENDED or (is_decisive and licence == Licence.NEVER)
            return [Limit(DENIED if is_limit else "", licence=licence)]

        limit = await self._shared_limit(requester, subject, look_up)
        # While the node is unreachable, the result of an earlier lookup that was not decisive also stands in.
        if limit is None:
            limit = self._last_known.get((requester.cache_key, _LICENCE))
        return None if limit is None else limit.licence

    async def of_patients(self, requester: FhirRequester, patients: Collection[bytes]) -> dict[bytes, Limit]:
        """Return the requester's access restriction for each patient. A patient is omitted if the node is unreachable
        and no earlier result is cached.
        """
        limits = await self._limits(requester, patients, partial(self._look_up_patients, requester))
        for patient in await self.pending_blocks(requester, patients):
            if not limits.get(patient, NO_LIMIT).code:
                limits[patient] = Limit("gateway.denied")
        return limits

    async def is_known_open(self, requester: FhirRequester, patient: bytes) -> bool:
        """Return whether `of_patients` would find no limit without a new lookup."""
        return (
            not await self.pending_blocks(requester, [patient])
            and self._fresh.get((requester.cache_key, patient)) == NO_LIMIT
        )

    async def pending_blocks(self, requester: FhirRequester, patients: Collection[bytes]) -> list[bytes]:
        """Return the patients who have blocked the requester here, although the ledger does not show it yet."""
        if (restrictions := await self._pending.current()) == _NO_RESTRICTIONS:
            return []
        reader, purpose, time_ms = requester.session.identity, requester.purpose, self._institution.clock_ms
        named_patients = [
            patient for patient in patients if restrictions.is_blocked(reader, patient, purpose, time_ms)
        ]
        if not named_patients:
            return []
        rules = [partial(binds, reader, patient, purpose, time_ms) for patient in named_patients]
        try:
            async with asyncio.timeout(CERTIFIED_WAIT_S):
                return list(compress(named_patients, await judge_all(self._rpc.states, rules)))
        except Refused, TimeoutError:  # Without the node, no emergency can be confirmed.
            return [] if reader == self._institution.identity else named_patients

    async def _load_pending(self) -> EnforcedRestrictions:
        if self._database is None:
            return EnforcedRestrictions()
        return await self._database.query_shared(pending_restrictions.enforced, self._database)

    async def add_link(self, link: VerifiedLink) -> None:
        """Store a link, and apply the blocks of each of the person's accounts to the others from now on."""
        if await self.people.add_link(link.link, is_active=link.stands):
            for account in (await self.people.of(link.other)).accounts:
                self.close_of(account)

    async def linked_accounts(self, account: bytes) -> set[bytes]:
        """Return the person's other accounts, both merged and linked."""
        return set((await self.people.of(account)).accounts[1:])

    async def merged_patients(self, accounts: Collection[bytes]) -> dict[bytes, MergedPatient]:
        """Return the patient of each account that has a merge in effect. The caller must not change the result."""
        if self._database is None or not accounts:
            return {}
        return await self._database.query_shared(_merged_patients, self._database, frozenset(accounts))

    async def denied_records(self, limit: Limit, record_ids: Sequence[bytes]) -> set[bytes]:
        """Return the records that are in a denied compartment. A record that is still queued has no compartment yet."""
        record_states = await self._institution.states(records.RECORDS, record_ids)
        recorded_states = {
            record_id: record_state
            for record_id, record_state in zip(record_ids, record_states, strict=True)
            if record_state is not None
        }
        general_ids: set[bytes] = set()
        if limit.merged_block or limit.institution_block:
            compartment_ids = list({record_state.compartment for record_state in recorded_states.values()})
            compartments = await self._institution.states(records.COMPARTMENTS, compartment_ids)
            general_ids = set(
                compress(
                    compartment_ids,
                    (compartment is not None and compartment.general for compartment in compartments),
                )
            )
        denied_ids = set()
        for record_id, record_state in recorded_states.items():
            record_compartments = (record_state.compartment, *record_state.also)
            is_own = record_state.author == self._institution.identity
            block = limit.merged_block if is_own else max(limit.merged_block, limit.institution_block)
            is_sensitive = not general_ids.issuperset(record_compartments)
            if not limit.denied.isdisjoint(record_compartments) or block.covers(is_sensitive=is_sensitive):
                denied_ids.add(record_id)
        return denied_ids

    async def erased_records(self, record_ids: Sequence[bytes]) -> set[bytes]:
        """Return the records that the ledger has erased, or none if the node does not answer promptly."""
        rules = [partial(_is_erased, record_id) for record_id in record_ids]
        try:
            async with asyncio.timeout(CERTIFIED_WAIT_S):
                return set(compress(record_ids, await judge_all(self._rpc.states, rules)))
        except (Refused, TimeoutError) as error:
            if isinstance(error, Refused) and not is_node_error(error):
                raise
            return set()

    async def _look_up_patients(self, requester: FhirRequester, patients: Sequence[bytes]) -> list[Limit]:
        reader = requester.session.identity
        if (config := self._database and self._database.config) and config.node.is_remote:
            return await self._ask_validators(requester, patients)
        keys = [
            key
            for patient in patients
            for key in (
                tombstones.ERASED_PATIENTS.key(patient),
                GRANTS.key(patient, reader),
                GRANTS.key(patient, EVERYBODY),
            )
        ]
        state_values = await self._rpc.states(keys)
        entries, time_ms = dict(zip(keys, state_values, strict=True)), self._institution.clock_ms
        graph = await self.people.graph(patients)
        if requester.is_patient_app:
            graph = graph.without_merges()
        if any(state_values) or graph.merged or graph.active_links:
            time_ms = max(time_ms, await self._institution.tip_ms())
        limits = []
        for patient in patients:
            rule = partial(_patient_limit, requester, patient, time_ms)
            limit = await judge_in_rounds(self._rpc.states, rule, entries)
            if not limit.hides_patient and graph.other_accounts(patient):
                rule = partial(self._add_other_blocks, limit, graph, requester, patient, time_ms)
                limit = await judge_in_rounds(self._rpc.states, rule, entries)
            limits.append(limit)
        return limits

    async def _ask_validators(self, requester: FhirRequester, patients: Sequence[bytes]) -> list[Limit]:
        """Look up the limits at a remote member, which may not read the patients' consents."""
        graph = await self.people.graph(patients)
        accounts_by_patient = {patient: [patient, *graph.other_accounts(patient)] for patient in patients}
        extents = await remote_members.blocks(
            self._rpc,
            requester.session.identity,
            requester.purpose,
            list({account for accounts in accounts_by_patient.values() for account in accounts}),
        )
        erasures = await self._institution.states(tombstones.ERASED_PATIENTS, patients)
        limits = []
        for patient, erasure in zip(patients, erasures, strict=True):
            extent = Extent(max(extents[account] for account in accounts_by_patient[patient]))
            if erasure is not None:
                limits.append(Limit("erasure.erased"))
            else:
                limits.append(Limit(is_general_denied=extent == Extent.ALL, merged_block=extent))
        return limits

    def _add_other_blocks(
        self,
        limit: Limit,
        graph: AccountGraph,
        requester: FhirRequester,
        patient: bytes,
        time_ms: int,
        state: StateReader,
    ) -> Limit:
        """Add the blocks in the patient's linked and merged accounts to the limit that this account sets."""
        reader = requester.session.identity
        reader_block, institution_block = (
            blocked_extent(party, graph, reader, requester.purpose, patient, time_ms, state)
            for party in (reader, self._institution.identity)
        )
        if reader_block and not has_personal_denials(reader, state):
            return limit._replace(institution_block=max(reader_block, institution_block))
        if reader_block == Extent.ALL:
            return Limit("gateway.denied")
        return limit._replace(merged_block=reader_block, institution_block=institution_block)

    async def _shared_limit(
        self,
        requester: FhirRequester,
        subject: bytes,
        look_up: Callable[[Sequence[bytes]], Awaitable[list[Limit]]],
    ) -> Limit | None:
        """Return a limit that every request of the requester needs. Concurrent requests wait for one lookup."""
        key = (requester.cache_key, subject)
        if (limit := self._fresh.get(key)) is not None:
            return limit
        own_lookup_done = asyncio.Event()
        if (
            running_lookup_done := self._running_lookups.setdefault(key, own_lookup_done)
        ) is not own_lookup_done:
            await running_lookup_done.wait()  # Its result is usually fresh enough.
        try:
            return (await self._limits(requester, [subject], look_up)).get(subject)
        finally:
            if running_lookup_done is own_lookup_done:
                del self._running_lookups[key]
                own_lookup_done.set()

    def _parties(self, requester: FhirRequester) -> tuple[bytes, ...]:
        return (requester.session.identity, requester.application or b"", self._institution.identity)

    async def _limits(
        self,
        requester: FhirRequester,
        subjects: Collection[bytes],
        look_up: Callable[[Sequence[bytes]], Awaitable[list[Limit]]],
    ) -> dict[bytes, Limit]:
        requester_key, now_ms = requester.cache_key, self._institution.clock_ms
        limits = {
            subject: limit
            for subject in subjects
            if (limit := self._fresh.get((requester_key, subject))) is not None
        }
        outdated_subjects = [subject for subject in subjects if subject not in limits]
        if not outdated_subjects:
            return limits
        parties = self._parties(requester)
        with self._fresh.computing() as computation:
            try:
                async with asyncio.timeout(LOOKUP_TIMEOUT_S):
                    if any(party in self._recently_evicted for party in (*outdated_subjects, *parties)):
                        with suppress(
                            Refused
                        ):  # Without a quorum, the older state is the best that there is.
                            await wait_until_visible(self._rpc, timeout_s=CERTIFIED_WAIT_S)
                    limits.update(zip(outdated_subjects, await look_up(outdated_subjects), strict=True))
            except (Refused, TimeoutError) as error:
                if isinstance(error, Refused) and not is_node_error(error):
                    raise
                now_ms = self._institution.clock_ms  # Otherwise every request would wait for the node again.
                limits |= self._last_known_limits(requester_key, outdated_subjects)
            for subject in limits.keys() & outdated_subjects:
                key, limit = (requester_key, subject), limits[subject]
                self._last_known[key] = limit
                # A limit is never reused, and it replaces what a concurrent lookup has stored.
                until_ms = now_ms if limit.is_personal or limit.institution_block else now_ms + FRESH_MS
                self._fresh.put(computation, key, limit, parties=(subject, *parties), until_ms=until_ms)
        return limits

    def _last_known_limits(self, requester_key: object, subjects: Collection[bytes]) -> dict[bytes, Limit]:
        limits = {
            subject: self._last_known.get(
                (requester_key, subject), NO_LIMIT if subject == _REQUESTER else None
            )
            for subject in subjects
        }
        return {subject: limit for subject, limit in limits.items() if limit is not None}

    def close_of(self, ledger_id: bytes, *, erased: bool = False) -> None:
        """Invalidate the cached lookups about a patient, reader, application or institution."""
        self._fresh.close_of(ledger_id)
        self._recently_evicted[ledger_id] = None

    def close_ended(self) -> None:
        """Do nothing, because each result knows when it ends."""

    def close_others(self) -> None:
        """Do nothing if the event stream is lost, because a cached lookup expires after FRESH_MS anyway."""


def _merged_patients(database: Database, accounts: Collection[bytes]) -> dict[bytes, MergedPatient]:
    with database.read() as transaction:
        return staff_merges.patients_among(transaction, accounts)


def _is_erased(record_id: bytes, state: StateReader) -> bool:
    record = records.RECORDS.get(state, record_id)
    return record is not None and records.is_erased(state, record)


def _requester_limit(requester: FhirRequester, time_ms: int, state: StateReader) -> Limit:
    reader = requester.session.identity
    # An identity that was enrolled a moment ago is still unknown in certified state, which is not a suspension.
    if any(
        identity.standing(state, ledger_id) == SUSPENDED
        for ledger_id in (reader, requester.application)
        if ledger_id
    ):
        return Limit(SUSPENDED)
    return Limit("credential.lapsed") if licences.has_lapsed(state, reader, time_ms) else NO_LIMIT


def _patient_limit(requester: FhirRequester, patient: bytes, time_ms: int, state: StateReader) -> Limit:
    if tombstones.patient_erased(state, patient):
        return Limit("erasure.erased")
    denied_ids = denied_compartments(
        state, requester.session.identity, patient, requester.purpose, time_ms, even_without_chart=True
    )
    if NO_CHART in denied_ids:
        return Limit(is_general_denied=True)
    compartments = [records.COMPARTMENTS.get(state, compartment_id) for compartment_id in denied_ids]
    return Limit(
        "", denied_ids, any(compartment is not None and compartment.general for compartment in compartments)
    )
