"""What senders are answered: accepted, refused with place and cause, in the mode that they ask for, and never with a
value of the message."""

from __future__ import annotations

import hl7
import pytest

from consilium.gateway.mllp.frames import Frame
from consilium.ledger.errors import Refused
from tests.unit.ingest.readers.hl7v2.messages import PERSON, header, message, result, segment

SECRET = "Hodgkin"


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


async def test_accepted(desk):
    answer = parts(await desk.answer(result()))
    assert str(answer.segment("MSA")) == "MSA|AA|1"
    assert [str(answer.segment("MSH")[number]) for number in (3, 4, 5, 6)] == ["EHR", "KH", "LAB", "KH"]
    assert str(answer.segment("MSH")[9]) == "ACK^R01^ACK"


@pytest.mark.parametrize(
    ("said", "code", "place"),
    [
        ({9: "SIU^S12"}, "AR", "MSH^1^9|200^"),
        ({12: "3.0"}, "AR", "MSH^1^12|203^"),
        ({11: "T"}, "AR", "MSH^1^11|202^"),
        ({10: ""}, "AE", "MSH^1^10|101^"),
        ({18: "EBCDIC"}, "AE", "MSH^1^18|102^"),
        ({18: "8859/77"}, "AE", "MSH^1^18|102^"),
    ],
)
async def test_what_the_header_says_wrong(desk, said, code, place):
    answer = await desk.answer(with_header(said))
    assert f"MSA|{code}|" in answer
    assert f"ERR||{place}" in answer
    assert not desk.road.deliveries


@pytest.mark.parametrize(
    ("text", "place"),
    [
        (f"{header('ORU^R01')}\rOBX|1|TX|1^A^L||{SECRET}||||||F\r", "PID^1^"),
        (message("ORU^R01", f"PID|1||{SECRET}^^^KH^MR"), "PID^1^"),
        (message("ORU^R01", person={5: SECRET}), "PID^1^3"),
        (message("ORU^R01", person={3: "9999^^^KH^MR", 5: SECRET}), "PID^1^3"),
        (message("MDM^T11^MDM_T01", segment("TXA", {1: "1", 2: SECRET})), "TXA^1^12"),
        (f"MSH|^~\\&\rPID|1||{SECRET}\r", "MSH^1^"),
        (f"PID|1||{SECRET}\r", "MSH^1^"),
    ],
)
async def test_what_a_message_lacks(desk, text, place):
    answer = await desk.answer(text)
    assert "MSA|AE|" in answer or "MSA|AR|" in answer
    assert f"ERR||{place}" in answer
    assert SECRET not in answer
    assert not desk.road.deliveries


@pytest.mark.parametrize(
    ("accept", "application", "good", "bad"),
    [
        ("AL", "NE", "CA", "CE"),
        ("AL", "AL", "CA", "CE"),
        ("ER", "AL", "AA", "CE"),
        ("SU", "NE", "CA", ""),
        ("NE", "AL", "AA", "AE"),
        ("NE", "NE", "", ""),
        ("", "AL", "AA", "AE"),
    ],
)
async def test_the_enhanced_mode(desk, accept, application, good, bad):
    text = with_header({15: accept, 16: application})
    for said, code in ((text, good), (text.replace("\rPID", "\rZID"), bad)):
        answer = await desk.answer(said)
        assert (f"MSA|{code}|1" in answer) if code else answer == ""


async def test_an_older_version_has_the_error_in_one_field(desk):
    answer = await desk.answer(with_header({12: "2.3", 18: "EBCDIC"}))
    assert "ERR|MSH^1^18^102&Data type error&HL70357\r" in answer


async def test_separators_of_the_senders_own(desk):
    text = result().replace("|", "#").replace("^", "!")
    answer = await desk.answer(text)
    assert "\rMSA#AA#1\r" in answer
    assert "ACK!R01!ACK" in answer


async def test_the_same_again_is_recorded_once_and_answered_alike(desk):
    again = result().replace("20240502080000", "20240502081500")
    await desk.send(result(), result(), again)
    assert len(desk.road.deliveries) == 1
    await desk.send(result("7.1"))  # the same number for another message
    assert desk.road.one("Observation")["valueQuantity"]["value"] == 7.1
    await desk.send(result())  # an old one, sent again late
    assert desk.road.one("Observation")["valueQuantity"]["value"] == 7.1


async def test_no_room_is_no_fault_of_the_message(desk):
    desk.road.refusal = Refused("receiving.full", "/srv/consilium has 0 bytes")
    answer = await desk.answer(result())
    assert "MSA|AR|1\rERR||MSH^1^|207^" in answer
    assert "srv" not in answer
    desk.road.refusal = None
    await desk.send(result())
    assert desk.road.one("Observation")


async def test_answers_are_not_answered(desk):
    assert await desk.answer(with_header({9: "ACK^R01^ACK"})) == ""


async def test_a_batch(desk):
    two = result("1.5") + result("2.5", number=2)
    whole = f"FHS|^~\\&\rBHS|^~\\&\r{two}BTS|2\rFTS|1\r"
    answered = hl7.parse_batch((await desk.answer(whole))[1:-2])
    assert [str(one.segment("MSA")) for one in answered] == ["MSA|AA|1", "MSA|AA|2"]
    desk.road.deliveries.clear()
    answer = await desk.answer(f"BHS|^~\\&\r{two}BTS|3\r")
    assert answer.count("MSA|AE|") == 2
    assert not desk.road.deliveries
    assert (await desk.answer(two)).count("\x0bMSH") == 2


async def test_a_message_that_breaks_off(desk):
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
async def test_character_sets(desk, encoding, named):
    text = message("ADT^A31", person={3: PERSON[3], 5: "Müller^J"}, charset=named)
    await desk.send(text.encode(encoding, "replace"))
    assert desk.road.one("Patient")["name"][0]["family"] == "Müller"
