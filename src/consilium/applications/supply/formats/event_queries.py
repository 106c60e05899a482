"""Parse the parameters of an EPCIS `SimpleEventQuery`. A parameter that is not supported is refused.

Source: EPCIS 2.0, section 8.2.7, and the query schema of its REST bindings.
"""

from __future__ import annotations

import operator
import re
from collections.abc import Callable, Iterable, Iterator, Mapping
from dataclasses import dataclass, field
from decimal import Decimal
from typing import Any, Final, TypeAlias

from consilium.applications.supply.errors import BAD_QUERY
from consilium.applications.supply.formats.codes import identified
from consilium.applications.supply.formats.epcis_json import PREFIXES, Json
from consilium.applications.supply.formats.event_bodies import QUANTITY_LISTS
from consilium.applications.supply.formats.event_fields import INSTANCES, canonical, texts, values_at
from consilium.applications.supply.formats.event_kinds import ACTIONS, FIELDS
from consilium.applications.supply.formats.event_members import key_at
from consilium.applications.supply.formats.problems import quote_value
from consilium.applications.supply.model import gs1_keys, timestamps, vocabulary
from consilium.applications.supply.model.vocabulary import Vocabulary
from consilium.ledger.api import Refused

PARAMETERS_MAX: Final = 50
VALUES_MAX: Final = 500
"""The maximum number of alternatives in one parameter."""

Condition: TypeAlias = Callable[[Json], bool]

_COMPARISONS: Final[Mapping[str, Callable[[Any, Any], Any]]] = {
    "EQ": operator.eq,
    "GT": operator.gt,
    "GE": operator.ge,
    "LT": operator.lt,
    "LE": operator.le,
}
_EQUALITY_PARAMETERS: Final[Mapping[str, tuple[tuple[str, ...], Vocabulary | None]]] = {
    "eventType": (("type",), None),
    "EQ_eventID": (("eventID",), None),
    "EQ_action": (("action",), None),
    "EQ_bizStep": (("bizStep",), vocabulary.STEPS),
    "EQ_disposition": (("disposition",), vocabulary.DISPOSITIONS),
    "EQ_persistentDisposition_set": (("persistentDisposition", "set"), vocabulary.DISPOSITIONS),
    "EQ_persistentDisposition_unset": (("persistentDisposition", "unset"), vocabulary.DISPOSITIONS),
    "EQ_readPoint": (("readPoint", "id"), None),
    "EQ_bizLocation": (("bizLocation", "id"), None),
    "EQ_transformationID": (("transformationID",), None),
    "EQ_errorReason": (("errorDeclaration", "reason"), vocabulary.ERRORS),
    "EQ_correctiveEventID": (("errorDeclaration", "correctiveEventIDs"), None),
}
"""The path of the field that each parameter compares, and the vocabulary of its values."""
_INDEXED_FIELDS: Final = ("eventType", "eventID", "bizStep", "disposition", "readPoint", "bizLocation")
_MATCH_PARAMETERS: Final = {
    "MATCH_epc": ("epcList", "childEPCs"),
    "MATCH_parentID": ("parentID",),
    "MATCH_inputEPC": ("inputEPCList",),
    "MATCH_outputEPC": ("outputEPCList",),
    "MATCH_anyEPC": INSTANCES,
    "MATCH_epcClass": ("quantityList", "childQuantityList"),
    "MATCH_inputEPCClass": ("inputQuantityList",),
    "MATCH_outputEPCClass": ("outputQuantityList",),
    "MATCH_anyEPCClass": QUANTITY_LISTS,
}
_TIME: Final = re.compile(r"(GE|LT)_(eventTime|recordTime|errorDeclaration_?Time)")
_TYPED: Final = re.compile(r"EQ_(bizTransaction|source|destination)_(.+)")
_QUANTITY: Final = re.compile(r"(EQ|GT|GE|LT|LE)_quantity")
_EXTENSION: Final = re.compile(r"(EQ|GT|GE|LT|LE|EXISTS)_(INNER_)?(ILMD_|ERROR_DECLARATION_)?(.+[:#].+)")
_COMPANY_PATTERN: Final = re.compile(r"urn:epc:idpat:(sgtin|sscc):([0-9]{6,12}|\*)(?:\.\*){1,2}")
_NUMBER: Final = re.compile(r"[+-]?[0-9]{1,30}(?:\.[0-9]{1,30})?")


