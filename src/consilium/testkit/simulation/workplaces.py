"""What the applications' simulations share: their staff, their readers, and things that can be used only once."""

from __future__ import annotations

from collections.abc import Callable, Collection, Iterable, Iterator
from contextlib import contextmanager
from datetime import UTC, date, datetime
from http import HTTPStatus
from random import Random
from typing import ClassVar, Final, Self

from consilium.testkit.simulation.actions.blocks import Block
from consilium.testkit.simulation.actions.consents import ALL
from consilium.testkit.simulation.actions.people import DAY_MS, hire
from consilium.testkit.simulation.callers import HttpRefusal, Reply
from consilium.testkit.simulation.declarations import (
    NOTHING_LOST,
    USED_ONCE,
    Action,
    Violation,
    pick,
    require,
)
from consilium.testkit.simulation.facts import note_read, watch_prediction
from consilium.testkit.simulation.model import Answer, Fact, Item, Person, all_of, any_of, negate
from consilium.testkit.simulation.network import NAMES
from consilium.testkit.simulation.world import REFUSALS, World, supplied_markers

PERMIT_MS: Final = 5 * 365 * DAY_MS
"""The period of an accreditation or a permit, which outlasts a story."""
FIRST_ITEM_CHANCE: Final = 0.3
"""The chance at each step that an application without data gets its first item, on which its other actions depend."""
WITHHELD: Final = (HTTPStatus.FORBIDDEN, HTTPStatus.NOT_FOUND, HTTPStatus.GONE)


class _OpenWorkplaces(set[type[Action]]):
    """The set-up actions that have run."""


class SetUp(Action, frozen=True):
    """The first action of an application, which hires its staff and obtains its permits."""

    weight = 0
    is_interruptible = False
    is_preparation = True

    @classmethod
    def has_run(cls, world: World) -> bool:
        """Return whether the application is ready."""
        return cls in world.state(_OpenWorkplaces)

    @classmethod
    async def ensure(cls, world: World) -> None:
        """Prepare the application for another group, unless it is ready."""
        if not cls.has_run(world):
            await cls().run(world)

    @classmethod
    def is_due(cls, world: World, rng: Random) -> bool:
        return not cls.has_run(world) and not world.network.faults and set(NAMES) <= set(world.members)

    @classmethod
    def choose(cls, world: World, rng: Random) -> Self:
        return cls()

    async def run(self, world: World) -> None:
        require(self.is_due(world, Random(0)))
        await self.prepare(world)
        world.state(_OpenWorkplaces).add(type(self))

    async def prepare(self, world: World) -> None:
        """Hire the staff, and obtain the permits."""
        raise NotImplementedError


class BlockEmployee(Block, frozen=True):
    """A patient blocks an employee who has one of an application's `jobs`, entirely or for one category."""

    weight = 0.3
    jobs: ClassVar[tuple[str, ...]] = ()

    @classmethod
    def choose(cls, world: World, rng: Random) -> Self:
        reader = pick(rng, [name for name in world.model.staff if name.partition("-")[2] in cls.jobs])
        name, patient = f"block {len(world.model.blocks) + 1}", pick(rng, world.model.patients)
        return cls(name, patient, reader, rng.choice((ALL, "hiv")), 30)

    def sentence(self) -> str:
        return f"{self.patient} denies {self.reader} {self.scope} records for {self.days} days ({self.name})."


def employee(employer: str, job: str) -> str:
    """Return the name of the person who has a job at a member, such as `North-pharmacist`."""
    return f"{employer}-{job}"


async def employ(world: World, employer: str, job: str, *roles: str) -> bytes:
    """Hire a person for a job, and return their ledger id."""
    await hire(world, employee(employer, job), employer, *roles)
    return world.identity(employee(employer, job))


def today(world: World) -> date:
    """Return the simulated date."""
    return datetime.fromtimestamp(world.model.now_ms() / 1_000, UTC).date()


