"""Convert CDA's numbers and quantities, and an observation's value of any type. Numbers keep their digits."""

from __future__ import annotations

import re
from decimal import Decimal
from typing import Final

import msgspec

from consilium.ingest.readers.cda.concepts import concept, text
from consilium.ingest.readers.cda.elements import Node
from consilium.ingest.readers.cda.times import Times
from consilium.ingest.readers.converted import Json

UCUM: Final = "http://unitsofmeasure.org"
INTEGER_DIGITS_MAX: Final = 9

_NUMBER: Final = re.compile(r"[+-]?(?:\d{1,30}\.?\d{0,30}|\.\d{1,30})(?:[eE][+-]?\d{1,3})?", re.ASCII)
_ATOM: Final = (
    r"(?:(?:[kdcmunpf]?(?:g|L|l|m|s|mol|eq|osm|U|kat|Pa|cal|\[IU\]|\[iU\]|m\[Hg\]|m\[H2O\])|min|h|d|wk|mo|a|Cel|%"
    r"|\[(?:degF|pH|in_i|in_us|ft_i|lb_av|oz_av|HPF|LPF|drp|tsp_us|tbs_us|foz_us)\])[23]?|10[*^]\d+|\d+)?(?:\{[^{}]*\})?"
)
_COMMON_UCUM: Final = re.compile(rf"{_ATOM}(?:[/.]{_ATOM})*")
"""CDA requires UCUM, but senders also write `tablet` or `K/uL`. Only a recognised unit is labelled as UCUM."""
_CODED: Final = frozenset({"CD", "CE", "CV", "CO", "CS"})


def number(node: Node) -> msgspec.Raw | None:
    """Return an element's `value` as a JSON number, unless it is only a placeholder."""
    if _is_placeholder(node) or not _NUMBER.fullmatch(node.peek("value")):
        return None
    return _digits(node)


def _digits(node: Node) -> msgspec.Raw:
    return msgspec.Raw(str(Decimal(node.take("value"))).encode())


def _is_placeholder(node: Node) -> bool:
    """Return whether the element has a null flavor that makes its value meaningless.

    OTH does not, because it means only that the unit is not a standard one.
    """
    return node.peek("nullFlavor") not in ("", "OTH")


def count(node: Node) -> int | None:
    """Return an element's `value` if it is a whole number that is not negative."""
    value_text = "" if _is_placeholder(node) else node.peek("value")
    return (
        int(node.take("value"))
        if value_text.isascii() and value_text.isdigit() and len(value_text) <= INTEGER_DIGITS_MAX
        else None
    )


def quantity(node: Node) -> Json:
    """Return a Quantity. A unit that is not UCUM is read from the `translation` child, as is the number if only that
    child has one.
    """
    translation = node.child("translation")
    amount = number(node)
    if amount is not None and node.peek("unit") not in ("", "1"):
        unit = node.take("unit")
        is_ucum = _COMMON_UCUM.fullmatch(unit)
        return {"value": amount, "unit": unit, **({"system": UCUM, "code": unit} if is_ucum else {})}
    translated_value = translation.peek("value")
    if _NUMBER.fullmatch(translated_value) and (amount is None or translated_value == node.peek("value")):
        # A translation's null flavor describes the code of its unit, and not its number.
        unit = text(translation.child("originalText")) or translation.take("displayName")
        return {"value": _digits(translation), "unit": unit or translation.take("code")}
    return {} if amount is None else {"value": amount}


def amount(name: str, node: Node) -> Json:
    """Return `{name}Quantity` for a quantity, or `{name}Range` for an interval."""
    if single_quantity := quantity(node) or quantity(node.child("center")):
        return {f"{name}Quantity": single_quantity}
    ends = bounds(node)
    return {f"{name}Range": ends} if ends else {}


def bounds(node: Node) -> Json:
    """Return an interval's `low` and `high`. A unit on the interval applies to both."""
    ends = {end: limit for end in ("low", "high") if (limit := quantity(node.child(end)))}
    return {end: {"unit": node.take("unit"), **limit} for end, limit in ends.items()}


def ratio(node: Node) -> Json:
    """Return a Ratio, if the element has both parts."""
    parts = {part: node.child(part) for part in ("numerator", "denominator")}
    if not all(_NUMBER.fullmatch(part_node.peek("value")) for part_node in parts.values()):
        return {}
    return {part: quantity(part_node) for part, part_node in parts.items()}


def observed_value(node: Node, times: Times) -> Json:
    """Return an Observation's `value[x]`, or nothing if the element is null or of another type."""
    data_type, value_text = node.type, node.peek("value")
    if data_type in _CODED or node.peek("code"):
        value_fields: Json = {"valueCodeableConcept": concept(node)}
    elif data_type.startswith("RTO"):
        value_fields = {"valueRatio": ratio(node)}
    elif data_type == "TS":
        value_fields = {"valueDateTime": times.point(node)}
    elif data_type == "IVL_TS":
        value_fields = {"valuePeriod": times.period(node)}
    elif data_type == "BL":
        return {"valueBoolean": node.take("value") == "true"} if value_text in ("true", "false") else {}
    elif data_type == "INT" and (integer := count(node)) is not None:
        return {"valueInteger": integer}
    elif data_type.startswith("IVL") and not value_text:
        value_fields = _interval(node)
    elif value_text and not _NUMBER.fullmatch(value_text):
        value_fields = {"valueString": f"{node.take('value')} {node.take('unit')}".strip()}
    elif node.peek("representation") == "B64":
        value_fields = {}
    else:
        single_quantity = quantity(node)
        value_fields = {"valueQuantity": single_quantity} if single_quantity else {"valueString": text(node)}
    return {name: value for name, value in value_fields.items() if value}


def _interval(node: Node) -> Json:
    """Return an interval with one end as a comparison, such as `<0.04`, and one with two as a range."""
    value_fields = amount("value", node)
    ends = value_fields.get("valueRange", {})
    if len(ends) == 2 and node.child("low").peek("value") == "0" and _is_exclusive(node.child("high")):
        # HL7's examples write "less than" as an interval from zero.
        node.child("low").take("inclusive")
        del ends["low"]
    if len(ends) != 1:
        return value_fields
    ((end, limit),) = ends.items()
    return {"valueQuantity": {**limit, "comparator": _comparator(node.child(end))}}


def exclusive_bounds(node: Node) -> str:
    """Return an interval as text if it excludes an end, because FHIR's `low` and `high` include theirs."""
    ends = [end for end in (node.child("low"), node.child("high")) if number(end) is not None]
    if not any(map(_is_exclusive, ends)):
        return ""
    return " and ".join(f"{_comparator(end)}{end.peek('value')} {end.peek('unit')}".strip() for end in ends)


def _is_exclusive(end: Node) -> bool:
    return end.peek("inclusive") == "false"


def _comparator(end: Node) -> str:
    return (">" if end.name == "low" else "<") + ("" if end.take("inclusive") == "false" else "=")
