"""Portal routes with which staff merge two of the institution's patients. They need the action `merge`.

GET    /staff/merges?before=N            list the merges, newest first
GET    /staff/merges/ACCOUNT/ACCOUNT     compare two patients
POST   /staff/merges                     merge them
POST   /staff/merges/N/undo              undo a merge

A staff member whom a patient has blocked, even in one category, can do none of this for that patient. Otherwise they
could undo a merge to escape the block.
"""

from __future__ import annotations

import asyncio
from collections.abc import Collection, Mapping
from typing import Annotated, Any, Final

import msgspec
from aiohttp import web

from consilium.client.rpc.disclosure_log import NAME_LOOKUP
from consilium.client.session import Session
from consilium.database import staff_merges
from consilium.database.staff_merges import Merge
from consilium.formats.fhir.patient_details import is_deceased, name_of, names_of, phones_of
from consilium.formats.fhir.values import parts, text
from consilium.formats.person_matching import likeness
from consilium.gateway.protocols.audit.trail import AuditTrail
from consilium.gateway.protocols.ihe.directory import PatientDirectory
from consilium.gateway.protocols.rest.authentication import TokenResolver
from consilium.gateway.protocols.rest.bundles import declare_entry
from consilium.gateway.protocols.rest.values import private_json_response, read_value
from consilium.gateway.shared.core import request_facts
from consilium.gateway.shared.core.requester import FhirRequester
from consilium.gateway.shared.gate.gate import Gate
from consilium.gateway.shared.gate.token_limits import require_scope
from consilium.gateway.workflows.review.actions import Reviewer
from consilium.gateway.workflows.review.merge_service import PAGE_MERGES, MergeService, describe
from consilium.gateway.workflows.staff.routes import ROOT, person
from consilium.ingest.review.store import ReviewQueue
from consilium.ingest.validation.patient_identifiers import record_number_keys
from consilium.ledger.errors import Refused

AccountId = Annotated[str, msgspec.Meta(pattern=r"\A[0-9a-f]{32}\Z")]
MERGES: Final = f"{ROOT}/merges"


class PageRequest(msgspec.Struct, frozen=True, forbid_unknown_fields=True):
    """The query parameters for listing merges. Without `before`, the list starts with the newest."""

    before: Annotated[int, msgspec.Meta(ge=1, le=2**53)] | None = None


class UndoRequest(msgspec.Struct, frozen=True, forbid_unknown_fields=True):
    """A request to undo a merge."""

    reason: str


class MergeRequest(msgspec.Struct, frozen=True, forbid_unknown_fields=True):
    """A request to retire one account in favour of another."""

    survivor: AccountId
    retired: AccountId
    reason: str


