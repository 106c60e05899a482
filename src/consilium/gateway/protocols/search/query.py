"""Parse FHIR search parameters into a query.

Invalid values are rejected, because ignoring them would give misleading results. Unknown parameters and unsupported
modifiers are rejected unless the client requests lenient handling.

Source: FHIR R4 search.html.
"""

from __future__ import annotations

import re
from collections.abc import Callable, Iterable, Mapping, Sequence
from dataclasses import dataclass, field
from functools import cache
from typing import Final, Literal

from consilium.formats.fhir.definitions import resource_types
from consilium.gateway.protocols.search import dates, index, quantities, references, texts, tokens
from consilium.gateway.protocols.search.parameters import Parameter, parameters, types
from consilium.gateway.protocols.search.predicates import ValuePredicate, bad_value, split
from consilium.ledger.errors import Refused

QUERY_BYTES_MAX: Final = 5_000
"""The maximum size of all names and values, which must fit into a cursor URL."""
PARAMETERS_MAX: Final = 40
VALUES_MAX: Final = 200
"""The maximum number of comma-separated values across all parameters."""
COUNT_DEFAULT: Final = 50
COUNT_MAX: Final = 1_000

SUMMARIES: Final = ("true", "text", "data", "count", "false")
TOTALS: Final = ("none", "estimate", "accurate")
IGNORED: Final = frozenset({"_format", "_pretty"})
"""Parameters that affect only the response's encoding."""
_IDENTITY: Final = re.compile(r"[0-9a-f]{32}")
_CHART: Final = re.compile(r"(?:[0-9a-f]{32}){1,2}")
"""The id of a local patient, or the longer one of another network's patient."""
_BOOLEANS: Final = {"true": True, "false": False}


@dataclass(frozen=True, slots=True)
class Comparison:
    """Matches resources with any of the values, or with none if `negated`. `aspect` selects the part to compare."""

    parameter: Parameter
    predicates: tuple[ValuePredicate, ...]
    aspect: str = index.PLAIN
    negated: bool = False

    @property
    def is_look_up(self) -> bool:
        """Whether the inverted index can answer this criterion."""
        return not self.negated and all(predicate.exact is not None for predicate in self.predicates)


@dataclass(frozen=True, slots=True)
class Missing:
    """The `:missing` criterion."""

    parameter: Parameter
    is_missing: bool


@dataclass(frozen=True, slots=True)
class Chained:
    """A chained search criterion. `criteria_by_type` holds the criterion to apply to each target type."""

    parameter: Parameter
    criteria_by_type: Mapping[str, Criterion]


@dataclass(frozen=True, slots=True)
class ReverseChain:
    """A reverse chain (`_has`). It matches resources that are referenced by a resource of `type` that meets
    `criterion`.
    """

    type: str
    parameter: Parameter
    criterion: Criterion


Criterion = Comparison | Missing | Chained | ReverseChain


@dataclass(frozen=True, slots=True)
class IncludeRule:
    """An `_include`, or a `_revinclude` if `reverse` is set. `iterate` is set by the `:iterate` modifier."""

    type: str
    parameters: tuple[Parameter, ...]
    target: str = ""
    reverse: bool = False
    iterate: bool = False


@dataclass(frozen=True, slots=True)
class SortKey:
    """One parameter to sort by."""

    parameter: Parameter
    descending: bool


@dataclass(slots=True)
class Query:
    """A parsed search. `parameters` holds the original name and value pairs, except for the `ignored` ones."""

    type: str
    parameters: list[tuple[str, str]] = field(default_factory=list)
    ignored: list[str] = field(default_factory=list)
    criteria: list[Criterion] = field(default_factory=list)
    including: list[IncludeRule] = field(default_factory=list)
    sort: tuple[SortKey, ...] = ()
    count: int = COUNT_DEFAULT
    summary: Literal["true", "text", "data", "count", "false"] = "false"
    elements: tuple[str, ...] = ()
    total: bool = True


