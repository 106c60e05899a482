"""A step that background work repeats after a timeout recognises its own earlier success."""

from __future__ import annotations

from functools import partial
from types import SimpleNamespace
from unittest import mock

import msgspec
import pytest
from structlog.testing import capture_logs

from consilium.applications.devices import client as devices, contract as devices_contract
from consilium.applications.devices.database import alerts
from consilium.applications.devices.model.measurements import OXYGEN
from consilium.applications.devices.tests.home import MINUTE_MS, home
from consilium.applications.devices.workflows.hub import sync_alerts
from consilium.client.operations.charts import erasure
from consilium.client.operations.consent import representation, sharing
from consilium.client.operations.identity import managed
from consilium.client.operations.identity.attestation import attest
from consilium.client.operations.records import records, writing
from consilium.client.wallet import Wallet
from consilium.contracts.erasure.erasure import CONTEST_MS
from consilium.contracts.erasure.erasure_types import ERASURES
from consilium.contracts.kernel.calendar import DAY_MS
from consilium.contracts.kernel.classes import GENERAL
from consilium.contracts.people.choices import CHOICES
from consilium.contracts.people.protection import PROTECTIONS
from consilium.contracts.writing.segments import SEGMENT_RECORDS_MAX
from consilium.database.exchange import schema as exchange
from consilium.database.exchange.forms import Form
from consilium.database.managed_wallets import ManagedWallets
from consilium.formats.person_matching.discovery import Demographics
from consilium.ingest import outside_visits
from consilium.ingest.automatic_treatments import AutomaticTreatments
from consilium.ingest.choice_forms import ChoiceForms
from consilium.ingest.queue.api import Change
from consilium.ingest.review.store import ReviewQueue
from consilium.testkit.contracts import some
from consilium.testkit.memory.network import network, staff
from tests.architecture.rules import PROJECT
from tests.simulation import repeated_application_steps
from tests.support.lost_answers import LostAnswer, early_and_late
from tests.support.submitted_operations import submitted_operations
from tests.unit.ingest.queue.pipeline_fixtures import database_setting as database_setting, opened as opened
from tests.unit.ingest.sources import NORA, Sources, observation

pytestmark = [pytest.mark.integration, pytest.mark.extended]

CODE_SYSTEMS = "http://terminology.hl7.org/CodeSystem"


async def record(hospital, *changes):
    sources = Sources(hospital)
    await sources.connector(*changes)
    await sources.drain()
    assert not ReviewQueue(hospital.database).page()
    return sources


async def record_correction(hospital):
    sources = await record(hospital, observation("pulse", 62))
    assert await sources.values() == [62]
    assert sum(line.later is not None for line in await sources.lines()) == 1


def managed_session(hospital):
    wallets = ManagedWallets(hospital.database)
    (stored_wallet,) = wallets.all()
    return hospital.care.session(wallets.open(stored_wallet, str))


async def admit_patient(lost_answer, opened, _):
    async with opened() as hospital:
        await managed.opt_in(hospital.care.north)
        lost_answer.is_armed = True
        assert await (await record(hospital, NORA, observation("pulse", 61))).values() == [61]
        protection = await hospital.care.north.state(PROTECTIONS, Sources(hospital).account())
        assert len(protection.request_keys) == 1


async def apply_opt_out(lost_answer, opened, _):
    opt_out = {
        "resourceType": "Consent",
        "id": "choice",
        "status": "active",
        "scope": {"coding": [{"system": f"{CODE_SYSTEMS}/consentscope", "code": "patient-privacy"}]},
        "category": [{"text": "Sharing"}],
        "patient": {"reference": f"Patient/{NORA['id']}"},
        "policyRule": {"coding": [{"system": f"{CODE_SYSTEMS}/v3-ActCode", "code": "OPTIN"}]},
        "provision": {"type": "deny"},
    }
    async with opened() as hospital:
        await record(hospital, NORA)
        lost_answer.is_armed = True
        await record(hospital, opt_out)


async def record_choice(lost_answer, opened, _):
    async with opened() as hospital:
        await record(hospital, NORA)
        north, account = hospital.care.north, Sources(hospital).account()
        choice_forms = ChoiceForms(north, hospital.database)
        hospital.database.prepare(exchange.SCHEMA)
        form = Form(some("form"), account, "refused", north.clock_ms, "signed", "Rosa")
        await lost_answer.repeat(lambda: choice_forms.submit(form))
        assert (await north.state(CHOICES, account)).own.form == form.id


