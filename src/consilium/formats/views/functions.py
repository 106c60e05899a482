"""The FHIRPath functions whose arguments are plain values. `fhirpath` has those that take an expression or a type."""

from __future__ import annotations

import re
from collections.abc import Callable, Mapping
from decimal import ROUND_CEILING, ROUND_DOWN, ROUND_FLOOR, ROUND_HALF_UP, Decimal
from functools import partial
from typing import Any, Final, NamedTuple

from consilium.formats.views import temporal
from consilium.formats.views.items import Item, boolean, children, is_number, item_of, single, truth
from consilium.formats.views.limits import Budget, EvaluationError
from consilium.formats.views.operators import distinct, equal, number

DECIMAL_PLACES_MAX: Final = 28

_INTEGER: Final = re.compile(r"[+-]?[0-9]{1,18}")
_DECIMAL: Final = re.compile(r"[+-]?[0-9]{1,28}(?:\.[0-9]{1,28})?")
_BOOLEANS: Final = {
    **dict.fromkeys(("true", "t", "yes", "y", "1", "1.0"), True),
    **dict.fromkeys(("false", "f", "no", "n", "0", "0.0"), False),
}


class Call(NamedTuple):
    """One call of a function, with its evaluated input and arguments."""

    name: str
    focus: list[Item]
    arguments: list[list[Item]]
    budget: Budget

    def argument(self, position: int, expected_type: type) -> Any:
        """Return an argument's value, or None if it is absent or empty."""
        item = single(self.arguments[position], self.name) if position < len(self.arguments) else None
        if item is not None and type(item.value) is not expected_type:
            expected = "a string" if expected_type is str else "an integer"
            raise EvaluationError(f"argument {position + 1} of {self.name} must be {expected}")
        return None if item is None else item.value

    def text(self) -> str | None:
        """Return the function's input as one string, or None if it is empty. The string's length is deducted from the
        view's work budget.
        """
        item = single(self.focus, self.name)
        if item is None:
            return None
        if not isinstance(item.value, str):
            raise EvaluationError(f"{self.name} needs a string")
        self.budget.spend_text(len(item.value))
        return item.value


class Function(NamedTuple):
    """A function with its minimum and maximum number of arguments."""

    run: Callable[[Call], list[Item]]
    arguments_min: int = 0
    arguments_max: int = 0


def text_of(value: Any) -> str:
    """Format a primitive value as FHIR writes it."""
    if isinstance(value, bool):
        return "true" if value else "false"
    return f"{value:f}" if isinstance(value, Decimal) else str(value)


def _not(call: Call) -> list[Item]:
    value = truth(call.focus, call.name)
    return boolean(None if value is None else not value)


def _extension(call: Call) -> list[Item]:
    url = call.argument(0, str)
    matching_extensions: list[Item] = []
    for item in call.focus:
        extensions = children(item, "extension")
        call.budget.spend(len(extensions))
        matching_extensions += [
            extension
            for extension in extensions
            if isinstance(extension.value, dict) and extension.value.get("url") == url
        ]
    return [] if url is None else matching_extensions


def _join(call: Call) -> list[Item]:
    separator = call.argument(0, str) or ""
    texts = [item.value for item in call.focus if item.value is not None]
    if not all(isinstance(text, str) for text in texts):
        raise EvaluationError("join() needs strings")
    call.budget.spend_text(sum(len(text) + len(separator) for text in texts))
    return [Item(separator.join(texts), "string")] if texts else []


def _on_text(compute: Callable[..., Any], call: Call) -> list[Item]:
    texts = [call.text(), *(call.argument(position, str) for position in range(len(call.arguments)))]
    if None in texts:
        return []
    result = compute(*texts)
    return [item_of(value) for value in (result if isinstance(result, list) else [result])]


def _replace(call: Call) -> list[Item]:
    text, pattern, replacement = call.text(), call.argument(0, str), call.argument(1, str)
    if text is None or pattern is None or replacement is None:
        return []
    call.budget.spend_text(len(text) + text.count(pattern) * len(replacement))
    return [Item(text.replace(pattern, replacement), "string")]


def _substring(call: Call) -> list[Item]:
    text, start, length = call.text(), call.argument(0, int), call.argument(1, int)
    if text is None or start is None or not 0 <= start < len(text):
        return []
    return [Item(text[start:] if length is None else text[start : start + max(0, length)], "string")]


def _convert(target_type: str, call: Call) -> list[Item]:
    item = single(call.focus, call.name)
    if item is None or isinstance(item.value, dict | list):
        return []
    if target_type == "string":
        return [Item(text_of(item.value), target_type)]
    text = text_of(int(item.value) if isinstance(item.value, bool) else item.value)
    if target_type == "integer":
        return [Item(int(text), target_type)] if _INTEGER.fullmatch(text) else []
    return [Item(Decimal(text), target_type)] if _DECIMAL.fullmatch(text) else []


def _to_boolean(call: Call) -> list[Item]:
    item = single(call.focus, call.name)
    if item is None or isinstance(item.value, dict | list):
        return []
    call.budget.spend_text(len(text := text_of(item.value)))
    return boolean(_BOOLEANS.get(text.lower()))


def _to_moment(target_type: str, call: Call) -> list[Item]:
    item = single(call.focus, call.name)
    if item is None or temporal.parse(item.value, "dateTime") is None:
        return []
    return [Item(item.value.partition("T")[0] if target_type == "date" else item.value, target_type)]


