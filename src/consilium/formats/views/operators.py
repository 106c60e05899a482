"""FHIRPath's operators. Each takes two collections and the budget, and returns a collection."""

from __future__ import annotations

import operator
from collections.abc import Callable, Iterable, Mapping
from decimal import Decimal
from functools import partial
from typing import Any, Final

from consilium.formats.views import temporal
from consilium.formats.views.items import Item, boolean, is_number, single, truth
from consilium.formats.views.limits import Budget, EvaluationError

MAGNITUDE_MAX: Final = 10**28

Operator = Callable[[list[Item], list[Item], Budget], list[Item]]

_ORDERS: Final = {"<": operator.lt, "<=": operator.le, ">": operator.gt, ">=": operator.ge}
_ARITHMETIC: Final[Mapping[str, Callable[[Decimal, Decimal], Decimal]]] = {
    "+": operator.add,
    "-": operator.sub,
    "*": operator.mul,
    "/": operator.truediv,
    "div": operator.floordiv,
    "mod": operator.mod,
}


def equal(left: Item, right: Item, budget: Budget) -> bool | None:
    """Return whether two items are equal, or None if their different precisions make that undecidable."""
    if (moments := _moments(left, right)) is not None:
        budget.spend(4)
        order = temporal.compare(*moments)
        return None if order is None else order == 0
    if left.value is None or right.value is None:
        return None
    return _same_json(left.value, right.value, budget)


def distinct(items: Iterable[Item], budget: Budget) -> list[Item]:
    """Return the items without duplicates, in order."""
    distinct_items: list[Item] = []
    for item in items:
        budget.spend(len(distinct_items))
        if not any(equal(item, earlier_item, budget) for earlier_item in distinct_items):
            distinct_items.append(item)
    return distinct_items


def number(value: Decimal, is_integer: bool) -> list[Item]:
    """Return the collection for a computed number. It is empty after an overflow, as FHIRPath requires."""
    if abs(value) >= MAGNITUDE_MAX or (value and abs(value) * MAGNITUDE_MAX < 1):
        return []
    value = value or Decimal(0)  # Repeated multiplication would give a zero an enormous exponent.
    return [Item(int(value), "integer") if is_integer else Item(value, "decimal")]


def _same_json(left: Any, right: Any, budget: Budget) -> bool:
    budget.spend_text(min(len(left), len(right)) if isinstance(left, str) and isinstance(right, str) else 0)
    if isinstance(left, dict) and isinstance(right, dict):
        return left.keys() == right.keys() and all(_same_json(left[key], right[key], budget) for key in left)
    if isinstance(left, list) and isinstance(right, list):
        pairs = zip(left, right, strict=False)
        return len(left) == len(right) and all(
            _same_json(left_value, right_value, budget) for left_value, right_value in pairs
        )
    return isinstance(left, bool) == isinstance(right, bool) and bool(left == right)


def _moments(left: Item, right: Item) -> tuple[temporal.Moment, temporal.Moment] | None:
    """Parse both operands as dates or times if either has such a type, and otherwise return None. The other operand may
    be a string, because views often compare a date with one.
    """
    type_name = left.type if left.type in temporal.TYPES else right.type
    if type_name not in temporal.TYPES:
        return None
    first, second = temporal.parse(left.value, type_name), temporal.parse(right.value, type_name)
    return None if first is None or second is None else (first, second)


def _equals(is_negated: bool, left: list[Item], right: list[Item], budget: Budget) -> list[Item]:
    if not left or not right:
        return []
    results = [
        equal(left_item, right_item, budget) for left_item, right_item in zip(left, right, strict=False)
    ]
    if len(left) != len(right) or False in results:
        return boolean(is_negated)
    return [] if None in results else boolean(not is_negated)


def _equivalent(is_negated: bool, left: list[Item], right: list[Item], budget: Budget) -> list[Item]:
    unmatched_items = list(right)
    for item in left:
        budget.spend(len(unmatched_items))
        match_index = next(
            (
                match_index
                for match_index, other_item in enumerate(unmatched_items)
                if _alike(item, other_item, budget)
            ),
            None,
        )
        if match_index is None:
            return boolean(is_negated)
        del unmatched_items[match_index]
    return boolean(bool(unmatched_items) == is_negated)


