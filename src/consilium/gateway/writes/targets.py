"""Find the resource that a write means, by its id or by a search.

A search covers the patients that it names, the resource's own patient, and the patients for whom this endpoint has
received the identifier. If those give no patient, it covers the requester's open charts.

Source: FHIR R4 http.html#ccreate, #cupdate, #3.1.0.7.1 (conditional delete).
"""

from __future__ import annotations

import asyncio
from collections.abc import Collection, Mapping, Sequence
from dataclasses import replace
from typing import Any, Final
from urllib.parse import parse_qsl

from consilium.client.wallet.did_document import IDENTITY_SYSTEM
from consilium.contracts.people import identity
from consilium.contracts.records import records
from consilium.gateway.bulk.wards.members import KnownPatients
from consilium.gateway.charts.assembly import placeholder_patient
from consilium.gateway.charts.chart import Entry, OpenChart
from consilium.gateway.charts.shared import opened_anywhere
from consilium.gateway.core.requester import FhirRequester, UnrestrictedScopes, is_foreign
from consilium.gateway.gate.token_limits import (
    covered_patients,
    covers_patient,
    require_unrestricted,
)
from consilium.gateway.search.index import index_of
from consilium.gateway.search.matching import places
from consilium.gateway.search.predicates import remove_escapes, split
from consilium.gateway.search.query import IGNORED, Query, parse, patients_of, types_of
from consilium.gateway.writes.pending_writes import LEDGER_ID, CurrentVersion
from consilium.gateway.writes.sender_ids import SenderIds
from consilium.gateway.writes.store import IDENTIFIER, OWN_ID, Name, NamedResource
from consilium.ingest.validation.patient_identifiers import says_who
from consilium.ledger.errors import Refused

CANDIDATES_MAX: Final = 16
"""A condition is checked against at most this many resources. Two matches already make it fail."""
_BY_NAME: Final = frozenset(
    {"_id", "identifier", "patient", "subject", "patient.identifier", "subject.identifier"}
)
"""The parameters that reveal nothing about a resource's content, and therefore need no search scope."""
_MEDICAL_RECORD: Final = {"coding": [{"code": "MR"}]}