@dataclass(slots=True)
class EventQuery:
    """A parsed query. An event matches if it meets all `conditions`.

    `terms` and `times` repeat some conditions for the indexes: a matching event has one term of each set, and its
    `eventTime` and `recordTime` satisfy each bound.
    """

    conditions: list[Condition] = field(default_factory=list)
    terms: list[set[tuple[str, str]]] = field(default_factory=list)
    times: list[tuple[str, Callable[[Any, Any], Any], int]] = field(default_factory=list)
    order_by: str = ""
    is_descending: bool = False
    count_limit: int | None = None
    count_max: int | None = None

    def matches(self, event: Json) -> bool:
        """Return whether an event is a result of this query."""
        return all(condition(event) for condition in self.conditions)


def parse(parameters: Iterable[tuple[str, str]], prefixes: Mapping[str, str] | None = None) -> EventQuery:
    """Parse a query, in which `|` separates alternatives. `prefixes` declares the namespaces of extension fields.

    Raises Refused `supply.bad_query`, whose detail begins with the parameter's name.
    """
    query, parameter_pairs = EventQuery(), list(parameters)
    if len(parameter_pairs) > PARAMETERS_MAX:
        raise BAD_QUERY(f"the query has more than {PARAMETERS_MAX} parameters")
    for name, text in parameter_pairs:
        try:
            _add_parameter(query, name, text, {**(prefixes or {}), **PREFIXES})
        except ValueError as error:
            raise BAD_QUERY(f"{name[:200]}: {error}") from None
    values_by_name = dict(parameter_pairs)
    query.is_descending = bool(query.order_by) and values_by_name.get("orderDirection") != "ASC"
    if "orderDirection" in values_by_name and not query.order_by:
        raise BAD_QUERY("orderDirection: it needs orderBy")
    if query.count_limit is not None and query.count_max is not None:
        raise BAD_QUERY("maxEventCount: it cannot be combined with eventCountLimit")
    return query


def positive_integer(text: str) -> int:
    """Parse a count. Raises ValueError."""
    if not re.fullmatch(r"[0-9]{1,9}", text) or not int(text):
        raise ValueError(f"{quote_value(text)} is not a positive whole number")
    return int(text)


def _add_parameter(
    query: EventQuery, parameter_name: str, value_text: str, prefixes: Mapping[str, str]
) -> None:
    if parameter_name in _EQUALITY_PARAMETERS:
        _add_equality(query, parameter_name, _split_alternatives(value_text))
    elif parameter_name in _MATCH_PARAMETERS:
        _add_match(query, parameter_name, _split_alternatives(value_text))
    elif time_match := _TIME.fullmatch(parameter_name):
        compare, bound = _COMPARISONS[time_match[1]], _parse_time(value_text)
        is_indexed = time_match[2] in ("eventTime", "recordTime")
        path = (time_match[2],) if is_indexed else ("errorDeclaration", "declarationTime")
        query.times += [(time_match[2], compare, bound)] if is_indexed else []
        query.conditions.append(
            lambda event: _any_satisfies(values_at(event, *path), timestamps.ms_of, compare, bound)
        )
    elif typed_match := _TYPED.fullmatch(parameter_name):
        query.conditions.append(
            _typed_condition(typed_match[1], typed_match[2], _split_alternatives(value_text))
        )
    elif quantity_match := _QUANTITY.fullmatch(parameter_name):
        if (number := _parse_number(value_text)) is None:
            raise ValueError(f"{quote_value(value_text)} is not a number")
        predicate = _comparison_predicate(quantity_match[1], str(number))
        query.conditions.append(
            lambda event: predicate(
                [amount for list_name in QUANTITY_LISTS for amount in values_at(event, list_name, "quantity")]
            )
        )
    elif parameter_name == "EXISTS_errorDeclaration":
        predicate = _comparison_predicate("EXISTS", value_text)
        query.conditions.append(lambda event: predicate(values_at(event, "errorDeclaration")))
    elif extension_match := _EXTENSION.fullmatch(parameter_name):
        query.conditions.append(_extension_condition(extension_match, value_text, prefixes))
    elif parameter_name == "orderBy":
        query.order_by = _require_one_of(value_text, ("eventTime", "recordTime"))
    elif parameter_name == "orderDirection":
        _require_one_of(value_text, ("ASC", "DESC"))
    elif parameter_name == "eventCountLimit":
        query.count_limit = positive_integer(value_text)
    elif parameter_name == "maxEventCount":
        query.count_max = positive_integer(value_text)
    else:
        raise ValueError("this parameter is not supported")


