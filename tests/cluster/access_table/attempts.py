"""One attempt for each row of the access table. An attempt returns whether it had its effect, or raises Refused."""

import asyncio
import json
import uuid
from datetime import UTC, datetime
from functools import partial
from types import SimpleNamespace

from consilium import sdk
from consilium.appkit import filing
from consilium.applications.prescription import client as prescription
from consilium.applications.questions.tests import risk_fixtures
from consilium.applications.rewards.database import goals as reward_goals
from consilium.applications.rewards.database.schema import SCHEMA as REWARDS
from consilium.applications.rewards.model.goals import Choice, Offer
from consilium.applications.vaccination import client as vaccination
from consilium.client import is_erased
from consilium.client.operations.charts import openings, own_records, patient_data
from consilium.client.operations.consent import filing as filing_choices, followers
from consilium.client.operations.network.history import events_of
from consilium.client.patient_calls import PatientChannel
from consilium.client.patient_requests import send
from consilium.client.rpc import patient_requests as calls
from consilium.client.rpc.disclosure_log import RetainedData, StaffRead
from consilium.client.rpc.portal_client import PortalClient
from consilium.client.session import new_id
from consilium.client.wallet import Wallet
from consilium.contracts.access.consent import Provision
from consilium.contracts.kernel.calendar import DAY_MS
from consilium.contracts.writing import standing
from consilium.database import open_database, staff_reads
from consilium.gateway.protocols.applications.settings import SETTINGS_FILE
from consilium.ledger.errors import Refused
from consilium.testkit.synthetic.studies import study_uid
from tests.cluster.access_table import business, notices, opt_outs
from tests.cluster.access_table.hospital import (
    ASTHMA,
    HIV_INFECTION,
    LARGE_FILE_BYTES,
    QUESTION,
    condition,
    store_study,
)
from tests.cluster.access_table.page import STAFF
from tests.cluster.application_gateway import LOCAL_POLL
from tests.support.opt_out import OPT_OUT
from tests.unit.formats.decision_support.examples import concept, order

ATTEMPTS = {}
REFUSAL_STATUSES = (401, 403, 404, 410, 422)
WRITERS = ("clinician", "unassigned", "service")


def attempt(operation):
    def register(function):
        ATTEMPTS[operation] = function
        return function

    return register


def accepted(reply):
    """Return a successful reply, and raise Refused for a refusal. Any other status is a fault, not a refusal."""
    if reply.status in REFUSAL_STATUSES:
        raise Refused("gateway.denied", f"{reply.status} {reply.text[:400]}")
    assert reply.status < 300, reply.text
    return reply


def subject(patient):
    return {"reference": f"Patient/{patient.id}"}


async def once(hospital, key, function):
    """Call a function once for each key, so that several cells can share the result of one request."""
    if key not in hospital.results:
        hospital.results[key] = asyncio.create_task(function())
    return await hospital.results[key]


def gateway_read(resource_type, label):
    async def read(hospital, actor, patient):
        path = f"/fhir/{resource_type}?patient={patient.id}"
        reply = await once(hospital, (path, actor.http.token), partial(actor.http.get, path))
        return patient.records[label].hex() in accepted(reply).text

    return read


def read_by_id(resource_type, label):
    async def read(hospital, actor, patient):
        return accepted(await actor.http.get(f"/fhir/{resource_type}/{patient.records[label].hex()}"))

    return read


def direct_read(text):
    async def read(hospital, actor, patient):
        purpose = "TREAT" if actor.name in STAFF else "PATRQT"
        read_chart = partial(
            sdk.charts.read_chart, actor.session, hospital.clients, purpose, patient.identity
        )
        chart = await once(hospital, (patient.id, actor.name), read_chart)
        return any(text in bytes(record.payload) for record in chart)

    return read


def page_at(path, body=None):
    async def request(hospital, actor, patient):
        method = "GET" if body is None else "POST"
        return accepted(await actor.http.request(method, path.format(patient=patient.id), body))

    return request


def retrieving(study_number):
    async def retrieve(hospital, actor, patient):
        path = f"/dicomweb/studies/{study_uid(patient.study_seed(study_number))}?PatientID={patient.id}"
        return accepted(await actor.http.request("GET", path, None))

    return retrieve


def sharing(category):
    async def share(hospital, actor, patient):
        grantee, end_ms = hospital.other_institution.identity, actor.session.clock_ms + DAY_MS
        permit = Provision(
            0, "permit", [grantee], ["TREAT"], [patient.compartments[category]], 0, end_ms, False
        )
        return await sdk.consent.grant_provisions(actor.session, [permit], patient=patient.identity)

    return share


def erasing(outcome, patient_label, others_label):
    """The patient names another record than the others do, because her request takes effect immediately."""

    async def erase(hospital, actor, patient):
        record_ids = [patient.records[patient_label if actor.name == "patient" else others_label]]
        verdict, _ = await sdk.erasure.request(
            actor.session, "objected", patient=patient.identity, record_ids=record_ids
        )
        return verdict.outcome == outcome

    return erase