def staff_rule(
    world: World,
    patient: str,
    readers: Collection[str],
    *,
    needs_all_categories: bool = False,
    other_jobs: Collection[str] = (),
) -> Callable[[Person], Answer]:
    """Return the rule for an item in an application's register, which only some employees read.

    If the item could be in any category, a denial of any category withholds it. The readers' colleagues with
    `other_jobs` may receive it too, because another group has given them a role in the same application.
    """
    model = world.model

    def is_denied(name: str) -> Answer:
        if not needs_all_categories:
            return model.is_blocked(patient, name)
        note_read((patient, name))
        blocks = [
            block for block in model.blocks.values() if (block.patient, block.grantee) == (patient, name)
        ]
        return any_of(map(model.is_in_force, blocks))

    def rule(reader: Person) -> Answer:
        # The manual does not say whether the denial of a whole institution reaches its registers.
        has_other_denial = is_denied(reader.institution) is not False or model.has_merged_block(
            patient, reader
        )
        employer_may_read = None if has_other_denial else True
        employers = {name.partition("-")[0] for name in readers}
        is_colleague = reader.institution in employers and reader.name.partition("-")[2] in other_jobs
        return all_of(
            None if is_colleague else reader.name in readers,
            negate(is_denied(reader.name)),
            employer_may_read,
        )

    return rule


def may_read_copy(world: World, reader: Person, item: Item) -> Answer:
    """Return whether a person may receive the copy of an application's item that is in the general chart."""
    return all_of(
        world.model.allows(reader.name, Item(item.marker, item.patient, item.author, item.kind)), None
    )


def may_work_on(world: World, name: str, item: Item) -> Answer:
    """Return True if an employee may see an item, and otherwise None, because some writes are open to anybody."""
    return world.model.allows(name, item) or None


async def read_items(world: World, reader: str, path: str, items: Iterable[Item]) -> Reply:
    """Send a GET request, whose response must have each of the items that the reader is owed."""
    reply = await world.http(reader).get(path)
    if reply.status not in WITHHELD:
        reply.accepted()
    world.expect(NOTHING_LOST, reader, items, reply.body, f"{reply.route} (status {reply.status})")
    return reply


@contextmanager
def supplied_by_caller(world: World, items: Collection[Item]) -> Iterator[None]:
    """Do not check these items in responses, because the request itself has them, as a presented card does."""
    token = supplied_markers.set(supplied_markers.get() | {item.marker for item in items})
    try:
        yield
    finally:
        supplied_markers.reset(token)


@contextmanager
def attempt_use(use: Fact, is_allowed: Answer, description: str) -> Iterator[None]:
    """Check that the product accepts a use if the model allows it, and refuses it if the model forbids it.

    An acknowledged use is certain at once, because not even a node that lags behind may accept a second one. An
    expected refusal ends the block without an error.
    """
    is_outdated, was_used = watch_prediction(), use.holds
    if is_allowed is not False:
        use.holds = use.holds or None
    try:
        yield
    except REFUSALS as refusal:
        if isinstance(refusal, HttpRefusal) and refusal.reply.status == HTTPStatus.CONFLICT:
            use.holds = was_used
        if is_allowed:
            raise
    else:
        if is_allowed is False and not is_outdated():
            raise Violation(USED_ONCE, f"the product accepted {description}")
        use.holds = True


class Total:
    """The least and the greatest sum of some amounts, each of which counts if its answer is True."""

    def __init__(self, amounts: Iterable[tuple[int, Answer]]) -> None:
        ranges = [
            (min(amount, 0), max(amount, 0)) if counts is None else (amount * counts, amount * counts)
            for amount, counts in amounts
        ]
        self.least = sum(least for least, _ in ranges)
        self.greatest = sum(greatest for _, greatest in ranges)

    def is_at_least(self, amount: int) -> Answer:
        """Return whether the sum reaches an amount."""
        return True if self.least >= amount else False if self.greatest < amount else None

    def check(self, reported_sum: int, description: str) -> None:
        """Raise Violation unless the product's sum is possible."""
        if not self.least <= reported_sum <= self.greatest:
            detail = f"{description} is {reported_sum}, but it should be from {self.least} to {self.greatest}"
            raise Violation(USED_ONCE, detail)
