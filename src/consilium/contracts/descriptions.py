"""Format contract decisions, operations and state as readable text for `receipt verify` and logs. Not part of
consensus.

Ids appear in hexadecimal unless the caller supplies a name. Times are block times in UTC. Pass a `registry` with
applications to describe their operations, results and entries too.
"""

from __future__ import annotations

from collections.abc import Mapping
from typing import Any, Final

from consilium.contracts.access.access import (
    UNKNOWN,
    Decision,
    Verdict,
)
from consilium.contracts.kernel.calendar import (
    DAY_MS,
    day_of,
)
from consilium.contracts.registry import Registry, default_registry
from consilium.contracts.writing.contributions import is_patient_supplied
from consilium.contracts.writing.reasons import NONE
from consilium.contracts.writing.writing import Written
from consilium.ledger import codec
from consilium.ledger.catalogue import CATALOGUE
from consilium.ledger.errors import Refused
from consilium.ledger.execution import OK, RESULT_BYTES_MAX, ReceiptLeaf
from consilium.ledger.transaction import OPERATION_BODY_BYTES_MAX, Operation

Names = Mapping[bytes, str]

_NO_NAMES: Final[Names] = {}
_SHARED: Final = default_registry()

BASES: Final[dict[str, str]] = {
    "break-glass": "in an emergency that was declared",
    "consent": "on the patient's consent",
    "deceased": "the patient or the reader has died",
    "denied": "the patient denied it",
    "unlicensed": "the reader's licence is revoked or expired",
    "emergency-deny": "the patient's emergency denial",
    "erased": "it was erased",
    "executor": "to the executor whom the patient named",
    "legal-mandate": "on a legal mandate",
    "no-basis": "nothing permits it",
    "policy": "on the network's policy",
    "representative": "to the patient or the patient's representative",
    "suspended": "the reader, its institution or the patient is suspended",
    UNKNOWN: "it does not exist, or is not visible yet",
}
"""The readable phrase for each reason why an access request is allowed or denied."""

REASONS: Final[dict[str, str]] = {
    "birth": "its author enrolled the patient",
    "emergency": "its author declared an emergency within a year",
    "none": "not confirmed: its author had no basis to write to this chart",
    "order": "a provider who treats the patient ordered it",
    "patient": "the patient asked for it",
    "representative": "its author represents or manages the patient",
    "treatment": "its author treats the patient, or did within a year",
}
"""The phrase that describes each basis for writing a record."""


def time_in_words(time_ms: int) -> str:
    """Format a block time (milliseconds since 1970) as a UTC date and time."""
    year, month, day = day_of(time_ms)
    ms_of_day = time_ms % DAY_MS
    seconds, millis = divmod(ms_of_day, 1_000)
    return (
        f"{year:04d}-{month:02d}-{day:02d} "
        f"{seconds // 3_600:02d}:{seconds // 60 % 60:02d}:{seconds % 60:02d}.{millis:03d} UTC"
    )


def describe_decision(decision: Decision, names: Names = _NO_NAMES) -> list[str]:
    """Describe an access decision: the requester, time and purpose, followed by one line per verdict."""
    reader = _display_name(decision.reader, names)
    employer = (
        ""
        if decision.institution is None
        else f" of institution {_display_name(decision.institution, names)}"
    )
    return [
        f"Reader {reader}{employer} asked on {time_in_words(decision.time_ms)} for purpose {decision.purpose}.",
        f"Signed with key {decision.key.hex()}; to be released to key {decision.ephemeral.hex()}.",
        *(describe_verdict(verdict, names) for verdict in decision.verdicts),
    ]


def describe_verdict(verdict: Verdict, names: Names = _NO_NAMES) -> str:
    """Describe one verdict in one line."""
    records_text = "everything" if verdict.records is None else _format_count(len(verdict.records), "record")
    compartment_text = (
        "" if verdict.compartment is None else f" in compartment {_display_name(verdict.compartment, names)}"
    )
    patient_text = "" if verdict.patient is None else f" of patient {_display_name(verdict.patient, names)}"
    basis = BASES.get(verdict.basis, verdict.basis)
    ground_text = "" if verdict.ground is None else f" ({_display_name(verdict.ground, names)})"
    conditions_text = ", subject to its conditions" if verdict.obligations else ""
    if verdict.allow:
        deadline_text = time_in_words(verdict.valid_until)
        return (
            f"ALLOW {records_text}{compartment_text}{patient_text}: {basis}{ground_text}{conditions_text}, "
            f"to be fetched before {deadline_text}."
        )
    return f"DENY {records_text}{compartment_text}{patient_text}: {basis}{ground_text}."


