"""A query: which resources are asked for, and how the answer is to look.

What cannot be obeyed is refused, since an answer to another question would mislead: a parameter or modifier that is
unknown, unless the asker wants such ones ignored, and a value that cannot be meant.

Source: FHIR R4 search.html.
"""

from __future__ import annotations

import re
from collections.abc import Callable, Iterable, Mapping, Sequence
from dataclasses import dataclass, field
from typing import Final, Literal

from consilium.gateway.search import dates, index, quantities, references, texts, tokens
from consilium.gateway.search.parameters import Parameter, parameters, types
from consilium.gateway.search.wanting import Wanted, bad_value, split
from consilium.ledger.errors import Refused

QUERY_BYTES_MAX: Final = 5_000
"""Names and values together. A cursor carries them in an address."""
PARAMETERS_MAX: Final = 40
VALUES_MAX: Final = 200
"""Values of all parameters together, each between commas."""
COUNT_DEFAULT: Final = 50
COUNT_MAX: Final = 1_000

SUMMARIES: Final = ("true", "text", "data", "count", "false")
TOTALS: Final = ("none", "estimate", "accurate")
IGNORED: Final = frozenset({"_format", "_pretty"})
"""They are for who writes the answer."""
_IDENTITY: Final = re.compile(r"[0-9a-f]{32}")
_BOOLEANS: Final = {"true": True, "false": False}


@dataclass(frozen=True, slots=True)
class Comparison:
    """Resources that have one of these values, or none of them where `negated`. `aspect` is what of an element
    counts."""

    parameter: Parameter
    wanted: tuple[Wanted, ...]
    aspect: str = index.PLAIN
    negated: bool = False

    @property
    def is_look_up(self) -> bool:
        """Whether an index knows at once who meets it."""
        return not self.negated and all(one.exact is not None for one in self.wanted)


@dataclass(frozen=True, slots=True)
class Missing:
    """Resources without any value for a parameter, or with one."""

    parameter: Parameter
    is_missing: bool


@dataclass(frozen=True, slots=True)
class Chained:
    """Resources that refer to one that meets a criterion, which each type has of its own."""

    parameter: Parameter
    there: Mapping[str, Criterion]


@dataclass(frozen=True, slots=True)
class ReferredTo:
    """Resources to which one of `type` refers that meets a criterion (`_has`)."""

    type: str
    parameter: Parameter
    there: Criterion


Criterion = Comparison | Missing | Chained | ReferredTo


@dataclass(frozen=True, slots=True)
class Including:
    """What to send along: where references of `type` lead (`_include`), or what refers to a match (`_revinclude`).
    No parameters means all; `again` goes on from what was found."""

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
    """`given` are the names and values that it was read from, but for `ignored` ones."""

    type: str
    given: list[tuple[str, str]] = field(default_factory=list)
    ignored: list[str] = field(default_factory=list)
    criteria: list[Criterion] = field(default_factory=list)
    including: list[Including] = field(default_factory=list)
    sort: tuple[SortKey, ...] = ()
    count: int = COUNT_DEFAULT
    summary: Literal["true", "text", "data", "count", "false"] = "false"
    elements: tuple[str, ...] = ()
    total: bool = True


class UnknownTo(Refused):
    """What a query may have ignored."""


def parse(
    resource_type: str,
    given: Sequence[tuple[str, str]],
    *,
    base: str = "",
    now_ms: int = 0,
    lenient: bool = False,
) -> Query:
    """The query of names and values, decoded as an address has them. `base` is the endpoint's address; `lenient`
    ignores what is unknown. Raises Refused `search.…`."""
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
        except UnknownTo:
            if value and not lenient:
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
    return UnknownTo("search.unknown_parameter", detail)


def _read(reader: _Reader, query: Query, name: str, value: str) -> None:
    plain_name = name.partition(":")[0]
    shape = _SHAPES.get(plain_name)
    if shape is None:
        query.criteria.append(reader.criterion(query.type, name, value))
    elif name != plain_name and plain_name not in ("_include", "_revinclude"):
        raise _unknown(f"{name}: {plain_name} has no modifiers")
    else:
        shape(query, name, value)


