"""Messages on a real network: who can read them, what the chain shows, and the inbox's routes."""

import asyncio
import base64
from contextlib import suppress

import pytest

from consilium import sdk
from consilium.applications.messages import client
from consilium.applications.messages.model import TEXT_CHARS_MAX, Opening, Writer
from consilium.client import PatientChannel, Wallet, boxes, new_id
from consilium.client.rpc import institutions, patient_call_format
from consilium.contracts.kernel.calendar import DAY_MS
from consilium.ledger import codec
from consilium.ledger.errors import Refused
from tests.cluster.application_gateway import LOCAL_POLL, gateway_of
from tests.cluster.founded_network import command

pytestmark = [pytest.mark.cluster, pytest.mark.timeout(300)]

DENIAL_TIMEOUT_S = 15
"""The gateway reuses a decision for two seconds, or until it receives the denial's event."""
ROUTES = "/apps/messages"
PDF = b"%PDF-1.7\n" + bytes(range(256)) * 200


async def new_team(cluster, *options):
    """Create a team at the first institution. The cluster is shared, so its name is unique."""
    (team,) = await command("messages", "team", new_id().hex(), *options, "--node", cluster.nodes[0].path)
    return team["id"]


async def connect(cluster, wallet, patient=None, node=1):
    """Reach the first institution through another institution's node."""
    await cluster.wait_level()
    return await client.connect(cluster.session(node, wallet), cluster.institution(0).identity, patient)


async def chain_since(cluster, height):
    """Return the raw transactions and the events of all later blocks."""
    rpc, found = cluster.clients[0], []
    for number in range(height + 1, await cluster.height(0) + 1):
        for identifier in (await rpc.block(number)).transactions:
            found.append(await rpc.transaction_receipt(identifier))
    events = sdk.history.events_of(rpc, None, None)
    found += [codec.encode(one.event) async for one in events if one.cursor.height > height]
    return b"".join(found)


async def test_only_the_addressed_institution_can_decrypt_a_patient_request(consilium_cluster, monkeypatch):
    cluster, relayed = consilium_cluster, []
    team, channel = await new_team(cluster), await connect(cluster, cluster.patient.wallet)
    ask = channel.session.rpc.ask

    async def record(method, params, kind):
        result = await ask(method, params, kind)
        if method == institutions.ASK:
            relayed.extend((params["sealed"], result.sealed))
        return result

    monkeypatch.setattr(channel.session.rpc, "ask", record)
    longest = "\N{PILL}" * TEXT_CHARS_MAX
    thread = await client.send(channel, Opening(team, "A private matter"), longest, files={"scan.pdf": PDF})
    (message,) = (await client.read(channel, thread)).messages
    assert (message.text, await client.download(channel, thread, message.attachments[0])) == (longest, PDF)

    def opens(index, sealed):
        with suppress(Refused):
            return bool(boxes.open_sealed(cluster.institution(index).encryption, sealed))
        return False

    assert len(relayed) > 10
    assert not any(secret in b"".join(relayed) for secret in (b"private", b"%PDF", channel.patient))
    assert [index for index in range(4) if any(opens(index, one) for one in relayed)] == [0]
    other = await client.connect(channel.session, cluster.institution(2).identity)
    assert (await client.overview(other)).threads == []

    # Another institution cannot pass on a call that the patient signed for it.
    digest = patient_call_format.call_digest
    monkeypatch.setattr(
        "consilium.client.patient_calls.call_digest",
        lambda chain, _, call: digest(chain, other.institution, call),
    )
    with pytest.raises(Refused, match=r"readings\.bad_signature"):
        await client.overview(channel)


