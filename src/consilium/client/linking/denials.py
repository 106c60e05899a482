"""Compute the denials to copy from one account to a linked account.

A denial on either account applies to both, but linking must not remove access that the other account already permits. A
consent cannot exempt a reader from a denial without permitting access, and that permit would outlive the original. A
copied denial therefore omits the readers, compartments, purposes and times that an existing permit covers, and is
recomputed if that permit ends early.

An `AccessRegion` is a region of readers, purposes, compartments and time. `subtract_regions` subtracts regions, and
`provisions` converts the remainder to consent provisions.
"""

from __future__ import annotations

import itertools
from collections.abc import Callable, Iterable, Sequence
from dataclasses import dataclass, replace
from typing import Final

import msgspec

from consilium.contracts.access.consent import (
    CONSENTS,
    DENY,
    EVERYBODY,
    PERMIT,
    PURPOSES_PER_CONSENT_MAX,
    Consent,
    Provision,
)
from consilium.contracts.kernel.calendar import DAY_MS
from consilium.contracts.kernel.conditions import PROVISIONS_MAX
from consilium.contracts.kernel.operation import ID_BYTES
from consilium.contracts.kernel.purposes import PARENT, PURPOSES, with_ancestors
from consilium.ledger.codec import UINT_MAX
from consilium.ledger.crypto import Tag
from consilium.ledger.state import StateReader

EVERY_PURPOSE: Final = frozenset(PURPOSES)
COPIES_MAX: Final = 4_096
"""The lifetime limit of denials copied from one account to another."""
_NUMBER_BYTES: Final = 2
_COPY: Final = Tag("consilium/copied-denial/2")


@dataclass(frozen=True, slots=True)
class AccessRegion:
    """A region of access: one actor (or EVERYBODY), purposes, compartments and a time range with an exclusive end.

    `purposes` lists every covered code, including descendants.
    """

    actor: bytes
    purposes: frozenset[str]
    compartments: frozenset[bytes]
    start_ms: int
    end_ms: int


ActorsOverlap = Callable[[bytes, bytes], bool]
"""A predicate for whether two actor ids can cover the same reader."""
CompartmentMapper = Callable[[Sequence[bytes] | None], frozenset[bytes]]
"""A function that maps a provision's compartments (None for all) to those of the target account."""


def encoded(copy_number: int) -> bytes:
    """Return the bytes from which a copy's id is derived."""
    return copy_number.to_bytes(_NUMBER_BYTES, "big")


def copy_id(end: bytes, encoded_number: bytes) -> bytes:
    """Return the id of a denial that was copied to the account whose half of the link has this `end`."""
    return _COPY.digest(end, encoded_number)[:ID_BYTES]


def copies_in(state: StateReader, end: bytes | None) -> list[Consent]:
    """Return the denials that have ever been copied to the account with this `end`."""
    consents = (CONSENTS.get(state, copy_id(end, encoded(number))) for number in range(COPIES_MAX) if end)
    return list(filter(None, itertools.takewhile(bool, consents)))


def covered(purposes: Iterable[str] | None) -> frozenset[str]:
    """Return the given purpose codes and all their descendants. None means every purpose."""
    if purposes is None:
        return EVERY_PURPOSE
    given_purposes = {*purposes}
    return frozenset(
        purpose for purpose in PURPOSES if not given_purposes.isdisjoint(with_ancestors(purpose))
    )


def regions_of(provision: Provision, map_compartments: CompartmentMapper) -> list[AccessRegion]:
    """Convert a consent provision to one `AccessRegion` (purposes, compartments and time range) for each actor that it
    names.
    """
    return [
        AccessRegion(
            actor,
            covered(provision.purposes),
            map_compartments(provision.compartments),
            provision.not_before,
            provision.not_after,
        )
        for actor in provision.actors or [EVERYBODY]
    ]


def permitted(consent: Consent, map_compartments: CompartmentMapper) -> list[AccessRegion]:
    """Return the combinations of reader, purposes, compartments and time that a consent permits, ignoring its
    exceptions.
    """
    region_lists = [
        regions_of(provision, map_compartments)
        for provision in consent.provisions
        if provision.effect == PERMIT
    ]
    return [region for regions in region_lists for region in regions]


def denied(
    consent: Consent, map_compartments: CompartmentMapper, actors_overlap: ActorsOverlap
) -> list[AccessRegion]:
    """Return the regions that a consent denies unconditionally, minus its exceptions.

    Times are rounded to whole UTC days, because denials that end in the same millisecond would reveal that two
    accounts are linked.
    """
    denied_regions = []
    for provision in consent.provisions:
        if provision.effect != DENY or provision.conditional:
            continue
        exceptions = [
            _whole_days(region)
            for exception in consent.provisions
            if exception.effect == PERMIT and exception.depth > provision.depth
            for region in regions_of(exception, map_compartments)
        ]
        for region in regions_of(provision, map_compartments):
            denied_regions += subtract_regions(_whole_days(region), exceptions, actors_overlap)
    return denied_regions


