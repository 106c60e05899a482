"""What senders are answered: accepted, refused with place and cause, in the mode that they ask for, and never with a
value of the message."""

from __future__ import annotations

import asyncio
import json
import re

import hl7
import pytest

from consilium.config.sections.gateway import Hl7Sender
from consilium.gateway.protocols.audit.trail import AuditTrail
from consilium.gateway.protocols.mllp.frames import Frame
from consilium.ingest.readers.hl7v2.profiles import SenderProfiles
from consilium.ingest.review import store
from consilium.ledger.errors import Refused
from tests.support.tables import for_each
from tests.unit.gateway.protocols.mllp.conftest import Desk
from tests.unit.ingest.readers.hl7v2.messages import PERSON, header, message, result, segment

SECRET = "Hodgkin"
BOTH = SenderProfiles([Hl7Sender(application="LAB", acknowledgements="both")])
HOLD = SenderProfiles([Hl7Sender(application="LAB", unsupported_types="hold")])


def with_header(said: dict[int, str]) -> str:
    first, *rest = result().split("\r")
    fields = first.split("|")
    fields += [""] * 20
    for number, value in said.items():
        fields[number - 1] = value
    return "\r".join(("|".join(fields), *rest))


def parts(answer: str) -> hl7.Message:
    assert answer[0] == "\x0b"
    return hl7.parse(answer[1:-2])


async def test_an_accepted_message_gets_aa_with_sender_and_receiver_swapped(desk):
    answer = parts(await desk.answer(result()))
    assert str(answer.segment("MSA")) == "MSA|AA|1"
    assert [str(answer.segment("MSH")[number]) for number in (3, 4, 5, 6)] == ["EHR", "KH", "LAB", "KH"]
    assert str(answer.segment("MSH")[9]) == "ACK^R01^ACK"


@for_each(
    ("said", "code", "place"),
    [
        ({9: "QRY^A19"}, "AR", "MSH^1^9|200^"),
        ({9: "DFT^P03"}, "AR", "MSH^1^9|200^"),
        ({9: "DFT^P03", 15: "AL"}, "CR", "MSH^1^9|200^"),
        ({12: "3.0"}, "AR", "MSH^1^12|203^"),
        ({11: "T"}, "AR", "MSH^1^11|202^"),
        ({10: ""}, "AE", "MSH^1^10|101^"),
        ({18: "EBCDIC"}, "AE", "MSH^1^18|102^"),
        ({18: "8859/77"}, "AE", "MSH^1^18|102^"),
    ],
)
async def test_an_invalid_header_is_rejected_with_the_field_location(desk, said, code, place):
    answer = await desk.answer(with_header(said))
    assert f"MSA|{code}|" in answer
    assert f"ERR||{place}" in answer
    assert not desk.road.deliveries


@for_each(
    ("text", "place"),
    [
        (f"{header('ORU^R01')}\rOBX|1|TX|1^A^L||{SECRET}||||||F\r", "PID^1^"),
        (message("ORU^R01", f"PID|1||^^^KH^MR||{SECRET}"), "PID^1^3"),
        (message("ORU^R01", person={5: SECRET}), "PID^1^3"),
        (message("ORU^R01", person={3: "9999^^^KH^MR", 5: SECRET}), "PID^1^3"),
        (message("MDM^T11^MDM_T01", segment("TXA", {1: "1", 2: SECRET})), "TXA^1^12"),
        (f"MSH|^~\\&\rPID|1||{SECRET}\r", "MSH^1^"),
        (f"PID|1||{SECRET}\r", "MSH^1^"),
    ],
)
async def test_missing_content_is_rejected_with_its_location(desk, text, place):
    answer = await desk.answer(text)
    assert "MSA|AE|" in answer or "MSA|AR|" in answer
    assert f"ERR||{place}" in answer
    assert SECRET not in answer
    assert not desk.road.deliveries


def codes(answer: str) -> str:
    return " ".join(re.findall(r"\rMSA\|(\w+)\|1\b", answer))


