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
    identity_claims: Sequence[str]

    def includes(self, vaccination: Vaccination) -> bool:
        """Return whether a dose belongs in the response."""
        systems = ("", *(code.system for code in vaccination.codes))
        conditions_met = (
            disease in ("", *vaccination.illnesses) and system in systems
            for disease, system in self.conditions
        )
        return not self.is_empty and vaccination.day >= self.since and all(conditions_met)


def read(request: Request) -> Selection:
    """Read a request's Parameters resource and its query. Raises `vaccination.bad_request`."""
    values_by_name = _values_by_name(request)
    credential_types = values_by_name["credentialType"]
    if not credential_types:
        raise _invalid("credentialType", "is required", "required")
    for credential_type in credential_types:
        if (
            credential_type not in (*_EVERY_DOSE, claims.COVID_19, LABORATORY)
            and credential_type not in fhir_types()
        ):
            raise _invalid(
                "credentialType",
                f"{credential_type[:100]!r} is unknown, so use Immunization",
                "not-supported",
            )
    conditions = [_value_set(url) for url in values_by_name["credentialValueSet"]]
    identity_claims = values_by_name["includeIdentityClaim"] or claims.IDENTITY_CLAIMS
    if unknown_claims := [claim for claim in identity_claims if claim not in claims.IDENTITY_CLAIMS]:
        reason = f"{unknown_claims[0][:100]!r} is not one of {', '.join(claims.IDENTITY_CLAIMS)}"
        raise _invalid("includeIdentityClaim", reason, "not-supported")
    return Selection(
        is_empty=any(
            credential_type not in (*_EVERY_DOSE, claims.COVID_19) for credential_type in credential_types
        ),
        conditions=[*conditions, *([("COVID-19", "")] if claims.COVID_19 in credential_types else [])],
        since=_since(values_by_name["_since"]),
        identity_claims=identity_claims,
    )


def parameters_of(body: Any) -> list[dict[str, Any]]:
    """Return the named parameters of a Parameters resource. Raises `vaccination.bad_request`."""
    parameters = body.get("parameter", []) if body.get("resourceType") == "Parameters" else None
    if not isinstance(parameters, list) or not all(
        isinstance(parameter, dict) and isinstance(parameter.get("name"), str) for parameter in parameters
    ):
        error = BAD_REQUEST("the body must be a Parameters resource in which each parameter has a name")
        raise RouteError(error, field="Parameters.parameter", issue="structure")
    return parameters


def _values_by_name(request: Request) -> defaultdict[str, list[str]]:
    values_by_name = defaultdict(
        list, {name: [*texts] for name, texts in request.query.items() if name not in _FORMAT_PARAMETERS}
    )
    for parameter in () if request.value is None else parameters_of(request.value):
        texts = [
            parameter[element_name]
            for element_name in _VALUE_ELEMENTS
            if isinstance(parameter.get(element_name), str)
        ]
        if parameter["name"] in _NAMES and len(texts) != 1:
            raise _invalid(parameter["name"], "needs exactly one text value", "value")
        values_by_name[parameter["name"]] += texts
    if unknown_names := [name for name in values_by_name if name not in _NAMES]:
        error = BAD_REQUEST(f"the parameter {unknown_names[0][:100]!r} is not one of {', '.join(_NAMES)}")
        raise RouteError(error, field="Parameters.parameter.name", issue="not-supported")
    return values_by_name


def _value_set(url: str) -> tuple[str, str]:
    if not url.startswith(VALUE_SET_BASE) or url.removeprefix(VALUE_SET_BASE) not in VALUE_SETS:
        reason = f"must be {VALUE_SET_BASE} followed by one of {', '.join(VALUE_SETS)}"
        raise _invalid("credentialValueSet", reason, "not-supported")
    return VALUE_SETS[url.removeprefix(VALUE_SET_BASE)]


def _since(texts: Sequence[str]) -> date:
    if len(texts) > 1:
        raise _invalid("_since", "can be given only once", "value")
    try:
        return dates.parse(texts[0]).start.date() if texts else date.min
    except ValueError:
        raise _invalid("_since", "is not a dateTime such as 2024-03", "value") from None


def _invalid(parameter_name: str, reason: str, issue_type: str) -> RouteError:
    return RouteError(
        BAD_REQUEST(f"{parameter_name} {reason}"),
        field=f"Parameters.parameter.where(name='{parameter_name}')",
        issue=issue_type,
    )
