"""West runs a blinded trial at North. Only the named institutions read its data and arms, and no entry is lost."""

from dataclasses import dataclass, field

from consilium import sdk
from consilium.applications.trials.client import accounts, data_entry, unblinded
from consilium.applications.trials.contract.trial import Design, Drawing
from consilium.applications.trials.database.store import Person, SiteLog
from consilium.applications.trials.database.values import FOLDER, SUFFIX
from consilium.applications.trials.model import participant_key
from consilium.client import contract_version
from consilium.testkit.simulation.actions import research
from consilium.testkit.simulation.actions.people import DAY_MS
from consilium.testkit.simulation.attempts import Attempt, Procedure, is_before
from consilium.testkit.simulation.declarations import NOTHING_LOST, USED_ONCE, Violation, invariant, require
from consilium.testkit.simulation.facts import is_disturbed
from consilium.testkit.simulation.markers import markers_in, new_marker
from consilium.testkit.simulation.model import Fact, Item, all_of, any_of, negate

FREQUENCY = 0.2
SITE, STATISTICIAN, COMMITTEE, SPONSOR = "North", "South", "East", "West"
"""The statistician is also the pharmacy, the emergency service and the monitoring committee."""
DATA_READERS = (SITE, STATISTICIAN, SPONSOR)
RECONSENT_MS = 10 * DAY_MS
UNBLINDING_CHANCE = 0.2


@dataclass
class Participant:
    """A participant. `arm` is the allocation that the pharmacy has read."""

    key: object = field(default_factory=participant_key.new)
    enrolled: Fact = field(default_factory=Fact)
    has_new_form: Fact = field(default_factory=Fact)
    randomised: Fact = field(default_factory=Fact)
    assigned: Fact = field(default_factory=Fact)
    left: Fact = field(default_factory=Fact)
    arm: int | None = None
    may_have_new_code: bool = False
    """A fault interrupted the veto of a new code, so the model knows neither her key nor her consent."""


class Trial:
    def __init__(self):
        self.id = self.reconsent_ms = None
        self.participants = {}
        self.entries = []
        self.submitted = {}
        """A Fact for the marker of each entry."""
        self.locked = Fact()
        self.is_revealed = False


def trial_in(world):
    require(world.state(Trial).id)
    return world.state(Trial)


def site_log(world):
    return SiteLog(world.institution(SITE).folder / FOLDER / f"{trial_in(world).id.hex()}{SUFFIX}")


async def submit_and_approve(world, trial_id, kind, content):
    version, _ = await sdk.trials.submit(world.institution(SPONSOR).session, trial_id, kind, content)
    await world.settle()
    await sdk.trials.approve(world.institution(COMMITTEE).session, trial_id, kind, version)
    await world.settle()


async def sign_current_form(world, session, key):
    trial = trial_in(world)
    form, until_ms = 2 if trial.reconsent_ms else 1, session.clock_ms + DAY_MS
    await sdk.trials.consent(
        session, key.consent(session.chain_id, trial.id, world.identity(SITE), form, until_ms=until_ms)
    )


class Begin(Procedure, frozen=True):
    """West begins a blinded trial at North. East approves it, and South draws the allocation list."""

    is_preparation = True

    async def perform(self, world):
        sponsor, committee, statistician = (
            world.institution(name).session for name in (SPONSOR, COMMITTEE, STATISTICIAN)
        )
        seeders, roles = [sponsor.identity, committee.identity], [statistician.identity] * 3
        drawing = Drawing(Design([1, 1], [4], 1, 40), seeders, *roles, True)
        trial_id, _ = await sdk.trials.begin(sponsor, committee.identity, drawing, numbered=False)
        await sdk.trials.admit(sponsor, trial_id, world.identity(SITE), statistician.identity)
        await submit_and_approve(world, trial_id, "protocol", b"Two medicines, 12 weeks.")
        await submit_and_approve(world, trial_id, "form", b"I take part.")
        for seeder in (sponsor, committee):
            await sdk.trials.commit(seeder, trial_id)
        await world.settle()
        await sdk.trials.draw(statistician, trial_id)
        world.state(Trial).id = trial_id


