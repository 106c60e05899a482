"""A block, the end of a guardianship and a death, in the features that work off the chain and in the commands."""

from datetime import UTC, datetime

import pytest

from consilium import sdk
from consilium.client.operations.records.records import HeaderFields, Payload
from consilium.client.patient_requests import send
from consilium.client.rpc import patient_requests as calls
from consilium.contracts.access.consent import Provision
from consilium.contracts.records.records import RECORDS
from consilium.ledger.errors import Refused
from tests.cluster.desk import Desk

pytestmark = [pytest.mark.cluster, pytest.mark.timeout(300)]

PULSE = Payload(
    b'{"resourceType":"Observation","status":"final","code":{"text":"Pulse"},"valueInteger":61}',
    HeaderFields("Observation", "", "application/fhir+json"),
)


async def test_a_block_and_a_death_stop_requests_that_bypass_the_ledger(two_private_nodes, tmp_path):
    cluster, ada, desk = two_private_nodes, two_private_nodes.patient, Desk(two_private_nodes, tmp_path)
    hospital, father = cluster.session(0), await cluster.new_patient("Bob")
    year = datetime.fromtimestamp(await ada.tip_ms() / 1000, UTC).year
    end_ms = int(datetime(year + 2, 1, 1, tzinfo=UTC).timestamp()) * 1000
    await sdk.representation.appoint(
        ada, await sdk.representation.appointment(ada, father.identity, "guardian", end_ms)
    )
    (record,) = (await sdk.records.deliver(hospital, ada.identity, [PULSE])).records
    (team,) = await desk.run("messages", "team", ada.identity.hex(), "--node", desk.node(0))
    opening = sdk.messages.Opening(team["id"], "Inhaler", is_shared=True)
    own_mailbox = await sdk.messages.connect(ada, hospital.identity)
    thread = await sdk.messages.send(own_mailbox, opening, "Hello")

    async def refusals(session):
        mailbox = await sdk.messages.connect(session, hospital.identity, ada.identity)
        correction = calls.NewCorrectionRequest(record.hex(), record.hex(), "Pulse", "It was 71.")
        attempts = (
            lambda: sdk.messages.send(mailbox, thread, "A refill, please"),
            lambda: send(session, hospital.identity, calls.UPLOAD, ada.identity, b"", calls.Accepted),
            lambda: send(
                session,
                hospital.identity,
                calls.REQUEST_CORRECTION,
                ada.identity,
                correction,
                calls.CorrectionRequests,
            ),
        )
        codes = []
        for attempt in attempts:
            with pytest.raises(Refused) as caught:
                await attempt()
            codes.append(caught.value.code)
        return codes

    verdict, _ = await sdk.erasure.request(father, "objected", patient=ada.identity, record_ids=[record])
    pending = await desk.run("erasure", "pending", "--node", desk.node(0))
    assert verdict.erasure.hex() in [row["erasure"] for row in pending]
    await desk.run("erasure", "contest", verdict.erasure.hex(), "--node", desk.node(0))
    assert await sdk.erasure.pending(ada) == {}

    general = (await ada.state(RECORDS, record)).compartment
    verdict, _ = await sdk.erasure.request(father, "objected", patient=ada.identity, compartment=general)
    await sdk.records.deliver(hospital, ada.identity, [PULSE])
    await cluster.wait_level()
    with pytest.raises(Refused, match="added after the request"):
        await sdk.erasure.carry_out(father, verdict.erasure)

    block = Provision(0, "deny", [father.identity], None, None, 0, sdk.consent.FOREVER, False)
    await sdk.consent.grant_provisions(ada, [block])
    patient = ("--patient", ada.identity.hex())
    account = await desk.run("representation", "show", *patient, "--node", desk.node(0))
    assert account["blocked"] == [father.identity.hex()]
    assert await refusals(father) == [
        "representation.not_appointed",
        "records.cannot_contribute",
        "corrections.cannot_request",
    ]

    for index, has_ended in enumerate((False, True)):
        ending = await desk.run(
            "representation", "end", father.identity.hex(), *patient, "--node", desk.node(index)
        )
        assert ending["ended"] == has_ended
        await sdk.death.attest(cluster.session(index), ada.identity)
    await cluster.pass_time(days=14, minutes=1)
    await cluster.commit(0)
    await cluster.wait_level()
    assert await refusals(ada) == ["death.in_effect"] * 3
    assert (await sdk.messages.read(own_mailbox, thread)).messages[0].text == "Hello"
