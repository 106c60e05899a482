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
    """One institution's rule for one application."""

    holder: fields.Who
    application: Name
    basis: Annotated[retention.HoldBasis, fields.BASIS]
    period_ms: Period


class RetentionRules(codec.Wire, frozen=True):
    """All institutions' current rules, oldest first. The entry remains after the last rule is withdrawn."""

    rules: Annotated[list[RetentionRule], msgspec.Meta(max_length=RETENTION_RULES_MAX), fields.KEPT]


RULES: Final = Slot(keys.RETENTION_RULES, (), RetentionRules, 12 * 1024)


def rule_id(application: str) -> bytes:
    """Return the id under which an erasure lists the rules for an application among its holds."""
    return _RULE_ID.digest(application.encode())[:ID_BYTES]


def rules_in(state: StateReader) -> list[RetentionRule]:
    """Return the current rules."""
    found = RULES.get(state)
    return [] if found is None else found.rules


def kept_by_rules(state: StateReader, time_ms: int) -> list[KeptBack]:
    """Return what the current rules retain of a patient who is erased at `time_ms`."""
    return [
        KeptBack(None, rule_id(one.application), one.holder, one.basis, time_ms + one.period_ms)
        for one in rules_in(state)
    ]


def retained_by(state: StateReader, institution: bytes, patient: bytes) -> dict[bytes, int]:
    """Return when each of an institution's rules stops retaining an erased patient's data, by rule id."""
    found = ERASED_PATIENTS.get(state, patient)
    stones = [one for one in found.stones if institution not in one.spared] if found is not None else []
    known = ERASURES.get(state, stones[-1].erasure) if stones else None
    return {one.hold: one.not_after for one in (known.kept if known else []) if one.holder == institution}


def _declare(body: DeclareRetention, context: OperationContext) -> None:
    holder = context.sender
    if identity.require(context.state, holder).kind != identity.INSTITUTION:
        raise Refused("identity.not_an_institution", holder.hex())
    rules = [
        one for one in rules_in(context.state) if (one.holder, one.application) != (holder, body.application)
    ]
    if body.period_ms:
        own = sum(one.holder == holder for one in rules)
        if len(rules) >= RETENTION_RULES_MAX or own >= RULES_PER_HOLDER_MAX:
            raise Refused(
                "retention.too_many_rules",
                f"the network has {len(rules)} rules, of which the sender declared {own}",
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