class UnsupportedParameter(Refused):
    """An unknown parameter, which lenient handling ignores."""


class UnsupportedModifier(Refused):
    """An unsupported modifier. Lenient handling ignores its whole parameter."""


def parse(
    resource_type: str,
    query_pairs: Sequence[tuple[str, str]],
    *,
    base: str = "",
    now_ms: int = 0,
    lenient: bool = False,
    strict_modifiers: bool = False,
) -> Query:
    """Parse URL-decoded search parameters. `base` is the endpoint's URL. Raises Refused `search.*`.

    `strict_modifiers` rejects an unsupported modifier even if handling is `lenient`, as FHIR requires.
    """
    _require_bounds(query_pairs)
    reader = _Reader(base, now_ms)
    query = Query(resource_type)
    for name, value in query_pairs:
        if name in IGNORED:
            continue
        try:
            if not value:
                raise _unknown_parameter(f"{name} has no value")
            _add_parameter(reader, query, name, value)
        except UnsupportedParameter:
            if value and not lenient:
                raise
            query.ignored.append(name)
        except UnsupportedModifier:
            if strict_modifiers or not lenient:
                raise
            query.ignored.append(name)
        else:
            query.parameters.append((name, value))
    return query


def _require_bounds(query_pairs: Sequence[tuple[str, str]]) -> None:
    for count, limit, unit in (
        (len(query_pairs), PARAMETERS_MAX, "parameters"),
        (
            sum(len(name.encode()) + len(value.encode()) for name, value in query_pairs),
            QUERY_BYTES_MAX,
            "bytes",
        ),
        (sum(value.count(",") + 1 for _, value in query_pairs), VALUES_MAX, "values"),
    ):
        if count > limit:
            raise Refused("search.over_limit", f"the search has {count} {unit}; the limit is {limit}")


def _unknown_parameter(detail: str) -> Refused:
    return UnsupportedParameter("search.unknown_parameter", detail)


def _unsupported_modifier(name: str, modifier: str) -> Refused:
    return UnsupportedModifier("search.unsupported", f"{name} does not support the modifier :{modifier[:40]}")


def _add_parameter(reader: _Reader, query: Query, name: str, value: str) -> None:
    base_name = name.partition(":")[0]
    apply_result_parameter = _RESULT_PARAMETER_HANDLERS.get(base_name)
    if apply_result_parameter is None:
        query.criteria.append(reader.criterion(query.type, name, value))
    elif name != base_name and base_name not in ("_include", "_revinclude"):
        raise _unsupported_modifier(base_name, name.partition(":")[2])
    else:
        apply_result_parameter(query, name, value)


