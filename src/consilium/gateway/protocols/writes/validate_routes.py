"""Routes for `[type]/$validate` and `[type]/[id]/$validate`, which check a resource without storing it.

The status is 200 if the check ran, whatever it found. The endpoint has only R4's own definitions, so it rejects a
request for any other profile, as FHIR requires.

Source: FHIR R4 resource-operation-validate.html.
"""

from __future__ import annotations

import asyncio
from collections.abc import Iterator, Mapping
from typing import Any, Final

from aiohttp import web

from consilium.formats.fhir import definitions
from consilium.formats.fhir.values import parts, text
from consilium.gateway.protocols.rest.addresses import ID, ROOT, TYPE
from consilium.gateway.protocols.rest.authentication import TokenResolver, authenticate_request
from consilium.gateway.protocols.rest.outcomes import ErrorStatus, HttpError
from consilium.gateway.protocols.rest.parameters import FORMAT_PARAMETERS
from consilium.gateway.protocols.rest.responses import fhir_response, format_of
from consilium.gateway.protocols.writes import incoming
from consilium.gateway.protocols.writes.errors import as_http_error
from consilium.gateway.protocols.writes.validation import reserved_meta_problems
from consilium.gateway.shared.core.capability import FHIR_VERSION, DeclaredCapabilities
from consilium.gateway.shared.gate.token_limits import require_scope
from consilium.ingest.readers.reader import Resource
from consilium.ingest.readers.resource_checks import check
from consilium.ingest.validation.problems import LISTED_MAX
from consilium.ledger.errors import Refused

SERVED: Final = DeclaredCapabilities(
    operations={
        name: {"validate": "http://hl7.org/fhir/OperationDefinition/Resource-validate"}
        for name in sorted(definitions.resource_types())
    }
)
_MODES: Final = ("create", "profile", "update")
_PARAMETERS: Final = ("mode", "profile", "resource")
_NOT_SUPPORTED: Final = ErrorStatus(400, "not-supported")
_LIMITS: Final = (
    "The check covers FHIR R4's elements, cardinalities, data types, required bindings and reference types. It does "
    "not cover profiles, most invariants, or whether the patient and other referenced resources exist."
)


def routes(token_resolver: TokenResolver) -> list[web.RouteDef]:
    """Return the `$validate` routes."""

    async def validate(request: web.Request) -> web.StreamResponse:
        identifier = request.match_info.get("id")  # Authentication replaces a sender's own id.
        requester, resource_type = (
            await authenticate_request(request, token_resolver),
            request.match_info["type"],
        )
        if resource_type not in definitions.resource_types():
            raise Refused("gateway.not_found", f"FHIR R4 has no type {resource_type}")
        if not any(requester.scopes.may(letter, resource_type) for letter in "cu"):
            require_scope(requester, "r", resource_type)
        format_of(request)
        try:
            raw, body = await incoming.resource(request)
        except Refused as refusal:
            raise as_http_error(refusal) from None
        parameters = _parameters(request, resource_type, body)
        _require_supported(parameters, resource_type, identifier)
        updated_id = identifier if parameters.get("mode") == "update" else None
        issues = await asyncio.to_thread(
            lambda: list(_issues(raw, parameters["resource"], resource_type, updated_id))
        )
        return await fhir_response(request, _outcome(issues))

    return [
        web.post(f"{ROOT}/{TYPE}/$validate", validate),
        web.post(f"{ROOT}/{TYPE}/{ID}/$validate", validate),
    ]


