"""One member's clock is wrong. The network must tolerate that, so a wrong clock excuses no refusal."""

from __future__ import annotations

from random import Random
from typing import Final, Self

from consilium.node.consensus.freshness import ASK_EVERY_S
from consilium.node.stores.backup import tip_of
from consilium.runtime.retry import Retry
from consilium.testkit.simulation.declarations import Action, Violation, invariant, pick, require
from consilium.testkit.simulation.loop import simulated_loop
from consilium.testkit.simulation.world import World

FREQUENCY: Final = 0.2
CORRECT_TIME: Final = "one wrong clock does not change the network's time"
ERRORS_S: Final = {"machine": (5, 45, 120), "node": (600, 8 * 3_600, 40 * 86_400)}
"""A node corrects its time with its peers' clocks. A gateway does not, and nodes allow it five minutes."""
TOLERANCE_MS: Final = 2_000
REPORT_POLL: Final = Retry(first_s=0.5, max_s=1.0, within_s=3 * ASK_EVERY_S)
SKEWED: Final = "wrong clock"


async def _expect_correct_reports(world: World) -> None:
    """Check that each node reports the error of its own clock, and uses the true time."""

    async def problem() -> str:
        for member in world.network.members:
            clock = (await member.rpc.status())["clock"]
            error_ms = simulated_loop().clock_errors_s.get(f"{member.name}'s node", 0) * 1_000
            if abs(difference_ms := clock["time_ms"] - world.model.now_ms()) > TOLERANCE_MS:
                raise Violation(
                    CORRECT_TIME, f"{member.name}'s corrected time is wrong by {difference_ms} ms"
                )
            if abs(clock["ahead_ms"] - error_ms) > TOLERANCE_MS:
                return (
                    f"{member.name} reports a clock error of {clock['ahead_ms']} ms instead of {error_ms} ms"
                )
        return ""

    if description := await REPORT_POLL.poll(problem, lambda description: not description):
        raise Violation(CORRECT_TIME, description)


class Skew(Action, frozen=True):
    """The clock of {member}'s {part} becomes wrong by {seconds:+} seconds."""

    weight = 3
    is_interruptible = False
    member: str
    part: str
    seconds: int

    @classmethod
    def choose(cls, world: World, rng: Random) -> Self:
        require(not world.network.faults and not simulated_loop().clock_errors_s)
        member, part = pick(rng, [*world.members, *world.members[:2]]), pick(rng, ERRORS_S)
        return cls(member, part, rng.choice(ERRORS_S[part]) * rng.choice((1, -1)))

    async def run(self, world: World) -> None:
        errors_s = simulated_loop().clock_errors_s
        require(not world.network.faults and not errors_s and self.member in world.members)
        for process in ("node", "gateway") if self.part == "machine" else ("node",):
            errors_s[f"{self.member}'s {process}"] = self.seconds
        world.network.events.add(SKEWED)
        await _expect_correct_reports(world)


class Synchronise(Action, frozen=True):
    """The operator corrects the wrong clock."""

    is_interruptible = False

    @classmethod
    def choose(cls, world: World, rng: Random) -> Self:
        require(not world.network.faults and simulated_loop().clock_errors_s)
        return cls()

    async def run(self, world: World) -> None:
        require(not world.network.faults)
        require(simulated_loop().clock_errors_s).clear()
        world.network.events.discard(SKEWED)
        await _expect_correct_reports(world)
        await world.network.jump(ASK_EVERY_S)  # The peers read the clock again before another one goes wrong.


@invariant("step")
async def no_block_is_from_the_future(world: World) -> None:
    """Check that a fast clock has not advanced the ledger's time, which would end consents early."""
    for member in world.network.members if simulated_loop().clock_errors_s else ():
        ahead_ms = tip_of(member.disk.stores["chain"]).time_ms - world.model.now_ms()
        if ahead_ms > TOLERANCE_MS:
            raise Violation(CORRECT_TIME, f"{member.name}'s newest block is {ahead_ms} ms in the future")
