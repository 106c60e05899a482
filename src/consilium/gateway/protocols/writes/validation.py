"""Check that a write request is well-formed, is within the token's scope and has a valid resource, before any stored
data is read.
"""

from __future__ import annotations

import asyncio
import re
from collections.abc import Sequence
from typing import Final

from consilium.formats.fhir.values import parts
from consilium.gateway.protocols.rest.outcomes import ErrorStatus, HttpError
from consilium.gateway.protocols.writes.errors import as_http_error
from consilium.gateway.protocols.writes.incoming import HEAVY_BYTES
from consilium.gateway.protocols.writes.requests import SCOPE_LETTERS, WriteRequest
from consilium.gateway.shared.core.requester import FhirRequester
from consilium.gateway.shared.gate.token_limits import require_scope
from consilium.ingest.readers.reader import Resource
from consilium.ingest.readers.resource_checks import ValidatedResource, check
from consilium.ingest.validation.problems import PROBLEMS_MAX, Problem, refuse
from consilium.ingest.validation.sender_addresses import DELETED, FIRST_VERSION
from consilium.ledger.errors import Refused

_ID: Final = re.compile(r"[A-Za-z0-9.-]{1,64}")
NOT_ALLOWED: Final = ErrorStatus(405, "not-supported")


def require_well_formed(requester: FhirRequester, request: WriteRequest) -> None:
    """Check the token's scope, and that the URL and the body agree. Raises Refused `gateway.*`."""
    method, resource_type = request.method, request.kind
    if (method, resource_type) == ("DELETE", "Patient"):
        raise HttpError("gateway.bad_request", "a Patient cannot be deleted; request an erasure", NOT_ALLOWED)
    require_scope(requester, SCOPE_LETTERS[method], resource_type)
    if method != "POST" and not request.id and request.condition is None:
        raise Refused("gateway.bad_request", f"{method} needs an id or search parameters in its URL")
    identifier = request.id or (request.value.get("id", "") if method == "PUT" else "")
    if not isinstance(identifier, str) or (identifier and not _ID.fullmatch(identifier)):
        raise Refused("gateway.bad_request", "an id has 1 to 64 letters, digits, hyphens and dots")
    if method in ("POST", "PUT") and request.value.get("resourceType") != resource_type:
        raise Refused("gateway.bad_request", f"the body must be a resource of type {resource_type}")
    if method == "PUT" and request.id and request.value.get("id") != request.id:
        raise Refused("gateway.bad_request", f"the resource id must match the id in the URL, {request.id}")


async def require_valid(requests: Sequence[WriteRequest]) -> list[ValidatedResource | None]:
    """Validate the requests' resources, and return the results for the queue, with None for a request without one.

    Raises:
        Refused: `bundle.*` with the path of each invalid element.
    """
    try:
        is_heavy = sum(len(request.raw) for request in requests) >= HEAVY_BYTES
        return await asyncio.to_thread(_validate, requests) if is_heavy else _validate(requests)
    except Refused as refusal:
        raise as_http_error(refusal) from None


def reserved_meta_problems(resource: ValidatedResource) -> list[Problem]:
    """Return a problem if an otherwise valid resource has metadata that only the endpoint may set."""
    if not (meta := resource.value.get("meta")):
        return []
    is_tagged = any(DELETED.items() <= tag.items() for tag in parts(meta.get("tag")))
    if is_tagged or any(extension.get("url") == FIRST_VERSION for extension in parts(meta.get("extension"))):
        reason = "has a tag or extension that only the endpoint may set"
        return [resource.problem("bundle.invalid_resource", f"{resource.kind}.meta", reason)]
    return []


def _validate(requests: Sequence[WriteRequest]) -> list[ValidatedResource | None]:
    """Raise Refused `bundle.*` if a resource is invalid, and otherwise return each request's result."""
    validations: list[ValidatedResource | None] = []
    problems: list[Problem] = []
    for request in requests:
        if not request.raw:
            validations.append(None)
            continue
        entry_path = "" if request.index is None else f"entry[{request.index}]"
        validation = check(Resource(request.raw, entry_path, value=request.value))
        validations.append(validation)
        problems += validation.faults or reserved_meta_problems(validation)
        if len(problems) >= PROBLEMS_MAX:
            break
    if problems:
        raise refuse(problems)
    return validations