def _parameters(request: web.Request, resource_type: str, body: Mapping[str, Any]) -> dict[str, Any]:
    """Return the operation's parameters. The body is either the resource or a Parameters that contains it."""
    pairs: list[tuple[str, Any]] = [
        pair for pair in request.query.items() if pair[0] not in FORMAT_PARAMETERS
    ]
    body_parameters = parts(body.get("parameter")) if body.get("resourceType") == "Parameters" else None
    if body_parameters is None or (
        resource_type == "Parameters"
        and all(parameter.get("name") != "resource" for parameter in body_parameters)
    ):
        pairs.append(("resource", body))
    else:
        for body_parameter in body_parameters:
            values = (
                value for key, value in body_parameter.items() if key == "resource" or key.startswith("value")
            )
            pairs.append((text(body_parameter.get("name")), next(values, None)))
    values_by_name: dict[str, Any] = {}
    for name, value in pairs:
        if name not in _PARAMETERS:
            supported = ", ".join(_PARAMETERS)
            raise Refused("gateway.bad_request", f"{name[:100]}: unknown parameter; supported: {supported}")
        if name in values_by_name:
            raise Refused("gateway.bad_request", f"{name} is given more than once")
        if not isinstance(value, dict if name == "resource" else str):
            raise Refused("gateway.bad_request", f"{name} has no value of a supported type")
        values_by_name[name] = value
    return values_by_name


def _require_supported(parameters: Mapping[str, Any], resource_type: str, resource_id: str | None) -> None:
    mode, profile = parameters.get("mode"), parameters.get("profile")
    if mode not in (None, *_MODES):
        detail = f"mode={mode[:40]} is not supported"
        raise HttpError(
            "gateway.bad_request", detail, _NOT_SUPPORTED, remedy="Use create or update, or no mode."
        )
    if profile is not None and not _is_base(profile, resource_type):
        remedy = (
            "Omit `profile` to check the resource against FHIR R4, or use HL7's validator for the profile."
        )
        detail = f"the profile {profile[:200]} is not available"
        raise HttpError("gateway.bad_request", detail, _NOT_SUPPORTED, remedy=remedy)
    if "resource" not in parameters:
        raise Refused("gateway.bad_request", "`resource` is missing: send the resource to validate")
    if mode == "update" and resource_id is None:
        raise Refused("gateway.bad_request", f"mode=update needs the URL {resource_type}/[id]/$validate")


def _is_base(profile: str, resource_type: str) -> bool:
    return (
        profile.removesuffix(f"|{FHIR_VERSION}") == f"http://hl7.org/fhir/StructureDefinition/{resource_type}"
    )


def _issues(
    raw: bytes, resource: Mapping[str, Any], resource_type: str, updated_id: str | None
) -> Iterator[dict[str, Any]]:
    """Yield a resource's errors and warnings. `updated_id` is the id of the resource that it is meant to replace."""
    if resource.get("resourceType") != resource_type:
        yield _issue("error", "invalid", f"The resource must be of type {resource_type}, as in the URL.")
        return
    if updated_id is not None and resource.get("id") != updated_id:
        yield _issue("error", "invalid", f"must match the id in the URL, {updated_id}", f"{resource_type}.id")
    try:
        validation = check(Resource(raw, "", value=resource))
    except Refused as refusal:
        yield _issue("error", "structure", refusal.words)
        return
    for problem in validation.faults or reserved_meta_problems(validation):
        yield _issue("error", "invalid", problem.reason, problem.path)
    for problem in validation.remarks:
        yield _issue("warning", "invalid", problem.reason, problem.path)
    for meta in parts(resource.get("meta")):
        claimed_profiles = meta.get("profile")
        for number, profile in enumerate(claimed_profiles if isinstance(claimed_profiles, list) else ()):
            if not _is_base(text(profile), resource_type):
                reason = f"the profile {text(profile)[:200]} is not available, so it was not checked"
                yield _issue("warning", "not-supported", reason, f"{resource_type}.meta.profile[{number}]")


def _outcome(issues: list[dict[str, Any]]) -> dict[str, Any]:
    error_count = sum(issue["severity"] == "error" for issue in issues)
    summary = f"Errors: {error_count}. Warnings: {len(issues) - error_count}. {_LIMITS}"
    reported_issues = [*issues[:LISTED_MAX], _issue("information", "informational", summary)]
    return {"resourceType": "OperationOutcome", "issue": reported_issues}


def _issue(severity: str, code: str, reason: str, path: str = "") -> dict[str, Any]:
    message = (f"{path}: {reason}" if path else reason).encode(errors="replace").decode()
    issue = {"severity": severity, "code": code, "details": {"text": message}}
    return {**issue, "expression": [path.encode(errors="replace").decode()]} if path else issue
