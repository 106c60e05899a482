"""Two waiting items for each list of each application's job.

A case replaces the step that handles one item with `Work.do`, and supplies the waiting items. The job's own function,
its lock and the store of failed items are real. The applications' tests cover the replaced steps.
"""

from contextlib import nullcontext
from datetime import date
from types import SimpleNamespace
from unittest.mock import AsyncMock

from consilium.appkit import members
from consilium.applications.claims.routes import unattended as claim_jobs, x12_routes
from consilium.applications.claims.workflows import intake, unattended
from consilium.applications.datasets.database import store as sales_store
from consilium.applications.datasets.routes import handlers as datasets
from consilium.applications.devices.database import alerts
from consilium.applications.devices.database.days import Day
from consilium.applications.devices.routes import monitoring
from consilium.applications.devices.workflows import hub, recording
from consilium.applications.messages.database import notifications, schema as messages_schema, threads
from consilium.applications.messages.model import Thread
from consilium.applications.messages.routes import notifier
from consilium.applications.prescription.database import restrictions, schema as prescription_schema
from consilium.applications.prescription.database.tables import SlipTables
from consilium.applications.prescription.routes import cancellations, death_holds, decision_effects
from consilium.applications.prescription.workflows.pharmacy_orders import PharmacyOrders
from consilium.applications.questions.routes import aggregations
from consilium.applications.recovery.routes import enrolment, linked_claims, recoveries
from consilium.applications.rewards.database import goals as participants, schema as rewards_schema
from consilium.applications.rewards.model.goals import Participant
from consilium.applications.rewards.workflows import checks
from consilium.applications.visit.workflows import appointments
from consilium.database import member_notices
from consilium.gateway.protocols.applications.context import ApplicationContext

ADA, BEN, CLINIC = b"a" * 16, b"b" * 16, b"c" * 16
WITHOUT_ITEMS = {
    "audit.accesses": "It uses `BatchWork`, and `test_access_indexer.py` covers its failures.",
    "claims.payment-instructions": "It copies one setting.",
    "messages.expire": "It deletes expired uploads in one transaction.",
    "prescription.corrections": "It uses `Follower`, whose own tests cover its failures.",
    "prescription.sweep": "It deletes expired drafts in one transaction.",
    "recovery.expire": "It deletes expired invitations in one transaction.",
    "trials.ranks": "It only computes a cache, and the worklist says when it is cut.",
    "vaccination.revocations": "It uses `BatchWork`, and `test_revocation.py` covers its failures.",
}
"""The jobs that list no items, each with the reason."""
CASES = {}


def case(name):
    """Register the function that prepares the list with this name."""
    return lambda prepare: CASES.setdefault(name, prepare)


def listing(work, item_for):
    """Return a function that lists the items of the patients whose work is unfinished."""
    return lambda *_, **__: [item_for(patient) for patient in work.waiting()]


def write(work, schema, change):
    """Call `change(transaction, patient)` for both patients."""
    work.database.prepare(schema)
    with work.database.write() as transaction:
        for patient in (ADA, BEN):
            change(transaction, patient)


@case("prescription.decisions")
def pending_restrictions(work, patch):
    def request(transaction, patient):
        restrictions.request(transaction, restrictions.Restriction(patient, patient.hex(), "end", 1))

    work.database.prepare(member_notices.SCHEMA)
    write(work, prescription_schema.SCHEMA, request)
    patch(decision_effects, "_apply", lambda _, restriction: work.do(restriction.patient))


@case("prescription.decisions.notices")
def received_notices(work, patch):
    notices = listing(work, lambda patient: members.Notice(CLINIC, "prescription.stop", patient, patient))
    patch(members, "received", notices)
    patch(decision_effects, "_take_notice", lambda _, notice: work.do(notice.patient))


@case("prescription.deaths")
def slips_of_dead_patients(work, patch):
    def row(patient):
        summary = SimpleNamespace(is_open=True, state="issued", clinic=CLINIC.hex(), until_ms=2**62)
        return patient, patient, SimpleNamespace(seen=summary, slip=lambda: None)

    patch(SlipTables, "page_with_accounts", listing(work, row))
    patch(death_holds.deaths, "stages", AsyncMock(return_value=dict.fromkeys((ADA, BEN), "deceased")))
    patch(death_holds, "_hold", lambda _, slip, patient: work.do(patient))
    patch(cancellations, "save", AsyncMock())


@case("prescription.cancellations")
def cancelled_slips(work, patch):
    def row(patient):
        summary = SimpleNamespace(is_open=patient in work.waiting(), clinic=CLINIC.hex(), until_ms=2**62)
        slip = SimpleNamespace(
            seen=summary, patient=patient, number=0, slip=lambda: SimpleNamespace(place=str)
        )
        return patient, work.database.patient_ref(patient), slip

    patch(SlipTables, "page_after", lambda *_: [row(ADA), row(BEN)])
    work.session.states = AsyncMock(side_effect=lambda _, keys: [None] * len(keys))
    patch(cancellations, "_record_end", lambda _, slip: work.do(slip.patient))


