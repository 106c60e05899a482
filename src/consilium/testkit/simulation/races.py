"""Choose the actions that overlap another one, and aim most of them at the same patient.

For example, Ada revokes her consent for South. North first records a diagnosis that South can read only under that
consent. A doctor at South then reads the chart during the revocation, and again afterwards to reveal a stale cache.
"""

from __future__ import annotations

from collections.abc import Iterator, Sequence
from contextlib import suppress
from dataclasses import dataclass, field
from random import Random
from typing import Final

import msgspec

from consilium.testkit.simulation.actions import (
    blocks,
    charts,
    clock,
    consents,
    deaths,
    erasures,
    merges,
    operations,
)
from consilium.testkit.simulation.actions.people import DAY_MS, chart_readers, clinicians
from consilium.testkit.simulation.declarations import BUILT_IN_PACKAGE, Action, Skip, pick
from consilium.testkit.simulation.markers import new_marker
from consilium.testkit.simulation.model import GENERAL
from consilium.testkit.simulation.world import World

RIVAL_COUNTS: Final = (0, 1, 2, 3, 3, 4, 4)
AIMED_SHARE: Final = 0.6
PLANNED_SHARE: Final = 0.8
"""How often an action that has a planned race gets it, instead of random rivals."""
REVOKED_SHARE: Final = 0.3
"""How often a consent that begins a round is revoked in a race right afterwards."""
ERASED_SHARE: Final = 0.3
"""How often a patient erases a new record at once, while the gateway still has its own copy."""
NARROW_TYPES_MAX: Final = 12
NARROW_REPEATS: Final = 6
"""A story with only the basic actions repeats that race, because few timings reach the end of a read."""
CHOICES_MAX: Final = 40
SPANS_MS: Final = (5, 60, 60, 200)
"""The periods within which overlapping actions begin. A transaction takes about 30 ms."""
PLANNED_SPANS_MS: Final = (60, 300, 900)
DURING_READ_MS: Final = ((-30, 150), (150, 600), (150, 600))
"""When a change begins, relative to a read. A read takes about 100 ms, or 600 ms at a slow gateway."""
NEW_RECORD_SHARE: Final = 0.5
"""How often such a read first races with a new record, which the next read must show."""
RESTORE_SPAN_MS: Final = 2_500

_READS: Final = (charts.ReadAtGateway, charts.ReadWithKey)
TARGETS: Final[dict[type[Action], tuple[type[Action], ...]]] = {
    consents.Grant: _READS,
    consents.Revoke: _READS,
    blocks.Block: _READS,
    erasures.EraseRecord: _READS,
    erasures.ErasePatient: (charts.Write,),
    merges.MergePatients: (charts.Write,),
    merges.UndoMerge: (charts.Write,),
    operations.Restore: (charts.Write,),
}
"""The first rival of each action. The first rival of any other concurrent action is another one of its own type."""

TimedActions = list[tuple[int, Action]]
"""The actions of one round, each with the millisecond at which it begins."""


@dataclass
class _Plan:
    """The remaining rounds of the current race. Each one is chosen after the previous one has run."""

    rounds: Iterator[TimedActions] = field(default_factory=lambda: iter(()))


def with_rivals(
    action: Action, action_types: Sequence[type[Action]], world: World, rng: Random
) -> TimedActions:
    """Return the next round of an unfinished race, or else the first round of this action's race."""
    plan = world.state(_Plan)
    if not (actions := next(plan.rounds, None)):
        plan.rounds = _rounds(action, action_types, world, rng)
        actions = next(plan.rounds)
    first_ms = min(start_ms for start_ms, _ in actions)
    return sorted(
        ((start_ms - first_ms, member) for start_ms, member in actions),
        key=lambda timed_action: timed_action[0],
    )


def _rounds(
    action: Action, action_types: Sequence[type[Action]], world: World, rng: Random
) -> Iterator[TimedActions]:
    with suppress(Skip):
        if not action_types or rng.random() < PLANNED_SHARE:
            yield from _planned_rounds(action, action_types, world, rng)
            return
    actions = _random_overlap(action, action_types, world, rng)
    # A story has few patients to erase, so an erasure that is drawn for a plain read or write gets its own race.
    erasure = next((rival for _, rival in actions if isinstance(rival, erasures.ErasePatient)), None)
    if erasure and isinstance(action, (*_READS, charts.Write)):
        yield from _rounds(erasure, action_types, world, rng)
    else:
        yield actions


