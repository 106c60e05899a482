"""Convert the names and text that users give into the positions and numbers that the contract takes."""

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
    """Return the variables' first values. An amount of money must be given unless the template has a `value` for it."""
    for name, value in terms.items():
        if name not in template.terms or not 0 <= value <= UINT_MAX:
            raise BAD_PROPOSAL(f"{name} cannot be set to {value}; the terms are: {', '.join(template.terms)}")
    amounts = [one.amount for one in template.payments]
    for one in template.variables:
        if one.name in amounts and one.value is None and one.name not in terms:
            raise BAD_PROPOSAL(f"the proposal must set the amount {one.name}")
    return [terms.get(one.name, one.initial) for one in template.variables]


def transition_index(template: Template, name: str) -> int:
    """Return the position of a transition. Raises Refused `agreements.bad_move`."""
    names = [one.name for one in template.transitions]
    if name not in names:
        raise BAD_MOVE(f"the transitions are: {', '.join(names) or 'none'}")
    return names.index(name)


def argument_values(move: Transition, arguments: Mapping[str, int]) -> list[int]:
    """Return a transition's arguments in the template's order. Raises Refused `agreements.bad_move`."""
    if sorted(arguments) != sorted(move.arguments) or not all(
        0 <= one <= UINT_MAX for one in arguments.values()
    ):
        raise BAD_MOVE(f"{move.name} takes these non-negative numbers: {', '.join(move.arguments) or 'none'}")
    return [arguments[name] for name in move.arguments]


def whole_number(name: str, text: str, refusal: Refusal) -> int:
    """Parse a non-negative integer. Raises `refusal`."""
    if not re.fullmatch(r"[0-9]{1,19}", text.strip()):
        raise refusal(f"{name} must be a whole number, not {text[:20]!r}")
    return int(text)


async def typed_terms(
    session: Session, template: Template, typed: Mapping[str, str], code: str | None
) -> tuple[dict[str, int], bytes | None]:
    """Parse terms, with amounts such as `5000.00` in the currency `code`. Return them and the currency's id."""
    currency = await hooks.CURRENCY_OF_PRICE.provider()(session, code) if template.payments else None
    amounts = [one.amount for one in template.payments]
    terms = {
        name: money.minor_units(text, currency.digits)
        if currency and name in amounts
        else whole_number(name, text, BAD_PROPOSAL)
        for name, text in typed.items()
    }
    return terms, currency.id if currency else None


def attestation_ids(text: str) -> list[bytes]:
    """Parse ids that are separated by white space or commas. Raises Refused `agreements.bad_move`."""
    found = text.replace(",", " ").split()
    for one in found:
        if not re.fullmatch(r"[0-9a-fA-F]{32}", one):
            raise BAD_MOVE(f"{one[:40]!r} is not an id of 32 hexadecimal digits")
    return [bytes.fromhex(one) for one in found]
