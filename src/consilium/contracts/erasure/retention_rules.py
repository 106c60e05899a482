"""Retention rules: an institution's standing declaration that the law makes it keep an application's data.

A rule applies to every erasure of a whole patient, whether or not the institution has data about that patient. Unlike
a hold, it therefore reveals nothing about one patient. It spares no record and no key share. Available from protocol
version 5.
"""

from __future__ import annotations

from dataclasses import replace
from typing import Annotated, Final

import msgspec

from consilium.contracts.erasure import retention
from consilium.contracts.erasure.erasure_types import ERASURES, RETENTION_RULES_MAX, KeptBack
from consilium.contracts.kernel import fields, keys
from consilium.contracts.kernel.operation import ID_BYTES, OperationSpec, Slot
from consilium.contracts.network.rules import Name
from consilium.contracts.people import identity
from consilium.contracts.records.tombstones import ERASED_PATIENTS
from consilium.ledger import codec
from consilium.ledger.crypto import Tag
from consilium.ledger.errors import Refused
from consilium.ledger.execution import OperationContext
from consilium.ledger.state import StateReader

RULES_PER_HOLDER_MAX: Final = 8

_RULE_ID: Final = Tag("consilium/retention-rule/1")

Period = Annotated[int, msgspec.Meta(ge=0, le=retention.HOLD_MS_MAX), fields.KEPT]


class DeclareRetention(codec.Wire, frozen=True):
    """`retention.declare`: an institution declares that it keeps an application's data for `period_ms` after each
    erasure of a whole patient. This replaces its earlier rule for the application, and a period of 0 withdraws it.
    """

    application: Name
    basis: Annotated[retention.HoldBasis, fields.BASIS]
    period_ms: Period


class RetentionRule(codec.Wire, frozen=True):
    """One institution's retention rule for the data of one application."""

    holder: fields.Who
    application: Name
    basis: Annotated[retention.HoldBasis, fields.BASIS]
    period_ms: Period


class RetentionRules(codec.Wire, frozen=True):
    """All institutions' current rules, oldest first. The entry remains after the last rule is withdrawn."""

    rules: Annotated[list[RetentionRule], msgspec.Meta(max_length=RETENTION_RULES_MAX), fields.KEPT]


RULES: Final = Slot(keys.RETENTION_RULES, (), RetentionRules, 12 * 1024)


def rule_id(application: str) -> bytes:
    """Return the hold id that represents an application's retention rules in an erasure's list of retained data."""
    return _RULE_ID.digest(application.encode())[:ID_BYTES]


def rules_in(state: StateReader) -> list[RetentionRule]:
    """Return the current rules."""
    stored_rules = RULES.get(state)
    return [] if stored_rules is None else stored_rules.rules


def kept_by_rules(state: StateReader, time_ms: int) -> list[KeptBack]:
    """Return the data that the current retention rules would retain if a patient were erased at `time_ms`."""
    return [
        KeptBack(None, rule_id(rule.application), rule.holder, rule.basis, time_ms + rule.period_ms)
        for rule in rules_in(state)
    ]


def retained_by(state: StateReader, institution: bytes, patient: bytes) -> dict[bytes, int]:
    """Return when each of an institution's rules stops retaining an erased patient's data, by rule id."""
    stored_tombstones = ERASED_PATIENTS.get(state, patient)
    tombstones = (
        [tombstone for tombstone in stored_tombstones.stones if institution not in tombstone.spared]
        if stored_tombstones is not None
        else []
    )
    erasure = ERASURES.get(state, tombstones[-1].erasure) if tombstones else None
    return {
        retained_data.hold: retained_data.not_after
        for retained_data in (erasure.kept if erasure else [])
        if retained_data.holder == institution
    }


def _declare(body: DeclareRetention, context: OperationContext) -> None:
    holder = context.sender
    if identity.require(context.state, holder).kind != identity.INSTITUTION:
        raise Refused("identity.not_an_institution", holder.hex())
    rules = [
        rule
        for rule in rules_in(context.state)
        if (rule.holder, rule.application) != (holder, body.application)
    ]
    if body.period_ms:
        sender_rule_count = sum(rule.holder == holder for rule in rules)
        if len(rules) >= RETENTION_RULES_MAX or sender_rule_count >= RULES_PER_HOLDER_MAX:
            raise Refused(
                "retention.too_many_rules",
                f"the network has {len(rules)} rules, of which the sender declared {sender_rule_count}",
            )
        rules.append(RetentionRule(holder, body.application, body.basis, body.period_ms))
    RULES.put(context.state, RetentionRules(rules))


CONTRACT: Final = replace(
    retention.CONTRACT,
    operations=(
        *retention.CONTRACT.operations,
        OperationSpec("retention.declare", DeclareRetention, _declare),
    ),
    slots=(*retention.CONTRACT.slots, RULES),
)
