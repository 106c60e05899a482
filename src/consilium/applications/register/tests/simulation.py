"""Sponsors register trials and commit to protocols. Nobody can rewrite the history or read an unpublished file."""

from dataclasses import dataclass, field
from datetime import date

from consilium import sdk
from consilium.applications.register.model.registration import build_registration, to_json
from consilium.client import published_documents
from consilium.testkit.simulation.actions.people import hospitals
from consilium.testkit.simulation.attempts import Attempt, expect_off_chain, expect_sum
from consilium.testkit.simulation.declarations import NOTHING_LOST, USED_ONCE, Violation, invariant, require
from consilium.testkit.simulation.markers import markers_in, new_marker
from consilium.testkit.simulation.model import Fact, all_of, negate

FREQUENCY = 0.15
COMMITTEE = "West"


@dataclass
class Version:
    """An acknowledged registration or protocol. Only a protocol has a `code`."""

    sponsor: str
    trial: bytes
    number: int
    code: bytes | None = None
    recorded: Fact = field(default_factory=Fact)
    published: Fact = field(default_factory=Fact)
    approved: Fact = field(default_factory=Fact)


class Versions(dict):
    """The versions by their markers."""


def add_version(world, marker, version):
    """Add an acknowledged version. Its facts become certain once every node has it."""
    world.state(Versions)[marker] = version
    with world.changing(version.recorded, *([] if version.code else [version.published])):
        pass


class Register(Attempt, frozen=True):
    """{actor} registers its trial with the primary outcome {marker}."""

    opening = 1
    weight = 0.5
    marker: str

    @classmethod
    def candidates(cls, world, rng):
        return [cls(hospital, new_marker(rng)) for hospital in hospitals(world)]

    async def perform(self, world, session):
        protocol = {
            "identificationModule": {"briefTitle": "Walking", "orgStudyIdInfo": {"id": "WALK-1"}},
            "sponsorCollaboratorsModule": {"leadSponsor": {"name": f"{self.actor} Hospital"}},
            "outcomesModule": {"primaryOutcomes": [{"measure": self.marker, "timeFrame": "12 weeks"}]},
        }
        (result,) = await sdk.register.enter(session, [build_registration({"protocolSection": protocol})])
        if result.refusal:
            raise result.refusal
        for version in world.state(Versions).values():
            if version.sponsor == self.actor and version.recorded.holds and version.trial != result.trial:
                raise Violation(USED_ONCE, f"{self.actor}'s trial was registered twice")
        add_version(world, self.marker, Version(self.actor, result.trial, result.version))


class _VersionAttempt(Attempt, frozen=True):
    weight = 0.5
    marker: str

    @classmethod
    def candidates(cls, world, rng):
        versions = world.state(Versions)
        return [cls(actor, marker) for marker in versions for actor in (versions[marker].sponsor, COMMITTEE)]

    def version(self, world):
        return require(world.state(Versions).get(self.marker))


class Commit(_VersionAttempt, frozen=True):
    """{actor} tries to add the confidential protocol {protocol} to the trial that has the version {marker}."""

    protocol: str = ""

    @classmethod
    def candidates(cls, world, rng):
        return [cls(other.actor, other.marker, new_marker(rng)) for other in super().candidates(world, rng)]

    def is_allowed(self, world):
        return all_of(self.version(world).recorded.holds, self.actor == self.version(world).sponsor)

    async def perform(self, world, session):
        result = await sdk.register.commit(
            session, "protocol", self.protocol.encode(), self.version(world).trial
        )
        add_version(world, self.protocol, Version(self.actor, result.trial, result.version, result.code))


class Publish(_VersionAttempt, frozen=True):
    """{actor} tries to publish the version {marker}."""

    def is_allowed(self, world):
        version = self.version(world)
        return all_of(version.recorded.holds, negate(version.published.holds), self.actor == version.sponsor)

    def changes(self, world):
        return [self.version(world).published]

    async def perform(self, world, session):
        version, content = self.version(world), self.marker.encode()
        with world.attempt(False, "an altered protocol"):
            await sdk.register.open(session, version.trial, version.number, content + b" ", "text/plain")
        await sdk.register.open(session, version.trial, version.number, content, "text/plain")


class Approve(_VersionAttempt, frozen=True):
    """{actor} tries to approve the version {marker} as an ethics committee."""

    def is_allowed(self, world):
        version = self.version(world)
        return all_of(version.recorded.holds, negate(version.approved.holds), self.actor != version.sponsor)

    def changes(self, world):
        return [self.version(world).approved]

    async def perform(self, world, session):
        version = self.version(world)
        await sdk.register.approve(session, version.trial, version.number, date(2030, 1, 7))


class Withdraw(_VersionAttempt, frozen=True):
    """{actor} tries to withdraw the registration {marker}."""

    invariant_name = NOTHING_LOST

    @classmethod
    def candidates(cls, world, rng):
        return [attempt for attempt in super().candidates(world, rng) if not attempt.version(world).code]

    def is_allowed(self, world):
        return False

    async def perform(self, world, session):
        version = self.version(world)
        (history,) = await sdk.register.look(session.rpc, [version.trial])
        await published_documents.withdraw(session, history.said(version.number).version.document)


@invariant("end")
async def the_history_is_complete_and_unpublished_files_stay_secret(world):
    for marker, version in world.state(Versions).items():
        if version.published.holds is False:
            expect_off_chain(world, marker.encode(), f"the confidential protocol {marker}")
        for node in world.nodes:
            (history,) = await sdk.register.look(node, [version.trial])
            details = history.said(version.number)
            for description, count, fact in (
                ("approvals", len(details.standing), version.approved),
                ("published files", int(not details.is_closed), version.published),
            ):
                expect_sum(f"the number of {description} of {marker}", count, [(1, fact.holds)], NOTHING_LOST)
            if not version.code and marker not in markers_in(to_json(details.registration)):
                raise Violation(NOTHING_LOST, f"the registration {marker} has changed")