class MergeRoutes:
    """Handles the requests of the portal's page `merge`. The constructor blocks."""

    def __init__(
        self,
        token_resolver: TokenResolver,
        directory: PatientDirectory,
        gate: Gate,
        institution: Session,
        audit: AuditTrail | None,
    ) -> None:
        self._token_resolver = token_resolver
        self._directory = directory
        self._gate = gate
        self._institution = institution
        self._audit = audit
        self._queue = ReviewQueue(directory.database)

    def routes(self) -> list[web.RouteDef]:
        """Return the routes."""
        return [
            web.get(MERGES, self._list),
            web.post(MERGES, self._merge),
            web.get(f"{MERGES}/{{patient:[0-9a-f]{{32}}}}/{{other:[0-9a-f]{{32}}}}", self._compare),
            web.post(f"{MERGES}/{{number:[0-9]{{1,15}}}}/undo", self._undo),
        ]

    async def _list(self, request: web.Request) -> web.Response:
        requester = await self._authenticate(request)
        try:
            before = msgspec.convert(dict(request.query), PageRequest, strict=False).before
        except msgspec.ValidationError as error:
            raise Refused("gateway.bad_request", str(error)) from None

        def read_page() -> list[Merge]:
            with self._directory.database.read() as transaction:
                return staff_merges.newest(transaction, before, PAGE_MERGES)

        page = await self._directory.database.query(read_page)
        accounts = {account for merge in page for account in merge.accounts}
        limited_accounts = await self._gate.limited_patients(requester, accounts)
        merges = [merge for merge in page if limited_accounts.isdisjoint(merge.accounts)]
        resources = await self._resources(
            requester, {account for merge in merges for account in merge.accounts}
        )
        return private_json_response(
            {
                "merges": list(map(describe, merges)),
                "patients": {
                    account.hex(): self._details(account, resource) for account, resource in resources.items()
                },
                "next": page[-1].number if len(page) == PAGE_MERGES else None,
            }
        )

    async def _compare(self, request: web.Request) -> web.Response:
        requester = await self._authenticate(request)
        accounts = [bytes.fromhex(request.match_info[name]) for name in ("patient", "other")]
        await self._require_access(requester, accounts)
        service = await self._service(requester)
        survivors = [(await service.patient_of(account)).survivor for account in accounts]
        is_merged = survivors[0] == survivors[1]
        # Only surviving accounts can be merged, so staff compare those.
        accounts = accounts if is_merged else survivors
        resources = await self._resources(requester, accounts)
        comparison = await asyncio.to_thread(likeness, *(resources[account] for account in accounts))
        return private_json_response(
            {
                "patients": [self._details(account, resources[account]) for account in accounts],
                "is_merged": is_merged,
                "grade": comparison.grade,
                "differing": comparison.differing,
                "caution": comparison.caution,
            }
        )

    async def _merge(self, request: web.Request) -> web.Response:
        requester = await self._authenticate(request)
        merge_request = await read_value(request, MergeRequest)
        survivor, retired = bytes.fromhex(merge_request.survivor), bytes.fromhex(merge_request.retired)
        await self._require_access(requester, [survivor, retired])
        service = await self._service(requester)
        merge = await service.merge(survivor, retired, merge_request.reason)
        self._gate.forget_limits((await service.patient_of(survivor)).accounts)
        return private_json_response(describe(merge))

    async def _undo(self, request: web.Request) -> web.Response:
        requester = await self._authenticate(request)
        reason = (await read_value(request, UndoRequest)).reason
        service = await self._service(requester)
        merge = await service.find(int(request.match_info["number"]))
        await self._require_access(requester, merge.accounts)
        return private_json_response(describe(await service.undo(merge.number, reason)))

    async def _authenticate(self, request: web.Request) -> FhirRequester:
        requester = await person(request, self._token_resolver)
        require_scope(requester, "s", "Patient")
        return requester

    async def _service(self, requester: FhirRequester) -> MergeService:
        staff = Reviewer(requester.name or "a practitioner", requester.session.identity)
        return await asyncio.to_thread(MergeService, self._queue, self._institution, staff, self._audit)

    async def _require_access(self, requester: FhirRequester, accounts: Collection[bytes]) -> None:
        """Refuse an unknown, erased or blocking patient, without saying which of these applies."""
        own_accounts = await self._directory.own_accounts(requester, list(accounts))
        if set(own_accounts) != set(accounts) or await self._gate.limited_patients(requester, accounts):
            raise Refused("gateway.denied")
        request_facts.report(patients=accounts)

    async def _resources(
        self, requester: FhirRequester, accounts: Collection[bytes]
    ) -> dict[bytes, Mapping[str, Any]]:
        """Return each account's own Patient resource, which is empty if the requester can read none."""
        resources: dict[bytes, Mapping[str, Any]] = {account: {} for account in accounts}
        charts = await self._directory.demographics(requester, list(resources), current_only=True)
        for chart in charts:
            if entry := chart.find("Patient", chart.patient.hex()) or next(iter(chart), None):
                declare_entry(entry)
                resources[chart.patient] = entry.resource
        request_facts.report_access(source=NAME_LOOKUP, read={chart.patient for chart in charts})
        return resources

    def _details(self, account: bytes, resource: Mapping[str, Any]) -> dict[str, Any]:
        addresses = [
            [*address.get("line", ()), address.get("postalCode"), address.get("city")]
            if address.keys() & {"line", "city"}
            else [address.get("text")]
            for address in parts(resource.get("address"))
        ]
        return {
            "id": account.hex(),
            "name": name_of(resource),
            "other_names": names_of(resource)[1:],
            "born": text(resource.get("birthDate")),
            "sex": text(resource.get("gender")),
            "numbers": [
                text(identifier.get("value"))
                for identifier in parts(resource.get("identifier"))
                if record_number_keys([identifier], self._directory.systems)
            ],
            "phones": phones_of(resource),
            "addresses": [", ".join(filter(None, address)) for address in addresses],
            "deceased": is_deceased(resource),
        }
