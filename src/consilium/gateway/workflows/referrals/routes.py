"""The worklists of referrals and laboratory orders. Every change is an ordinary FHIR write, so these routes only read.

GET /staff/referrals?role=sender|recipient&state=open|closed    list them for the portal, the latest change first
GET /staff/referrals/ID                                         read one
GET /fhir/ServiceRequest/$referrals?role=…&state=…              list them for an EHR, each as a summarising Task
"""

from __future__ import annotations

from collections.abc import Sequence
from dataclasses import replace
from typing import Annotated, Any, Final, Literal
from uuid import UUID

import msgspec
from aiohttp import web

from consilium.client.operations.charts.accounting_export import instant
from consilium.database import DatabaseTransaction, addressed_letters, member_notices, referrals
from consilium.database.inbox import Item, Part
from consilium.database.referrals import Referral, Role
from consilium.formats.fhir.patient_details import name_of
from consilium.formats.fhir.referrals import Version, progress_of
from consilium.gateway.protocols.applications.context import Services
from consilium.gateway.protocols.rest import addresses
from consilium.gateway.protocols.rest.authentication import TokenResolver, authenticate_request
from consilium.gateway.protocols.rest.responses import fhir_response
from consilium.gateway.protocols.rest.values import private_json_response
from consilium.gateway.shared.core import request_facts
from consilium.gateway.shared.core.capability import DeclaredCapabilities
from consilium.gateway.shared.core.requester import FhirRequester, UnrestrictedScopes
from consilium.gateway.shared.gate.disclosures import declare
from consilium.gateway.shared.gate.token_limits import require_scope
from consilium.gateway.workflows.inbox.visibility import Visibility
from consilium.gateway.workflows.staff.routes import ROOT, person
from consilium.ledger.errors import Refused

SERVED: Final = DeclaredCapabilities(
    operations={"ServiceRequest": {"referrals": "urn:consilium:operation:referrals"}}
)
PAGE_REFERRALS: Final = 50
STATE_SYSTEM: Final = "urn:consilium:referral-state"
_TASK_STATUSES: Final = {
    **dict.fromkeys(("waiting", "sent"), "requested"),
    **dict.fromkeys(("replied", "completed"), "completed"),
    "booked": "in-progress",
    "declined": "rejected",
}
"""The states whose Task status has another name."""

View = dict[str, Any]


class Query(msgspec.Struct, frozen=True, forbid_unknown_fields=True):
    """The parameters of a list. `cursor` comes from the previous page."""

    role: Role = "recipient"
    state: Literal["open", "closed"] = "open"
    cursor: Annotated[str, msgspec.Meta(pattern=r"\A([0-9]{1,18}-[0-9a-f]{32})?\Z")] = ""


