"""A letter with one sensitive line reaches its addressee by a release or as a copy, in strict mode."""

import asyncio
import base64
import json
from contextlib import asynccontextmanager
from io import BytesIO
from types import SimpleNamespace
from uuid import uuid4

import pytest

from consilium import sdk
from consilium.appkit.cli.inputs import open_wallet
from consilium.appkit.cli.patient_lists import patients_in
from consilium.appkit.policy.roles import REVIEWER
from consilium.client import patient_requests
from consilium.client.operations.consent.consent import grant_provisions
from consilium.client.operations.network.history import records_of
from consilium.client.operations.records.epochs import begin_epoch
from consilium.client.patient_calls import PatientChannel
from consilium.client.rpc.patient_requests import NOTIFY_MEMBER, Accepted, MemberNotice
from consilium.config.editor import change_config
from consilium.config.layout import CONFIG_FILE
from consilium.contracts.access.consent import PERMIT, Provision
from consilium.contracts.kernel.calendar import DAY_MS
from consilium.contracts.kernel.conditions import Condition
from consilium.contracts.records.records import PATIENTS
from consilium.formats.fhir.letters import ADDRESSEE
from consilium.testkit.local_cluster import LocalCluster
from tests.cluster.application_gateway import LOCAL_POLL
from tests.cluster.letter_fixtures import DOCTOR_NUMBER, LINES, SENSITIVE_LINE, SHORTENED_TEXT, send_letter
from tests.cluster.ordinary_care_fixtures import (
    HOSPITAL,
    PRACTICE,
    claimed_session,
    create,
    now,
    search,
    send,
    strict_gateway,
)

pytestmark = [pytest.mark.cluster, pytest.mark.extended, pytest.mark.timeout(500)]

WHOLE_TEXT = "\n".join(LINES)
OTHER_LINES = (*LINES[:2], "Citalopram 20 mg in the evening")


async def eventually(read, expected):
    assert await LOCAL_POLL.poll(read, lambda value: value == expected) == expected


def encoded(text):
    return {"contentType": "text/plain", "data": base64.b64encode(text.encode()).decode()}


async def items_of(doctor, kind):
    return [item for item in (await doctor.get("/staff/inbox")).json["items"] if item["kind"] == kind]


async def expect_items(doctor, kind, count):
    items = await LOCAL_POLL.poll(lambda: items_of(doctor, kind), lambda items: len(items) == count)
    assert len(items) == count
    return items


async def expect_letters(doctor, patient, *expected):
    """Wait until a doctor's FHIR search gives current letters with these last lines, and return their texts."""

    async def texts():
        documents = await search(doctor, "DocumentReference", patient) or []
        files = [
            document["content"][0]["attachment"] for document in documents if document["status"] == "current"
        ]
        return [base64.b64decode(file["data"]).decode().strip() for file in files if "data" in file]

    def is_expected(found):
        return len(found) == len(expected) and all(
            any(text.endswith(end) for text in found) for end in expected
        )

    found = await LOCAL_POLL.poll(texts, is_expected)
    assert is_expected(found), found
    return found


async def expect_state(doctor, path, state):
    async def read():
        return (await doctor.get(path)).json.get("state")

    await eventually(read, state)


@asynccontextmanager
async def two_gateways(cluster, port, account, number=DOCTOR_NUMBER, names=("Dr Moss", "Dr Orr", "Dr Lee")):
    """Start both gateways. The practice treats Ada, and the hospital knows Dr Moss by his national number."""
    async with strict_gateway(cluster, PRACTICE) as receiving:
        moss, colleague = [await receiving.person(name, "clinician", licensed=True) for name in names[:2]]
        recipient = await receiving.service(scope="system/*.cruds")
        visit = {"resourceType": "Encounter", "status": "in-progress", "class": {"code": "AMB"}}
        visit |= {
            "subject": {"reference": f"Patient/{account.hex()}"},
            "period": {"start": now(cluster).isoformat()},
        }
        await create(receiving, recipient, visit)
        doctors = {"intake.doctors": [f"{number}={moss.wallet.identity.hex()}"]}
        change_config(cluster.nodes[HOSPITAL].path / CONFIG_FILE, doctors, {})
        async with strict_gateway(cluster, HOSPITAL, mllp_port=str(port)) as sending:
            sender = await sending.service(scope="system/*.cruds")
            await create(sending, sender, visit)
            lee = await sending.person(names[2], "clinician", licensed=True)
            yield SimpleNamespace(
                sending=sending, sender=sender, lee=lee, recipient=recipient, moss=moss, colleague=colleague
            )