ATTEMPTS |= {
    "Read allergies at the gateway": gateway_read("AllergyIntolerance", "allergy"),
    "Read a general diagnosis at the gateway": gateway_read("Condition", "asthma"),
    "Read an HIV diagnosis at the gateway": gateway_read("Condition", "hiv"),
    "Read a general diagnosis by its ID": read_by_id("Condition", "asthma"),
    "Read an HIV diagnosis by its ID": read_by_id("Condition", "hiv"),
    "Read an ordinary letter at the gateway": gateway_read("DocumentReference", "ordinary letter"),
    "Read a letter about HIV at the gateway": gateway_read("DocumentReference", "hiv letter"),
    "Retrieve an ordinary study by DICOMweb": retrieving(0),
    "Retrieve a study about HIV by DICOMweb": retrieving(1),
    "Read general records with one's own key": direct_read(b"Asthma"),
    "Read an HIV diagnosis with one's own key": direct_read(b"HIV infection"),
    "Search the hospital's access log": page_at("/apps/audit/accesses?patient={patient}"),
    "Share general records with a hospital": sharing("general"),
    "Share the HIV category with a hospital": sharing("hiv"),
    "Attest a death": page_at("/staff/deaths/{patient}/attestation", {}),
    "List the merged patients": page_at("/staff/merges"),
    "List the doubtful matches": page_at("/staff/matches"),
    "Open the sharing desk": page_at("/staff/sharing/{patient}"),
    "Open the review queue": page_at("/staff/review"),
    "List one's colleagues": page_at("/staff/people"),
    "Get a suggestion for a note's category": page_at("/staff/note-categories", {"text": "Sore throat"}),
    "Search the codes for a problem": page_at("/staff/codes/_search", {"kind": "problem", "text": "asthma"}),
    "Read the gateway's capabilities": page_at("/fhir/metadata"),
}


async def events_at_other_member(hospital, actor, subject_id):
    """Return the events that the other institution's portal listener shows. Several rows share one request."""
    session = actor.session

    async def fetch():
        async with PortalClient(
            [hospital.other_portal_url], session.chain_id, session.wallet.signing, lambda: session.clock_ms
        ) as portal:
            return [row.event async for row in events_of(portal, None, subject_id)]

    return await once(hospital, ("portal events", subject_id, actor.name), fetch)


async def list_at_other_member(label, hospital, actor, patient):
    events = await events_at_other_member(hospital, actor, patient.identity)
    return any(event.kind == "records.anchored" and patient.records[label] in event.data for event in events)


ATTEMPTS["List a general record at another member's portal listener"] = partial(
    list_at_other_member, "asthma"
)
ATTEMPTS["List an HIV record at another member's portal listener"] = partial(list_at_other_member, "hiv")


@attempt("Learn who her delegate is at another member's portal listener")
async def find_delegate(hospital, actor, patient):
    events = await events_at_other_member(hospital, actor, patient.identity)
    return any(hospital.wallets["delegate"].identity in event.subjects for event in events)


@attempt("List all events at another member's portal listener")
async def list_all_events(hospital, actor, patient):
    return await events_at_other_member(hospital, actor, None)


async def file_prescriptions(hospital):
    """Return each patient's reference. The results are the same if a batch happens to start during the row."""
    request = {"resourceType": "MedicationRequest", "id": "rx", "status": "active", "intent": "order"}
    request |= {"medicationCodeableConcept": {"text": "Tablets"}, "reasonCode": [concept(HIV_INFECTION)]}
    patients, config = hospital.patients.values(), hospital.cluster.nodes[0].config()
    with await asyncio.to_thread(open_database, config, hospital.institution.wallet) as database:
        references = await filing.file(
            database, "prescription", *(request | {"subject": subject(patient)} for patient in patients)
        )
    return {patient.id: reference for patient, reference in zip(patients, references, strict=True)}


@attempt("Read an HIV prescription that waits for its batch")
async def read_filed(hospital, actor, patient):
    reference = (await once(hospital, "filed", partial(file_prescriptions, hospital)))[patient.id]
    reply = accepted(await actor.http.get(f"/fhir/MedicationRequest?patient={patient.id}"))
    if actor.name == "clinician" and reference and reference in reply.text:
        opened = accepted(await actor.http.post(f"/staff/charts/{patient.id}", {"automated": True}))
        assert reference.partition("/")[2] in opened.json["sensitive"], opened.text
    return reference and reference in reply.text


@attempt("Decline chart entries")
async def decline_entries(hospital, actor, patient):
    session = hospital.session(actor.session.wallet, node=1)
    channel = await PatientChannel.open(
        session, filing_choices.SERVICE, hospital.institution.identity, patient.identity
    )
    await channel.call("set", filing_choices.Choice(["visits"], 0))
    # A relaying node could repeat an earlier call, which names an earlier revision.
    return b"visits" in await channel.call("set", filing_choices.Choice([], 0))


