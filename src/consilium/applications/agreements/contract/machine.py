"""Run an agreement's state machine. The ledger, the client's views and `agreements try` share these pure functions."""

from __future__ import annotations

from collections.abc import Sequence

from msgspec.structs import replace

from consilium.applications.agreements.contract import guards, model
from consilium.applications.agreements.contract.model import Agreement, ProposeAgreement
from consilium.applications.agreements.contract.template import DAYS_MAX, Payment, Template, Transition
from consilium.contracts.api import DAY_MS, SMALLEST
from consilium.ledger.api import UINT_MAX


def proposed(template: Template, body: ProposeAgreement, now_ms: int) -> Agreement:
    """Return the unsigned agreement for a proposal. Raises Refused `agreements.bad_proposal`."""
    if not len(body.parties) == len(set(body.parties)) == len(template.roles):
        raise model.BAD_PROPOSAL(f"each of the {len(template.roles)} roles needs a different institution")
    if not now_ms < body.end_ms <= now_ms + DAYS_MAX * DAY_MS:
        raise model.BAD_PROPOSAL("the end date must be in the next five years")
    if (body.currency is None) == bool(template.payments):
        raise model.BAD_PROPOSAL("an agreement has a currency if, and only if, it has payments")
    if len(body.values) != len(template.variables):
        raise model.BAD_PROPOSAL(f"the template has {len(template.variables)} variables")
    terms = template.terms
    for variable, value in zip(template.variables, body.values, strict=True):
        if variable.name not in terms and value != variable.initial:
            raise model.BAD_PROPOSAL(f"{variable.name} is not a term, so a proposal cannot set it")
        if not variable.min <= value <= variable.max:
            raise model.BAD_PROPOSAL(f"{variable.name} must be between {variable.min} and {variable.max}")
    for payment in template.payments:
        if not 0 < escrow_amount(template, payment, body.values) <= UINT_MAX:
            raise model.BAD_PROPOSAL(f"the payment {payment.name} is zero or too large")
    terms_part = (body.template, body.parties, body.values, body.currency, body.end_ms, body.replaces)
    return Agreement(*terms_part, "proposed", [], 0, 0, 0, 0, [0] * len(template.payments))


def escrow_amount(template: Template, payment: Payment, values: Sequence[int]) -> int:
    """Return the amount to put in escrow for a payment, which is the most that it can earn, in minor units."""
    values_by_name = dict(zip(template.names, values, strict=True))
    return values_by_name[payment.amount] * (1 if payment.limit is None else values_by_name[payment.limit])


def payable(template: Template, payment: Payment, values: Sequence[int]) -> int:
    """Return the total that the payee earns from a payment if the agreement enters one of the payment's states with
    these variable values.
    """
    values_by_name = dict(zip(template.names, values, strict=True))
    units = (
        min(values_by_name[payment.per], values_by_name[payment.limit])
        if payment.per and payment.limit
        else 1
    )
    return values_by_name[payment.amount] * units


def start(template: Template, agreement: Agreement, now_ms: int) -> Agreement:
    """Activate a fully signed agreement, and return it in the template's first state."""
    active_agreement = replace(agreement, status="active", start_ms=now_ms)
    return advance(template, _enter(template, active_agreement, template.states[0].name, now_ms), now_ms)


def deadline_ms(template: Template, agreement: Agreement) -> int:
    """Return the time at which the current state times out, which is the agreement's end date at the latest."""
    timeout = template.states[agreement.state].timeout
    if timeout is None or timeout.days is None or agreement.status != "active":
        return agreement.end_ms
    return min(agreement.entered_ms + timeout.days * DAY_MS, agreement.end_ms)


def advance(template: Template, agreement: Agreement, now_ms: int) -> Agreement:
    """Apply the timeouts that have passed. Each takes effect at its deadline, regardless of when it is recorded."""
    while agreement.status == "active" and (timeout := template.states[agreement.state].timeout):
        due_ms = deadline_ms(template, agreement)
        if now_ms < due_ms:
            break
        agreement = _enter(template, agreement, timeout.to, due_ms)
    return agreement


