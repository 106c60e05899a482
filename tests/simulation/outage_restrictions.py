"""Make and miss restrictions at a hospital that is cut off.

Usage: `python -m tests.simulation.outage_restrictions [SCENARIO...]`. It prints each scenario's result as JSON.
"""

import json
import sys
import traceback
from asyncio import get_running_loop
from contextlib import contextmanager, suppress
from copy import copy
from functools import partial
from unittest.mock import AsyncMock, patch

from consilium import sdk
from consilium.client.operations.consent import sharing
from consilium.client.operations.consent.consent import grant_provisions
from consilium.client.operations.identity import managed
from consilium.client.operations.network.history import consents_of, records_of
from consilium.client.operations.records.records import class_map_from
from consilium.client.pending_restrictions import RestrictingSession, RestrictionPending
from consilium.client.session import new_id
from consilium.config.layout import CONFIG_FILE
from consilium.contracts.access.consent import CONSENTS, Provision
from consilium.contracts.kernel.classes import SENSITIVE
from consilium.contracts.people.protection import PROTECTIONS
from consilium.database import pending_restrictions, staff_reads
from consilium.ingest.review.items import IDENTITY_CONFLICT, READ_AFTER_RESTRICTION
from consilium.ingest.review.store import ReviewQueue
from consilium.ledger.errors import Refused
from consilium.node.services.notifications.service import NotificationService
from consilium.node.services.restrictions import resubmission
from consilium.node.services.restrictions.service import PendingRestrictions
from consilium.testkit.simulation import runner
from consilium.testkit.simulation.actions import people
from consilium.testkit.simulation.callers import HttpRefusal
from tests.simulation.first_day import NORTH, SOUTH, Patient
from tests.simulation.outage import HOUR_S, Ward

BLOCKED, COLLEAGUE, LEAVER, ADMINISTRATOR = "Blocked", "Colleague", "Leaver", "Administrator"
VISITOR = "South-doctor"
OPT_OUT = "PD1||||||||||||Y"
TERMS = "http://terminology.hl7.org/CodeSystem"


class RestrictedWard(Ward):
    async def reads(self, reader, account):
        """Return whether the gateway shows a reader the patient. Any other answer than a denial fails the scenario."""
        reply = await self.world.http(reader).get(f"/fhir/Patient/{account.hex()}")
        assert reply.status in (200, 403), reply.text
        return reply.status == 200

    async def node_refusal(self, reader, account):
        """Return the error of a local read that bypasses the gateway, or None."""
        north = self.member(NORTH).session
        session = sdk.Session(
            north.rpc, north.genesis, self.world.wallets[reader], clock_ms=lambda: north.clock_ms
        )
        try:
            await sdk.own_records.read_own(session, "TREAT", account, self.record_ids[account])
        except Refused as refusal:
            return refusal.code
        return None

    async def releases(self, account):
        """Return whether North's custodian releases a patient's records to a doctor of another hospital."""
        try:
            chart = await sdk.charts.read_chart(
                self.world.session(VISITOR), self.member(NORTH).rpc, "TREAT", account
            )
        except Refused as refusal:
            if refusal.code != "readings.denied":
                raise
            return False
        return bool(chart.opened)

    async def permit_visitor(self, session):
        consent_id, _ = await sdk.consent.grant(
            session, self.world.identity(VISITOR), ["TREAT"], not_after_ms=sdk.consent.FOREVER
        )
        return consent_id

    async def new_patient(self, *names, **allergies):
        patient = Patient(*names)
        await self.admit(patient, North="Latex", **allergies)
        account = self.account(NORTH, patient)
        self.record_ids[account] = [
            line.record for line in await records_of(self.member(NORTH).rpc, account)
        ][:1]
        return patient, account

    def block(self, session, reader):
        return sdk.consent.grant(
            session, self.world.identity(reader), not_after_ms=sdk.consent.FOREVER, effect="deny"
        )

    async def denials(self, account):
        return [line for line in await consents_of(self.member(SOUTH).rpc, account) if line.effect == "deny"]

    async def restart_after(self, hours):
        await self.world.network.jump(hours * HOUR_S)
        north = self.member(NORTH)
        await north.stop()
        await north.start_node()
        await north.start_gateway()
        await self.wait(30)

    def pending_count(self):
        entries = pending_restrictions.ENTRIES
        return len(self.transact(NORTH, lambda transaction: transaction.execute(entries.select()).all()))

    def review_items(self, **filters):
        with self.database(NORTH) as database:
            return ReviewQueue(database).page(**filters)