@attempt("Record that the patient declines chart entries")
async def record_declining(hospital, actor, patient):
    return accepted(await actor.http.put(f"/staff/filing/{patient.id}", {"declined": ["visits"]}))


@attempt("Get an allergy alert")
async def check_order(hospital, actor, patient):
    draft = order("rxnorm|308191|Amoxicillin 500 MG Oral Capsule", id="a")
    orders = {"resourceType": "Bundle", "type": "collection", "entry": [{"resource": draft}]}
    context = {"userId": "Practitioner/any", "patientId": patient.id, "draftOrders": orders}
    hook = {"hook": "order-sign", "hookInstance": str(uuid.uuid4()), "context": context}
    cards = accepted(await actor.http.post("/cds-services/order-sign", hook)).json["cards"]
    return "allergy" in [card["source"]["topic"]["code"] for card in cards]


@attempt("Draft a care plan")
async def draft_plan(hospital, actor, patient):
    return accepted(
        await actor.http.get(f"/fhir/PlanDefinition/hypertension/$apply?subject=Patient/{patient.id}")
    )


async def start_plans(hospital):
    """Record a plan for every patient who is not erased."""
    service = hospital.callers["service"]
    draft = (await draft_plan(hospital, SimpleNamespace(http=service), hospital.patients["ordinary"])).json
    plan = {name: draft[name] for name in ("resourceType", "intent", "category", "title")} | {
        "status": "active"
    }

    async def start_plan(patient):
        reply = await service.post("/fhir/CarePlan", plan | {"subject": subject(patient)})
        await hospital.gateway.anchored(service, f"CarePlan/{accepted(reply).json['id']}")

    patients = [patient for state, patient in hospital.patients.items() if state != "erased"]
    await asyncio.gather(*map(start_plan, patients))


@attempt("Follow a care plan")
async def follow_plan(hospital, actor, patient):
    await once(hospital, "plans", partial(start_plans, hospital))
    path = f"/cds-services/care-plans/Patient/{patient.id}"
    # A chart that is already open gets the plan when the gateway receives the ledger's event.
    reply = await LOCAL_POLL.poll(
        partial(actor.http.get, path),
        lambda reply: patient is hospital.patients["dead"] or accepted(reply).json["plans"],
    )
    return accepted(reply).json["plans"]


@attempt("Measure adherence")
async def measure_adherence(hospital, actor, patient):
    reply = accepted(await actor.http.get(f"/apps/prescription/adherence?patient={patient.id}"))
    return not reply.json["unknown_reason"]


async def order_medicines(hospital):
    """Accredit the clinician, and return the references of two orders for each patient, by patient id and name."""
    until_ms, service = hospital.institution.clock_ms + 30 * DAY_MS, hospital.callers["service"]
    for prescriber in (hospital.institution, hospital.wallets["clinician"]):
        await prescription.accredit(hospital.other_institution, prescriber.identity, "prescribe", until_ms)

    async def write(patient, name):
        request = {"resourceType": "MedicationRequest", "status": "active", "intent": "order"}
        request |= {"medicationCodeableConcept": {"text": name}, "subject": subject(patient)}
        # An order of today would explain the reads that a later row attributes to a visit.
        ordered_s = (hospital.institution.clock_ms - 2 * DAY_MS) // 1_000
        request["authoredOn"] = datetime.fromtimestamp(ordered_s, UTC).isoformat()
        reply = accepted(await service.post("/fhir/MedicationRequest", request))
        await hospital.gateway.anchored(service, reference := f"MedicationRequest/{reply.json['id']}")
        return (patient.id, name), reference

    patients = [patient for state, patient in hospital.patients.items() if state != "erased"]
    names = ("Cetirizine", "Dolutegravir")
    return dict(await asyncio.gather(*(write(patient, name) for patient in patients for name in names)))


async def stop_medicine(name, hospital, actor, patient):
    references = await once(hospital, "medicines", partial(order_medicines, hospital))
    body = {
        "patient": patient.id,
        "record": references.get((patient.id, name), ""),
        "kind": "stop",
        "reason": "Rash",
    }
    return accepted(await actor.http.post("/apps/prescription/decisions", body))


ATTEMPTS["Stop a medicine"] = partial(stop_medicine, "Cetirizine")
ATTEMPTS["Stop an HIV medicine"] = partial(stop_medicine, "Dolutegravir")


@attempt("Review the medicines")
async def review_medicines(hospital, actor, patient):
    await once(hospital, "medicines", partial(order_medicines, hospital))
    return accepted(await actor.http.post("/apps/prescription/reviews", {"patient": patient.id}))


