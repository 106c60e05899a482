"""Read the kick-off request of `Group/[id]/$export`.

Source: HL7 FHIR Bulk Data Access 2.0.0, Export, "Bulk Data Kick-off Request".
"""

from __future__ import annotations

from collections.abc import Callable, Sequence
from typing import Final

from aiohttp import web

from consilium.formats.fhir import definitions
from consilium.gateway.bulk.export.selection import is_root_element, split_filters
from consilium.gateway.bulk.export.store import ExportRequest
from consilium.gateway.bulk.export.tables import format_of
from consilium.gateway.core.requester import FhirRequester
from consilium.gateway.gate.token_limits import may_read, require_patient, require_scope
from consilium.gateway.rest.addresses import base_of, patient_of, self_of
from consilium.gateway.rest.enforcement import GATE
from consilium.gateway.rest.outcomes import ErrorStatus, HttpError
from consilium.gateway.rest.parameters import ABOUT_THE_ANSWER, prefer_values, read_parameters
from consilium.gateway.search.criteria import parse_criteria
from consilium.gateway.search.query import types_of
from consilium.ledger.errors import Refused

PARAMETERS: Final = frozenset(
    {"_outputFormat", "_since", "_type", "_typeFilter", "_elements", "patient", "includeAssociatedData"}
)
NOT_SUPPORTED: Final = ErrorStatus(400, "not-supported")
VALUE_CHARS_MAX: Final = 100
"""An error or a warning quotes at most this much of a value."""


async def read_kick_off(request: web.Request, asker: FhirRequester, members: list[bytes]) -> ExportRequest:
    """Return the export that a request describes. `members` are the list's patients.

    An unsupported value is an error, or a warning in the manifest if the client prefers lenient handling. A patient who
    is not a member is a warning unless the client prefers strict handling, because a list can change at any time.

    Raises:
        Refused: `gateway.bad_request`, `gateway.no_format`, `gateway.denied`, `gateway.out_of_scope` or `search.*`.
    """
    preferences = prefer_values(request)
    if "respond-async" not in preferences:
        raise Refused("gateway.bad_request", "exports are asynchronous: send `Prefer: respond-async`")
    asked = await read_parameters(request, PARAMETERS)
    unknown = sorted({*asked.texts, *asked.resources} - PARAMETERS - ABOUT_THE_ANSWER)
    warnings = [f"{one[:VALUE_CHARS_MAX]} is not a supported parameter" for one in unknown]
    if misplaced := sorted(PARAMETERS & asked.resources.keys()):
        raise Refused("gateway.bad_request", f"{misplaced[0]} must have a value, not a resource")

    def checked(
        name: str,
        is_supported: Callable[[str], bool],
        reason: str,
        is_error: bool = "handling=lenient" not in preferences,
    ) -> Sequence[str]:
        values = asked.listed(name)
        if name in asked.texts and not values:
            raise Refused("gateway.bad_request", f"{name} has no value")
        for value in (one for one in values if not is_supported(one)):
            warnings.append(f"{name}: {value[:VALUE_CHARS_MAX]} {reason}")
            if is_error:
                raise HttpError("gateway.bad_request", warnings[-1], NOT_SUPPORTED)
        return values

    types = checked("_type", definitions.resource_types().__contains__, "is not a FHIR R4 resource type")
    warnings += [
        f"_type: {one} is outside the token's scopes"
        for one in sorted(set(types))
        if one in definitions.resource_types() and not may_read(asker, one)
    ]
    elements = checked("_elements", is_root_element, "is not a root element of a resource")
    checked("includeAssociatedData", lambda value: False, "is not supported")
    base, filters = base_of(request), split_filters(asked.texts.get("_typeFilter", ()))
    for query in (parse_criteria(one, "_typeFilter", base) for one in filters):
        for kind in types_of(query) - {query.type}:  # A chain reveals the content of other types.
            require_scope(asker, "s", kind)
    named = {
        one: patient_of(one.removeprefix(f"{base}/").removeprefix("Patient/"))
        for one in asked.listed("patient")
    }
    for patient in named.values():
        require_patient(asker, patient)
    # A member whom the list hides from this requester must look like any other non-member.
    visible = {*members} - await request.app[GATE].hidden_patients(asker, set(named.values()))
    is_strict = "handling=strict" in preferences
    checked("patient", lambda value: named[value] in visible, "is not a member of the group", is_strict)
    wanted = visible.intersection(named.values())
    since = asked.time("_since")
    return ExportRequest(
        request=self_of(request),
        patients=[one for one in members if not named or one in wanted],
        format=format_of(asked.one("_outputFormat")).media_type,
        types=frozenset(types),
        since_ms=0 if since is None else since.start_ms or 0,
        group=request.match_info["id"],
        base=base,
        filters=filters,
        elements=list(elements),
        warnings=warnings,
    )
