"""Follow patients who enrol once, get their linked accounts, and are still treated afterwards.

Usage: `python -m tests.simulation.one_enrolment [SCENARIO...]`. It prints each scenario's result as JSON.
"""

import base64
import sys
from unittest.mock import patch

import msgspec
import pytest

from consilium import sdk
from consilium.applications.recovery.routes.recoveries import recovery_number
from consilium.client import boxes, handover, new_key_proof
from consilium.client.crypto import sharing
from consilium.client.operations.network.history import records_of
from consilium.client.operations.records.records import current_epoch
from consilium.client.patient_calls import PatientChannel
from consilium.client.rpc.values import Hex16, Hex32, Hex64, encode_json
from consilium.client.wallet import Wallet
from consilium.contracts.records.records import PATIENTS
from consilium.database.exchange import matches
from consilium.ledger.errors import Refused
from consilium.testkit.simulation.actions import operations, people
from tests.simulation import first_day
from tests.simulation.first_day import DAY_S, EAST, HOSPITALS, NORTH, SOUTH, Patient

ROUTES = "/apps/recovery"
PIECE_BYTES = 8 * 1024


async def hire_clerk(world, hospital):
    await people.hire(world, f"{hospital}-clerk", hospital, "recovery.receptionist")


async def clerk_at(region, hospital):
    await region.world.once(hire_clerk, hospital)
    return region.world.http(f"{hospital}-clerk")


async def claims_at(region, hospital, patient):
    rows = (await (await clerk_at(region, hospital)).get(f"{ROUTES}/linked-claims")).accepted().json
    return [row for row in rows if row["patient"] == region.account(hospital, patient).hex()]


async def decide(region, hospital, patient, action, **fields):
    (row,) = await claims_at(region, hospital, patient)
    decision = {"patient": row["patient"], "requested_ms": row["requested_ms"], "action": action, **fields}
    return await (await clerk_at(region, hospital)).post(f"{ROUTES}/linked-claims", decision)


async def pass_hours(region, hours):
    await region.world.network.jump(hours * DAY_S / 24)
    await region.wait(15)


