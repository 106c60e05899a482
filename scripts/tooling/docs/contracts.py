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
from consilium.contracts.network import ballot, operators
from consilium.contracts.people import identity, online_keys
from consilium.contracts.registry import CONTRACTS
from consilium.ledger import codec
from scripts.tooling.docs.handlers import outcomes
from scripts.tooling.docs.markdown import code, prose, table

MEANINGS: Final[dict[str, str]] = {
    "sensitive_threshold_min": "the minimum number of custodians needed to decrypt a sensitive record; with 1, "
    "a single custodian can read it",
    "policy_purposes": "the purposes for which a treatment relationship allows reading the general category without "
    "consent; never marketing or research, and an empty list disables the policy",
    "witness_required": "whether a treatment attestation needs a witness from outside the institution",
    "second_person": "whether break-glass access needs a second clinician",
    "glass_ms_max": "the maximum duration of break-glass access",
    "review_ms": "the deadline for another institution to review an emergency",
    "glass_alarm_count": "the most emergencies that a clinician can declare without an alarm within `glass_alarm_ms`",
    "glass_alarm_ms": "the window in which a clinician's emergencies are counted",
    "managed_consent_ms_max": "the maximum duration of a consent that a managing organisation or delegate grants alone",
    "recovery_wait_ms": "the veto period of an account recovery, before the new key becomes valid",
    "emergency_summaries": "whether emergency summaries may be opened without a quorum",
    "summary_report_ms": "the deadline for reporting offline emergency access after the quorum returns",
}


COMMON_ERRORS: Final = frozenset(
    (
        *outcomes(identity.authorise).refusals,
        *outcomes(online_keys.require_use).refusals,
        operators.APPROVAL_NEEDED,
    )
)
"""Errors that the registry raises before an operation runs. The page lists them once."""
LIMIT: Final = re.compile(r"\b[A-Z]+(?:_[A-Z]+)+\b")
TIME_UNITS: Final = (("days", 86_400_000), ("hours", 3_600_000), ("minutes", 60_000), ("seconds", 1_000))
RANK_NOTES: Final = {
    Rank.TAKES_RIGHTS: "Runs first in its block.",
    Rank.USES_RIGHTS: "Runs last in its block.",
}


# --- operations -----------------------------------------------------------------------------------------------------


def operations() -> str:
    """Generate the operation reference, with a section for each shared contract."""
    return "\n\n".join(_section(contract) for contract in CONTRACTS if contract.operations)


def application(name: str) -> str:
    """Return an application's operations and the reasons for its on-chain fields, for its README."""
    (contract,) = (
        installed_contract for installed_contract in plugins.contracts() if installed_contract.name == name
    )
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
    handler_modules = [sys.modules[spec.handler.__module__] for spec in contract.operations]
    body_modules = [sys.modules[spec.body.__module__] for spec in contract.operations]

    def declaring(modules_to_search: list[ModuleType]) -> list[ModuleType]:
        return [
            module
            for module in modules_to_search
            if getattr(getattr(module, "CONTRACT", None), "name", "") == contract.name
        ]

    module = mode(
        declaring(handler_modules) or declaring(body_modules) or handler_modules
    )  # Amended handlers are defined in other modules.
    title, _, description = (module.__doc__ or "").partition(": ")
    paragraphs = _paragraphs(description[:1].upper() + description[1:], module)
    return "\n\n".join([f"### {title}", *paragraphs, "\n".join(map(_operation, contract.operations))])


def _operation(spec: OperationSpec) -> str:
    """Return an operation's entry. Its body's docstring must begin with the operation's name and a colon."""
    text = (spec.body.__doc__ or "").removeprefix(f"`{spec.name}`: ")
    handler_outcomes = outcomes(spec.handler)
    detail_sentences = [
        f"*Fields* {', '.join(_field(spec.body, name) for name in spec.body.__struct_fields__)}."
    ]
    if spec.result is not None:
        detail_sentences.append(f"*Result* `{spec.result.__name__}`.")
    if handler_outcomes.events:
        detail_sentences.append(f"*Events* {code(handler_outcomes.events)}.")
    if spec.quota != Quota.ORDINARY:
        detail_sentences.append(f"*Quota* `{spec.quota.name}`.")
    if spec.weight != ORDINARY:
        detail_sentences.append(f"*Weight* {spec.weight.fixed} + {spec.weight.each}.")
    refusals = [error_code for error_code in handler_outcomes.refusals if error_code not in COMMON_ERRORS]
    if refusals:
        detail_sentences.append(f"*Errors* {code(refusals)}.")
    module = sys.modules[spec.body.__module__]
    sentences = [*_paragraphs(text[:1].upper() + text[1:], module), RANK_NOTES.get(spec.rank, "")]
    return f"- **`{spec.name}`** {' '.join(filter(None, sentences))}<br>{' '.join(detail_sentences)}"


