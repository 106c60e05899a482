"""Find the transitions that can never happen, and the states that cannot be reached or left.

A guard is evaluated over ranges of values, which are split until it is decided. A truth value is the range (0, 0),
(1, 1) or, if it is unknown, (0, 1). The analysis does not track which values a variable can have in each state, so it
can miss a dead transition, but it never reports a possible one.
"""

from __future__ import annotations

import json
from collections.abc import Iterator, Mapping
from typing import Any, Final

from consilium.applications.agreements.contract import guards
from consilium.applications.agreements.contract.model import ATTESTATIONS_MAX
from consilium.applications.agreements.contract.template import Problem, Template, Transition
from consilium.contracts.api import SMALLEST
from consilium.ledger.api import UINT_MAX

SPLITS_MAX: Final = 300
"""The number of times that the analysis splits the ranges of one guard before it assumes that the guard can hold."""

Expression = dict[str, Any]
Range = tuple[int, int]
UNKNOWN: Final = (0, 1)


def policies(guard: str) -> list[tuple[str, Expression]]:
    """Return each policy's effect and condition in Cedar's JSON form, in the order of the text."""
    import cedarpy

    found, by_id = [], json.loads(cedarpy.policies_to_json_str(guard))["staticPolicies"]
    for policy in (by_id[f"policy{number}"] for number in range(len(by_id))):
        parts = [
            one["body"] if one["kind"] == "when" else {"!": {"arg": one["body"]}}
            for one in policy["conditions"]
        ]
        condition = parts[0] if parts else {"Value": True}
        for part in parts[1:]:
            condition = {"&&": {"left": condition, "right": part}}
        found.append((policy["effect"], condition))
    return found


def path_of(expression: Expression) -> str:
    """Return the dotted name of an attribute, such as `context.arguments.patients`, or "" for any other expression."""
    if "." in expression:
        return f"{path_of(expression['.']['left'])}.{expression['.']['attr']}"
    return str(expression.get("Var", ""))


def findings(template: Template, terms: Mapping[str, int] | None = None) -> list[Problem]:
    """Return the warnings about a template with valid names and guards. A term that is not given can have any value."""
    possible = [one for one in template.transitions if _is_possible(template, one, terms or {})]
    edges = [(one.source, one.to) for one in possible]
    edges += [(one.name, one.timeout.to) for one in template.states if one.timeout]
    reached = [template.states[0].name]
    for name in reached:
        reached += {to for source, to in edges if source == name and to not in reached}
    found = [
        Problem(f"transitions[{index}].guard", f"the guard of {move.name} can never be true")
        for index, move in enumerate(template.transitions)
        if move not in possible
    ]
    for index, state in enumerate(template.states):
        if state.name not in reached:
            found.append(Problem(f"states[{index}]", f"the state {state.name} cannot be reached"))
        if not state.final and all(source != state.name or to == state.name for source, to in edges):
            found.append(Problem(f"states[{index}]", f"the state {state.name} cannot be left"))
    return found


def _is_possible(template: Template, move: Transition, terms: Mapping[str, int]) -> bool:
    if move.guard is None:
        return True
    bounds = {f"context.{name}": (0, UINT_MAX) for name in guards.NUMBERS}
    bounds["context.attestations"] = (SMALLEST, ATTESTATIONS_MAX) if move.attestations else (0, 0)
    for one in template.variables:
        fixed = terms.get(one.name)
        bounds[f"context.variables.{one.name}"] = (one.min, one.max) if fixed is None else (fixed, fixed)
        bounds[f"context.arguments.{one.name}"] = (one.min, one.max)
    rules = policies(move.guard)
    used = [name for name in dict.fromkeys(_paths([one for _, one in rules])) if name in bounds]
    pending = [(role, {name: bounds[name] for name in used}) for role in move.by]
    for _ in range(SPLITS_MAX):
        if not pending:
            return False
        role, ranges = pending.pop()
        results = [(effect, _evaluate(condition, ranges, role)) for effect, condition in rules]
        if ("forbid", (1, 1)) in results or all(
            one == (0, 0) for effect, one in results if effect == "permit"
        ):
            continue
        widest = max(ranges, key=lambda name: ranges[name][1] - ranges[name][0], default="")
        low, high = ranges.get(widest, (0, 0))
        if low == high:
            return True
        middle = (low + high) // 2
        pending += [(role, {**ranges, widest: half}) for half in ((low, middle), (middle + 1, high))]
    return True


def _paths(value: Any) -> Iterator[str]:
    if isinstance(value, dict) and "." in value:
        yield path_of(value)
    elif isinstance(value, dict | list):
        for part in value.values() if isinstance(value, dict) else value:
            yield from _paths(part)


def _evaluate(expression: Expression, ranges: Mapping[str, Range], role: str) -> Any:
    """Return an expression's range, its text if it is a string, or None if it is something else."""
    ((operator, body),) = expression.items()
    if operator == "Value":
        return body if isinstance(body, str) else (int(body), int(body))
    if operator in (".", "Var", "Record"):
        return role if path_of(expression) == "context.role" else ranges.get(path_of(expression))
    parts = {name: _evaluate(part, ranges, role) for name, part in body.items()}
    left, right = (
        parts.get("left", parts.get("then", parts.get("arg"))),
        parts.get("right", parts.get("else")),
    )
    if operator in ("==", "!=") and isinstance(left, str) and isinstance(right, str):
        return (1, 1) if (left == right) == (operator == "==") else (0, 0)
    if operator == "if-then-else" and parts["if"] in ((0, 0), (1, 1)):
        return left if parts["if"][0] else right
    if operator in ("!", "neg") and isinstance(left, tuple):
        return (-left[1], -left[0]) if operator == "neg" else (1 - left[1], 1 - left[0])
    if isinstance(left, tuple) and isinstance(right, tuple):
        return _combine(operator, *left, *right)
    return None if operator in ("+", "-", "*", "neg", "if-then-else") else UNKNOWN


def _combine(operator: str, low: int, high: int, other_low: int, other_high: int) -> Range:
    products = [one * other for one in (low, high) for other in (other_low, other_high)]
    is_equal, may_equal = low == high == other_low == other_high, low <= other_high and other_low <= high
    return {
        "+": (low + other_low, high + other_high),
        "-": (low - other_high, high - other_low),
        "*": (min(products), max(products)),
        "<": (high < other_low, low < other_high),
        "<=": (high <= other_low, low <= other_high),
        ">": (low > other_high, high > other_low),
        ">=": (low >= other_high, high >= other_low),
        "==": (is_equal, may_equal),
        "!=": (not may_equal, not is_equal),
        "&&": (min(low, other_low), min(high, other_high)),
        "||": (max(low, other_low), max(high, other_high)),
        "if-then-else": (min(low, other_low), max(high, other_high)),
    }[operator]