MODES = [
    # MSH-15, MSH-16, and the answers if the message is stored, is invalid, is unsupported, or finds no room.
    ("", "", "AA", "AE", "AR", "AR"),
    ('""', '""', "AA", "AE", "AR", "AR"),
    ("USA", "", "AA", "AE", "AR", "AR"),
    ("AL", "AL", "CA AA", "CE", "CR", "CE"),
    ("AL", "SU", "CA AA", "CE", "CR", "CE"),
    ("AL", "ER", "CA", "CE", "CR", "CE"),
    ("AL", "NE", "CA", "CE", "CR", "CE"),
    ("AL", "", "CA", "CE", "CR", "CE"),
    ("ER", "AL", "AA", "CE", "CR", "CE"),
    ("ER", "SU", "AA", "CE", "CR", "CE"),
    ("ER", "ER", "", "CE", "CR", "CE"),
    ("ER", "NE", "", "CE", "CR", "CE"),
    ("SU", "AL", "CA AA", "AE", "AR", "AR"),
    ("SU", "SU", "CA AA", "", "", ""),
    ("SU", "ER", "CA", "AE", "AR", "AR"),
    ("SU", "NE", "CA", "", "", ""),
    ("NE", "AL", "AA", "AE", "AR", "AR"),
    ("NE", "SU", "AA", "", "", ""),
    ("NE", "ER", "", "AE", "AR", "AR"),
    ("NE", "NE", "", "", "", ""),
    ("", "AL", "AA", "AE", "AR", "AR"),
]


@pytest.mark.parametrize("reads_both", [False, True])
async def test_original_and_enhanced_modes_get_the_requested_acknowledgements(database, reads_both):
    desk = Desk(database, senders=BOTH) if reads_both else Desk(database)
    for accept, application, *answers in MODES:
        expected = answers if reads_both else [answer.replace("CA AA", "CA") for answer in answers]
        mode = {15: accept, 16: application}
        text = with_header(mode)
        sent = (text, text.replace("\rPID", "\rZID"), with_header(mode | {11: "T"}))
        found = [codes(await desk.answer(one)) for one in sent]
        desk.road.refusal = Refused("receiving.full")
        found.append(codes(await desk.answer(with_header(mode | {3: "OTHER"}))))
        desk.road.refusal = None
        assert found == expected, mode


async def test_the_application_acknowledgement_is_a_separate_message(database):
    desk = Desk(database, senders=BOTH)
    first, second, _ = (await desk.answer(with_header({15: "AL", 16: "AL"}))).split("\x1c\r")
    accept, application = (one.split("\r")[0].split("|") for one in (first, second))
    assert (accept[14:], application[14:]) == ([], ["NE", "NE"])
    assert accept[9] != application[9]


async def test_a_profile_can_accept_billing_messages(database):
    desk = Desk(database, senders=HOLD)
    assert "MSA|AR|" in await desk.answer(with_header({3: "RIS", 9: "DFT^P03"}))
    await desk.send(with_header({9: "DFT^P03"}))
    assert desk.road.one("Observation")


async def test_an_unsupported_message_type_is_acknowledged_once_it_is_held(database, monkeypatch):
    desk = Desk(database, senders=HOLD)
    text = with_header({9: "QRY^A19"})
    monkeypatch.setattr(store, "OPEN_ITEMS_MAX", 0)
    assert "MSA|AR|1\rERR||MSH^1^|207^Application internal error^HL70357|E|review.full" in await desk.answer(
        text
    )
    monkeypatch.undo()
    for _ in range(2):
        assert "MSA|AA|1\rERR||MSH^1^9|200^Unsupported message type^HL70357|W|" in await desk.answer(text)
    (item,) = desk.review.page()
    assert (item.kind, desk.review.original(item.number)) == ("unknown-content", text.encode())
    assert item.description.identifiers
    assert not desk.road.deliveries
    old = await desk.answer(with_header({9: "QRY^A19", 12: "2.3"}))
    assert "MSA|AA|1|Warning: " in old
    assert "\rERR|MSH^1^9^200&" in old


async def test_a_profile_sets_the_processing_id(database):
    desk = Desk(database, senders=SenderProfiles([Hl7Sender(application="LAB", processing_id="T")]))
    assert "MSA|AR|1\rERR||MSH^1^11|202^" in await desk.answer(result())
    assert "MSA|AR|1\rERR||MSH^1^11|202^" in await desk.answer(with_header({3: "RIS", 11: "T"}))
    await desk.send(with_header({11: "T"}), with_header({3: "RIS"}))


