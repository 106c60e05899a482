"""Patients lose their phones. They remove the device or recover the account, and then review what was granted."""

from consilium import sdk
from consilium.client.wallet import Wallet
from consilium.ledger.errors import Refused
from consilium.testkit.simulation.actions.charts import read_with_key
from consilium.testkit.simulation.actions.consents import ConsentIds
from consilium.testkit.simulation.actions.people import DAY_MS, independent_member
from consilium.testkit.simulation.declarations import Action, invariant, pick, require
from consilium.testkit.simulation.facts import note_read

FREQUENCY = 0.4
WAITING_PERIOD_MS = 3 * DAY_MS


class LostWallets(list):
    """Pairs of a patient's name and a wallet that somebody else has found."""


def grants_of(world, patient):
    """Return what a lost key may have granted, each with the kind and the id under which the ledger suspends it."""
    model = world.model
    grants = [("permit", world.state(ConsentIds).get(name), entry) for name, entry in model.consents.items()]
    for kind, entries in (
        ("guardian", model.guardians),
        ("delegate", model.delegates),
        ("executor", model.executors),
    ):
        grants += [(kind, world.identity(entry.grantee), entry) for entry in entries]
    return [(kind, grant_id, entry) for kind, grant_id, entry in grants if entry.patient == patient]


async def use_lost_wallet(world, patient, wallet):
    """Try to read and to share a chart with a wallet that has been replaced."""
    member, identity = world.network.members[-1], world.identity(patient)
    session = world.network.session(member, wallet, identity)
    with world.attempt(None, "a read"):
        chart = await sdk.charts.read_chart(session, world.nodes, "PATRQT", identity)
        world.receive(f"the finder of {patient}'s phone", chart, "read_chart")
    with world.attempt(False, f"a consent from {patient}'s lost phone"):
        await sdk.consent.grant(session, member.identity, ["TREAT"], not_after_ms=session.clock_ms + DAY_MS)


async def complete_recovery(session, patient, key):
    """Complete a recovery, unless the gateway of an institution that approved it has already done so."""
    try:
        await sdk.recovery.complete(session, patient, key)
    except Refused as refusal:
        if refusal.code != "recovery.unknown":
            raise


class _LosePhone(Action, frozen=True):
    weight = 0.5
    is_interruptible = False
    patient: str

    @classmethod
    def choose(cls, world, rng):
        require(not world.network.faults)
        return cls(pick(rng, world.model.patients))

    async def run(self, world):
        session = world.patient(self.patient)
        require(not world.network.faults and world.person(self.patient).death_attested.holds is False)
        wallet = await self.replace_wallet(world, session, Wallet.create("new phone", "patient"))
        world.wallets[self.patient] = wallet
        world.state(LostWallets).append((self.patient, session.wallet))
        world.person(self.patient).states.add("recovered")
        if not world.network.is_on_old_protocol:
            for _, _, entry in grants_of(world, self.patient):
                entry.suspended.holds = True
            # A consent that a representative gave with the lost phone is uncertain until somebody reviews it.
            for entry in world.model.consents.values():
                if entry.representative == self.patient:
                    entry.suspended.holds = entry.suspended.holds or None
        await world.settle()
        await use_lost_wallet(world, self.patient, session.wallet)
        await read_with_key(world, self.patient, self.patient)


class RemoveDevice(_LosePhone, frozen=True):
    """{patient} loses a phone, and removes it from another device."""

    async def replace_wallet(self, world, session, new_wallet):
        require(not world.network.is_on_old_protocol)
        return (await sdk.lost_keys.remove_device(session, new_wallet, lambda wallet: None)).wallet


class Recover(_LosePhone, frozen=True):
    """{patient} loses the only phone. Two members approve a new one, which takes over after three days."""

    async def replace_wallet(self, world, session, new_wallet):
        hospital, patient = world.institution(self.patient), session.identity
        await sdk.recovery.back_up(session)
        new_wallet = new_wallet.speaking_for(patient)
        offer = await sdk.recovery.offer(hospital.session, patient, new_wallet)
        await sdk.recovery.propose(hospital.session, offer)
        await world.settle()
        await sdk.recovery.approve(independent_member(world, self.patient).session, patient, offer.key)
        with world.attempt(False, "a recovery before its waiting period had ended"):
            await sdk.recovery.complete(hospital.session, patient, offer.key)
        await world.network.jump(WAITING_PERIOD_MS / 1_000 + 600)
        await complete_recovery(hospital.session, patient, offer.key)
        await world.settle()
        await sdk.recovery.recommit(world.network.session(hospital, new_wallet, patient))
        return new_wallet


class ReviewGrants(Action, frozen=True):
    """{patient} {decision} everything that was suspended when the phone was lost."""

    patient: str
    decision: str

    @classmethod
    def choose(cls, world, rng):
        patient, _ = pick(rng, world.state(LostWallets))
        require(any(entry.suspended.holds for _, _, entry in grants_of(world, patient)))
        return cls(patient, rng.choice(("confirms", "confirms", "ends")))

    async def run(self, world):
        session, is_confirmed = world.patient(self.patient), self.decision == "confirms"
        require(world.person(self.patient).death_attested.holds is False)
        for grant in await sdk.lost_keys.suspended(session):
            # A consent whose acknowledgement was lost has no id in the model, so it may be this one or another one.
            entries = [
                entry
                for kind, grant_id, entry in grants_of(world, self.patient)
                if kind == grant.kind and (grant_id == grant.id or (grant_id is None and is_confirmed))
            ]
            entries += [
                entry
                for name, entry in world.model.consents.items()
                if entry.representative == self.patient and world.state(ConsentIds).get(name) == grant.id
            ]
            for entry in entries:
                note_read(entry.revoked)  # The ledger refuses the review of a consent that was just revoked.
            facts = [entry.suspended if is_confirmed else entry.revoked for entry in entries]
            with world.changing(*facts, to=not is_confirmed):
                await sdk.lost_keys.review(session, grant, is_confirmed=is_confirmed)


@invariant("end")
async def a_lost_phone_opens_nothing(world):
    for patient, wallet in world.state(LostWallets):
        await use_lost_wallet(world, patient, wallet)
