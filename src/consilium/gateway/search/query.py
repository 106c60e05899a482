"""Parse FHIR search parameters into a query.

Invalid values are rejected, because ignoring them would give misleading results. Unknown parameters and unsupported
modifiers are rejected unless the client requests lenient handling.

Source: FHIR R4 search.html.
"""

from __future__ import annotations

import re
from collections.abc import Callable, Iterable, Mapping, Sequence
from dataclasses import dataclass, field
from typing import Final, Literal

from consilium.formats.fhir.definitions import resource_types
from consilium.gateway.search import dates, index, quantities, references, texts, tokens
from consilium.gateway.search.parameters import Parameter, parameters, types
from consilium.gateway.search.predicates import ValuePredicate, bad_value, split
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
    wanted: tuple[ValuePredicate, ...]
    aspect: str = index.PLAIN
    negated: bool = False

    @property
    def is_look_up(self) -> bool:
        """Whether the inverted index can answer this criterion."""
        return not self.negated and all(one.exact is not None for one in self.wanted)


@dataclass(frozen=True, slots=True)
class Missing:
    """The `:missing` criterion."""

    parameter: Parameter
    is_missing: bool


@dataclass(frozen=True, slots=True)
class Chained:
    """A chained criterion. `there` holds the criterion to apply to each target type."""

    parameter: Parameter
    there: Mapping[str, Criterion]


@dataclass(frozen=True, slots=True)
class ReverseChain:
    """A reverse chain (`_has`): matches resources referenced by a resource of `type` that meets `there`."""

    type: str
    parameter: Parameter
    there: Criterion


Criterion = Comparison | Missing | Chained | ReverseChain


@dataclass(frozen=True, slots=True)
class IncludeRule:
    """An `_include`, or a `_revinclude` if `reverse` is set. `again` means `:iterate`."""

    type: str
    parameters: tuple[Parameter, ...]
    target: str = ""
    reverse: bool = False
    again: bool = False


@dataclass(frozen=True, slots=True)
class SortKey:
    """One parameter to sort by."""

    parameter: Parameter
    descending: bool


@dataclass(slots=True)
class Query:
    """A parsed search. `given` holds the original parameters, except for the `ignored` ones."""

    type: str
    given: list[tuple[str, str]] = field(default_factory=list)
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
    given: Sequence[tuple[str, str]],
    *,
    base: str = "",
    now_ms: int = 0,
    lenient: bool = False,
    strict_modifiers: bool = False,
) -> Query:
    """Parse URL-decoded search parameters. `base` is the endpoint's URL. Raises Refused `search.*`.

    `strict_modifiers` rejects an unsupported modifier even if handling is `lenient`, as FHIR requires.
    """
    _require_bounds(given)
    reader = _Reader(base, now_ms)
    query = Query(resource_type)
    for name, value in given:
        if name in IGNORED:
            continue
        try:
            if not value:
                raise _unknown(f"{name} has no value")
            _read(reader, query, name, value)
        except UnsupportedParameter:
            if value and not lenient:
                raise
            query.ignored.append(name)
        except UnsupportedModifier:
            if strict_modifiers or not lenient:
                raise
            query.ignored.append(name)
        else:
            query.given.append((name, value))
    return query


def _require_bounds(given: Sequence[tuple[str, str]]) -> None:
    for number, limit, what in (
        (len(given), PARAMETERS_MAX, "parameters"),
        (sum(len(name.encode()) + len(value.encode()) for name, value in given), QUERY_BYTES_MAX, "bytes"),
        (sum(value.count(",") + 1 for _, value in given), VALUES_MAX, "values"),
    ):
        if number > limit:
            raise Refused("search.over_limit", f"the search has {number} {what}; the limit is {limit}")


def _unknown(detail: str) -> Refused:
    return UnsupportedParameter("search.unknown_parameter", detail)


def _unsupported_modifier(name: str, modifier: str) -> Refused:
    return UnsupportedModifier("search.unsupported", f"{name} does not support the modifier :{modifier[:40]}")


def _read(reader: _Reader, query: Query, name: str, value: str) -> None:
    plain_name = name.partition(":")[0]
    shape = _SHAPES.get(plain_name)
    if shape is None:
        query.criteria.append(reader.criterion(query.type, name, value))
    elif name != plain_name and plain_name not in ("_include", "_revinclude"):
        raise _unsupported_modifier(plain_name, name.partition(":")[2])
    else:
        shape(query, name, value)