class Phone:
    """Does what the portal does on a patient's device. It has one wallet for each hospital's account."""

    def __init__(self, region, patient):
        self.region, self.patient = region, patient
        self.accounts = {}
        self.wallets = {}

    def session(self, hospital=NORTH):
        region = self.region
        return region.world.network.session(
            region.member(NORTH), self.wallets[hospital], self.accounts[hospital]
        )

    async def call(self, hospital, name, arguments=None, data=b""):
        channel = await PatientChannel.open(self.session(), "recovery", self.region.member(hospital).identity)
        return msgspec.json.decode(await channel.call(name, arguments, data))

    async def sealed_claim(self, hospital):
        ledger, account = self.region.member(hospital).session, self.region.account(hospital, self.patient)
        wallet = self.wallets.setdefault(hospital, Wallet.create("phone", "patient").speaking_for(account))
        self.accounts[hospital], compartments = account, []
        for compartment in (await ledger.state(PATIENTS, account)).compartments:
            number, epoch = await current_epoch(ledger, compartment)
            secret = sharing.make_compartment(epoch.threshold, len(epoch.custodians))
            key = sharing.CompartmentKey(ledger.chain_id, compartment, number + 1, secret.commitments)
            recipients = [
                (await ledger.identity_of(custodian)).encryption_key for custodian in epoch.custodians
            ]
            compartments.append(
                handover.ClaimedCompartment(
                    Hex16(compartment),
                    number + 1,
                    [*map(Hex16, epoch.custodians)],
                    Hex32(wallet.class_blinding(compartment)),
                    [*map(Hex32, secret.commitments)],
                    [*sharing.encrypt_key_shares(secret, key, tuple(recipients))],
                )
            )
        keys = Hex32(wallet.signing.public), Hex32(wallet.encryption_public)
        proof = Hex64(await new_key_proof(ledger, account, wallet))
        claim = handover.Claim(Hex16(account), *keys, proof, compartments)
        return boxes.seal_to(ledger.wallet.encryption_public, encode_json(claim))

    async def enrol(self, **document_changes):
        """Pair at North, and show South a document."""
        region, patient = self.region, self.patient
        sealed = base64.b64encode(await self.sealed_claim(NORTH)).decode()
        account, born = self.accounts[NORTH].hex(), patient.born
        (
            await (await clerk_at(region, NORTH)).post(
                f"{ROUTES}/handovers", {"patient": account, "sealed": sealed}
            )
        ).accepted()
        await region.world.settle()
        document = {
            "given": patient.given,
            "family": patient.family,
            "born": f"{born[:4]}-{born[4:6]}-{born[6:]}",
            "national_number": f"us-ssn:{patient.number}",
        }
        approval = {"patient": account, "number": self.number(NORTH), "document": document | document_changes}
        (await (await clerk_at(region, SOUTH)).post(f"{ROUTES}/approvals", approval)).accepted()
        await region.wait()
        assert await self.owns(NORTH)
        return self

    def number(self, hospital):
        return recovery_number(self.wallets[hospital].signing.public)

    async def claim(self, *hospitals, edit_check=lambda check: check):
        check = edit_check(await self.call(SOUTH, "identity_check"))
        for hospital in hospitals:
            sealed = await self.sealed_claim(hospital)
            wanted = {
                "account": self.accounts[hospital].hex(),
                "key": self.wallets[hospital].signing.public.hex(),
            }
            await self.call(NORTH, "announce_key", wanted)
            for offset in range(0, len(sealed), PIECE_BYTES):
                piece = wanted | {"offset": offset, "size": len(sealed), "check": check}
                await self.call(hospital, "upload_claim", piece, sealed[offset : offset + PIECE_BYTES])
        await self.region.wait(5)

    async def status(self, hospital):
        status = await self.call(hospital, "claim_status", {"account": self.accounts[hospital].hex()})
        return status and " ".join(filter(None, (status["stage"], status["reason"])))

    async def owns(self, hospital):
        account = await self.region.member(NORTH).session.identity_of(self.accounts[hospital])
        return account.keys == [self.wallets[hospital].signing.public]

    async def reads(self, hospital, text):
        chart = await sdk.charts.read_chart(
            self.session(hospital), self.region.world.nodes, "PATRQT", self.accounts[hospital]
        )
        return any(text.encode() in bytes(record.payload) for record in chart)


async def admitted_everywhere(region, *names):
    patient = Patient(*names)
    await region.admit(patient, North="", South="Penicillin", East="Latex")
    await region.wait()
    return patient


async def has_only_confirmed_records(region, hospital, patient):
    lines = await records_of(region.member(hospital).rpc, region.account(hospital, patient))
    return all(line.written.is_confirmed for line in lines)


async def one_enrolment_gives_her_all_accounts_after_three_days_and_her_care_continues(region):
    mirela = await admitted_everywhere(region, "Mirela", "Dorvasel")
    await region.choose(EAST, mirela, "agreed")
    await region.member(EAST).command("keys", "protect-patients")
    phone = await Phone(region, mirela).enrol()
    listed = {
        linked["account"] for linked in await phone.call(NORTH, "linked_accounts") if linked["is_claimable"]
    }
    assert listed == {region.account(hospital, mirela).hex() for hospital in (SOUTH, EAST)}
    await phone.claim(SOUTH, EAST)
    for hospital in (SOUTH, EAST):
        assert await phone.status(hospital) == "notice"
        (await decide(region, hospital, mirela, "notified")).accepted()
    await pass_hours(region, 71)
    assert [await phone.owns(hospital) for hospital in HOSPITALS] == [True, False, False]
    await pass_hours(region, 2)
    assert [await phone.owns(hospital) for hospital in HOSPITALS] == [True, True, True]
    assert (await phone.reads(SOUTH, "Penicillin"), await phone.reads(EAST, "Latex")) == (True, True)

    await region.send(SOUTH, mirela, "A08", allergy="Iodine")
    await region.wait()
    assert await has_only_confirmed_records(region, SOUTH, mirela)
    for hospital in HOSPITALS:
        assert {"Iodine", "Latex"} <= {*await region.allergies(hospital, mirela)}
    assert await region.decisions(mirela, HOSPITALS) == ["agreed"] * 3
    await region.choose(NORTH, mirela, "refused")
    assert await region.decisions(mirela, HOSPITALS) == ["refused"] * 3
    assert (await region.allergies(NORTH, mirela), await region.allergies(EAST, mirela)) == ([], ["Latex"])