def _planned_rounds(
    action: Action, action_types: Sequence[type[Action]], world: World, rng: Random
) -> Iterator[TimedActions]:
    """Yield the rounds of a race whose order matters. Raises Skip, before the first round, if there is none."""
    is_narrow = len(action_types) <= NARROW_TYPES_MAX
    match action:
        case consents.Grant() if is_narrow or rng.random() < REVOKED_SHARE:
            for _ in range(NARROW_REPEATS if is_narrow else 1):
                name = f"consent {len(world.model.consents) + 1}"
                yield [(0, msgspec.structs.replace(action, name=name))]
                if name in world.state(consents.ConsentIds):
                    yield from _rounds(consents.Revoke(action.patient, name), (), world, rng)
        case consents.Revoke():
            consent = world.model.consents[action.name]
            yield from _read_during(
                action, consent.grantee, min(consent.categories, default=GENERAL), world, rng
            )
        case blocks.Block():
            category = min(consents.categories_in(action.scope))
            yield from _read_during(action, action.reader, category, world, rng)
        case charts.Write() if erasures.EraseRecord in action_types and rng.random() < ERASED_SHARE:
            yield [(0, action)]
            yield _random_overlap(
                erasures.EraseRecord(action.patient, action.marker), action_types, world, rng
            )
        case erasures.ErasePatient():
            yield from _work_during(action, action_types, world, rng)
        case merges.MergePatients():
            writers = _clinicians_at(action.hospital, world)
            yield _writes_during(action, writers, [action.survivor, action.retired], rng)
        case merges.UndoMerge():
            yield _writes_during(action, _clinicians_at(action.hospital, world), [action.retired], rng)
        case operations.Isolate():
            writer, patient = pick(rng, _clinicians_at(action.member, world)), pick(rng, world.model.patients)
            yield [(0, action)]
            yield [(0, charts.Write(writer, patient, GENERAL, new_marker(rng)))]
        case _ if not action.is_interruptible and action.__struct_fields__ == ("patient",):
            yield from _read_after(action, pick(rng, _patients_of(action, world)), world, rng)
        case _:
            raise Skip


def _clinicians_at(hospital: str, world: World) -> list[str]:
    return [name for name in clinicians(world) if world.person(name).institution == hospital]


def _read_during(
    change: consents.Revoke | blocks.Block, grantee: str, category: str, world: World, rng: Random
) -> Iterator[TimedActions]:
    """Let somebody who is losing access read another hospital's new record, during the change and after it."""
    employers = {name: world.person(name).institution for name in chart_readers(world)}
    reader = pick(rng, [name for name, employer in employers.items() if grantee in (name, employer)])
    writer = pick(rng, [name for name in clinicians(world) if employers[name] != employers[reader]])
    reads: list[Action] = [
        charts.ReadWithKey(reader, change.patient),
        *(
            charts.ReadAtGateway(reader, change.patient, route)
            for route in ("$everything", "$everything", "a search for diagnoses")
        ),
    ]
    read, new_record = rng.choice(reads), charts.Write(writer, change.patient, category, new_marker(rng))
    rivals: list[Action] = [new_record, change] if rng.random() < NEW_RECORD_SHARE else [change]
    for rival in rivals:
        # Without a new record, the read would end at once with the cached chart.
        yield [(0, charts.Write(writer, change.patient, category, new_marker(rng)))]
        yield [(0, read), (rng.randrange(*rng.choice(DURING_READ_MS)), rival)]
        yield [(0, read)]


