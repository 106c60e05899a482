"""Preferences: a patient's network-wide choices about emergency access and the default access policy.

`emergency_deny` denies every request with an emergency purpose, including break-glass. `opt_out` disables the
network's default policy for this patient. `summary_opt_out` prevents emergency summaries from being stored or
opened.

`preferences.set` writes all three, so it can overwrite a concurrent change from another device. From protocol
version 4, `preferences.change` writes only the given ones.
"""

from __future__ import annotations

from dataclasses import replace
from typing import Annotated, Final

import msgspec

from consilium.contracts.kernel import fields, keys
from consilium.contracts.kernel.operation import (
    ID_BYTES,
    Contract,
    EventKind,
    OperationSpec,
    Quota,
    Rank,
    Slot,
)
from consilium.contracts.people import identity
from consilium.ledger import codec
from consilium.ledger.errors import Refused
from consilium.ledger.execution import OperationContext
from consilium.ledger.state import StateReader


class Preferences(codec.Wire, frozen=True):
    """`preferences.set`: the patient sets all three preferences.

    A managing organisation, delegate or guardian cannot.
    """

    emergency_deny: Annotated[bool, fields.FLAG]
    opt_out: Annotated[bool, fields.FLAG]
    summary_opt_out: Annotated[bool, fields.FLAG] = False


class ChangePreferences(codec.Wire, frozen=True):
    """`preferences.change`: the patient changes preferences, and null leaves one unchanged.

    The result has all three.
    """

    emergency_deny: Annotated[bool | None, fields.FLAG]
    opt_out: Annotated[bool | None, fields.FLAG]
    summary_opt_out: Annotated[bool | None, fields.FLAG]


DEFAULTS: Final = Preferences(emergency_deny=False, opt_out=False, summary_opt_out=False)

PREFERENCES: Final = Slot(keys.PREFERENCES, (ID_BYTES,), Preferences, 16)
CHANGED: Final = EventKind("preferences.changed", Preferences)


def preferences_of(state: StateReader, patient: bytes) -> Preferences:
    """Return a patient's preferences. Any that was never set is False."""
    return PREFERENCES.get(state, patient) or DEFAULTS


def _set(body: Preferences, context: OperationContext) -> None:
    if identity.require(context.state, context.sender).kind != identity.PATIENT:
        raise Refused("consent.not_the_patient", context.sender.hex())
    PREFERENCES.put(context.state, body, context.sender)
    CHANGED.emit(context, [context.sender], body)


def _change(body: ChangePreferences, context: OperationContext) -> Preferences:
    changes = {name: value for name, value in msgspec.structs.asdict(body).items() if value is not None}
    new_preferences = msgspec.structs.replace(preferences_of(context.state, context.sender), **changes)
    _set(new_preferences, context)
    return new_preferences


RELEASED_CONTRACT: Final = Contract(
    name="preferences",
    operations=(
        OperationSpec(
            "preferences.set", Preferences, _set, rank=Rank.TAKES_RIGHTS, quota=Quota.NEVER_REFUSED
        ),
    ),
    slots=(PREFERENCES,),
    events=(CHANGED,),
)
"""The contract as of protocol versions 1 to 3."""

CONTRACT: Final = replace(
    RELEASED_CONTRACT,
    operations=(
        *RELEASED_CONTRACT.operations,
        OperationSpec(
            "preferences.change",
            ChangePreferences,
            _change,
            Preferences,
            rank=Rank.TAKES_RIGHTS,
            quota=Quota.NEVER_REFUSED,
        ),
    ),
)