@contextmanager
def within(seconds):
    clock_s = get_running_loop().time
    began_s = clock_s()
    yield
    assert clock_s() - began_s < seconds


def was_told(notification, account):
    return any(call.args[1] == account for call in notification.call_args_list)


async def stays_pending(submission):
    try:
        await submission
    except RestrictionPending:
        return True
    return False


async def a_block_applies_at_once_and_reaches_the_ledger_after_hours_and_a_restart(ward):
    _, account = await ward.new_patient("Mirela", "Dorvasel")
    assert await ward.reads(BLOCKED, account)
    await ward.cut_off()
    wallet_path, doctor = (
        ward.member(NORTH).folder / "patients" / account.hex(),
        ward.world.identity(BLOCKED).hex(),
    )
    with within(3):
        answer = await ward.member(NORTH).command(
            "consent",
            "grant",
            "--deny",
            "--wallet",
            str(wallet_path),
            "--grantee",
            doctor,
            "--until",
            "9999-12-31",
        )
    assert answer["pending"]
    await ward.wait(1)
    assert [await ward.reads(reader, account) for reader in (BLOCKED, COLLEAGUE)] == [False, True]
    refusals = [await ward.node_refusal(reader, account) for reader in (BLOCKED, COLLEAGUE)]
    assert refusals == ["readings.denied", None], refusals
    await ward.restart_after(hours=6)
    assert not await ward.reads(BLOCKED, account)
    assert await ward.node_refusal(BLOCKED, account) == "readings.denied"
    await ward.reconnect()
    (denial,) = await ward.denials(account)
    assert (denial.consent.hex(), ward.pending_count()) == (answer["consent"], 0)
    assert [await ward.reads(reader, account) for reader in (BLOCKED, COLLEAGUE)] == [False, True]
    assert ward.review_items(account=account) == []


async def a_block_that_only_the_node_knows_is_an_ordinary_denial(ward):
    """The node and the gateway each cache the pending restrictions for a second, so they can disagree."""
    patient, _ = await ward.new_patient("Sabine", "Oyelaran", South="Penicillin")
    account = ward.account(SOUTH, patient)
    denial = AsyncMock(side_effect=Refused("readings.denied"))
    with patch.multiple(PendingRestrictions, check_read=denial, check_request=denial):
        reply = await ward.world.http(BLOCKED).get(f"/fhir/AllergyIntolerance?patient={account.hex()}")
    assert (reply.status, "gateway.denied" in reply.text) == (403, True), reply.text


async def a_patient_with_her_own_key_is_asked_to_sign_again(ward):
    await people.enrol_patient(ward.world, "Ada", NORTH)
    account = ward.world.identity("Ada")
    session = ward.world.network.session(ward.member(NORTH), ward.world.wallets["Ada"])
    await ward.world.settle()
    await ward.cut_off()
    assert await stays_pending(ward.block(RestrictingSession(session), BLOCKED))
    await ward.world.network.jump(HOUR_S)
    await ward.reconnect()
    (item,) = ward.review_items(account=account)
    assert "sign it again" in item.description.message
    assert was_told(NotificationService.tell_of_lost_request, account)
    assert (await ward.denials(account), await ward.reads(BLOCKED, account)) == ([], False)
    consent_id, _ = await ward.block(session, BLOCKED)
    await ward.wait(15)
    await sdk.consent.revoke(session, consent_id)
    await ward.wait(5)
    assert (ward.pending_count(), await ward.reads(BLOCKED, account)) == (0, True)


async def a_refusal_with_her_own_key_waits_until_she_chooses_again(ward):
    await people.enrol_patient(ward.world, "Dagny", NORTH)
    session = ward.world.network.session(ward.member(NORTH), ward.world.wallets["Dagny"])
    await ward.world.settle()
    await ward.cut_off()
    assert await stays_pending(sharing.choose(RestrictingSession(session), session.identity, "refused"))
    await ward.world.network.jump(HOUR_S)
    await ward.reconnect()
    assert (ward.pending_count(), len(ward.review_items(account=session.identity))) == (1, 1)
    await sharing.choose(session, session.identity, "agreed")
    await ward.wait(15)
    assert ward.pending_count() == 0