def _whole_days(region: AccessRegion) -> AccessRegion:
    start_ms, end_ms = region.start_ms // DAY_MS * DAY_MS, -(-region.end_ms // DAY_MS) * DAY_MS
    return replace(region, start_ms=start_ms, end_ms=min(end_ms, UINT_MAX))


def subtract_regions(
    region: AccessRegion, permits: Iterable[AccessRegion], actors_overlap: ActorsOverlap
) -> list[AccessRegion]:
    """Subtract permitted regions from a region, and return the remainder as disjoint regions.

    A purpose remains only if all its descendants remain, because denying treatment also denies emergency treatment.
    """
    overlapping_permits = [
        permit
        for permit in permits
        if actors_overlap(permit.actor, region.actor)
        and permit.start_ms < region.end_ms
        and region.start_ms < permit.end_ms
    ]
    time_boundaries = {region.start_ms, region.end_ms}
    for permit in overlapping_permits:
        time_boundaries |= {max(permit.start_ms, region.start_ms), min(permit.end_ms, region.end_ms)}
    remainder: list[AccessRegion] = []
    for start_ms, end_ms in itertools.pairwise(sorted(time_boundaries)):
        active_permits = [
            permit for permit in overlapping_permits if permit.start_ms <= start_ms < permit.end_ms
        ]
        compartments_by_purposes: dict[frozenset[str], set[bytes]] = {}
        for compartment in region.compartments:
            permitted_purposes = {
                purpose
                for permit in active_permits
                if compartment in permit.compartments
                for purpose in permit.purposes
            }
            affected_purposes = {
                ancestor for purpose in permitted_purposes for ancestor in with_ancestors(purpose)
            }
            purposes = region.purposes - affected_purposes
            if purposes:
                compartments_by_purposes.setdefault(purposes, set()).add(compartment)
        remainder += [
            AccessRegion(region.actor, purposes, frozenset(compartments), start_ms, end_ms)
            for purposes, compartments in compartments_by_purposes.items()
        ]
    return _merge_adjacent(remainder)


def _merge_adjacent(regions: Sequence[AccessRegion]) -> list[AccessRegion]:
    """Merge regions that are adjacent in time and otherwise equal."""
    merged_regions: list[AccessRegion] = []
    for region in regions:
        for index, earlier_region in enumerate(merged_regions):
            if (
                replace(earlier_region, start_ms=region.start_ms, end_ms=region.end_ms) == region
                and earlier_region.end_ms == region.start_ms
            ):
                merged_regions[index] = replace(earlier_region, end_ms=region.end_ms)
                break
        else:
            merged_regions.append(region)
    return merged_regions


def provisions(
    regions: Iterable[AccessRegion], all_compartments: frozenset[bytes], now_ms: int
) -> list[list[Provision]]:
    """Convert denied regions to provisions that start no earlier than now, grouped into one list per consent and
    actor.
    """
    regions_by_actor: dict[bytes, dict[AccessRegion, None]] = {}
    for region in regions:
        if region.end_ms > now_ms:
            clipped_region = replace(region, start_ms=max(region.start_ms, now_ms))
            regions_by_actor.setdefault(region.actor, {})[clipped_region] = None
    rule_groups = []
    for actor, actor_regions in sorted(regions_by_actor.items()):
        rules = [
            Provision(
                depth=1,
                effect=DENY,
                actors=None if actor == EVERYBODY else [actor],
                purposes=purposes,
                compartments=None if region.compartments == all_compartments else sorted(region.compartments),
                not_before=region.start_ms,
                not_after=region.end_ms,
                conditional=False,
            )
            for region in actor_regions
            for purposes in _purpose_groups(region.purposes)
        ]
        rules.sort(key=_order)
        rule_groups += [
            rules[start : start + PROVISIONS_MAX] for start in range(0, len(rules), PROVISIONS_MAX)
        ]
    return [_rooted(rules) for rules in rule_groups]


def _order(rule: Provision) -> tuple[int, int, list[str], list[bytes]]:
    return rule.not_before, rule.not_after, rule.purposes or [], rule.compartments or []


def _rooted(rules: Sequence[Provision]) -> list[Provision]:
    return [msgspec.structs.replace(rules[0], depth=0), *rules[1:]]


def _purpose_groups(purposes: frozenset[str]) -> list[list[str] | None]:
    """Return the minimal codes that cover these purposes, in groups that each fit one provision."""
    if purposes == EVERY_PURPOSE:
        return [None]
    top_purposes = sorted(purpose for purpose in purposes if PARENT.get(purpose) not in purposes)
    return [
        top_purposes[start : start + PURPOSES_PER_CONSENT_MAX]
        for start in range(0, len(top_purposes), PURPOSES_PER_CONSENT_MAX)
    ]
