"""Patients read their logs, which must show every disclosure once."""

from __future__ import annotations

from collections import Counter
from random import Random
from typing import Final, Self

from consilium.client.operations.charts import disclosures, openings
from consilium.contracts.access.accounting import Decided
from consilium.testkit.simulation.declarations import LOGGED_ONCE, Action, Violation, invariant, pick
from consilium.testkit.simulation.world import World

FREQUENCY: Final = 1
MARGIN_MS: Final = 10 * 60_000
"""The log joins a person's reads into one entry until they pause for this long."""


async def check_log(world: World, patient: str) -> None:
    """Compare a patient's log with the disclosures that the model has seen."""
    log = await world.call(patient, openings.openings_of)
    accounting = await world.call(patient, disclosures.consult, world.identity(patient))
    decisions = Counter(
        (line.transaction, line.operation, line.content.verdict)
        for line in accounting.lines
        if isinstance(line.content, Decided)
    )
    if any(count > 1 for count in decisions.values()):
        raise Violation(LOGGED_ONCE, f"{patient}'s log repeats a decision")
    # An erasure deletes the institutions' own logs of their staff's reads.
    if world.network.faults or world.person(patient).erased.holds is not False:
        return
    for disclosure in world.model.disclosures:
        if disclosure.patient != patient or world.person(disclosure.reader).institution not in world.members:
            continue
        entries = [
            opening
            for opening in log.openings
            if opening.reader == world.identity(disclosure.reader)
            and opening.outcome != "refused"
            and opening.start_ms - MARGIN_MS <= disclosure.time_ms <= opening.end_ms + MARGIN_MS
        ]
        if not entries:
            detail = f"{patient}'s log lacks the read by {disclosure.reader} through {disclosure.route}"
            raise Violation(LOGGED_ONCE, f"{detail}; the unreachable logs are {list(log.errors.values())}")


class ReadLog(Action, frozen=True):
    """{patient} checks who has read the chart."""

    patient: str

    @classmethod
    def choose(cls, world: World, rng: Random) -> Self:
        return cls(pick(rng, world.model.accounts))

    async def run(self, world: World) -> None:
        await check_log(world, self.patient)


@invariant("end")
async def every_disclosure_is_logged(world: World) -> None:
    """Every patient reads their log."""
    for patient in world.model.accounts:
        await check_log(world, patient)
