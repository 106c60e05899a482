"""Find the transitions that can never happen, and the states that cannot be reached or left.

A guard is evaluated over ranges of values, which are split until it is decided. A truth value is the range (0, 0),
(1, 1) or, if it is unknown, (0, 1). The analysis does not track which values a variable can have in each state, so it
can miss a dead transition, but it never reports a possible one.
"""

from __future__ import annotations

import json
import re
from collections.abc import Iterator, Mapping
from typing import Any, Final

from consilium.applications.agreements.contract import guards
from consilium.applications.agreements.contract.model import ATTESTATIONS_MAX
from consilium.applications.agreements.contract.template import Problem, Template, Transition
from consilium.contracts.api import SMALLEST
from consilium.formats import attestation_problem
from consilium.ledger.api import UINT_MAX

SPLITS_MAX: Final = 300
"""The number of times that the analysis splits the ranges of one guard before it assumes that the guard can hold."""
_TIME: Final = r"context\.(?:now|start|end|entered)"
_NOT_MILLISECONDS: Final = re.compile(
    rf"{_TIME}\s*(?:[-+]|[<>]=?)\s*(?:([2-9]|[1-9][0-9]{{1,2}})|(20[0-9]{{2}}[01][0-9](?!00)[0-3][0-9]))\b(?!\s*\*)"
)
"""Matches a time beside a number of days, as in `context.start + 30`, or beside a date such as 20271231."""

Expression = dict[str, Any]
Range = tuple[int, int]
UNKNOWN: Final = (0, 1)


def policies(guard: str) -> list[tuple[str, Expression]]:
    """Return each policy's effect and condition in Cedar's JSON form, in the order of the text."""
    import cedarpy

    parsed_policies, policies_by_id = [], json.loads(cedarpy.policies_to_json_str(guard))["staticPolicies"]
    for policy in (policies_by_id[f"policy{number}"] for number in range(len(policies_by_id))):
        clauses = [
            clause["body"] if clause["kind"] == "when" else {"!": {"arg": clause["body"]}}
            for clause in policy["conditions"]
        ]
        condition = clauses[0] if clauses else {"Value": True}
        for clause in clauses[1:]:
            condition = {"&&": {"left": condition, "right": clause}}
        parsed_policies.append((policy["effect"], condition))
    return parsed_policies


def path_of(expression: Expression) -> str:
    """Return the dotted name of an attribute, such as `context.arguments.patients`, or "" for any other expression."""
    if "." in expression:
        return f"{path_of(expression['.']['left'])}.{expression['.']['attr']}"
    return str(expression.get("Var", ""))


def findings(template: Template, terms: Mapping[str, int] | None = None) -> list[Problem]:
    """Return warnings about guards that can never be true, and about unreachable or dead-end states.

    The template's names and guards must be valid. A term that is missing from `terms` can have any value.
    """
    possible_transitions = [
        transition for transition in template.transitions if _is_possible(template, transition, terms or {})
    ]
    edges = [(transition.source, transition.to) for transition in possible_transitions]
    edges += [(state.name, state.timeout.to) for state in template.states if state.timeout]
    reachable_states = [template.states[0].name]
    for name in reachable_states:
        reachable_states += {
            target for source, target in edges if source == name and target not in reachable_states
        }
    warnings = [
        Problem(f"transitions[{index}].guard", f"the guard of {transition.name} can never be true")
        for index, transition in enumerate(template.transitions)
        if transition not in possible_transitions
    ]
    for index, state in enumerate(template.states):
        if state.name not in reachable_states:
            warnings.append(Problem(f"states[{index}]", f"the state {state.name} cannot be reached"))
        if not state.final and all(source != state.name or target == state.name for source, target in edges):
            warnings.append(Problem(f"states[{index}]", f"the state {state.name} cannot be left"))
    return [*warnings, *doubts(template)]