async def test_every_message_is_audited_without_its_content(database):
    trail = AuditTrail(database, b"H" * 16)
    desk = Desk(database, audit=trail, senders=HOLD)
    for text in (result(), with_header({9: "QRY^A19"}), with_header({11: "T"})):
        await desk.taking.answer(Frame(text.encode(), host="192.0.2.7"))
    await asyncio.gather(*trail._store_tasks)
    events = [json.loads(one[one.index(b"{") :]) for one in trail.outbox.oldest(9).values()]
    assert sorted((one["outcomeDesc"], one["outcome"]) for one in events) == [
        ("MLLP ORU^R01 accepted", "0"),
        ("MLLP ORU^R01 mllp.not_production", "4"),
        ("MLLP QRY^A19 accepted, review item 1", "0"),
    ]
    assert events[0]["agent"] == [{"requestor": True, "name": "LAB|KH", "network": {"address": "192.0.2.7"}}]


async def test_older_hl7_versions_get_the_error_in_a_single_field(desk):
    answer = await desk.answer(with_header({12: "2.3", 18: "EBCDIC"}))
    assert "ERR|MSH^1^18^102&Data type error&HL70357\r" in answer


async def test_the_acknowledgement_uses_the_senders_separators(desk):
    text = result().replace("|", "#").replace("^", "!")
    answer = await desk.answer(text)
    assert "\rMSA#AA#1\r" in answer
    assert "ACK!R01!ACK" in answer


async def test_a_resent_message_is_recorded_once_and_gets_the_same_acknowledgement(desk):
    again = result().replace("20240502080000", "20240502081500")
    await desk.send(result(), result(), again)
    assert len(desk.road.deliveries) == 1
    await desk.send(result("7.1"))  # the same number for another message
    assert desk.road.one("Observation")["valueQuantity"]["value"] == 7.1
    await desk.send(result())  # an old one, sent again late
    assert desk.road.one("Observation")["valueQuantity"]["value"] == 7.1


async def test_a_full_queue_returns_ar_so_that_the_sender_can_retry(desk):
    desk.road.refusal = Refused("receiving.full", "/srv/consilium has 0 bytes")
    answer = await desk.answer(result())
    assert "MSA|AR|1\rERR||MSH^1^|207^" in answer
    assert "srv" not in answer
    desk.road.refusal = None
    await desk.send(result())
    assert desk.road.one("Observation")


async def test_acknowledgements_are_not_acknowledged(desk):
    assert await desk.answer(with_header({9: "ACK^R01^ACK"})) == ""


async def test_a_batch_is_acknowledged_per_message_and_a_wrong_count_rejects_it(desk):
    two = result("1.5") + result("2.5", number=2)
    whole = f"FHS|^~\\&\rBHS|^~\\&\r{two}BTS|2\rFTS|1\r"
    answered = hl7.parse_batch((await desk.answer(whole))[1:-2])
    assert [str(one.segment("MSA")) for one in answered] == ["MSA|AA|1", "MSA|AA|2"]
    desk.road.deliveries.clear()
    answer = await desk.answer(f"BHS|^~\\&\r{two}BTS|3\r")
    assert answer.count("MSA|AE|") == 2
    assert not desk.road.deliveries
    assert (await desk.answer(two)).count("\x0bMSH") == 2


async def test_a_truncated_message_gets_an_application_error_acknowledgement(desk):
    answer = await desk.taking.answer(Frame(result()[:90].encode(), is_cut=True))
    assert b"MSA|AE|1\rERR||MSH^1^|102^" in answer


@pytest.mark.parametrize(
    ("encoding", "named"),
    [
        ("utf-8", "UNICODE UTF-8"),
        ("latin-1", "8859/1"),
        ("cp1252", ""),
        ("gb18030", "GB 18030-2000"),
    ],
)
async def test_messages_in_each_supported_character_set_are_decoded(desk, encoding, named):
    text = message("ADT^A31", person={3: PERSON[3], 5: "Müller^J"}, charset=named)
    await desk.send(text.encode(encoding, "replace"))
    assert desk.road.one("Patient")["name"][0]["family"] == "Müller"


async def test_the_acknowledgement_of_an_oversized_message_states_the_limit(desk):
    answer = await desk.answer(message("ORU^R01", "OBR|1||F1|x", "OBX|1|ST|x||a||" + "|N" + "~N" * 100))
    assert "MSA|AE|" in answer
    assert "exceeds a limit, because the field has more than 100 repetitions." in answer
    assert not desk.road.deliveries
