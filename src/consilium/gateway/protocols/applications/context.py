"""The gateway's implementation of `appkit.route_context.Context`."""

from __future__ import annotations

import asyncio
from collections.abc import Awaitable, Callable, Collection, Mapping, Sequence
from dataclasses import dataclass, replace
from pathlib import Path
from typing import Any, Final

from consilium.appkit import filing
from consilium.appkit.patient_logins import PatientLogins
from consilium.appkit.person_chart import PersonChart
from consilium.appkit.route_context import Caller
from consilium.appkit.staff_actions import Desk
from consilium.client.linking.person import Person
from consilium.client.rpc import Committed
from consilium.client.session import Keep, Session
from consilium.client.wallet.did_document import IDENTITY_SYSTEM
from consilium.contracts.kernel.classes import GENERAL
from consilium.database import Database, chart_entries
from consilium.formats.fhir.patient_details import name_of
from consilium.gateway.protocols.applications import categories
from consilium.gateway.protocols.applications.idempotency import Attempt
from consilium.gateway.protocols.applications.patient_registry import GatewayPatientRegistry
from consilium.gateway.protocols.ihe.backfill import IndexBackfill
from consilium.gateway.protocols.ihe.directory import PatientDirectory
from consilium.gateway.protocols.rest.addresses import ROOT
from consilium.gateway.protocols.rest.responses import decode, encode
from consilium.gateway.protocols.search.public import search_public
from consilium.gateway.protocols.smart.patients import NAME_CHARS_MAX, Patients
from consilium.gateway.protocols.smart.staff import Staff
from consilium.gateway.protocols.writes.requests import Writer, WriteRequest
from consilium.gateway.protocols.writes.sender_ids import SenderIds
from consilium.gateway.protocols.writes.store import application_client
from consilium.gateway.shared.categories import restrictions
from consilium.gateway.shared.charts.chart import Entry
from consilium.gateway.shared.core import request_facts
from consilium.gateway.shared.core.requester import FhirRequester, UnrestrictedScopes
from consilium.gateway.shared.gate.disclosures import Disclosure
from consilium.gateway.shared.gate.gate import Gate
from consilium.gateway.shared.gate.token_limits import (
    covered_patients,
    covers_patient,
    require_any_read_scope,
    require_patient,
    require_scope,
)
from consilium.ingest.review.death_conflicts import hold_death_conflict
from consilium.ledger.errors import Refused

APPS: Final = "/apps"


@dataclass(frozen=True, slots=True)
class Services:
    """The parts of the gateway that handlers use through their context."""

    session: Session
    database: Database
    folder: Path
    gate: Gate
    patients: Patients
    directory: PatientDirectory
    senders: SenderIds
    writer: Writer
    names: Mapping[bytes, str]
    portal_url: str = ""
    patient_logins: PatientLogins | None = None
    staff: Staff | None = None
    read_person: Callable[[FhirRequester, bytes, Collection[str], bool], Awaitable[PersonChart]] | None = None
    backfill: IndexBackfill | None = None

    async def institution_chart(self, patient: bytes, types: Collection[str]) -> PersonChart:
        """Read some types of a person's records as the institution. The request's user does not count as a reader."""
        if self.read_person is None:
            raise Refused("gateway.unreachable", "the gateway is still starting")
        requester = FhirRequester(self.session, is_service=True, permitted_only=True).for_excerpt(*types)
        with request_facts.collecting():
            return await self.read_person(requester, patient, types, True)


@dataclass(frozen=True, slots=True)
class ApplicationContext:
    """The context of an application's background job. `JobContext` documents the members."""

    services: Services
    application: str
    fhir_url: str
    settings: Any
    state: dict[str, Any]

    @property
    def session(self) -> Session:
        """The institution's session."""
        return self.services.session

    @property
    def database(self) -> Database:
        """The institution's database."""
        return self.services.database

    @property
    def folder(self) -> Path:
        """The gateway's folder."""
        return self.services.folder

    @property
    def base_url(self) -> str:
        """The public URL of the application's routes."""
        return f"{self.fhir_url.removesuffix(ROOT)}{APPS}/{self.application}"

    @property
    def portal_url(self) -> str:
        """The public URL of the patients' portal."""
        return self.services.portal_url

    @property
    def patient_logins(self) -> PatientLogins:
        """The client for patients' logins."""
        if self.services.patient_logins is None:
            raise Refused("smart.no_login")
        return self.services.patient_logins

    async def person_chart(self, patient: bytes, *types: str) -> PersonChart:
        """Read a person's records as the institution.

        The patient may see a job's result, so the job gets no records of an account that staff have only merged.
        """
        return await self._read_person(
            FhirRequester(self.session, is_service=True), patient, types, with_merged=False
        )

    async def person(self, patient: bytes) -> Person:
        """Return the person who has an account."""
        return await self.services.gate.person(patient)

    async def _read_person(
        self, requester: FhirRequester, patient: bytes, types: Collection[str], *, with_merged: bool = True
    ) -> PersonChart:
        if self.services.read_person is None:
            raise Refused("gateway.unreachable", "the gateway is still starting")
        return await self.services.read_person(
            replace(requester, permitted_only=True), patient, types, with_merged
        )

    async def restrict(self, *references: str) -> None:
        """Give records that the application has filed the category `restricted`."""
        await restrictions.restrict(self.session, self.database, references)

    async def search_public(
        self, resources: Sequence[Mapping[str, Any]], kind: str, query: Mapping[str, Sequence[str]], base: str
    ) -> dict[str, Any]:
        """Search resources that concern no patient."""
        return await asyncio.to_thread(search_public, resources, kind, query, base)

    def institution_name(self, institution: bytes) -> str:
        """Return an institution's name, or an empty string."""
        return self.services.names.get(institution, "")