class _Reader:
    """Parses search criteria, given the endpoint's base URL and the current time."""

    def __init__(self, base: str, now_ms: int) -> None:
        self._base = base
        self._now = now_ms * 1_000

    def criterion(self, kind: str, name: str, value: str, *, chained: bool = False) -> Criterion:
        """Parse one parameter of a resource type into a criterion. Raises Refused `search.*`."""
        if name.startswith("_has:"):
            self._require_first(name, chained)
            return self._referred_to(kind, name, value)
        head, chain, rest = name.partition(".")
        plain_name, _, modifier = head.partition(":")
        parameter = parameter_of(kind, plain_name)
        if chain:
            self._require_first(name, chained)
            return self._chained(parameter, modifier, rest, value)
        if modifier == "missing":
            if value not in _BOOLEANS:
                raise bad_value(value, "is neither true nor false")
            return Missing(parameter, _BOOLEANS[value])
        return self._comparison(parameter, modifier, split(value, ","))

    def _require_first(self, name: str, chained: bool) -> None:
        if chained:
            raise Refused(
                "search.over_limit",
                f"{name[:60]}: a chain may follow only one reference",
            )

    def _chained(self, parameter: Parameter, kind: str, rest: str, value: str) -> Criterion:
        if parameter.type != "reference":
            raise _unknown(f"{parameter.name} is not a reference, so it cannot be chained")
        there: dict[str, Criterion] = {}
        refusal: Refused | None = None
        for target in sorted(parameter.leads_to & ({kind} if kind else set(types()))):
            try:
                there[target] = self.criterion(target, rest, value, chained=True)
            except UnsupportedParameter as unknown:
                refusal = refusal or unknown
            except Refused as other:
                if other.code != "search.unsupported":
                    raise
                refusal = (
                    other  # Another target type may have a parameter of this name that takes the modifier.
                )
        if not there:
            raise refusal or _unknown(f"{parameter.name} cannot refer to {kind}")
        return Chained(parameter, there)

    def _referred_to(self, kind: str, name: str, value: str) -> Criterion:
        parts = name.split(":", 3)
        if len(parts) != 4:
            raise _unknown(f"{name[:60]}: write _has:Observation:patient:code")
        _, source, reference, rest = parts
        parameter = parameter_of(source, reference)
        if kind not in parameter.leads_to:
            raise _unknown(f"{reference} of {source} cannot refer to {kind}")
        return ReverseChain(source, parameter, self.criterion(source, rest, value, chained=True))

    def _comparison(self, parameter: Parameter, modifier: str, values: Sequence[str]) -> Comparison:
        if parameter.type == "reference" and modifier in parameter.leads_to:
            return Comparison(
                parameter,
                tuple(references.parse_reference_predicate(one, self._base, modifier) for one in values),
            )
        known = _MODIFIERS.get((parameter.type, modifier))
        if known is None:
            raise _unsupported_modifier(parameter.name, modifier)
        wanted = tuple(self._wanted(parameter, known.wanted, one) for one in values)
        return Comparison(parameter, wanted, known.aspect, known.negated)

    def _wanted(
        self, parameter: Parameter, read: Callable[[str], ValuePredicate] | None, value: str
    ) -> ValuePredicate:
        if read is not None:
            return read(value)
        match parameter.type:
            case "date":
                return dates.parse_date_predicate(value, self._now)
            case "number":
                return quantities.wanted_number(value)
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
        wanted = [
            self._wanted(component, None, part)
            for component, part in zip(parameter.components, parts, strict=True)
        ]
        return ValuePredicate(
            lambda one: all(
                any(part.holds(value) for value in values) for part, values in zip(wanted, one, strict=True)
            )
        )


@dataclass(frozen=True, slots=True)
class _Modifier:
    wanted: Callable[[str], ValuePredicate] | None = None
    aspect: str = index.PLAIN
    negated: bool = False


_MODIFIERS: Final[Mapping[tuple[str, str], _Modifier]] = {
    **{
        (kind, ""): _Modifier()
        for kind in ("composite", "date", "number", "quantity", "reference", "string", "token", "uri")
    },
    ("reference", "identifier"): _Modifier(tokens.parse_token_predicate, index.IDENTIFIER),
    ("string", "contains"): _Modifier(texts.containing),
    ("string", "exact"): _Modifier(texts.exactly, index.WRITTEN),
    ("token", "not"): _Modifier(negated=True),
    ("token", "text"): _Modifier(texts.starting, index.TEXT),
    ("uri", "above"): _Modifier(texts.above),
    ("uri", "below"): _Modifier(texts.below),
}


