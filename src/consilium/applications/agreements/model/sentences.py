"""Describe a template in English sentences, from the same data and policies that the ledger runs."""

from __future__ import annotations

from collections.abc import Mapping
from typing import Final

from consilium.appkit import plural
from consilium.applications.agreements.contract import COLLECTION_MS
from consilium.applications.agreements.contract.template import Payment, State, Template, Transition
from consilium.applications.agreements.model.analysis import Expression, path_of, policies
from consilium.contracts.api import DAY_MS, SMALLEST

OPERATORS: Final = {
    "||": (1, "or"),
    "&&": (2, "and"),
    "==": (3, "is"),
    "!=": (3, "is not"),
    "<": (3, "is less than"),
    "<=": (3, "is at most"),
    ">": (3, "is more than"),
    ">=": (3, "is at least"),
    "+": (4, "plus"),
    "-": (4, "minus"),
    "*": (5, "times"),
}
"""Each binary operator's precedence and wording."""
CONTEXT: Final = {
    "context.role": "the sender's role",
    "context.now": "the current time",
    "context.start": "the start of the agreement",
    "context.end": "the end date",
    "context.entered": "the time at which this state began",
    "context.attestations": "the number of new attestations",
}


def words(name: str) -> str:
    """Return a name of a template with spaces instead of underscores."""
    return name.replace("_", " ")


def explain(template: Template, terms: Mapping[str, str] | None = None) -> list[str]:
    """Describe a template with valid names and guards. `terms` has the agreed values as text."""
    found = [
        f"The parties are the {', the '.join(map(words, template.roles[:-1]))} and the {words(template.roles[-1])}."
    ]
    amounts = [one.amount for one in template.payments]
    for one in template.variables:
        name, bounds = words(one.name), f"between {one.min} and {one.max}"
        if terms and one.name in terms:
            found.append(f"The agreed {name} is {terms[one.name]}.")
        elif one.name in amounts:
            found.append(f"The proposal sets the {name}, an amount of money {bounds} minor units.")
        elif one.name in template.terms:
            found.append(f"The proposal sets the {name} {bounds}. The default is {one.initial}.")
        else:
            found.append(f'The number "{name}" starts at {one.initial} and stays {bounds}.')
    found.append(
        f'When all parties have signed, the agreement starts in the state "{words(template.states[0].name)}".'
    )
    for state in template.states:
        found += [
            describe_transition(template, one) for one in template.transitions if one.source == state.name
        ]
        found.append(_state(state))
    found += [_payment(one) for one in template.payments]
    if template.payments:
        found.append(
            "A payer puts the most that it can owe in escrow when it signs. It gets back whatever the payee has not "
            f"collected {COLLECTION_MS // DAY_MS} days after the end date, or earlier if the payee returns it."
        )
    return found


def describe_transition(template: Template, move: Transition) -> str:
    """Say who can make a transition, on which condition, and with what result."""
    roles = " or the ".join(map(words, move.by))
    text = f'In the state "{words(move.source)}", the {roles} can choose "{words(move.name)}"'
    if move.arguments:
        text += f", stating {' and '.join(map(words, move.arguments))}"
    if move.attestations:
        kind, count = move.attestations.kind, words(move.attestations.count)
        text += (
            f", with at least {SMALLEST} of its own unused {kind} attestations, which are added to {count}"
        )
    rules = policies(move.guard) if move.guard else []
    for effect, opening in (("permit", "This is allowed only if"), ("forbid", "It is forbidden if")):
        conditions = [_expression(one, template) for kind, one in rules if kind == effect]
        if conditions and (effect == "forbid" or "true" not in conditions):
            text += f". {opening} {', or if '.join(conditions)}"
    if move.to == move.source:
        return f"{text}. The state does not change."
    return f'{text}. The state becomes "{words(move.to)}".'


def _state(state: State) -> str:
    name = words(state.name)
    if state.timeout is None:
        return f'The state "{name}" {"ends the agreement" if state.final else "has no timeout"}.'
    days, change = state.timeout.days, f'the state "{name}" becomes "{words(state.timeout.to)}"'
    if days is None:
        return f"At the end date, {change}."
    return (
        f"After {plural(days, 'day')}, or at the end date if that is earlier, {change}."
        if days
        else f"Immediately, {change}."
    )


def _payment(payment: Payment) -> str:
    states = " or ".join(f'"{words(one)}"' for one in payment.states)
    payer, payee, amount = map(words, (payment.payer, payment.payee, payment.amount))
    text = f"In the state {states}, the {payer} pays the {payee} the agreed {amount}"
    if payment.per and payment.limit:
        return f"{text} for each of the {words(payment.per)} not yet paid for, up to the agreed {words(payment.limit)}."
    return f"{text}, at most once."


def _expression(expression: Expression, template: Template, outer: int = 0) -> str:
    """Write an expression in words, with brackets wherever the order of evaluation could be unclear."""
    ((operator, body),) = expression.items()
    if operator == "Value":
        if isinstance(body, str):
            return f'"{words(body)}"'
        is_days = body >= DAY_MS and not body % DAY_MS
        return f"{body} ({plural(body // DAY_MS, 'day')} in milliseconds)" if is_days else str(body).lower()
    if operator in OPERATORS:
        level, wording = OPERATORS[operator]
        left, right = body["left"], body["right"]
        # A lawyer cannot be expected to know that "and" binds more tightly than "or".
        inner = 3 if level < 3 else level + (level == 3)
        first = _expression(left, template, level if level < 3 and operator in left else inner)
        text = f"{first} {wording} {_expression(right, template, inner if level < 3 else level + 1)}"
        return f"({text})" if level < outer else text
    if operator in ("!", "neg"):
        return f"{'not' if operator == '!' else 'minus'} ({_expression(body['arg'], template)})"
    if operator == "if-then-else":
        parts = [_expression(body[name], template) for name in ("if", "then", "else")]
        return "(if {}, then {}, otherwise {})".format(*parts)
    if operator == "." and path_of(body["left"]) in ("context.arguments", "context.variables"):
        name = body["attr"]
        kind = (
            "stated value of"
            if path_of(body["left"]) == "context.arguments"
            else "agreed"
            if name in template.terms
            else "recorded value of"
        )
        return f"the {kind} {words(name)}"
    if operator == "." and path_of(expression) not in CONTEXT:
        return f"the {body['attr']} of {_expression(body['left'], template, 6)}"
    return CONTEXT.get(path_of(expression), path_of(expression) or "an empty record")