async def adopt_risk_model(hospital):
    """Admit two institutions without nodes, because three must fit a model and a fourth must calibrate it."""
    sessions = [hospital.institution, hospital.other_institution]
    for name in ("East", "West"):
        wallet = Wallet.create(name, "institution")
        admission = sdk.governance.admission(hospital.institution.chain_id, wallet, ["author"])
        proposal_id, _ = await sdk.governance.propose(hospital.institution, admission)
        await hospital.cluster.wait_level()
        await sdk.governance.vote(hospital.other_institution, proposal_id)
        await hospital.cluster.wait_level()
        sessions.append(hospital.session(wallet))
    study = {"columns": {"age": {"from": 0, "to": 120}, "admitted": {"from": 0, "to": 1}}}
    digest = await risk_fixtures.published_model(
        sessions, study=study, model=risk_fixtures.MODEL | {"terms": ["age"]}
    )
    await hospital.cluster.wait_level()
    path = hospital.cluster.nodes[0].path / SETTINGS_FILE
    await asyncio.to_thread(path.write_text, f'[questions]\nrisk_models = ["{digest.hex()}"]\n')


@attempt("Compute a risk")
async def compute_risk(hospital, actor, patient):
    await once(hospital, "risk model", partial(adopt_risk_model, hospital))
    return "prediction" in accepted(await actor.http.get(f"/fhir/Patient/{patient.id}/$risk")).json


def offer_goal(hospital):
    with open_database(hospital.cluster.nodes[0].config(), hospital.institution.wallet) as database:
        database.prepare(REWARDS)
        with database.write() as transaction:
            reward_goals.put_offer(transaction, Offer(bytes(16), ("adherence",)))


@attempt("Choose a rewarded goal")
async def choose_goal(hospital, actor, patient):
    await once(hospital, "goals", partial(asyncio.to_thread, offer_goal, hospital))
    session = hospital.session(actor.session.wallet, node=1)
    channel = await PatientChannel.open(session, "rewards", hospital.institution.identity, patient.identity)
    return json.loads(await channel.call("choose", Choice(("adherence",), 0)))["chosen"]


@attempt("Read an insurer's automatic approval")
async def read_approval(hospital, actor, patient):
    await once(hospital, "claims", partial(business.bill_unattended_payer, hospital))
    reply = await actor.http.get(f"/apps/claims/claims/{business.number_of(patient)}")
    return accepted(reply).json["state"] == "granted"


@attempt("Record the decision on a temperature excursion")
async def decide_excursion(hospital, actor, patient):
    excursion_id = await once(hospital, "excursion", partial(business.open_excursion, hospital))
    decision = {"decision": "fit", "reference": "QA-1"}
    reply = await actor.http.post(f"/apps/supply/excursions/{excursion_id}/decision", decision)
    return accepted(reply).json["decision"] == "fit"


@attempt("Decide a dispute in which the hospital is the arbiter")
async def decide_dispute(hospital, actor, patient):
    agreement_id = await once(hospital, "dispute", partial(business.open_dispute, hospital))
    move = {"transition": "decide", "moves": 2, "arguments": {"units": 6}}
    return accepted(await actor.http.post(f"/apps/agreements/agreements/{agreement_id.hex()}/moves", move))


def for_all_patients(operation):
    """Register an operation that each login performs once, and that returns the text of all that it received."""

    def register(function):
        async def has_received(hospital, actor, patient):
            key = (operation, actor.http.token)
            return patient.id in await once(hospital, key, partial(function, hospital, actor.http))

        ATTEMPTS[operation] = has_received
        return function

    return register


@for_all_patients("Find the patient at the gateway")
async def find(hospital, http):
    return accepted(await http.get("/fhir/Patient?family=Table")).text


@for_all_patients("Export the chart in bulk")
async def export(hospital, http):
    started = await http.get("/fhir/Group/ward/$export?_type=Condition", headers={"Prefer": "respond-async"})
    location = accepted(started).headers["Content-Location"]
    manifest = await LOCAL_POLL.poll(lambda: http.get(location), lambda reply: reply.status != 202)
    return "".join([accepted(await http.get(file["url"])).text for file in accepted(manifest).json["output"]])


async def subscribe_and_record(hospital):
    """Subscribe every login to new results, and then record a result for each patient.

    Return the responses to the subscriptions by token, and the ids of the accepted results by patient.
    """
    service, ordinary_patient = hospital.callers["service"], hospital.patients["ordinary"]
    subscription = {"resourceType": "Subscription", "status": "requested", "reason": "Results"}
    subscription |= {"criteria": "Observation?code=8867-4", "channel": {"type": "websocket"}}
    apps = [patient.app for patient in hospital.patients.values()]
    replies = {
        http.token: await http.post("/fhir/Subscription", subscription)
        for http in (hospital.gateway.anonymous, *hospital.callers.values(), *apps)
    }
    result = {"resourceType": "Observation", "status": "final", "code": concept("loinc|8867-4|Heart rate")}
    result_ids = {}

    async def record_result(patient):
        reply = await service.post("/fhir/Observation", result | {"subject": subject(patient)})
        if reply.status == 201:
            result_ids[patient.id] = reply.json["id"]
            await hospital.gateway.anchored(service, f"Observation/{reply.json['id']}")

    await asyncio.gather(
        *(record_result(patient) for patient in hospital.patients.values() if patient is not ordinary_patient)
    )
    await record_result(ordinary_patient)
    return replies, result_ids


