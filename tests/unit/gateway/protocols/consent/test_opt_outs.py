"""An opt-out from a hospital's own system stops other hospitals' reads, or is visibly refused."""

from contextlib import asynccontextmanager
from dataclasses import replace
from unittest import mock

import pytest

from consilium.applications.recovery.tests.client_fixtures import quarter_day
from consilium.client.operations.charts import access, linking
from consilium.client.operations.consent import consent, emergency, representation
from consilium.client.operations.network import credentials
from consilium.client.operations.network.history import consents_of
from consilium.client.wallet import Wallet
from consilium.config.sections.gateway import Hl7Sender
from consilium.gateway.protocols.mllp.frames import Frame
from consilium.gateway.protocols.mllp.handler import MessageHandler
from consilium.gateway.protocols.mllp.message_store import ActiveRecordStore
from consilium.gateway.protocols.mllp.record_ids import RecordIds
from consilium.gateway.workflows.review.actions import Reviewer
from consilium.gateway.workflows.review.merge_service import MergeService
from consilium.ingest.denials import Denials, managed_wallet
from consilium.ingest.intake import ExternalAccount, Intake
from consilium.ingest.readers.hl7v2.profiles import SenderProfiles
from consilium.ingest.review.store import ReviewQueue
from consilium.ledger.errors import Refused
from consilium.testkit.memory.network import later, network, staff
from tests.unit.gateway.protocols.consent.routes_fixtures import TERMS
from tests.unit.gateway.protocols.writes.desk import desk_at, entry
from tests.unit.ingest.queue.outages import Outage
from tests.unit.ingest.queue.pipeline_fixtures import database_setting as database_setting, opened as opened
from tests.unit.ingest.sources import NORA, Sources, export, hl7, observation, person

pytestmark = pytest.mark.integration

RESCINDED = "CON|1|001^Release of information^HL70496|F1|||||||W|X"
SURGERY = "CON|1|002^Medical procedure^HL70496|F1|||||||W|X"
PROTECTED = "PD1||||||||||||Y"
DUPLICATE = person("200")


def coded(system, code):
    return {"coding": [{"system": TERMS + system, "code": code}]}


def opt_out(patient_id, **changes):
    resource = {
        "resourceType": "Consent",
        "id": "choice",
        "status": "active",
        "scope": coded("consentscope", "patient-privacy"),
        "category": [{"text": "Sharing"}],
        "patient": {"reference": f"Patient/{patient_id}"},
        "policyRule": coded("v3-ActCode", "OPTIN"),
        "provision": {"type": "deny"},
    }
    return {name: value for name, value in (resource | changes).items() if value}


def recipient(identity):
    return [
        {
            "role": coded("v3-ParticipationType", "IRCP"),
            "reference": {"reference": f"Organization/{identity.hex()}"},
        }
    ]


class Ward(Sources):
    """North manages Nora's account, and South has her consent."""

    async def admit(self, patient=NORA):
        self.care = self.hospital.care
        await self.connector(patient, observation(f"pulse-{patient['id']}", 61, subject=patient["id"]))
        await self.drain()
        await consent.grant(
            self.signer(patient), self.care.south.identity, ["TREAT"], not_after_ms=later(self.care)
        )
        assert await self.is_shared(patient)

    def signer(self, patient=NORA):
        return self.care.session(managed_wallet(self.database, self.account(patient)))

    async def is_shared(self, patient=NORA, reader=None, purpose="TREAT"):
        first_line, *_ = await self.lines(patient)
        return (
            await access.request(reader or self.care.south, purpose, record_ids=[first_line.record])
        ).allowed

    async def denials(self):
        return [line for line in await consents_of(self.session.rpc, self.account()) if line.effect == "deny"]

    async def post(self, expected_status, **changes):
        return await self.desk.send("POST", "Consent", opt_out(self.desk.who, **changes), expected_status)

    async def send(self, segment, **profile):
        record_ids, store = RecordIds(self.session.wallet.root), ActiveRecordStore(self.database)
        senders = SenderProfiles([Hl7Sender(**profile)])
        handler = MessageHandler(
            self.hospital.road, record_ids, store, self.care.node.clock.now_ms, print, senders
        )
        message = hl7("ADT^A08", 1, f"PV1|1|I{'|' * 17}V1", segment)
        answer = (await handler.answer(Frame(message.encode()))).decode()
        assert "MSA|AA|" in answer
        return answer

    def review_items(self):
        return ReviewQueue(self.database).page()