class _Reader:
    """Parses search criteria, given the endpoint's base URL and the current time."""

    def __init__(self, base: str, now_ms: int) -> None:
        self._base = base
        self._now_us = now_ms * 1_000

    def criterion(self, resource_type: str, name: str, value: str, *, chained: bool = False) -> Criterion:
        """Parse one parameter of a resource type into a criterion. Raises Refused `search.*`."""
        if name.startswith("_has:"):
            self._reject_nested_chain(name, chained)
            return self._reverse_chain(resource_type, name, value)
        head, dot, chained_name = name.partition(".")
        base_name, _, modifier = head.partition(":")
        parameter = parameter_of(resource_type, base_name)
        if dot:
            self._reject_nested_chain(name, chained)
            return self._chained(parameter, modifier, chained_name, value)
        if modifier == "missing":
            if value not in _BOOLEANS:
                raise bad_value(value, "is neither true nor false")
            return Missing(parameter, _BOOLEANS[value])
        return self._comparison(parameter, modifier, split(value, ","))

    def _reject_nested_chain(self, name: str, chained: bool) -> None:
        if chained:
            raise Refused(
                "search.over_limit",
                f"{name[:60]}: a chain may follow only one reference",
            )

    def _chained(self, parameter: Parameter, type_modifier: str, chained_name: str, value: str) -> Criterion:
        if parameter.type != "reference":
            raise _unknown_parameter(f"{parameter.name} is not a reference, so it cannot be chained")
        criteria_by_type: dict[str, Criterion] = {}
        refusal: Refused | None = None
        for target in sorted(parameter.leads_to & ({type_modifier} if type_modifier else set(types()))):
            try:
                criteria_by_type[target] = self.criterion(target, chained_name, value, chained=True)
            except UnsupportedParameter as unknown_error:
                refusal = refusal or unknown_error
            except Refused as other_error:
                if other_error.code != "search.unsupported":
                    raise
                refusal = other_error  # Another target type may have a parameter of this name that takes the modifier.
        if not criteria_by_type:
            raise refusal or _unknown_parameter(f"{parameter.name} cannot refer to {type_modifier}")
        return Chained(parameter, criteria_by_type)

    def _reverse_chain(self, resource_type: str, name: str, value: str) -> Criterion:
        parts = name.split(":", 3)
        if len(parts) != 4:
            raise _unknown_parameter(f"{name[:60]}: write _has:Observation:patient:code")
        _, source_type, reference, chained_name = parts
        parameter = parameter_of(source_type, reference)
        if resource_type not in parameter.leads_to:
            raise _unknown_parameter(f"{reference} of {source_type} cannot refer to {resource_type}")
        return ReverseChain(
            source_type, parameter, self.criterion(source_type, chained_name, value, chained=True)
        )

    def _comparison(self, parameter: Parameter, modifier: str, values: Sequence[str]) -> Comparison:
        if parameter.type == "reference" and modifier in parameter.leads_to:
            return Comparison(
                parameter,
                tuple(
                    references.parse_reference_predicate(value_text, self._base, modifier)
                    for value_text in values
                ),
            )
        modifier_rule = _MODIFIERS.get((parameter.type, modifier))
        is_identifier = any(path.data_type == "Identifier" for path in parameter.paths)
        if modifier_rule is None or (modifier == "of-type" and not is_identifier):
            raise _unsupported_modifier(parameter.name, modifier)
        predicates = tuple(
            self._parse_predicate(parameter, modifier_rule.parse_predicate, value_text)
            for value_text in values
        )
        return Comparison(parameter, predicates, modifier_rule.aspect, modifier_rule.negated)

    def _parse_predicate(
        self, parameter: Parameter, parse_value: Callable[[str], ValuePredicate] | None, value: str
    ) -> ValuePredicate:
        if parse_value is not None:
            return parse_value(value)
        match parameter.type:
            case "date":
                return dates.parse_date_predicate(value, self._now_us)
            case "number":
                return quantities.parse_number_predicate(value)
            case "quantity":
                return quantities.parse_quantity_predicate(value)
            case "reference":
                return references.parse_reference_predicate(value, self._base)
            case "token":
                return tokens.parse_token_predicate(value, exact_case=parameter.paths[0].data_type == "id")
            case "uri":
                return texts.exactly(value)
            case "composite":
                return self._composite(parameter, value)
            case _:
                return texts.starting(value)

    def _composite(self, parameter: Parameter, value: str) -> ValuePredicate:
        parts = split(value, "$")
        if len(parts) != len(parameter.components):
            raise bad_value(value, f"must have {len(parameter.components)} parts separated by $")
        predicates = [
            self._parse_predicate(component, None, part)
            for component, part in zip(parameter.components, parts, strict=True)
        ]
        return ValuePredicate(
            lambda component_values: all(
                any(predicate.holds(value) for value in values)
                for predicate, values in zip(predicates, component_values, strict=True)
            )
        )


@dataclass(frozen=True, slots=True)
class _Modifier:
    parse_predicate: Callable[[str], ValuePredicate] | None = None
    aspect: str = index.PLAIN
    negated: bool = False