async def the_custodian_obeys_restrictions_that_wait_for_a_new_signature(ward):
    south_id = ward.member(SOUTH).session.identity
    deny = partial(sdk.consent.grant, not_after_ms=sdk.consent.FOREVER, effect="deny")
    restrictions = {
        "Alma": lambda session, _: ward.block(session, VISITOR),
        "Bodil": lambda session, _: deny(session, south_id),
        "Cora": sdk.consent.revoke,
        "Edda": lambda session, _: ward.block(session, BLOCKED),
    }
    cases = []
    for number, (name, restrict) in enumerate(restrictions.items()):
        patient, account = await ward.new_patient(name, f"{name}sen", f"19{40 + 7 * number}0{number + 1}11")
        session = ward.own_session(NORTH, patient)
        cases.append((account, session, restrict, await ward.permit_visitor(session)))
    await ward.world.settle()
    assert all([await ward.releases(account) for account, *_ in cases])
    await ward.cut_off()
    with patch.object(resubmission, "managed_wallet", return_value=None):  # The patients hold their own keys.
        for _, session, restrict, permit_id in cases:
            assert await stays_pending(restrict(RestrictingSession(session), permit_id))
        await ward.world.network.jump(HOUR_S)
        await ward.reconnect()
    releases = [await ward.releases(account) for account, *_ in cases]
    assert releases == [False, False, False, True], releases
    for _, session, restrict, permit_id in cases:
        await restrict(session, permit_id)
    await ward.wait(15)
    assert ward.pending_count() == 0


async def a_block_that_the_ledger_rejects_stays_in_force_and_is_reported(ward):
    patient, account = await ward.new_patient("Freja", "Kvist", "19830214")
    session, consent_id = ward.own_session(NORTH, patient), new_id()
    at_south = ward.world.network.session(ward.member(SOUTH), session.wallet)

    def block(session, reader):
        denial = Provision(
            0, "deny", [ward.world.identity(reader)], None, None, 0, sdk.consent.FOREVER, False
        )
        return grant_provisions(session, [denial], identifier=consent_id)

    await ward.cut_off()
    await block(at_south, VISITOR)
    assert await stays_pending(block(RestrictingSession(session), BLOCKED))
    await ward.reconnect()
    (item,) = ward.review_items(account=account)
    assert (item.description.code, await ward.reads(BLOCKED, account)) == ("consent.id_taken", False)
    assert was_told(NotificationService.tell_of_lost_request, account)
    await ward.block(session, BLOCKED)
    await ward.wait(15)
    assert ward.pending_count() == 0


async def an_hl7_opt_out_restricts_only_a_patient_who_passes_the_identity_check(ward):
    (refusing, refusing_account), (other, other_account) = [
        await ward.new_patient(*names)
        for names in (("Greta", "Nyborg", "19480909"), ("Hedda", "Ostrem", "19920331"))
    ]
    stranger = copy(other)
    stranger.given, stranger.family, stranger.born, stranger.number = "Ines", "Paquette", "19570122", ""
    await ward.cut_off()
    await ward.send(NORTH, refusing, "A08", extra=[OPT_OUT])
    with suppress(ConnectionError):
        await ward.send(NORTH, stranger, "A08", extra=[OPT_OUT])
    assert (ward.pending_count(), len(ward.review_items(kind=IDENTITY_CONFLICT))) == (1, 1)
    await ward.restart_after(hours=2)
    await ward.reconnect()
    south = ward.member(SOUTH).session
    assert (await sharing.choice_of(south, refusing_account)).decision == "refused"
    assert (await sharing.choice_of(south, other_account), ward.pending_count()) == (None, 0)


async def queued_consents_apply_at_once_and_reach_the_ledger(ward):
    (_, blocking), (_, refusing) = [
        await ward.new_patient(name, "Haddad", f"19{year}0101") for name, year in (("Noor", 90), ("Ilse", 55))
    ]
    actor = {
        "role": {"coding": [{"system": f"{TERMS}/v3-ParticipationType", "code": "IRCP"}]},
        "reference": {"reference": f"Practitioner/{ward.world.identity(BLOCKED).hex()}"},
    }
    assert await ward.reads(COLLEAGUE, blocking)
    await ward.cut_off()
    for account, limits in ((blocking, {"actor": [actor]}), (refusing, {})):
        consent = {
            "resourceType": "Consent",
            "status": "active",
            "scope": {"coding": [{"system": f"{TERMS}/consentscope", "code": "patient-privacy"}]},
            "category": [{"text": "Sharing"}],
            "patient": {"reference": f"Patient/{account.hex()}"},
            "policyRule": {"coding": [{"system": f"{TERMS}/v3-ActCode", "code": "OPTIN"}]},
            "provision": {"type": "deny", **limits},
        }
        with within(2):
            reply = await ward.world.http(COLLEAGUE).post("/fhir/Consent", consent)
        assert reply.status == 202, reply.text
    await ward.wait(1)
    assert [await ward.reads(BLOCKED, account) for account in (blocking, refusing)] == [False, True]
    assert await ward.node_refusal(BLOCKED, blocking) == "readings.denied"
    assert await ward.reads(COLLEAGUE, blocking)
    await ward.restart_after(hours=2)
    await ward.reconnect()
    assert len(await ward.denials(blocking)) == 1
    assert (await sharing.choice_of(ward.member(SOUTH).session, refusing)).decision == "refused"
    assert (ward.pending_count(), await ward.reads(BLOCKED, blocking)) == (0, False)