def _field(wire_type: type[codec.Wire], field_name: str) -> str:
    """Format a field, with its allowed values if it is a literal type."""
    allowed_values = _literal_values(typing.get_type_hints(wire_type)[field_name])
    return f"`{field_name}`" + (f" ({code(allowed_values)})" if allowed_values else "")


def _literal_values(annotation: Any) -> tuple[str, ...]:
    if typing.get_origin(annotation) is Literal:
        return typing.get_args(annotation)
    return next(filter(None, map(_literal_values, typing.get_args(annotation))), ())


def _paragraphs(text: str, module: ModuleType) -> list[str]:
    """Split a docstring into paragraphs, replacing the names of limits with their values."""

    def replace_limit(match: re.Match[str]) -> str:
        value = vars(module).get(match[0], _limits().get(match[0]))
        if not isinstance(value, int):
            return match[0]
        return duration(value) if "_MS" in match[0] else f"{value:,}"

    return [prose(LIMIT.sub(replace_limit, paragraph)) for paragraph in text.strip().split("\n\n")]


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
        (
            f"{value_ms // unit_ms:,} {unit}"
            for unit, unit_ms in TIME_UNITS
            if value_ms > unit_ms and value_ms % unit_ms == 0
        ),
        f"{value_ms} ms",
    )


# --- rules ----------------------------------------------------------------------------------------------------------


def decisions() -> str:
    """Generate the access decision table, with the meaning of each condition."""
    rows = []
    for number, row in enumerate(TABLE.rows, 1):
        condition_text = prose(CONDITIONS[row.condition].__doc__ or "")
        rows.append((str(number), condition_text, "allow" if row.allow else "deny", f"`{row.basis}`"))
    return table(("", "condition", "verdict", "basis"), rows)


def changes() -> str:
    """Return a table of the changes that institutions vote on."""
    rows = [
        (
            f"`{change_type.__name__}`",
            code(change_type.__struct_fields__),
            " ".join(_paragraphs(change_type.__doc__ or "", ballot)),
        )
        for change_type in typing.get_args(ballot.Change)
    ]
    return table(("change", "fields", "effect"), rows)


def terms() -> str:
    """Generate the table of network settings."""
    rows = []
    for name in settings.Settings.__struct_fields__:
        value = getattr(settings.DEFAULTS, name)
        is_time = "_ms" in name
        default_text = duration(value) if is_time else msgspec.json.encode(value).decode()
        rows.append((f"`{name}`", default_text, prose(MEANINGS[name])))
    return table(("setting", "default", "what"), rows)


def class_names() -> str:
    """Return a sentence that lists the sensitivity categories."""
    return f"The sensitivity categories are {code(classes.NAMES.values())}."


# --- what reaches the chain -----------------------------------------------------------------------------------------


def reasons() -> str:
    """Return a table that explains why each field of the core contracts is stored on the chain."""
    return _reasons(CONTRACTS)


def _reasons(contracts: Sequence[Contract]) -> str:
    """Return a table that lists, for each reason, the fields that are on the chain for that reason."""
    fields_by_reason: dict[str, dict[str, list[str]]] = {}
    for _, wire_type in sorted(wire_types(contracts).items()):
        for field, reason in reasons_of(wire_type).items():
            fields_by_reason.setdefault(reason, {}).setdefault(wire_type.__name__, []).append(field)
    rows = [
        (
            prose(reason),
            "; ".join(
                f"`{type_name}`: {', '.join(field_names)}"
                for type_name, field_names in sorted(fields_by_type.items())
            ),
        )
        for reason, fields_by_type in sorted(fields_by_reason.items())
    ]
    return table(("reason", "fields, by type"), rows)


def wire_types(contracts: Sequence[Contract]) -> dict[str, type[codec.Wire]]:
    """Return every type that the contracts put on the chain, including nested types, by qualified name."""
    pending_types: list[type[codec.Wire]] = []
    for contract in contracts:
        pending_types += [spec.body for spec in contract.operations]
        pending_types += [spec.result for spec in contract.operations if spec.result is not None]
        pending_types += [slot.kind for slot in contract.slots]
        pending_types += [event_kind.data for event_kind in contract.events]
    types_by_name: dict[str, type[codec.Wire]] = {}
    while pending_types:
        wire_type = pending_types.pop()
        types_by_name[f"{wire_type.__module__}.{wire_type.__name__}"] = wire_type
        annotations_by_field = typing.get_type_hints(wire_type, include_extras=True)
        nested_types = [
            nested_type
            for field in wire_type.__struct_fields__
            for nested_type in _wire_types_in(annotations_by_field[field])
        ]
        pending_types += [
            nested_type
            for nested_type in nested_types
            if f"{nested_type.__module__}.{nested_type.__name__}" not in types_by_name
        ]
    return types_by_name


def _wire_types_in(annotation: object) -> list[type[codec.Wire]]:
    if isinstance(annotation, type) and issubclass(annotation, codec.Wire):
        return [annotation]
    return [wire_type for argument in typing.get_args(annotation) for wire_type in _wire_types_in(argument)]
