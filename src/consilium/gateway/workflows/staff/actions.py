"""Portal routes for the applications' staff actions (`appkit.staff_actions`), run on the institution's behalf.

POST   /staff/desk/APPLICATION/ACT       run the action and return its result
"""

from __future__ import annotations

from collections.abc import Awaitable, Callable, Collection
from dataclasses import replace
from functools import partial
from pathlib import Path
from typing import Final

from aiohttp import web

from consilium.appkit.person_chart import PersonChart
from consilium.appkit.policy.operations import OperationClass
from consilium.appkit.routes import RouteError
from consilium.appkit.staff_actions import Act, Desk, StaffActionsByApplication
from consilium.client.session import Session
from consilium.database import Database
from consilium.gateway.protocols.rest.authentication import TokenResolver
from consilium.gateway.protocols.rest.outcomes import ErrorStatus, HttpError
from consilium.gateway.protocols.rest.values import private_json_response, read_value
from consilium.gateway.shared.core import request_facts
from consilium.gateway.shared.core.requester import FhirRequester
from consilium.gateway.workflows.staff.routes import ROOT, person

DESK: Final = f"{ROOT}/desk"

WithheldCategories = Callable[
    [FhirRequester, str, Collection[bytes], str | None], Awaitable[dict[bytes, frozenset[int]]]
]
"""Returns the categories of patients' data that a requester may not see in an application."""


def routes(
    token_resolver: TokenResolver,
    institution: Session,
    folder: Path,
    staff_actions: StaffActionsByApplication,
    database: Database,
    permissions_of: Callable[[FhirRequester, str], Awaitable[Collection[str]]] | None = None,
    withheld_categories: WithheldCategories | None = None,
    institution_chart: Callable[[bytes, Collection[str]], Awaitable[PersonChart]] | None = None,
) -> list[web.RouteDef]:
    """Return a route for each staff action. `folder` is the gateway's folder, and `permissions_of` returns a
    requester's permissions in an application.
    """

    async def handle(application: str, action: Act, request: web.Request) -> web.Response:
        request_facts.report_access(source=application)
        requester = await person(request, token_resolver)
        if not requester.access.allows(OperationClass.STAFF_ACTION) and (
            permissions_of is None or action.permission not in await permissions_of(requester, application)
        ):
            requester.access.require(OperationClass.STAFF_ACTION)
        body = await read_value(request, action.asked)
        desk = Desk(
            institution,
            requester.session.identity,
            folder,
            database,
            request_facts.report_read,
            request_facts.report_refusal,
            institution_chart=institution_chart,
        )
        if withheld_categories is not None:
            desk = replace(desk, withheld_categories=partial(withheld_categories, requester, application))
        try:
            return private_json_response(await action.perform(desk, body))
        except RouteError as error:
            status = ErrorStatus(
                error.status, error.issue or ("forbidden" if error.status == 403 else "invalid")
            )
            raise HttpError(error.code, error.detail, status, entry=error.entry) from None

    return [
        web.post(f"{DESK}/{application}/{name}", partial(handle, application, action))
        for application, actions in staff_actions.items()
        for name, action in actions.items()
    ]