def move(
    template: Template,
    stored_agreement: Agreement,
    transition: Transition,
    sender: bytes,
    arguments: Sequence[int],
    attestation_count: int,
    now_ms: int,
) -> Agreement:
    """Apply a party's transition and return the updated agreement. The caller must consume the attestations."""
    role = (
        template.roles[stored_agreement.parties.index(sender)] if sender in stored_agreement.parties else ""
    )
    if role not in transition.by:
        raise model.NOT_A_PARTY(f"{transition.name} is reserved for: {', '.join(transition.by)}")
    agreement, source_index = (
        advance(template, stored_agreement, now_ms),
        template.state_index(transition.source),
    )
    if agreement.status != "active" or agreement.state != source_index:
        if now_ms >= stored_agreement.end_ms or (
            stored_agreement.status == "active" and stored_agreement.state == source_index
        ):
            raise model.TOO_LATE(f"the state {transition.source} has timed out")
        state_name = template.states[agreement.state].name
        raise model.WRONG_STATE(f"the agreement is {agreement.status}, in the state {state_name}")
    values = _new_values(template, agreement, transition, arguments, attestation_count)
    if transition.guard is not None:
        context = {
            "role": role,
            "now": now_ms,
            "start": agreement.start_ms,
            "end": agreement.end_ms,
            "entered": agreement.entered_ms,
            "attestations": attestation_count,
            "variables": dict(zip(template.names, agreement.values, strict=True)),
            "arguments": dict(zip(transition.arguments, arguments, strict=True)),
        }
        decision = guards.decide(
            transition.guard, guards.schema(template.names, transition.arguments), context
        )
        if decision == "error":
            raise model.GUARD_FAILED(f"the guard of {transition.name} could not be evaluated")
        if decision != "allow":
            raise model.GUARD_DENIED(f"the guard of {transition.name} does not allow this move")
    # A transition within one state does not restart its timeout.
    entered_ms = agreement.entered_ms if transition.to == transition.source else now_ms
    updated_agreement = replace(agreement, values=values, moves=agreement.moves + 1)
    return advance(template, _enter(template, updated_agreement, transition.to, entered_ms), now_ms)


def _new_values(
    template: Template,
    agreement: Agreement,
    transition: Transition,
    arguments: Sequence[int],
    attestation_count: int,
) -> list[int]:
    if len(arguments) != len(transition.arguments):
        raise model.BAD_MOVE(f"{transition.name} takes {len(transition.arguments)} arguments")
    values_by_name = dict(zip(template.names, agreement.values, strict=True))
    values_by_name.update(zip(transition.arguments, arguments, strict=True))
    if transition.attestations is None:
        if attestation_count:
            raise model.BAD_MOVE(f"{transition.name} takes no attestations")
    elif not SMALLEST <= attestation_count <= model.ATTESTATIONS_MAX:
        # A smaller batch would tie a transition, and perhaps a payment, to a few patients.
        raise model.BAD_MOVE(f"{transition.name} takes {SMALLEST} to {model.ATTESTATIONS_MAX} attestations")
    else:
        values_by_name[transition.attestations.count] += attestation_count
    for variable in template.variables:
        if not variable.min <= values_by_name[variable.name] <= variable.max:
            raise model.BAD_MOVE(f"{variable.name} must be between {variable.min} and {variable.max}")
    return list(values_by_name.values())


def _enter(template: Template, agreement: Agreement, state_name: str, time_ms: int) -> Agreement:
    """Enter a state. The earned totals never decrease, and entering a state again does not repeat a payment."""
    earned_amounts = list(agreement.earned)
    for payment_index, payment in enumerate(template.payments):
        if state_name in payment.states:
            earned_amounts[payment_index] = max(
                earned_amounts[payment_index], payable(template, payment, agreement.values)
            )
    state_index = template.state_index(state_name)
    status: model.Status = "ended" if template.states[state_index].final else "active"
    return replace(agreement, status=status, state=state_index, entered_ms=time_ms, earned=earned_amounts)