def _alike(left: Item, right: Item, budget: Budget) -> bool:
    if is_number(left.value) and is_number(right.value):
        first, second = Decimal(left.value).normalize(), Decimal(right.value).normalize()
        exponent = min(0, max(int(first.as_tuple().exponent), int(second.as_tuple().exponent)))
        return abs(first - second) * 2 < Decimal(1).scaleb(exponent)
    if isinstance(left.value, str) and isinstance(right.value, str) and _moments(left, right) is None:
        budget.spend_text(len(left.value) + len(right.value))
        return left.value.casefold().split() == right.value.casefold().split()
    return bool(equal(left, right, budget))


def _order(operator_name: str, left: list[Item], right: list[Item], budget: Budget) -> list[Item]:
    first, second = single(left, operator_name), single(right, operator_name)
    if first is None or second is None:
        return []
    if (moments := _moments(first, second)) is not None:
        order = temporal.compare(*moments)
        return boolean(None if order is None else _ORDERS[operator_name](order, 0))
    are_texts = all(
        isinstance(operand.value, str) and operand.type not in temporal.TYPES for operand in (first, second)
    )
    if not are_texts and not (is_number(first.value) and is_number(second.value)):
        raise EvaluationError(f"{operator_name} needs two numbers, two strings, two dates or two times")
    budget.spend_text(len(first.value) if are_texts else 0)
    return boolean(_ORDERS[operator_name](first.value, second.value))


def _arithmetic(operator_name: str, left: list[Item], right: list[Item], budget: Budget) -> list[Item]:
    first, second = single(left, operator_name), single(right, operator_name)
    if first is None or second is None:
        return []
    if operator_name == "+" and isinstance(first.value, str) and isinstance(second.value, str):
        return _concatenate(left, right, budget)
    if not (is_number(first.value) and is_number(second.value)):
        raise EvaluationError(f"{operator_name} needs two numbers")
    are_integers = all(
        isinstance(operand.value, int) and operand.type != "decimal" for operand in (first, second)
    )
    try:
        result = _ARITHMETIC[operator_name](Decimal(first.value), Decimal(second.value))
    except ArithmeticError:  # FHIRPath defines a division by zero as empty.
        return []
    return number(result, operator_name == "div" or (are_integers and operator_name != "/"))


def _concatenate(left: list[Item], right: list[Item], budget: Budget) -> list[Item]:
    texts = [item.value for item in (single(left, "&"), single(right, "&")) if item is not None]
    if not all(isinstance(text, str) for text in texts):
        raise EvaluationError("& needs strings")
    budget.spend_text(sum(map(len, texts)))
    return [Item("".join(texts), "string")]


def _logic(operator_name: str, left: list[Item], right: list[Item], _budget: Budget) -> list[Item]:
    first, second = truth(left, operator_name), truth(right, operator_name)
    if operator_name == "implies":
        first = None if first is None else not first
    if operator_name == "xor":
        return boolean(None if first is None or second is None else first != second)
    deciding_value = operator_name != "and"
    return boolean(
        deciding_value
        if deciding_value in (first, second)
        else None
        if None in (first, second)
        else not deciding_value
    )


def _member(left: list[Item], right: list[Item], budget: Budget) -> list[Item]:
    item = single(left, "a test of membership")
    return [] if item is None else boolean(any(equal(item, other_item, budget) for other_item in right))


def _index(left: list[Item], right: list[Item], _budget: Budget) -> list[Item]:
    index = single(right, "an index")
    if index is None:
        return []
    if type(index.value) is not int:
        raise EvaluationError("an index must be an integer")
    return left[index.value : index.value + 1] if index.value >= 0 else []


OPERATORS: Final[Mapping[str, Operator]] = {
    "=": partial(_equals, False),
    "!=": partial(_equals, True),
    "~": partial(_equivalent, False),
    "!~": partial(_equivalent, True),
    "&": _concatenate,
    "|": lambda left, right, budget: distinct([*left, *right], budget),
    "in": _member,
    "contains": lambda left, right, budget: _member(right, left, budget),
    "[]": _index,
    **{name: partial(_order, name) for name in _ORDERS},
    **{name: partial(_arithmetic, name) for name in _ARITHMETIC},
    **{name: partial(_logic, name) for name in ("and", "or", "xor", "implies")},
}
