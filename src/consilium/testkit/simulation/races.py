"""Choose the actions that overlap another one, and aim most of them at the same patient."""

from __future__ import annotations

from collections.abc import Sequence
from contextlib import suppress
from random import Random
from typing import Final

import msgspec

from consilium.testkit.simulation.actions import blocks, charts, consents, erasures, merges, operations
from consilium.testkit.simulation.declarations import Action, Skip
from consilium.testkit.simulation.world import World

RIVAL_COUNTS: Final = (0, 1, 2, 3, 3, 4, 4)
AIMED_SHARE: Final = 0.6
CHOICES_MAX: Final = 40
SPANS_MS: Final = (5, 60, 60, 200)
"""The periods within which overlapping actions begin. A transaction takes about 30 ms."""
RESTORE_SPAN_MS: Final = 2_500

_READS: Final = (charts.ReadAtGateway, charts.ReadWithKey)
TARGETS: Final[dict[type[Action], tuple[type[Action], ...]]] = {
    consents.Revoke: _READS,
    blocks.Block: _READS,
    erasures.EraseRecord: _READS,
    erasures.ErasePatient: (charts.Write,),
    merges.MergePatients: (charts.Write,),
    merges.UndoMerge: (charts.Write,),
    operations.Restore: (charts.Write,),
}
"""The first rival of each action. The first rival of any other concurrent action is another one of its own type."""


def with_rivals(
    action: Action, action_types: Sequence[type[Action]], world: World, rng: Random
) -> list[tuple[int, Action]]:
    """Return an action and those that overlap it, each with the millisecond at which it begins."""
    targets = next((types for leader, types in TARGETS.items() if isinstance(action, leader)), ())
    if not action.is_interruptible:
        action_types = targets
    targets = targets or ((type(action),) if action.is_concurrent and action.weight else ())
    actions, patients = [action], _patients_of(action, world)
    for index in range(rng.choice(RIVAL_COUNTS) if action_types else 0):
        is_aimed = index == 0 or rng.random() < AIMED_SHARE
        types = targets if targets and index == 0 else action_types
        for rival_type in rng.choices(types, [choice.weight for choice in types], k=CHOICES_MAX):
            with suppress(Skip):
                rival = rival_type.choose(world, rng)
                is_off_target = is_aimed and patients and not patients & _patients_of(rival, world)
                if not is_off_target and all(_can_join(rival, other, world) for other in actions):
                    actions.append(rival)
                    break
    span_ms = RESTORE_SPAN_MS if isinstance(action, operations.Restore) else rng.choice(SPANS_MS)
    starts_ms = [rng.randrange(span_ms) if member.is_interruptible else 0 for member in actions]
    timed_actions = [
        (start_ms - min(starts_ms), member) for start_ms, member in zip(starts_ms, actions, strict=True)
    ]
    return sorted(timed_actions, key=lambda timed_action: timed_action[0])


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
