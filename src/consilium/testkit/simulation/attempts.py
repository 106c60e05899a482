"""A base class for the operations of an application's workflow, and checks that accept uncertain facts.

    class Close(Attempt, frozen=True):
        '''{actor} tries to close the table.'''

        @classmethod
        def candidates(cls, world, rng):
            return [cls(member) for member in world.members]

        def is_allowed(self, world):
            return self.actor == OWNER

        def changes(self, world):
            return [world.state(Table).closed]

        async def perform(self, world, session):
            await sdk.questions.close(session, world.state(Table).id)

Most stories then let the owner close the table, and some check that nobody else can.
"""

from __future__ import annotations

from collections.abc import Iterable, Sequence
from contextlib import suppress
from random import Random
from typing import ClassVar, Final, Self

from consilium.client.session import Session
from consilium.testkit.simulation.declarations import (
    ONLY_ALLOWED,
    USED_ONCE,
    Action,
    Skip,
    Violation,
    pick,
    require,
)
from consilium.testkit.simulation.facts import watch_prediction
from consilium.testkit.simulation.model import Answer, Fact
from consilium.testkit.simulation.world import World

ALLOWED_SHARE: Final = 0.6
"""How often an attempt is chosen from the allowed candidates only."""


class Procedure(Action, frozen=True):
    """A procedure without fields that runs only while no fault is in effect, by default at the story's beginning."""

    weight = 0
    opening = 1
    is_interruptible = False

    @classmethod
    def choose(cls, world: World, rng: Random) -> Self:
        require(not world.network.faults and cls.is_possible(world))
        return cls()

    @classmethod
    def is_possible(cls, world: World) -> bool:
        """Return whether the procedure's preconditions hold. Raises Skip."""
        return True

    async def run(self, world: World) -> None:
        require(not world.network.faults and self.is_possible(world))
        await self.perform(world)

    async def perform(self, world: World) -> None:
        """Call the product, and update the model."""
        raise NotImplementedError


class Attempt(Action, frozen=True):
    """An operation by a member or a patient, which the product must accept exactly if the model allows it."""

    urgency: ClassVar[float] = 0.0
    """The probability that the action comes next while a candidate is allowed, so that workflows finish."""
    invariant_name: ClassVar[str] = ONLY_ALLOWED
    """The invariant that breaks if the product accepts a forbidden attempt."""
    actor: str

    @classmethod
    def candidates(cls, world: World, rng: Random) -> Sequence[Self]:
        """Return the attempts that the story could make now, including forbidden ones. Raises Skip."""
        raise NotImplementedError

    def is_allowed(self, world: World) -> Answer:
        """Return whether the product must accept the attempt. Raises Skip."""
        return True

    def changes(self, world: World) -> Iterable[Fact]:
        """Return the facts that hold after a success. This is called once, unless the attempt must fail."""
        return ()

    async def perform(self, world: World, session: Session) -> None:
        """Call the product with the actor's session, and check its result."""
        raise NotImplementedError

    @classmethod
    def is_due(cls, world: World, rng: Random) -> bool:
        with suppress(Skip):
            return rng.random() < cls.urgency and bool(cls._allowed(world, cls.candidates(world, rng)))
        return False

    @classmethod
    def choose(cls, world: World, rng: Random) -> Self:
        candidates = [candidate for candidate in cls.candidates(world, rng) if candidate._can_act(world)]
        allowed_candidates = cls._allowed(world, candidates)
        return pick(
            rng, allowed_candidates if allowed_candidates and rng.random() < ALLOWED_SHARE else candidates
        )

    async def run(self, world: World) -> None:
        require(self._can_act(world))
        is_member = self.actor in world.members
        session = world.institution(self.actor).session if is_member else world.session(self.actor)
        is_allowed = self.is_allowed(world)
        is_outdated = watch_prediction()
        facts = () if is_allowed is False else self.changes(world)
        with world.attempt(is_allowed or None, self.sentence()), world.changing(*facts):
            await self.perform(world, session)
            if is_allowed is False:
                if not is_outdated():
                    raise Violation(self.invariant_name, f"the product accepted this: {self.sentence()}")
                with world.changing(*self.changes(world)):
                    pass  # An overlapping action has allowed the attempt.

    @classmethod
    def _allowed(cls, world: World, candidates: Iterable[Self]) -> list[Self]:
        return [
            candidate for candidate in candidates if candidate._can_act(world) and candidate.is_allowed(world)
        ]

    def _can_act(self, world: World) -> bool:
        return self.actor in world.members or world.model.is_active(self.actor)


def is_before(world: World, deadline_ms: int, rounding_ms: int = 0) -> Answer:
    """Return whether a deadline, which the product may round up, is in the future.

    During a fault, the newest block may be much older than the clock.
    """
    if world.model.is_before(deadline_ms):
        return True
    return (
        None
        if world.network.faults or world.model.is_before(deadline_ms + rounding_ms) is not False
        else False
    )


def bounds_of(amounts: Iterable[tuple[int, Answer]]) -> tuple[int, int]:
    """Return the smallest and the largest sum of amounts, each of which counts if its answer is True."""
    pairs = list(amounts)
    return (
        sum(amount for amount, answer in pairs if answer),
        sum(amount for amount, answer in pairs if answer is not False),
    )


def is_below(limit: int, answers: Iterable[Answer]) -> Answer:
    """Return whether fewer than `limit` answers are True."""
    minimum, maximum = bounds_of((1, answer) for answer in answers)
    return True if maximum < limit else None if minimum < limit else False


def expect_sum(
    description: str, actual: int, amounts: Iterable[tuple[int, Answer]], invariant_name: str = USED_ONCE
) -> None:
    """Check a number, such as a balance, against the amounts that should have added up to it."""
    minimum, maximum = bounds_of(amounts)
    if not minimum <= actual <= maximum:
        expected = minimum if minimum == maximum else f"{minimum} to {maximum}"
        raise Violation(invariant_name, f"{description} is {actual} instead of {expected}")


def expect_off_chain(world: World, secret: bytes, description: str) -> None:
    """Check that no member's chain store contains these bytes."""
    for member in world.network.members:
        if any(secret in value for _, value in member.disk.stores["chain"].iterate(b"")):
            raise Violation(ONLY_ALLOWED, f"{member.name}'s chain contains {description}")