async def test_thread_access_tracks_account_recovery_and_changes_of_representative(consilium_cluster):
    cluster, patient = consilium_cluster, consilium_cluster.patient
    team, carer = await new_team(cluster), await cluster.new_patient("Cal")
    first = await connect(cluster, patient.wallet)
    own = await client.send(first, Opening(team, "Mine"), "Hello")
    for stranger in (carer.wallet, cluster.institution(0)):
        with pytest.raises(Refused, match=r"representation\.not_appointed"):
            await client.overview(await connect(cluster, stranger, patient.identity))
    with pytest.raises(Refused, match=r"rpc\.unknown_method"):
        await (await PatientChannel.open(patient, "absent", first.institution)).call("overview")

    until_ms = await patient.tip_ms() + DAY_MS
    await sdk.representation.appoint(
        patient, await sdk.representation.appointment(patient, carer.identity, "delegate", until_ms)
    )
    represented = await connect(cluster, carer.wallet, patient.identity)
    theirs = await client.send(represented, Opening(team, "Theirs"), "She has a fever.", name="Cal Carer")
    assert [one.id for one in (await client.overview(represented)).threads] == [theirs]
    elsewhere = await client.connect(represented.session, cluster.institution(2).identity, patient.identity)
    await client.overview(elsewhere)
    reads = (await sdk.patient_data.staff_reads_of(patient)).items
    assert {
        (institution, read.reader, read.source) for institution in reads for read in reads[institution]
    } == {(first.institution, carer.identity.hex(), "messages")}
    await sdk.representation.dismiss(patient, carer.identity)

    phone = Wallet.create("phone", "patient")
    await sdk.identity.add_key(patient, phone)
    second = await connect(cluster, phone.speaking_for(patient.identity), node=0)
    assert (await client.read(second, theirs)).messages[0].writer == Writer(
        carer.identity.hex(), "delegate", "Cal Carer"
    )
    with pytest.raises(Refused, match=r"representation\.not_appointed"):
        await client.read(represented, theirs)

    # A takeover replaces all keys, as a recovery does.
    taken = await sdk.representation.take_over(patient, Wallet.create("new", "patient"), lambda _: None)
    recovered = await connect(cluster, taken.wallet)
    assert {one.id for one in (await client.overview(recovered)).threads} == {own, theirs}
    for lost in (first, second):
        with pytest.raises(Refused, match=r"identity\.key_not_authorised"):
            await client.read(lost, own)


