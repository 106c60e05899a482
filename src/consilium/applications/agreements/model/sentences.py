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


def display_name(name: str) -> str:
    """Return a template identifier, such as a role or state name, with spaces instead of underscores."""
    return name.replace("_", " ")


def explain(template: Template, terms: Mapping[str, str] | None = None) -> list[str]:
    """Describe a template in English sentences. Its names and guards must be valid. `terms` has the agreed values as
    text.
    """
    sentences = [
        f"The parties are the {', the '.join(map(display_name, template.roles[:-1]))} and the "
        f"{display_name(template.roles[-1])}."
    ]
    amount_names = [payment.amount for payment in template.payments]
    for variable in template.variables:
        name, bounds = display_name(variable.name), f"between {variable.min} and {variable.max}"
        if terms and variable.name in terms:
            sentences.append(f"The agreed {name} is {terms[variable.name]}.")
        elif variable.name in amount_names:
            default = "" if variable.value is None else f" The default is {variable.value} minor units."
            sentences.append(
                f"The proposal sets the {name}, an amount of money {bounds} minor units.{default}"
            )
        elif variable.name in template.terms:
            sentences.append(f"The proposal sets the {name} {bounds}. The default is {variable.initial}.")
        else:
            sentences.append(f'The number "{name}" starts at {variable.initial} and stays {bounds}.')
    sentences.append(
        f'When all parties have signed, the agreement starts in the state "{display_name(template.states[0].name)}".'
    )
    for state in template.states:
        sentences += [
            describe_transition(template, transition)
            for transition in template.transitions
            if transition.source == state.name
        ]
        sentences.append(_describe_state(state))
    sentences += [_describe_payment(payment) for payment in template.payments]
    if template.payments:
        sentences.append(
            "A payer puts the most that it can owe in escrow when it signs. It gets back whatever the payee has not "
            f"collected {COLLECTION_MS // DAY_MS} days after the end date, or earlier if the payee returns it."
        )
    return sentences


def describe_transition(template: Template, transition: Transition) -> str:
    """Return sentences that say which roles can make a transition, on what condition, and to which state it leads."""
    roles = " or the ".join(map(display_name, transition.by))
    text = f'In the state "{display_name(transition.source)}", the {roles} can choose "{display_name(transition.name)}"'
    if transition.arguments:
        text += f", stating {' and '.join(map(display_name, transition.arguments))}"
    if transition.attestations:
        kind, count = transition.attestations.kind, display_name(transition.attestations.count)
        text += (
            f", with at least {SMALLEST} of its own unused {kind} attestations, which are added to {count}"
        )
    guard_policies = policies(transition.guard) if transition.guard else []
    for effect, lead_in in (("permit", "This is allowed only if"), ("forbid", "It is forbidden if")):
        conditions = [
            _describe_expression(condition, template)
            for policy_effect, condition in guard_policies
            if policy_effect == effect
        ]
        if conditions and (effect == "forbid" or "true" not in conditions):
            text += f". {lead_in} {', or if '.join(conditions)}"
    if transition.to == transition.source:
        return f"{text}. The state does not change."
    return f'{text}. The state becomes "{display_name(transition.to)}".'


def _describe_state(state: State) -> str:
    name = display_name(state.name)
    if state.timeout is None:
        return f'The state "{name}" {"ends the agreement" if state.final else "has no timeout"}.'
    days, change = state.timeout.days, f'the state "{name}" becomes "{display_name(state.timeout.to)}"'
    if days is None:
        return f"At the end date, {change}."
    return (
        f"After {plural(days, 'day')}, or at the end date if that is earlier, {change}."
        if days
        else f"Immediately, {change}."
    )


def _describe_payment(payment: Payment) -> str:
    states = " or ".join(f'"{display_name(state_name)}"' for state_name in payment.states)
    payer, payee, amount = map(display_name, (payment.payer, payment.payee, payment.amount))
    text = f"In the state {states}, the {payer} pays the {payee} the agreed {amount}"
    if payment.per and payment.limit:
        return (
            f"{text} for each of the {display_name(payment.per)} not yet paid for, "
            f"up to the agreed {display_name(payment.limit)}."
        )
    return f"{text}, at most once."


def _describe_expression(expression: Expression, template: Template, outer_precedence: int = 0) -> str:
    """Write an expression in words, with brackets wherever the order of evaluation could be unclear."""
    ((operator, body),) = expression.items()
    if operator == "Value":
        if isinstance(body, str):
            return f'"{display_name(body)}"'
        is_days = body >= DAY_MS and not body % DAY_MS
        return f"{body} ({plural(body // DAY_MS, 'day')} in milliseconds)" if is_days else str(body).lower()
    if operator in OPERATORS:
        precedence, wording = OPERATORS[operator]
        left, right = body["left"], body["right"]
        # A lawyer cannot be expected to know that "and" binds more tightly than "or".
        operand_precedence = 3 if precedence < 3 else precedence + (precedence == 3)
        left_text = _describe_expression(
            left, template, precedence if precedence < 3 and operator in left else operand_precedence
        )
        text = (
            f"{left_text} {wording} "
            f"{_describe_expression(right, template, operand_precedence if precedence < 3 else precedence + 1)}"
        )
        return f"({text})" if precedence < outer_precedence else text
    if operator in ("!", "neg"):
        return f"{'not' if operator == '!' else 'minus'} ({_describe_expression(body['arg'], template)})"
    if operator == "if-then-else":
        branch_texts = [_describe_expression(body[name], template) for name in ("if", "then", "else")]
        return "(if {}, then {}, otherwise {})".format(*branch_texts)
    if operator == "." and path_of(body["left"]) in ("context.arguments", "context.variables"):
        name = body["attr"]
        qualifier = (
            "stated value of"
            if path_of(body["left"]) == "context.arguments"
            else "agreed"
            if name in template.terms
            else "recorded value of"
        )
        return f"the {qualifier} {display_name(name)}"
    if operator == "." and path_of(expression) not in CONTEXT:
        return f"the {body['attr']} of {_describe_expression(body['left'], template, 6)}"
    return CONTEXT.get(path_of(expression), path_of(expression) or "an empty record")