@case("prescription.orders")
def withdrawn_orders(work, patch):
    orders = listing(work, lambda patient: SimpleNamespace(id=patient.hex(), patient=patient))
    patch(PharmacyOrders, "_orders_in_state", AsyncMock(side_effect=orders))
    patch(PharmacyOrders, "_release", lambda _, order: work.do(order.patient))


def device_gateway(work, patch):
    patch(hub.Gateway, "begin", AsyncMock())
    patch(hub.Gateway, "anchor", AsyncMock(return_value=0))
    patch(hub.Gateway, "has_pending_alerts", AsyncMock(return_value=True))
    patch(recording, "_batching", lambda session: session)
    patch(monitoring.http_use, "is_used", lambda _: True)
    work.settings = monitoring.Settings()


@case("devices.gateway.alerts")
def due_alerts(work, patch):
    device_gateway(work, patch)
    patch(
        alerts,
        "due",
        listing(work, lambda patient: SimpleNamespace(id=patient, person=patient, plan="heart")),
    )
    patch(alerts, "plans", lambda _: [SimpleNamespace(name="heart", id=b"plan")])
    patch(hub.Gateway, "_submit_alert", lambda _, alert, __: work.do(alert.person, True))


@case("devices.gateway.silence")
def silent_devices(work, patch):
    def check(_, patients):
        return work.do(*patients)

    patients_by_ref = {work.database.patient_ref(patient): patient for patient in (ADA, BEN)}
    device_gateway(work, patch)
    patch(hub, "SILENCE_MINUTES", 0)
    patch(hub.Gateway, "_check_missing_data", AsyncMock(side_effect=KeyError))
    patch(alerts, "due_for_silence_check", listing(work, work.database.patient_ref))
    patch(hub, "identities_of", lambda _, patient_refs: [patients_by_ref[ref] for ref in patient_refs])
    patch(hub.Gateway, "_check_erasures", check)


@case("devices.gateway.days")
def due_days(work, patch):
    def record(session, database, owner, day, *_):
        patient = ADA if day.person == work.database.patient_ref(ADA) else BEN
        return work.do(patient, recording.DailyRecordResult(patient, date.min, b"record", 1))

    device_gateway(work, patch)
    patch(
        recording, "_due_days", listing(work, lambda patient: Day(work.database.patient_ref(patient), 1, 0))
    )
    patch(recording, "_record_day", record)


@case("visit.appointments")
def changed_visits(work, patch):
    async def no_events():
        for event in ():
            yield event

    def of_visits(_, visit_ids):
        return [
            SimpleNamespace(visit=patient, patient=patient, status="booked", is_walk_in=False)
            for patient in visit_ids
            if patient in work.waiting()
        ]

    # Only the first run lists booked appointments, so a later one must remember the one that failed.
    patch(appointments.store, "has_status", lambda *_: True)
    patch(
        appointments.store,
        "with_status",
        lambda _, statuses: of_visits(_, (ADA, BEN) if "booked" in statuses else ()),
    )
    patch(appointments.store, "of_visits", of_visits)
    patch(appointments.EventCursor, "from_now", AsyncMock(return_value=SimpleNamespace(read=no_events)))
    work.session.states = AsyncMock(side_effect=lambda _, keys: [None] * len(keys))
    patch(appointments, "_update", lambda _, __, appointment, ___: work.do(appointment.patient))


@case("visit.deaths")
def bookings_of_dead_patients(work, patch):
    def booking(patient):
        return SimpleNamespace(visit=patient, patient=patient, status="booked", is_patient_dead=False)

    patch(appointments.store, "page_after", listing(work, booking))
    patch(appointments.deaths, "stages", AsyncMock(return_value=dict.fromkeys((ADA, BEN), "deceased")))
    patch(appointments, "_note_death", lambda _, __, appointment: work.do(appointment.patient))


@case("messages.restrict")
def hidden_threads(work, patch):
    def hide(transaction, patient):
        threads.hide(
            transaction, Thread(id=patient.hex(), patient=patient.hex(), team="team", subject="Knee")
        )

    write(work, messages_schema.SCHEMA, hide)
    patch(threads, "filed_references", lambda _, thread: [thread.patient])
    patch(ApplicationContext, "restrict", lambda _, reference: work.do(bytes.fromhex(reference)))


@case("messages.notify")
def queued_notifications(work, patch):
    def queue(transaction, patient):
        notifications.queue(transaction, patient, "thread", work.session.clock_ms)

    write(work, messages_schema.SCHEMA, queue)
    patch(notifier, "_recipients", AsyncMock(side_effect=lambda _, queued, __: [queued.patient]))
    patch(notifier, "notify", lambda _, patient, **__: work.do(patient, True))


