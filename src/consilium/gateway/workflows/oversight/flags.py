"""The rules that flag unusual access. Each looks at one staff member's accesses on one UTC day.

A flag is a reason for an auditor to investigate. It does not prove misuse.
"""

from __future__ import annotations

from collections.abc import Iterable
from enum import IntEnum
from typing import Annotated, Final, Literal

import msgspec

from consilium.contracts.access.treatment import Relationship
from consilium.gateway.workflows.oversight.accesses import BREAK_GLASS, Access

BASELINE_DAYS: Final = 30
"""The number of earlier days with which the rules compare a person's accesses."""
EXEMPT_BASES: Final = frozenset({BREAK_GLASS, "legal-mandate", "policy", "representative"})
"""The access bases that are exempt from the relationship rule. The ledger has already checked a relationship or an
authority for them, and every emergency has its own review.
"""

Rule = Literal["volume", "relationship", "denials"]


class AccessKind(IntEnum):
    """How an access counts for the rules. The tables store these numbers."""

    OTHER = 0
    CHART = 1
    UNRELATED = 2
    DENIED = 3


CHART_KINDS: Final = (AccessKind.CHART.value, AccessKind.UNRELATED.value)
KINDS_BY_RULE: Final[dict[Rule, tuple[int, ...]]] = {
    "volume": CHART_KINDS,
    "relationship": (AccessKind.UNRELATED.value,),
    "denials": (AccessKind.DENIED.value,),
}


class Thresholds(msgspec.Struct, frozen=True, forbid_unknown_fields=True):
    """The table `[audit]` of `applications.toml`."""

    charts_min: Annotated[int, msgspec.Meta(ge=1)] = 10
    charts_factor: Annotated[int, msgspec.Meta(ge=1)] = 3
    denials_min: Annotated[int, msgspec.Meta(ge=1)] = 3


class Flag(msgspec.Struct, frozen=True, kw_only=True):
    """A rule that a person's accesses met on one day.

    Attributes:
        day_ms: The start of the UTC day.
        count: The charts opened, the charts opened without a relationship, or the denied requests.
        charts: All charts that the person opened that day.
        usual: The median of `charts` over the `baseline_days` on which the person opened any, or None.
    """

    rule: Rule
    reader: str
    institution: str
    day_ms: int
    count: int
    charts: int
    usual: float | None
    baseline_days: int


def opens_chart(access: Access) -> bool:
    """Return whether an access counts as a person's opening of a chart.

    A list looks up a name with a local read of one record. The gateway checks reminders and rewards as the institution,
    long after a visit and for many patients a day.
    """
    is_lookup = access.source == "local" and access.records == 1
    return access.allowed and not is_lookup and not _is_background_check(access)


def kind_of(access: Access, *, is_unrelated: bool) -> AccessKind:
    """Return how an access counts. Patients, relatives and guests have no employer, and are never flagged."""
    if not access.institution:
        return AccessKind.OTHER
    if opens_chart(access):
        return AccessKind.UNRELATED if is_unrelated else AccessKind.CHART
    return AccessKind.OTHER if access.allowed else AccessKind.DENIED


def needs_relationship(access: Access, own_institution: str) -> bool:
    """Return whether an institution applies the relationship rule to a read. It knows only its own staff's care."""
    is_own_staff = access.institution == own_institution and not _is_background_check(access)
    return is_own_staff and access.allowed and EXEMPT_BASES.isdisjoint(access.bases)


def is_treating(access: Access, relationships: Iterable[Relationship]) -> bool:
    """Return whether one of the ledger's treatment relationships covers an access."""
    return any(
        (relationship.patient.hex(), relationship.institution.hex()) == (access.patient, access.institution)
        and relationship.begun_ms
        <= access.time_ms
        < min(relationship.not_after, relationship.ended_ms or relationship.not_after)
        and (relationship.practitioners is None or bytes.fromhex(access.reader) in relationship.practitioners)
        for relationship in relationships
    )


def _is_background_check(access: Access) -> bool:
    return (access.reader, access.purpose) == (access.institution, "TREAT")