@for_all_patients("Be notified of a new record")
async def read_notifications(hospital, http):
    """Events arrive in the ledger's order. The ordinary patient's result is the last, so its event ends the wait."""
    replies, result_ids = await once(hospital, "subscriptions", partial(subscribe_and_record, hospital))
    path = f"/fhir/Subscription/{accepted(replies[http.token]).json['id']}"
    last_id = result_ids[hospital.patients["ordinary"].id]
    events = await LOCAL_POLL.poll(
        lambda: http.get(f"{path}/$events?content=id-only"), lambda reply: last_id in accepted(reply).text
    )
    await http.delete(path)
    return " ".join(patient_id for patient_id, result_id in result_ids.items() if result_id in events.text)


async def critical_item(hospital, patient, category="general"):
    items = await once(hospital, "critical results", partial(notices.report_critical_results, hospital))
    return items[patient.id, category]


def list_notice(category):
    async def read(hospital, actor, patient):
        item, path = await critical_item(hospital, patient, category), "/staff/inbox?limit=100"
        reply = await once(hospital, (path, actor.http.token), partial(actor.http.get, path))
        return item["id"] in accepted(reply).text

    return read


ATTEMPTS["List a critical result in the inbox"] = list_notice("general")
ATTEMPTS["List a critical HIV result in the inbox"] = list_notice("hiv")


@attempt("Open a critical result in the inbox")
async def open_notice(hospital, actor, patient):
    return accepted(await actor.http.get(f"/staff/inbox/{(await critical_item(hospital, patient))['id']}"))


@attempt("Acknowledge a critical result")
async def acknowledge_notice(hospital, actor, patient):
    item = await critical_item(hospital, patient)
    reply = await actor.http.post(f"/staff/inbox/{item['id']}/acknowledgement", {"version": item["version"]})
    return accepted(reply).json["acknowledged_ms"]


@attempt("Register as the family doctor")
async def register_as_family_doctor(hospital, actor, patient):
    return "family-doctor" in accepted(await actor.http.put(f"/staff/following/{patient.id}", {})).text


@attempt("List the patient's followers at the gateway")
async def list_followers(hospital, actor, patient):
    return accepted(await actor.http.get(f"/staff/following/{patient.id}")).json["followers"]


@attempt("See her followers in the portal")
async def show_followers(hospital, actor, patient):
    return (await followers.show(actor.session, hospital.institution.identity, patient.identity)).followers


@attempt("Stop and resume the hospital's notices")
async def stop_notices(hospital, actor, patient):
    """The actors take turns, because the hospital refuses one of two concurrent changes."""
    change = partial(followers.change, actor.session, hospital.institution.identity, patient.identity)
    async with hospital.results.setdefault(("stop", patient.id), asyncio.Lock()):
        return (await change(is_stopped=True)).stopped_ms and not (await change(is_stopped=False)).stopped_ms


@attempt("End the family doctor's registration")
async def end_registration(hospital, actor, patient):
    return "family-doctor" not in accepted(await actor.http.delete(f"/staff/following/{patient.id}")).text


@attempt("Name a team")
async def name_team(hospital, actor, patient):
    team = {"name": "Kidney clinic", "members": [hospital.wallets["colleague"].identity.hex()]}
    return team["name"] in accepted(await actor.http.put("/staff/teams/kidney", team)).text


@attempt("Enter a colleague's absence")
async def enter_absence(hospital, actor, patient):
    path = f"/staff/absences/{hospital.wallets['auditor'].identity.hex()}"
    return accepted(await actor.http.put(path, {"until_ms": actor.session.clock_ms + DAY_MS})).json[
        "absences"
    ]


def list_referrals(label):
    async def read(hospital, actor, patient):
        path = "/fhir/ServiceRequest/$referrals?role=sender"
        reply = await once(hospital, (path, actor.http.token), partial(actor.http.get, path))
        return patient.records[label].hex() in accepted(reply).text

    return read


def follow_referral(label):
    async def read(hospital, actor, patient):
        institution = hospital.institution.identity
        channel = await PatientChannel.open(actor.session, "referrals", institution, patient.identity)
        return patient.records[label].hex().encode() in await channel.call("list")

    return read


ATTEMPTS["List a referral at the gateway"] = list_referrals("referral")
ATTEMPTS["List an HIV referral at the gateway"] = list_referrals("hiv referral")
ATTEMPTS["See a referral's steps in the portal"] = follow_referral("referral")
ATTEMPTS["See an HIV referral's steps in the portal"] = follow_referral("hiv referral")


@attempt("See which passages withhold a letter about HIV")
async def review_letter(hospital, actor, patient):
    return accepted(await actor.http.get(f"/staff/letters/{patient.letter_page}")).json["passages"]


