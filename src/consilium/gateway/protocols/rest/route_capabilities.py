"""Derive the FHIR interactions and operations that routes serve from their methods and URL patterns.

Source: FHIR R4 http.html#summary, operations.html#executing.
"""

from __future__ import annotations

import re
from collections.abc import Mapping
from functools import lru_cache
from typing import Final

from aiohttp import web

from consilium.formats.fhir.definitions import resource_types
from consilium.gateway.protocols.rest.addresses import ROOT
from consilium.gateway.shared.core.capability import Capability

ROUTES_CACHED_MAX: Final = 1_024

_VARIABLE: Final = re.compile(r"\{(\w+)(?::((?:[^{}]|\{[^{}]*\})*))?\}")
_INTERACTIONS: Final[Mapping[tuple[str, str], str]] = {
    ("GET", ""): "search-type",
    ("POST", "_search"): "search-type",
    ("POST", ""): "create",
    ("PUT", ""): "update",
    ("PATCH", ""): "patch",
    ("DELETE", ""): "delete",
    ("GET", "*"): "read",
    ("PUT", "*"): "update",
    ("PATCH", "*"): "patch",
    ("DELETE", "*"): "delete",
    ("GET", "*/_history"): "history-instance",
    ("GET", "*/_history/*"): "vread",
}
"""Maps a method and the path after the resource type to an interaction. `*` stands for a variable."""


def capabilities_of(route: web.RouteDef) -> frozenset[Capability]:
    """Return the FHIR interactions and operations that a route serves, or an empty set if it is not a FHIR route."""
    return _capabilities_at(route.method, route.path)


@lru_cache(ROUTES_CACHED_MAX)
def _capabilities_at(method: str, path: str) -> frozenset[Capability]:
    if path == ROOT and method == "POST":
        return frozenset({Capability("", "transaction"), Capability("", "batch")})
    if not path.startswith(f"{ROOT}/"):
        return frozenset()
    first_segment, _, remaining_path = _VARIABLE.sub("*", path).removeprefix(f"{ROOT}/").partition("/")
    if first_segment.startswith("$"):
        return frozenset() if remaining_path else frozenset({Capability("", first_segment)})
    pattern = dict(_VARIABLE.findall(path)).get("type")
    if (method, first_segment, remaining_path) == (
        "GET",
        "Patient",
        "*/*",
    ) and pattern:  # A compartment search.
        first_segment, remaining_path = "*", ""
    last_segment = remaining_path.rpartition("/")[2]
    code = last_segment if last_segment.startswith("$") else _INTERACTIONS.get((method, remaining_path))
    if code is None:
        return frozenset()
    matches = re.compile((pattern or "") if first_segment == "*" else re.escape(first_segment)).fullmatch
    return frozenset(Capability(name, code) for name in resource_types() if matches(name))