@asynccontextmanager
async def open_ward(opened):
    async with opened() as hospital:
        ward = Ward(hospital)
        await ward.admit()
        async with desk_at(hospital.care, hospital.database, hospital.road, ward.account()) as ward.desk:
            yield ward


@pytest.fixture(autouse=True)
def network_with_an_issuer(monkeypatch):
    monkeypatch.setattr("tests.unit.ingest.queue.pipeline_fixtures.empty_network", network)


@pytest.fixture
async def ward(opened):
    async with open_ward(opened) as ward:
        yield ward


async def test_a_posted_opt_out_is_in_force_at_once_and_spares_own_doctors_and_emergencies(ward):
    care = ward.care
    _, answer = await ward.post(201)
    assert len(await ward.denials()) == 1
    assert not await ward.is_shared()
    assert (await ward.desk.endpoint.get(f"Consent/{answer['id']}"))["status"] == "active"
    await ward.connector(observation("later", 70))
    await ward.drain()
    ward.desk.writes.charts.close_all()
    chart = await ward.desk.writes.charts.open(ward.desk.endpoint.askers.one, ward.account())
    assert [result.confirmed for result in chart.of_types(["Observation"])] == [True, True]
    doctor, colleague = [await staff(care.south, name) for name in ("dora", "sam")]
    licence, second_licence = [
        (await credentials.issue(care.west, wallet.identity, "licence", later(care), holder=wallet))[0]
        for wallet in (doctor, colleague)
    ]
    await emergency.declare(
        care.session(doctor),
        ward.account(),
        "danger-to-life",
        licence,
        later(care, 600_000),
        second=colleague,
        second_credential=second_licence,
    )
    assert await ward.is_shared(reader=care.session(doctor), purpose="ETREAT")


@pytest.mark.parametrize("route", ["transaction", "batch", "update", "connector", "file", "rule", "named"])
async def test_every_route_applies_an_opt_out(ward, route):
    if route == "connector":
        await ward.connector(opt_out("p100"))
    elif route == "file":
        await ward.file(export(NORA, opt_out("p100")))
    elif route == "rule":
        await ward.post(201, provision=None, policyRule=coded("v3-ActCode", "OPTOUT"))
    elif route == "named":
        await ward.post(201, provision={"type": "deny", "actor": recipient(ward.care.south.identity)})
        ((line, _),) = await ward.chart("Consent")
        assert not await ward.is_general(line)
    elif route == "update":
        await ward.desk.send("PUT", "Consent/choice", opt_out(ward.desk.who), 405)
        for effect in ("permit", "deny"):
            await ward.desk.bundle(
                "transaction",
                entry("PUT", "Consent/choice", opt_out(ward.desk.who, provision={"type": effect})),
            )
    else:
        await ward.desk.bundle(route, entry("POST", "Consent", opt_out(ward.desk.who)))
    assert not await ward.is_shared()
    assert not ward.review_items()


async def test_a_backend_service_needs_only_the_scope_to_create_consents(ward):
    ward.desk.log_in("ehr", "system/Consent.c")
    requesters = ward.desk.endpoint.askers
    requesters.one = replace(requesters.one, is_service=True)
    await ward.post(201)
    assert not await ward.is_shared()


async def test_a_new_patient_can_opt_out_in_the_transaction_that_registers_her(ward):
    urn = "urn:uuid:0c3151bd-1cbf-4d64-b04d-cd9187a4c6e0"
    denial = opt_out("", patient={"reference": urn})
    await ward.desk.bundle(
        "transaction", entry("POST", "Patient", DUPLICATE, urn), entry("POST", "Consent", denial)
    )
    assert [line.effect for line in await consents_of(ward.session.rpc, ward.account(DUPLICATE))] == ["deny"]


async def test_repeats_add_nothing_until_the_denial_is_revoked(ward):
    await ward.post(201)
    await ward.post(201, dateTime="2020-01-01")
    await ward.send(RESCINDED, opt_out_when=["CON-11=X"])
    await ward.drain()
    (denial,) = await ward.denials()
    await consent.revoke(ward.signer(), denial.consent)
    assert await ward.is_shared()
    await ward.post(201)
    assert not await ward.is_shared()