async def a_claimed_account_is_found_and_treated_at_a_later_admission(region):
    edith = Patient("Edith", "Lindqvist", "19480302")
    await region.admit(edith, North="Penicillin")
    await region.send(NORTH, edith, "A03")
    await pass_hours(region, 400 * 24)  # An enrolment is a basis for writing during its first year.
    phone = await Phone(region, edith).enrol()
    assert await region.allergies(NORTH, edith) == ["Penicillin"]
    await region.send(NORTH, edith, allergy="Iodine", visit="V2")
    await region.wait()
    assert await has_only_confirmed_records(region, NORTH, edith)
    assert "Iodine" in await region.allergies(NORTH, edith)
    await region.admit(edith, East="")
    assert "Iodine" in await region.allergies(EAST, edith)
    await phone.claim(EAST)
    assert await phone.status(EAST) == "notice"


async def a_refusal_outlasts_the_claim_and_leaves_the_holder_its_own_records(region):
    greta = Patient("Greta", "Okonkwo", "19850611")
    await region.admit(greta, North="Penicillin", East="Latex")
    await region.choose(NORTH, greta, "refused")
    await Phone(region, greta).enrol()
    await region.send(NORTH, greta, "A08", allergy="Iodine")
    await region.wait()
    assert await region.decisions(greta, [NORTH, EAST]) == ["refused"] * 2
    assert await has_only_confirmed_records(region, NORTH, greta)
    assert "Iodine" in await region.allergies(NORTH, greta)
    assert await region.allergies(EAST, greta) == ["Latex"]


async def a_link_alone_transfers_nothing_and_a_reviewer_decides(region):
    ilse = await admitted_everywhere(region, "Ilse", "Vandermolen", "19610914")
    phone = await Phone(region, ilse).enrol(national_number="us-ssn:412-73-5284")
    await phone.claim(SOUTH)
    number = {"national_number": f"us-ssn:{ilse.number}"}
    await phone.claim(EAST, edit_check=lambda check: check | {"document": check["document"] | number})
    await pass_hours(region, 96)
    assert [await phone.status(hospital) for hospital in (SOUTH, EAST)] == ["review"] * 2
    (south_row,), (east_row,) = await claims_at(region, SOUTH, ilse), await claims_at(region, EAST, ilse)
    assert (south_row["checked_by"], east_row["checked_by"], east_row["document"]) == (SOUTH, "", {})
    assert (await decide(region, SOUTH, ilse, "notified")).status == 409
    assert (await decide(region, EAST, ilse, "confirm")).status == 422
    (await decide(region, EAST, ilse, "confirm", number=phone.number(EAST))).accepted()
    (await decide(region, EAST, ilse, "notified")).accepted()
    (await decide(region, SOUTH, ilse, "stop")).accepted()
    await pass_hours(region, 73)
    assert (await phone.status(SOUTH), await phone.owns(SOUTH), await phone.owns(EAST)) == (
        "stopped objection",
        False,
        True,
    )