def open_recoveries(work):
    proposal = SimpleNamespace(key=b"key", ready_ms=1, approved_by=[CLINIC])
    return AsyncMock(side_effect=listing(work, lambda patient: (patient, proposal)))


@case("recovery.complete")
def ready_recoveries(work, patch):
    patch(recoveries, "open_recoveries", open_recoveries(work))
    patch(recoveries.client, "complete", lambda _, patient, __: work.do(patient))


@case("recovery.enrol")
def approved_handovers(work, patch):
    patch(enrolment, "open_recoveries", open_recoveries(work))
    patch(enrolment, "_advance", lambda _, patient, __: work.do(patient))


@case("recovery.linked")
def due_linked_claims(work, patch):
    def claim_of(patient):
        return SimpleNamespace(device=SimpleNamespace(account=patient))

    patch(linked_claims.store, "due_claims", listing(work, claim_of))
    patch(linked_claims, "_advance", lambda _, claim: work.do(claim.device.account))


@case("questions.rounds")
def joined_aggregations(work, patch):
    store = SimpleNamespace(aggregations=AsyncMock(side_effect=listing(work, bytes)))
    patch(aggregations, "store_of", lambda _: store)
    patch(aggregations.reports, "read_aggregation_state", AsyncMock())
    patch(aggregations, "version_2", SimpleNamespace(status_of=lambda *_: "running"))
    patch(aggregations.client, "contribute", lambda _, aggregation_id, *__: work.do(aggregation_id))


@case("datasets.payouts")
def due_orders(work, patch):
    work.settings = SimpleNamespace(collect_orders=True)
    patch(sales_store, "sales", listing(work, lambda patient: SimpleNamespace(order=patient)))
    patch(datasets.client, "orders", AsyncMock(return_value=[]))
    patch(datasets.client, "collect", lambda _, __, order_id: work.do(order_id))
    patch(datasets.client, "pay", AsyncMock())


@case("rewards.goals")
def due_participants(work, patch):
    def join(transaction, patient):
        participants.put(transaction, Participant(patient, bytes(32), ("adherence",), due_ms=1))

    write(work, rewards_schema.SCHEMA, join)
    patch(checks, "_payable_goals", AsyncMock(return_value=("adherence",)))
    patch(checks, "_confirm_codes", AsyncMock())
    patch(checks, "_check", lambda _, patient, *__: work.do(patient, ({}, frozenset())))


def unattended_payer(work, patch, **payer_members):
    work.settings = SimpleNamespace(unattended=SimpleNamespace(pay=True, currency="USD"))
    payer = SimpleNamespace(session=work.session, **payer_members)
    service = SimpleNamespace(office=SimpleNamespace(paying=payer), lock=lambda _: nullcontext())
    patch(claim_jobs, "service_of", AsyncMock(return_value=service))


@case("claims.decisions")
def new_claims(work, patch):
    book = SimpleNamespace(
        query=AsyncMock(side_effect=listing(work, bytes)),
        claim=AsyncMock(side_effect=lambda claim_id: SimpleNamespace(look=claim_id)),
    )
    unattended_payer(work, patch, book=book)
    state = SimpleNamespace(state="open", submitted_ms=1)
    patch(unattended.client, "look", AsyncMock(side_effect=lambda _, claim_ids: [state] * len(claim_ids)))
    patch(unattended.UnattendedPayer, "_decide_in_order", lambda _, claims: work.do(claims[0].look))


@case("claims.payments")
def approved_claims(work, patch):
    def amount_due(provider):
        claim = SimpleNamespace(provider=provider, reply=SimpleNamespace(reply=None))
        return SimpleNamespace(claim=claim, is_recoupment=False, amount=1)

    unattended_payer(
        work,
        patch,
        book=None,
        due=AsyncMock(side_effect=listing(work, amount_due)),
        pay_due=lambda batch, _: work.do(batch[0].claim.provider),
    )
    patch(unattended, "is_reserved", lambda *_: True)
    patch(unattended.UnattendedPayer, "_hides_amounts", AsyncMock(return_value=True))
    patch(claim_jobs, "ledger_account", AsyncMock())


@case("claims.queue")
def queued_claims(work, patch):
    queued = listing(work, lambda patient: SimpleNamespace(look=patient))
    tables = SimpleNamespace(queue=SimpleNamespace(oldest=queued, complete=lambda _: None))
    run = AsyncMock(side_effect=lambda step: step(tables))
    book = SimpleNamespace(query=run, change=run, exclusive=lambda *_: nullcontext())
    billing = SimpleNamespace(session=work.session, book=book)
    service = SimpleNamespace(
        read_bugs={},
        large_file=SimpleNamespace(locked=bool),
        synchronise=AsyncMock(),
        submit_queued=lambda job_items: intake.submit_batch(billing, None, job_items),
    )
    patch(x12_routes, "service_of", AsyncMock(return_value=service))
    patch(intake, "finish", AsyncMock())
    patch(intake, "_submit", lambda _, claim: work.do(claim.look))
    return service
