"""A hospital that a patient has blocked still reads its own records as the institution, and no other records."""

from dataclasses import replace
from functools import partial

import pytest

from consilium.client.linking.blocks import Extent
from consilium.client.linking.document import VerifiedLink
from consilium.client.operations.charts import linking
from consilium.client.operations.charts.scope import scope_of
from consilium.client.operations.consent import consent
from consilium.client.operations.records import records
from consilium.contracts.access.consent import Provision
from consilium.database import staff_merges
from consilium.gateway.protocols.applications.roles import StaffRoles
from consilium.gateway.shared.charts.prediction import LedgerAccessPredictor
from consilium.gateway.shared.core.requester import TREATMENT, FhirRequester
from consilium.gateway.shared.gate.disclosures import Disclosure
from consilium.gateway.shared.gate.gate import Gate
from consilium.gateway.shared.gate.ledger_limits import LedgerLimits
from consilium.gateway.shared.gate.role_limits import RolePolicy
from consilium.gateway.workflows.referrals.access import need_of
from consilium.gateway.workflows.staff.reasons import AccessReasons
from consilium.testkit.memory.chain import wallet_of
from consilium.testkit.memory.network import EVERY_ROLE, HEADER, empty_network

pytestmark = pytest.mark.integration

DAY_MS = 86_400_000


@pytest.fixture
async def care():
    async with empty_network(EVERY_ROLE) as network:
        await network.admit_petra()
        await records.enrol(network.north, "practitioner", wallet_of("lee"))
        yield network


async def block(care, wallet, reader):
    await care.tick()
    until_ms = care.node.clock.now_ms() + DAY_MS
    denial = Provision(0, "deny", [reader], None, None, 0, until_ms, False)
    await consent.grant_provisions(care.session(wallet), [denial])
    await care.tick()


async def add_account(care, database, limits, relation):
    """Give Petra a second account that is linked or merged with her first, and return its wallet."""
    wallet = wallet_of("second account")
    await records.enrol(care.north, "patient", wallet)
    wallet = await records.open_compartments(
        care.session(wallet), wallet, care.north.identity, lambda _: None
    )
    await care.tick()
    if relation == "linked":
        link = await linking.link(care.north, care.petra, wallet, "She came with both cards.")
        await limits.add_link(VerifiedLink(link, wallet.identity, True, False, None))
    else:
        decision = staff_merges.Decision("Lee", care.node.clock.now_ms(), "She came with both cards.")
        with database.write() as transaction:
            staff_merges.merge_accounts(transaction, care.petra.identity, wallet.identity, decision)
    return wallet


def gate_of(care, database, limits, is_strict):
    policy = RolePolicy(partial(database.query_grouped, StaffRoles(database).assignment), is_strict)
    return Gate(limits, policy=policy, reasons=AccessReasons(care.north, database) if is_strict else None)


async def test_the_predictions_let_a_blocked_hospital_read_only_its_own_records(care):
    patient, job = care.petra.identity, FhirRequester(care.north, is_service=True)
    own_id, other_id = await records_of_both_hospitals(care)
    await block(care, care.petra, care.north.identity)
    assert await LedgerAccessPredictor(care.rpc).readable(job, [own_id, other_id]) == {own_id}
    scope = await scope_of(care.north, TREATMENT, patient)
    assert (scope.denied, scope.permitted, scope.has_general_consent) == (set(), set(), False)
    # A referral must not ask the patient for the access that she has refused.
    assert need_of(care.north.identity, scope, scope.general) == []


@pytest.mark.parametrize("is_strict", [False, True], ids=["ordinary", "strict"])
@pytest.mark.parametrize("relation", ["same", "linked", "merged"])
async def test_the_gate_gives_a_blocked_hospital_its_own_records(care, database, relation, is_strict):
    patient, limits = care.petra.identity, LedgerLimits(care.north, database)
    own, other = (
        Disclosure("Observation", patient, record_id) for record_id in await records_of_both_hospitals(care)
    )
    wallet = care.petra if relation == "same" else await add_account(care, database, limits, relation)
    await block(care, wallet, care.north.identity)
    gate, job = gate_of(care, database, limits, is_strict), FhirRequester(care.north, is_service=True)
    assert await gate.limited_patients(job, [patient]) == set()
    assert await gate.withheld(job, [own]) == set()
    if (
        relation != "same"
    ):  # The ledger knows neither links nor merges, so only the gate can enforce the block.
        assert await gate.withheld(job, [own, other]) == {other}
        assert (await gate.merged_limit(job, patient)).institution_block == Extent.ALL


@pytest.mark.parametrize("relation", ["same", "linked", "merged"])
async def test_a_persons_block_still_covers_the_service_that_reads_in_their_name(care, database, relation):
    patient, limits = care.petra.identity, LedgerLimits(care.north, database)
    own = Disclosure("Observation", patient, (await care.import_notes(1)).records[0])
    wallet = care.petra if relation == "same" else await add_account(care, database, limits, relation)
    lee = FhirRequester(care.session(wallet_of("lee")))
    await block(care, wallet, lee.session.identity)
    for requester in (lee, replace(lee, is_service=True)):
        assert await Gate(limits).hidden_patients(requester, [patient]) == {patient}
        assert await Gate(limits).withheld(requester, [own]) == {own}


async def records_of_both_hospitals(care):
    """Return the ids of one record of Petra by North, and of one by South."""
    own_id = (await care.import_notes(1)).records[0]
    imported = await records.import_records(
        care.south, care.petra.identity, [records.Payload(b"sodium", HEADER)]
    )
    return own_id, imported.records[0]
