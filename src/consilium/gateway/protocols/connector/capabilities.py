"""Discover the source server's features from its CapabilityStatement.

Some servers have no statement. The connector then tries every type and skips those that fail.
"""

from __future__ import annotations

from dataclasses import dataclass
from typing import Any, Final

import msgspec

from consilium.formats.fhir.definitions import resource_types
from consilium.formats.fhir.values import parts
from consilium.gateway.protocols.connector.http_client import GONE, SourceClient, SourceResponse
from consilium.gateway.protocols.connector.versions import PATIENT, belongs_to_patient
from consilium.ledger.errors import Refused

RELEASE: Final = "4.0"
_RELEASES: Final = ("4.0", "4.3")
_EXPORTS: Final = frozenset({"export", "group-export", "patient-export"})


@dataclass(frozen=True, slots=True)
class ServerCapabilities:
    """The source server's features.

    `types` are the searchable patient-related types, with Patient first. `histories` are the types with a
    type-level history, and `has_history` means that there is a system-level one.
    """

    types: tuple[str, ...]
    histories: frozenset[str] = frozenset()
    has_history: bool = False
    has_export: bool = False

    def reports_deletions(self, resource_type: str) -> bool:
        """Return whether the server's history reports deletions of this type."""
        return self.has_history or resource_type in self.histories


async def fetch_capabilities(client: SourceClient) -> ServerCapabilities:
    """Fetch and parse the server's CapabilityStatement. Raises Refused `following.*`."""
    response = await client.read(f"{client.source.base}/metadata", accepted_statuses=GONE)
    statement = {} if response.status in GONE else json_of(response, "")
    if statement.get("resourceType") != "CapabilityStatement":
        statement = {}  # Some servers treat `metadata` as a resource type and return an empty search.
    fhir_version = statement.get("fhirVersion")
    if isinstance(fhir_version, str) and not fhir_version.startswith(_RELEASES):
        raise Refused("following.unsuited", f"the server uses FHIR {fhir_version[:20]}, not {RELEASE}")
    patient_types = sorted(
        resource_type for resource_type in resource_types() if belongs_to_patient(resource_type)
    )
    rest = next(
        (
            rest_entry
            for rest_entry in parts(statement.get("rest"))
            if rest_entry.get("mode", "server") == "server"
        ),
        None,
    )
    if rest is None:
        return ServerCapabilities(_select_types(patient_types, client.source.types))
    resources_by_type = {resource.get("type"): resource for resource in parts(rest.get("resource"))}
    searchable_types = [
        resource_type
        for resource_type in patient_types
        if "search-type" in _interaction_codes(resources_by_type.get(resource_type, {}))
    ]
    operations = [
        str(operation.get("name", "")).removeprefix("$")
        for declaration in (rest, *resources_by_type.values())
        for operation in parts(declaration.get("operation"))
    ]
    return ServerCapabilities(
        _select_types(searchable_types, client.source.types),
        frozenset(
            resource_type
            for resource_type in patient_types
            if "history-type" in _interaction_codes(resources_by_type.get(resource_type, {}))
        ),
        "history-system" in _interaction_codes(rest),
        not _EXPORTS.isdisjoint(operations),
    )


def json_of(response: SourceResponse, resource_type: str) -> dict[str, Any]:
    """Parse a response as a JSON object, of resource type `resource_type` if given. Raises Refused
    `following.bad_answer`.
    """
    try:
        body = msgspec.json.decode(response.raw)
    except msgspec.DecodeError, UnicodeDecodeError, RecursionError:
        body = None
    if not isinstance(body, dict) or (resource_type and body.get("resourceType") != resource_type):
        raise Refused("following.bad_answer", f"expected {resource_type or 'a JSON object'}")
    return body


def _select_types(types: list[str], configured_types: tuple[str, ...]) -> tuple[str, ...]:
    """Limit the server's resource types to the configured ones, and put Patient first, because other records refer to
    it.
    """
    selected_types = [
        resource_type
        for resource_type in types
        if not configured_types or resource_type in configured_types or resource_type == PATIENT
    ]
    return tuple(sorted(selected_types, key=lambda resource_type: resource_type != PATIENT))


def _interaction_codes(declaration: dict[str, Any]) -> set[Any]:
    return {interaction.get("code") for interaction in parts(declaration.get("interaction"))}
