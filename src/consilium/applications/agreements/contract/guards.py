"""Validate and evaluate the Cedar policies that guard a transition.

Cedar's parser and validator are recursive, and some of its operators duplicate their operand. A guard is therefore
restricted to a subset of the language and to a fixed size before Cedar sees it. Otherwise the result could depend on a
node's stack size, or take exponential time.

The functions import `cedarpy` when they run, so that a node without it can start and report that it is not ready.
"""

from __future__ import annotations

import re
from collections.abc import Mapping, Sequence
from typing import Final, Literal

EVALUATOR: Final = "cedarpy==4.12.2"
"""The evaluator of contract version 1. Another evaluator version needs a new contract version."""
TOKENS_MAX: Final = 160
NESTING_MAX: Final = 16
"""The limit on open brackets plus `if` expressions."""
NUMBERS: Final = ("now", "start", "end", "entered", "attestations")
"""The numbers in every guard's context, in addition to the variables and arguments."""

_KEYWORDS: Final = "permit|forbid|principal|action|resource|context|when|unless|if|then|else|true|false"
_TOKEN: Final = re.compile(
    rf"(?P<space>[ \t\r\n]+|//[^\r\n]*)|(?:{_KEYWORDS})\b|\.[a-z][a-z0-9_]*\b|[0-9]+\b"
    r'|"[a-z0-9_]*"|&&|\|\||[<>=!]=|[-+*<>!(){},;]',
    re.ASCII,
)
"""Matches one token of the supported Cedar subset.

A comment must end exactly where Cedar ends it. Otherwise the size limits would count brackets that Cedar ignores.
"""
_REQUEST: Final = {
    "principal": 'Party::"sender"',
    "action": 'Action::"move"',
    "resource": 'Agreement::"this"',
}

Decision = Literal["allow", "deny", "error"]


def schema(variables: Sequence[str], arguments: Sequence[str]) -> str:
    """Return the Cedar schema for the guard of a transition that takes these arguments."""

    def numbers(names: Sequence[str]) -> str:
        return ", ".join(f'"{name}": Long' for name in names)

    return (
        'entity Party; entity Agreement; action "move" appliesTo { principal: Party, resource: Agreement, '
        f"context: {{ role: String, {numbers(NUMBERS)}, "
        f"variables: {{ {numbers(variables)} }}, arguments: {{ {numbers(arguments)} }} }} }};"
    )


def subset_problem(guard: str) -> str | None:
    """Return why a guard is outside the supported subset of Cedar, or None if it is inside."""
    position, nesting = 0, 0
    tokens: list[str] = []
    while position < len(guard):
        token_match = _TOKEN.match(guard, position)
        if token_match is None:
            return f"a guard supports only numbers, roles and logic, not {guard[position : position + 16]!a}"
        position, token = token_match.end(), token_match[0]
        if token_match["space"]:
            continue
        if token == "(" and tokens and tokens[-1].startswith("."):
            return f"a guard cannot call the method {tokens[-1]}"
        tokens.append(token)
        nesting += (token in ("(", "{", "if")) - (token in (")", "}"))
        if nesting < 0:
            return "the guard closes a bracket that it did not open"
        if nesting > NESTING_MAX or len(tokens) > TOKENS_MAX:
            return f"a guard can have at most {TOKENS_MAX} tokens and {NESTING_MAX} levels of nesting"
    return None if "permit" in tokens else "the guard has no `permit` policy"


def validation_errors(guard: str, guard_schema: str) -> list[str]:
    """Return Cedar's validation errors for a guard that is within the supported subset.

    A transaction's outcome may depend on whether there are errors, but never on their text.
    """
    import cedarpy

    validation = cedarpy.validate_policies(guard, guard_schema)
    return (
        []
        if validation.validation_passed
        else sorted(error.error for error in validation.errors) or ["invalid"]
    )


def decide(guard: str, guard_schema: str, context: Mapping[str, object]) -> Decision:
    """Evaluate a validated guard, and return "allow", "deny" or "error".

    Any evaluation error gives "error", because Cedar would otherwise skip a failing `forbid` policy and allow the move.
    """
    import cedarpy

    authorisation = cedarpy.is_authorized({**_REQUEST, "context": dict(context)}, guard, [], guard_schema)
    if authorisation.diagnostics.errors or authorisation.decision is cedarpy.Decision.NoDecision:
        return "error"
    return "allow" if authorisation.allowed else "deny"
