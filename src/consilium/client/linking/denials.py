"""Compute the denials to copy from one account to a linked account.

A denial on either account applies to both, but linking must not remove access that the other account already
permits. A consent cannot exempt a reader from a denial without permitting access, and that permit would outlive the
original. A copied denial therefore omits the readers, compartments, purposes and times that an existing permit
covers, and is recomputed if that permit ends early.

A `AccessRegion` is a region of readers, purposes, compartments and time. `subtract_regions` subtracts boxes,
and `provisions`
converts the remainder to consent provisions.
"""

from __future__ import annotations

import itertools
from collections.abc import Callable, Iterable, Sequence
from dataclasses import dataclass, replace
from typing import Final

import msgspec

from consilium.contracts.access.consent import (
    DENY,
    EVERYBODY,
    PERMIT,
    PURPOSES_PER_CONSENT_MAX,
    Consent,
    Provision,
)
from consilium.contracts.kernel.calendar import DAY_MS
from consilium.contracts.kernel.conditions import PROVISIONS_MAX
from consilium.contracts.kernel.purposes import PARENT, PURPOSES, upwards
from consilium.ledger.codec import UINT_MAX

EVERY_PURPOSE: Final = frozenset(PURPOSES)


@dataclass(frozen=True, slots=True)
class AccessRegion:
    """A region of access: one actor (or EVERYBODY), purposes, compartments (`places`) and a time range with an
    exclusive end.

    `purposes` lists every covered code, including descendants.
    """

    actor: bytes
    purposes: frozenset[str]
    places: frozenset[bytes]
    start_ms: int
    end_ms: int


Touches = Callable[[bytes, bytes], bool]
"""A predicate for whether two actor ids can cover the same reader."""
Places = Callable[[Sequence[bytes] | None], frozenset[bytes]]
"""A function that maps a provision's compartments (None for all) to those of the target account."""


def covered(purposes: Iterable[str] | None) -> frozenset[str]:
    """Return the given purpose codes and all their descendants. None means every purpose."""
    if purposes is None:
        return EVERY_PURPOSE
    named = {*purposes}
    return frozenset(one for one in PURPOSES if not named.isdisjoint(upwards(one)))


def boxes_of(provision: Provision, places: Places) -> list[AccessRegion]:
    """Convert a provision to one box per actor."""
    return [
        AccessRegion(
            actor,
            covered(provision.purposes),
            places(provision.compartments),
            provision.not_before,
            provision.not_after,
        )
        for actor in provision.actors or [EVERYBODY]
    ]


def permitted(consent: Consent, places: Places) -> list[AccessRegion]:
    """Return the boxes that a consent permits, ignoring its exceptions."""
    found = [boxes_of(one, places) for one in consent.provisions if one.effect == PERMIT]
    return [box for boxes in found for box in boxes]


def denied(consent: Consent, places: Places, touches: Touches) -> list[AccessRegion]:
    """Return the boxes that a consent denies unconditionally, minus its exceptions.

    Times are rounded to whole UTC days, because denials that end in the same millisecond would reveal that two
    accounts are linked.
    """
    found = []
    for provision in consent.provisions:
        if provision.effect != DENY or provision.conditional:
            continue
        exceptions = [
            _whole_days(box)
            for one in consent.provisions
            if one.effect == PERMIT and one.depth > provision.depth
            for box in boxes_of(one, places)
        ]
        for box in boxes_of(provision, places):
            found += subtract_regions(_whole_days(box), exceptions, touches)
    return found


def _whole_days(box: AccessRegion) -> AccessRegion:
    start_ms, end_ms = box.start_ms // DAY_MS * DAY_MS, -(-box.end_ms // DAY_MS) * DAY_MS
    return replace(box, start_ms=start_ms, end_ms=min(end_ms, UINT_MAX))


def subtract_regions(
    box: AccessRegion, openings: Iterable[AccessRegion], touches: Touches
) -> list[AccessRegion]:
    """Subtract permitted boxes from a box and return the remainder as disjoint boxes.

    A purpose remains only if all its descendants remain, because denying treatment also denies emergency treatment.
    """
    inside = [
        one
        for one in openings
        if touches(one.actor, box.actor) and one.start_ms < box.end_ms and box.start_ms < one.end_ms
    ]
    edges = {box.start_ms, box.end_ms}
    for one in inside:
        edges |= {max(one.start_ms, box.start_ms), min(one.end_ms, box.end_ms)}
    left: list[AccessRegion] = []
    for start_ms, end_ms in itertools.pairwise(sorted(edges)):
        open_then = [one for one in inside if one.start_ms <= start_ms < one.end_ms]
        together: dict[frozenset[str], set[bytes]] = {}
        for place in box.places:
            gone = {purpose for one in open_then if place in one.places for purpose in one.purposes}
            touched = {above for purpose in gone for above in upwards(purpose)}
            purposes = box.purposes - touched
            if purposes:
                together.setdefault(purposes, set()).add(place)
        left += [
            AccessRegion(box.actor, purposes, frozenset(places), start_ms, end_ms)
            for purposes, places in together.items()
        ]
    return _joined(left)


def _joined(boxes: Sequence[AccessRegion]) -> list[AccessRegion]:
    """Merge boxes that are adjacent in time and otherwise equal."""
    joined: list[AccessRegion] = []
    for box in boxes:
        for place, before in enumerate(joined):
            if (
                replace(before, start_ms=box.start_ms, end_ms=box.end_ms) == box
                and before.end_ms == box.start_ms
            ):
                joined[place] = replace(before, end_ms=box.end_ms)
                break
        else:
            joined.append(box)
    return joined


def provisions(
    boxes: Iterable[AccessRegion], every_place: frozenset[bytes], now_ms: int
) -> list[list[Provision]]:
    """Convert denied boxes to provisions that start no earlier than now, grouped into one list per consent and
    actor."""
    by_actor: dict[bytes, dict[AccessRegion, None]] = {}
    for box in boxes:
        if box.end_ms > now_ms:
            later = replace(box, start_ms=max(box.start_ms, now_ms))
            by_actor.setdefault(box.actor, {})[later] = None
    found = []
    for actor, of_actor in sorted(by_actor.items()):
        rules = [
            Provision(
                depth=1,
                effect=DENY,
                actors=None if actor == EVERYBODY else [actor],
                purposes=purposes,
                compartments=None if box.places == every_place else sorted(box.places),
                not_before=box.start_ms,
                not_after=box.end_ms,
                conditional=False,
            )
            for box in of_actor
            for purposes in _named(box.purposes)
        ]
        rules.sort(key=_order)
        found += [rules[start : start + PROVISIONS_MAX] for start in range(0, len(rules), PROVISIONS_MAX)]
    return [_rooted(rules) for rules in found]


def _order(rule: Provision) -> tuple[int, int, list[str], list[bytes]]:
    return rule.not_before, rule.not_after, rule.purposes or [], rule.compartments or []


def _rooted(rules: Sequence[Provision]) -> list[Provision]:
    return [msgspec.structs.replace(rules[0], depth=0), *rules[1:]]


def _named(purposes: frozenset[str]) -> list[list[str] | None]:
    """Return the minimal codes that cover these purposes, in groups that each fit one provision."""
    if purposes == EVERY_PURPOSE:
        return [None]
    top = sorted(one for one in purposes if PARENT.get(one) not in purposes)
    return [
        top[start : start + PURPOSES_PER_CONSENT_MAX]
        for start in range(0, len(top), PURPOSES_PER_CONSENT_MAX)
    ]