async def release_as_patient(ada, member, record_id):
    """Do what the portal does, and return the consent's id."""
    channel = await PatientChannel.open(ada, "referrals", member)
    (letter,) = [view for view in json.loads(await channel.call("letters")) if view["record"] == record_id]
    compartments, names, consent_ids = (
        list(map(bytes.fromhex, letter[name])) for name in ("compartments", "names", "consent_ids")
    )
    actors, until_ms = [bytes.fromhex(letter["addressee"])], ada.clock_ms + DAY_MS
    await grant_provisions(
        ada,
        [Provision(0, PERMIT, actors, ["TREAT"], compartments, 0, until_ms, True)],
        conditions=[Condition(0, instances=names, institutions=[member])],
        identifier=consent_ids[0],
    )
    return consent_ids[0]


async def test_a_patient_without_a_phone_releases_one_letter_at_the_desk(reserved_port):
    port = reserved_port()
    async with LocalCluster(2, settings={"intake": {"screen_letters": True}}) as cluster:
        folder = cluster.nodes[HOSPITAL].path / "patients"
        async with strict_gateway(cluster, HOSPITAL, mllp_port=str(port)):
            await send(cluster, port, "ADT^A28^ADT_A05", "PV1|1|N")
            (account,) = await LOCAL_POLL.poll(lambda: asyncio.to_thread(patients_in, folder))
            assert await LOCAL_POLL.poll(lambda: records_of(cluster.clients[HOSPITAL], account))
        await cluster.wait_level()
        ada = cluster.session(HOSPITAL, await asyncio.to_thread(open_wallet, folder / account.hex(), None))
        practice, patient = cluster.session(PRACTICE).identity, account.hex()
        await sdk.consent.grant(ada, practice, ["TREAT"], not_after_ms=ada.clock_ms + 30 * DAY_MS)

        async with two_gateways(cluster, port, account) as sides:
            lee, moss = sides.lee, sides.moss
            desk = await sides.sending.person("Rita", "recovery.receptionist")
            await send_letter(cluster, port, "D1")
            (item,) = await expect_items(lee, "withheld-letter", 1)
            path, desk_path = item["link"].replace("#", "/staff"), f"/staff/sharing/{patient}/letters"
            review = (await lee.get(path)).json
            assert (review["state"], review["addressee_name"]) == ("withheld", "Dr Peter Moss")
            assert review["passages"] == [{"text": SENSITIVE_LINE, "categories": ["psychiatry"]}]
            assert (await desk.get(path)).status == 403
            await expect_letters(moss, patient)
            assert await items_of(moss, "letter") == []

            listing = await desk.get(desk_path)
            assert not any(word in listing.text for word in ("Sertraline", "psychiatry", "Discharge"))
            (letter,) = listing.json["letters"]
            await send_letter(cluster, port, "D2", OTHER_LINES)
            await expect_items(lee, "withheld-letter", 2)
            form, release_path = (
                {"record": letter["record"], "reference": "Folder 7"},
                f"{desk_path}/{letter['id']}",
            )
            assert (await desk.put(release_path, form | {"reference": " "})).status == 400
            for _ in range(2):
                reply = await desk.put(release_path, form)
                assert reply.status == 200, reply.text
            await expect_letters(moss, patient, WHOLE_TEXT)
            (arrival,) = await expect_items(moss, "letter", 1)
            assert arrival["parts"][0]["record"] == letter["record"]
            await expect_letters(sides.colleague, patient)
            await expect_state(lee, path, "released")
            await expect_items(lee, "withheld-letter", 1)

            # A correction of the same letter needs no second release, and the other letter needs its own.
            corrected_lines = (*LINES, "Furosemide 20 mg in the morning")
            await send_letter(cluster, port, "D1", corrected_lines, "T08")
            await expect_letters(moss, patient, corrected_lines[-1])
            (other,) = [view for view in (await desk.get(desk_path)).json["letters"] if view["can_release"]]
            assert (
                await desk.put(f"{desk_path}/{other['id']}", form | {"record": other["record"]})
            ).status == 200
            await expect_letters(moss, patient, corrected_lines[-1], OTHER_LINES[-1])
            await expect_items(moss, "letter", 2)

            assert (await desk.delete(release_path)).status == 200
            await expect_letters(moss, patient, OTHER_LINES[-1])
            await expect_items(moss, "letter", 1)
            await expect_state(lee, path, "withheld")
            await expect_items(lee, "withheld-letter", 0)

            # A block overrides a release, so the desk refuses to record one.
            await sdk.consent.grant(
                ada,
                moss.wallet.identity,
                not_after_ms=ada.clock_ms + DAY_MS,
                compartments="everything",
                effect="deny",
            )
            await expect_state(lee, path, "blocked")
            reply = await desk.put(release_path, form | {"record": (await lee.get(path)).json["record"]})
            assert "letters.not_releasable" in reply.text

            # After a merge, the desk finds her letters under the surviving registration.
            survivor = (await sides.sending.patient("Ada", "Quillon", birthDate="1961-04-12")).hex()
            registrar = await sides.sending.person("Noor", "clinician", REVIEWER)
            merge = {"survivor": survivor, "retired": patient, "reason": "She is one person."}
            reply = await registrar.post("/staff/merges", merge, headers={"Access-Reason": "Duplicate"})
            assert reply.status in (200, 201), reply.text
            survivors_path = f"/staff/sharing/{survivor}/letters"
            assert other["id"] in [view["id"] for view in (await desk.get(survivors_path)).json["letters"]]
            assert (await desk.delete(f"{survivors_path}/{other['id']}")).status == 200


