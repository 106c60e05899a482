"""Convert user input, such as transition names and amounts, to the indexes and integers that the contract expects."""

from __future__ import annotations

import re
from collections.abc import Mapping

from consilium.appkit import hooks
from consilium.applications.agreements.contract.model import BAD_MOVE, BAD_PROPOSAL
from consilium.applications.agreements.contract.template import Template, Transition
from consilium.client import Session
from consilium.contracts.api import Refusal
from consilium.formats import money
from consilium.ledger.api import UINT_MAX


def initial_values(template: Template, terms: Mapping[str, int]) -> list[int]:
    """Return the initial value of each variable. `terms` must set every payment amount that has no default `value`."""
    for name, value in terms.items():
        if name not in template.terms or not 0 <= value <= UINT_MAX:
            raise BAD_PROPOSAL(f"{name} cannot be set to {value}; the terms are: {', '.join(template.terms)}")
    amount_names = [payment.amount for payment in template.payments]
    for variable in template.variables:
        if variable.name in amount_names and variable.value is None and variable.name not in terms:
            raise BAD_PROPOSAL(f"the proposal must set the amount {variable.name}")
    return [terms.get(variable.name, variable.initial) for variable in template.variables]


def transition_index(template: Template, name: str) -> int:
    """Return the index of the named transition in the template. Raises Refused `agreements.bad_move`."""
    names = [transition.name for transition in template.transitions]
    if name not in names:
        raise BAD_MOVE(f"the transitions are: {', '.join(names) or 'none'}")
    return names.index(name)


def argument_values(transition: Transition, arguments: Mapping[str, int]) -> list[int]:
    """Return a transition's arguments in the template's order. Raises Refused `agreements.bad_move`."""
    if sorted(arguments) != sorted(transition.arguments) or not all(
        0 <= argument <= UINT_MAX for argument in arguments.values()
    ):
        raise BAD_MOVE(
            f"{transition.name} takes these non-negative numbers: {', '.join(transition.arguments) or 'none'}"
        )
    return [arguments[name] for name in transition.arguments]


def whole_number(name: str, text: str, refusal: Refusal) -> int:
    """Parse a non-negative integer. Raises `refusal`."""
    if not re.fullmatch(r"[0-9]{1,19}", text.strip()):
        raise refusal(f"{name} must be a whole number, not {text[:20]!r}")
    return int(text)


async def parse_terms(
    session: Session, template: Template, term_texts: Mapping[str, str], currency_code: str | None
) -> tuple[dict[str, int], bytes | None]:
    """Parse a proposal's terms from text, and return them with the id of the currency.

    Payment amounts, such as `5000.00`, are converted to minor units of the currency `currency_code`.
    """
    currency = await hooks.CURRENCY_OF_PRICE.provider()(session, currency_code) if template.payments else None
    amount_names = [payment.amount for payment in template.payments]
    terms = {
        name: money.minor_units(text, currency.digits)
        if currency and name in amount_names
        else whole_number(name, text, BAD_PROPOSAL)
        for name, text in term_texts.items()
    }
    return terms, currency.id if currency else None


def attestation_ids(text: str) -> list[bytes]:
    """Parse ids that are separated by white space or commas. Raises Refused `agreements.bad_move`."""
    hex_ids = text.replace(",", " ").split()
    for hex_id in hex_ids:
        if not re.fullmatch(r"[0-9a-fA-F]{32}", hex_id):
            raise BAD_MOVE(f"{hex_id[:40]!r} is not an id of 32 hexadecimal digits")
    return [bytes.fromhex(hex_id) for hex_id in hex_ids]
