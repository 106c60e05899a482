"""Read a FHIR operation's parameters from the query string or a Parameters body.

Source: FHIR R4 operations.html#executing, http.html#prefer.
"""

from __future__ import annotations

from collections.abc import Collection, Mapping, Sequence
from dataclasses import dataclass, field
from typing import Any, Final

from aiohttp import hdrs, web

from consilium.formats import strict
from consilium.formats.fhir import definitions
from consilium.formats.fhir.values import parts
from consilium.gateway.protocols.rest.responses import read_resource
from consilium.ingest.validation.periods import Interval, moment
from consilium.ledger.errors import Refused

VALUES_MAX: Final = 200
"""The maximum number of parameter values per request."""
NUMBER_DIGITS_MAX: Final = 9
FORMAT_PARAMETERS: Final = frozenset({"_format", "_pretty"})


@dataclass(slots=True)
class OperationParameters:
    """An operation's text and resource parameters, by name. `ignored` names those that lenient handling dropped."""

    texts: dict[str, list[str]] = field(default_factory=dict)
    resources: dict[str, Mapping[str, Any]] = field(default_factory=dict)
    ignored: Sequence[str] = ()

    def single_value(self, name: str) -> str | None:
        """Return a parameter's only value, or None. Raises Refused `gateway.bad_request` if it is repeated."""
        values = self.texts.get(name, [])
        if len(values) > 1:
            raise Refused("gateway.bad_request", f"{name} is given {len(values)} times")
        return values[0] if values else None

    def all_values(self, name: str) -> Sequence[str]:
        """Return all values of a repeated or comma-separated parameter."""
        return [part for text in self.texts.get(name, []) for part in text.split(",") if part]

    def resource_types(self, name: str) -> frozenset[str]:
        """Return the resource types that a parameter lists. Raises Refused `gateway.bad_request`."""
        requested_types = frozenset(self.all_values(name))
        if unknown_types := requested_types - definitions.resource_types():
            raise Refused(
                "gateway.bad_request", f"{name}={min(unknown_types)[:100]}: FHIR R4 has no such type"
            )
        return requested_types

    def flag(self, name: str) -> bool | None:
        """Return a boolean parameter, or None if absent. Raises Refused `gateway.bad_request`."""
        text = self.single_value(name)
        if text not in (None, "true", "false"):
            raise Refused("gateway.bad_request", f"{name} must be true or false")
        return None if text is None else text == "true"

    def number(self, name: str, digits_max: int = NUMBER_DIGITS_MAX) -> int | None:
        """Return a non-negative integer parameter, or None if absent. Raises Refused `gateway.bad_request`."""
        text = self.single_value(name)
        if text is None:
            return None
        if not (text.isascii() and text.isdigit() and len(text) <= digits_max):
            raise Refused("gateway.bad_request", f"{name} must be a non-negative integer")
        return int(text)

    def time(self, name: str) -> Interval | None:
        """Return the interval that a date parameter covers, or None if absent.

        Raises Refused `gateway.bad_request`.
        """
        text = self.single_value(name)
        try:
            # An unescaped plus arrives as a space.
            return None if text is None else moment(text.replace(" ", "+"), strict.date_zone())
        except ValueError, OverflowError:
            raise Refused("gateway.bad_request", f"{name} is not a valid FHIR date or dateTime") from None


async def read_parameters(
    request: web.Request, supported_names: Collection[str], form: Sequence[tuple[str, str]] | None = None
) -> OperationParameters:
    """Read a request's operation parameters. `form` is the parsed body of a search by POST.

    Raises:
        Refused: `gateway.bad_request` for a parameter not in `supported_names`, unless handling is lenient, or
            `gateway.unsupported_media`.
    """
    parameters = OperationParameters()
    for name, text in (*request.query.items(), *(form or ())):
        parameters.texts.setdefault(name, []).append(text)
    if form is None and request.method == hdrs.METH_POST and request.body_exists:
        _add_body_values(await read_resource(request), parameters, supported_names)
    count = len(parameters.resources) + sum(map(len, parameters.texts.values()))
    if count > VALUES_MAX:
        raise Refused(
            "gateway.bad_request", f"the request has {count} parameter values; the limit is {VALUES_MAX}"
        )
    unknown_names = require_known(request, {*parameters.texts, *parameters.resources}, supported_names)
    if misplaced_names := sorted(parameters.resources.keys() & set(supported_names) - {"resource"}):
        raise Refused("gateway.bad_request", f"{misplaced_names[0]} must have a value, not a resource")
    parameters.ignored = unknown_names
    return parameters


def require_known(
    request: web.Request, names: Collection[str], supported_names: Collection[str]
) -> list[str]:
    """Refuse the parameters that an operation does not have. If handling is lenient, return their names instead."""
    unknown_names = sorted(set(names) - set(supported_names) - FORMAT_PARAMETERS)
    if unknown_names and "handling=lenient" not in prefer_values(request):
        problem = f"{', '.join(unknown_names)[:200]}: unknown parameter"
        raise Refused(
            "gateway.bad_request", f"{problem}; supported: {', '.join(sorted(supported_names)) or 'none'}"
        )
    return unknown_names


def prefer_values(request: web.Request) -> set[str]:
    """Return the normalised values of the Prefer header, such as `respond-async`."""
    preferences = ";".join(request.headers.getall("Prefer", ())).replace(",", ";").split(";")
    return {"".join(preference.split()).lower() for preference in preferences}


def _add_body_values(body: Any, parameters: OperationParameters, supported_names: Collection[str]) -> None:
    """Add the values of a Parameters body to `parameters`.

    If the operation has a `resource` parameter, a body of any other resource type becomes its value.
    """
    if "resource" in supported_names and isinstance(body, dict) and body.get("resourceType") != "Parameters":
        parameters.resources["resource"] = body
        return
    if not isinstance(body, dict) or body.get("resourceType") != "Parameters":
        raise Refused("gateway.bad_request", "the body is not a Parameters resource")
    body_parameters = body.get("parameter", [])
    if not isinstance(body_parameters, list) or len(body_parameters) > VALUES_MAX:
        raise Refused(
            "gateway.bad_request", f"Parameters.parameter must be a list of at most {VALUES_MAX} items"
        )
    for parameter in body_parameters:
        name = parameter.get("name") if isinstance(parameter, dict) else None
        if not isinstance(name, str):
            raise Refused("gateway.bad_request", "a parameter has no name")
        if isinstance(parameter.get("resource"), dict):
            if name in parameters.resources:
                raise Refused("gateway.bad_request", f"{name[:100]} is given more than once")
            parameters.resources[name] = parameter["resource"]
            continue
        value = next((value for key, value in parameter.items() if key.startswith("value")), None)
        if isinstance(value, bool):
            value = str(value).lower()
        if isinstance(value, dict) and isinstance(value.get("reference"), str):
            value = value["reference"]
        if isinstance(value, dict) and (tokens := _tokens(value)):
            parameters.texts.setdefault(name, []).extend(tokens)
            continue
        if not isinstance(value, str | int):
            raise Refused("gateway.bad_request", f"{name[:100]} has no value of a supported type")
        parameters.texts.setdefault(name, []).append(str(value))


def _tokens(value: dict[str, Any]) -> list[str]:
    """Return the codes of a Coding or CodeableConcept as `system|code`, or as `code` if there is no system."""
    return [
        f"{coding['system']}|{coding['code']}" if "system" in coding else coding["code"]
        for coding in parts(value.get("coding", value))
        if isinstance(coding.get("code"), str)
    ]