@attempt("List the withheld letters at the desk")
async def list_letters_at_desk(hospital, actor, patient):
    return accepted(await actor.http.get(f"/staff/sharing/{patient.id}/letters")).json["letters"]


@attempt("List the withheld letters in the portal")
async def list_own_letters(hospital, actor, patient):
    channel = await PatientChannel.open(
        actor.session, "referrals", hospital.institution.identity, patient.identity
    )
    return patient.letter_page.encode() in await channel.call("letters")


@attempt("Send a member's notice about a referral")
async def send_notice(hospital, actor, patient):
    notice, institution = calls.MemberNotice("referral", new_id().hex()), hospital.institution.identity
    await send(actor.session, institution, calls.NOTIFY_MEMBER, patient.identity, notice, calls.Accepted)
    return True


@attempt("Hand the patient over")
async def hand_over(hospital, actor, patient):
    note = {"patient": patient.id, "name": "Table", "text": new_id().hex()}
    handover = {"to": hospital.wallets["colleague"].identity.hex(), "lines": [note]}
    accepted(await actor.http.post("/staff/handovers", handover))
    return note["text"] in accepted(await actor.http.get("/staff/handovers")).text


@attempt("Read messages in the staff's inbox")
async def read_inbox(hospital, actor, patient):
    return (
        QUESTION
        in accepted(await actor.http.get(f"/apps/messages/threads/{patient.threads['patient']}")).text
    )


@attempt("Answer a message")
async def answer(hospital, actor, patient):
    message = {"id": new_id().hex(), "thread": patient.threads["patient"], "text": "Yes."}
    return accepted(await actor.http.post("/apps/messages/messages", message))


async def mailbox_of(hospital, actor, patient):
    """Reach the hospital through the other node. Return the channel, and the actor's or the patient's thread."""
    session = hospital.session(actor.session.wallet, node=1)
    mailbox = await sdk.messages.connect(session, hospital.institution.identity, patient.identity)
    return mailbox, patient.threads.get(actor.name, patient.threads["patient"])


@attempt("Read messages in the portal")
async def read_messages(hospital, actor, patient):
    return (await sdk.messages.read(*await mailbox_of(hospital, actor, patient))).messages


@attempt("Send a message")
async def send_message(hospital, actor, patient):
    return await sdk.messages.send(*await mailbox_of(hospital, actor, patient), "Thank you.")


@attempt("Request a correction")
async def request_correction(hospital, actor, patient):
    body = calls.NewCorrectionRequest(
        new_id().hex(), patient.records["asthma"].hex(), "Asthma", "It is mild."
    )
    institution, method = hospital.institution.identity, calls.REQUEST_CORRECTION
    return await send(actor.session, institution, method, patient.identity, body, calls.CorrectionRequests)


@attempt("Read the patient's access log")
async def read_log(hospital, actor, patient):
    return await sdk.disclosures.consult(actor.session, patient.identity) is not None