@dataclass(frozen=True, slots=True)
class RouteContext(ApplicationContext):
    """The context of one request. `authenticated` is None in a public route. `Context` documents the members."""

    authenticated: FhirRequester | None
    permissions: frozenset[str]
    attempt: Attempt

    @property
    def caller(self) -> Caller:
        """The sender of the request."""
        requester = self._requester
        return Caller(
            requester.session.identity,
            requester.name,
            requester.client,
            requester.session,
            self.permissions,
            requester.automated,
            requester.patient,
            requester.purpose,
            requester.application,
        )

    @property
    def desk(self) -> Desk:
        """This request's session, user, folder and database, in the form that a staff action handler expects."""
        return Desk(
            self.session,
            self.caller.person,
            self.folder,
            self.database,
            request_facts.report_read,
            request_facts.report_refusal,
            self.withheld_categories,
            self.services.institution_chart,
        )

    @property
    def registry(self) -> GatewayPatientRegistry:
        """The institution's register of patients."""
        services, requester = self.services, replace(self._requester, scopes=UnrestrictedScopes())
        return GatewayPatientRegistry(
            services.directory, services.gate, services.senders.writes.queue, requester, services.backfill
        )

    @property
    def idempotency_key(self) -> str:
        """An identifier that is the same in every retry of the request."""
        return self.attempt.secret("key")[:16].hex()

    @property
    def _requester(self) -> FhirRequester:
        if self.authenticated is None:
            raise Refused("gateway.unauthorised", "a public route has no caller")
        return self.authenticated

    def stable_secret(self, name: str) -> bytes:
        """Return 32 bytes that are the same in each retry."""
        return self.attempt.secret(f"secret {name}")

    async def once[T](self, step: str, perform: Callable[[Keep], Awaitable[T]]) -> T | Committed:
        """Submit one ledger transaction through the request's outbox."""
        return await self.attempt.once(self.session, step, perform)

    async def account(self, reference: str | Mapping[str, Any]) -> bytes | None:
        """Return the account of the patient whom a reference or an identifier names."""
        requester, name = self._requester, _text_of(reference).removeprefix(f"{self.fhir_url}/")
        if not name or len(name) > NAME_CHARS_MAX or not name.isprintable():
            return None
        name = name.removeprefix(f"{IDENTITY_SYSTEM}|")
        if "|" not in name:
            identifier = name.removeprefix("Patient/").partition("/_history/")[0]
            chart_id = await self.services.senders.chart_id(requester, "Patient", identifier)
            # A reference has an id, which must not be mistaken for a record number.
            name = f"Patient/{chart_id}" if chart_id != name else name
        account = await self.services.patients.find(name)
        return account if covers_patient(requester, account) else None

    async def person(self, patient: bytes) -> Person:
        """Return the person who has an account, without the other accounts that the caller may not see."""
        gate, requester = self.services.gate, self._requester
        person = await gate.person(patient, requester)
        if len(person.accounts) == 1:
            return person
        return person.limited_to(
            {patient, *covered_patients(requester, await gate.readable(requester, person))}
        )

    async def visible(self, accounts: Collection[bytes], *, completely: bool = False) -> set[bytes]:
        """Return those of `accounts` that the caller may see under both the access token's patient restrictions and the
        ledger's access rules.
        """
        covered_accounts = covered_patients(self._requester, accounts)
        hidden_accounts = (
            set(await self.withheld_categories(covered_accounts))
            if completely
            else await self.services.gate.hidden_patients(self._requester, covered_accounts)
        )
        request_facts.report_access(hidden=hidden_accounts if len(accounts) == 1 else ())
        return set(covered_accounts) - hidden_accounts

    async def withheld_categories(
        self, accounts: Collection[bytes], resource_type: str | None = None
    ) -> dict[bytes, frozenset[int]]:
        """Return the sensitivity categories that the caller may not see, for each patient who has any."""
        withheld_by_patient = await categories.withheld_categories(
            self, self.services.gate, self._requester, accounts, resource_type
        )
        hidden_accounts = [
            account for account, withheld in withheld_by_patient.items() if GENERAL in withheld
        ]
        request_facts.report_access(hidden=hidden_accounts if len(accounts) == 1 else ())
        return withheld_by_patient

    async def names(self, accounts: Collection[bytes]) -> dict[bytes, str]:
        """Return the names in the institution's own Patient resources."""
        return {
            entry.patient: name
            for entry in await self._patient_entries(accounts)
            if (name := name_of(entry.resource))
        }

    async def birth_date(self, account: bytes) -> str | None:
        """Return the birth date in the institution's own Patient resource."""
        dates = [str(entry.resource.get("birthDate", "")) for entry in await self._patient_entries([account])]
        return max(dates, key=len, default=None)

    async def _patient_entries(self, accounts: Collection[bytes]) -> list[Entry]:
        requester = replace(self._requester, scopes=UnrestrictedScopes())
        charts = await self.services.directory.demographics(requester, sorted(await self.visible(accounts)))
        patient_entries = await self._released(requester, [entry for chart in charts for entry in chart])
        request_facts.report_access(read=[patient_entry.patient for patient_entry in patient_entries])
        return patient_entries

    async def chart(self, patient: bytes, *types: str, permitted_only: bool = False) -> list[dict[str, Any]]:
        """Return a patient's current resources of the given types that the caller is authorised to read."""
        requester = self._requester
        require_patient(requester, patient)
        for resource_type in types:
            require_scope(requester, "r", resource_type)
        if not await self.visible([patient]):
            raise Refused("gateway.denied")
        reader = replace(
            requester,
            permitted_only=permitted_only,
            searched_types=frozenset() if "Provenance" in types else frozenset(types),
            accepts_excerpt=types == ("Patient",),
        )
        chart = await self.services.senders.writes.open(reader, patient)
        if chart.is_incomplete:
            raise chart.incompleteness_error()
        entries = await self._released(requester, chart.of_types(types))
        request_facts.report(records=[entry.record for entry in entries if entry.record])
        request_facts.report_access(read=[patient])
        return await asyncio.to_thread(
            lambda: [decode(entry.body or encode(entry.resource)) for entry in entries]
        )

    async def person_chart(self, patient: bytes, *types: str) -> PersonChart:
        """Read a person's records as the caller."""
        require_patient(self._requester, patient)
        require_any_read_scope(self._requester)
        if not await self.visible([patient]):
            raise Refused("gateway.denied")
        return await self._read_person(self._requester, patient, types)

    async def report_alive(self, patient: bytes, occasion: bytes) -> None:
        """Open a review item about a patient who is present although they are recorded as dead."""
        witness = self._requester.session.identity
        await self.database.run(hold_death_conflict, self.database, patient, witness, occasion)

    async def file(self, *resources: Mapping[str, Any]) -> list[str]:
        """File resources in their charts, under ids that belong to the application."""
        if self._requester.is_patient_app:
            raise Refused(
                "gateway.out_of_scope", "a patient's application can only read the patient's records"
            )
        if any(resource["resourceType"] in chart_entries.TOPICS for resource in resources):
            patients = {filing.patient_of(resource) for resource in resources}
            for patient in patients:
                require_patient(self._requester, patient)
            request_facts.report(patients=patients)
            return await filing.file(self.database, self.application, *resources)
        sender = application_client(self.application)
        requester = replace(self._requester, scopes=UnrestrictedScopes(), client=sender)
        requests = await asyncio.to_thread(_updates, resources)
        results = await self.services.writer.write(requester, requests, self.fhir_url) if requests else []
        return [
            f"{write_result.entry.type}/{write_result.entry.id}" if write_result.entry else ""
            for write_result in results
        ]

    async def _released(self, requester: FhirRequester, entries: list[Entry]) -> list[Entry]:
        disclosures = {entry: Disclosure(entry.type, entry.patient, entry.record, entry) for entry in entries}
        withheld_disclosures = await self.services.gate.withheld(requester, disclosures.values())
        return [entry for entry in entries if disclosures[entry] not in withheld_disclosures]


def _updates(resources: Collection[Mapping[str, Any]]) -> list[WriteRequest]:
    requests = []
    for index, resource in enumerate(resources):
        decoded_resource = decode(raw := encode(resource))
        position = index if len(resources) > 1 else None
        requests.append(
            WriteRequest(
                "PUT",
                decoded_resource["resourceType"],
                decoded_resource["id"],
                raw=raw,
                value=decoded_resource,
                index=position,
            )
        )
    return requests


def _text_of(reference: object) -> str:
    """Return a FHIR Reference's URL, or its identifier as a search token. Return "" if it is malformed."""
    if isinstance(reference, Mapping):
        identifier = reference.get("identifier")
        if "reference" in reference or not isinstance(identifier, Mapping):
            reference = reference.get("reference")
        elif isinstance(value := identifier.get("value"), str):
            reference = f"{identifier['system']}|{value}" if identifier.get("system") else value
    return reference if isinstance(reference, str) else ""
