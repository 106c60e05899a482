"""What staff leave at their institution: for whom it is, what ends, and what no other window undoes."""

from __future__ import annotations

import json
from collections.abc import AsyncIterator
from dataclasses import dataclass, field
from typing import Any

import msgspec
import pytest
from aiohttp.test_utils import TestClient, TestServer

from consilium.client.operations.consent import emergency
from consilium.client.operations.identity import attestation
from consilium.client.operations.network import credentials
from consilium.client.session import Session
from consilium.client.wallet import Wallet
from consilium.contracts.access.emergency import Declare
from consilium.gateway.protocols.rest.app import application
from consilium.gateway.shared.core.requester import FhirRequester
from consilium.gateway.shared.gate.gate import Gate
from consilium.gateway.workflows.staff import draft_store
from consilium.gateway.workflows.staff.patients import Patients
from consilium.gateway.workflows.staff.routes import WITHHELD_MESSAGE, StaffWorkspace
from consilium.gateway.workflows.staff.schema import SCHEMA
from consilium.ledger import codec
from consilium.ledger.errors import Refused
from consilium.testkit.memory.network import MemoryNetwork, later, network, staff
from tests.unit.gateway.stored import stored_bytes

pytestmark = [pytest.mark.integration, pytest.mark.extended]

PATIENT = "ab" * 16


@dataclass
class Room:
    """`dora` and `sam` work for south, `eve` elsewhere."""

    care: MemoryNetwork
    dora: Wallet
    sam: Wallet
    database: Any
    http: TestClient[Any, Any] = field(init=False)

    def session(self, who: Wallet) -> Session:
        rpc, genesis = self.care.rpc, self.care.harness.genesis
        return Session(rpc, genesis, who, clock_ms=self.care.node.clock.now_ms)  # type: ignore[arg-type]

    async def asker(self, token: str) -> FhirRequester:
        if token not in ("dora", "sam"):
            raise Refused("gateway.unauthorised")
        return FhirRequester(self.session(getattr(self, token)), name=token)

    async def ask(
        self, method: str, path: str, body: Any = None, status: int = 200, token: str = "dora"
    ) -> Any:
        headers = {"Authorization": f"Bearer {token}"} if token else {}
        async with self.http.request(method, f"/staff/{path}", headers=headers, json=body) as answer:
            raw = await answer.read()
            assert answer.status == status, raw
            return json.loads(raw)


@pytest.fixture
async def room(database) -> AsyncIterator[Room]:
    async with network() as care:
        made = Room(care, await staff(care.south, "dora"), await staff(care.south, "sam"), database)
        people = [(made.dora.identity, "Dora"), (made.sam.identity, "Sam")]
        routes = StaffWorkspace(made, care.south, database, lambda: people).routes()
        async with TestClient(TestServer(application(routes))) as made.http:
            yield made


def code_of(refusal: Any) -> str:
    return str(refusal["issue"][0]["details"]["coding"][0]["code"])


async def test_a_co_signer_signs_a_pending_declaration_by_its_code(room: Room) -> None:
    west = room.care.west
    licences = []
    for one in (room.dora, room.sam):
        licence, _ = await credentials.issue(west, one.identity, "licence", later(room.care), holder=one)
        licences.append(licence)
    until_ms = later(room.care, 600_000)
    body = emergency.declaration(room.care.patient.identity, "danger-to-life", licences[0], until_ms, None)
    made = await room.ask("POST", "declarations", {"body": codec.encode(body).hex()}, 201)
    waiting = await room.ask("GET", f"declarations/{made['code'].lower()}", token="")
    assert waiting["name"] == "dora"
    assert waiting["second"] is None

    whole = codec.decode(bytes.fromhex(waiting["body"]), Declare, 1_024)
    signed_body = msgspec.structs.replace(whole, second_credential=licences[1])
    first = room.session(room.dora)
    signed = attestation.attest(first.chain_id, first.identity, "emergency.declare", signed_body, room.sam)
    second = {
        "credential": licences[1].hex(),
        "identity": signed.identity.hex(),
        "key": signed.key.hex(),
        "signature": signed.signature.hex(),
    }
    other = {**second, "credential": licences[0].hex()}
    refused = await room.ask("POST", f"declarations/{made['code']}", other, 400, token="")
    assert code_of(refused) == "attestation.bad_signature"
    await room.ask("POST", f"declarations/{made['code']}", second, 201, token="")
    assert (await room.ask("GET", f"declarations/{made['code']}"))["second"] == second