def named_care(kind, hours_ago, **elements):
    """The hospital's system reports an Encounter, and a colleague then opens the chart."""

    async def report(hospital, patient):
        service, institution = hospital.callers["service"], hospital.institution
        start = datetime.fromtimestamp(institution.clock_ms // 1_000 - hours_ago * 3_600, UTC).isoformat()
        encounter = {"resourceType": "Encounter", "status": "in-progress", "period": {"start": start}}
        reply = await service.post("/fhir/Encounter", encounter | {"subject": subject(patient), **elements})
        await hospital.gateway.anchored(service, f"Encounter/{accepted(reply).json['id']}")
        await hospital.cluster.wait_level()
        colleague = hospital.wallets["colleague"].identity.hex()
        # The role keeps this read apart from the previous row's, which would otherwise count as the same.
        read = StaffRead(institution.clock_ms, colleague, kind, "", "TREAT", "chart", is_general=True)
        with open_database(hospital.cluster.nodes[0].config(), institution.wallet) as database:
            database.prepare(staff_reads.SCHEMA)
            staff_reads.add(database, [(patient.identity, read)])

    async def find_in_log(hospital, actor, patient):
        await once(hospital, (kind, patient.id), partial(report, hospital, patient))
        log = await openings.openings_of(actor.session, patient.identity)
        return any(care.kind == kind for opening in log.openings for care in opening.care)

    return find_in_log


ATTEMPTS |= {
    "Learn from the log which visit explains a read": named_care("visit", 1, **{"class": {"code": "AMB"}}),
    "Learn from the log that an HIV admission explains a read": named_care(
        "admission", 0, reasonCode=[concept(HIV_INFECTION)], **{"class": {"code": "IMP"}}
    ),
}


def checking_in(*, is_confirmed_alive):
    async def check_in(hospital, actor, patient):
        walk_in = {"patient": patient.id, "chart": False, "is_confirmed_alive": is_confirmed_alive}
        reply = await actor.http.post("/apps/visit/walk-ins", walk_in)
        return "erasure.erased" not in reply.text and accepted(reply)

    return check_in


ATTEMPTS["Check the patient in"] = checking_in(is_confirmed_alive=False)
ATTEMPTS["Check the patient in, confirming that she is alive"] = checking_in(is_confirmed_alive=True)


@attempt("Ask what retention rules have kept")
async def ask_what_was_kept(hospital, actor, patient):
    if not await is_erased(actor.session, patient.identity):
        return False
    # The SDK asks only about the session's own account, but the node must refuse other signers too.
    answers = await patient_data._collect(actor.session, "retained", RetainedData, patient=patient.identity)
    if refusal := answers.errors.get(
        hospital.institution.identity
    ):  # The members without nodes cannot answer.
        raise refusal
    return bool(answers.items)


@attempt("Store a study by DICOMweb")
async def store_images(hospital, actor, patient):
    reply = await store_study(actor.http, patient, uuid.uuid4().int)
    return "dicom.unmatched_patient" not in reply.text and accepted(reply)


@attempt("Record a diagnosis")
async def write(hospital, actor, patient):
    diagnosis = condition(ASTHMA, subject=subject(patient), note=[{"text": new_id().hex()}])
    return accepted(await actor.http.post("/fhir/Condition", diagnosis))


@attempt("Upload a raw file")
async def upload(hospital, actor, patient):
    headers = {"X-Security-Context": f"Patient/{patient.id}"}
    return accepted(
        await actor.http.post("/fhir/Binary", new_id(), content_type="video/mp4", headers=headers)
    )


@attempt("Download a large file")
async def download(hospital, actor, patient):
    accepted(await actor.http.get(f"/fhir/DocumentReference?patient={patient.id}"))
    reply = await actor.http.get(f"/fhir/Binary/{patient.records['large file'].hex()}.0")
    return len(accepted(reply).body) == LARGE_FILE_BYTES


async def recent_diagnosis(hospital, actor, patient, code):
    """Return the id of a diagnosis that the service has just recorded, and of which the gateway still has a copy.

    Each writer gets their own diagnosis, and the other actors share one.
    """
    service = hospital.callers["service"]

    async def record_diagnoses():
        if patient is hospital.patients["erased"]:
            return {"others": patient.records["asthma"].hex()}
        names, request = (*WRITERS, "others"), {"method": "POST", "url": "Condition"}
        diagnoses = [condition(code, subject=subject(patient), note=[{"text": name}]) for name in names]
        entries = [{"request": request, "resource": diagnosis} for diagnosis in diagnoses]
        reply = await service.post(
            "/fhir", {"resourceType": "Bundle", "type": "transaction", "entry": entries}
        )
        assert reply.status == 200, reply.text
        record_ids = [entry["response"]["location"].split("/")[1] for entry in reply.json["entry"]]
        await hospital.gateway.anchored(service, f"Condition/{record_ids[0]}")
        return dict(zip(names, record_ids, strict=True))

    record_ids = await once(hospital, (patient.id, code), record_diagnoses)
    return record_ids.get(actor.name, record_ids["others"])


@attempt("Make a sensitive record general")
async def release(hospital, actor, patient):
    record_id = await recent_diagnosis(hospital, actor, patient, HIV_INFECTION)
    diagnosis = condition(ASTHMA, id=record_id, subject=subject(patient))
    return accepted(await actor.http.put(f"/fhir/Condition/{record_id}", diagnosis))


@attempt("Announce a correction with one's own key")
async def announce_correction(hospital, actor, patient):
    replacement = standing.Replacement(new_id(), patient.records["asthma"])
    return await actor.session.act(
        "corrections.announce", standing.AnnounceCorrections(new_id(), [replacement])
    )


@attempt("Delete a record that was entered in error")
async def delete(hospital, actor, patient):
    record_id = await recent_diagnosis(hospital, actor, patient, ASTHMA)
    return accepted(await actor.http.delete(f"/fhir/Condition/{record_id}")).status == 204


@attempt("Move a misfiled record")
async def move_record(hospital, actor, patient):
    record_id = await recent_diagnosis(hospital, actor, patient, "snomed|44054006|Type 2 diabetes")
    right_patient = hospital.patients["minor" if patient is hospital.patients["ordinary"] else "ordinary"]
    move = {"records": [record_id], "to": right_patient.id, "reason": "The wrong chart was open."}
    return accepted(await actor.http.post(f"/staff/moves/{patient.id}", move))


@attempt("See the patient as a likely match at registration")
async def see_match(hospital, actor, patient):
    year = datetime.now(UTC).year - (15 if patient is hospital.patients["minor"] else 40)
    details = {"given": "Ada", "family": "Table", "born": f"{year}-01-01"}
    return patient.id in accepted(await actor.http.post("/apps/recovery/matches", details)).text


@attempt("Correct the patient's details")
async def correct_details(hospital, actor, patient):
    stored = accepted(await actor.http.post("/apps/recovery/details", {"patient": patient.id})).json
    correction = {name: stored[name] for name in ("version", "family", "born")}
    correction |= {"patient": patient.id, "given": "Ada", "phone": "555-0142"}
    return "555-0142" in accepted(await actor.http.post("/apps/recovery/corrections", correction)).text


@attempt("Appoint a delegate")
async def appoint(hospital, actor, patient):
    session, delegate = actor.session, hospital.wallets["colleague"].identity
    appointment = await sdk.representation.appointment(
        session, delegate, "delegate", session.clock_ms + DAY_MS, patient=patient.identity
    )
    return await sdk.representation.appoint(session, appointment)


@attempt("Add a device to the account")
async def add_device(hospital, actor, patient):
    session = hospital.session(actor.session.wallet, sender=patient.identity)
    return await sdk.identity.add_key(session, Wallet.create("tablet", "patient"))


@attempt("Invite a patient who has her own key")
async def invite(hospital, actor, patient):
    reply = await actor.http.post("/apps/recovery/invitations", {"patient": patient.id})
    return reply.status != 409 and accepted(reply)


@attempt("Withdraw the patient's invitation")
async def withdraw_invitation(hospital, actor, patient):
    return accepted(await actor.http.post("/apps/recovery/invitation-withdrawals", {"patient": patient.id}))


@attempt("Propose a recovery")
async def propose_recovery(hospital, actor, patient):
    offer = await sdk.recovery.offer(actor.session, patient.identity, Wallet.create("phone", "patient"))
    return await sdk.recovery.propose(actor.session, offer)


ATTEMPTS["Erase a record at once"] = erasing("carried-out", "allergy", "to erase")
ATTEMPTS["Request an erasure that can be contested"] = erasing("pending", "hiv", "asthma")


@attempt("Record an opt-out for an account that the hospital does not manage")
async def send_opt_out(hospital, actor, patient):
    return accepted(await actor.http.post("/fhir/Consent", OPT_OUT | {"patient": subject(patient)}))


@attempt("Record an opt-out for an account that the hospital manages")
async def apply_opt_out(hospital, actor, patient):
    await once(hospital, "managed wallets", partial(asyncio.to_thread, opt_outs.manage_wallets, hospital))
    reply = await send_opt_out(hospital, actor, patient)
    if reply.status == 202:
        await LOCAL_POLL.poll(partial(opt_outs.has_opted_out, hospital, patient))
    assert await opt_outs.has_opted_out(hospital, patient), (
        "the gateway acknowledged an opt-out without effect"
    )
    return True


@attempt("Read with one's own key after an opt-out")
async def read_after_opt_out(hospital, actor, patient):
    purpose = "TREAT" if actor.name in STAFF else "PATRQT"
    return list(await sdk.charts.read_chart(actor.session, hospital.clients, purpose, patient.identity))


@attempt("Read the hospital's own letter at the gateway after an opt-out")
async def read_own_after_opt_out(hospital, actor, patient):
    reply = accepted(await actor.http.get(f"/fhir/DocumentReference?patient={patient.id}"))
    return patient.records["ordinary letter"].hex() in reply.text


@attempt("Declare an emergency")
async def declare_emergency(hospital, actor, patient):
    return await sdk.emergency.declare(
        actor.session,
        patient.identity,
        "danger-to-life",
        hospital.licences.get(actor.name, hospital.licences["clinician"]),
        actor.session.clock_ms + 600_000,
        second=hospital.wallets["colleague"],
        second_credential=hospital.licences["colleague"],
    )


@attempt("List the pharmacy's prescriptions")
async def list_prescriptions(hospital, actor, patient):
    reply = await actor.http.post("/staff/desk/prescription/held", {})
    return "prescription.not_accredited" not in reply.text and accepted(reply)


@attempt("Read a block at the internal RPC listener")
async def read_block(hospital, actor, patient):
    return await actor.session.rpc.block(1)


def strongest_session(hospital, actor):
    """Only the operator has the node's token and the institution's wallet."""
    return hospital.institution if actor.name == "operator" else actor.session


@attempt("Administer the node")
async def administer(hospital, actor, patient):
    return await strongest_session(hospital, actor).rpc.ask("staff.unassigned", {}, dict, privileged=True)


@attempt("Read the hospital's own records as the institution")
async def read_as_institution(hospital, actor, patient):
    session = strongest_session(hospital, actor)
    return list(await own_records.read_own(session, "TREAT", patient.identity, partial=True))


@attempt("Act for the institution on the ledger")
async def form_team(hospital, actor, patient):
    return await sdk.teams.form(strongest_session(hospital, actor), "role")


@attempt("Authorise a vaccination provider")
async def authorise_provider(hospital, actor, patient):
    session = strongest_session(hospital, actor)
    return await vaccination.permit(
        session, hospital.other_institution.identity, "South", session.clock_ms + DAY_MS
    )
