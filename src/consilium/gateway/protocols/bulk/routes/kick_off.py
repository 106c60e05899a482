"""Read the kick-off request of `Group/[id]/$export`.

Source: HL7 FHIR Bulk Data Access 2.0.0, Export, "Bulk Data Kick-off Request".
"""

from __future__ import annotations

from collections.abc import Callable, Sequence
from typing import Final

from aiohttp import web

from consilium.formats.fhir import definitions
from consilium.gateway.protocols.bulk.export.selection import is_root_element, split_filters
from consilium.gateway.protocols.bulk.export.store import ExportRequest
from consilium.gateway.protocols.bulk.export.tables import format_of
from consilium.gateway.protocols.rest.addresses import base_of, patient_of, self_of
from consilium.gateway.protocols.rest.enforcement import GATE
from consilium.gateway.protocols.rest.outcomes import ErrorStatus, HttpError
from consilium.gateway.protocols.rest.parameters import FORMAT_PARAMETERS, prefer_values, read_parameters
from consilium.gateway.protocols.search.criteria import parse_criteria
from consilium.gateway.protocols.search.query import types_of
from consilium.gateway.shared.core.requester import FhirRequester
from consilium.gateway.shared.gate.token_limits import may_read, require_patient, require_scope
from consilium.ledger.errors import Refused

PARAMETERS: Final = frozenset(
    {"_outputFormat", "_since", "_type", "_typeFilter", "_elements", "patient", "includeAssociatedData"}
)
NOT_SUPPORTED: Final = ErrorStatus(400, "not-supported")
VALUE_CHARS_MAX: Final = 100
"""An error or a warning quotes at most this much of a value."""


async def read_kick_off(
    request: web.Request, requester: FhirRequester, members: list[bytes]
) -> ExportRequest:
    """Return the export that a request describes. `members` are the list's patients.

    An unsupported value is an error, or a warning in the manifest if the client prefers lenient handling. A patient who
    is not a member is a warning unless the client prefers strict handling, because a list can change at any time.

    Raises:
        Refused: `gateway.bad_request`, `gateway.no_format`, `gateway.denied`, `gateway.out_of_scope` or `search.*`.
    """
    preferences = prefer_values(request)
    if "respond-async" not in preferences:
        raise Refused("gateway.bad_request", "exports are asynchronous: send `Prefer: respond-async`")
    parameters = await read_parameters(request, PARAMETERS)
    unknown_names = sorted({*parameters.texts, *parameters.resources} - PARAMETERS - FORMAT_PARAMETERS)
    warnings = [
        f"{parameter_name[:VALUE_CHARS_MAX]} is not a supported parameter" for parameter_name in unknown_names
    ]

    def check_values(
        name: str,
        is_supported: Callable[[str], bool],
        reason: str,
        is_error: bool = "handling=lenient" not in preferences,
    ) -> Sequence[str]:
        values = parameters.all_values(name)
        if name in parameters.texts and not values:
            raise Refused("gateway.bad_request", f"{name} has no value")
        for value in (parameter_value for parameter_value in values if not is_supported(parameter_value)):
            warnings.append(f"{name}: {value[:VALUE_CHARS_MAX]} {reason}")
            if is_error:
                raise HttpError("gateway.bad_request", warnings[-1], NOT_SUPPORTED)
        return values

    types = check_values("_type", definitions.resource_types().__contains__, "is not a FHIR R4 resource type")
    warnings += [
        f"_type: {resource_type} is outside the token's scopes"
        for resource_type in sorted(set(types))
        if resource_type in definitions.resource_types() and not may_read(requester, resource_type)
    ]
    elements = check_values("_elements", is_root_element, "is not a root element of a resource")
    check_values("includeAssociatedData", lambda value: False, "is not supported")
    base, filters = base_of(request), split_filters(parameters.texts.get("_typeFilter", ()))
    for query in (parse_criteria(type_filter, "_typeFilter", base) for type_filter in filters):
        for chained_type in types_of(query) - {query.type}:  # A chain reveals the content of other types.
            require_scope(requester, "s", chained_type)
    patients_by_reference = {
        reference: patient_of(reference.removeprefix(f"{base}/").removeprefix("Patient/"))
        for reference in parameters.all_values("patient")
    }
    for patient in patients_by_reference.values():
        require_patient(requester, patient)
    # A member whom the list hides from this requester must look like any other non-member.
    visible_members = {*members} - await request.app[GATE].hidden_patients(
        requester, set(patients_by_reference.values())
    )
    is_strict = "handling=strict" in preferences
    check_values(
        "patient",
        lambda value: patients_by_reference[value] in visible_members,
        "is not a member of the group",
        is_strict,
    )
    requested_members = visible_members.intersection(patients_by_reference.values())
    since = parameters.time("_since")
    return ExportRequest(
        request=self_of(request),
        patients=[member for member in members if not patients_by_reference or member in requested_members],
        format=format_of(parameters.single_value("_outputFormat")).media_type,
        types=frozenset(types),
        since_ms=0 if since is None else since.start_ms or 0,
        group=request.match_info["id"],
        base=base,
        filters=filters,
        elements=list(elements),
        warnings=warnings,
    )
