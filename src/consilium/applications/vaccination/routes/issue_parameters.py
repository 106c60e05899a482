"""Read the parameters of `$health-cards-issue`. Each one is honoured or rejected, and none is ignored."""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Sequence
from dataclasses import dataclass
from datetime import date
from typing import Any, Final

from consilium.appkit import Request, RouteError
from consilium.applications.vaccination.errors import BAD_REQUEST
from consilium.applications.vaccination.formats.health_cards import claims, jws
from consilium.applications.vaccination.model.entry import Vaccination
from consilium.formats import dates, fhir_types

VALUE_SET_BASE: Final = "https://terminology.smarthealth.cards/ValueSet/immunization-"
VALUE_SETS: Final = {
    "covid-all": ("COVID-19", ""),
    "covid-cvx": ("COVID-19", "cvx"),
    "covid-snomed": ("COVID-19", "snomed"),
    "orthopoxvirus-all": ("Smallpox", ""),
    "all-cvx": ("", "cvx"),
    "all-snomed": ("", "snomed"),
}
"""The disease and the code system that each supported value set requires. An empty text allows any."""
LABORATORY: Final = "https://smarthealth.cards#laboratory"

_NAMES: Final = ("credentialType", "credentialValueSet", "includeIdentityClaim", "_since")
_VALUE_ELEMENTS: Final = (
    "valueUri",
    "valueUrl",
    "valueCanonical",
    "valueCode",
    "valueString",
    "valueDateTime",
    "valueDate",
    "valueInstant",
)
_FORMAT_PARAMETERS: Final = ("_format", "_pretty")
_EVERY_DOSE: Final = ("Immunization", claims.IMMUNIZATION, jws.HEALTH_CARD)


@dataclass(frozen=True, slots=True)
class Selection:
    """The doses and identity claims that a request asks for. A dose must meet all of its conditions."""

    is_empty: bool
    conditions: Sequence[tuple[str, str]]
    since: date
    identity: Sequence[str]

    def includes(self, one: Vaccination) -> bool:
        """Return whether a dose belongs in the response."""
        systems = ("", *(code.system for code in one.codes))
        meets = (disease in ("", *one.illnesses) and system in systems for disease, system in self.conditions)
        return not self.is_empty and one.day >= self.since and all(meets)


def read(request: Request) -> Selection:
    """Read a request's Parameters resource and its query. Raises `vaccination.bad_request`."""
    values = _values(request)
    types = values["credentialType"]
    if not types:
        raise _invalid("credentialType", "is required", "required")
    for one in types:
        if one not in (*_EVERY_DOSE, claims.COVID_19, LABORATORY) and one not in fhir_types():
            raise _invalid(
                "credentialType", f"{one[:100]!r} is unknown, so use Immunization", "not-supported"
            )
    conditions = [_value_set(one) for one in values["credentialValueSet"]]
    identity = values["includeIdentityClaim"] or claims.IDENTITY_CLAIMS
    if unknown := [one for one in identity if one not in claims.IDENTITY_CLAIMS]:
        reason = f"{unknown[0][:100]!r} is not one of {', '.join(claims.IDENTITY_CLAIMS)}"
        raise _invalid("includeIdentityClaim", reason, "not-supported")
    return Selection(
        is_empty=any(one not in (*_EVERY_DOSE, claims.COVID_19) for one in types),
        conditions=[*conditions, *([("COVID-19", "")] if claims.COVID_19 in types else [])],
        since=_since(values["_since"]),
        identity=identity,
    )


def parameters_of(body: Any) -> list[dict[str, Any]]:
    """Return the named parameters of a Parameters resource. Raises `vaccination.bad_request`."""
    parameters = body.get("parameter", []) if body.get("resourceType") == "Parameters" else None
    if not isinstance(parameters, list) or not all(
        isinstance(one, dict) and isinstance(one.get("name"), str) for one in parameters
    ):
        error = BAD_REQUEST("the body must be a Parameters resource in which each parameter has a name")
        raise RouteError(error, field="Parameters.parameter", issue="structure")
    return parameters


def _values(request: Request) -> defaultdict[str, list[str]]:
    values = defaultdict(
        list, {name: [*given] for name, given in request.query.items() if name not in _FORMAT_PARAMETERS}
    )
    for parameter in () if request.value is None else parameters_of(request.value):
        given = [parameter[one] for one in _VALUE_ELEMENTS if isinstance(parameter.get(one), str)]
        if parameter["name"] in _NAMES and len(given) != 1:
            raise _invalid(parameter["name"], "needs exactly one text value", "value")
        values[parameter["name"]] += given
    if unknown := [name for name in values if name not in _NAMES]:
        error = BAD_REQUEST(f"the parameter {unknown[0][:100]!r} is not one of {', '.join(_NAMES)}")
        raise RouteError(error, field="Parameters.parameter.name", issue="not-supported")
    return values


def _value_set(url: str) -> tuple[str, str]:
    if not url.startswith(VALUE_SET_BASE) or url.removeprefix(VALUE_SET_BASE) not in VALUE_SETS:
        reason = f"must be {VALUE_SET_BASE} followed by one of {', '.join(VALUE_SETS)}"
        raise _invalid("credentialValueSet", reason, "not-supported")
    return VALUE_SETS[url.removeprefix(VALUE_SET_BASE)]


def _since(given: Sequence[str]) -> date:
    if len(given) > 1:
        raise _invalid("_since", "can be given only once", "value")
    try:
        return dates.parse(given[0]).start.date() if given else date.min
    except ValueError:
        raise _invalid("_since", "is not a dateTime such as 2024-03", "value") from None


def _invalid(name: str, reason: str, issue: str) -> RouteError:
    return RouteError(
        BAD_REQUEST(f"{name} {reason}"), field=f"Parameters.parameter.where(name='{name}')", issue=issue
    )
