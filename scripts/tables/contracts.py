"""Generate the reference of ledger operations and rules from the contracts.

The text comes from the docstrings of contract modules and operation bodies. Names of limits are replaced by their
values.
"""

from __future__ import annotations

import re
import sys
import typing
from collections.abc import Sequence
from functools import cache
from statistics import mode
from types import ModuleType
from typing import Any, Final, Literal

import msgspec

from consilium.appkit import plugins
from consilium.contracts.access.decision import CONDITIONS, TABLE
from consilium.contracts.kernel import classes, settings
from consilium.contracts.kernel.fields import reasons_of
from consilium.contracts.kernel.operation import Contract, OperationSpec, Quota, Rank
from consilium.contracts.kernel.weights import ORDINARY
from consilium.contracts.network import ballot
from consilium.contracts.people import identity
from consilium.contracts.registry import CONTRACTS
from consilium.ledger import codec
from scripts.tables.handlers import outcomes
from scripts.tables.markdown import code, prose, table

OF_ALL: Final = frozenset(outcomes(identity.authorise).refusals)
"""Errors that every operation can raise before it runs. The page lists them once."""
LIMIT: Final = re.compile(r"\b[A-Z]+(?:_[A-Z]+)+\b")
TIMES: Final = (("days", 86_400_000), ("hours", 3_600_000), ("minutes", 60_000), ("seconds", 1_000))
PLACES: Final = {Rank.TAKES_RIGHTS: "Runs first in its block.", Rank.USES_RIGHTS: "Runs last in its block."}


# --- operations -----------------------------------------------------------------------------------------------------


def operations() -> str:
    """Generate the operation reference, with a section for each shared contract."""
    return "\n\n".join(_section(contract) for contract in CONTRACTS if contract.operations)


def application(name: str) -> str:
    """Return an application's operations and the reasons for its on-chain fields, for its README."""
    (contract,) = (one for one in plugins.contracts() if one.name == name)
    if not contract.operations:
        return "The contract has no operations, and stores nothing on the chain."
    return "\n".join(map(_operation, contract.operations)) + "\n\n" + _reasons([contract])


def application_names() -> str:
    """Return a table of the applications, with their summaries and links."""
    rows = [
        (f"[{name}](/src/consilium/applications/{name}/README.md)", prose(plugins.summary(name)))
        for name in plugins.names()
    ]
    return table(("application", "purpose"), rows)


def _section(contract: Contract) -> str:
    """Return a contract's section. Its module's docstring must begin with `Title: description`."""
    modules = [sys.modules[spec.handler.__module__] for spec in contract.operations]
    bodies = [sys.modules[spec.body.__module__] for spec in contract.operations]

    def declaring(found: list[ModuleType]) -> list[ModuleType]:
        return [one for one in found if getattr(getattr(one, "CONTRACT", None), "name", "") == contract.name]

    module = mode(
        declaring(modules) or declaring(bodies) or modules
    )  # Amended handlers are defined in other modules.
    title, _, about = (module.__doc__ or "").partition(": ")
    paragraphs = _paragraphs(about[:1].upper() + about[1:], module)
    return "\n\n".join([f"### {title}", *paragraphs, "\n".join(map(_operation, contract.operations))])


def _operation(spec: OperationSpec) -> str:
    """Return an operation's entry. Its body's docstring must begin with the operation's name and a colon."""
    text = (spec.body.__doc__ or "").removeprefix(f"`{spec.name}`: ")
    told = outcomes(spec.handler)
    facts = [f"*Fields* {', '.join(_field(spec.body, name) for name in spec.body.__struct_fields__)}."]
    if spec.result is not None:
        facts.append(f"*Result* `{spec.result.__name__}`.")
    if told.events:
        facts.append(f"*Events* {code(told.events)}.")
    if spec.quota != Quota.ORDINARY:
        facts.append(f"*Quota* `{spec.quota.name}`.")
    if spec.weight != ORDINARY:
        facts.append(f"*Weight* {spec.weight.fixed} + {spec.weight.each}.")
    refusals = [one for one in told.refusals if one not in OF_ALL]
    if refusals:
        facts.append(f"*Errors* {code(refusals)}.")
    module = sys.modules[spec.body.__module__]
    sentences = [*_paragraphs(text[:1].upper() + text[1:], module), PLACES.get(spec.rank, "")]
    return f"- **`{spec.name}`** {' '.join(filter(None, sentences))}<br>{' '.join(facts)}"


def _field(kind: type[codec.Wire], name: str) -> str:
    """Format a field, with its allowed values if it is a literal type."""
    words = _words(typing.get_type_hints(kind)[name])
    return f"`{name}`" + (f" ({code(words)})" if words else "")