def _add_equality(query: EventQuery, name: str, values: list[str]) -> None:
    (path, field_vocabulary), field_name = _EQUALITY_PARAMETERS[name], name.removeprefix("EQ_")
    for value in values:
        if name == "EQ_action":
            _require_one_of(value, ACTIONS)
        elif name == "eventType" and not vocabulary.is_uri(value):
            _require_one_of(value, tuple(FIELDS))
        elif path[-1] == "id":
            _parse_key(value)
        elif field_vocabulary is None and name != "eventType":
            _require_uri(value)
    accepted_values = {
        _parse_term(value, field_vocabulary) if field_vocabulary else canonical(field_name, value)
        for value in values
    }
    query.terms += (
        [{(field_name, value) for value in accepted_values}] if field_name in _INDEXED_FIELDS else []
    )
    query.conditions.append(
        lambda event: any(
            canonical(field_name, value) in accepted_values for value in texts(event, path[:1], *path[1:])
        )
    )


def _add_match(query: EventQuery, name: str, values: list[str]) -> None:
    """Add a `MATCH_` parameter. A product matches its packs and lots, and a company pattern matches all its keys."""
    company_patterns = [
        (pattern_match[1], pattern_match[2].strip("*"))
        for uri in values
        if (pattern_match := _COMPANY_PATTERN.fullmatch(uri))
    ]
    keys = {_parse_key(uri) for uri in values if not _COMPANY_PATTERN.fullmatch(uri)}
    matches_classes = name.endswith("Class")
    if not matches_classes and any(isinstance(key, gs1_keys.Lot) for key in keys):
        raise ValueError("a lot is not an EPC: use MATCH_anyEPCClass or EQ_ILMD_cbvmda:lotNumber")

    def matches_key(key: gs1_keys.Key | None) -> bool:
        numbers_by_scheme = {"sgtin": getattr(key, "gtin", ""), "sscc": getattr(key, "sscc", "")}
        is_of_company = any(
            numbers_by_scheme[scheme] and numbers_by_scheme[scheme][1:].startswith(prefix)
            for scheme, prefix in company_patterns
        )
        return key in keys or gs1_keys.Product(numbers_by_scheme["sgtin"]) in keys or is_of_company

    path = ("epcClass",) if matches_classes else ()
    query.conditions.append(
        lambda event: any(matches_key(key_at(uri)) for uri in texts(event, _MATCH_PARAMETERS[name], *path))
    )
    if not company_patterns and (not matches_classes or all(hasattr(key, "gtin") for key in keys)):
        query.terms.append({_goods_term(uri, matches_classes) for uri in values})


def _goods_term(uri: str, is_class: bool) -> tuple[str, str]:
    key = _parse_key(uri)
    if is_class or isinstance(key, gs1_keys.Product):
        return "gtin", getattr(key, "gtin", "")
    return "epc", canonical("epc", uri)


def _typed_condition(value_field: str, value_type: str, values: list[str]) -> Condition:
    term = _parse_term(
        value_type, vocabulary.TRANSACTIONS if value_field == "bizTransaction" else vocabulary.PARTIES
    )
    accepted_values = {canonical(value_field, _require_uri(uri)) for uri in values}
    return lambda event: any(
        isinstance(typed_item, dict)
        and typed_item.get("type") == term
        and canonical(value_field, str(typed_item.get(value_field))) in accepted_values
        for typed_item in values_at(event, f"{value_field}List")
    )


