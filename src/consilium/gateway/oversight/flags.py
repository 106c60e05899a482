"""The rules that flag unusual access. Each looks at one staff member's accesses on one UTC day.

A flag is a reason to ask, and not a finding.
"""

from __future__ import annotations

from collections.abc import Iterable, Mapping, Sequence
from statistics import median
from typing import Annotated, Final, Literal

import msgspec

from consilium.contracts.access.treatment import Relationship
from consilium.gateway.oversight.accesses import BREAK_GLASS, Access
from consilium.gateway.oversight.event_scan import DAY_MS

BASELINE_DAYS: Final = 30
"""This is also the longest treatment relationship, so the same history shows all that were in force."""
EXEMPT_BASES: Final = frozenset({BREAK_GLASS, "legal-mandate", "policy", "representative"})
"""The ledger has checked a relationship or an authority for these bases, and every emergency has its own review."""

Rule = Literal["volume", "relationship", "denials"]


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
    """Return whether an access counts as opening a chart. A list looks up a name with a local read of one record."""
    return access.allowed and not (access.source == "local" and access.records == 1)


def find_flags(
    accesses: Iterable[Access], relationships: Iterable[Relationship], from_ms: int, limits: Thresholds
) -> list[Flag]:
    """Return the flags of the days from `from_ms` on, newest first, and add each rule to the accesses that met it.

    `accesses` and `relationships` must reach BASELINE_DAYS further back.
    """
    days: dict[str, dict[int, list[Access]]] = {}
    for access in accesses:
        if access.institution:  # Patients, relatives and guests have no employer.
            days.setdefault(access.reader, {}).setdefault(access.time_ms // DAY_MS, []).append(access)
    treating: dict[tuple[str, str], list[Relationship]] = {}
    for one in relationships:
        treating.setdefault((one.patient.hex(), one.institution.hex()), []).append(one)
    flags: list[Flag] = []
    for by_day in days.values():
        charts = {day: _charts(filter(opens_chart, some)) for day, some in by_day.items()}
        for day, some in by_day.items():
            if day * DAY_MS >= from_ms:
                earlier = [charts[one] for one in range(day - BASELINE_DAYS, day) if charts.get(one)]
                flags += _flags_of_day(some, earlier, treating, limits)
    return sorted(flags, key=lambda one: (-one.day_ms, -one.count, one.reader, one.rule))


def _flags_of_day(
    accesses: Sequence[Access],
    earlier: Sequence[int],
    treating: Mapping[tuple[str, str], Sequence[Relationship]],
    limits: Thresholds,
) -> Iterable[Flag]:
    opened = [one for one in accesses if opens_chart(one)]
    charts, usual = _charts(opened), median(earlier) if earlier else None
    is_many = charts >= limits.charts_min and charts > limits.charts_factor * (usual or 0)
    untreated = [one for one in opened if not _is_treating(one, treating)]
    denied = [one for one in accesses if not one.allowed]
    met: list[tuple[Rule, Sequence[Access], int]] = [
        ("volume", opened if is_many else [], charts),
        ("relationship", untreated, _charts(untreated)),
        ("denials", denied if len(denied) >= limits.denials_min else [], len(denied)),
    ]
    for rule, some, count in met:
        for access in some:
            access.flags.append(rule)
        if some:
            yield Flag(
                rule=rule,
                reader=some[0].reader,
                institution=some[0].institution,
                day_ms=some[0].time_ms // DAY_MS * DAY_MS,
                count=count,
                charts=charts,
                usual=usual,
                baseline_days=len(earlier),
            )


def _charts(accesses: Iterable[Access]) -> int:
    return len({one.patient for one in accesses})


def _is_treating(access: Access, treating: Mapping[tuple[str, str], Sequence[Relationship]]) -> bool:
    return not EXEMPT_BASES.isdisjoint(access.bases) or any(
        one.begun_ms <= access.time_ms < min(one.not_after, one.ended_ms or one.not_after)
        and (one.practitioners is None or bytes.fromhex(access.reader) in one.practitioners)
        for one in treating.get((access.patient, access.institution), ())
    )