def parameter_of(kind: str, name: str) -> Parameter:
    """Return a resource type's search parameter. Raises Refused `search.unknown_parameter`."""
    found = parameters(kind).get(name)
    if found is None:
        raise _unknown(f"{kind[:40]} has no search parameter {name[:60]}")
    return found


def _sort(query: Query, name: str, value: str) -> None:
    query.sort += tuple(
        SortKey(parameter_of(query.type, one.removeprefix("-")), one.startswith("-"))
        for one in value.split(",")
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


def _chosen(name: str, value: str, among: Iterable[str]) -> str:
    if value not in among:
        raise bad_value(value, f"is not valid for {name}: write one of {', '.join(among)}")
    return value


def _summary(query: Query, name: str, value: str) -> None:
    query.summary = _chosen(name, value, SUMMARIES)  # type: ignore[assignment]


def _total(query: Query, name: str, value: str) -> None:
    query.total = _chosen(name, value, TOTALS) != "none"


def _elements(query: Query, name: str, value: str) -> None:
    query.elements += tuple(one.removeprefix(f"{query.type}.") for one in value.split(","))


def _including(query: Query, name: str, value: str) -> None:
    plain_name, _, modifier = name.partition(":")
    if modifier not in ("", "iterate", "recurse"):
        raise _unsupported_modifier(plain_name, modifier)
    reverse, again = plain_name == "_revinclude", bool(modifier)
    kind, _, rest = value.partition(":")
    parameter, _, target = rest.partition(":")
    if kind == "*" and not rest and not reverse:
        kind, parameter = query.type, "*"
    for named in filter(None, (kind, target)):
        if named not in resource_types():
            raise _unknown(f"{plain_name}={value[:80]}: {named[:40]} is not a resource type")
    if parameter == "*":
        found = tuple(one for one in parameters(kind).values() if one.type == "reference")
    else:
        found = (parameter_of(kind, parameter),)
    if any(one.type != "reference" for one in found):
        raise bad_value(value, "is not a reference parameter")
    if target and not any(target in one.leads_to for one in found):
        raise bad_value(value, f"cannot refer to {target}")
    query.including.append(IncludeRule(kind, found, target, reverse, again))


_SHAPES: Final[Mapping[str, Callable[[Query, str, str], None]]] = {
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
    found = {query.type}
    for one in query.criteria:
        if isinstance(one, Chained):
            found.update(one.there)
        elif isinstance(one, ReverseChain):
            found.add(one.type)
    return found


def patients_of(query: Query, *, with_foreign: bool = False) -> list[bytes]:
    """Return the distinct ledger ids of the patients that a query specifies.

    Raises:
        Refused: `gateway.denied` for a malformed id. A missing patient must look the same as a denied one.
    """
    pattern = _CHART if with_foreign else _IDENTITY
    for one in query.criteria:
        if isinstance(one, Comparison) and one.aspect == index.PLAIN and not one.negated:
            keys = [wanted.exact for wanted in one.wanted if isinstance(wanted.exact, tuple)]
            if query.type == "Patient" and one.parameter.name == "_id":
                return _identities((str(identifier) for _, identifier in keys), pattern)
            if one.parameter.leads_to and "Patient" in one.parameter.leads_to:
                names = [str(identifier) for kind, identifier in keys if _is_person(kind, one.parameter)]
                if names:
                    return _identities(names, pattern)
    return []


def untyped_subjects(query: Query) -> list[bytes]:
    """Return the ledger ids in `subject=[id]`. Without a type, each may be a patient or another resource."""
    names = (
        str(wanted.exact[1])
        for one in query.criteria
        if isinstance(one, Comparison) and one.parameter.name == "subject" and one.aspect == index.PLAIN
        for wanted in one.wanted
        if "Patient" in one.parameter.leads_to and isinstance(wanted.exact, tuple) and not wanted.exact[0]
    )
    return _identities(filter(_CHART.fullmatch, names), _CHART)


def _is_person(kind: object, parameter: Parameter) -> bool:
    return kind == "Patient" or (kind == "" and parameter.leads_to == {"Patient"})


def _identities(names: Iterable[str], pattern: re.Pattern[str]) -> list[bytes]:
    found = dict.fromkeys(names)
    if not all(pattern.fullmatch(one) for one in found):
        raise Refused("gateway.denied")
    return [bytes.fromhex(one) for one in found]