async def attest_outside_visit(lost_answer, opened, _, *, is_cancelled=False):
    """South admits North's patient. Stand-ins replace South's registration of her, and the call to North's node."""
    async with opened() as hospital:
        await record(hospital, NORA)
        care, patient = hospital.care, Sources(hospital).account()
        await sharing.propose(care.north, "opt-out", [care.north.identity, care.south.identity])
        await care.tick()

        async def witnessed(_members, request):
            sender = care.south.identity
            body = request.treatment
            witness = attest(care.north.chain_id, sender, "treatment.attest", body, care.north.wallet)
            return msgspec.structs.replace(body, witness=witness)

        async def update(periods):
            visit = outside_visits._Care(Demographics(), periods)
            with (
                mock.patch.object(outside_visits, "_present_care", return_value=visit),
                mock.patch.object(
                    outside_visits.Members, "of", return_value=SimpleNamespace(witnessed=witnessed)
                ),
            ):
                await outside_visits.attest_visit(care.south, hospital.database, patient)

        periods = [(care.south.clock_ms, care.south.clock_ms + DAY_MS)]
        if is_cancelled:
            await update(periods)
        await lost_answer.repeat(lambda: update([] if is_cancelled else periods))
        treatments = await AutomaticTreatments(care.south, hospital.database, "visit").of(patient)
        assert len(treatments.active) == (0 if is_cancelled else 1)


async def record_many_results(lost_answer, opened, _):
    values = list(range(SEGMENT_RECORDS_MAX + 1))
    async with opened() as hospital:
        await record(hospital, NORA)
        lost_answer.is_armed = True
        sources = await record(hospital, *(observation(f"pulse-{value}", value) for value in values))
        assert await sources.values() == values


async def correct_result(lost_answer, opened, _):
    async with opened() as hospital:
        await record(hospital, NORA, observation("pulse", 61))
        lost_answer.is_armed = True
        await record_correction(hospital)


async def correct_result_without_basis(lost_answer, opened, _):
    async with opened() as hospital:
        await record(hospital, NORA, observation("pulse", 61))
        care, wallets = hospital.care, []
        await representation.take_over(
            managed_session(hospital), Wallet.create("nora", "patient"), wallets.append
        )
        await care.tick()
        await records.deliver_shares(care.session(wallets[-1]), wallets[-1], {care.north.identity: care.rpc})
        await care.pass_time(366 * DAY_MS)
    lost_answer.is_armed = True
    async with opened() as hospital:
        await record_correction(hospital)


async def record_in_erased_category(lost_answer, opened, _):
    async with opened() as hospital:
        await record(hospital, NORA)
        patient = managed_session(hospital)
        compartment = (await records.class_map_from(patient, patient.wallet)).compartment(GENERAL)
        await erasure.request(patient, "consent-withdrawn", compartment=compartment)
        await hospital.care.tick()
        lost_answer.is_armed = True
        await record(hospital, observation("pulse", 61))
        assert hospital.care.custodian._shares.share(compartment, 1) is not None


async def erase_wrong_result(lost_answer, opened, _):
    async with opened() as hospital:
        await record(hospital, NORA, observation("pulse", 61))
        lost_answer.is_armed = True
        await record(hospital, Change("Observation/pulse", None, is_error=True))
        (erasure_id,) = hospital.road._inbox.due_erasures(2**60)
        await hospital.care.pass_time(CONTEST_MS + DAY_MS)
        with capture_logs() as log_entries:
            await lost_answer.repeat(hospital.road._withdrawer.carry_out)
        assert "receiving.not_erased" not in [entry["event"] for entry in log_entries]
        await hospital.care.tick()
        assert (await hospital.care.north.state(ERASURES, erasure_id)).outcome == "carried-out"
        assert not hospital.road._inbox.due_erasures(2**60)


async def invite_hospital(lost_answer, *_):
    async with network() as care:
        await lost_answer.repeat(lambda: writing.invite(care.patient, care.west.identity))
        assert not await writing.lacks_reason(care.patient, care.west.identity, care.petra.identity)


async def raise_alert(lost_answer, _, folder):
    rule = "oxygen saturation below 90 % in three readings in a row"
    async with home(folder) as patient_home:
        session, store = patient_home.care.north, patient_home.book
        responders = ((await staff(session, "nurse")).identity,)
        await devices.plan(
            session, some("plan"), devices_contract.rules_digest(bytes(16), rule), responders, 15
        )
        plan = alerts.Plan("lungs", some("plan"), bytes(16), rule, responders, 15)
        patient = patient_home.care.petra.identity
        await store.change(lambda transaction: alerts.keep_plan(transaction, plan))
        await store.change(
            lambda transaction: alerts.watch(transaction, patient, "lungs", patient_home.now_ms)
        )
        for reading_number in (1, 2, 3):
            await patient_home.measure(reading_number, 85, kind=OXYGEN)
        await patient_home.pass_time(MINUTE_MS)
        await lost_answer.repeat(patient_home.gateway.tick)
        assert [alert.state for alert in await sync_alerts(session, store)] == ["flagged"]
        assert (await devices.anchored(session, session.identity)).count == 1