async def a_stranger_cannot_claim_and_a_broken_claim_expires(region):
    vera, twin = (
        await admitted_everywhere(region, "Vera", "Quill", "19770208"),
        Patient("Nora", "Quill", "19770208"),
    )
    await region.admit(twin, East="Aspirin")
    phone = await Phone(region, vera).enrol()
    piece = {"account": region.account(EAST, twin).hex(), "key": "ab" * 32, "offset": 0, "size": 4}
    with pytest.raises(Refused, match=r"recovery\.not_linked"):
        await phone.call(EAST, "upload_claim", piece, b"junk")
    piece["account"] = region.account(EAST, vera).hex()
    with pytest.raises(Refused, match=r"recovery\.bad_piece"):
        await phone.call(EAST, "upload_claim", piece | {"offset": 2}, b"nk")
    await phone.call(EAST, "upload_claim", piece, b"junk")
    await region.wait(5)
    assert (await phone.call(EAST, "claim_status", {"account": piece["account"]}))["stage"] == "expired"
    await phone.claim(EAST)
    assert await phone.status(EAST) == "notice"


async def an_undone_link_a_death_an_erasure_an_objection_and_new_keys_stop_a_waiting_handover(region):
    async def undo(phone):
        accounts = phone.accounts[NORTH], phone.accounts[EAST]
        region.transact(NORTH, matches.undo, *accounts, "Rosa", region.member(NORTH).session.clock_ms)

    async def replace_keys(phone):
        fresh = Wallet.create("new phone", "patient")
        phone.wallets[NORTH] = (
            await sdk.lost_keys.remove_device(phone.session(), fresh, lambda _: None)
        ).wallet

    events = {
        "Anna": undo,
        "Berta": lambda phone: sdk.death.attest(region.member(NORTH).session, phone.accounts[NORTH]),
        "Carmen": lambda phone: sdk.erasure.request(phone.session(), "consent-withdrawn"),
        "Dorothy": lambda phone: phone.call(EAST, "withdraw_claim", {"account": phone.accounts[EAST].hex()}),
        "Frieda": replace_keys,
    }
    phones = []
    for index, (name, event) in enumerate(events.items()):
        patient = Patient(name, f"{name}son", f"19{5 + index}0041{index}")
        await region.admit(patient, North="Penicillin", East="Latex")
        phones.append(phone := await Phone(region, patient).enrol())
        await phone.claim(EAST)
        (await decide(region, EAST, patient, "notified")).accepted()
        await event(phone)
    await region.wait(20)
    await pass_hours(region, 73)
    for phone in phones:
        assert (await phone.owns(EAST), await claims_at(region, EAST, phone.patient)) == (False, []), (
            phone.patient.given
        )
    await phones[3].claim(EAST)
    assert await phones[3].status(EAST) == "review"


async def a_handover_survives_a_restore_and_waits_for_a_member_that_is_down(region):
    hedy = await admitted_everywhere(region, "Hedy", "Marchetti", "19550817")
    phone = await Phone(region, hedy).enrol()
    await phone.claim(EAST)
    await operations.BackUp(EAST).run(region.world)
    await operations.Restore(EAST).run(region.world)
    assert await phone.status(EAST) is None
    await phone.claim(EAST)
    (await decide(region, EAST, hedy, "notified")).accepted()
    await region.member(NORTH).gateway.stop()
    await pass_hours(region, 73)
    await region.wait(30)
    assert (await phone.status(EAST), await phone.owns(EAST)) == ("proposed", False)
    await region.world.network.heal()
    await region.wait(20)
    assert await phone.reads(EAST, "Latex")


SCENARIOS = (
    one_enrolment_gives_her_all_accounts_after_three_days_and_her_care_continues,
    a_claimed_account_is_found_and_treated_at_a_later_admission,
    a_refusal_outlasts_the_claim_and_leaves_the_holder_its_own_records,
    a_link_alone_transfers_nothing_and_a_reviewer_decides,
    a_stranger_cannot_claim_and_a_broken_claim_expires,
    an_undone_link_a_death_an_erasure_an_objection_and_new_keys_stop_a_waiting_handover,
    a_handover_survives_a_restore_and_waits_for_a_member_that_is_down,
)

if __name__ == "__main__":
    with patch.dict(first_day.SCENARIOS, {"opt-out": SCENARIOS}):
        first_day.main("opt-out", *sys.argv[1:])
