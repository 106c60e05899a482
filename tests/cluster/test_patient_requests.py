"""Patient-supplied records and correction requests at real nodes: who may send them, and what readers get."""

import asyncio
import json
from datetime import UTC, datetime

import pytest

from consilium import sdk
from consilium.client.notifications import notify
from consilium.client.operations.records.records import HeaderFields, Payload
from consilium.client.patient_requests import send
from consilium.client.rpc import patient_requests as calls
from consilium.client.wallet import Wallet
from consilium.contracts.kernel.classes import HIV
from consilium.ledger.errors import Refused
from tests.cluster.desk import Desk
from tests.cluster.endpoint import endpoint_of
from tests.portal.visitor import CHEAP, PASSPHRASE

pytestmark = [pytest.mark.cluster, pytest.mark.timeout(300), pytest.mark.extended]

PULSE = Payload(
    b'{"resourceType":"Observation","status":"final","code":{"text":"Pulse"},"valueInteger":61}',
    HeaderFields("Observation", "", "application/fhir+json"),
)


async def appoint(cluster, capacity):
    child, adult = cluster.patient, await cluster.new_patient()
    year = datetime.fromtimestamp(await child.tip_ms() / 1000, UTC).year
    end_ms = int(datetime(year + 2, 1, 1, tzinfo=UTC).timestamp()) * 1000
    await sdk.representation.appoint(
        child, await sdk.representation.appointment(child, adult.identity, capacity, end_ms)
    )
    return adult


async def code_of(call):
    with pytest.raises(Refused) as caught:
        await call
    return caught.value.code


async def test_patient_supplied_records_are_labelled_for_every_reader_and_can_be_erased(
    consilium_cluster, tmp_path
):
    cluster, ada, desk = consilium_cluster, consilium_cluster.patient, Desk(consilium_cluster, tmp_path)
    guardian, doctor = await appoint(cluster, "guardian"), Wallet.create("Kim", "practitioner")
    await sdk.records.enrol(cluster.session(0), "practitioner", doctor)
    await sdk.consent.grant(ada, doctor.identity, ["TREAT"], not_after_ms=await ada.tip_ms() + 86_400_000)
    measured = json.loads(PULSE.raw) | {"subject": {"reference": f"Patient/{ada.identity.hex()}"}}
    pulse = await sdk.contributions.contribute(
        guardian, ada.identity, Payload(json.dumps(measured).encode(), PULSE.header)
    )
    (tmp_path / "ada.wallet").write_bytes(ada.wallet.sealed(PASSPHRASE, CHEAP))
    (tmp_path / "diary.txt").write_text("Slept badly.")
    who = (*desk.by("ada"), "--patient", ada.identity.hex())
    await desk.run("records", "contribute", desk.file("diary.txt"), *who, "--class", "psychiatry")

    await cluster.wait_level()
    index = await sdk.export.create(ada, tmp_path / "export")
    assert [one.author for one in index.records] == [ada.identity.hex()] * 2
    await asyncio.to_thread(sdk.export_verification.verify, tmp_path / "export", ada.genesis)
    assert (tmp_path / "export" / "data" / "index.html").read_text().count("patient-supplied") == 2
    await desk.run("records", "read", *who, "--purpose", "PATRQT", "--out", desk.file("read"))
    files = json.loads((tmp_path / "read" / "index.json").read_text())
    assert {(one["patient_supplied"], one["why"]) for one in files} == {
        (True, "supplied by the patient"),
        (True, "supplied by the patient's representative"),
    }
    async with endpoint_of(cluster, 0, doctor.identity) as endpoint:
        found = await endpoint.get(f"Observation?patient={ada.identity.hex()}&_revinclude=Provenance:target")
    observation, provenance = (
        one["resource"] for one in found["entry"] if one["search"]["mode"] != "outcome"
    )
    assert [one["code"] for one in observation["meta"]["tag"]] == ["patient-supplied"]
    assert provenance["agent"][0]["who"] == {"reference": f"Patient/{ada.identity.hex()}"}

    assert (
        await code_of(sdk.moving.move(cluster.session(0), pulse, wallet=ada.wallet, classes=[HIV]))
        == "erasure.not_yours"
    )
    ordered, _ = await sdk.erasure.request(ada, "consent-withdrawn", record_ids=[pulse])
    async with asyncio.timeout(120):
        while not (await sdk.erasure.status(ada, ordered.erasure)).complete:  # noqa: ASYNC110
            await asyncio.sleep(0.2)


