"""HL7 v2 messages become charts, with each message whole beside what was made of it."""

from __future__ import annotations

import base64
from contextlib import closing

import pytest
from hypothesis import given, strategies as st

from consilium.ingest.payloads import prepare
from consilium.ingest.readers.content import in_memory
from consilium.ingest.readers.hl7v2.framing import messages
from consilium.ingest.readers.hl7v2.reader import Hl7v2
from consilium.ingest.readers.input_files import Reader, read_chart
from consilium.ledger.errors import Refused
from tests.unit.ingest.readers.hl7v2.converting import Converted
from tests.unit.ingest.readers.hl7v2.messages import (
    PERSON,
    admission,
    header,
    letter,
    message,
    result,
    segment,
)


def test_a_result_message_is_converted():
    text = result()
    found = Converted(text)
    assert not found.faults + found.remarks
    patient, observation, report = (
        found.one(kind) for kind in ("Patient", "Observation", "DiagnosticReport")
    )
    assert patient["name"] == [{"use": "official", "family": "Müller", "given": ["Jürgen"]}]
    assert patient["identifier"][0]["system"] == "urn:oid:1.2.276.0.99999.1"
    assert (patient["birthDate"], patient["gender"]) == ("1958-03-03", "male")
    assert observation["valueQuantity"]["value"] == 13.2
    assert observation["effectiveDateTime"] == "2024-05-02T07:00:00+02:00"
    assert observation["note"] == [{"text": "slightly & surely"}]
    assert observation["status"] == report["status"] == "final"
    assert len(report["result"]) == 1
    assert found.originals == [text.encode()]


def test_a_numeric_result_keeps_its_digits():
    assert b'"value":13.20' in next(
        entry.raw for entry in read_chart(result().encode()).entries if b"718-7" in entry.raw
    )


def test_repeated_adt_messages_about_one_visit_give_one_encounter():
    """And who the patient is, the last ADT message says, not the laboratory."""
    moved = {**PERSON, 5: "Müller-Maier^Jürgen"}
    found = Converted(
        admission("A01") + admission("A08") + admission("A03", ended="20240503", person=moved) + result()
    )
    assert len(found.originals) == 4
    assert found.one("Encounter")["status"] == "finished"
    assert found.one("AllergyIntolerance")["reaction"][0]["severity"] == "severe"
    assert found.one("Condition")["verificationStatus"]["coding"][0]["code"] == "provisional"
    assert found.one("Patient")["name"][0]["family"] == "Müller-Maier"


def test_data_that_a_later_message_omits_is_kept():
    discharge = message("ADT^A03", segment("PV1", {2: "I", 19: "V-1", 45: "20240503"}))
    merge = message(
        "ADT^A40", segment("MRG", {1: "4699^^^KH^MR"}), segment("PV1", {2: "N"}), person={3: PERSON[3]}
    )
    found = Converted(admission("A01") + discharge + merge)
    assert found.one("Encounter")["status"] == "finished"
    assert found.one("AllergyIntolerance")
    assert found.one("Condition")
    assert found.one("Patient")["birthDate"] == "1958-03-03"


def test_a_documents_text_and_pdf_become_attachments():
    text = segment("OBX", {1: "1", 2: "TX", 5: "Dear colleague,~all is well."})
    pdf = segment(
        "OBX", {1: "2", 2: "ED", 5: f"KH^application^pdf^Base64^{base64.b64encode(b'%PDF-1').decode()}"}
    )
    found = Converted(letter(text, pdf, secrecy="V"))
    document = found.all("DocumentReference")[0]
    attached = [one["attachment"] for one in document["content"]]
    assert [one["contentType"] for one in attached] == ["text/plain; charset=UTF-8", "application/pdf"]
    assert base64.b64decode(attached[0]["data"]) == b"Dear colleague,\nall is well."
    assert document["meta"]["security"][0]["code"] == "V"


def test_a_vaccination_is_converted():
    given_ = segment("RXA", {1: "0", 3: "20211015", 5: "140^Influenza^CVX", 15: "L-7", 20: "CP"})
    refused = segment("RXA", {1: "0", 3: "20211015", 5: "140^Influenza^CVX", 20: "RE"})
    statuses = [one["status"] for one in Converted(message("VXU^V04", given_, refused)).all("Immunization")]
    assert statuses == ["completed", "not-done"]


def test_a_file_with_several_patients_is_split_by_patient(tmp_path):
    other = {**PERSON, 3: "4712^^^KH&1.2.276.0.99999.1&ISO^MR"}
    path = tmp_path / "day.hl7"
    path.write_bytes((result() + result(person=other) + result()).encode())
    reader = Reader()
    delivery = reader.read([path])
    assert sorted(len(part.places) for part in delivery.parts) == [4, 7]
    reader.close()