def _read_after(event: Action, patient: str, world: World, rng: Random) -> Iterator[TimedActions]:
    """Share a new record before an event that may end consents, such as a lost phone, and request it afterwards."""
    reader = pick(rng, clinicians(world))
    colleagues = _clinicians_at(world.person(reader).institution, world)
    writer = pick(rng, [name for name in clinicians(world) if name not in colleagues])
    grant = consents.Grant(f"consent {len(world.model.consents) + 1}", patient, reader, GENERAL, days=400)
    yield [(0, grant), (0, charts.Write(writer, patient, GENERAL, new_marker(rng)))]
    yield [(0, event)]
    if isinstance(event, deaths.Die) and rng.choice((True, False)):
        yield [(0, clock.PassTime(hours=(deaths.VETO_MS // DAY_MS + 1) * 24))]
    yield [(0, charts.ReadAtGateway(reader, patient, "$everything"))]


def _work_during(
    erasure: erasures.ErasePatient, action_types: Sequence[type[Action]], world: World, rng: Random
) -> Iterator[TimedActions]:
    """Let a clinician and the applications store data about a patient, first before the erasure and then during it.

    The first round also logs the staff in. Otherwise, their requests would often arrive after the erasure.
    """
    writer = pick(rng, clinicians(world))
    types = [
        choice
        for choice in action_types
        if not choice.__module__.startswith(BUILT_IN_PACKAGE) and choice.weight
    ]

    def choose_work() -> list[Action]:
        work: list[Action] = [charts.Write(writer, erasure.patient, GENERAL, new_marker(rng))]
        for rival in _candidates(types, world, rng):
            is_aimed = erasure.patient in _patients_of(rival, world)
            if is_aimed and all(_can_join(rival, other, world) for other in (erasure, *work)):
                work.append(rival)
        return work[: max(RIVAL_COUNTS)]

    yield [(0, action) for action in choose_work()]
    span_ms = rng.choice(PLANNED_SPANS_MS)
    yield [
        (rng.randrange(span_ms), erasure),
        *((rng.randrange(span_ms // 2), action) for action in choose_work()),
    ]


def _candidates(types: Sequence[type[Action]], world: World, rng: Random) -> Iterator[Action]:
    """Yield random actions that are possible now."""
    for action_type in (
        rng.choices(types, [choice.weight for choice in types], k=CHOICES_MAX) if types else ()
    ):
        with suppress(Skip):
            yield action_type.choose(world, rng)


def _writes_during(action: Action, writers: list[str], patients: list[str], rng: Random) -> TimedActions:
    span_ms = rng.choice(SPANS_MS)
    writes = [
        charts.Write(name, rng.choice(patients), GENERAL, new_marker(rng))
        for name in writers[: max(RIVAL_COUNTS)]
    ]
    return [(rng.randrange(span_ms), member) for member in (action, *writes)]


def _random_overlap(
    action: Action, action_types: Sequence[type[Action]], world: World, rng: Random
) -> TimedActions:
    """Return an action and those that overlap it."""
    targets = next((types for leader, types in TARGETS.items() if isinstance(action, leader)), ())
    if not action.is_interruptible:
        action_types = targets
    targets = targets or ((type(action),) if action.is_concurrent and action.weight else ())
    actions, patients = [action], _patients_of(action, world)
    for index in range(rng.choice(RIVAL_COUNTS) if action_types else 0):
        is_aimed = index == 0 or rng.random() < AIMED_SHARE
        types = targets if targets and index == 0 else action_types
        for rival in (_with_own_name(choice, index + 1) for choice in _candidates(types, world, rng)):
            is_off_target = is_aimed and patients and not patients & _patients_of(rival, world)
            if index == 0 and type(rival) is type(action):  # Two dispenses must use one prescription.
                is_off_target = is_off_target or _items_of(rival, world) != _items_of(action, world)
            if not is_off_target and all(_can_join(rival, other, world) for other in actions):
                actions.append(rival)
                break
    span_ms = RESTORE_SPAN_MS if isinstance(action, operations.Restore) else rng.choice(SPANS_MS)
    return [(rng.randrange(span_ms) if member.is_interruptible else 0, member) for member in actions]


def _with_own_name(rival: Action, number: int) -> Action:
    """Rename a new consent or block, because all those of one round choose the same name."""
    if isinstance(rival, consents.Grant | blocks.Block):
        return msgspec.structs.replace(rival, name=f"{rival.name}.{number}")
    return rival


def _items_of(action: Action, world: World) -> set[str]:
    return {
        value
        for value in msgspec.structs.astuple(action)
        if isinstance(value, str) and value in world.model.items
    }


def _patients_of(action: Action, world: World) -> set[str]:
    names = [value for value in msgspec.structs.astuple(action) if isinstance(value, str)]
    names += [world.model.items[name].patient for name in names if name in world.model.items]
    return set(names).intersection(world.model.accounts)


def _user_of(action: Action) -> str:
    """Return the subject of an action's sentence."""
    return action.sentence().split()[0].rstrip(",")


def _workflow_of(action: Action) -> str:
    """Return the package of the application, or of the simulator, that declares an action."""
    return type(action).__module__.rpartition(".")[0]


def _can_join(rival: Action, action: Action, world: World) -> bool:
    if not rival.is_interruptible or _user_of(rival) == _user_of(action):
        return False
    if getattr(rival, "name", rival) == getattr(action, "name", action):
        return False
    if isinstance(action, operations.Restore):
        # A member that loses its machine may lose what it has acknowledged in the last quarter of a second.
        return world.person(_user_of(rival)).institution != action.member
    return rival.is_concurrent or action.is_concurrent or _workflow_of(rival) != _workflow_of(action)
