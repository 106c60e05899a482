"""The template of an agreement, and the checks that it must pass before anyone can propose it."""

from __future__ import annotations

from collections.abc import Iterator, Sequence
from typing import Annotated, Final, NamedTuple

import msgspec
from msgspec import Meta

from consilium.applications.agreements.contract import guards
from consilium.ledger.api import UINT_MAX

TEMPLATE_BYTES_MAX: Final = 8 * 1024
ROLES_MAX: Final = 6
VARIABLES_MAX: Final = 16
STATES_MAX: Final = 16
TRANSITIONS_MAX: Final = 16
PAYMENTS_MAX: Final = 4
DAYS_MAX: Final = 5 * 366
RESERVED_KINDS: Final = ("accounts.", "agreements.")
"""The attestations that move money, which an agreement must not consume."""

Name = Annotated[str, Meta(max_length=32, pattern=r"^[a-z][a-z0-9_]*\Z")]
Number = Annotated[int, Meta(ge=0, le=UINT_MAX)]


class _Part(msgspec.Struct, frozen=True, forbid_unknown_fields=True, omit_defaults=True):
    """The base class of a template's parts, which rejects unknown fields.

    `omit_defaults` compares by identity, so a default must be a value that every Python version stores only once.
    """


class Variable(_Part, frozen=True):
    """An integer variable of an agreement, bounded by `min` and `max`. It starts at `value`, or at `min` if that is
    None.
    """

    name: Name
    max: Number
    min: Number = 0
    value: Number | None = None

    @property
    def initial(self) -> int:
        return self.min if self.value is None else self.value


class Timeout(_Part, frozen=True):
    """The transition that happens automatically after `days` in a state, and at the end date at the latest."""

    to: Name
    days: Annotated[int, Meta(ge=0, le=DAYS_MAX)] | None = None


class State(_Part, frozen=True):
    """A state of the agreement's state machine. A valid state is either final or has a timeout."""

    name: Name
    final: bool = False
    timeout: Timeout | None = None


class Attestations(_Part, frozen=True):
    """The attestations that a transition consumes: their kind, and the variable (`count`) that counts them."""

    kind: Annotated[str, Meta(max_length=64, pattern=r"^[a-z][a-z0-9_]*\.[a-z][a-z0-9_]*\Z")]
    count: Name


class Transition(_Part, frozen=True, rename={"source": "from"}):
    """A move that a party can make. Each argument is the new value of the variable with the same name."""

    name: Name
    source: Name
    to: Name
    by: Annotated[tuple[Name, ...], Meta(min_length=1, max_length=ROLES_MAX)]
    arguments: Annotated[tuple[Name, ...], Meta(max_length=VARIABLES_MAX)] = ()
    attestations: Attestations | None = None
    guard: str | None = None


class Payment(_Part, frozen=True):
    """Money that the payee earns when the agreement enters one of `states`.

    Without `per`, the payee earns `amount` once. With it, the payee earns `amount` for each unit of that variable, up
    to `limit` units in total.
    """

    name: Name
    payer: Name
    payee: Name
    states: Annotated[tuple[Name, ...], Meta(min_length=1, max_length=STATES_MAX)]
    amount: Name
    per: Name | None = None
    limit: Name | None = None


class Template(_Part, frozen=True):
    """The definition of an agreement: a state machine with roles, variables and payments. The first state is
    initial.
    """

    title: Annotated[str, Meta(min_length=1, max_length=80)]
    roles: Annotated[tuple[Name, ...], Meta(min_length=2, max_length=ROLES_MAX)]
    states: Annotated[tuple[State, ...], Meta(min_length=2, max_length=STATES_MAX)]
    transitions: Annotated[tuple[Transition, ...], Meta(max_length=TRANSITIONS_MAX)] = ()
    variables: Annotated[tuple[Variable, ...], Meta(max_length=VARIABLES_MAX)] = ()
    payments: Annotated[tuple[Payment, ...], Meta(max_length=PAYMENTS_MAX)] = ()

    @property
    def names(self) -> list[str]:
        """The names of the variables."""
        return [variable.name for variable in self.variables]

    @property
    def terms(self) -> list[str]:
        """The names of the variables that no transition changes. A proposal sets them."""
        mutable_names = [name for transition in self.transitions for name in transition.arguments]
        mutable_names += [
            transition.attestations.count for transition in self.transitions if transition.attestations
        ]
        return [name for name in self.names if name not in mutable_names]

    def state_index(self, name: str) -> int:
        return [state.name for state in self.states].index(name)


class Problem(NamedTuple):
    """A validation error in a template, at a path such as `transitions[2].guard`.

    `advice` holds Cedar's own message, which must never become part of a transaction's result.
    """

    path: str
    reason: str
    advice: str = ""