class TargetFinder:
    """Finds resources and patients. `systems` are the institution's medical record number systems."""

    def __init__(self, ids: SenderIds, known: KnownPatients, systems: Sequence[str]) -> None:
        self._ids = ids
        self._writes = ids.writes
        self._store = ids.writes.store
        self._database = ids.writes.store.database
        self._known = known
        self._systems = systems

    async def by_id(
        self, requester: FhirRequester, kind: str, identifier: str, own: Sequence[NamedResource]
    ) -> CurrentVersion | None:
        """Return the newest version of a resource, or None. `own` are the sender's resources with this id.

        Raises:
            Refused: `gateway.denied` if the requester may not open the resource's chart.
        """
        if own:
            patient, identifier = own[0].patient, own[0].id
        elif (found := await self._patient_of(requester, kind, identifier)) is not None:
            patient = found
        else:
            return None
        if kind == "Patient" and identifier == patient.hex():
            return await self.person(requester, patient)
        newest = await self._writes.newest(requester, patient, kind, identifier)
        if newest is None and not own:
            raise Refused("gateway.not_found", f"{kind}/{identifier} is not in any chart that you can open")
        return newest

    async def _patient_of(self, requester: FhirRequester, kind: str, identifier: str) -> bytes | None:
        """Return the patient of the record or account with this ledger id, or None if the id is free."""
        if not LEDGER_ID.fullmatch(identifier):
            return None
        session, key = requester.session, bytes.fromhex(identifier)
        found = await self._writes.patient_of(requester, kind, identifier)
        if found is not None and found != key:
            return found
        if kind == "Patient":
            is_queued = await self._database.query(self._store.versions_of, kind, identifier)
            if is_queued or await session.state(identity.IDENTITIES, key) is not None:
                return key
        elif (kept := await self._writes.queue.find(key)) is not None:
            return kept.patient
        record = await session.state(records.RECORDS, key)
        compartment = (
            None if record is None else await session.state(records.COMPARTMENTS, record.compartment)
        )
        return None if compartment is None else compartment.patient

    async def person(self, requester: FhirRequester, patient: bytes) -> CurrentVersion:
        """Return an account's Patient. It is a placeholder if the requester can read none."""
        try:
            found = await self._writes.newest(requester, patient, "Patient", patient.hex())
        except Refused as refusal:
            if refusal.code != "gateway.denied" or not covers_patient(requester, patient):
                raise
            found = None
        return found or CurrentVersion(patient, placeholder_patient(patient))

    async def accounts_of(self, patient: Mapping[str, Any]) -> set[bytes]:
        """Return the accounts that have one of a valid Patient's medical record numbers."""

        def find() -> set[bytes]:
            keys = says_who(patient, systems=self._systems).keys
            return {one.identity for key in keys for one in self._known.known_by(key)} - {b""}

        return await self._database.query(find)

    async def accounts_by_identifier(self, requester: FhirRequester, token: str) -> set[bytes]:
        """Return the accounts with an identifier. A value without a system must come from the same sender."""
        system, has_system, value = token.partition("|")
        if system == IDENTITY_SYSTEM:
            return {bytes.fromhex(value)} if LEDGER_ID.fullmatch(value) else set()
        found = {one.patient for one in await self._identified(requester, "Patient", [token])}
        if not found and has_system and system and value:
            number = {"type": _MEDICAL_RECORD, "system": system, "value": value}
            found = await self.accounts_of({"identifier": [number]})
        return found

    async def knows(self, requester: FhirRequester, kind: str, identifier: str) -> bool:
        """Return whether the sender has an id or identifier for a resource."""
        return bool(await self._database.query(self._store.names_of, requester.sender, [(kind, identifier)]))

    async def own(self, requester: FhirRequester, kind: str, identifier: str) -> list[NamedResource]:
        """Return the resources to which the sender has given an id, newest first."""
        name = Name(kind, OWN_ID, identifier)
        return (await self._database.query(self._store.named, [name], requester.sender)).get(name, [])

    async def matching(
        self, requester: FhirRequester, kind: str, condition: str, patient: bytes | None, base: str
    ) -> list[CurrentVersion]:
        """Return the current resources that match a search. `patient` is the written resource's patient, if known.

        Raises:
            Refused: `search.*`, `gateway.bad_request` or `gateway.out_of_scope`.
        """
        given = parse_condition(condition)
        translated = await self._ids.translate_search(requester, kind, given, base)
        query = parse(kind, translated.given, base=base, now_ms=self._writes.clock_ms())
        if not query.criteria or len(query.criteria) != len(given):
            told = "a condition needs at least one search parameter, and each must have a value and select resources"
            raise Refused("gateway.bad_request", told)
        if any(name not in _BY_NAME for name, _ in given):
            for searched in types_of(query):
                require_unrestricted(requester, "s", searched)
        tokens = [
            remove_escapes(one) for name, value in given if name == "identifier" for one in split(value, ",")
        ]
        if kind == "Patient" and tokens:
            accounts = set().union(*[await self.accounts_by_identifier(requester, one) for one in tokens])
            found = [await self.person(requester, one) for one in accounts if covers_patient(requester, one)]
            if found:
                return found if len(given) == 1 else [one for one in found if _matches(one, query)]
        only = patients_of(query)
        named = await self._identified(requester, kind, tokens)
        patients = only or [*translated.patients, *filter(None, (patient, requester.patient))]
        for name, value in given:
            if name.endswith(".identifier") and name in _BY_NAME and not only:
                patients += await self.accounts_by_identifier(requester, remove_escapes(value))
        candidates = [(one.patient, one.id) for one in named if not only or one.patient in only]
        return await self._current_matches(requester, query, patients, candidates)

    async def _current_matches(
        self,
        requester: FhirRequester,
        query: Query,
        patients: Sequence[bytes],
        named: Sequence[tuple[bytes, str]],
    ) -> list[CurrentVersion]:
        """Search the charts, and check each result and each `named` resource against its newest version."""
        # A granular scope limits reads. If it hid a match, the write would change or duplicate the wrong resource.
        requester = replace(requester, scopes=UnrestrictedScopes())
        allowed = covered_patients(requester, patients)
        # Accepted writes with an identifier are among the named resources, so such a search needs no combined chart.
        has_identifier = any(name == "identifier" for name, _ in query.given) and len(query.criteria) == 1
        charts = self._writes.charts if has_identifier else self._writes
        opened = await charts.open_many(requester, allowed) if allowed else []
        if not patients and not named:
            opened = await opened_anywhere(self._writes.charts, requester)
        results = {
            (chart.patient, entry.id): entry
            for chart in opened
            if not is_foreign(chart.patient)
            for entry in await asyncio.to_thread(_search, chart, query)
        }
        found: dict[str, CurrentVersion] = {}
        wanted = [one for one in dict.fromkeys((*named, *results)) if covers_patient(requester, one[0])]
        for patient, identifier in wanted[:CANDIDATES_MAX]:
            newest = await self._writes.newest(requester, patient, query.type, identifier)
            if newest is None or newest.entry.deleted:
                continue
            result = results.get((patient, identifier))
            if (result is not None and result.record == newest.entry.record) or _matches(newest, query):
                found[newest.entry.id] = newest
        return list(found.values())

    async def _identified(
        self, requester: FhirRequester, kind: str, tokens: Collection[str]
    ) -> list[NamedResource]:
        names = [Name(kind, IDENTIFIER, one) for one in tokens]
        known = await self._database.query(self._store.named, names, None) if names else {}
        return [
            one
            for name, some in known.items()
            for one in some
            if one.sender == requester.sender or "|" in name.text.lstrip("|")
        ]


def parse_condition(condition: str) -> list[tuple[str, str]]:
    """Split a query, which may follow a resource type or URL, into its search parameters."""
    head, mark, tail = (text := condition.encode(errors="replace").decode()).partition("?")
    query = tail if mark and "=" not in head else text
    return [one for one in parse_qsl(query, keep_blank_values=True) if one[0] not in IGNORED]


def _search(chart: OpenChart, query: Query) -> list[Entry]:
    index = index_of(chart, query.type)
    return [index.entries[one] for one in places(chart, index, query.criteria)]


def _matches(version: CurrentVersion, query: Query) -> bool:
    return bool(_search(OpenChart(version.patient, [version.entry], 0), query))
