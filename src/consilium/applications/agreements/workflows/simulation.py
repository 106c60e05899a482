"""Run a template against test cases, with the ledger's state machine and without a node."""

from __future__ import annotations

from collections.abc import Iterator, Mapping
from pathlib import Path
from typing import Annotated, Final

import msgspec

from consilium.applications.agreements.client.inputs import argument_values, initial_values, transition_index
from consilium.applications.agreements.contract import machine
from consilium.applications.agreements.contract.model import ProposeAgreement
from consilium.applications.agreements.contract.template import DAYS_MAX, Name, Template
from consilium.applications.agreements.errors import BAD_CASES
from consilium.applications.agreements.formats import source
from consilium.client import read_given
from consilium.contracts.api import DAY_MS
from consilium.formats import as_utf8
from consilium.ledger.api import Refused

START_MS: Final = 1_798_761_600_000
"""Every case starts on 1 January 2027 at 00:00 UTC."""

Day = Annotated[int, msgspec.Meta(ge=0, le=2 * DAYS_MAX)]


class Step(msgspec.Struct, frozen=True, forbid_unknown_fields=True):
    """One step of a test case: the role `by` makes the transition `move`, `day` days after the start.

    Without `move`, only time passes. `refused` names the error that the step expects.
    """

    day: Day = 0
    by: Name = "stranger"
    move: Name | None = None
    arguments: dict[Name, int] = {}
    attestations: Annotated[int, msgspec.Meta(ge=0)] = 0
    refused: Name | None = None


class Case(msgspec.Struct, frozen=True, forbid_unknown_fields=True):
    """A test case: an agreement that lasts `days`, its steps, and the expected final state, earnings and variables.

    A payment that is not listed in `earned` must have earned 0.
    """

    name: str
    state: Name
    days: Day = 365
    terms: dict[Name, int] = {}
    steps: tuple[Step, ...] = ()
    earned: dict[Name, int] = {}
    variables: dict[Name, int] = {}


class _Cases(msgspec.Struct, frozen=True, forbid_unknown_fields=True):
    cases: Annotated[tuple[Case, ...], msgspec.Meta(min_length=1)]


def read_cases(path: Path) -> tuple[Case, ...]:
    """Read a file of test cases. Raises Refused `agreements.bad_cases` or `cli.*`."""
    raw = as_utf8(read_given(path, source.FILE_BYTES_MAX))
    file, case_file = source.decode_toml(path, raw, _Cases, BAD_CASES)
    for index, case in enumerate(case_file.cases):
        days = [step.day for step in case.steps]
        if days != sorted(days):
            raise BAD_CASES(f"{file.place(f'cases[{index}].steps')}: the days must not decrease")
    return case_file.cases


def failures(template: Template, case: Case) -> Iterator[str]:
    """Run one case on a valid template, and yield each difference from what it expects."""
    parties = [role.encode() for role in template.roles]
    currency = bytes(16) if template.payments else None
    try:
        values, end_ms = initial_values(template, case.terms), START_MS + case.days * DAY_MS
        body = ProposeAgreement(bytes(16), bytes(32), parties, values, currency, end_ms, None)
        agreement = machine.start(template, machine.proposed(template, body, START_MS), START_MS)
    except Refused as refusal:
        yield f"the proposal was refused: {refusal.detail}"
        return
    now_ms = START_MS
    for step_number, step in enumerate(case.steps, 1):
        now_ms, code, detail = START_MS + step.day * DAY_MS, None, ""
        try:
            if step.move is not None:
                transition = template.transitions[transition_index(template, step.move)]
                arguments = argument_values(transition, step.arguments)
                agreement = machine.move(
                    template, agreement, transition, step.by.encode(), arguments, step.attestations, now_ms
                )
        except Refused as refusal:
            code, detail = refusal.code.removeprefix("agreements."), f" ({refusal.detail})"
        if code != step.refused:
            yield f"step {step_number}: expected {step.refused or 'success'}, but got {code or 'success'}{detail}"
    agreement = machine.advance(template, agreement, now_ms)
    if (state := template.states[agreement.state].name) != case.state:
        yield f"expected the state {case.state}, but got {state}"
    earned = dict(zip((payment.name for payment in template.payments), agreement.earned, strict=True))
    yield from _differences({**dict.fromkeys(earned, 0), **case.earned}, earned)
    yield from _differences(case.variables, dict(zip(template.names, agreement.values, strict=True)))


def _differences(expected: Mapping[str, int], actual: Mapping[str, int]) -> Iterator[str]:
    for name, value in expected.items():
        if actual.get(name) != value:
            yield f"expected {name} to be {value}, but got {actual.get(name, 'no such name')}"