async def test_the_largest_file_reaches_the_custodians_from_another_node(consilium_cluster, tmp_path):
    cluster, content = consilium_cluster, bytes(10_000_000)
    await cluster.wait_level()
    ada = cluster.session(3, cluster.patient.wallet)
    record = await sdk.contributions.contribute(
        ada, ada.identity, Payload(content, HeaderFields("Binary", "", "image/jpeg"))
    )
    await Desk(cluster, tmp_path).run(
        "records", "status", record.hex(), "--node", str(cluster.nodes[0].path), "--wait", "120"
    )


async def test_patient_requests_are_accepted_only_from_authorised_senders(consilium_cluster, tmp_path):
    cluster, ada, desk = consilium_cluster, consilium_cluster.patient, Desk(consilium_cluster, tmp_path)
    hospital, stranger = cluster.session(0), await cluster.new_patient()
    guardian, delegate = await appoint(cluster, "guardian"), await appoint(cluster, "delegate")
    sensitive = Payload(PULSE.raw, PULSE.header, (HIV,))
    general, hidden = (await sdk.records.deliver(hospital, ada.identity, [PULSE, sensitive])).records
    await cluster.wait_level()

    def call(session, method, body, node=0):
        return send(
            session, cluster.institution(node).identity, method, ada.identity, body, calls.CorrectionRequests
        )

    def ask(session, record, node=0, text="It was 71."):
        body = calls.NewCorrectionRequest(record.hex(), record.hex(), "Pulse", text)
        return call(session, calls.REQUEST_CORRECTION, body, node)

    for attempt, code in (
        (lambda: sdk.contributions.contribute(stranger, ada.identity, PULSE), "records.cannot_contribute"),
        (lambda: call(ada, calls.UPLOAD, b"not an envelope"), "sealing.damaged"),
        (
            lambda: call(guardian, calls.CONFIGURE_NOTIFICATIONS, calls.ShowSettings()),
            "notifications.not_allowed",
        ),
        (lambda: call(stranger, calls.NOTIFY, b""), "notifications.not_allowed"),
        (lambda: call(stranger, calls.LIST_CORRECTIONS, b""), "corrections.cannot_request"),
        (lambda: ask(delegate, general), "corrections.cannot_request"),
        (lambda: ask(guardian, hidden), "corrections.cannot_request"),
        (lambda: ask(ada, general, node=1), "corrections.cannot_request"),
        (lambda: ask(ada, bytes(16)), "corrections.unknown_record"),
        (lambda: ask(ada, general, text=" "), "codec.malformed"),
    ):
        assert await code_of(attempt()) == code
    assert await notify(cluster.session(1), ada.identity)
    assert await notify(cluster.session(1), cluster.session(0).identity), "a retry would be pointless"

    assert await ask(ada, hidden) == await ask(ada, hidden)
    assert [one.record for one in (await ask(guardian, general)).requests] == [general.hex()]
    node = ("--node", desk.node(0))
    listed = await desk.run("review", "list", *node, "--kind", "correction-request")
    first, second = (str(one["id"]) for one in listed if one["accounts"] == [ada.identity.hex()])
    await desk.refused("review.wrong_action", "review", "discard", first, *node, "--reason", "No time")
    await desk.run("review", "answer", first, *node, "--accept", "--reason", "Corrected.")
    await desk.run("review", "answer", second, *node, "--decline", "--reason", "It was 61.")
    answers = (await call(ada, calls.LIST_CORRECTIONS, b"")).requests
    assert [(one.status, one.answer) for one in answers] == [
        ("accepted", "Corrected."),
        ("declined", "It was 61."),
    ]
    assert "It was 71." in repr((await sdk.patient_data.data_of(ada)).items)