async def test_one_co_signature_covers_all_of_a_patients_accounts(room: Room) -> None:
    first, until_ms, licence = room.session(room.dora), later(room.care, 600_000), bytes(16)
    bodies = [
        emergency.declaration(account, "danger-to-life", licence, until_ms, None)
        for account in (room.care.patient.identity, bytes(range(16)))
    ]
    body, other_body = (codec.encode(one).hex() for one in bodies)
    longer_body = codec.encode(msgspec.structs.replace(bodies[1], not_after=until_ms + 1)).hex()
    await room.ask("POST", "declarations", {"body": body, "other_bodies": [longer_body]}, 400)
    code = (await room.ask("POST", "declarations", {"body": body, "other_bodies": [other_body]}, 201))["code"]
    signed, other_signed = (
        attestation.attest(
            first.chain_id,
            first.identity,
            "emergency.declare",
            msgspec.structs.replace(one, second_credential=licence),
            room.sam,
        )
        for one in bodies
    )
    second = {
        "credential": licence.hex(),
        "identity": signed.identity.hex(),
        "key": signed.key.hex(),
        "signature": signed.signature.hex(),
    }
    for wrong_signatures in ([], [signed.signature.hex()]):
        request = second | {"other_signatures": wrong_signatures}
        refused = await room.ask("POST", f"declarations/{code}", request, 400, token="")
        assert code_of(refused) == "attestation.bad_signature"
    second["other_signatures"] = [other_signed.signature.hex()]
    await room.ask("POST", f"declarations/{code}", second, 201, token="")
    waiting = await room.ask("GET", f"declarations/{code}")
    assert (waiting["other_bodies"], waiting["second"]) == ([other_body], second)


async def test_an_unknown_declaration_code_is_reported(room: Room) -> None:
    assert code_of(await room.ask("GET", "declarations/BBBBBBBB", status=404)) == "staffroom.unknown_code"


async def test_a_saved_draft_is_visible_only_to_its_author(room: Room) -> None:
    assert await room.ask("GET", f"unfinished/{PATIENT}") is None
    first = await room.ask("POST", f"unfinished/{PATIENT}", {"text": "Slept well.", "after": 0})
    assert await room.ask("GET", "unfinished") == [PATIENT]
    assert await room.ask("GET", f"unfinished/{PATIENT}") == first
    assert await room.ask("GET", f"unfinished/{PATIENT}", token="sam") is None
    assert b"Slept" not in stored_bytes(room.database)
    await room.ask("DELETE", f"unfinished/{PATIENT}?after=1")
    assert await room.ask("GET", f"unfinished/{PATIENT}") is None


async def test_a_second_window_cannot_overwrite_a_newer_draft(room: Room) -> None:
    one = await room.ask("POST", f"unfinished/{PATIENT}", {"text": "one", "after": 0})
    refused = await room.ask("POST", f"unfinished/{PATIENT}", {"text": "two", "after": 0}, 409)
    assert code_of(refused) == "staffroom.changed_elsewhere"
    two = await room.ask("POST", f"unfinished/{PATIENT}", {"text": "one, two", "after": one["version"]})
    assert two["id"] == one["id"]
    refused = await room.ask("DELETE", f"unfinished/{PATIENT}?after=1", status=409)
    assert code_of(refused) == "staffroom.changed_elsewhere", "what the other window added is there"
    for odd in ("", "?after=", "?after=-1", "?after=²", f"?after={'1' * 5_000}"):
        await room.ask("DELETE", f"unfinished/{PATIENT}{odd}", status=400)
    for _ in range(2):  # who heard no answer asks again
        await room.ask("DELETE", f"unfinished/{PATIENT}?after=2")


async def test_the_recipient_sees_and_confirms_a_handover(room: Room) -> None:
    (sam,) = await room.ask("GET", "people")
    assert sam == {"id": room.sam.identity.hex(), "name": "Sam"}
    lines = [{"patient": PATIENT, "name": "Ada", "text": "Blood count at six."}]
    given = await room.ask("POST", "handovers", {"to": sam["id"], "lines": lines}, 201)
    again = await room.ask("POST", "handovers", {"to": sam["id"], "lines": lines}, 201)
    assert again == given, "whoever heard no answer asks again"
    assert await room.ask("GET", "handovers", token="sam") == [given]
    await room.ask("POST", f"handovers/{given['id']}/confirmed", status=404)
    confirmed = await room.ask("POST", f"handovers/{given['id']}/confirmed", token="sam")
    assert confirmed["confirmed_ms"] >= given["given_ms"]
    assert await room.ask("GET", "handovers") == [confirmed]
    assert await room.ask("GET", "patients", token="sam") == [{"id": PATIENT, "name": "Ada", "purpose": ""}]