async def test_the_team_answers_without_a_trace_on_the_chain_and_files_the_thread(consilium_cluster):
    cluster, patient = consilium_cluster, consilium_cluster.patient
    async with gateway_of(cluster, 0) as gateway:
        nurse = await gateway.person(
            "Noor Nurse", "messages.care-team", "messages.health-educator", licensed=True
        )
        outsider = await gateway.person("Otto Outside", "messages.care-team")
        members, _ = await sdk.teams.form(cluster.session(0), "care-team")
        await sdk.teams.admit(cluster.session(0), members, nurse.wallet.identity)
        team, open_team = await new_team(cluster, "--members", members.hex()), await new_team(cluster)
        channel = await connect(cluster, patient.wallet)
        height = await cluster.height(0)

        thread = await client.send(
            channel, Opening(team, "My result"), "Is my HIV test back?", files={"a.pdf": PDF}
        )
        path = f"{ROUTES}/threads/{thread}"
        assert thread in (await nurse.get(f"{ROUTES}/threads")).text
        assert thread not in (await outsider.get(f"{ROUTES}/threads")).text
        assert thread in (await nurse.get("/staff/inbox")).text
        assert thread not in (await outsider.get("/staff/inbox")).text
        answer = {"id": new_id().hex(), "thread": thread, "text": "Please call us."}
        assert (await outsider.get(path)).status == 404
        assert (await outsider.post(f"{ROUTES}/messages", answer)).status == 404
        script = {"name": "a.pdf", "content": base64.b64encode(b"<script>").decode()}
        assert (
            await nurse.post(f"{ROUTES}/messages", answer | {"files": [script]})
        ).code == "messages.bad_file"
        for _ in range(2):
            assert (await nurse.post(f"{ROUTES}/messages", answer)).status == 201
        assert thread not in (await nurse.get("/staff/inbox")).text
        detail = (await nurse.get(path)).json
        assert (detail["row"]["thread"]["handler"]["name"], detail["categories"]) == ("Noor Nurse", ["hiv"])
        file = await nurse.get(f"{path}/files/{detail['messages'][0]['attachments'][0]['sha256']}")
        assert (file.body, file.headers["Content-Disposition"]) == (PDF, "attachment")
        assert [one.writer.name for one in (await client.read(channel, thread)).messages] == [
            "",
            "Noor Nurse",
        ]

        # A message that the nurse has not seen keeps the thread open, and a later one opens it again.
        await client.send(channel, thread, "I will.")
        assert (await nurse.request("PATCH", path, {"is_done": True, "seen": 2})).code == "messages.changed"
        assert (await nurse.request("PATCH", path, {"is_done": True, "seen": 3})).status == 204
        assert thread in (await nurse.get(f"{ROUTES}/threads?status=done")).text
        await client.send(channel, thread, "One more question.")
        assert thread in (await nurse.get(f"{ROUTES}/threads")).text

        await client.choose_tips(channel, is_on=True)
        tip = {"id": new_id().hex(), "title": "Walk", "text": "Walk every day."}
        assert (await outsider.post(f"{ROUTES}/tips", tip)).status == 403
        assert (await nurse.post(f"{ROUTES}/tips", tip)).status == 201
        assert [one.title for one in (await client.overview(channel)).tips] == ["Walk"]

        await cluster.commit()
        await cluster.wait_level()
        secrets = (patient.identity, nurse.wallet.identity, members, bytes.fromhex(thread), thread.encode())
        chain = await chain_since(cluster, height)
        assert chain
        assert [one for one in secrets if one in chain] == []

        filing = {"category": "general", "seen": 2}
        references = (await nurse.post(f"{path}/filings", filing)).json
        assert (await nurse.post(f"{path}/filings", filing)).json == references
        for reference in references:
            await gateway.anchored(nurse, reference)
        chart = await sdk.charts.read_chart(patient, cluster.clients[:3], "PATRQT", patient.identity)
        filed = sorted(bytes(one.payload) for one in chart if b'"Communication"' in one.payload)
        assert [b'"HIV"' in one for one in filed] == [True, True]
        assert base64.b64encode(PDF) in b"".join(filed)
        assert patient.identity in await chain_since(cluster, height)  # Filing is visible, as any record is.

        # A hidden thread is never filed as general, and erasing its record erases it from the inbox.
        hidden_thread = await client.send(channel, Opening(team, "Private"), "The test showed two lines.")
        await channel.call("hide", hidden_thread)
        hidden_path = f"{ROUTES}/threads/{hidden_thread}"
        (reference,) = (await nurse.post(f"{hidden_path}/filings", {"category": "general", "seen": 1})).json
        await gateway.anchored(nurse, reference)
        await cluster.wait_level()
        assert '"PHY"' in (await nurse.get(f"/fhir/{reference}")).text
        await sdk.erasure.request(
            patient, "objected", record_ids=[bytes.fromhex(reference.partition("/")[2])]
        )
        reply = await LOCAL_POLL.poll(lambda: nurse.get(hidden_path), lambda reply: reply.status != 200)
        assert reply.status == 404

        assert (await nurse.request("PATCH", path, {"team": open_team})).status == 204
        assert (await outsider.get(path)).json["row"]["thread"]["handler"] is None
        await sdk.consent.grant(
            patient, outsider.wallet.identity, ["TREAT"], not_after_ms=sdk.consent.FOREVER, effect="deny"
        )
        await cluster.wait_level()
        async with asyncio.timeout(DENIAL_TIMEOUT_S):
            while (status := (await outsider.get(path)).status) == 200:
                pass
        assert status == 404
        assert (await outsider.get(f"{ROUTES}/threads")).json["withheld"] == 1

        log = await sdk.openings.openings_of(patient)
        by_reader = {opening.reader: opening for opening in log.openings}
        assert log.errors == {}
        assert "messages" in by_reader[nurse.wallet.identity].read
        assert by_reader[nurse.wallet.identity].roles
        assert "messages" in by_reader[outsider.wallet.identity].refused