async def test_a_denial_that_cannot_be_applied_changes_nothing(ward):
    exception = {"type": "permit", "actor": recipient(ward.care.west.identity)}
    await ward.post(422, provision={"type": "deny", "provision": [exception]})
    await ward.post(422, provision={"type": "deny", "actor": recipient(b"x" * 16)})
    await ward.post(422, policyRule=coded("v3-ActCode", "OPTOUT"), provision={"actor": exception["actor"]})
    await ward.post(422, policy=[{"uri": "https://example.org/policy"}])
    await ward.post(422, patient={"reference": f"Patient/{ward.care.petra.identity.hex()}"})
    for scope, patient, status in (
        ("user/*.rs", None, 403),
        ("user/*.rs user/Consent.c", None, 422),
        ("patient/*.cruds", ward.care.petra.identity.hex(), 403),
    ):
        ward.desk.log_in("app", scope, patient)
        await ward.post(status)
        await ward.desk.bundle("transaction", entry("POST", "Consent", opt_out(ward.desk.who)), status=status)
    assert await ward.is_shared()
    assert await ward.chart("Consent") == []


async def test_other_consents_leave_sharing_for_treatment_alone(ward):
    assert (await ward.post(201, status="proposed"))[1]["status"] == "proposed"
    for scope in ("treatment", "adr", "research"):
        await ward.connector(opt_out("p100", id=scope, scope=coded("consentscope", scope)))
    await ward.connector(opt_out("p100", category=[coded("consentcategorycodes", "dnr")]))
    assert await ward.is_shared()
    assert not ward.review_items()


async def test_an_ended_permit_needs_review(ward):
    await ward.connector(opt_out("p100", status="inactive", provision={"type": "permit"}))
    await ward.drain()
    assert [item.description.code for item in ward.review_items()] == ["consent.not_applied"]


async def test_a_permit_that_also_restricts_sharing_needs_review(ward):
    exception = {"type": "deny", "actor": recipient(ward.care.south.identity)}
    await ward.connector(
        opt_out("p100", id="plain", provision={"type": "permit"}),
        opt_out("p100", id="except", provision={"type": "permit", "provision": [exception]}),
        opt_out(
            "p100",
            id="only",
            policyRule=coded("v3-ActCode", "OPTOUT"),
            provision=exception | {"type": "permit"},
        ),
    )
    await ward.drain()
    assert {item.description.label for item in ward.review_items()} == {"Consent except", "Consent only"}


async def test_a_denial_of_disclosure_for_a_named_purpose_needs_no_known_policy(ward):
    provision = {
        "type": "deny",
        "action": [coded("consentaction", "disclose")],
        "purpose": coded("v3-ActReason", "TREAT")["coding"],
    }
    await ward.post(201, policyRule=None, policy=[{"uri": "https://example.org/policy"}], provision=provision)
    assert not await ward.is_shared()


async def test_an_opt_out_spares_a_guardian_but_no_institution(ward):
    care, signer = ward.care, ward.signer()
    await ward.admit(DUPLICATE)
    guardian = ward.signer(DUPLICATE)
    await representation.appoint(
        signer, await representation.appointment(signer, guardian.identity, "guardian", quarter_day(care))
    )
    await ward.post(201)
    assert await ward.is_shared(reader=guardian, purpose="PATRQT")
    assert not await ward.is_shared()
    await consent.grant(signer, care.south.identity, ["PATRQT"], not_after_ms=later(care))
    await ward.post(201)
    assert not await ward.is_shared(purpose="PATRQT")


async def test_the_sdk_and_a_repair_report_an_opt_out_that_they_only_store(ward):
    await ward.send(PROTECTED)
    await ward.drain()
    session, senders = ward.session, SenderProfiles([Hl7Sender(opt_out_when=["PD1-12=Y"])])
    intake = Intake(
        session.rpc, session.genesis, session.wallet, ExternalAccount(ward.account()), ward.journal
    )
    plan = await intake.repair(ward.account(), senders, apply=True)
    assert any(difference.is_opt_out for difference in plan.differences)
    assert [item.description.code for item in ward.review_items()] == ["consent.not_applied"]
    (warning,) = (await ward.sdk(export(NORA, opt_out("p100")))).unapplied
    assert warning.startswith("Consent choice")
    (warning,) = (await ward.sdk(hl7("ADT^A08", 2, RESCINDED).encode())).unapplied
    assert "restricts sharing" in warning