class ReferralRoutes:
    """Handles the routes."""

    def __init__(self, services: Services, visibility: Visibility) -> None:
        self._services = services
        self._database = services.database
        self._visibility = visibility

    def routes(self, tokens: TokenResolver, portal_tokens: TokenResolver | None) -> list[web.RouteDef]:
        """Return the routes. Register them before the generic read routes."""

        async def list_tasks(request: web.Request) -> web.StreamResponse:
            return await self._list_tasks(request, await authenticate_request(request, tokens))

        routes = [web.get(f"{addresses.ROOT}/ServiceRequest/$referrals", list_tasks)]
        if portal_tokens is None:
            return routes

        async def list_views(request: web.Request) -> web.Response:
            views, cursor = await self._page(request, await person(request, portal_tokens))
            return private_json_response({"referrals": views, "next": cursor})

        async def read(request: web.Request) -> web.Response:
            return private_json_response(await self._read(request, await person(request, portal_tokens)))

        path = f"{ROOT}/referrals"
        return [*routes, web.get(path, list_views), web.get(f"{path}/{{referral:[0-9a-f]{{32}}}}", read)]

    async def _list_tasks(self, request: web.Request, requester: FhirRequester) -> web.StreamResponse:
        for resource_type in ("ServiceRequest", "Task"):
            require_scope(requester, "s", resource_type)
        if requester.patient is not None or requester.is_patient_app:
            raise Refused("gateway.denied")
        views, cursor = await self._page(request, requester)
        for view in views:
            declare("ServiceRequest", bytes.fromhex(view["patient"]["id"]), bytes.fromhex(view["record"]))
        url = f"{addresses.base_of(request)}/ServiceRequest/$referrals"
        links = {"self": request.rel_url} | (
            {"next": request.rel_url.update_query(cursor=cursor)} if cursor else {}
        )
        entries = [{"fullUrl": UUID(view["id"]).urn, "resource": _task(view)} for view in views]
        bundle = {
            "resourceType": "Bundle",
            "type": "collection",
            "link": [
                {"relation": name, "url": f"{url}?{link.query_string}".rstrip("?")}
                for name, link in links.items()
            ],
        }
        return await fhir_response(request, bundle | ({"entry": entries} if entries else {}))

    async def _read(self, request: web.Request, requester: FhirRequester) -> View:
        def find() -> list[Referral]:
            with self._database.read() as transaction:
                referral = referrals.by_id(transaction, bytes.fromhex(request.match_info["referral"]))
            return [] if referral is None else [referral]

        if not (views := await self._views(requester, await self._database.query(find))):
            raise Refused("gateway.not_found", "no such referral is visible to you")
        return views[0]

    async def _page(self, request: web.Request, requester: FhirRequester) -> tuple[list[View], str | None]:
        """Return the visible referrals of one page, which may be few, and the cursor of the next page."""
        parameters = {
            name: value for name, value in request.query.items() if name not in ("_format", "_pretty")
        }
        try:
            query = msgspec.convert(parameters, Query)
        except msgspec.ValidationError as error:
            raise Refused("gateway.bad_request", str(error)) from None
        changed_ms, _, last_id = query.cursor.partition("-")
        after = (int(changed_ms), bytes.fromhex(last_id)) if query.cursor else None

        def load() -> tuple[list[Referral], str | None]:
            with self._database.read() as transaction:
                rows = referrals.page(
                    transaction, query.role, after, PAGE_REFERRALS + 1, is_open=query.state == "open"
                )
                if len(rows) <= PAGE_REFERRALS:
                    return rows, None
                return rows[:-1], f"{rows[-2].changed_ms}-{referrals.id_of(transaction, rows[-2]).hex()}"

        rows, cursor = await self._database.query(load)
        return await self._views(requester, rows), cursor

    async def _views(self, requester: FhirRequester, rows: Sequence[Referral]) -> list[View]:
        """Describe referrals by the records that the requester may see now, and report the read to the logs."""
        items = [
            Item(version.account or row.patient, "", "referral", (_part(version),))
            for row in rows
            for version in row.versions
        ]
        visible_parts = {
            part for parts in await self._visibility.parts_of(requester, items) for part in parts
        }
        hidden_patients = await self._services.gate.limited_patients(requester, {row.patient for row in rows})

        def describe() -> list[View]:
            views = []
            with self._database.read() as transaction:
                for row in rows:
                    versions = [version for version in row.versions if _part(version) in visible_parts]
                    if (progress := progress_of(versions, is_waiting=row.is_waiting)) is None:
                        continue
                    may_know = requester.access.reads_sensitive_records and row.patient not in hidden_patients
                    needs = [need for need in row.needs if may_know or not need.is_sensitive]
                    is_undelivered = progress.state == "sent" and member_notices.is_undelivered(
                        transaction, row.notice
                    )
                    views.append(
                        referrals.describe(row, progress, self._services.session.identity)
                        | {
                            "id": referrals.id_of(transaction, row).hex(),
                            "record": progress.request.record.hex(),
                        }
                        | {"patient": {"id": row.patient.hex(), "name": row.patient_name}}
                        | {
                            "awaited": [need.institution.hex() for need in needs],
                            "is_undelivered": is_undelivered,
                            "withheld_letters": _withheld_letters(transaction, row, versions),
                        }
                    )
            return views

        return await self._with_names(requester, await self._database.query(describe))

    async def _with_names(self, requester: FhirRequester, views: list[View]) -> list[View]:
        patients = sorted({bytes.fromhex(view["patient"]["id"]) for view in views})
        request_facts.report_access(source="inbox", read=patients)
        if patients:
            charts = await self._services.directory.demographics(
                replace(requester, scopes=UnrestrictedScopes()), patients, current_only=True
            )
            names = {chart.patient.hex(): name_of(entry.resource) for chart in charts for entry in chart}
            for view in views:
                view["patient"]["name"] = names.get(view["patient"]["id"]) or view["patient"]["name"]
        return views


def _withheld_letters(
    transaction: DatabaseTransaction, referral: Referral, visible_versions: Sequence[Version]
) -> list[dict[str, Any]]:
    """Describe the sender's visible letters that the recipient could not read."""
    visible_ids = {version.record for version in visible_versions}
    return [
        addressed_letters.describe(transaction, letter)
        for letter in addressed_letters.of_patient(transaction, referral.patient)
        if letter.addressee == referral.peer and letter.record in visible_ids and letter.needs_remedy
    ]


def _part(version: Version) -> Part:
    return Part(version.kind, version.record, version.resource_type, is_sensitive=version.is_sensitive)


def _task(view: View) -> dict[str, Any]:
    """Return a Task that summarises both parties' records. It is not itself in the chart."""
    replies = dict.fromkeys(
        step["reference"] for step in view["steps"] if step["name"] in ("booked", "replied")
    )
    task = {
        "resourceType": "Task",
        "status": _TASK_STATUSES.get(view["state"], view["state"]),
        "statusReason": view["state"] == "declined"
        and (reason := view["steps"][-1]["reason"])
        and {"text": reason},
        "businessStatus": {"coding": [{"system": STATE_SYSTEM, "code": view["state"]}]},
        "intent": "order",
        "priority": view["priority"],
        "description": view["title"],
        "focus": {"reference": f"ServiceRequest/{view['request']}"},
        "for": {"reference": f"Patient/{view['patient']['id']}"},
        "authoredOn": instant(view["steps"][0]["time_ms"]),
        "lastModified": instant(view["steps"][-1]["time_ms"]),
        "requester": {"reference": f"Organization/{view['sender']}"},
        "owner": {"reference": f"Organization/{view['recipient']}"},
        "input": [
            {"type": {"text": "letter"}, "valueReference": {"reference": link}} for link in view["letters"]
        ],
        "output": [
            {"type": {"text": link.partition("/")[0]}, "valueReference": {"reference": link}}
            for link in replies
        ],
    }
    return {name: value for name, value in task.items() if value}
