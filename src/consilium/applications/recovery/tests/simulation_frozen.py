"""The members remove a hospital that hands nothing over, and two of them recover one of its protected accounts."""

from consilium import sdk
from consilium.applications.recovery.tests.simulation import complete_recovery
from consilium.client.certified_state import CertifiedState
from consilium.client.wallet import Wallet
from consilium.contracts.records import records
from consilium.contracts.records.reassignment import custody_of
from consilium.testkit.simulation.actions.charts import read_with_key
from consilium.testkit.simulation.actions.filing import wait_for_batches
from consilium.testkit.simulation.actions.inputs import admit_patient
from consilium.testkit.simulation.actions.managed import expect_refusal
from consilium.testkit.simulation.actions.people import DAY_MS, clinicians
from consilium.testkit.simulation.approvals import decide
from consilium.testkit.simulation.backups import finish_repair
from consilium.testkit.simulation.declarations import Action, pick, require
from consilium.testkit.simulation.markers import new_marker
from consilium.testkit.simulation.network import RELOAD_S

FREQUENCY = 0.15
REMOVED = "South"
WAITING_PERIOD_S = 3 * DAY_MS / 1_000


class RecoverFrozenAccount(Action, frozen=True):
    """{clinician}'s hospital protects {name} ({marker}) and is removed, and two members recover the account."""

    weight = 0.7
    is_interruptible = False
    clinician: str
    name: str
    marker: str

    @classmethod
    def choose(cls, world, rng):
        network = world.network
        require(
            not network.faults
            and not network.is_on_old_protocol
            and world.members == list(network.institutions)
        )
        clinician = pick(
            rng, [name for name in clinicians(world) if world.person(name).institution == REMOVED]
        )
        return cls(clinician, "Gail", new_marker(rng))

    async def run(self, world):
        await admit_patient(world, self.clinician, self.name, self.marker)
        hospital, patient = world.institution(self.clinician), world.identity(self.name)
        await sdk.recovery.back_up(world.session(self.name))
        await hospital.command("keys", "protect-patients")
        await world.settle()
        await wait_for_batches(world)
        await finish_repair(world)
        hospital.has_left = True
        await decide(world, "--remove-validator", (await hospital.rpc.status())["node_id"])
        await world.network.pause(RELOAD_S)
        await hospital.stop()
        await finish_repair(world)

        session = world.session(self.name)
        # Only a custodian can propose the recovery, and with five members not everybody is one.
        custodians, _ = await CertifiedState(session.rpc).judge(lambda state: custody_of(state, patient))
        first, second, *_ = sorted(
            world.network.members, key=lambda member: member.identity not in custodians
        )
        grant = sdk.consent.grant(session, first.identity, ["TREAT"], not_after_ms=session.clock_ms + DAY_MS)
        await expect_refusal(grant, "managed.frozen", "a removed member acted as its patient")

        wallet = Wallet.create("new phone", "patient").speaking_for(patient)
        offer = await sdk.recovery.offer(first.session, patient, wallet)
        await sdk.recovery.propose(first.session, offer)
        await world.settle()
        await sdk.recovery.approve(second.session, patient, offer.key)
        await world.network.jump(WAITING_PERIOD_S + 600)
        await complete_recovery(first.session, patient, offer.key)
        world.wallets[self.name] = wallet
        world.person(self.name).states.add("recovered")
        await world.settle()
        await sdk.recovery.recommit(world.session(self.name))
        await world.settle()
        await read_with_key(world, self.name, self.name)

        compartment = require(await first.session.state(records.PATIENTS, patient)).compartments[0]
        epoch = require(await first.session.state(records.EPOCHS, compartment, records.epoch_bytes(0)))
        rotation = records.BeginEpoch(compartment, epoch.commitments, epoch.custodians)
        attempt = world.network.session(first, hospital.wallet).act("records.begin_epoch", rotation)
        await expect_refusal(attempt, "managed.frozen", "a removed member rotated a recovered account's key")