def _extension_condition(
    name_match: re.Match[str], value_text: str, prefixes: Mapping[str, str]
) -> Condition:
    comparison, is_inner, scope, name = name_match.groups()
    namespace, separator, local_name = name.rpartition("#" if "#" in name else ":")
    if separator == ":" and namespace not in prefixes:
        raise ValueError(
            f"declare the prefix {quote_value(namespace)} in the header GS1-Extensions, or write namespace#name"
        )
    target_name = ((namespace if separator == "#" else prefixes[namespace]).rstrip("#/:"), local_name)
    path = {"ILMD_": ("ilmd",), "ERROR_DECLARATION_": ("errorDeclaration",)}.get(scope, ())
    predicate = _comparison_predicate(comparison, value_text)

    def condition(event: Json) -> bool:
        event_prefixes = PREFIXES | {
            prefix: uri for context in event.get("@context", ()) for prefix, uri in context.items()
        }
        parents = values_at(event, *path)
        if is_inner:
            extension_values = [value for parent in parents for key, value in parent.items() if ":" in key]
            parents = list(_objects(extension_values))
        field_values = [
            value
            for parent in parents
            for key, value in parent.items()
            if (event_prefixes.get(key.partition(":")[0], "").rstrip("#/:"), key.partition(":")[2])
            == target_name
        ]
        return predicate(values_at(field_values))

    return condition


def _objects(value: Any) -> Iterator[Json]:
    for element in values_at(value):
        if isinstance(element, dict):
            yield element
            yield from _objects(list(element.values()))


def _comparison_predicate(operator_name: str, operand: str) -> Callable[[list[Any]], bool]:
    """Return a predicate for a field's values. The predicate compares numbers or times if `operand` is a number or a
    time.
    """
    if operator_name == "EXISTS":
        _require_one_of(operand, ("", "true"))
        return lambda field_values: any(value not in ("", {}) for value in field_values)
    parsers: tuple[Callable[[str], Any], ...] = (_parse_number, timestamps.ms_of, _parse_day)
    has_leading_zero = operator_name == "EQ" and re.match(
        r"0[0-9]", operand
    )  # A lot number such as 007 is text.
    parse_value = next((parser for parser in parsers if parser(operand) is not None), None)
    if parse_value is not None and not has_leading_zero:
        return lambda field_values: _any_satisfies(
            field_values, parse_value, _COMPARISONS[operator_name], parse_value(operand)
        )
    if operator_name != "EQ":
        raise ValueError(f"{quote_value(operand)} is not a number, a date, or a time with an offset")
    accepted_values = set(_split_alternatives(operand))
    return lambda field_values: any(
        (str(value).lower() if isinstance(value, bool) else str(value)) in accepted_values
        for value in field_values
    )


def _any_satisfies(
    field_values: list[Any], parse_value: Callable[[str], Any], compare: Callable[[Any, Any], Any], bound: Any
) -> bool:
    return any(
        (value := parse_value(str(field_value))) is not None and compare(value, bound)
        for field_value in field_values
    )


def _split_alternatives(text: str) -> list[str]:
    values = [alternative.strip() for alternative in text.split("|")]
    if not all(values) or len(values) > VALUES_MAX:
        raise ValueError(f"it needs between 1 and {VALUES_MAX} values, none of which is empty")
    return values


def _parse_number(text: str) -> Decimal | None:
    return Decimal(text) if _NUMBER.fullmatch(text) else None


def _parse_day(text: str) -> str | None:
    return text if re.fullmatch(r"[0-9]{4}-[0-9]{2}-[0-9]{2}", text) else None


def _parse_time(text: str) -> int:
    time_ms = timestamps.ms_of(text.replace(" ", "+"))  # A plus sign that is not encoded arrives as a space.
    if time_ms is None:
        raise ValueError(f"{quote_value(text)} is not a date with a time and an offset")
    return time_ms


def _require_one_of(text: str, allowed: tuple[str, ...]) -> str:
    if text not in allowed:
        raise ValueError(f"{quote_value(text)} is not one of {', '.join(filter(None, allowed))}")
    return text


def _parse_term(text: str, term_vocabulary: Vocabulary) -> str:
    if (term := term_vocabulary.word(text)) is None:
        raise ValueError(f"{quote_value(text)} is not a term of the Core Business Vocabulary")
    return term


def _require_uri(text: str) -> str:
    if not vocabulary.is_uri(text):
        raise ValueError(f"{quote_value(text)} is not a URI")
    return text


def _parse_key(text: str) -> gs1_keys.Key:
    try:
        key = identified(text)
    except Refused as refusal:
        raise ValueError(refusal.detail) from None
    if text.startswith("urn:epc:idpat:") and "*" in text and not isinstance(key, gs1_keys.Product):
        raise ValueError(
            f"the pattern {quote_value(text)} is not supported: only SGTIN and SSCC patterns are"
        )
    return key