class AmendForm(Procedure, frozen=True):
    """West enforces a new consent form, which all participants must sign within ten days."""

    weight = 2
    opening = 0

    @classmethod
    def is_possible(cls, world):
        trial = trial_in(world)
        return not trial.reconsent_ms and trial.locked.holds is False and COMMITTEE in world.members

    async def perform(self, world):
        trial, sponsor = trial_in(world), world.institution(SPONSOR).session
        await submit_and_approve(world, trial.id, "form", b"I take part, and know of the new risk.")
        trial.reconsent_ms = world.model.now_ms() + RECONSENT_MS
        await sdk.trials.enforce(sponsor, trial.id, 2, again_by_ms=trial.reconsent_ms)


class Enrol(Attempt, frozen=True):
    """{actor} tries to enrol {patient} in the trial."""

    opening = 1
    weight = 0.5
    patient: str

    @classmethod
    def candidates(cls, world, rng):
        return [cls(SITE, name) for name in world.model.patients if name not in trial_in(world).participants]

    def is_allowed(self, world):
        require(world.model.is_active(self.patient) and self.patient not in trial_in(world).participants)
        return negate(trial_in(world).locked.holds)

    def changes(self, world):
        trial = trial_in(world)
        participant = trial.participants[self.patient] = Participant()
        return [participant.enrolled, *([participant.has_new_form] if trial.reconsent_ms else [])]

    async def perform(self, world, session):
        key = trial_in(world).participants.get(self.patient, Participant()).key
        async with site_log(world) as log:
            account = world.identity(self.patient)
            await log.save_person(Person(participant=key.participant, name=self.patient, patient=account))
        await sign_current_form(world, session, key)
        await accounts.declare_retention(session)
        await sdk.trials.enrol(session, key.participant)


class _ParticipantStep(Attempt, frozen=True):
    weight = 0.4
    actors = (SITE,)
    patient: str

    @classmethod
    def candidates(cls, world, rng):
        return [cls(actor, patient) for actor in cls.actors for patient in trial_in(world).participants]

    def participant(self, world):
        participant = require(trial_in(world).participants.get(self.patient))
        require(not participant.may_have_new_code)
        return participant

    def is_in_open_trial(self, world):
        participant = self.participant(world)
        return all_of(
            participant.enrolled.holds, negate(participant.left.holds), negate(trial_in(world).locked.holds)
        )

    def takes_part(self, world):
        deadline_ms = trial_in(world).reconsent_ms
        has_consent = not deadline_ms or any_of(
            (self.participant(world).has_new_form.holds, is_before(world, deadline_ms))
        )
        return all_of(self.is_in_open_trial(world), has_consent)


class Reconsent(_ParticipantStep, frozen=True):
    """{patient} tries to sign the new form through {actor}."""

    actors = (SITE, SPONSOR)
    urgency = 0.05

    @classmethod
    def candidates(cls, world, rng):
        require(trial_in(world).reconsent_ms)
        return [
            step
            for step in super().candidates(world, rng)
            if step.participant(world).has_new_form.holds is False
        ]

    def is_allowed(self, world):
        require(trial_in(world).reconsent_ms)
        return self.is_in_open_trial(world)

    def changes(self, world):
        return [self.participant(world).has_new_form]

    async def perform(self, world, session):
        await sign_current_form(world, session, self.participant(world).key)


class VetoNewCode(_ParticipantStep, frozen=True):
    """{actor} tries to consent for {patient} with a new code, which she vetoes."""

    weight = 0.2

    def is_allowed(self, world):
        require(self.is_in_open_trial(world))
        return self.is_in_open_trial(world)

    async def perform(self, world, session):
        trial, participant, new_key = trial_in(world), self.participant(world), participant_key.new()
        if await contract_version(session, "trials") < 2:
            return
        form, until_ms = 2 if trial.reconsent_ms else 1, session.clock_ms + DAY_MS
        signed_consent = new_key.consent(
            session.chain_id,
            trial.id,
            session.identity,
            form,
            until_ms=until_ms,
            participant=participant.key.participant,
        )
        participant.may_have_new_code = True
        await sdk.trials.consent(session, signed_consent)
        await sdk.trials.veto(
            session, participant.key.veto(session.chain_id, new_key.signing.public, until_ms=until_ms)
        )
        participant.may_have_new_code = False