def problems(template: Template) -> list[Problem]:
    """Return the reasons for which the ledger refuses a template."""
    return list(reference_problems(template)) or [*guard_problems(template), *timeout_problems(template)]


def reference_problems(template: Template) -> Iterator[Problem]:
    """Yield a problem for each duplicate name, unknown name and contradictory bound.

    The other checks assume that this one finds nothing.
    """
    roles, variable_names, terms = template.roles, template.names, template.terms
    state_names = [state.name for state in template.states]
    yield from _duplicate_name_problems("roles", roles)
    for section in ("states", "transitions", "variables", "payments"):
        yield from _duplicate_name_problems(
            section, [definition.name for definition in getattr(template, section)]
        )
    for index, variable in enumerate(template.variables):
        if not variable.min <= variable.initial <= variable.max:
            yield Problem(f"variables[{index}]", f"{variable.name} must satisfy min <= value <= max")
    if template.states[0].final:
        yield Problem("states[0].final", "the first state cannot be final")
    for index, state in enumerate(template.states):
        if state.timeout and state.final:
            yield Problem(f"states[{index}].timeout", "a final state cannot have a timeout")
        if state.timeout:
            yield from _unknown_name_problems(
                f"states[{index}].timeout", [state.timeout.to], state_names, "a state"
            )
    open_states = [state.name for state in template.states if not state.final]
    for index, transition in enumerate(template.transitions):
        path = f"transitions[{index}]"
        yield from _unknown_name_problems(
            f"{path}.from", [transition.source], open_states, "a state that can be left"
        )
        yield from _unknown_name_problems(f"{path}.to", [transition.to], state_names, "a state")
        yield from _unknown_name_problems(f"{path}.by", transition.by, roles, "a role")
        yield from _unknown_name_problems(
            f"{path}.arguments", transition.arguments, variable_names, "a variable"
        )
        yield from _duplicate_name_problems(f"{path}.arguments", transition.arguments)
        if transition.attestations:
            arguments = [name for transition in template.transitions for name in transition.arguments]
            counters = [name for name in variable_names if name not in arguments]
            expected_kind = "a variable that only attestations change"
            yield from _unknown_name_problems(
                f"{path}.attestations", [transition.attestations.count], counters, expected_kind
            )
            if transition.attestations.kind.startswith(RESERVED_KINDS):
                yield Problem(f"{path}.attestations", "an agreement cannot consume attestations about money")
    for index, payment in enumerate(template.payments):
        path = f"payments[{index}]"
        yield from _unknown_name_problems(f"{path}.payer", [payment.payer], roles, "a role")
        yield from _unknown_name_problems(
            f"{path}.payee",
            [payment.payee],
            [role for role in roles if role != payment.payer],
            "another role",
        )
        yield from _unknown_name_problems(f"{path}.states", payment.states, state_names, "a state")
        yield from _unknown_name_problems(f"{path}.amount", [payment.amount], terms, "a term")
        if payment.per is not None and payment.limit is not None:
            yield from _unknown_name_problems(f"{path}.per", [payment.per], variable_names, "a variable")
            yield from _unknown_name_problems(f"{path}.limit", [payment.limit], terms, "a term")
        elif payment.per or payment.limit:
            yield Problem(path, "a payment needs both `per` and `limit`, or neither")


def guard_problems(template: Template) -> Iterator[Problem]:
    """Yield the guards that are outside the supported subset of Cedar or do not match their schema."""
    for index, transition in enumerate(template.transitions):
        if transition.guard is None:
            continue
        path = f"transitions[{index}].guard"
        if reason := guards.subset_problem(transition.guard):
            yield Problem(path, reason)
        elif errors := guards.validation_errors(
            transition.guard, guards.schema(template.names, transition.arguments)
        ):
            yield Problem(path, f"the guard of {transition.name} does not validate", errors[0])


def timeout_problems(template: Template) -> Iterator[Problem]:
    """Yield a problem for each state in which money could stay in escrow for ever if no party acts."""
    for index, start_state in enumerate(template.states):
        state, visited_names = start_state, []
        while state.timeout and state.name not in visited_names:
            visited_names.append(state.name)
            state = template.states[template.state_index(state.timeout.to)]
        if state is start_state and not state.final:
            cause = "its timeouts form a cycle" if state.timeout else "it has no timeout"
            yield Problem(f"states[{index}]", f"the state {state.name} could hold money for ever: {cause}")


def _duplicate_name_problems(path: str, names: Sequence[str]) -> Iterator[Problem]:
    for index, name in enumerate(names):
        if name in names[:index]:
            yield Problem(f"{path}[{index}]", f"the name {name} is used twice")


def _unknown_name_problems(
    path: str, names: Sequence[str], valid_names: Sequence[str], expected_kind: str
) -> Iterator[Problem]:
    return (Problem(path, f"{name} is not {expected_kind}") for name in names if name not in valid_names)
