"""Record-level consent conditions that must stay off the chain: resource type, author, period and labels.

These are also called *obligations*. The on-chain consent only flags that a provision has a condition, and holds the
digest of a document encrypted to the custodians. The contract decides what it can, and each custodian evaluates the
rest per record against the author's signed header, with the same code.

If a header has no period or its references were truncated, a condition may be undetermined. A denial then applies
and a permit does not.
"""

from __future__ import annotations

from collections.abc import Sequence
from dataclasses import dataclass
from enum import IntEnum
from typing import Annotated, Final

import msgspec

from consilium.ledger import codec

PROVISIONS_MAX: Final = 8
CONDITIONS_VERSION: Final = 1
CONDITIONS_BYTES_MAX: Final = 32 * 1024
NAMES_MAX: Final = 32
REFERENCES_MAX: Final = 64
NAME_CHARS_MAX: Final = 64
TIME_MS_MIN: Final = -62_135_596_800_000
TIME_MS_MAX: Final = 253_402_300_799_999

CONFIDENTIALITY: Final = ("U", "L", "M", "N", "R", "V")
"""The codes of HL7's v3-Confidentiality value set, ordered from unrestricted to very restricted."""

Name = Annotated[str, msgspec.Meta(min_length=1, max_length=NAME_CHARS_MAX)]
Names = Annotated[list[Name], msgspec.Meta(min_length=1, max_length=NAMES_MAX)]
Tags = Annotated[list[codec.Bytes16], msgspec.Meta(min_length=1, max_length=REFERENCES_MAX)]
Level = Annotated[int, msgspec.Meta(ge=0, lt=len(CONFIDENTIALITY))]
Time = Annotated[int, msgspec.Meta(ge=TIME_MS_MIN, le=TIME_MS_MAX)]


class Truth(IntEnum):
    """A three-valued truth value: no, maybe or yes."""

    NO = 0
    MAYBE = 1
    YES = 2


class Condition(codec.Wire, frozen=True):
    """The criteria that one provision requires of a record. All must hold, and None means no restriction.

    The hashed references in `instances` match the record itself, those in `authors` its author, and those in
    `related` the record or anything it refers to. `institutions` are authoring institutions' ids. The period is
    half-open. Levels are indexes into `CONFIDENTIALITY`.
    """

    provision: Annotated[int, msgspec.Meta(ge=0, lt=PROVISIONS_MAX)]
    resource_types: Names | None = None
    instances: Tags | None = None
    authors: Tags | None = None
    institutions: Tags | None = None
    related: Tags | None = None
    labels: Names | None = None
    level_min: Level | None = None
    level_max: Level | None = None
    period_start_ms: Time | None = None
    period_end_ms: Time | None = None


class Conditions(codec.Wire, frozen=True):
    """The conditions document whose digest is in a consent's `obligations`. `consent` binds it to that consent."""

    version: codec.Uint
    chain_id: codec.Bytes32
    consent: codec.Bytes16
    conditions: Annotated[list[Condition], msgspec.Meta(min_length=1, max_length=PROVISIONS_MAX)]

    def of(self, provision: int) -> Condition | None:
        """Return the condition for the provision at this index, or None."""
        for condition in self.conditions:
            if condition.provision == provision:
                return condition
        return None


@dataclass(frozen=True, slots=True)
class RecordFacts:
    """The attributes of a record that a custodian tests: its authoring institution and its header fields."""

    institution: bytes
    resource_type: str
    instances: tuple[bytes, ...]
    authors: tuple[bytes, ...] = ()
    related: tuple[bytes, ...] = ()
    labels: tuple[str, ...] = ()
    period_start_ms: int | None = None
    period_end_ms: int | None = None
    is_cut: bool = False


def meets(condition: Condition, facts: RecordFacts) -> Truth:
    """Return whether a record meets a condition, or MAYBE if its header cannot tell."""
    criterion_results = [
        _matches_any(condition.resource_types, [facts.resource_type], False),
        _matches_any(condition.instances, facts.instances, False),
        _matches_any(condition.institutions, [facts.institution], False),
        _matches_any(condition.authors, facts.authors, facts.is_cut),
        _matches_any(condition.related, (*facts.related, *facts.instances), facts.is_cut),
        _matches_any(condition.labels, facts.labels, facts.is_cut),
        _matches_level(condition, facts),
        _matches_period(condition, facts),
    ]
    return min(criterion_results)


def _matches_any(
    accepted_values: Sequence[str | bytes] | None, record_values: Sequence[str | bytes], is_truncated: bool
) -> Truth:
    if accepted_values is None or any(record_value in accepted_values for record_value in record_values):
        return Truth.YES
    return Truth.MAYBE if is_truncated else Truth.NO


def _matches_level(condition: Condition, facts: RecordFacts) -> Truth:
    if condition.level_min is None and condition.level_max is None:
        return Truth.YES
    levels = [CONFIDENTIALITY.index(label) for label in facts.labels if label in CONFIDENTIALITY]
    if not levels:
        return Truth.MAYBE
    level = max(levels)
    meets_minimum = condition.level_min is None or level >= condition.level_min
    meets_maximum = condition.level_max is None or level <= condition.level_max
    return Truth.YES if meets_minimum and meets_maximum else Truth.NO


def _matches_period(condition: Condition, facts: RecordFacts) -> Truth:
    """Return YES if the record's period is inside the condition's, NO if outside, and MAYBE if it overlaps or is
    unknown.
    """
    condition_start_ms, condition_end_ms = condition.period_start_ms, condition.period_end_ms
    if condition_start_ms is None and condition_end_ms is None:
        return Truth.YES
    record_start_ms, record_end_ms = facts.period_start_ms, facts.period_end_ms
    is_after = (
        condition_end_ms is not None and record_start_ms is not None and record_start_ms >= condition_end_ms
    )
    is_before = (
        condition_start_ms is not None and record_end_ms is not None and record_end_ms <= condition_start_ms
    )
    if is_after or is_before:
        return Truth.NO
    starts_inside = condition_start_ms is None or (
        record_start_ms is not None and record_start_ms >= condition_start_ms
    )
    ends_inside = condition_end_ms is None or (
        record_end_ms is not None and record_end_ms <= condition_end_ms
    )
    return Truth.YES if starts_inside and ends_inside else Truth.MAYBE
