"""The operation `$apply`, which returns a draft CarePlan and stores nothing.

    GET or POST /fhir/PlanDefinition/ID/$apply     apply a definition of the library
    POST        /fhir/PlanDefinition/$apply        apply the definition in the parameter `planDefinition`

Source: FHIR R4 plandefinition-operation-apply.html.
"""

from __future__ import annotations

import asyncio
from collections import defaultdict
from datetime import date, time
from typing import Any, Final

from aiohttp import web

from consilium.appkit.fhir_validation import fhir_problems
from consilium.formats import strict
from consilium.formats.care_plans.definitions import Options, apply_definition
from consilium.formats.care_plans.durations import Due, Duration, unsupported
from consilium.formats.fhir import values
from consilium.formats.fhir.values import Resource
from consilium.gateway.protocols.rest.addresses import ID, ROOT
from consilium.gateway.protocols.rest.authentication import TokenResolver, authenticate_request
from consilium.gateway.protocols.rest.outcomes import ErrorStatus, HttpError
from consilium.gateway.protocols.rest.parameters import FORMAT_PARAMETERS
from consilium.gateway.protocols.rest.responses import fhir_response
from consilium.gateway.protocols.writes import incoming
from consilium.gateway.shared.core.capability import DeclaredCapabilities
from consilium.gateway.shared.gate.token_limits import require_scope
from consilium.gateway.workflows.care_plans.charts import PlanCharts
from consilium.gateway.workflows.care_plans.library import Library, require_definition
from consilium.ledger.errors import Refused

SERVED: Final = DeclaredCapabilities(
    operations={"PlanDefinition": {"apply": "http://hl7.org/fhir/OperationDefinition/PlanDefinition-apply"}}
)
UNPROCESSABLE: Final = ErrorStatus(422, "business-rule")
_CONTRIBUTORS: Final = {"practitioner": "Practitioner", "organization": "Organization"}
_CONTEXT: Final = ("userType", "userLanguage", "userTaskContext", "setting", "settingContext")
"""The parameters that only a definition's conditions could use."""
_PARAMETERS: Final = (
    *("subject", "encounter", "periodStart", "periodEnd", "action", "omit", "planDefinition"),
    *_CONTRIBUTORS,
    *_CONTEXT,
)


def routes(tokens: TokenResolver, library: Library, charts: PlanCharts) -> list[web.RouteDef]:
    """Return the routes."""

    async def apply(request: web.Request) -> web.StreamResponse:
        requester = await authenticate_request(request, tokens)
        require_scope(requester, "c", "CarePlan")
        parameters = await _parameters(request)
        if ("id" in request.match_info) == bool(parameters["planDefinition"]):
            raise Refused(
                "gateway.bad_request", "name the definition either in the URL or in `planDefinition`"
            )
        if not parameters["subject"]:
            raise Refused("gateway.bad_request", "subject: expected a patient, such as Patient/ID")
        patient = await charts.require_patient(requester, parameters["subject"][0])
        if await charts.has_died(patient):
            raise HttpError("gateway.bad_request", "subject: the patient has died", UNPROCESSABLE)
        today = charts.today()
        first, last = (_point(parameters, name) for name in ("periodStart", "periodEnd"))
        start = first.day if first else today
        horizon = last.day if last else Duration.of(1, "a").after(start)
        if horizon < start:
            raise Refused("gateway.bad_request", "periodEnd is before the plan's start")
        author = {"reference": f"Practitioner/{requester.session.identity.hex()}"}
        author |= {"display": requester.name} if requester.name else {}
        subject = {"reference": f"Patient/{patient.hex()}"}
        options = Options(
            subject,
            author,
            today,
            start,
            horizon,
            parameters["action"],
            parameters["omit"],
            strict.date_zone(),
            first.moment.time() if first and first.clock == "stated" else None,
            is_stored="id" in request.match_info,
        )

        def draft() -> Resource:
            if "id" in request.match_info:
                definition = library.read(request.match_info["id"])
            else:
                definition = require_definition(parameters["planDefinition"][0])
            plan = apply_definition(definition, options)
            _add_context(plan, parameters)
            if problems := fhir_problems(plan):
                raise unsupported(f"the resulting CarePlan would be invalid: {problems[0]}")
            return plan

        return await fhir_response(request, await asyncio.to_thread(draft))

    instance_path = f"{ROOT}/PlanDefinition/{ID}/$apply"
    return [
        web.get(instance_path, apply),
        web.post(instance_path, apply),
        web.post(f"{ROOT}/PlanDefinition/$apply", apply),
    ]


def _add_context(plan: dict[str, Any], parameters: defaultdict[str, list[Any]]) -> None:
    """Record the parameters that describe the request. The plan's author is always the user who has logged in."""
    if parameters["encounter"]:
        plan["encounter"] = _reference("Encounter", parameters["encounter"][0])
    for name, resource_type in _CONTRIBUTORS.items():
        for text in parameters[name]:
            plan.setdefault("contributor", []).append(_reference(resource_type, text))
    if names := [name for name in _CONTEXT if parameters[name]]:
        note = f"The definition has no conditions, so these parameters had no effect: {', '.join(names)}."
        plan.setdefault("note", []).append({"text": note})


def _reference(resource_type: str, text: str) -> Resource:
    return {"reference": text if "/" in text or ":" in text else f"{resource_type}/{text}"}


async def _parameters(request: web.Request) -> defaultdict[str, list[Any]]:
    """Return the values of the query and of a Parameters body. Raises Refused `gateway.bad_request`."""
    pairs: list[tuple[str, Any]] = [
        pair for pair in request.query.items() if pair[0] not in FORMAT_PARAMETERS
    ]
    if request.body_exists:
        _, body = await incoming.resource(request)
        if body.get("resourceType") != "Parameters":
            raise Refused("gateway.bad_request", "the body must be a Parameters resource")
        pairs += [
            (values.text(part.get("name")), _value(part)) for part in values.parts(body.get("parameter"))
        ]
    parameters = defaultdict[str, list[Any]](list)
    for name, value in pairs:
        if name not in _PARAMETERS:
            raise Refused("gateway.bad_request", f"{name[:64]}: the parameters are {', '.join(_PARAMETERS)}")
        value_types = (dict,) if name == "planDefinition" else (dict, str) if name in _CONTEXT else (str,)
        if not isinstance(value, value_types) or not value:
            raise Refused("gateway.bad_request", f"{name}: the value is missing or has the wrong type")
        if parameters[name] and name not in ("action", "omit"):
            raise Refused("gateway.bad_request", f"{name}: expected one value")
        parameters[name].append(value)
    return parameters


def _value(parameter: Resource) -> Any:
    for reference in values.parts(parameter.get("valueReference")):
        return reference.get("reference")
    return next((value for name, value in parameter.items() if name.startswith(("value", "resource"))), None)


def _point(parameters: defaultdict[str, list[Any]], name: str) -> Due | None:
    """Return a day, or a time in the institution's zone."""
    if not parameters[name]:
        return None
    zone = strict.date_zone()
    point = Due.parse(parameters[name][0], zone)
    if point is None or not date.min.year < point.day.year < date.max.year:
        raise Refused("gateway.bad_request", f"{name}: expected a day, such as 2027-01-31")
    local_moment = point.moment.astimezone(zone).replace(microsecond=0)
    # A client that sends midnight in another zone means that day.
    return point._replace(moment=local_moment) if point.moment.time() != time() else Due.on(point.day, zone)
