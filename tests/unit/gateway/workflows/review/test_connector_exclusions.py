"""A reviewer's replay imports nothing for a patient whom the connector would exclude."""

import json

import pytest

from consilium.client.operations.consent.preferences import set_preferences
from consilium.gateway.protocols.connector.source import Source
from consilium.gateway.protocols.connector.wiring import open_connector
from consilium.ingest.review.items import State
from consilium.ledger.errors import Refused
from tests.support.servers.hospital_server import Hospital, running
from tests.unit.gateway.workflows.review.review_service_fixtures import office as office
from tests.unit.ingest.queue.pipeline_fixtures import (
    database_setting as database_setting,
    opened as opened,
    patient,
    pulse,
)

pytestmark = pytest.mark.integration

BY_REFERENCE = {"reference": "Patient/1"}
BY_IDENTIFIER = {"identifier": {"value": "mrn-1"}}
STRANGER = {"reference": "Patient/9"}


@pytest.fixture
async def server():
    async with running(Hospital()) as hospital:
        hospital.put(json.loads(patient()))
        yield hospital


async def sync(office, server, *members, **settings):
    """Run one cycle of the connector, after the server's Group has got these members."""
    entries = [{"entity": member} for member in members]
    server.put({"resourceType": "Group", "id": "g", "type": "person", "actual": True, "member": entries})

    async def has_opted_out(_patient):
        return False

    source = Source(url=server.base, types=("Patient", "Observation"), **settings)
    road, database = office.hospital.road, office.hospital.database
    async with open_connector(source, road, database, bytes(32), has_opted_out, is_once=True) as connector:
        await connector.run_once()


async def replay_outcome(office):
    return (await office.replay()).decisions[-1].outcome


async def test_an_assigned_record_obeys_the_lists_and_the_ledger(office, server):
    opt_out_list = {"opted_out": ("Group/g",)}
    server.put(json.loads(pulse(60, subject={"identifier": {"system": "urn:mrn", "value": "mrn-1"}})))
    await sync(office, server, STRANGER, **opt_out_list)
    (account,) = office.wallets.accounts()
    counts = await office.count(account)
    assert "assign the item" in await replay_outcome(office)
    await office.service.assign(1, account, "It has her number", office.session)
    for member in (BY_REFERENCE, BY_IDENTIFIER):
        await sync(office, server, member, **opt_out_list)
        assert "has opted out" in await replay_outcome(office)
    await sync(office, server, STRANGER, group="Group/g", by="search")
    assert "not known to be in the Group" in await replay_outcome(office)
    with pytest.raises(Refused, match=r"following\.bad_list"):
        await sync(office, server, {"display": "Ada"}, **opt_out_list)
    assert "has not read its patient lists" in await replay_outcome(office)
    await sync(office, server, STRANGER, {"identifier": {"value": "mrn-9"}}, **opt_out_list)
    own_session = office.hospital.care.session(
        office.wallets.open(office.wallets.of_account(account), lambda: "")
    )
    await set_preferences(own_session, opt_out=True)
    await office.count()
    assert "has opted out" in await replay_outcome(office)
    assert await office.count(account) == counts
    await set_preferences(own_session, opt_out=False)
    await office.count()
    assert await replay_outcome(office) == "Recorded."
    assert await office.count(account) == [counts[0] + 1]


async def test_a_rejected_record_is_not_replayed_after_its_patient_has_opted_out(office, server):
    server.put(json.loads(pulse(60, status="no such status")))
    await sync(office, server)
    original = office.queue.original(1).replace(b"no such status", b"final")
    await office.service.edit(1, original, "The status was wrong")
    await sync(office, server, BY_REFERENCE, opted_out=("Group/g",))
    assert "has opted out" in await replay_outcome(office)
    await sync(office, server, STRANGER, opted_out=("Group/g",))
    assert (await office.replay()).state is State.RESOLVED