async def a_suspension_applies_at_once_and_reaches_the_ledger(ward):
    _, account = await ward.new_patient("Eva", "Lund", "19611203")
    leaver, console = ward.world.identity(LEAVER), ward.world.http(ADMINISTRATOR)
    assert await ward.reads(LEAVER, account)
    await ward.cut_off()
    with within(3):
        reply = await console.put(f"/apps/console/staff/{leaver.hex()}/status", {"is_active": False})
    assert reply.accepted().json == {"is_active": False, "is_pending": True}
    await ward.wait(1)
    members = (await console.get("/apps/console/staff")).accepted().json["members"]
    assert [member["id"] for member in members if not member["is_active"]] == [leaver.hex()]
    assert await ward.node_refusal(LEAVER, account) == "identity.suspended"
    reply = await ward.world.http(LEAVER).get(f"/fhir/Patient/{account.hex()}")
    assert reply.status in (401, 403), reply.text
    await ward.restart_after(hours=2)
    await ward.reconnect()
    assert ((await ward.member(SOUTH).session.identity_of(leaver)).status, ward.pending_count()) == (
        "suspended",
        0,
    )


async def reads_after_a_block_or_an_erasure_elsewhere_are_reported_once(ward):
    linked, account = await ward.new_patient("Tove", "Aldermoor", "19550707", South="Penicillin")
    leaver, erased_account = await ward.new_patient("Odile", "Ferrand", "19640518")
    unread, _ = await ward.new_patient("Runa", "Solheim", "19760131")
    at_south = partial(ward.world.network.session, ward.member(SOUTH))
    await ward.cut_off()
    await ward.block(ward.own_session(SOUTH, linked), BLOCKED)
    await ward.block(at_south(ward.own_session(NORTH, unread).wallet), BLOCKED)
    await sdk.erasure.request(at_south(ward.own_session(NORTH, leaver).wallet), "consent-withdrawn")
    await ward.world.network.jump(HOUR_S)
    for reader, read_account in ((BLOCKED, account), (COLLEAGUE, account), (COLLEAGUE, erased_account)):
        assert await ward.reads(reader, read_account)
    await ward.reconnect()
    await ward.restart_after(hours=0)
    reports = [
        (
            item.description.label.split()[0],
            item.description.accounts,
            {detail.value for detail in item.description.details},
        )
        for item in ward.review_items(kind=READ_AFTER_RESTRICTION)
    ]
    assert sorted(reports) == [
        ("Block", (account,), {ward.world.identity(BLOCKED).hex()}),
        ("Erasure", (), {ward.world.identity(COLLEAGUE).hex()}),
    ], reports
    log = ward.transact(NORTH, lambda transaction: list(staff_reads.reads_of(transaction, account)))
    assert was_told(NotificationService.notify, account)
    assert {read.reader for read in log if read.source == "despite-block"} == {
        ward.world.identity(BLOCKED).hex()
    }


