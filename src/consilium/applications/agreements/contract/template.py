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
    """A bounded integer. It starts at `value`, or else at `min`."""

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
    """A state, which is final or has a timeout."""

    name: Name
    final: bool = False
    timeout: Timeout | None = None


class Attestations(_Part, frozen=True):
    """The kind of attestation that a transition consumes, and the variable to which it adds their number."""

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
    """A state machine that starts in its first state."""

    title: Annotated[str, Meta(min_length=1, max_length=80)]
    roles: Annotated[tuple[Name, ...], Meta(min_length=2, max_length=ROLES_MAX)]
    states: Annotated[tuple[State, ...], Meta(min_length=2, max_length=STATES_MAX)]
    transitions: Annotated[tuple[Transition, ...], Meta(max_length=TRANSITIONS_MAX)] = ()
    variables: Annotated[tuple[Variable, ...], Meta(max_length=VARIABLES_MAX)] = ()
    payments: Annotated[tuple[Payment, ...], Meta(max_length=PAYMENTS_MAX)] = ()

    @property
    def names(self) -> list[str]:
        """The names of the variables."""
        return [one.name for one in self.variables]

    @property
    def terms(self) -> list[str]:
        """The names of the variables that no transition changes. A proposal sets them."""
        changed = [name for one in self.transitions for name in one.arguments]
        changed += [one.attestations.count for one in self.transitions if one.attestations]
        return [name for name in self.names if name not in changed]

    def state_index(self, name: str) -> int:
        return [one.name for one in self.states].index(name)


class Problem(NamedTuple):
    """A fault at a path such as `transitions[2].guard`. Cedar's message (`advice`) must stay out of transactions."""

    path: str
    reason: str
    advice: str = ""


def problems(template: Template) -> list[Problem]:
    """Return the reasons for which the ledger refuses a template."""
    return list(reference_problems(template)) or [*guard_problems(template), *timeout_problems(template)]


def reference_problems(template: Template) -> Iterator[Problem]:
    """Yield the repeated names, unknown names and contradictory bounds. The other checks assume that there are none."""
    roles, names, terms = template.roles, template.names, template.terms
    states = [one.name for one in template.states]
    yield from _repeated("roles", roles)
    for part in ("states", "transitions", "variables", "payments"):
        yield from _repeated(part, [one.name for one in getattr(template, part)])
    for index, variable in enumerate(template.variables):
        if not variable.min <= variable.initial <= variable.max:
            yield Problem(f"variables[{index}]", f"{variable.name} must satisfy min <= value <= max")
    if template.states[0].final:
        yield Problem("states[0].final", "the first state cannot be final")
    for index, state in enumerate(template.states):
        if state.timeout and state.final:
            yield Problem(f"states[{index}].timeout", "a final state cannot have a timeout")
        if state.timeout:
            yield from _unknown(f"states[{index}].timeout", [state.timeout.to], states, "a state")
    open_states = [one.name for one in template.states if not one.final]
    for index, move in enumerate(template.transitions):
        path = f"transitions[{index}]"
        yield from _unknown(f"{path}.from", [move.source], open_states, "a state that can be left")
        yield from _unknown(f"{path}.to", [move.to], states, "a state")
        yield from _unknown(f"{path}.by", move.by, roles, "a role")
        yield from _unknown(f"{path}.arguments", move.arguments, names, "a variable")
        yield from _repeated(f"{path}.arguments", move.arguments)
        if move.attestations:
            arguments = [name for one in template.transitions for name in one.arguments]
            counters = [name for name in names if name not in arguments]
            what = "a variable that only attestations change"
            yield from _unknown(f"{path}.attestations", [move.attestations.count], counters, what)
            if move.attestations.kind.startswith(RESERVED_KINDS):
                yield Problem(f"{path}.attestations", "an agreement cannot consume attestations about money")
    for index, pay in enumerate(template.payments):
        path = f"payments[{index}]"
        yield from _unknown(f"{path}.payer", [pay.payer], roles, "a role")
        yield from _unknown(
            f"{path}.payee", [pay.payee], [one for one in roles if one != pay.payer], "another role"
        )
        yield from _unknown(f"{path}.states", pay.states, states, "a state")
        yield from _unknown(f"{path}.amount", [pay.amount], terms, "a term")
        if pay.per is not None and pay.limit is not None:
            yield from _unknown(f"{path}.per", [pay.per], names, "a variable")
            yield from _unknown(f"{path}.limit", [pay.limit], terms, "a term")
        elif pay.per or pay.limit:
            yield Problem(path, "a payment needs both `per` and `limit`, or neither")


def guard_problems(template: Template) -> Iterator[Problem]:
    """Yield the guards that are outside the supported subset of Cedar or do not match their schema."""
    for index, move in enumerate(template.transitions):
        if move.guard is None:
            continue
        path = f"transitions[{index}].guard"
        if reason := guards.subset_problem(move.guard):
            yield Problem(path, reason)
        elif errors := guards.validation_errors(move.guard, guards.schema(template.names, move.arguments)):
            yield Problem(path, f"the guard of {move.name} does not validate", errors[0])


def timeout_problems(template: Template) -> Iterator[Problem]:
    """Yield the states in which money could stay in escrow for ever if no party acts."""
    for index, first in enumerate(template.states):
        state, seen = first, []
        while state.timeout and state.name not in seen:
            seen.append(state.name)
            state = template.states[template.state_index(state.timeout.to)]
        if state is first and not state.final:
            cause = "its timeouts form a cycle" if state.timeout else "it has no timeout"
            yield Problem(f"states[{index}]", f"the state {state.name} could hold money for ever: {cause}")


def _repeated(path: str, names: Sequence[str]) -> Iterator[Problem]:
    for index, name in enumerate(names):
        if name in names[:index]:
            yield Problem(f"{path}[{index}]", f"the name {name} is used twice")


def _unknown(path: str, names: Sequence[str], known: Sequence[str], what: str) -> Iterator[Problem]:
    return (Problem(path, f"{name} is not {what}") for name in names if name not in known)
