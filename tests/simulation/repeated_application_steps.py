"""The applications' scenarios of `test_repeated_steps.py`. Each repeats a real job on a network in memory."""

import base64
from contextlib import asynccontextmanager
from functools import partial
from types import SimpleNamespace
from unittest import mock

from consilium.appkit import LazyStore, StoreLocation
from consilium.applications.datasets import client as datasets
from consilium.applications.datasets.routes import bodies, handlers
from consilium.applications.datasets.tests.market import market
from consilium.applications.prescription import client as prescriptions
from consilium.applications.prescription.database import restrictions
from consilium.applications.prescription.routes import decision_effects, worklist
from consilium.applications.prescription.tests.client_fixtures import town
from consilium.applications.prescription.tests.delivery_fixtures import Journey
from consilium.applications.prescription.workflows import chart_entries
from consilium.applications.prescription.workflows.pharmacy_orders import PharmacyOrders
from consilium.applications.prescription.workflows.slip_store import SCHEMA_MODULE
from consilium.applications.questions import client as questions
from consilium.applications.questions.client.secure.site import Site, StopAggregation
from consilium.applications.questions.tests.consortium import LINEAR, Consortium, generated
from consilium.applications.recovery import client as recovery
from consilium.applications.recovery.database.linked_claims import DeviceKey
from consilium.applications.recovery.routes import enrolment, linked_safeguards, recoveries
from consilium.client.crypto import sharing
from consilium.client.operations.consent import handover
from consilium.client.operations.consent.representation import new_key_proof
from consilium.client.operations.records.records import class_map_from, current_epoch, enrol
from consilium.client.wallet import Wallet
from consilium.contracts.kernel import settings
from consilium.database import member_notices
from consilium.database.jobs import failed_items
from consilium.database.managed_wallets import ManagedWallets, StoredWallet
from consilium.testkit.memory.network import network
from tests.support.network_settings import with_veto_period

WAIT_MS = 600_000


def job_context(session, folder, **members):
    store = LazyStore(StoreLocation(folder / "institution"), SCHEMA_MODULE)
    store.transact(lambda _: None)
    return SimpleNamespace(session=session, database=store._open(), state={}, **members)


async def repeat_job(lost_answer, context, job):
    """Repeat a job at once, as an operator's `consilium jobs retry` does. No failed item may remain."""

    async def run():
        context.database.prepare(failed_items.SCHEMA)
        with context.database.write() as transaction:
            failed_items.request_retry(transaction, "", None)
        await job(context)

    await lost_answer.repeat(run)
    with context.database.read() as transaction:
        assert not (items := failed_items.oldest(transaction, "", 0, 1)), items


async def collect_order(lost_answer, _, folder):
    async with market(2) as sales:
        context = job_context(sales.hospital, folder, settings=bodies.Settings(collect_orders=True))
        order = await sales.order(await sales.offer(price="1000 USD", smallest=2))
        parcel = await datasets.deliver(
            sales.hospital, order.id, sales.rows(), store=handlers._store(context)
        )
        await datasets.accept(sales.university, order.id, parcel.sealed)
        await repeat_job(lost_answer, context, handlers.pay_patients)
        assert await sales.has(sales.hospital) == 800_00


@asynccontextmanager
async def prescribed(folder):
    async with town() as here:
        context = job_context(here.clinic, folder)
        context.database.prepare(member_notices.SCHEMA)
        journey = Journey(here, context.database, here.linden.identity)
        status = await journey.prescribe()
        await journey.practice.save(status, save_full_slip=True)
        yield context, journey, status.slip


def restrict(*actions):
    """Return the scenario in which a prescriber takes these decisions. The last one's answer is lost."""

    async def scenario(lost_answer, _, folder):
        async with prescribed(folder) as (context, journey, slip):
            for decided_ms, action in enumerate(actions):
                await decision_effects.run(context)
                order_id = chart_entries.order_id(slip)
                restriction = restrictions.Restriction(journey.patient, order_id, action, decided_ms)
                with context.database.write() as transaction:
                    restrictions.request(transaction, restriction)
            await repeat_job(lost_answer, context, decision_effects.run)
            state = (await prescriptions.look(context.session, slip.view)).state
            assert (state.state == "cancelled", bool(state.stopped)) == (action == "end", action == "pause")

    return scenario


async def accept_and_release_order(lost_answer, _, folder):
    async with prescribed(folder) as (context, journey, slip):
        context.session, order = journey.here.linden, await journey.send(slip)
        await lost_answer.repeat(PharmacyOrders.at(context.session, context.database).accept_new)
        assert journey.order_states() == [("accepted", "")]
        journey.call("withdraw", order.id)
        await repeat_job(lost_answer, context, worklist.maintain)
        assert (await prescriptions.look(context.session, slip.view)).state.pharmacy is None


