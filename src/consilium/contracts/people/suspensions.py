"""The record of what a patient's lost keys had granted, which stays suspended until the patient confirms it.

`access.lost_keys` writes this entry, from protocol version 7. Under earlier versions, nothing is suspended.
"""

from __future__ import annotations

from typing import Annotated, Final

import msgspec

from consilium.contracts.kernel import fields, keys
from consilium.contracts.kernel.classes import CLASSES_MAX
from consilium.contracts.kernel.operation import ID_BYTES, Slot
from consilium.contracts.people import representation
from consilium.ledger import codec
from consilium.ledger.state import StateReader

SUSPENDED_REPRESENTATIVES_MAX: Final = 2 * representation.REPRESENTATIVES_MAX
"""Twice an account's limit, because a patient may lose their keys again before the review."""


class SuspendedExecutor(codec.Wire, frozen=True):
    """The executor whom a lost key had named, with the terms of `death.name_executor`."""

    executor: fields.Proxy
    compartments: Annotated[
        Annotated[list[codec.Bytes16], msgspec.Meta(min_length=1, max_length=CLASSES_MAX)] | None,
        fields.SCOPE,
    ]
    days: Annotated[codec.Uint, fields.PERIOD]


class Suspension(codec.Wire, frozen=True):
    """When a patient last replaced lost keys, and the appointments that wait for the patient's confirmation.

    The permits of consents that were granted until `replaced_ms` are suspended. The appointments are void if the
    account's `generation` has changed since, because an account claim ends them.
    """

    replaced_ms: fields.Time
    generation: fields.Count
    representatives: Annotated[
        list[representation.Representative],
        msgspec.Meta(max_length=SUSPENDED_REPRESENTATIVES_MAX),
        fields.PROXY,
    ]
    executor: Annotated[SuspendedExecutor | None, fields.PARTS]


SUSPENSIONS: Final = Slot(keys.SUSPENSION, (ID_BYTES,), Suspension, 2_048)


def predates_loss(state: StateReader, person: bytes, time_ms: int) -> bool:
    """Return whether a person has replaced lost keys at or after `time_ms`."""
    suspension = SUSPENSIONS.get(state, person)
    return suspension is not None and time_ms <= suspension.replaced_ms