async def early_reads_and_reads_that_name_no_records_are_reported(ward):
    (early, early_account), (sensitive, sensitive_account), (erasing, erasing_account) = [
        await ward.new_patient(*names)
        for names in (
            ("Jorun", "Rask", "19711111"),
            ("Kaja", "Tveit", "19880606"),
            ("Liv", "Urdal", "19590404"),
        )
    ]
    early_session, sensitive_session, erasing_session = [
        ward.world.network.session(ward.member(SOUTH), ward.own_session(NORTH, patient).wallet)
        for patient in (early, sensitive, erasing)
    ]
    class_map = await class_map_from(sensitive_session, sensitive_session.wallet)
    assert await ward.reads(BLOCKED, erasing_account)  # The gateway now has her chart in its cache.
    await ward.world.network.jump(HOUR_S / 12)
    await ward.cut_off()
    await sdk.consent.grant(
        sensitive_session,
        ward.world.identity(BLOCKED),
        not_after_ms=sdk.consent.FOREVER,
        compartments=[class_map.compartment(min(SENSITIVE))],
        effect="deny",
    )
    await sdk.erasure.request(
        erasing_session, "consent-withdrawn", record_ids=ward.record_ids[erasing_account]
    )
    await ward.wait(10)
    with within(4):
        await ward.block(early_session, BLOCKED)
        for account in (early_account, sensitive_account, erasing_account):
            assert await ward.reads(BLOCKED, account)
    await ward.reconnect()
    reader_kinds = [
        {detail.reason for item in ward.review_items(account=account) for detail in item.description.details}
        for account in (early_account, sensitive_account, erasing_account)
    ]
    assert reader_kinds == [{"reader"}, {"possible reader"}, {"possible reader"}], reader_kinds
    log = ward.transact(NORTH, lambda transaction: list(staff_reads.reads_of(transaction, sensitive_account)))
    assert "despite-block" not in {read.source for read in log}


async def a_protected_accounts_revocation_gets_a_new_countersignature(ward):
    await managed.opt_in(ward.member(NORTH).session)
    await ward.wait(10)
    _, account = await ward.new_patient("Maren", "Vinge", "19671019")
    south, wallet_path = ward.member(SOUTH).session, ward.member(NORTH).folder / "patients" / account.hex()
    assert await south.state(PROTECTIONS, account) is not None
    command = partial(ward.member(NORTH).command, "consent")
    terms = "--grantee", south.identity.hex(), "--purpose", "TREAT", "--until", "9999-12-31"
    permit_id = (await command("grant", "--wallet", str(wallet_path), *terms))["consent"]
    await ward.cut_off()
    assert (await command("revoke", permit_id, "--wallet", str(wallet_path)))["pending"]
    await ward.restart_after(hours=2)
    await ward.reconnect()
    assert (await south.state(CONSENTS, bytes.fromhex(permit_id))).revoked_ms is not None
    assert (ward.pending_count(), ward.review_items(account=account)) == (0, [])


SCENARIOS = (
    a_block_applies_at_once_and_reaches_the_ledger_after_hours_and_a_restart,
    a_block_that_only_the_node_knows_is_an_ordinary_denial,
    a_patient_with_her_own_key_is_asked_to_sign_again,
    a_refusal_with_her_own_key_waits_until_she_chooses_again,
    the_custodian_obeys_restrictions_that_wait_for_a_new_signature,
    a_block_that_the_ledger_rejects_stays_in_force_and_is_reported,
    an_hl7_opt_out_restricts_only_a_patient_who_passes_the_identity_check,
    queued_consents_apply_at_once_and_reach_the_ledger,
    a_suspension_applies_at_once_and_reaches_the_ledger,
    reads_after_a_block_or_an_erasure_elsewhere_are_reported_once,
    early_reads_and_reads_that_name_no_records_are_reported,
    a_protected_accounts_revocation_gets_a_new_countersignature,
)


def main(*prefixes):
    failures = {}

    async def play(_run, world, _story):
        ward = RestrictedWard(world)
        ward.record_ids = {}
        with (ward.member(NORTH).folder / CONFIG_FILE).open("a") as configuration:
            configuration.write('\n[[intake.hl7_senders]]\nopt_out_when = ["PD1-12=Y"]\n')
        await ward.member(NORTH).restart_gateway()
        await people.hire(world, VISITOR, SOUTH, "clinician")
        for name in (BLOCKED, COLLEAGUE, LEAVER):
            await ward.hire(name, "clinician")
        await ward.hire(ADMINISTRATOR, "console.administrator")
        for scenario in SCENARIOS:
            if scenario.__name__.startswith(prefixes or ""):
                try:
                    await scenario(ward)
                    failures[scenario.__name__] = None
                except AssertionError, HttpRefusal, Refused, ValueError:
                    failures[scenario.__name__] = traceback.format_exc()
                    await world.network.heal()

    with (
        patch.object(runner._Run, "_live", play),
        patch.object(NotificationService, "notify", autospec=True),
        patch.object(NotificationService, "tell_of_lost_request", autospec=True),
        patch.object(runner, "Network", partial(runner.Network, sharing="opt-out")),
    ):
        outcome = runner.run_story(1, [], is_verbose=bool(prefixes))
    print(json.dumps(failures | {"errors": outcome.detail or None}))


if __name__ == "__main__":
    main(*sys.argv[1:])
