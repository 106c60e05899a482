"""Find the resource that a write targets, by its id or by a search.

A search covers the patients that it names, the resource's own patient, and the patients for whom this endpoint has
received the identifier. If those give no patient, it covers the requester's open charts.

A search that names the patient also finds a record that arrived in a file or an HL7 v2 message.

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
from consilium.formats.person_matching.check import check_identity
from consilium.gateway.protocols.bulk.wards.members import KnownPatients, Person
from consilium.gateway.protocols.search.index import index_of
from consilium.gateway.protocols.search.matching import matching_positions
from consilium.gateway.protocols.search.predicates import remove_escapes, split
from consilium.gateway.protocols.search.query import (
    IGNORED,
    Query,
    parse,
    patients_of,
    resource_ids_of,
    types_of,
)
from consilium.gateway.protocols.writes.pending_writes import LEDGER_ID, CurrentVersion
from consilium.gateway.protocols.writes.sender_ids import SenderIds
from consilium.gateway.protocols.writes.store import IDENTIFIER, OWN_ID, AcceptedVersion, Name, NamedResource
from consilium.gateway.shared.charts.assembly import placeholder_patient
from consilium.gateway.shared.charts.chart import Entry, OpenChart, keep_open
from consilium.gateway.shared.charts.locating import not_found_error, open_by_resource_ids, patient_of_record
from consilium.gateway.shared.charts.merged import (
    as_one_chart,
    other_accounts,
    shown_under,
    with_other_accounts,
)
from consilium.gateway.shared.charts.shared import opened_anywhere
from consilium.gateway.shared.core.requester import FhirRequester, UnrestrictedScopes, is_foreign
from consilium.gateway.shared.gate.gate import Gate
from consilium.gateway.shared.gate.token_limits import (
    covered_patients,
    covers_patient,
    require_unrestricted,
)
from consilium.ingest.queue.api import QueuedBatchStatus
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

    def __init__(
        self, sender_ids: SenderIds, known_patients: KnownPatients, systems: Sequence[str], gate: Gate
    ) -> None:
        self._gate = gate
        self._sender_ids = sender_ids
        self._pending_writes = sender_ids.writes
        self._store = sender_ids.writes.store
        self._database = sender_ids.writes.store.database
        self._known_patients = known_patients
        self._systems = systems

    async def by_id(
        self,
        requester: FhirRequester,
        resource_type: str,
        resource_id: str,
        own_resources: Sequence[NamedResource],
    ) -> CurrentVersion | None:
        """Return the newest version of a resource, or None. `own_resources` are the sender's resources with this id.

        Raises:
            Refused: `gateway.denied` if the requester may not open the resource's chart.
        """
        if own_resources:
            patient, resource_id = own_resources[0].patient, own_resources[0].id
        elif (patient_id := await self._patient_of(requester, resource_type, resource_id)) is not None:
            patient = patient_id
        else:
            return None
        if resource_type == "Patient" and resource_id == patient.hex():
            return await self.person(requester, patient)
        if own_resources:
            return await self._newest(requester, patient, resource_type, resource_id, is_addressed=True)
        # An open chart would tell the requester whose record a forbidden id names.
        version = await self._newest(requester.for_locating(), patient, resource_type, resource_id)
        if version is None:
            raise not_found_error(resource_type, resource_id)
        await keep_open(self._pending_writes.charts, requester, patient)
        return version

    async def _newest(
        self,
        requester: FhirRequester,
        patient: bytes,
        resource_type: str,
        resource_id: str,
        *,
        is_addressed: bool = False,
    ) -> CurrentVersion | None:
        """Return a resource's newest version. A block in another account has the same effect as the account's own.

        `is_addressed` says that the sender's id or identifier names the resource. A blocked one then raises Refused
        `gateway.denied`, because a write would otherwise take the name for free, and replace the resource.
        """
        version = await self._pending_writes.newest(requester, patient, resource_type, resource_id)
        is_hidden = version is None and is_addressed and LEDGER_ID.fullmatch(resource_id)
        if is_hidden and await self._gate.is_record_denied(requester, patient, bytes.fromhex(resource_id)):
            raise Refused("gateway.denied")
        if version is None or version.accepted is not None or not version.entry.record:
            return version
        if not await self._gate.is_denied_elsewhere(requester, patient, version.entry.record):
            return version
        if is_addressed or await self._gate.is_blocked_elsewhere(requester, patient):
            raise Refused("gateway.denied")
        return None

    async def _patient_of(
        self, requester: FhirRequester, resource_type: str, resource_id: str
    ) -> bytes | None:
        """Return the patient of the record or account with this ledger id, or None if the id is free."""
        if not LEDGER_ID.fullmatch(resource_id):
            return None
        session, ledger_id = requester.session, bytes.fromhex(resource_id)
        patient = await self._pending_writes.patient_of(requester, resource_type, resource_id)
        if patient is not None and patient != ledger_id:
            return patient
        if resource_type == "Patient":
            is_queued = await self._database.query(self._store.versions_of, resource_type, resource_id)
            if is_queued or await session.state(identity.IDENTITIES, ledger_id) is not None:
                return ledger_id
        elif (queued_record := await self._pending_writes.queue.find(ledger_id)) is not None:
            return queued_record.patient
        return await patient_of_record(session, ledger_id)

    async def is_same_person(self, requester: FhirRequester, account: bytes, other_account: bytes) -> bool:
        """Return whether two different accounts are merged or linked."""
        return other_account in await other_accounts(self._gate, requester, account)

    async def person(self, requester: FhirRequester, patient: bytes) -> CurrentVersion:
        """Return the current Patient resource of an account, or a placeholder if the requester can read none."""
        try:
            version = await self._newest(requester, patient, "Patient", patient.hex())
        except Refused as refusal:
            if refusal.code != "gateway.denied" or not covers_patient(requester, patient):
                raise
            version = None
        return version or CurrentVersion(patient, placeholder_patient(patient))

    async def is_hidden(self, requester: FhirRequester, patient: bytes) -> bool:
        """Return whether a search would leave this patient out, because they have denied the requester access."""
        return requester.patient is None and bool(await self._gate.hidden_patients(requester, [patient]))

    async def require_not_denied(self, requester: FhirRequester, version: CurrentVersion) -> None:
        """Check that the requester may change a version that another person has written recently.

        Such a version comes from the gateway's own store, so no opening of the chart has applied the patient's denials.

        Raises:
            Refused: `gateway.denied`.
        """
        if version.accepted is None or version.is_visible_to(requester):
            return
        is_queued = await self._pending_writes.status(version.accepted) is QueuedBatchStatus.PENDING
        record_id = None if is_queued else version.entry.record
        if await self._gate.is_record_denied(requester, version.patient, record_id):
            raise Refused("gateway.denied")

    async def alias_if_hidden(self, requester: FhirRequester, patient: bytes) -> list[Name]:
        """Return the name that responses must show instead of a patient's id, if the patient has denied the user."""
        try:
            is_hidden = await self.is_hidden(requester, patient)
        except Refused as refusal:
            if refusal.code != "gateway.unreachable":
                raise
            return []  # The queue accepts results while the node is down.
        return [Name("Patient", OWN_ID, self._sender_ids.alias(requester, patient))] if is_hidden else []

    def as_if_created(self, requester: FhirRequester, patient: bytes, resource: bytes) -> CurrentVersion:
        """Return a valid Patient as a create would answer with it. Nothing is stored."""
        writer = requester.session.identity
        version = AcceptedVersion(
            patient=patient,
            kind="Patient",
            id=patient.hex(),
            number=1,
            record=self._database.lookup("writes.alias record", writer, patient),
            original=resource,
            served=b"",
            address="",
            writer=writer,
            sender=requester.sender,
            batch=b"",
            accepted_ms=self._pending_writes.clock_ms(),
        )
        return CurrentVersion(patient, self._pending_writes.entry_of(version))

    async def accounts_of(self, patient: Mapping[str, Any]) -> set[bytes]:
        """Return the accounts that have one of a valid Patient's medical record numbers. Merged accounts count once."""
        accounts = {person.identity for person in await self._people_with_numbers_of(patient)} - {b""}
        return await self._gate.one_per_patient(accounts)

    async def describes(self, patient: Mapping[str, Any], account: bytes) -> bool:
        """Return whether a valid Patient has an account's record number, and passes the identity check."""
        checks = [
            check_identity(person.traits, patient)
            for person in await self._people_with_numbers_of(patient)
            if person.identity == account and person.traits is not None
        ]
        return any(check.has_evidence and not check.is_doubtful for check in checks)

    async def _people_with_numbers_of(self, patient: Mapping[str, Any]) -> list[Person]:
        def find() -> list[Person]:
            keys = says_who(patient, systems=self._systems).keys
            return [person for key in keys for person in self._known_patients.known_by(key)]

        return await self._database.query(find)

    async def accounts_by_identifier(self, requester: FhirRequester, token: str) -> set[bytes]:
        """Return the accounts with an identifier. A value without a system must come from the same sender."""
        system, has_system, value = token.partition("|")
        if system == IDENTITY_SYSTEM:
            return {bytes.fromhex(value)} if LEDGER_ID.fullmatch(value) else set()
        accounts = {resource.patient for resource in await self._identified(requester, "Patient", [token])}
        if not accounts and has_system and system and value:
            record_number = {"type": _MEDICAL_RECORD, "system": system, "value": value}
            accounts = await self.accounts_of({"identifier": [record_number]})
        return accounts

    async def knows(self, requester: FhirRequester, resource_type: str, resource_id: str) -> bool:
        """Return whether the sender has an id or identifier for a resource."""
        return bool(
            await self._database.query(self._store.names_of, requester.sender, [(resource_type, resource_id)])
        )

    async def own(
        self, requester: FhirRequester, resource_type: str, resource_id: str
    ) -> list[NamedResource]:
        """Return the resources to which the sender has assigned the id `resource_id`, newest first."""
        name = Name(resource_type, OWN_ID, resource_id)
        return (await self._database.query(self._store.resources_by_name, [name], requester.sender)).get(
            name, []
        )

    async def matching(
        self, requester: FhirRequester, resource_type: str, condition: str, patient: bytes | None, base: str
    ) -> list[CurrentVersion]:
        """Return the current resources that match a search. `patient` is the written resource's patient, if known.

        Raises:
            Refused: `search.*`, `gateway.bad_request` or `gateway.out_of_scope`.
        """
        query_pairs = parse_condition(condition)
        translated_search = await self._sender_ids.translate_search(
            requester, resource_type, query_pairs, base
        )
        query = parse(
            resource_type, translated_search.parameters, base=base, now_ms=self._pending_writes.clock_ms()
        )
        if not query.criteria or len(query.criteria) != len(query_pairs):
            message = "a condition needs at least one search parameter, and each must have a value and select resources"
            raise Refused("gateway.bad_request", message)
        if any(name not in _BY_NAME for name, _ in query_pairs):
            for searched_type in types_of(query):
                require_unrestricted(requester, "s", searched_type)
        tokens = [
            remove_escapes(token)
            for name, value in query_pairs
            if name == "identifier"
            for token in split(value, ",")
        ]
        if resource_type == "Patient" and tokens:
            accounts = set().union(*[await self.accounts_by_identifier(requester, token) for token in tokens])
            patient_versions = [
                await self.person(requester, account)
                for account in accounts
                if covers_patient(requester, account)
            ]
            if patient_versions:
                return (
                    patient_versions
                    if len(query_pairs) == 1
                    else [version for version in patient_versions if _matches(version, query)]
                )
        query_patients = patients_of(query)
        identified_resources = await self._identified(requester, resource_type, tokens)
        patients = query_patients or [
            *translated_search.patients,
            *filter(None, (patient, requester.patient)),
        ]
        for name, value in query_pairs:
            if name.endswith(".identifier") and name in _BY_NAME and not query_patients:
                patients += await self.accounts_by_identifier(requester, remove_escapes(value))
        person_accounts = set(query_patients)
        if any(resource.patient not in person_accounts for resource in identified_resources):
            for account in query_patients:
                person_accounts.update(await other_accounts(self._gate, requester, account))
        candidates = [
            (resource.patient, resource.id)
            for resource in identified_resources
            if not query_patients or resource.patient in person_accounts
        ]
        return await self._current_matches(requester, query, patients, candidates)

    async def _current_matches(
        self,
        requester: FhirRequester,
        query: Query,
        patients: Sequence[bytes],
        identified_keys: Sequence[tuple[bytes, str]],
    ) -> list[CurrentVersion]:
        """Search the charts, and check each hit and each of `identified_keys` against the resource's newest version."""
        # A granular scope limits reads. If it hid a match, the write would change or duplicate the wrong resource.
        requester = replace(requester, scopes=UnrestrictedScopes())
        allowed_patients = covered_patients(requester, patients)
        # Accepted writes with an identifier are among the named resources, so such a search needs no combined chart.
        has_identifier = (
            any(name == "identifier" for name, _ in query.parameters) and len(query.criteria) == 1
        )
        charts = self._pending_writes.charts if has_identifier else self._pending_writes
        open_charts = await charts.open_many(requester, allowed_patients) if allowed_patients else []
        if not patients and not identified_keys:
            open_charts = await open_by_resource_ids(
                charts, self._gate, requester, resource_ids_of(query)
            ) or await opened_anywhere(self._pending_writes.charts, requester)
        else:
            open_charts = [
                chart
                if query.type == "Patient"
                else await as_one_chart(await with_other_accounts(charts, self._gate, requester, chart))
                for chart in open_charts
                if not await self._gate.is_blocked_elsewhere(requester, chart.patient)
            ]
        hits_by_key = {
            (entry.patient, entry.id): entry
            for chart in open_charts
            if not is_foreign(chart.patient)
            for entry in await asyncio.to_thread(_search, chart, query)
        }
        matches_by_id: dict[str, CurrentVersion] = {}
        candidate_keys = [
            key
            for key in dict.fromkeys((*identified_keys, *hits_by_key))
            if covers_patient(requester, key[0])
        ]
        named_patient = next(iter(patients_of(query)), None)
        for patient, resource_id in candidate_keys[:CANDIDATES_MAX]:
            is_addressed = (patient, resource_id) in identified_keys
            newest_version = await self._newest(
                requester, patient, query.type, resource_id, is_addressed=is_addressed
            )
            if newest_version is None or newest_version.entry.deleted:
                continue
            hit = hits_by_key.get((patient, resource_id))
            if (hit is not None and hit.record == newest_version.entry.record) or _matches(
                replace(newest_version, entry=shown_under(newest_version.entry, named_patient)), query
            ):
                matches_by_id[newest_version.entry.id] = newest_version
        matches = list(matches_by_id.values())
        # If each of a person's accounts has a copy, the named account's is meant.
        if len(allowed_patients) == 1:
            accounts = {match.patient for match in matches}
            if len(accounts) > 1 and allowed_patients[0] in accounts:
                copy_accounts = await other_accounts(self._gate, requester, allowed_patients[0])
                return [match for match in matches if match.patient not in copy_accounts]
        return matches

    async def _identified(
        self, requester: FhirRequester, resource_type: str, tokens: Collection[str]
    ) -> list[NamedResource]:
        names = [Name(resource_type, IDENTIFIER, token) for token in tokens]
        resources_by_name = (
            await self._database.query(self._store.resources_by_name, names, None) if names else {}
        )
        return [
            resource
            for name, resources in resources_by_name.items()
            for resource in resources
            if resource.sender == requester.sender or "|" in name.text.lstrip("|")
        ]


def parse_condition(condition: str) -> list[tuple[str, str]]:
    """Split a query, which may follow a resource type or URL, into its search parameters."""
    head, separator, tail = (text := condition.encode(errors="replace").decode()).partition("?")
    query = tail if separator and "=" not in head else text
    return [pair for pair in parse_qsl(query, keep_blank_values=True) if pair[0] not in IGNORED]


def _search(chart: OpenChart, query: Query) -> list[Entry]:
    index = index_of(chart, query.type)
    return [index.entries[position] for position in matching_positions(chart, index, query.criteria)]


def _matches(version: CurrentVersion, query: Query) -> bool:
    return bool(_search(OpenChart(version.patient, [version.entry], 0), query))