class _Reader:
    """Reads criteria; knows where the endpoint is, and the time."""

    def __init__(self, base: str, now_ms: int) -> None:
        self._base = base
        self._now = now_ms * 1_000

    def criterion(self, kind: str, name: str, value: str, *, chained: bool = False) -> Criterion:
        """What one name and its values ask of resources of a type. Raises Refused."""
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
                f"{name[:60]}: a search follows one reference, and not a second from there",
            )

    def _chained(self, parameter: Parameter, kind: str, rest: str, value: str) -> Criterion:
        if parameter.type != "reference":
            raise _unknown(f"{parameter.name} is no reference, so nothing can follow it")
        there: dict[str, Criterion] = {}
        refusal: Refused | None = None
        for target in sorted(parameter.leads_to & ({kind} if kind else set(types()))):
            try:
                there[target] = self.criterion(target, rest, value, chained=True)
            except UnknownTo as unknown:
                refusal = unknown
        if not there:
            raise refusal or _unknown(f"{parameter.name} leads to no {kind}")
        return Chained(parameter, there)

    def _referred_to(self, kind: str, name: str, value: str) -> Criterion:
        parts = name.split(":", 3)
        if len(parts) != 4:
            raise _unknown(f"{name[:60]}: write _has:Observation:patient:code")
        _, source, reference, rest = parts
        parameter = parameter_of(source, reference)
        if kind not in parameter.leads_to:
            raise _unknown(f"{reference} of {source} leads to no {kind}")
        return ReferredTo(source, parameter, self.criterion(source, rest, value, chained=True))

    def _comparison(self, parameter: Parameter, modifier: str, values: Sequence[str]) -> Comparison:
        if parameter.type == "reference" and modifier in parameter.leads_to:
            return Comparison(
                parameter, tuple(references.wanted(one, self._base, modifier) for one in values)
            )
        known = _MODIFIERS.get((parameter.type, modifier))
        if known is None:
            raise UnknownTo("search.unsupported", f"{parameter.name} has no modifier :{modifier[:40]} here")
        wanted = tuple(self._wanted(parameter, known.wanted, one) for one in values)
        return Comparison(parameter, wanted, known.aspect, known.negated)

    def _wanted(self, parameter: Parameter, read: Callable[[str], Wanted] | None, value: str) -> Wanted:
        if read is not None:
            return read(value)
        match parameter.type:
            case "date":
                return dates.wanted(value, self._now)
            case "number":
                return quantities.wanted_number(value)
            case "quantity":
                return quantities.wanted(value)
            case "reference":
                return references.wanted(value, self._base)
            case "token":
                return tokens.wanted(value, exact_case=parameter.paths[0].data_type == "id")
            case "uri":
                return texts.exactly(value)
            case "composite":
                return self._composite(parameter, value)
            case _:
                return texts.starting(value)

    def _composite(self, parameter: Parameter, value: str) -> Wanted:
        parts = split(value, "$")
        if len(parts) != len(parameter.components):
            raise bad_value(value, f"has not {len(parameter.components)} parts with $ between")
        wanted = [
            self._wanted(component, None, part)
            for component, part in zip(parameter.components, parts, strict=True)
        ]
        return Wanted(
            lambda one: all(
                any(part.holds(value) for value in values) for part, values in zip(wanted, one, strict=True)
            )
        )


@dataclass(frozen=True, slots=True)
class _Modifier:
    wanted: Callable[[str], Wanted] | None = None
    aspect: str = index.PLAIN
    negated: bool = False


_MODIFIERS: Final[Mapping[tuple[str, str], _Modifier]] = {
    **{
        (kind, ""): _Modifier()
        for kind in ("composite", "date", "number", "quantity", "reference", "string", "token", "uri")
    },
    ("reference", "identifier"): _Modifier(tokens.wanted, index.IDENTIFIER),
    ("string", "contains"): _Modifier(texts.containing),
    ("string", "exact"): _Modifier(texts.exactly, index.WRITTEN),
    ("token", "not"): _Modifier(negated=True),
    ("token", "text"): _Modifier(texts.starting, index.TEXT),
    ("uri", "above"): _Modifier(texts.above),
    ("uri", "below"): _Modifier(texts.below),
}


def parameter_of(kind: str, name: str) -> Parameter:
    """A parameter of a type of resource. Raises Refused `search.unknown_parameter`."""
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
        raise bad_value(value, "is no number of resources")
    query.count = min(int(value[:10]), COUNT_MAX)
    if query.count == 0:
        query.summary = "count"


def _chosen(name: str, value: str, among: Iterable[str]) -> str:
    if value not in among:
        raise bad_value(value, f"is no {name}: write one of {', '.join(among)}")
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
        raise _unknown(f"{name[:60]}: write {plain_name}:iterate")
    reverse, again = plain_name == "_revinclude", bool(modifier)
    kind, _, rest = value.partition(":")
    parameter, _, target = rest.partition(":")
    if kind == "*" and not rest and not reverse:
        kind, parameter = query.type, "*"
    if parameter == "*":
        found = tuple(one for one in parameters(kind).values() if one.type == "reference")
    else:
        found = (parameter_of(kind, parameter),)
    if any(one.type != "reference" for one in found):
        raise bad_value(value, "is no reference")
    query.including.append(Including(kind, found, target, reverse, again))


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
    """The types of which an answer tells something: the one searched, and those that chains look at."""
    found = {query.type}
    for one in query.criteria:
        if isinstance(one, Chained):
            found.update(one.there)
        elif isinstance(one, ReferredTo):
            found.add(one.type)
    return found


def patients_of(query: Query) -> list[bytes]:
    """The ledger's ids of the patients whom a query names, each once. Raises Refused `gateway.denied` for what can be
    no patient's: to an asker, a patient who does not exist is one who may not be read."""
    for one in query.criteria:
        if isinstance(one, Comparison) and one.aspect == index.PLAIN and not one.negated:
            keys = [wanted.exact for wanted in one.wanted if isinstance(wanted.exact, tuple)]
            if query.type == "Patient" and one.parameter.name == "_id":
                return _identities(str(identifier) for _, identifier in keys)
            if one.parameter.leads_to and "Patient" in one.parameter.leads_to:
                names = [str(identifier) for kind, identifier in keys if _is_person(kind, one.parameter)]
                if names:
                    return _identities(names)
    return []


def _is_person(kind: object, parameter: Parameter) -> bool:
    return kind == "Patient" or (kind == "" and parameter.leads_to == {"Patient"})


def _identities(names: Iterable[str]) -> list[bytes]:
    found = dict.fromkeys(names)
    if not all(_IDENTITY.fullmatch(one) for one in found):
        raise Refused("gateway.denied")
    return [bytes.fromhex(one) for one in found]