class ReplaceOwnCode(_ParticipantStep, frozen=True):
    """{patient} replaces her code herself, and {actor} relays it."""

    weight = 0.2

    def is_allowed(self, world):
        require(self.is_in_open_trial(world))
        return self.is_in_open_trial(world)

    async def perform(self, world, session):
        participant, new_key = self.participant(world), participant_key.new()
        if await contract_version(session, "trials") < 2:
            return
        # The other steps know her by her first code, so she returns to it.
        participant.may_have_new_code = True
        for key, next_key in ((participant.key, new_key), (new_key, participant.key)):
            signed_replacement = key.replace_code(
                session.chain_id,
                next_key.signing.public,
                until_ms=session.clock_ms + DAY_MS,
                participant=participant.key.participant,
            )
            await sdk.trials.replace_code(session, signed_replacement)
        participant.may_have_new_code = False


class Randomise(_ParticipantStep, frozen=True):
    """{actor} tries to randomise {patient}, and South sends the allocation."""

    actors = (SITE, SPONSOR)
    urgency = 0.15
    invariant_name = USED_ONCE

    def is_allowed(self, world):
        return all_of(
            self.actor == SITE, self.takes_part(world), negate(self.participant(world).randomised.holds)
        )

    def changes(self, world):
        return [self.participant(world).randomised]

    async def perform(self, world, session):
        participant = self.participant(world)
        await sdk.trials.randomise(session, participant.key.participant)
        if STATISTICIAN in world.members:
            await world.settle()
            statistician = world.institution(STATISTICIAN).session
            assigned_ids = await sdk.trials.assign(statistician, trial_in(world).id)
            # During a fault, the statistician's node may lack the randomisation, and then it sends nothing.
            if participant.key.participant in assigned_ids or not (world.network.faults or is_disturbed()):
                with world.changing(participant.assigned):
                    pass


class ReadArm(_ParticipantStep, frozen=True):
    """{actor} tries to read {patient}'s arm."""

    actors = (SITE, STATISTICIAN, COMMITTEE, SPONSOR)

    def is_allowed(self, world):
        participant = self.participant(world)
        return all_of(
            self.actor == STATISTICIAN, participant.randomised.holds, participant.assigned.holds or None
        )

    async def perform(self, world, session):
        participant = self.participant(world)
        participant.arm = (await unblinded.arm(session, participant.key.participant)).arm


class Withdraw(_ParticipantStep, frozen=True):
    """{patient} withdraws from the trial through {actor}."""

    weight = 0.2
    actors = (SITE, SPONSOR)

    def is_allowed(self, world):
        participant = self.participant(world)
        return all_of(participant.enrolled.holds, negate(participant.left.holds))

    def changes(self, world):
        return [self.participant(world).left]

    async def perform(self, world, session):
        key = self.participant(world).key
        await sdk.trials.leave(session, key.leave(session.chain_id, until_ms=session.clock_ms + DAY_MS))


class Enter(_ParticipantStep, frozen=True):
    """{actor} tries to enter the value {marker} for {patient}."""

    weight = 1.5
    opening = 1
    marker: str = ""

    @classmethod
    def candidates(cls, world, rng):
        return [cls(SITE, patient, new_marker(rng)) for patient in trial_in(world).participants]

    def is_allowed(self, world):
        return all_of(self.takes_part(world), negate(world.person(self.patient).erased.holds))

    def changes(self, world):
        item = Item(
            self.marker, self.patient, SITE, "trial entry", rule=lambda reader: False, outlives_erasure=True
        )
        trial_in(world).entries.append(world.add_item(item))
        trial_in(world).submitted[self.marker] = Fact()
        return [item.stored]

    async def perform(self, world, session):
        async with site_log(world) as log:
            name, participant_id = f"value {len(log.entries) + 1}", self.participant(world).key.participant
            await data_entry.enter(session, log, participant_id, name, self.marker, by="the coordinator")


