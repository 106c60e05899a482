"""The rules that flag unusual access. Each looks at one staff member's accesses on one UTC day.

A flag is a reason for an auditor to investigate. It does not prove misuse.
"""

from __future__ import annotations

from collections.abc import Callable, Iterable, Mapping, Sequence
from statistics import median
from typing import Annotated, Final, Literal

import msgspec

from consilium.contracts.access.treatment import Relationship
from consilium.gateway.oversight.accesses import BREAK_GLASS, Access
from consilium.gateway.oversight.event_scan import DAY_MS

BASELINE_DAYS: Final = 30
"""The number of earlier days with which the rules compare a person's accesses. No treatment relationship lasts longer,
so these days also include the start of every relationship that was in force.
"""
EXEMPT_BASES: Final = frozenset({BREAK_GLASS, "legal-mandate", "policy", "representative"})
"""The access bases that are exempt from the relationship rule. The ledger has already checked a relationship or an
authority for them, and every emergency has its own review.
"""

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
    """Return whether an access counts as a person's opening of a chart.

    A list looks up a name with a local read of one record. The gateway checks reminders and rewards as the institution,
    long after a visit and for many patients a day.
    """
    is_lookup = access.source == "local" and access.records == 1
    is_background_check = (access.reader, access.purpose) == (access.institution, "TREAT")
    return access.allowed and not is_lookup and not is_background_check


def find_flags(
    accesses: Iterable[Access],
    relationships: Iterable[Relationship],
    from_ms: int,
    limits: Thresholds,
    is_in_care: Callable[[Access], bool] = lambda access: False,
) -> list[Flag]:
    """Return the flags of the days from `from_ms` on, newest first, and add each rule to the accesses that met it.

    `accesses` and `relationships` must reach BASELINE_DAYS further back. `is_in_care` says whether a care
    relationship from the institution's daily work covers an access.
    """
    days_by_reader: dict[str, dict[int, list[Access]]] = {}
    for access in accesses:
        if access.institution:  # Patients, relatives and guests have no employer.
            days_by_reader.setdefault(access.reader, {}).setdefault(access.time_ms // DAY_MS, []).append(
                access
            )
    relationships_by_pair: dict[tuple[str, str], list[Relationship]] = {}
    for relationship in relationships:
        relationships_by_pair.setdefault(
            (relationship.patient.hex(), relationship.institution.hex()), []
        ).append(relationship)

    def is_related(access: Access) -> bool:
        return _is_treating(access, relationships_by_pair) or is_in_care(access)

    flags: list[Flag] = []
    for accesses_by_day in days_by_reader.values():
        chart_counts = {
            day: _count_charts(filter(opens_chart, day_accesses))
            for day, day_accesses in accesses_by_day.items()
        }
        for day, day_accesses in accesses_by_day.items():
            if day * DAY_MS >= from_ms:
                baseline_counts = [
                    chart_counts[earlier_day]
                    for earlier_day in range(day - BASELINE_DAYS, day)
                    if chart_counts.get(earlier_day)
                ]
                flags += _flags_of_day(day_accesses, baseline_counts, is_related, limits)
    return sorted(flags, key=lambda flag: (-flag.day_ms, -flag.count, flag.reader, flag.rule))


def _flags_of_day(
    accesses: Sequence[Access],
    baseline_counts: Sequence[int],
    is_related: Callable[[Access], bool],
    limits: Thresholds,
) -> Iterable[Flag]:
    chart_accesses = [access for access in accesses if opens_chart(access)]
    chart_count, usual_count = (
        _count_charts(chart_accesses),
        median(baseline_counts) if baseline_counts else None,
    )
    is_high_volume = chart_count >= limits.charts_min and chart_count > limits.charts_factor * (
        usual_count or 0
    )
    unrelated_accesses = [access for access in chart_accesses if not is_related(access)]
    denied_accesses = [access for access in accesses if not access.allowed]
    rule_matches: list[tuple[Rule, Sequence[Access], int]] = [
        ("volume", chart_accesses if is_high_volume else [], chart_count),
        ("relationship", unrelated_accesses, _count_charts(unrelated_accesses)),
        (
            "denials",
            denied_accesses if len(denied_accesses) >= limits.denials_min else [],
            len(denied_accesses),
        ),
    ]
    for rule, flagged_accesses, count in rule_matches:
        for access in flagged_accesses:
            access.flags.append(rule)
        if flagged_accesses:
            yield Flag(
                rule=rule,
                reader=flagged_accesses[0].reader,
                institution=flagged_accesses[0].institution,
                day_ms=flagged_accesses[0].time_ms // DAY_MS * DAY_MS,
                count=count,
                charts=chart_count,
                usual=usual_count,
                baseline_days=len(baseline_counts),
            )


def _count_charts(accesses: Iterable[Access]) -> int:
    return len({access.patient for access in accesses})


def _is_treating(
    access: Access, relationships_by_pair: Mapping[tuple[str, str], Sequence[Relationship]]
) -> bool:
    return not EXEMPT_BASES.isdisjoint(access.bases) or any(
        relationship.begun_ms
        <= access.time_ms
        < min(relationship.not_after, relationship.ended_ms or relationship.not_after)
        and (relationship.practitioners is None or bytes.fromhex(access.reader) in relationship.practitioners)
        for relationship in relationships_by_pair.get((access.patient, access.institution), ())
    )
