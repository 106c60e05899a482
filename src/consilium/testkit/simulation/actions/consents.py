"""Patients grant and revoke consents."""

from __future__ import annotations

from random import Random
from typing import Final, Self

from consilium.client.events import wait_until_visible
from consilium.client.operations.consent import consent
from consilium.client.operations.network.history import consents_of
from consilium.client.operations.records import records, writing
from consilium.client.session import Session
from consilium.contracts.kernel import classes
from consilium.contracts.kernel.switches import CARE_VERSION_MIN
from consilium.testkit.simulation.actions.people import DAY_MS, chart_readers, hospitals
from consilium.testkit.simulation.declarations import NOTHING_LOST, Action, Violation, pick, require
from consilium.testkit.simulation.facts import is_contended
from consilium.testkit.simulation.model import CATEGORIES, GENERAL, Provision
from consilium.testkit.simulation.world import World

FREQUENCY: Final = 1
ALL: Final = "all"
CATEGORY_CODES: Final = {GENERAL: classes.GENERAL, "hiv": classes.HIV, "psychiatry": classes.PSYCHIATRY}


class ConsentIds(dict[str, bytes]):
    """The ledger id of each acknowledged consent or block, by its name in the story."""


def categories_in(scope: str) -> frozenset[str]:
    """Return the categories of a scope, which is one category or `all`."""
    return CATEGORIES if scope == ALL else frozenset([scope])


async def compartment_of(session: Session, category: str) -> bytes:
    """Return the id of one of a patient's compartments."""
    return (await records.class_map_from(session, session.wallet)).compartment(CATEGORY_CODES[category])


class Grant(Action, frozen=True):
    """{patient} lets {grantee} read {scope} records for {days} days ({name})."""

    is_concurrent = True
    weight = 4
    name: str
    patient: str
    grantee: str
    scope: str
    days: int

    @classmethod
    def choose(cls, world: World, rng: Random) -> Self:
        return cls(
            f"consent {len(world.model.consents) + 1}",
            pick(rng, world.model.patients),
            pick(rng, [*hospitals(world), *chart_readers(world)]),
            rng.choice((GENERAL, GENERAL, ALL, ALL, "hiv")),
            rng.choice((2, 30, 400)),
        )

    async def run(self, world: World) -> None:
        session, grantee = world.patient(self.patient), world.identity(self.grantee)
        until_ms = session.clock_ms + self.days * DAY_MS
        compartments = None if self.scope == ALL else [await compartment_of(session, self.scope)]
        entry = Provision(self.patient, self.grantee, categories_in(self.scope), until_ms)
        world.model.consents[self.name] = entry
        with world.changing(entry.granted):
            world.state(ConsentIds)[self.name], _ = await consent.grant(
                session, grantee, ["TREAT"], not_after_ms=until_ms, compartments=compartments or "everything"
            )
        await self._expect_reason_to_write(world, session)

    async def _expect_reason_to_write(self, world: World, session: Session) -> None:
        """Check that a hospital that may read under the new consent may also write."""
        network, grantee = world.network, world.identity(self.grantee)
        if network.protocol < CARE_VERSION_MIN or network.faults or self.grantee not in world.members:
            return
        await wait_until_visible(session.rpc)
        if not await writing.lacks_reason(session, grantee, session.identity):
            return
        # The denials are fetched last, because an overlapping action may have just added one.
        consents = await consents_of(session.rpc, session.identity)
        if not any(line.effect == "deny" for line in consents) and not is_contended():
            raise Violation(NOTHING_LOST, f"{self.name} does not let {self.grantee} write confirmed records")


class Revoke(Action, frozen=True):
    """{patient} revokes {name}."""

    is_concurrent = True
    weight = 2
    patient: str
    name: str

    @classmethod
    def choose(cls, world: World, rng: Random) -> Self:
        consents = world.model.consents
        name = pick(rng, [name for name in consents if consents[name].revoked.holds is False])
        require(name in world.state(ConsentIds) and world.model.is_active(consents[name].patient))
        return cls(consents[name].patient, name)

    async def run(self, world: World) -> None:
        consent_id = require(world.state(ConsentIds).get(self.name))
        entry, session = world.model.consents[self.name], world.patient(self.patient)
        require(entry.revoked.holds is False)
        with world.changing(entry.revoked):
            await consent.revoke(session, consent_id)
