"""The state entry of past and pending upgrades, which `rules` maintains.

It is separate from the votes, so that any contract can read it without depending on the consensus package.
"""

from __future__ import annotations

from typing import Annotated, Final

import msgspec

from consilium.contracts.kernel import fields, keys
from consilium.contracts.kernel.operation import Slot
from consilium.ledger import codec
from consilium.ledger.state import StateReader
from consilium.ledger.validators import VALIDATORS_MAX

SHARED: Final = "shared"
"""The name of the shared contracts, whose version is the protocol version."""
POWERS_VERSION_MIN: Final = 7
"""The first protocol version with the stricter rules for representatives, recoveries and the keys of the deceased."""
CARE_VERSION_MIN: Final = 8
"""The first protocol version in which a correction and a consent for treatment are bases for writing."""
SHARING_VERSION_MIN: Final = 10
"""The first protocol version with providers, and with the patient's choice about sharing."""
SWITCHES_MAX: Final = 96
WAITING_MAX: Final = 8
"""The maximum number of pending upgrades."""
NAME_CHARS_MAX: Final = 32
VERSION_MAX: Final = 65_535

Name = Annotated[
    str, msgspec.Meta(min_length=1, max_length=NAME_CHARS_MAX, pattern="^[a-z][a-z0-9_]*$"), fields.RULE
]
Version = Annotated[int, msgspec.Meta(ge=0, le=VERSION_MAX), fields.RULE]


class Rules(codec.Wire, frozen=True):
    """A version of the shared contracts or of an application. Version 0 means inactive."""

    name: Name
    version: Version


class Switch(codec.Wire, frozen=True):
    """A pending upgrade, with the institutions that approve it and the validators that are ready for it.

    Once `is_accepted` or `is_equipped` is true, it stays true. The entry cannot change from `from_ms` on.
    """

    name: Name
    version: Version
    from_ms: fields.Instant
    approvals: Annotated[list[codec.Bytes16], msgspec.Meta(max_length=VALIDATORS_MAX), fields.BALLOT]
    equipped: Annotated[list[codec.Bytes32], msgspec.Meta(max_length=VALIDATORS_MAX), fields.VALIDATOR]
    is_accepted: Annotated[bool, fields.BALLOT]
    is_equipped: Annotated[bool, fields.BALLOT]

    @property
    def is_due(self) -> bool:
        """Whether a quorum has approved the upgrade and a quorum of nodes supports it, so that it will activate at its
        scheduled time.
        """
        return self.is_accepted and self.is_equipped

    @property
    def rules(self) -> Rules:
        """The version that this upgrade activates."""
        return Rules(self.name, self.version)


class Switched(codec.Wire, frozen=True):
    """An upgrade whose activation time has passed. `is_due` says whether it took effect."""

    name: Name
    version: Version
    from_ms: fields.Instant
    is_due: Annotated[bool, fields.BALLOT]


class Switches(codec.Wire, frozen=True):
    """The state entry of past and pending upgrades, each list sorted by activation time."""

    past: Annotated[list[Switched], msgspec.Meta(max_length=SWITCHES_MAX), fields.RULE]
    waiting: Annotated[list[Switch], msgspec.Meta(max_length=WAITING_MAX), fields.RULE]


SWITCHES: Final = Slot(keys.RULES, (), Switches, 48 * 1024)
POWERS_DEFERRED: Final = keys.RULES + b"deferred"
"""A key that is present only while an operation runs in the last block before protocol version 7. It is never stored.

The parent's time selects a block's contracts, so the first block after the activation time still has the older version.
Nodes that lack version 7 execute that block too, and must get the same result.
"""
CARE_DEFERRED: Final = keys.RULES + b"deferred8"
"""The counterpart of POWERS_DEFERRED for the last block before protocol version 8."""
SHARING_DEFERRED: Final = keys.RULES + b"deferred10"
"""The counterpart of POWERS_DEFERRED for the last block before protocol version 10."""


def protocol_version(state: StateReader, time_ms: int) -> int:
    """Return the protocol version according to the upgrade entry alone.

    Return 0 if the state has no such entry, as in protocol versions 1 and 2.
    """
    switches = SWITCHES.get(state) or Switches([], [])
    upgrades: list[Switched | Switch] = [*switches.past, *switches.waiting]
    versions = [
        upgrade.version
        for upgrade in upgrades
        if upgrade.name == SHARED and upgrade.is_due and upgrade.from_ms <= time_ms
    ]
    return versions[-1] if versions else 0


def has_strict_powers(state: StateReader, time_ms: int) -> bool:
    """Return whether the network has activated the stricter rules for representatives, recoveries and deaths."""
    if protocol_version(state, time_ms) < POWERS_VERSION_MIN:
        return False
    is_strict_since_genesis = protocol_version(state, 0) >= POWERS_VERSION_MIN
    return is_strict_since_genesis or state.get(POWERS_DEFERRED) is None


def has_care_rules(state: StateReader, time_ms: int) -> bool:
    """Return whether the network has activated the rules of protocol version 8."""
    if protocol_version(state, time_ms) < CARE_VERSION_MIN:
        return False
    return protocol_version(state, 0) >= CARE_VERSION_MIN or state.get(CARE_DEFERRED) is None


def has_sharing_rules(state: StateReader, time_ms: int) -> bool:
    """Return whether the network has activated the rules of protocol version 10."""
    if protocol_version(state, time_ms) < SHARING_VERSION_MIN or not has_care_rules(state, time_ms):
        return False
    return protocol_version(state, 0) >= SHARING_VERSION_MIN or state.get(SHARING_DEFERRED) is None
