"""The limits that the ledger sets on a requester: suspensions, ended licences, erasures and personal denials.

A lookup that finds no limit is reused for FRESH_MS, unless an event concerns the requester or the patient. A limit is
looked up again on every request, so that an emergency or a reinstatement takes effect immediately. While the node is
unreachable, the last result applies, because the gateway must keep accepting writes.
"""

from __future__ import annotations

import asyncio
from collections import OrderedDict
from collections.abc import Awaitable, Callable, Collection, Sequence
from contextlib import suppress
from functools import partial
from typing import Final, NamedTuple

from consilium.client.certified_state import CertifiedState
from consilium.client.events import wait_until_visible
from consilium.client.operations.network import credentials
from consilium.client.session import Session
from consilium.contracts.access.consent import GRANTS
from consilium.contracts.access.personal_denials import NO_CHART, denied_compartments
from consilium.contracts.people import identity, licences
from consilium.contracts.records import records, tombstones
from consilium.gateway.core.requester import FhirRequester
from consilium.ledger.errors import Refused
from consilium.ledger.state import StateReader
from consilium.runtime.clock import monotonic_s
from consilium.runtime.transient_errors import is_transient_error

FRESH_MS: Final = 2_000
RESULTS_MAX: Final = 50_000
EVENT_KEPT_S: Final = 10.0
"""For this long after an event, a lookup first waits until the certified state includes it."""
CERTIFIED_WAIT_S: Final = 3.0
LOOKUP_TIMEOUT_S: Final = 15.0
SUSPENDED: Final = "identity.suspended"
NO_LICENCE: Final = "gateway.no_licence"
_REQUESTER: Final = b""
"""Takes the place of the patient in the key of the requester's own result."""
_LICENCE: Final = b"licence"
"""Takes the place of the patient in the key of the result about the requester's licence."""


class Limit(NamedTuple):
    """What the ledger withholds from a requester.

    Attributes:
        code: The error for a requester who has no access at all, or for an erased patient.
        denied: The patient's compartments that are denied to the requester by name.
        is_general_denied: Whether they include the general one, which has the patient's name.
    """

    code: str = ""
    denied: frozenset[bytes] = frozenset()
    is_general_denied: bool = False

    @property
    def hides_patient(self) -> bool:
        """Whether the requester may not even see who the patient is."""
        return bool(self.code) or self.is_general_denied


NO_LIMIT: Final = Limit()


class _Result(NamedTuple):
    limit: Limit
    checked_ms: int
    began_s: float