def test_two_people_under_one_record_number_stay_apart_and_more_than_four_are_rejected():
    """A laboratory that serves two hospitals, and does not say whose numbers these are."""
    one, other = {3: "12", 5: "Muster^Max", 7: "19800101"}, {3: "12", 5: "Beispiel^Eva", 7: "19551224"}
    found = Converted(result(person=one) + result(person=other) + result())
    assert (len(found.all("Patient")), len(found.originals), found.faults) == (3, 3, [])
    people = [one | {7: f"19{decade}00101"} for decade in range(3, 8)]
    found = Converted("".join(result(person=person) for person in people) + result())
    assert len(found.faults) == 5
    assert "its record number is used by patients with different names" in found.faults[0]
    assert len(found.originals) == 1


def test_a_record_number_without_an_authority_belongs_to_the_sender():
    (number,) = Converted(result(person={3: "12", 5: "Muster^Max"})).one("Patient")["identifier"]
    assert (number["system"], number["type"]["coding"][0]["code"]) == ("urn:hl7v2:KH", "MR")


@pytest.mark.parametrize(("event", "says"), [("A40", "one"), ("A47", "one"), ("A43", "moved")])
def test_a_merge_is_reported_as_an_assertion_and_moves_no_records(event, says):
    former = segment("MRG", {1: "4699^^^KH&1.2.276.0.99999.1&ISO^MR"})
    found = Converted(
        result(person={**PERSON, 3: "4699^^^KH&1.2.276.0.99999.1&ISO^MR"}) + message(f"ADT^{event}", former)
    )
    ((said, mine, theirs),) = [(one.says, one.patient, one.other) for one in found.claims]
    assert (said, mine[0]["value"], theirs[0]["value"]) == (says, "4711", "4699")
    assert len(found.all("Patient")) == 2
    assert len({one["subject"]["reference"] for one in found.all("DocumentReference")}) == 2


@pytest.mark.parametrize(("event", "says"), [("A24", "one"), ("A37", "two")])
def test_link_and_unlink_events_are_reported_as_assertions(event, says):
    found = Converted(
        message(f"ADT^{event}", segment("PID", {3: "4699^^^KH&1.2.276.0.99999.1&ISO^MR"})) + result()
    )
    assert [one.says for one in found.claims] == [says]
    assert len(found.originals) == 1
    assert not found.faults


def test_the_original_and_an_hiv_test_are_classified_as_sensitive():
    """The message is restricted; an HIV test is not general, a pulse is."""
    test = segment("OBX", {1: "1", 2: "CE", 3: "75622-1^HIV 1 and 2 tests^LN", 5: "NEG^negative^L", 11: "F"})
    pulse = segment("OBX", {1: "2", 2: "NM", 3: "8867-4^Heart rate^LN", 5: "72", 11: "F"})
    chart = read_chart(message("ORU^R01", test, pulse).encode())
    classes = [payload.classes == (0,) for payload in prepare(chart).payloads]
    assert classes == [True, False, True, False]


@pytest.mark.parametrize("end", ["\r", "\n", "\r\n"])
def test_all_line_endings_are_accepted(end):
    text = (result() + admission("A01")).replace("\r", end)
    found = Converted(text)
    assert not found.faults + found.remarks
    assert b"".join(found.originals) == text.encode()
    assert len(found.all("Observation")) == 1


def test_mixed_line_endings_and_a_missing_final_one_are_accepted():
    text = admission("A01") + result()
    for saved in (text[:-1], text.replace("\r", "\n", 7)):
        found = Converted(saved)
        assert [one["resourceType"] for one in found.values] == [
            one["resourceType"] for one in Converted(text).values
        ]
        assert not found.faults


def test_mllp_frames_and_batch_headers_are_accepted():
    frames = "".join(f"\x0b{one}\x1c\r" for one in (result(), letter()))
    batch = f"FHS|^~\\&\rBHS|^~\\&\r{result()}{letter()}BTS|2\rBHS|^~\\&\r{result()}BTS|1\rFTS|2\r"
    for text in (frames, batch):
        found = Converted(text)
        assert not found.faults + found.remarks
        assert b"".join(found.originals) == text.encode()


@pytest.mark.parametrize(
    ("encoding", "named"),
    [
        ("iso8859-1", "8859/1"),
        ("iso8859-15", "8859/15"),
        ("utf-8", ""),
        ("gb18030", "GB 18030-2000"),
        ("utf-16", "8859/1"),
    ],
)
def test_declared_character_sets_are_decoded(encoding, named):
    raw = result(charset=named).encode(encoding)
    found = Converted(raw)
    assert found.one("Patient")["name"][0]["family"] == "Müller"
    assert found.originals == [raw]
    assert not found.remarks