def _intersect_or_exclude(is_shared: bool, call: Call) -> list[Item]:
    """Implement FHIRPath's `intersect` if `is_shared` is set, and otherwise `exclude`. Only `intersect` removes
    duplicates.
    """
    other_items = call.arguments[0]
    call.budget.spend(len(call.focus) * len(other_items))
    matching_items = [
        item
        for item in call.focus
        if any(equal(item, other_item, call.budget) for other_item in other_items) == is_shared
    ]
    return distinct(matching_items, call.budget) if is_shared else matching_items


def _only_item(call: Call) -> list[Item]:
    single(call.focus, call.name)
    return call.focus


def _numeric(rounding: str | None, call: Call) -> list[Item]:
    """Round the input, or return its absolute value if `rounding` is None."""
    item = single(call.focus, call.name)
    if item is None:
        return []
    if not is_number(item.value):
        raise EvaluationError(f"{call.name} needs a number")
    if rounding is None:
        return [Item(abs(item.value), item.type)]
    rounded = _rounded(Decimal(item.value), call.argument(0, int) or 0, rounding)
    return [] if rounded is None else number(rounded, rounding != ROUND_HALF_UP)


def _rounded(value: Decimal, decimal_places: int, rounding: str) -> Decimal | None:
    if not 0 <= decimal_places <= DECIMAL_PLACES_MAX:
        return None
    try:
        return value.quantize(Decimal(1).scaleb(-decimal_places), rounding)
    except ArithmeticError:
        return None


def _boundary(is_high: bool, call: Call) -> list[Item]:
    item, precision = single(call.focus, call.name), call.argument(0, int)
    if item is None:
        return []
    if is_number(item.value):
        value = Decimal(item.value)
        # Many JSON libraries write 1.0 as 1, and the specification's tests expect 0.95 and 1.05 for it.
        half_step = Decimal(5).scaleb(min(-1, int(value.as_tuple().exponent)) - 1)
        edge: Decimal | None = value + half_step if is_high else value - half_step
        if edge is not None and precision is not None:
            edge = _rounded(edge, precision, ROUND_CEILING if is_high else ROUND_FLOOR)
        return [] if edge is None else number(edge, False)
    moment = temporal.parse(item.value, item.type) if item.type in temporal.TYPES else None
    text = None if moment is None else temporal.boundary(moment, item.type, is_high, precision)
    return [] if text is None else [Item(text, item.type)]


def _resource_key(call: Call) -> list[Item]:
    resources = [item for item in call.focus if isinstance(item.value, dict) and "resourceType" in item.value]
    return [key for item in resources for key in children(item, "id")]


FUNCTIONS: Final[Mapping[str, Function]] = {
    "empty": Function(lambda call: boolean(not call.focus)),
    "count": Function(lambda call: [Item(len(call.focus), "integer")]),
    "first": Function(lambda call: call.focus[:1]),
    "last": Function(lambda call: call.focus[-1:]),
    "tail": Function(lambda call: call.focus[1:]),
    "skip": Function(lambda call: call.focus[max(0, call.argument(0, int) or 0) :], 1, 1),
    "take": Function(lambda call: call.focus[: max(0, call.argument(0, int) or 0)], 1, 1),
    "distinct": Function(lambda call: distinct(call.focus, call.budget)),
    "combine": Function(lambda call: call.focus + call.arguments[0], 1, 1),
    "union": Function(lambda call: distinct(call.focus + call.arguments[0], call.budget), 1, 1),
    "allTrue": Function(lambda call: boolean(all(item.value is True for item in call.focus))),
    "anyTrue": Function(lambda call: boolean(any(item.value is True for item in call.focus))),
    "allFalse": Function(lambda call: boolean(all(item.value is False for item in call.focus))),
    "anyFalse": Function(lambda call: boolean(any(item.value is False for item in call.focus))),
    "single": Function(_only_item),
    "intersect": Function(partial(_intersect_or_exclude, True), 1, 1),
    "exclude": Function(partial(_intersect_or_exclude, False), 1, 1),
    "toBoolean": Function(_to_boolean),
    "toDate": Function(partial(_to_moment, "date")),
    "toDateTime": Function(partial(_to_moment, "dateTime")),
    "hasValue": Function(
        lambda call: boolean(len(call.focus) == 1 and not isinstance(call.focus[0].value, dict | None))
    ),
    "not": Function(_not),
    "extension": Function(_extension, 1, 1),
    "join": Function(_join, 0, 1),
    "startsWith": Function(partial(_on_text, str.startswith), 1, 1),
    "endsWith": Function(partial(_on_text, str.endswith), 1, 1),
    "contains": Function(partial(_on_text, str.__contains__), 1, 1),
    "indexOf": Function(partial(_on_text, str.find), 1, 1),
    "split": Function(
        partial(_on_text, lambda text, separator: text.split(separator) if separator else list(text)), 1, 1
    ),
    "length": Function(partial(_on_text, len)),
    "lower": Function(partial(_on_text, str.lower)),
    "upper": Function(partial(_on_text, str.upper)),
    "trim": Function(partial(_on_text, str.strip)),
    "replace": Function(_replace, 2, 2),
    "substring": Function(_substring, 1, 2),
    "toString": Function(partial(_convert, "string")),
    "toInteger": Function(partial(_convert, "integer")),
    "toDecimal": Function(partial(_convert, "decimal")),
    "abs": Function(partial(_numeric, None)),
    "round": Function(partial(_numeric, ROUND_HALF_UP), 0, 1),
    "floor": Function(partial(_numeric, ROUND_FLOOR)),
    "ceiling": Function(partial(_numeric, ROUND_CEILING)),
    "truncate": Function(partial(_numeric, ROUND_DOWN)),
    "lowBoundary": Function(partial(_boundary, False), 0, 1),
    "highBoundary": Function(partial(_boundary, True), 0, 1),
    "getResourceKey": Function(_resource_key),
}
