"""The refresh of a referral honours a block of the hospital in the patient's merged or linked account."""

from types import SimpleNamespace
from unittest.mock import AsyncMock, Mock

import pytest
from msgspec.structs import replace

from consilium.client.linking.blocks import Extent
from consilium.client.linking.document import VerifiedLink
from consilium.client.operations.charts import linking
from consilium.client.operations.charts.scope import Scope
from consilium.client.operations.consent import consent
from consilium.client.operations.records import records
from consilium.contracts.access.consent import Provision
from consilium.database import staff_merges
from consilium.database.referrals import Referral
from consilium.gateway.shared.gate.gate import Gate
from consilium.gateway.shared.gate.ledger_limits import LedgerLimits
from consilium.gateway.workflows.referrals import access
from consilium.gateway.workflows.referrals.refresh import Refresher
from consilium.testkit.memory.chain import wallet_of
from consilium.testkit.memory.network import EVERY_ROLE, HEADER, empty_network, later


async def provide(care, wallet, effect):
    """Let an account permit or deny all of its records to North."""
    await care.tick()
    purposes = ["TREAT"] if effect == "permit" else None
    provision = Provision(0, effect, [care.north.identity], purposes, None, 0, later(care), False)
    await consent.grant_provisions(care.session(wallet), [provision])
    await care.tick()


@pytest.mark.integration
@pytest.mark.parametrize("relation", ["linked", "merged"])
async def test_a_blocked_recipient_does_not_request_the_referral(database, relation):
    async with empty_network(EVERY_ROLE) as care:
        await care.admit_petra()
        patient, limits, wallet = care.petra.identity, LedgerLimits(care.north, database), wallet_of("second")
        await records.enrol(care.north, "patient", wallet)
        wallet = await records.open_compartments(care.session(wallet), wallet, care.north.identity, Mock())
        imported = await records.import_records(care.south, patient, [records.Payload(b"request", HEADER)])
        await provide(care, care.petra, "permit")
        if relation == "linked":
            link = await linking.link(care.north, care.petra, wallet, "She came with both cards.")
            await limits.add_link(VerifiedLink(link, wallet.identity, True, False, None))
        else:
            decision = staff_merges.Decision("Lee", care.node.clock.now_ms(), "She came with both cards.")
            with database.write() as transaction:
                staff_merges.merge_accounts(transaction, patient, wallet.identity, decision)
        reader = Mock(read_some=AsyncMock(return_value={}))
        services = SimpleNamespace(session=care.north, database=database, gate=Gate(limits))
        refresher, request_id = Refresher(services, reader, Mock()), imported.records[0]
        referral = Referral(patient, request_id, "recipient", care.south.identity, records=(request_id,))
        await refresher._look(referral)
        assert reader.read_some.await_count == 1

        await provide(care, wallet, "deny")
        limits.close_of(patient)
        look = await refresher._look(referral)
        assert reader.read_some.await_count == 1
        assert (look.referral, look.is_void) == (replace(referral, other_accounts=(wallet.identity,)), False)


@pytest.mark.parametrize(
    ("extent", "permitted"),
    [(Extent.NONE, {b"general", b"hiv"}), (Extent.SENSITIVE, {b"general"}), (Extent.ALL, set())],
)
def test_a_block_narrows_the_scope_and_the_patient_is_not_asked_again(extent, permitted):
    compartments = frozenset({b"general", b"hiv"})
    scope = access.with_block(Scope((b"general",), (b"hiv",), compartments), extent)
    assert scope.permitted == permitted
    assert access.need_of(b"north", scope, compartments) == []