async def test_a_full_patient_list_does_not_block_confirming_a_handover(
    room: Room, monkeypatch: pytest.MonkeyPatch
) -> None:
    lines = [{"patient": PATIENT, "name": "Ada", "text": "Blood count at six."}]
    given = await room.ask("POST", "handovers", {"to": room.sam.identity.hex(), "lines": lines}, 201)
    monkeypatch.setattr(Patients, "attend", full)
    confirmed = await room.ask("POST", f"handovers/{given['id']}/confirmed", token="sam")
    assert confirmed["confirmed_ms"]


def full(*_: object) -> None:
    raise Refused("staffroom.full")


async def test_an_attended_patient_is_listed_once(room: Room) -> None:
    for name in ("", "Ada"):
        await room.ask("POST", "patients", {"id": PATIENT, "name": name}, 201)
    assert await room.ask("GET", "patients") == [{"id": PATIENT, "name": "Ada", "purpose": ""}]
    assert await room.ask("GET", "patients", token="sam") == []


async def test_a_handover_to_an_unknown_colleague_is_refused(room: Room) -> None:
    lines = [{"patient": PATIENT, "name": "", "text": "x"}]
    await room.ask("POST", "handovers", {"to": "cd" * 16, "lines": lines}, 400)
    await room.ask("POST", "handovers", {"to": room.dora.identity.hex(), "lines": lines}, 400)


async def test_an_erasure_deletes_the_patients_workspace_items(room: Room) -> None:
    other, sam = "cd" * 16, room.sam.identity.hex()
    lines = [{"patient": one, "name": "", "text": "x"} for one in (PATIENT, other)]
    for patient in (PATIENT, other):
        await room.ask("POST", "patients", {"id": patient, "name": "Petra"}, 201)
        await room.ask("POST", f"unfinished/{patient}", {"text": "Afebrile", "after": 0})
    await room.ask("POST", "unfinished/handover", {"text": json.dumps(lines), "after": 0})
    await room.ask("POST", "handovers", {"to": sam, "lines": lines}, 201)
    await room.ask("POST", "handovers", {"to": sam, "lines": lines[:1]}, 201)
    room.database.erase(bytes.fromhex(PATIENT), [SCHEMA])
    assert [one["id"] for one in await room.ask("GET", "patients")] == [other]
    assert await room.ask("GET", "unfinished") == [other]
    (handover,) = await room.ask("GET", "handovers", token="sam")
    assert [one["patient"] for one in handover["lines"]] == [other]


async def test_stored_items_expire_and_are_limited(room: Room) -> None:
    now_s = [0.0]
    kept = draft_store.DraftStore(
        room.database,
        "small",
        draft_store.Limits(life_s=60, bytes_max=8, own_max=1, items_max=2),
        lambda: now_s[0],
    )
    kept.put(b"a", "1", b"one")
    for names, value in (((b"a", "2"), b"two"), ((b"b", "1"), b"far too long")):
        with pytest.raises(Refused, match=r"staffroom\.full"):
            kept.put(*names, value)
    now_s[0] = 59
    assert kept.find(b"a", "1") == b"one"
    now_s[0] = 61
    assert kept.find(b"a", "1") is None
    assert kept.of(b"a") == {}


async def test_a_handover_note_is_withheld_from_a_colleague_whom_the_patient_has_denied(room, monkeypatch):
    async def hidden_patients(gate, requester, patients):
        return {bytes.fromhex(PATIENT)} if requester.name == "sam" else set()

    monkeypatch.setattr(Gate, "hidden_patients", hidden_patients)
    lines = [{"patient": one, "name": "Ada", "text": "Blood count at six."} for one in (PATIENT, "cd" * 16)]
    given = await room.ask("POST", "handovers", {"to": room.sam.identity.hex(), "lines": lines}, 201)
    (listed,) = await room.ask("GET", "handovers", token="sam")
    confirmed = await room.ask("POST", f"handovers/{given['id']}/confirmed", token="sam")
    assert (
        listed["lines"]
        == confirmed["lines"]
        == [{"patient": PATIENT, "name": "", "text": WITHHELD_MESSAGE}, lines[1]]
    )
    assert (await room.ask("GET", "handovers"))[0]["lines"] == lines