class Submit(Attempt, frozen=True):
    """{actor} tries to submit its new entries to the sponsor."""

    @classmethod
    def candidates(cls, world, rng):
        return [cls(SITE)] if trial_in(world).entries else []

    def is_allowed(self, world):
        trial = trial_in(world)
        has_news = any_of(
            all_of(item.stored.holds, negate(trial.submitted[item.marker].holds)) for item in trial.entries
        )
        return negate(all_of(trial.locked.holds, has_news))

    def changes(self, world):
        trial = trial_in(world)
        includes = {
            patient: any_of(item.stored.holds for item in trial.entries if item.patient == patient)
            for patient in trial.participants
        }
        uses = [
            research.Use("trials", trial.id, recipient, includes) for recipient in (SPONSOR, STATISTICIAN)
        ]
        world.state(research.Uses).extend(uses)
        return [*(use.completed for use in uses), *trial.submitted.values()]

    async def perform(self, world, session):
        async with site_log(world) as log:
            await sdk.trials.record(session, trial_in(world).id, log)


class ReadData(Attempt, frozen=True):
    """{actor} tries to read the site's data."""

    weight = 0.5

    @classmethod
    def candidates(cls, world, rng):
        return [cls(member) for member in world.members if trial_in(world).entries]

    def is_allowed(self, world):
        trial = trial_in(world)
        has_data = any_of(
            all_of(item.stored.holds, trial.submitted[item.marker].holds) for item in trial.entries
        )
        # An interrupted submission may have committed a batch whose content only the next submission stores.
        is_complete = all(fact.holds is not None for fact in trial.submitted.values())
        return all_of(self.actor in DATA_READERS or negate(has_data), is_complete or None)

    async def perform(self, world, session):
        trial = trial_in(world)
        markers = markers_in(await data_entry.read(session, trial.id, world.identity(SITE)))
        for item in trial.entries if self.actor in DATA_READERS else ():
            if item.stored.holds and trial.submitted[item.marker].holds and item.marker not in markers:
                raise Violation(NOTHING_LOST, f"{self.actor} did not receive the trial entry {item.marker}")


class Lock(Attempt, frozen=True):
    """{actor} tries to lock the trial's data."""

    weight = 0.15

    @classmethod
    def candidates(cls, world, rng):
        return [cls(actor) for actor in (SITE, SPONSOR) if trial_in(world).entries]

    def is_allowed(self, world):
        return all_of(self.actor == SPONSOR, negate(trial_in(world).locked.holds))

    def changes(self, world):
        return [trial_in(world).locked]

    async def perform(self, world, session):
        await sdk.trials.lock(session, trial_in(world).id)


class Unblind(Procedure, frozen=True):
    """West finalises the plan, the seeds are revealed, and North verifies the randomisation."""

    weight = 1
    opening = 0

    @classmethod
    def is_due(cls, world, rng):
        return bool(world.state(Trial).id and cls.is_possible(world)) and rng.random() < UNBLINDING_CHANCE

    @classmethod
    def is_possible(cls, world):
        return trial_in(world).locked.holds and not trial_in(world).is_revealed and COMMITTEE in world.members

    async def perform(self, world):
        trial = trial_in(world)
        sponsor, committee = (world.institution(name).session for name in (SPONSOR, COMMITTEE))
        with world.attempt(False, "a seed before the analysis plan"):
            await sdk.trials.reveal(sponsor, trial.id)
        await sdk.trials.plan(sponsor, trial.id, b"We compare the means.")
        for seeder in (sponsor, committee):
            await world.settle()
            await sdk.trials.reveal(seeder, trial.id)
        await world.settle()
        trial.is_revealed = True
        arms = (await unblinded.check(world.institution(SITE).session, trial.id)).arms
        for patient, participant in trial.participants.items():
            if participant.arm not in (None, arms.get(participant.key.participant)):
                raise Violation(NOTHING_LOST, f"{patient}'s arm does not follow from the seeds")


@invariant("end")
async def the_site_and_the_sponsor_have_every_entry(world):
    entries = require(trial_in(world).entries)
    async with site_log(world) as log:
        markers = markers_in(log.entries)
    for item in entries:
        if item.stored.holds and item.marker not in markers:
            raise Violation(NOTHING_LOST, f"the site's log lacks the trial entry {item.marker}")
    await ReadData(SPONSOR).run(world)