def test_an_undeclared_character_set_is_read_as_windows_1252():
    found = Converted(result(charset="").encode("cp1252"))
    assert found.one("Patient")["name"][0]["family"] == "Müller"
    assert "read as Windows-1252" in found.remarks[0]


def test_custom_delimiters_are_honoured():
    table = str.maketrans("|^~&", "#@!%")
    found = Converted(result().translate(table))
    assert found.one("Patient")["name"][0]["given"] == ["Jürgen"]
    assert found.one("Observation")["note"] == [{"text": "slightly % surely"}]


@pytest.mark.parametrize(
    ("raw", "told"),
    [
        ((result() + admission("A01") + result())[:-60].encode(), "the message has no end: it is cut off"),
        (f"\x0b{result()}\x1c\r\x0b{result()}"[:-9].encode(), "the message has no end: it is cut off"),
        (f"BHS|^~\\&\r{result()}".encode(), "BHS has no trailer: the file is cut off"),
        (f"BHS|^~\\&\r{result()}BTS|2\r".encode(), "the batch declares 2 messages, but has 1"),
        (b"MSH|^~\\&|LAB|K\r", "MSH-9: it has no message type"),
        (result().encode("latin-1"), "MSH-18: it declares 'UNICODE UTF-8', but the text is not in that"),
        (result(charset="EBCDIC").encode(), "MSH-18: it names an unknown character set: 'EBCDIC'"),
        (f"{header('ORU^R01')}\r".encode(), "PID: ORU^R01 has no patient"),
        (
            f"{header('ORU^R01')}\rOBX|1|NM|K||4\rPID|1||1\rPID|2||2\r".encode(),
            "OBX[1]: the segment precedes all",
        ),
        ((result()[:-1] + result()).encode(), "NTE[1]: another message starts inside the segment"),
        (b"MSH|^^\\&|LAB|KH|||||ORU^R01\r", "MSH-2: the encoding characters must be distinct"),
    ],
)
def test_a_damaged_message_is_skipped_with_a_reason(raw, told):
    (fault,) = Converted(raw).faults
    assert told in fault


def test_a_short_result_without_a_final_line_ending_counts_as_complete():
    person = segment("PID", PERSON)
    short = f"{header('ORU^R01')}\r{person}\rOBX|1|NM|8867-4^Heart rate^LN||72|/min"
    found = Converted(short)
    assert found.one("Observation")["valueQuantity"]["value"] == 72
    assert "check whether the file is complete" in " ".join(found.remarks)
    assert "cut off" in Converted(short.removesuffix("|/min")).faults[0]


def test_system_messages_without_a_patient_are_skipped():
    found = Converted(f"{header('ACK^R01')}\rMSA|AA|1\r{result()}")
    assert "ACK has no patient" in found.remarks[0]
    assert len(found.originals) == 1


def test_unescaped_line_breaks_stay_in_the_text():
    text = segment("OBX", {1: "1", 2: "TX", 3: "X^Comment^L", 5: "one\ntwo", 11: "F"})
    for end in ("\r", "\n"):
        found = Converted(message("ORU^R01", text).replace("\r", end))
        assert found.one("Observation")["valueString"] == "one\ntwo"


def test_the_size_of_a_message_is_limited(monkeypatch):
    monkeypatch.setattr("consilium.ingest.readers.hl7v2.framing.MESSAGE_BYTES_MAX", 500)
    with pytest.raises(Refused, match="a message has more than 500 bytes"):
        Converted(letter(segment("OBX", {1: "1", 2: "TX", 5: "x" * 600})))


@given(
    st.lists(
        st.sampled_from(
            [result(), letter(), "\x0b", "\x1c\r", "\n", "BHS|\r", "BTS|1\r", "OBX|", "MSH", "\r"]
        )
    )
)
def test_the_raw_messages_add_up_to_the_whole_file(parts):
    """However the file is read: a piece at a time, in chunks of any size."""
    raw = f"{header('ACK')}\r{''.join(parts)}".encode()
    with closing(in_memory(raw)) as content, pytest.MonkeyPatch.context() as patched:
        whole = [one.raw for one in messages(content.text())]
        patched.setattr("consilium.ingest.readers.hl7v2.framing.CHUNK_BYTES", 7)
        assert [one.raw for one in messages(content.text())] == whole
    assert b"".join(whole) == raw


@given(st.binary(max_size=200))
def test_arbitrary_bytes_never_crash_the_reader(noise):
    with closing(in_memory(b"MSH|^~\\&|" + noise)) as content:
        for document in Hl7v2().read(content):
            assert all(document.items)