async def test_the_remaining_readers_cannot_read_what_a_denial_hides(ward):
    provision = {"type": "deny", "securityLabel": coded("v3-ActCode", "ETH")["coding"]}
    await ward.desk.bundle(
        "transaction", entry("POST", "Consent", opt_out(ward.desk.who, provision=provision))
    )
    ((line, _),) = await ward.chart("Consent")
    assert await ward.is_shared()
    assert not (await access.request(ward.care.south, "TREAT", record_ids=[line.record])).allowed


async def test_an_opt_out_covers_a_linked_account(ward):
    await ward.admit(DUPLICATE)
    await linking.link(ward.session, ward.signer().wallet, ward.signer(DUPLICATE).wallet)
    await ward.post(201)
    assert not await ward.is_shared(DUPLICATE)


async def link_own_account(ward):
    """Link Nora's account to one whose keys North does not have."""
    await linking.link(ward.session, ward.signer().wallet, ward.care.petra)
    return ward.care.petra


@pytest.mark.parametrize("route", ["post", "transaction", "connector", "hl7"])
async def test_a_linked_account_that_an_opt_out_cannot_reach_needs_review(ward, route):
    other_account = await link_own_account(ward)
    if route == "post":
        await ward.post(202)
    elif route == "transaction":
        await ward.desk.bundle("transaction", entry("POST", "Consent", opt_out(ward.desk.who)))
    elif route == "connector":
        await ward.connector(opt_out("p100"))
    else:
        await ward.send(RESCINDED, opt_out_when=["CON-11=X"])
    await ward.drain()
    assert not await ward.is_shared()
    (item,) = ward.review_items()
    assert (item.description.code, item.description.accounts) == ("consent.not_applied", (ward.account(),))
    assert other_account.identity.hex() in item.description.message


async def test_a_linked_account_that_has_the_same_denial_needs_no_review(ward):
    other_account = await link_own_account(ward)
    await Denials(ward.session, ward.database, other_account).apply(
        other_account.identity, opt_out(other_account.identity.hex())
    )
    await ward.post(201)
    await ward.drain()
    assert not ward.review_items()


@pytest.mark.parametrize("route", ["post", "transaction"])
@pytest.mark.parametrize("rule", ["OPTIN", "OPTOUT"])
async def test_a_posted_permit_that_also_restricts_sharing_needs_review(ward, route, rule):
    south = recipient(ward.care.south.identity)
    provision = {"type": "permit", "period": {"end": "2099-12-31"}}
    provision |= {"actor": south} if rule == "OPTOUT" else {"provision": [{"type": "deny", "actor": south}]}
    changes = {"provision": provision, "policyRule": coded("v3-ActCode", rule)}
    await ward.post(201, status="proposed", **changes)
    assert not ward.review_items()
    if route == "post":
        assert (await ward.post(201, **changes))[1]["status"] == "proposed"
    else:
        await ward.desk.bundle("transaction", entry("POST", "Consent", opt_out(ward.desk.who, **changes)))
    await ward.drain()
    (item,) = ward.review_items()
    assert "both permits and denies" in item.description.message


@pytest.mark.parametrize(("scope", "item_count"), [("user/*.cruds", 1), ("user/*.rs user/Consent.c", 0)])
async def test_repeated_proposals_do_not_fill_the_review_queue(ward, scope, item_count):
    exception = {"type": "deny", "actor": recipient(ward.care.south.identity)}
    provision = {"type": "permit", "period": {"end": "2099-12-31"}, "provision": [exception]}
    ward.desk.log_in("app", scope, None)
    for _ in range(3):
        await ward.post(201, provision=provision, policyRule=coded("v3-ActCode", "OPTIN"))
    assert len(ward.review_items()) == item_count