class LedgerLimits:
    """Looks up limits at the institution's node. It is an `EvictionListener` of the chart cache."""

    has_others: Final = False

    def __init__(self, institution: Session) -> None:
        self._institution = institution
        self._rpc = institution.rpc
        self._results: OrderedDict[tuple[object, bytes], _Result] = OrderedDict()
        self._events_s: dict[bytes, float] = {}
        """The time of the last recent event about each identity."""
        self._asking: dict[object, asyncio.Event] = {}
        """The requesters whose own limit is being looked up, each with an event that is set afterwards."""

    async def of_requester(self, requester: FhirRequester) -> Limit:
        """Return the limit on the practitioner, their institution and their application."""

        async def look_up(_: Sequence[bytes]) -> list[Limit]:
            rule = partial(_requester_limit, requester, self._institution.clock_ms)
            return [await CertifiedState(self._rpc).judge(rule)]

        whose, done = requester.whose, asyncio.Event()
        if (running := self._asking.setdefault(whose, done)) is not done:
            # Its result is usually fresh enough, so concurrent requests need only one lookup.
            await running.wait()
        try:
            return (await self._limits(requester, [_REQUESTER], look_up)).get(_REQUESTER, NO_LIMIT)
        finally:
            if running is done:
                del self._asking[whose]
                done.set()

    async def is_licensed(self, requester: FhirRequester) -> bool:
        """Return whether the practitioner has a valid licence.

        Raises:
            Refused: `gateway.unreachable`, if the node is unreachable and was never asked.
        """

        async def look_up(_: Sequence[bytes]) -> list[Limit]:
            is_valid = await credentials.is_licensed(self._institution, requester.session.identity)
            return [NO_LIMIT if is_valid else Limit(NO_LICENCE)]

        limits = await self._limits(requester, [_LICENCE], look_up)
        if _LICENCE not in limits:
            raise Refused("gateway.unreachable", "your licence cannot be checked at present")
        return limits[_LICENCE] == NO_LIMIT

    async def of_patients(self, requester: FhirRequester, patients: Collection[bytes]) -> dict[bytes, Limit]:
        """Return each patient's limit. A patient is missing if the node is unreachable and was never asked."""
        return await self._limits(requester, patients, partial(self._look_up_patients, requester))

    async def denied_records(self, limit: Limit, wanted: Sequence[bytes]) -> set[bytes]:
        """Return the records in a denied compartment. A record that is still queued is in none."""
        found = await self._institution.states(records.RECORDS, wanted)
        return {
            identifier
            for identifier, one in zip(wanted, found, strict=True)
            if one is not None and not limit.denied.isdisjoint((one.compartment, *one.also))
        }

    async def _look_up_patients(self, requester: FhirRequester, patients: Sequence[bytes]) -> list[Limit]:
        reader = requester.session.identity
        keys = [
            key for one in patients for key in (tombstones.ERASED_PATIENTS.key(one), GRANTS.key(one, reader))
        ]
        values = await self._rpc.states(keys)
        state, time_ms = (
            CertifiedState(self._rpc, dict(zip(keys, values, strict=True))),
            self._institution.clock_ms,
        )
        if any(values):
            time_ms = max(time_ms, await self._institution.tip_ms())
        return [await state.judge(partial(_patient_limit, requester, one, time_ms)) for one in patients]

    async def _limits(
        self,
        requester: FhirRequester,
        subjects: Collection[bytes],
        look_up: Callable[[Sequence[bytes]], Awaitable[list[Limit]]],
    ) -> dict[bytes, Limit]:
        whose, now_ms, began_s = requester.whose, self._institution.clock_ms, monotonic_s()
        parties = (requester.session.identity, requester.application or b"", self._institution.identity)
        known = {one: result for one in subjects if (result := self._results.get((whose, one)))}
        limits = {one: result.limit for one, result in known.items()}
        outdated = [
            one
            for one in subjects
            if one not in known or not self._is_fresh(known[one], now_ms, (one, *parties))
        ]
        if not outdated:
            return limits
        try:
            async with asyncio.timeout(LOOKUP_TIMEOUT_S):
                if not self._events_s.keys().isdisjoint((*outdated, *parties)):
                    with suppress(Refused):  # Without a quorum, the older state is the best that there is.
                        await wait_until_visible(self._rpc, timeout_s=CERTIFIED_WAIT_S)
                limits.update(zip(outdated, await look_up(outdated), strict=True))
        except (Refused, TimeoutError) as error:
            if isinstance(error, Refused) and not is_transient_error(error):
                raise
            now_ms = self._institution.clock_ms  # Otherwise every request would wait for the node again.
            if _REQUESTER in outdated:
                limits.setdefault(_REQUESTER, NO_LIMIT)
        for one in limits.keys() & outdated:
            self._results[whose, one] = _Result(limits[one], now_ms, began_s)
            self._results.move_to_end((whose, one))
        while len(self._results) > RESULTS_MAX:
            self._results.popitem(last=False)
        return limits

    def _is_fresh(self, result: _Result, now_ms: int, concerned: Sequence[bytes]) -> bool:
        return (
            result.limit == NO_LIMIT
            and 0 <= now_ms - result.checked_ms < FRESH_MS
            and all(self._events_s[one] < result.began_s for one in concerned if one in self._events_s)
        )

    def close_of(self, concerned: bytes, *, erased: bool = False) -> None:
        """Stop reusing the results about a patient, reader, application or institution."""
        self._events_s[concerned] = monotonic_s()

    def close_ended(self) -> None:
        """Forget the events that are older than every reusable result."""
        oldest_s = monotonic_s() - EVENT_KEPT_S
        self._events_s = {one: at_s for one, at_s in self._events_s.items() if at_s > oldest_s}

    def close_others(self) -> None:
        """Do nothing. Without events, a result is still reused for no longer than FRESH_MS."""


def _requester_limit(requester: FhirRequester, time_ms: int, state: StateReader) -> Limit:
    reader = requester.session.identity
    # An identity that was enrolled a moment ago is still unknown in certified state, which is not a suspension.
    if any(identity.standing(state, one) == SUSPENDED for one in (reader, requester.application) if one):
        return Limit(SUSPENDED)
    return Limit("credential.lapsed") if licences.has_lapsed(state, reader, time_ms) else NO_LIMIT


def _patient_limit(requester: FhirRequester, patient: bytes, time_ms: int, state: StateReader) -> Limit:
    if tombstones.patient_erased(state, patient):
        return Limit("erasure.erased")
    denied = denied_compartments(
        state, requester.session.identity, patient, requester.purpose, time_ms, even_without_chart=True
    )
    if NO_CHART in denied:
        return Limit(is_general_denied=True)
    compartments = [records.COMPARTMENTS.get(state, one) for one in denied]
    return Limit("", denied, any(one is not None and one.general for one in compartments))
