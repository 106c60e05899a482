"""Hospitals list their services. The directory shows only current listings, and only licensed clinicians."""

import json
from dataclasses import dataclass, field

from consilium import sdk
from consilium.client import Wallet, credentials, records
from consilium.testkit.simulation.actions.people import DAY_MS, ISSUER, hospitals
from consilium.testkit.simulation.attempts import Attempt, Procedure
from consilium.testkit.simulation.declarations import (
    NOTHING_LOST,
    ONLY_ALLOWED,
    Action,
    Violation,
    invariant,
    pick,
    require,
)
from consilium.testkit.simulation.markers import markers_in, new_marker
from consilium.testkit.simulation.model import Fact, Provision, all_of, any_of, negate

FREQUENCY = 0.15
EMPLOYER = "North"
DAYS_MAX = 90


@dataclass
class Listing:
    """The markers of a listing's service and clinician, and the period of each publication or renewal."""

    hospital: str
    service: str
    clinician: str
    periods: list = field(default_factory=list)


@dataclass
class Directory:
    """The listings, which all name the same dermatologist."""

    dermatologist: bytes = b""
    licence: bytes = b""
    licence_revoked: Fact = field(default_factory=Fact)
    listings: list = field(default_factory=list)

    def periods_of(self, hospital):
        return [
            period for listing in self.listings if listing.hospital == hospital for period in listing.periods
        ]


def is_current(period):
    """Return whether a period has been neither replaced nor removed. It may have lapsed."""
    return all_of(period.granted.holds, negate(period.revoked.holds))


def start_period(world, listing, days):
    """Add a period that replaces the hospital's earlier ones, and return the facts that change."""
    endings = [period.revoked for period in world.state(Directory).periods_of(listing.hospital)]
    listing.periods.append(Provision(listing.hospital, "", frozenset(), world.model.now_ms() + days * DAY_MS))
    return [listing.periods[-1].granted, *endings]


def check_results(world, content, route):
    directory, markers = world.state(Directory), markers_in(content)
    for listing in directory.listings:
        # A departure does not suspend an institution, so its listing stays until it expires.
        is_listed = any_of(map(world.model.is_in_force, listing.periods))
        is_licensed = all_of(listing.hospital == EMPLOYER, negate(directory.licence_revoked.holds))
        for marker, is_shown in (
            (listing.service, is_listed),
            (listing.clinician, all_of(is_listed, is_licensed)),
        ):
            if is_shown is not None and is_shown != (marker in markers):
                name, verb = (NOTHING_LOST, "lacks") if is_shown else (ONLY_ALLOWED, "shows")
                raise Violation(name, f"{route} {verb} {marker} of {listing.hospital}'s listing")


class HireDermatologist(Procedure, frozen=True):
    """North hires a licensed dermatologist."""

    is_preparation = True

    async def perform(self, world):
        directory, wallet = world.state(Directory), Wallet.create("dermatologist", "practitioner")
        await records.enrol(world.institution(EMPLOYER).session, "practitioner", wallet)
        await world.settle()
        until_ms = world.model.now_ms() + 3_650 * DAY_MS
        issuer = world.institution(ISSUER).session
        directory.licence, _ = await credentials.issue(issuer, wallet.identity, "licence", until_ms)
        directory.dermatologist = wallet.identity


class Publish(Attempt, frozen=True):
    """{actor} tries to list the service {service} and North's dermatologist {clinician} for {days} days."""

    opening = 1
    service: str
    clinician: str
    days: int

    @classmethod
    def candidates(cls, world, rng):
        markers = new_marker(rng), new_marker(rng)
        return [cls(actor, *markers, days) for actor in hospitals(world) for days in (10, 80, 120)]

    def is_allowed(self, world):
        require(world.state(Directory).dermatologist)
        return self.days <= DAYS_MAX

    def changes(self, world):
        world.state(Directory).listings.append(listing := Listing(self.actor, self.service, self.clinician))
        return start_period(world, listing, self.days)

    async def perform(self, world, session):
        identifier = {"system": "urn:consilium:identity", "value": world.state(Directory).dermatologist.hex()}
        resources = [
            {"resourceType": "HealthcareService", "id": "skin", "name": self.service},
            {
                "resourceType": "Practitioner",
                "id": "lee",
                "identifier": [identifier],
                "name": [{"text": self.clinician}],
            },
        ]
        entries = [{"resource": resource} for resource in resources]
        bundle = json.dumps({"resourceType": "Bundle", "type": "collection", "entry": entries}).encode()
        await sdk.directory.list(session, bundle, session.clock_ms + self.days * DAY_MS)


class _Maintenance(Attempt, frozen=True):
    weight = 0.4

    @classmethod
    def candidates(cls, world, rng):
        return [cls(hospital) for hospital in hospitals(world)]

    def is_allowed(self, world):
        return any_of(map(is_current, world.state(Directory).periods_of(self.actor)))


class Renew(_Maintenance, frozen=True):
    """{actor} tries to renew its listing for 30 days."""

    def changes(self, world):
        # After a fault, the model may not know which listing this would renew.
        require(self.is_allowed(world))
        listings = [listing for listing in world.state(Directory).listings if listing.hospital == self.actor]
        return start_period(world, listings[-1], 30)

    async def perform(self, world, session):
        await sdk.directory.renew(session, session.clock_ms + 30 * DAY_MS)


class Unlist(_Maintenance, frozen=True):
    """{actor} tries to remove its listing."""

    def changes(self, world):
        return [period.revoked for period in world.state(Directory).periods_of(self.actor)]

    async def perform(self, world, session):
        await sdk.directory.unlist(session)


class RevokeLicence(Attempt, frozen=True):
    """{actor} revokes the dermatologist's licence."""

    weight = 0.2

    @classmethod
    def candidates(cls, world, rng):
        return [cls(ISSUER)] if world.state(Directory).licence_revoked.holds is False else []

    def changes(self, world):
        require(world.state(Directory).licence)
        return [world.state(Directory).licence_revoked]

    async def perform(self, world, session):
        await credentials.revoke(session, world.state(Directory).licence)


class Search(Action, frozen=True):
    """A visitor searches the directory at {hospital}'s node and gateway."""

    is_interruptible = False
    hospital: str

    @classmethod
    def choose(cls, world, rng):
        require(not world.network.faults)
        return cls(pick(rng, hospitals(world)))

    async def run(self, world):
        hospital = world.institution(self.hospital)
        require(not world.network.faults)
        listings = await sdk.directory.listings(world.network.session(hospital, Wallet.create("visitor")))
        check_results(world, listings, "the directory")
        await hospital.start_gateway()
        visitor = world.caller("a visitor", hospital)
        replies = [
            await visitor.get(f"/apps/directory/fhir/{kind}")
            for kind in ("HealthcareService", "Practitioner")
        ]
        check_results(world, b" ".join(reply.accepted().body for reply in replies), "the FHIR API")


@invariant("end")
async def the_directory_shows_exactly_the_current_listings(world):
    if world.state(Directory).listings:
        await Search(EMPLOYER).run(world)
