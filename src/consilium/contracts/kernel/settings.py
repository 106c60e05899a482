"""Settings: the network-wide parameters that the contracts read.

The genesis document may set them; otherwise the defaults apply. They form one state entry, so a later vote changes
them for all contracts together.
"""

from __future__ import annotations

from typing import Annotated, Final

import msgspec

from consilium.contracts.kernel import fields, keys
from consilium.contracts.kernel.operation import (
    Contract,
    EventKind,
    OperationSpec,
    Slot,
)
from consilium.contracts.kernel.purposes import (
    Purpose,
    covers,
    require_purpose,
)
from consilium.ledger import codec
from consilium.ledger.errors import Refused
from consilium.ledger.execution import OperationContext
from consilium.ledger.state import StateReader

HOUR_MS: Final = 60 * 60 * 1000
DAY_MS: Final = 24 * HOUR_MS
POLICY_PURPOSES_MAX: Final = 16
THRESHOLD_MAX: Final = 16
PERIOD_MS_MAX: Final = 3_660 * DAY_MS
ALARM_COUNT_MAX: Final = 64

ALWAYS_CONSENT: Final = ("HMARKT", "HRESCH")
"""The purposes that always need consent and that no default policy may allow: marketing and research."""

Period = Annotated[int, msgspec.Meta(ge=1, le=PERIOD_MS_MAX)]


class Settings(codec.Wire, frozen=True):
    """`settings.found`: sets all network settings, at most once and only in the genesis document."""

    sensitive_threshold_min: Annotated[int, msgspec.Meta(ge=1, le=THRESHOLD_MAX), fields.RULE]
    policy_purposes: Annotated[list[Purpose], msgspec.Meta(max_length=POLICY_PURPOSES_MAX), fields.RULE]
    witness_required: Annotated[bool, fields.RULE]
    second_person: Annotated[bool, fields.RULE]
    glass_ms_max: Annotated[Period, fields.RULE]
    review_ms: Annotated[Period, fields.RULE]
    glass_alarm_count: Annotated[int, msgspec.Meta(ge=1, le=ALARM_COUNT_MAX), fields.RULE]
    glass_alarm_ms: Annotated[Period, fields.RULE]
    managed_consent_ms_max: Annotated[Period, fields.RULE]
    recovery_wait_ms: Annotated[Period, fields.RULE]
    emergency_summaries: Annotated[bool, fields.RULE]
    summary_report_ms: Annotated[Period, fields.RULE]


DEFAULTS: Final = Settings(
    sensitive_threshold_min=2,
    policy_purposes=["TREAT"],
    witness_required=True,
    second_person=True,
    glass_ms_max=4 * HOUR_MS,
    review_ms=3 * DAY_MS,
    glass_alarm_count=3,
    glass_alarm_ms=7 * DAY_MS,
    managed_consent_ms_max=90 * DAY_MS,
    recovery_wait_ms=3 * DAY_MS,
    emergency_summaries=False,
    summary_report_ms=24 * HOUR_MS,
)

SETTINGS: Final = Slot(keys.SETTINGS, (), Settings, 1_024)
CHANGED: Final = EventKind("settings.changed", Settings)


def current(state: StateReader) -> Settings:
    """Return the network's current settings."""
    return SETTINGS.get(state) or DEFAULTS


def veto_period_ms(state: StateReader) -> int:
    """Return the veto period of an account recovery, after which the new key becomes valid."""
    return current(state).recovery_wait_ms


def require_sound(settings: Settings) -> None:
    """Validate the settings' policy purposes. Raises Refused `settings.bad_policy` or `consent.unknown_purpose`."""
    for purpose in settings.policy_purposes:
        require_purpose(purpose)
        for consent_only_purpose in ALWAYS_CONSENT:
            if covers(consent_only_purpose, purpose) or covers(purpose, consent_only_purpose):
                raise Refused("settings.bad_policy", purpose)


def _set_at_genesis(body: Settings, context: OperationContext) -> None:
    require_sound(body)
    if SETTINGS.get(context.state) is not None:
        raise Refused("settings.already_founded")
    SETTINGS.put(context.state, body)


def change(new_settings: Settings, context: OperationContext) -> None:
    """Replace all settings. The caller must authorise the change. Raises Refused as `require_sound`."""
    require_sound(new_settings)
    SETTINGS.put(context.state, new_settings)
    CHANGED.emit(context, [context.sender], new_settings)


CONTRACT: Final = Contract(
    name="settings",
    operations=(OperationSpec("settings.found", Settings, _set_at_genesis, founding=True),),
    slots=(SETTINGS,),
    events=(CHANGED,),
)