def doubts(template: Template) -> Iterator[Problem]:
    """Yield the values that the ledger accepts, but that cannot mean what their author intended."""
    for index, transition in enumerate(template.transitions):
        if transition.attestations and (reason := attestation_problem(transition.attestations.kind)):
            yield Problem(f"transitions[{index}].attestations", reason)
        if time_match := _NOT_MILLISECONDS.search(re.sub("//.*", "", transition.guard or "")):
            reason = f"{time_match[1] or time_match[2]} counts milliseconds, of which a day has 86400000"
            yield Problem(f"transitions[{index}].guard", reason)


def _is_possible(template: Template, transition: Transition, terms: Mapping[str, int]) -> bool:
    if transition.guard is None:
        return True
    bounds = {f"context.{name}": (0, UINT_MAX) for name in guards.NUMBERS}
    bounds["context.attestations"] = (SMALLEST, ATTESTATIONS_MAX) if transition.attestations else (0, 0)
    for variable in template.variables:
        term_value = terms.get(variable.name)
        bounds[f"context.variables.{variable.name}"] = (
            (variable.min, variable.max) if term_value is None else (term_value, term_value)
        )
        bounds[f"context.arguments.{variable.name}"] = (variable.min, variable.max)
    guard_policies = policies(transition.guard)
    used_paths = [
        name
        for name in dict.fromkeys(_attribute_paths([condition for _, condition in guard_policies]))
        if name in bounds
    ]
    pending_cases = [(role, {name: bounds[name] for name in used_paths}) for role in transition.by]
    for _ in range(SPLITS_MAX):
        if not pending_cases:
            return False
        role, ranges = pending_cases.pop()
        policy_outcomes = [
            (effect, _evaluate(condition, ranges, role)) for effect, condition in guard_policies
        ]
        if ("forbid", (1, 1)) in policy_outcomes or all(
            truth_range == (0, 0) for effect, truth_range in policy_outcomes if effect == "permit"
        ):
            continue
        widest_path = max(ranges, key=lambda name: ranges[name][1] - ranges[name][0], default="")
        low, high = ranges.get(widest_path, (0, 0))
        if low == high:
            return True
        middle = (low + high) // 2
        pending_cases += [
            (role, {**ranges, widest_path: half}) for half in ((low, middle), (middle + 1, high))
        ]
    return True


def _attribute_paths(node: Any) -> Iterator[str]:
    if isinstance(node, dict) and "." in node:
        yield path_of(node)
    elif isinstance(node, dict | list):
        for child in node.values() if isinstance(node, dict) else node:
            yield from _attribute_paths(child)


def _evaluate(expression: Expression, ranges: Mapping[str, Range], role: str) -> Any:
    """Evaluate a Cedar expression over ranges. Return a range, the text of a string, or None for any other type."""
    ((operator, body),) = expression.items()
    if operator == "Value":
        return body if isinstance(body, str) else (int(body), int(body))
    if operator in (".", "Var", "Record"):
        return role if path_of(expression) == "context.role" else ranges.get(path_of(expression))
    operands = {name: _evaluate(operand, ranges, role) for name, operand in body.items()}
    left, right = (
        operands.get("left", operands.get("then", operands.get("arg"))),
        operands.get("right", operands.get("else")),
    )
    if operator in ("==", "!=") and isinstance(left, str) and isinstance(right, str):
        return (1, 1) if (left == right) == (operator == "==") else (0, 0)
    if operator == "if-then-else" and operands["if"] in ((0, 0), (1, 1)):
        return left if operands["if"][0] else right
    if operator in ("!", "neg") and isinstance(left, tuple):
        return (-left[1], -left[0]) if operator == "neg" else (1 - left[1], 1 - left[0])
    if isinstance(left, tuple) and isinstance(right, tuple):
        return _combine(operator, *left, *right)
    return None if operator in ("+", "-", "*", "neg", "if-then-else") else UNKNOWN


def _combine(operator: str, low: int, high: int, other_low: int, other_high: int) -> Range:
    products = [bound * other_bound for bound in (low, high) for other_bound in (other_low, other_high)]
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