SCENARIOS = {
    "consent.grant": apply_opt_out,
    "corrections.announce": correct_result_without_basis,
    "corrections.correct": correct_result,
    "devices.anchor": raise_alert,
    "devices.flag": raise_alert,
    "erasure.carry_out": erase_wrong_result,
    "erasure.request": erase_wrong_result,
    "identity.enrol": admit_patient,
    "managed.protect": admit_patient,
    "records.anchor": correct_result,
    "records.anchor_segment": record_many_results,
    "records.begin_epoch": record_in_erased_category,
    "records.open_compartments": admit_patient,
    "representation.appoint": admit_patient,
    "sharing.choose": record_choice,
    "treatment.attest": attest_outside_visit,
    "treatment.end": partial(attest_outside_visit, is_cancelled=True),
    "writing.order": invite_hospital,
    **repeated_application_steps.SCENARIOS,
}
IDEMPOTENT = {"corrections.correct", "devices.anchor", "managed.protect", "sharing.choose", "writing.order"}
"""The ledger accepts a repetition of these operations without a second effect, which their scenarios check."""

_OUTBOX = (
    "tests/unit/client/transactions/test_outbox.py::test_an_outbox_entry_stays_pending_after_a_lost_response"
)
_CLAIMS = "src/consilium/applications/claims/tests"
TESTED_ELSEWHERE = {
    **dict.fromkeys(("claims.appeal", "claims.confirm", "claims.submit", "claims.void"), _OUTBOX),
    **dict.fromkeys(
        ("claims.answer", "claims.pay"),
        f"{_CLAIMS}/test_unattended.py::test_a_lost_response_repeats_no_approval_and_no_payment",
    ),
    "claims.cover": f"{_CLAIMS}/test_following.py::"
    "test_retrying_a_coverage_after_a_timeout_does_not_issue_a_second_card",
    "erasure.attest": "tests/unit/node/custody/test_eraser.py::"
    "test_a_failed_attestation_stays_pending_until_the_ledger_has_it",
    "readings.commit": "tests/unit/node/custody/local_reads/test_committer.py::"
    "test_every_log_entry_is_committed_exactly_once",
    "disclosure.attest": "tests/unit/node/custody/test_release_reporter.py::"
    "test_a_release_reaches_the_ledger_and_attesting_it_twice_is_harmless",
    **dict.fromkeys(
        ("governance.admit", "governance.propose"),
        "tests/unit/node/membership/invitations/test_handler.py::test_an_admission_resumes_after_a_crash_at_any_step",
    ),
    "rewards.confirm": "src/consilium/applications/rewards/tests/test_goals.py::"
    "test_a_confirmation_that_commits_late_does_not_fail_the_check",
    **{
        operation: f"{path}::test_{operation.replace('.', '_')}_takes_effect_once_despite_a_timeout"
        for operation, path in {
            "custody.note_removal": "tests/unit/contracts/custody/test_resharing.py",
            "custody.reshare": "tests/unit/node/custody/test_resharing.py",
            "emergency.report_overdue": "tests/unit/node/custody/emergency/test_oversight.py",
            "erasure.destroy_key": "tests/unit/contracts/erasure/test_restoration.py",
            "erasure.restore": "tests/unit/contracts/erasure/test_restoration.py",
            "federation.follow": "src/consilium/applications/federation/tests/test_follower.py",
            "governance.ready": "tests/unit/node/consensus/test_joining.py",
            "governance.report_evidence": "tests/unit/node/consensus/test_evidence_reporter.py",
            "governance.returned": "tests/unit/node/consensus/test_restart.py",
            "rules.equipped": "tests/unit/node/consensus/test_rule_watch.py",
            "summary.report": "tests/unit/node/custody/emergency/test_oversight.py",
        }.items()
    },
}
NOT_A_STEP = {
    "access.request": "Each attempt is a read of its own, and the patient sees each one.",
    "consent.revoke": "Only a patient's choice to withhold records passes consents to revoke to the shared function.",
    "devices.plan": "Only a request submits it, through the class that the job also uses.",
    "managed.countersign": "It only accompanies another operation.",
}


@early_and_late
@pytest.mark.parametrize("operation", SCENARIOS)
async def test_a_repeated_step_succeeds_without_a_second_effect(
    operation, is_late, opened, tmp_path, monkeypatch
):
    lost_answer = LostAnswer(monkeypatch, operation, is_late)
    await SCENARIOS[operation](lost_answer, opened, tmp_path)
    assert lost_answer.has_struck
    assert len(lost_answer.successes) in ((1, 2) if operation in IDEMPOTENT else (1,))


def test_every_operation_of_background_work_is_accounted_for():
    operations, listed = submitted_operations(), {*SCENARIOS, *TESTED_ELSEWHERE, *NOT_A_STEP}
    assert operations == listed, (
        f"add {sorted(operations - listed)}, and remove {sorted(listed - operations)}"
    )
    for test_id in TESTED_ELSEWHERE.values():
        path, name = test_id.split("::")
        assert f"def {name}(" in (PROJECT / path).read_text("utf-8")