async def test_a_shortened_copy_reaches_the_addressee_and_follows_its_original(reserved_port):
    port = reserved_port()
    async with LocalCluster(2, settings={"intake": {"screen_letters": True}}) as cluster:
        ada = await claimed_session(cluster, port)
        patient = ada.identity.hex()
        async with two_gateways(cluster, port, ada.identity) as sides:
            lee, moss = sides.lee, sides.moss

            async def send_copy(text):
                (item,) = await expect_items(lee, "withheld-letter", 1)
                path = item["link"].replace("#", "/staff")
                review = (await lee.get(path)).json
                return (
                    path,
                    review,
                    await lee.post(f"{path}/copy", {"record": review["record"], "text": text}),
                )

            async def changes():
                return sorted(item["parts"][0]["change"] for item in await items_of(moss, "letter"))

            await send_letter(cluster, port, "D1")
            _, review, reply = await send_copy(WHOLE_TEXT)
            assert review["text"] == WHOLE_TEXT
            assert (reply.status, SENSITIVE_LINE in reply.text) == (422, True)
            path, review, reply = await send_copy(SHORTENED_TEXT)
            assert reply.status == 201, reply.text
            repeated = await lee.post(f"{path}/copy", {"record": review["record"], "text": SHORTENED_TEXT})
            assert repeated.json == reply.json
            (copy,) = await expect_letters(moss, patient, SHORTENED_TEXT)
            assert copy.startswith("This is a shortened copy")
            await expect_items(moss, "letter", 1)
            await expect_state(lee, path, "copied")
            await expect_items(lee, "withheld-letter", 0)

            # The author replaces her copy, and then returns to its first text.
            for copy_text in (LINES[1], SHORTENED_TEXT):
                reply = await lee.post(f"{path}/copy", {"record": review["record"], "text": copy_text})
                assert reply.status == 201, reply.text
                await expect_letters(moss, patient, copy_text)
            await eventually(changes, ["", "withdrawn", "withdrawn"])

            # A correction supersedes the copy, and the author is asked again.
            new_line = "Furosemide 20 mg in the morning"
            await send_letter(cluster, port, "D1", (*LINES, new_line), "T08")
            await expect_letters(moss, patient)
            await eventually(changes, ["withdrawn"] * 3)
            _, review, reply = await send_copy(f"{SHORTENED_TEXT}\n{new_line}")
            await expect_letters(moss, patient, new_line)

            letter_id, copy_id = bytes.fromhex(review["record"]), bytes.fromhex(reply.json["id"])
            plan = await sdk.withholding.plan_records(ada, [letter_id])
            assert copy_id in plan.withheld
            await sdk.withholding.apply(ada, plan)
            await expect_letters(moss, patient)
            await expect_state(lee, path, "blocked")
            # Custodians also refuse a copy that no denial names, because it is made later.
            late = await lee.post(f"{path}/copy", {"record": review["record"], "text": LINES[0]})
            await sides.sending.anchored(sides.sender, f"DocumentReference/{late.json['id']}")
            chart = await sdk.charts.read_chart(
                cluster.session(PRACTICE), cluster.clients, "TREAT", ada.identity
            )
            assert not any(b"Shortened copy" in bytes(record.payload) for record in chart)

            # The withdrawal of another letter takes its copy out of the chart.
            await send_letter(cluster, port, "D2", OTHER_LINES)
            _, _, reply = await send_copy(LINES[1])
            await expect_letters(moss, patient, LINES[1])
            await eventually(changes, [""])
            await send_letter(cluster, port, "D2", (), "T11", "CA")
            await expect_letters(moss, patient)
            await eventually(changes, ["withdrawn"])

            async def erased_ids():
                lines = await records_of(cluster.clients[HOSPITAL], ada.identity)
                return {line.record.hex() for line in lines if line.erased}

            await sdk.erasure.request(ada, "objected", record_ids=[letter_id])
            await cluster.wait_level()
            assert {copy_id.hex(), late.json["id"]} <= await erased_ids()

        # The author's own erasure of the withdrawn letter is followed by that of its copy.
        await cluster.pass_time(seconds=31 * DAY_MS // 1_000)
        for erasure_id in await sdk.erasure.pending(ada):
            await sdk.erasure.carry_out(cluster.session(HOSPITAL), erasure_id)

        async def is_requested():
            requests = (await sdk.erasure.pending(ada)).values()
            return any(bytes.fromhex(reply.json["id"]) in request.records for request in requests)

        await eventually(is_requested, True)


async def test_a_release_covers_a_letters_file_and_says_nothing_about_the_next_referral(reserved_port):
    port = reserved_port()
    async with LocalCluster(2, settings={"intake": {"screen_letters": True}}) as cluster:
        ada = await claimed_session(cluster, port)
        patient, subject = ada.identity.hex(), {"reference": f"Patient/{ada.identity.hex()}"}
        hospital, practice = (cluster.session(index).identity for index in (HOSPITAL, PRACTICE))
        async with two_gateways(cluster, port, ada.identity) as sides:
            lee, moss, file_url = sides.lee, sides.moss, uuid4().urn
            document = {"resourceType": "DocumentReference", "status": "current", "subject": subject}
            doctor = {"reference": f"Practitioner/{moss.wallet.identity.hex()}"}
            addressed = document | {
                "extension": [{"url": ADDRESSEE, "valueReference": doctor}],
                "content": [{"attachment": {"contentType": "text/plain", "url": file_url}}],
            }
            entries = [
                {
                    "fullUrl": url,
                    "resource": resource,
                    "request": {"method": "POST", "url": resource["resourceType"]},
                }
                for url, resource in (
                    (uuid4().urn, addressed),
                    (file_url, {"resourceType": "Binary"} | encoded(WHOLE_TEXT)),
                )
            ]
            reply = await sides.sender.post(
                "/fhir", {"resourceType": "Bundle", "type": "transaction", "entry": entries}
            )
            assert reply.status == 200, reply.text
            (item,) = await expect_items(lee, "withheld-letter", 1)
            review = (await lee.get(item["link"].replace("#", "/staff"))).json
            assert [passage["text"] for passage in review["passages"]] == [SENSITIVE_LINE]
            await release_as_patient(ada, hospital, review["record"])
            await expect_items(moss, "letter", 1)
            (letter,) = await LOCAL_POLL.poll(lambda: search(moss, "DocumentReference", patient))
            file = await moss.get(
                "/fhir/Binary/" + letter["content"][0]["attachment"]["url"].rpartition("/")[2]
            )
            assert SENSITIVE_LINE in file.text or encoded(WHOLE_TEXT)["data"] in file.text

            # Each correction of the file alone opens the addressee's acknowledged item again.
            file_id = letter["content"][0]["attachment"]["url"].rpartition("/")[2]
            for dose, needs_release in (("2.5", True), ("10", False)):
                (arrival,) = await items_of(moss, "letter")
                reply = await moss.post(
                    f"/staff/inbox/{arrival['id']}/acknowledgement", {"version": arrival["version"]}
                )
                assert reply.status == 200, reply.text
                await expect_items(moss, "letter", 0)
                corrected_file = {"resourceType": "Binary", "id": file_id, "securityContext": subject}
                corrected_file |= encoded(WHOLE_TEXT.replace("Ramipril 5", f"Ramipril {dose}"))
                reply = await sides.sender.put(f"/fhir/Binary/{file_id}", corrected_file)
                assert reply.status == 200, reply.text
                (reopened,) = await expect_items(moss, "letter", 1)
                assert (reopened["id"], reopened["parts"][0]["change"]) == (arrival["id"], "corrected")
                if (
                    needs_release
                ):  # The first correction replaces the name that the transaction gave the file.
                    await expect_items(lee, "withheld-letter", 1)
                    await release_as_patient(ada, hospital, review["record"])
                    await expect_items(lee, "withheld-letter", 0)

                    async def version():
                        return (await items_of(moss, "letter"))[0]["version"]

                    await eventually(version, reopened["version"] + 1)
                file = await LOCAL_POLL.poll(
                    lambda: moss.get(f"/fhir/Binary/{file_id}"), lambda reply: reply.status == 200
                )
                assert f"Ramipril {dose}" in file.text or corrected_file["data"] in file.text

            # A large scan is stored apart from its Binary, and only its lack of a text withholds it.
            scan, headers = b"II*\0" + bytes(9 * 1024**2), {"X-Security-Context": subject["reference"]}
            upload = await sides.sender.post(
                "/fhir/Binary", BytesIO(scan), content_type="image/tiff", headers=headers
            )
            scan_path = f"Binary/{upload.json['id']}"
            content = [{"attachment": {"contentType": "image/tiff", "url": scan_path}}]
            scan_id = await create(sides.sending, sides.sender, addressed | {"content": content})
            (item,) = await expect_items(lee, "withheld-letter", 1)
            review = (await lee.get(item["link"].replace("#", "/staff"))).json
            assert (review["passages"], review["text"], review["has_unread_part"]) == ([], "", True)
            await release_as_patient(ada, hospital, scan_id)
            await expect_items(moss, "letter", 2)
            assert len(await search(moss, "DocumentReference", patient)) == 2
            assert (await moss.get(f"/fhir/{scan_path}", headers={"Accept": "*/*"})).body == scan

            # Withholding a letter overrides its release, and its sender no longer sees it as released.
            await sdk.withholding.apply(
                ada, await sdk.withholding.plan_records(ada, [bytes.fromhex(scan_id)])
            )
            await expect_items(moss, "letter", 1)
            await expect_state(lee, item["link"].replace("#", "/staff"), "blocked")

            async def refer(title, lines):
                letter_id = await create(
                    sides.sending,
                    sides.sender,
                    document | {"content": [{"attachment": encoded("\n".join(lines))}]},
                )
                request = {
                    "resourceType": "ServiceRequest",
                    "status": "active",
                    "intent": "order",
                    "subject": subject,
                }
                request |= {
                    "category": [{"coding": [{"system": "http://snomed.info/sct", "code": "3457005"}]}],
                    "code": {"text": title},
                    "performer": [{"reference": f"Organization/{practice.hex()}"}],
                    "supportingInfo": [{"reference": f"DocumentReference/{letter_id}"}],
                }
                await create(sides.sending, sides.sender, request)
                return letter_id

            async def referrals():
                views = (await lee.get("/staff/referrals?role=sender")).json["referrals"]
                return {
                    view["title"]: (
                        [letter["state"] for letter in view["withheld_letters"]],
                        bool(view["awaited"]),
                    )
                    for view in views
                }

            letter_id = await refer("Kidney clinic", OTHER_LINES)
            await eventually(referrals, {"Kidney clinic": (["withheld"], True)})
            await release_as_patient(ada, hospital, letter_id)
            await eventually(referrals, {"Kidney clinic": (["released"], False)})
            await expect_letters(sides.colleague, patient, OTHER_LINES[-1])
            await refer("Eye clinic", LINES)
            await eventually(
                referrals, {"Kidney clinic": (["released"], False), "Eye clinic": (["withheld"], True)}
            )
            await expect_letters(sides.colleague, patient, OTHER_LINES[-1])


async def test_the_author_learns_of_an_unknown_addressee_and_of_a_withheld_reply(reserved_port):
    port = reserved_port()
    async with LocalCluster(2, settings={"intake": {"screen_letters": True}}) as cluster:
        ada = await claimed_session(cluster, port)
        patient, subject = ada.identity.hex(), {"reference": f"Patient/{ada.identity.hex()}"}
        async with two_gateways(cluster, port, ada.identity) as sides:
            lee, moss = sides.lee, sides.moss

            def document(letter_text):
                content = [{"attachment": encoded(letter_text)}]
                return {"resourceType": "DocumentReference", "status": "current", "subject": subject} | {
                    "content": content
                }

            # Only the sensitive letter opens an item, and nobody can release it to an unknown doctor.
            stranger = {"identifier": {"value": "555"}, "display": "Dr Vale"}
            addressed = {"extension": [{"url": ADDRESSEE, "valueReference": stranger}]}
            await create(sides.sending, sides.sender, document(LINES[0]) | addressed)
            letter_id = await create(sides.sending, sides.sender, document(WHOLE_TEXT) | addressed)
            (item,) = await expect_items(lee, "withheld-letter", 1)
            path = item["link"].replace("#", "/staff")
            review = (await lee.get(path)).json
            assert (review["record"], review["addressee_name"]) == (letter_id, "Dr Vale")
            assert (review["state"], review["passages"][0]["text"]) == ("unknown-addressee", SENSITIVE_LINE)
            assert (await lee.get(f"/staff/sharing/{patient}/letters")).json["letters"] == []
            reply = await lee.post(f"{path}/copy", {"record": letter_id, "text": SHORTENED_TEXT})
            assert reply.status == 201, reply.text
            await expect_letters(moss, patient, LINES[0], SHORTENED_TEXT)
            await expect_items(lee, "withheld-letter", 0)

            # The correction of a letter's separate file supersedes the copy, and the author is asked again.
            file = {"resourceType": "Binary", "securityContext": subject} | encoded(WHOLE_TEXT)
            file_id = await create(sides.sending, sides.sender, file)
            content = [{"attachment": {"contentType": "text/plain", "url": f"Binary/{file_id}"}}]
            letter_id = await create(
                sides.sending, sides.sender, document("") | addressed | {"content": content}
            )
            (item,) = await expect_items(lee, "withheld-letter", 1)
            path = item["link"].replace("#", "/staff")
            assert (await lee.post(f"{path}/copy", {"record": letter_id, "text": LINES[2]})).status == 201
            await expect_letters(moss, patient, LINES[0], SHORTENED_TEXT, LINES[2])
            await expect_items(lee, "withheld-letter", 0)
            corrected_file = (
                file | {"id": file_id} | encoded(WHOLE_TEXT.replace("Ramipril 5", "Ramipril 2.5"))
            )
            reply = await sides.sender.put(f"/fhir/Binary/{file_id}", corrected_file)
            assert reply.status == 200, reply.text
            await expect_letters(moss, patient, LINES[0], SHORTENED_TEXT)
            await expect_items(lee, "withheld-letter", 1)
            assert "Ramipril 2.5" in (await lee.get(path)).json["text"]

            # Dr Moss replies to the hospital's referral, and Ada releases that reply to the hospital.
            practice = cluster.session(PRACTICE).identity
            request = {"resourceType": "ServiceRequest", "status": "active", "intent": "order"} | {
                "subject": subject,
                "category": [{"coding": [{"system": "http://snomed.info/sct", "code": "3457005"}]}],
                "code": {"text": "Kidney clinic"},
                "performer": [{"reference": f"Organization/{practice.hex()}"}],
            }
            request_id = await create(sides.sending, sides.sender, request)
            await expect_items(moss, "referral", 1)
            context = {"context": {"related": [{"reference": f"ServiceRequest/{request_id}"}]}}
            reply = await moss.post("/fhir/DocumentReference", document("\n".join(OTHER_LINES)) | context)
            assert reply.status == 201, reply.text
            (item,) = await expect_items(moss, "withheld-letter", 1)
            path = item["link"].replace("#", "/staff")
            review = (await moss.get(path)).json
            assert [passage["text"] for passage in review["passages"]] == [OTHER_LINES[-1]]
            await release_as_patient(ada, practice, review["record"])
            await expect_state(moss, path, "released")

            async def referral_states():
                views = (await lee.get("/staff/referrals?role=sender&state=closed")).json["referrals"]
                return [view["state"] for view in views]

            await eventually(referral_states, ["replied"])
            (arrival,) = await expect_items(lee, "letter", 1)
            assert arrival["parts"][0]["record"] == review["record"]
            reply = await lee.get(f"/fhir/DocumentReference/{review['record']}")
            assert reply.json["content"][0]["attachment"] == encoded("\n".join(OTHER_LINES))


async def test_a_letters_item_does_not_depend_on_the_order_of_its_notices(reserved_port):
    port = reserved_port()
    async with LocalCluster(2, settings={"intake": {"screen_letters": True}}) as cluster:
        ada = await claimed_session(cluster, port)
        hospital, practice = cluster.session(HOSPITAL), cluster.session(PRACTICE).identity
        async with two_gateways(cluster, port, ada.identity) as sides:

            async def notify(kind, *record_ids):
                notice = MemberNotice(kind, sides.moss.wallet.identity.hex(), list(record_ids))
                await patient_requests.send(hospital, practice, NOTIFY_MEMBER, ada.identity, notice, Accepted)

            async def changes():
                parts = [item["parts"][0] for item in await items_of(sides.moss, "letter")]
                return {part["record"]: part["change"] for part in parts}

            # The letters name no addressee, so the test decides when their notices arrive.
            document = {"resourceType": "DocumentReference", "status": "current"}
            document |= {"subject": {"reference": f"Patient/{ada.identity.hex()}"}}
            letters = [document | {"content": [{"attachment": encoded(line)}]} for line in LINES[:3]]
            early_id, late_id, corrected_id = [
                await create(sides.sending, sides.sender, letter) for letter in letters
            ]
            for letter_id, letter in zip((early_id, late_id), letters, strict=False):
                superseded = letter | {"id": letter_id, "status": "superseded"}
                reply = await sides.sender.put(f"/fhir/DocumentReference/{letter_id}", superseded)
                assert reply.status == 200, reply.text
            await expect_letters(sides.moss, ada.identity.hex(), LINES[2])

            # The first notice is taken when the ledger already has the letter's next version.
            await notify("letter", early_id)
            await notify("letter-corrected", corrected_id)
            await eventually(changes, {early_id: "", corrected_id: "corrected"})
            await notify("letter-withdrawn", early_id, late_id)
            await eventually(changes, {early_id: "withdrawn", corrected_id: "corrected"})
            await notify("letter", early_id, late_id, corrected_id)
            await eventually(
                changes, {early_id: "withdrawn", late_id: "withdrawn", corrected_id: "corrected"}
            )


async def test_an_addressee_who_is_mapped_after_the_letter_arrived_can_get_a_release(reserved_port):
    port = reserved_port()
    async with LocalCluster(2, settings={"intake": {"screen_letters": True}}) as cluster:
        ada = await claimed_session(cluster, port)
        hospital = cluster.session(HOSPITAL).identity

        async def states(doctor):
            links = [item["link"] for item in await items_of(doctor, "withheld-letter")]
            return [(await doctor.get(link.replace("#", "/staff"))).json.get("state") for link in links]

        async with two_gateways(cluster, port, ada.identity) as sides:
            await send_letter(cluster, port, "D1", addressee="555^Vale")
            await eventually(lambda: states(sides.lee), ["unknown-addressee"])

        # The gateway looks at a waiting letter once a day.
        await cluster.pass_time(seconds=DAY_MS // 1_000 + 60)
        async with two_gateways(cluster, port, ada.identity, "555", ("Dr Vale", "Dr Ng", "Dr Kim")) as sides:
            await eventually(lambda: states(sides.lee), ["withheld"])
            (item,) = await items_of(sides.lee, "withheld-letter")
            await release_as_patient(ada, hospital, item["parts"][0]["record"])
            await expect_items(sides.moss, "letter", 1)
            await expect_letters(sides.moss, ada.identity.hex(), WHOLE_TEXT)


async def test_a_sender_that_is_no_custodian_warns_that_the_patient_may_have_withheld_the_letter(
    reserved_port,
):
    port = reserved_port()
    async with LocalCluster(3, settings={"intake": {"screen_letters": True}}) as cluster:
        ada = await claimed_session(cluster, port)
        hospital = cluster.session(HOSPITAL).identity
        others = {cluster.session(index).identity: cluster.clients[index] for index in range(3)}
        del others[hospital]
        async with two_gateways(cluster, port, ada.identity) as sides:
            await send_letter(cluster, port, "D1")
            (item,) = await expect_items(sides.lee, "withheld-letter", 1)
            record_id = item["parts"][0]["record"]

            async def outlook():
                review = (await sides.lee.get(item["link"].replace("#", "/staff"))).json
                return review["state"], review["is_uncertain"]

            await release_as_patient(ada, hospital, record_id)
            await eventually(outlook, ("released", False))
            wallet, wallets = ada.wallet, []
            for compartment in (await ada.state(PATIENTS, ada.identity)).compartments:
                wallet, _ = await begin_epoch(
                    ada,
                    wallet,
                    compartment,
                    wallets.append,
                    custodians=list(others),
                    to=others,
                )
            ada = cluster.session(PRACTICE, wallet)
            await cluster.wait_level()
            await sdk.withholding.apply(
                ada, await sdk.withholding.plan_records(ada, [bytes.fromhex(record_id)])
            )
            await eventually(outlook, ("released", True))


async def test_a_doctor_who_only_follows_the_patient_learns_of_a_replaced_file(reserved_port):
    port = reserved_port()
    async with LocalCluster(2, settings={"intake": {"screen_letters": True}}) as cluster:
        ada = await claimed_session(cluster, port)
        subject = {"reference": f"Patient/{ada.identity.hex()}"}
        async with two_gateways(cluster, port, ada.identity) as sides:
            moss, reason = sides.moss, {"Access-Reason": "New patient"}
            assert (
                await moss.put(f"/staff/following/{ada.identity.hex()}", {}, headers=reason)
            ).status == 200
            file, file_url = {"resourceType": "Binary", "securityContext": subject}, uuid4().urn
            letter = {"resourceType": "DocumentReference", "status": "current", "subject": subject}
            letter["content"] = [{"attachment": {"contentType": "text/plain", "url": file_url}}]
            entries = [
                {
                    "fullUrl": url,
                    "resource": resource,
                    "request": {"method": "POST", "url": resource["resourceType"]},
                }
                for url, resource in ((uuid4().urn, letter), (file_url, file | encoded(SHORTENED_TEXT)))
            ]
            bundle = {"resourceType": "Bundle", "type": "transaction", "entry": entries}
            reply = await sides.sender.post("/fhir", bundle)
            file_id = reply.json["entry"][1]["response"]["location"].split("Binary/")[1].split("/")[0]
            assert await LOCAL_POLL.poll(lambda: search(moss, "DocumentReference", ada.identity.hex()))
            (item,) = await expect_items(moss, "letter", 1)
            for dose in ("2.5", "10"):
                await moss.post(f"/staff/inbox/{item['id']}/acknowledgement", {"version": item["version"]})
                await expect_items(moss, "letter", 0)
                corrected_file = (
                    file | {"id": file_id} | encoded(SHORTENED_TEXT.replace("Ramipril 5", f"Ramipril {dose}"))
                )
                assert (await sides.sender.put(f"/fhir/Binary/{file_id}", corrected_file)).status == 200
                (item,) = await expect_items(moss, "letter", 1)
                assert item["parts"][0]["change"] == "corrected"
            assert (
                await sides.sender.put(f"/fhir/Binary/{file_id}", corrected_file | encoded(WHOLE_TEXT))
            ).status == 200

            async def can_read_file():
                return (await moss.get(f"/fhir/Binary/{file_id}")).status == 200

            await eventually(can_read_file, False)