def describe_written(written: Written | None) -> str:
    """Describe why the author was entitled to write a record, and whether the record was later confirmed or hidden."""
    if written is None:
        return "recorded before the network required a basis for writing"
    if is_patient_supplied(written):
        return (
            "supplied by the patient"
            if written.practitioner is None
            else "supplied by the patient's representative"
        )
    if written.is_hidden:
        return "not confirmed, and hidden by the patient or a representative"
    if written.reason == NONE and written.is_confirmed:
        return "confirmed by the patient or a representative"
    return REASONS[written.reason]


def describe_operation(
    operation: Operation, names: Names = _NO_NAMES, registry: Registry = _SHARED
) -> list[str]:
    """Describe an operation as its name and one line per body field. Raises Refused if it is unknown or malformed."""
    spec = registry.operations.get(operation.name)
    if spec is None:
        raise Refused("transaction.unknown_operation", operation.name)
    body = codec.decode(operation.body, spec.body, OPERATION_BODY_BYTES_MAX)
    return [operation.name, *_describe_fields(body, names)]


def describe_result(
    operation_name: str, encoded_result: bytes, names: Names = _NO_NAMES, registry: Registry = _SHARED
) -> list[str]:
    """Describe the encoded result of the named operation. Raises Refused if it is unknown or malformed."""
    spec = registry.operations.get(operation_name)
    if spec is None:
        raise Refused("transaction.unknown_operation", operation_name)
    if spec.result is None:
        return [f"{operation_name} took effect."]
    return _describe(codec.decode(encoded_result, spec.result, RESULT_BYTES_MAX), names)


def describe_entry(
    key: bytes, value: bytes, names: Names = _NO_NAMES, registry: Registry = _SHARED
) -> list[str]:
    """Describe a state entry from its key and value.

    Raises Refused if no contract owns the key or the value is malformed.
    """
    slot = registry.slot_of(key)
    if slot is None or len(key) != len(slot.prefix) + sum(slot.parts):
        raise Refused("codec.malformed", "no contract stores entries under this key")
    return [f"{slot.kind.__name__} {key[len(slot.prefix) :].hex()}", *_describe(slot.decode(value), names)]


def describe_receipt(
    leaf: ReceiptLeaf, operations: list[Operation], names: Names = _NO_NAMES, registry: Registry = _SHARED
) -> list[str]:
    """Describe a transaction's outcome, given its receipt leaf and operations."""
    if leaf.code != OK:
        cause = CATALOGUE[leaf.code].cause if leaf.code in CATALOGUE else "an unknown code"
        failure_text = "" if leaf.failed is None else f" at operation {leaf.failed}"
        return [
            f"Transaction {leaf.transaction.hex()} was refused{failure_text} and changed nothing.",
            f"{leaf.code}: {cause}",
        ]
    lines = [f"Transaction {leaf.transaction.hex()} took effect."]
    for operation, result in zip(operations, leaf.results, strict=True):
        lines += describe_result(operation.name, result, names, registry)
    return lines


def _describe(struct: codec.Wire, names: Names) -> list[str]:
    return (
        describe_decision(struct, names) if isinstance(struct, Decision) else _describe_fields(struct, names)
    )


def _describe_fields(struct: codec.Wire, names: Names, indent: str = "  ") -> list[str]:
    lines: list[str] = []
    for field in struct.__struct_fields__:
        lines += _describe_field(field, getattr(struct, field), names, indent)
    return lines


def _describe_field(field_name: str, value: Any, names: Names, indent: str) -> list[str]:
    if isinstance(value, codec.Wire):
        return [
            f"{indent}{field_name}: {type(value).__name__}",
            *_describe_fields(value, names, indent + "  "),
        ]
    if isinstance(value, list) and any(isinstance(list_member, codec.Wire) for list_member in value):
        lines = [f"{indent}{field_name}:"]
        for list_member in value:
            lines += [
                f"{indent}- {type(list_member).__name__}",
                *_describe_fields(list_member, names, indent + "  "),
            ]
        return lines
    if isinstance(value, list):
        return [
            f"{indent}{field_name}: "
            f"{', '.join(_format_scalar(field_name, list_member, names) for list_member in value) or 'none'}"
        ]
    return [f"{indent}{field_name}: {_format_scalar(field_name, value, names)}"]


def _format_scalar(field_name: str, value: Any, names: Names) -> str:
    if value is None:
        return "none"
    if isinstance(value, bytes):
        return _display_name(value, names)
    if isinstance(value, int) and (
        field_name.endswith("_ms") or field_name in ("not_before", "not_after", "valid_until")
    ):
        return time_in_words(value)
    return str(value)


def _display_name(identifier: bytes, names: Names) -> str:
    return names.get(identifier) or identifier.hex()


def _format_count(count: int, noun: str) -> str:
    return f"{count} {noun}" if count == 1 else f"{count} {noun}s"