def aggregate(has_result):
    async def scenario(lost_answer, _, folder):
        async with network() as care:
            care.share_writes()
            people = [generated(6, seed) for seed in range(3)]
            sites = await Consortium.of([care.north, care.south, care.west], folder, people)
            aggregation_id = await sites.request(LINEAR)
            contribute = partial(questions.contribute, care.north, aggregation_id, sites.stores[0])
            with mock.patch.object(Site, "_compute", Site._compute if has_result else stop_aggregation):
                await lost_answer.repeat(contribute)
            report = await contribute()
            assert report.about.participants[0].rounds + (report.status == "stopped") == 1

    return scenario


async def stop_aggregation(*_):
    raise StopAggregation("too_similar")


@asynccontextmanager
async def recovering(folder):
    """Yield the context of a hospital that has approved a new key for Petra, with that key's wallet."""
    with mock.patch.object(settings, "DEFAULTS", with_veto_period(WAIT_MS)):
        async with network() as care:
            care.share_writes()
            new_wallet = Wallet.create("phone").speaking_for(care.petra.identity)
            offer = await recovery.offer(care.north, care.petra.identity, new_wallet)
            await recovery.propose(care.north, offer)
            await recovery.approve(care.south, care.petra.identity, offer.key)
            yield care, job_context(care.north, folder), new_wallet
            await care.tick()
            assert (await care.north.identity_of(care.petra.identity)).keys == [offer.key]
            assert await recovery.proposals(care.north, care.petra.identity) == []


async def complete_recovery(lost_answer, _, folder):
    async with recovering(folder) as (care, context, _):
        await care.pass_time(WAIT_MS + 60_000)
        await repeat_job(lost_answer, context, recoveries.complete_due)


async def claim_of(care, new_wallet):
    """Return what the patient's device would send to claim her managed account."""
    patient, compartments = care.petra.identity, []
    for entry in (await class_map_from(care.patient, care.petra)).entries:
        number, epoch = await current_epoch(care.patient, entry.compartment)
        commitments = list(sharing.make_compartment(epoch.threshold, len(epoch.custodians)).commitments)
        parcels = [b"share"] * len(epoch.custodians)
        compartments.append(
            handover.ClaimedCompartment(
                entry.compartment, number + 1, epoch.custodians, bytes(32), commitments, parcels
            )
        )
    proof = await new_key_proof(care.patient, patient, new_wallet)
    return handover.Claim(
        patient, new_wallet.signing.public, new_wallet.encryption_public, proof, compartments
    )


async def hand_over_account(lost_answer, _, folder):
    async with recovering(folder) as (care, context, new_wallet):
        ManagedWallets(context.database).put(StoredWallet.of(care.petra, "0" * 64))
        with (
            mock.patch.object(enrolment, "_load_claim", return_value=base64.b64encode(b"claim").decode()),
            mock.patch.object(handover, "open_claim", return_value=await claim_of(care, new_wallet)),
        ):
            await repeat_job(lost_answer, context, enrolment.advance)


async def propose_linked_claim(lost_answer, *_):
    async with network() as care:
        care.share_writes()
        claim = await claim_of(care, Wallet.create("phone").speaking_for(care.petra.identity))
        with mock.patch.object(enrolment.deposits, "store", return_value=True):
            await lost_answer.repeat(lambda: enrolment.propose(care.north, care.patient, claim, b"claim"))
        assert [proposal.key for proposal in await recovery.proposals(care.north, care.petra.identity)] == [
            claim.key
        ]


async def approve_linked_claim(lost_answer, _, folder):
    """South has enrolled the patient of a linked account. A stand-in replaces the checks of that link."""
    async with network() as care:
        care.share_writes()
        patient, context = care.petra.identity, job_context(care.south, folder)
        offer = await recovery.offer(care.north, patient, Wallet.create("phone").speaking_for(patient))
        await recovery.propose(care.north, offer)
        source = Wallet.create("Petra at South", "patient")
        await enrol(care.south, "patient", source)

        async def approve():
            (proposal,) = await recovery.proposals(care.south, patient)
            await linked_safeguards.approve_announced_key(context, patient, proposal)

        with (
            mock.patch.object(
                linked_safeguards, "read", return_value=[DeviceKey(patient, offer.key, source.identity, ())]
            ),
            mock.patch.object(linked_safeguards, "obstacle_to", return_value=""),
            mock.patch.object(
                linked_safeguards, "account_of", return_value=SimpleNamespace(manager=care.north.identity)
            ),
        ):
            await lost_answer.repeat(approve)
        assert care.south.identity in (await recovery.proposals(care.south, patient))[0].approved_by


SCENARIOS = {
    "datasets.earn": collect_order,
    "prescription.cancel": restrict("end"),
    "prescription.claim": accept_and_release_order,
    "prescription.hold": restrict("pause"),
    "prescription.release": accept_and_release_order,
    "prescription.resume": restrict("pause", "resume"),
    "questions.contribute": aggregate(has_result=True),
    "questions.decline": aggregate(has_result=False),
    "recovery.approve": approve_linked_claim,
    "recovery.cancel": hand_over_account,
    "recovery.complete": complete_recovery,
    "recovery.propose": propose_linked_claim,
    "takeover.complete": hand_over_account,
}