@pytest.mark.parametrize("case", ["outage", "research", "named"])
async def test_a_merge_needs_review_unless_the_denials_are_known_to_agree(ward, monkeypatch, case):
    await ward.admit(DUPLICATE)
    actors = {"actor": recipient(ward.care.south.identity)} if case == "named" else {}
    await ward.post(201, provision={"type": "deny", **actors})
    if case == "research":
        await ward.connector(opt_out("p200", scope=coded("consentscope", "research")))
    await ward.drain()
    if case == "outage":
        monkeypatch.setattr(
            "consilium.ingest.denials.consents_of",
            mock.AsyncMock(side_effect=Refused("rpc.unreachable")),
        )
    merges = MergeService(ReviewQueue(ward.database), ward.session, Reviewer("clerk"), None)
    await merges.merge(ward.account(), ward.account(DUPLICATE), "the same person")
    assert [item.description.code for item in ward.review_items()] == ["consent.not_applied"]


async def test_a_claimed_account_keeps_its_opt_out_and_a_new_one_needs_review(ward):
    await ward.post(201)
    await ward.drain()
    await representation.take_over(ward.signer(), Wallet.create("nora", "patient"), lambda wallet: None)
    await ward.care.tick()
    assert [line.standing(await ward.session.tip_ms()) for line in await ward.denials()] == ["active"]
    await ward.post(422, dateTime="2020-01-01")
    await ward.send(RESCINDED, opt_out_when=["CON-11=X"])
    await ward.drain()
    assert [item.description.code for item in ward.review_items()] == ["consent.not_applied"]


async def test_the_acknowledgement_warns_if_the_hospital_cannot_sign(ward, monkeypatch):
    monkeypatch.setattr("consilium.ingest.denials.managed_wallet", lambda database, account: None)
    assert "not applied" in await ward.send(RESCINDED, opt_out_when=["CON-11=X"])


async def test_an_opt_out_covers_merged_accounts_and_a_later_merge_needs_review(ward):
    await ward.admit(DUPLICATE)
    await ward.post(201)
    await ward.drain()
    merges = MergeService(ReviewQueue(ward.database), ward.session, Reviewer("clerk"), None)
    await merges.merge(ward.account(), ward.account(DUPLICATE), "the same person")
    assert [item.description.accounts for item in ward.review_items()] == [(ward.account(DUPLICATE),)]
    await ward.post(201)
    assert not await ward.is_shared()
    assert not await ward.is_shared(DUPLICATE)


async def test_an_acknowledged_opt_out_survives_an_outage_and_a_restart(opened, monkeypatch):
    async with open_ward(opened) as ward:
        outage = Outage(monkeypatch, "consent.grant")
        await ward.post(202)
        await outage.wait_for_attempts(3)
    outage.end(has_expired=True)
    async with opened() as hospital:
        ward = Ward(hospital)
        ward.care = hospital.care
        assert not await ward.is_shared()
        assert len(await ward.denials()) == 1


@pytest.mark.parametrize(
    ("segment", "profile", "outcome"),
    [
        (RESCINDED, {"opt_out_when": ["CON-11=X"]}, "denied"),
        (PROTECTED, {"opt_out_when": ["PD1-12=Y"]}, "denied"),
        ("ZPV|1|a^in~b^out", {"opt_out_when": ["ZPV-2.2=OUT"]}, "denied"),
        ("CON|1|NET|||||||||R", {"opt_out_when": ["CON-11=R"], "sharing_consent_type": "NET"}, "denied"),
        (RESCINDED, {}, "review"),
        (RESCINDED, {"opt_out_when": ["CON-11=X"], "application": "OTHER"}, "review"),
        ("ARV|1|A|OO", {}, "review"),
        ("ARV|1|D|OO", {"opt_out_when": ["ARV-3=OO"]}, "nothing"),
        (PROTECTED, {}, "nothing"),
        ("PD1||||||||||||N", {"opt_out_when": ["PD1-12=Y"]}, "nothing"),
        (SURGERY, {"opt_out_when": ["CON-11=X"]}, "nothing"),
    ],
)
async def test_the_senders_profile_decides_what_withdraws_sharing(ward, segment, profile, outcome):
    answer = await ward.send(segment, **profile)
    assert await ward.is_shared() == (outcome != "denied")
    assert ("not applied" in answer) == bool(ward.review_items()) == (outcome == "review")
    assert len(await ward.chart("Encounter")) == 1