_MODIFIERS: Final[Mapping[tuple[str, str], _Modifier]] = {
    **{
        (parameter_type, ""): _Modifier()
        for parameter_type in (
            "composite",
            "date",
            "number",
            "quantity",
            "reference",
            "string",
            "token",
            "uri",
        )
    },
    ("reference", "identifier"): _Modifier(tokens.parse_token_predicate, index.IDENTIFIER),
    ("string", "contains"): _Modifier(texts.containing),
    ("string", "exact"): _Modifier(texts.exactly, index.WRITTEN),
    ("token", "not"): _Modifier(negated=True),
    ("token", "of-type"): _Modifier(tokens.parse_typed_identifier, index.OF_TYPE),
    ("token", "text"): _Modifier(texts.starting, index.TEXT),
    ("uri", "above"): _Modifier(texts.above),
    ("uri", "below"): _Modifier(texts.below),
}


def parameter_of(resource_type: str, name: str) -> Parameter:
    """Return a resource type's search parameter. Raises Refused `search.unknown_parameter`."""
    parameter = parameters(resource_type).get(name)
    if parameter is None:
        raise _unknown_parameter(f"{resource_type[:40]} has no search parameter {name[:60]}")
    return parameter


def _sort(query: Query, name: str, value: str) -> None:
    query.sort += tuple(
        SortKey(parameter_of(query.type, sort_text.removeprefix("-")), sort_text.startswith("-"))
        for sort_text in value.split(",")
    )
    for key in query.sort:
        if key.parameter.type == "composite":
            raise Refused("search.bad_value", f"{key.parameter.name} has several parts: sort by one of them")


def _count(query: Query, name: str, value: str) -> None:
    if not (value.isascii() and value.isdecimal()):
        raise bad_value(value, "is not a valid count")
    query.count = min(int(value[:10]), COUNT_MAX)
    if query.count == 0:
        query.summary = "count"


def _require_choice(name: str, value: str, choices: Iterable[str]) -> str:
    if value not in choices:
        raise bad_value(value, f"is not valid for {name}: write one of {', '.join(choices)}")
    return value


def _summary(query: Query, name: str, value: str) -> None:
    query.summary = _require_choice(name, value, SUMMARIES)  # type: ignore[assignment]


def _total(query: Query, name: str, value: str) -> None:
    query.total = _require_choice(name, value, TOTALS) != "none"


def _contained(query: Query, name: str, value: str) -> None:
    if _require_choice(name, value, ("false", "true", "both")) != "false":
        raise _unknown_parameter(
            "_contained supports only false, because contained resources are not searched"
        )


def _elements(query: Query, name: str, value: str) -> None:
    query.elements += tuple(element_name.removeprefix(f"{query.type}.") for element_name in value.split(","))


def _including(query: Query, name: str, value: str) -> None:
    base_name, _, modifier = name.partition(":")
    if modifier not in ("", "iterate", "recurse"):
        raise _unsupported_modifier(base_name, modifier)
    reverse, iterate = base_name == "_revinclude", bool(modifier)
    source_type, _, parameter_and_target = value.partition(":")
    parameter_name, _, target_type = parameter_and_target.partition(":")
    if value == "*" and reverse:
        query.including += _all_referrers("" if iterate else query.type)
        return
    if value == "*":
        source_type, parameter_name = query.type, "*"
    for type_name in filter(None, (source_type, target_type)):
        if type_name not in resource_types():
            raise _unknown_parameter(f"{base_name}={value[:80]}: {type_name[:40]} is not a resource type")
    if parameter_name == "*":
        reference_parameters = tuple(
            definition for definition in parameters(source_type).values() if definition.type == "reference"
        )
    else:
        reference_parameters = (parameter_of(source_type, parameter_name),)
    if any(definition.type != "reference" for definition in reference_parameters):
        raise bad_value(value, "is not a reference parameter")
    if target_type and not any(target_type in definition.leads_to for definition in reference_parameters):
        raise bad_value(value, f"cannot refer to {target_type}")
    query.including.append(IncludeRule(source_type, reference_parameters, target_type, reverse, iterate))