def _words(hint: Any) -> tuple[str, ...]:
    if typing.get_origin(hint) is Literal:
        return typing.get_args(hint)
    return next(filter(None, map(_words, typing.get_args(hint))), ())


def _paragraphs(text: str, module: ModuleType) -> list[str]:
    """Split a docstring into paragraphs, replacing the names of limits with their values."""

    def valued(name: re.Match[str]) -> str:
        value = vars(module).get(name[0], _limits().get(name[0]))
        if not isinstance(value, int):
            return name[0]
        return duration(value) if "_MS" in name[0] else f"{value:,}"

    return [prose(LIMIT.sub(valued, one)) for one in text.strip().split("\n\n")]


@cache
def _limits() -> dict[str, int]:
    """Return all integer constants of the shared contracts, by name."""
    modules = [module for name, module in sys.modules.items() if name.startswith("consilium.contracts.")]
    return {
        name: value
        for module in modules
        for name, value in vars(module).items()
        if LIMIT.fullmatch(name) and isinstance(value, int)
    }


def duration(value_ms: int) -> str:
    """Format a duration in the largest unit that divides it more than once."""
    return next(
        (f"{value_ms // one:,} {unit}" for unit, one in TIMES if value_ms > one and value_ms % one == 0),
        f"{value_ms} ms",
    )


# --- rules ----------------------------------------------------------------------------------------------------------


def decisions() -> str:
    """Generate the access decision table, with the meaning of each condition."""
    rows = []
    for number, row in enumerate(TABLE.rows, 1):
        asked = prose(CONDITIONS[row.condition].__doc__ or "")
        rows.append((str(number), asked, "allow" if row.allow else "deny", f"`{row.basis}`"))
    return table(("", "condition", "verdict", "basis"), rows)


def changes() -> str:
    """Return a table of the changes that institutions vote on."""
    rows = [
        (
            f"`{kind.__name__}`",
            code(kind.__struct_fields__),
            " ".join(_paragraphs(kind.__doc__ or "", ballot)),
        )
        for kind in typing.get_args(ballot.Change)
    ]
    return table(("change", "fields", "effect"), rows)


def terms() -> str:
    """Generate the table of network settings."""
    rows = []
    for name in settings.Settings.__struct_fields__:
        value = getattr(settings.DEFAULTS, name)
        is_time = "_ms" in name
        shown = duration(value) if is_time else msgspec.json.encode(value).decode()
        rows.append((f"`{name}`", shown, prose(settings.MEANINGS[name])))
    return table(("setting", "default", "what"), rows)


def class_names() -> str:
    """Return a sentence that lists the sensitivity categories."""
    return f"The sensitivity categories are {code(classes.NAMES.values())}."


# --- what reaches the chain -----------------------------------------------------------------------------------------


def reasons() -> str:
    """Return a table of the reasons why each field of the shared contracts is on the chain."""
    return _reasons(CONTRACTS)


def _reasons(contracts: Sequence[Contract]) -> str:
    """Each reason with the fields that have it."""
    known: dict[str, dict[str, list[str]]] = {}
    for _, kind in sorted(wire_types(contracts).items()):
        for field, reason in reasons_of(kind).items():
            known.setdefault(reason, {}).setdefault(kind.__name__, []).append(field)
    rows = [
        (prose(reason), "; ".join(f"`{kind}`: {', '.join(found)}" for kind, found in sorted(places.items())))
        for reason, places in sorted(known.items())
    ]
    return table(("reason", "fields, by type"), rows)


def wire_types(contracts: Sequence[Contract]) -> dict[str, type[codec.Wire]]:
    """Return every type that the contracts put on the chain, including nested types, by qualified name."""
    todo: list[type[codec.Wire]] = []
    for contract in contracts:
        todo += [spec.body for spec in contract.operations]
        todo += [spec.result for spec in contract.operations if spec.result is not None]
        todo += [slot.kind for slot in contract.slots]
        todo += [kind.data for kind in contract.events]
    found: dict[str, type[codec.Wire]] = {}
    while todo:
        kind = todo.pop()
        found[f"{kind.__module__}.{kind.__name__}"] = kind
        hints = typing.get_type_hints(kind, include_extras=True)
        new = [inner for field in kind.__struct_fields__ for inner in _inside(hints[field])]
        todo += [inner for inner in new if f"{inner.__module__}.{inner.__name__}" not in found]
    return found


def _inside(kind: object) -> list[type[codec.Wire]]:
    if isinstance(kind, type) and issubclass(kind, codec.Wire):
        return [kind]
    return [found for argument in typing.get_args(kind) for found in _inside(argument)]
