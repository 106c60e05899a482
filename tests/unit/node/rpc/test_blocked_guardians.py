"""Before version 7, a node refuses a blocked guardian's erasure from a client, but executes it in a block."""

from itertools import count
from unittest import mock

import pytest

from consilium.client.operations.charts import erasure
from consilium.client.operations.consent import consent, representation
from consilium.client.operations.records import records
from consilium.client.wallet import Wallet
from consilium.contracts.access.consent import Provision
from consilium.contracts.kernel.calendar import DAY_MS, is_quarter_day
from consilium.contracts.network import rules
from consilium.contracts.registry import operation
from consilium.ledger.errors import Refused
from consilium.node.rpc import submissions
from consilium.testkit.memory import chain
from consilium.testkit.memory.network import empty_network


@pytest.fixture
async def care(monkeypatch):
    version_6 = operation("rules.found", rules.founded([rules.Rules(rules.SHARED, 6)]))
    monkeypatch.setattr(chain, "first_rules", lambda: [version_6])
    async with empty_network() as network:
        await network.admit_petra()
        yield network


async def guardian_of(care):
    guardian = care.session(Wallet.create("Guardian", "patient"))
    await records.enrol(care.north, "patient", guardian.wallet)
    now_ms = await care.patient.tip_ms()
    end_ms = next(filter(is_quarter_day, count(now_ms - now_ms % DAY_MS + 2 * DAY_MS, DAY_MS)))
    appointment = await representation.appointment(care.patient, guardian.identity, "guardian", end_ms)
    await representation.appoint(care.patient, appointment)
    await care.tick()
    return guardian


async def block(care, signer, guardian, purposes=None, compartments=None, end_ms=consent.FOREVER):
    rule = Provision(0, "deny", [guardian.identity], purposes, compartments, 0, end_ms, False)
    identifier, _ = await consent.grant_provisions(signer, [rule], patient=care.petra.identity)
    await care.tick()
    return identifier


async def erase(care, guardian):
    record = (await care.import_notes(1)).records[0]
    verdict, _ = await erasure.request(
        guardian, "consent-withdrawn", patient=care.petra.identity, record_ids=[record]
    )
    return verdict.outcome


@pytest.mark.parametrize("only_general", [False, True])
async def test_blocking_a_guardian_stops_their_erasures_until_it_is_lifted(care, only_general):
    guardian = await guardian_of(care)
    general, _, _ = await records.general_compartment(care.patient, care.petra.identity)
    identifier = await block(care, care.patient, guardian, compartments=[general] if only_general else None)
    with pytest.raises(Refused, match="has blocked you"):
        await erase(care, guardian)
    with pytest.raises(Refused, match="has blocked you"):
        await consent.revoke(guardian, identifier)
    await consent.revoke(care.patient, identifier)
    assert await erase(care, guardian) == "carried-out"


async def test_neither_a_denial_of_research_nor_the_other_parent_blocks_a_guardian(care):
    guardian = await guardian_of(care)
    await block(care, care.patient, guardian, purposes=["HRESCH"])
    other_parent = await guardian_of(care)
    term_end_ms = (
        (await representation.account_of(care.patient, care.petra.identity)).representatives[-1].not_after
    )
    await block(care, other_parent, guardian, end_ms=term_end_ms)
    assert await erase(care, guardian) == "carried-out"


async def test_a_blocked_guardians_erasure_executes_if_a_node_without_the_check_admits_it(care):
    guardian = await guardian_of(care)
    await block(care, care.patient, guardian)
    with mock.patch.object(submissions, "refuse_blocked_erasure"):
        assert await erase(care, guardian) == "carried-out"