@cache
def _all_referrers(target_type: str) -> tuple[IncludeRule, ...]:
    """Return the rules of `_revinclude=*` for a type. Without a type, return those of `_revinclude:iterate=*`."""
    rules = []
    for source_type in types():
        if reference_parameters := tuple(
            definition
            for definition in parameters(source_type).values()
            if definition.type == "reference" and (not target_type or target_type in definition.leads_to)
        ):
            rules.append(
                IncludeRule(source_type, reference_parameters, reverse=True, iterate=not target_type)
            )
    return tuple(rules)


_RESULT_PARAMETER_HANDLERS: Final[Mapping[str, Callable[[Query, str, str], None]]] = {
    "_contained": _contained,
    "_count": _count,
    "_elements": _elements,
    "_include": _including,
    "_revinclude": _including,
    "_sort": _sort,
    "_summary": _summary,
    "_total": _total,
}


def types_of(query: Query) -> set[str]:
    """Return the resource types that the results can reveal: the searched type and those used in chains."""
    revealed_types = {query.type}
    for criterion in query.criteria:
        if isinstance(criterion, Chained):
            revealed_types.update(criterion.criteria_by_type)
        elif isinstance(criterion, ReverseChain):
            revealed_types.add(criterion.type)
    return revealed_types


def patients_of(query: Query, *, with_foreign: bool = False) -> list[bytes]:
    """Return the distinct ledger ids of the patients that a query specifies.

    Raises:
        Refused: `gateway.denied` for a malformed id. A missing patient must look the same as a denied one.
    """
    pattern = _CHART if with_foreign else _IDENTITY
    for criterion in query.criteria:
        if isinstance(criterion, Comparison) and criterion.aspect == index.PLAIN and not criterion.negated:
            keys = [
                predicate.exact for predicate in criterion.predicates if isinstance(predicate.exact, tuple)
            ]
            if query.type == "Patient" and criterion.parameter.name == "_id":
                return _identities((str(identifier) for _, identifier in keys), pattern)
            if criterion.parameter.leads_to and "Patient" in criterion.parameter.leads_to:
                patient_ids = [
                    str(identifier)
                    for resource_type, identifier in keys
                    if _is_person(resource_type, criterion.parameter)
                ]
                if patient_ids:
                    return _identities(patient_ids, pattern)
    return []


def resource_ids_of(query: Query) -> list[str]:
    """Return the ids that a query asks for with `_id`."""
    return [
        str(predicate.exact[1])
        for criterion in query.criteria
        if isinstance(criterion, Comparison) and criterion.parameter.name == "_id" and not criterion.negated
        for predicate in criterion.predicates
        if isinstance(predicate.exact, tuple)
    ]


def untyped_subjects(query: Query) -> list[bytes]:
    """Return the ledger ids in `subject=[id]`. Without a type, each may be a patient or another resource."""
    subject_ids = (
        str(predicate.exact[1])
        for criterion in query.criteria
        if isinstance(criterion, Comparison)
        and criterion.parameter.name == "subject"
        and criterion.aspect == index.PLAIN
        for predicate in criterion.predicates
        if "Patient" in criterion.parameter.leads_to
        and isinstance(predicate.exact, tuple)
        and not predicate.exact[0]
    )
    return _identities(filter(_CHART.fullmatch, subject_ids), _CHART)


def _is_person(resource_type: object, parameter: Parameter) -> bool:
    return resource_type == "Patient" or (resource_type == "" and parameter.leads_to == {"Patient"})


def _identities(hex_ids: Iterable[str], pattern: re.Pattern[str]) -> list[bytes]:
    distinct_ids = dict.fromkeys(hex_ids)
    if not all(pattern.fullmatch(hex_id) for hex_id in distinct_ids):
        raise Refused("gateway.denied")
    return [bytes.fromhex(hex_id) for hex_id in distinct_ids]
