"""URL patterns and base URLs of the FHIR endpoint.

Source: FHIR R4 http.html#general.
"""

from __future__ import annotations

import re
from typing import Final

from aiohttp import web

from consilium.formats.fhir.definitions import resource_types
from consilium.ledger.errors import Refused

ROOT: Final = "/fhir"
ID: Final = r"{id:[A-Za-z0-9.\-]{1,64}}"
TYPE: Final = r"{type:[A-Z][A-Za-z]{1,63}}"

BASE: Final = web.AppKey("base", str)
"""The public base URL. If empty, it is derived from each request."""

_PATIENT: Final = re.compile(r"[0-9a-f]{32}")
_FOREIGN_PATIENT: Final = re.compile(r"[0-9a-f]{64}")


def base_of(request: web.Request) -> str:
    """Return the base URL as the client sees it, without a trailing slash: `https://…/fhir`."""
    return request.app[BASE] or f"{request.scheme}://{request.host}{ROOT}"


def is_from_worker(request: web.Request) -> bool:
    """Return whether another worker of this gateway has sent a request. Only a Unix socket has an empty address."""
    return request.remote == ""


def route_of(request: web.Request) -> str:
    """Return the template of a request's route, such as `/fhir/Observation/{id}`, or "" if no route matches.

    It contains nothing that the caller chose except a resource type, so it is safe for traces and audit events.
    """
    if (resource := request.match_info.route.resource) is None:
        return ""
    route = resource.canonical.removesuffix("{slash}")
    resource_type = request.match_info.get("type", "")
    return route.replace("{type}", resource_type) if resource_type in resource_types() else route


def self_of(request: web.Request) -> str:
    """Return the request's full URL, for the `self` link of a response."""
    return f"{base_of(request)}{request.path_qs.removeprefix(ROOT)}"


def patient_of(resource_id: str) -> bytes:
    """Convert a Patient resource id to a ledger id.

    Raises:
        Refused: `gateway.denied` if it is malformed. A missing patient must look the same as a denied one.
    """
    if not _PATIENT.fullmatch(resource_id):
        raise Refused("gateway.denied")
    return bytes.fromhex(resource_id)


def chart_of(resource_id: str) -> bytes:
    """Convert a Patient resource id to a ledger id like `patient_of`, but also accept patients of other networks."""
    return bytes.fromhex(resource_id) if _FOREIGN_PATIENT.fullmatch(resource_id) else patient_of(resource_id)
