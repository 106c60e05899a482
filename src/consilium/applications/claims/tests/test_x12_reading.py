"""The X12 reader on variations of a file, and on invalid files."""

import json
import re
import textwrap

import pytest
from hypothesis import given, settings, strategies as st
from msgspec.structs import replace

from consilium.applications.claims.formats import x12
from consilium.applications.claims.formats.converter import convert
from consilium.applications.claims.formats.x12.describe import describe
from consilium.applications.claims.tests import x12_samples as samples
from consilium.applications.claims.tests.x12_samples import NOW, written
from consilium.formats import strict
from consilium.ledger.api import Refused

TEXT = written("837P", samples.batch()).replace("OKAFOR", "MUÑOZ")
FLAT = TEXT.replace("\n", "")
FILES = [
    TEXT,
    written("837D", samples.batch("837D")),
    written("835", samples.remittance()),
    written("271", samples.eligibility("271")),
    written("277", samples.status("277")),
    written("278", samples.review()),
]


def wrapped(width):
    return "\r\n".join(FLAT[at : at + width] for at in range(0, len(FLAT), width)).encode()


def recounted(text):
    """Correct SE01 of a file with one transaction."""
    return re.sub(r"\nSE\*\d+", f"\nSE*{text.count('~') - 4}", text)


def transaction(data):
    (interchange,) = x12.read(data if isinstance(data, bytes) else data.encode())
    return interchange.groups[0].transactions[0]


VARIATIONS = {
    "one line": FLAT.encode(),
    "crlf": TEXT.replace("\n", "\r\n").encode(),
    "line feed as terminator": TEXT.replace("~", "").encode(),
    "crlf as terminator": TEXT.replace("~\n", "\r\n").encode(),
    "bom": TEXT.encode("utf-8-sig"),
    "latin-1": TEXT.encode("latin-1"),
    "utf-16": TEXT.encode("utf-16"),
    "other delimiters": TEXT.translate(str.maketrans("*:^~", "|>{!")).encode(),
    "control characters": FLAT.translate(str.maketrans("*:^~", "\x1d\x1f\x1e\x1c")).encode(),
    "undeclared component separator": (TEXT[:106] + TEXT[106:].replace(":", ">")).encode(),
    "padding": f"\n\n{textwrap.indent(TEXT, '  ')}\n\x1a".encode(),
    "unpadded isa": re.sub(r" +\*", "*", TEXT).encode(),
    "no-break spaces": TEXT.replace(" ", "\xa0").encode(),
    "no last terminator": FLAT[:-1].encode(),
    **{f"wrapped at {width}": wrapped(width) for width in (80, 104, 105, 106, 7)},
}


@pytest.mark.parametrize("name", VARIATIONS)
def test_formatting_variations_of_an_x12_file_parse_to_the_same_content(name):
    assert x12.is_x12(VARIATIONS[name])
    (interchange,) = x12.read(VARIATIONS[name])
    (found,) = interchange.accepted()
    assert (found.body, found.digest) == (transaction(TEXT).body, transaction(TEXT).digest)
    assert next(found.body.claims()).patient.name == "MUÑOZ"


def test_a_file_can_hold_several_interchanges_groups_and_transactions():
    claims = written("837P", samples.batch(), samples.batch()).splitlines(keepends=True)
    inquiry = x12.write("270", [samples.eligibility()], replace(samples.ENVELOPE, control=42), NOW).decode()
    first = "".join([*claims[:-1], *inquiry.splitlines(keepends=True)[1:-1], "IEA*2*000000041~"])
    interchanges = x12.read(first.encode() + VARIATIONS["other delimiters"])
    assert [[one.kind for one in each.accepted()] for each in interchanges] == [
        ["837P", "837P", "270"],
        ["837P"],
    ]
    assert x12.acknowledge(interchanges[0], 1, NOW).count(b"ST*999") == 2


def test_one_bad_transaction_does_not_reject_the_others():
    text = written("837P", *[samples.batch()] * 3).replace("*19800229*", "*19810229*", 1)
    (interchange,) = x12.read(text.encode())
    assert [one.control for one in interchange.accepted()] == ["0002", "0003"]
    assert b"AK9*P*3*3*2~" in x12.acknowledge(interchange, 1, NOW)


@pytest.mark.parametrize(
    ("file", "old", "new", "expected"),
    [
        (0, "C-1*165.50", "C-1*NaN", ("IK4", "6", "CLM", 2)),
        (0, "C-1*165.50", "C-1*", ("IK4", "1", "CLM", 2)),
        (0, "CLM*C-1", "CLM*" + "9" * 39, ("IK4", "5", "CLM", 1)),
        (0, "D8*20260302", "D8*20260230", ("IK4", "8", "DTP", 3)),
        (0, "D8*20260302", "RD8*20260302-20260301", ("IK4", "8", "DTP", 3)),
        (0, "UN*1***1", "UN*1***1.00", ("IK4", "7", "SV1", 7)),
        (0, "*XX*1234567893", "*XX", ("IK4", "2", "NM1", 9)),
        (0, "HL*3*1*22", "HL*3*9*22", ("IK4", "7", "HL", 2)),
        (0, "NM1*PR*2*NORTHSTAR HEALTH*****PI*NORTHSTAR~\n", "", ("IK3", "3", "NM1", 0)),
        (0, "LX*1~", "ZZZ*1~\nLX*1~", ("IK3", "1", "ZZZ", 0)),
        (0, "ST*837", "ST*850", ("IK5", "1", "ST", 1)),
        (0, "GS*HC", "GS*HS", ("IK5", "18", "ST", 1)),
        (0, "GE*1*41", "GE*1*42", ("AK9", "4", "GE", 2)),
        (0, "*00501*", "*00401*", ("TA1", "017", "ISA", 12)),
        (1, "NM1*PR*2*NORTHSTAR HEALTH*****PI*NORTHSTAR~\n", "", ("IK3", "3", "NM1", 0)),
        (1, "G0463:25*140", "G0463:25", ("IK4", "1", "SV3", 2)),
        (1, "LX*2~\n", "", ("IK3", "5", "SV3", 0)),
        (2, "CAS*PR*1*10**2*20", "CAS*PR*1*10**2*x", ("IK4", "6", "CAS", 6)),
        (3, "HL*2*1*21", "HL*2*1*EV", ("IK4", "7", "HL", 3)),
        (5, "D8*20260302", "D8*2026", ("IK4", "8", "DTP", 3)),
    ],
)
def test_an_error_names_its_place_and_code(file, old, new, expected):
    assert old in FILES[file]
    (interchange,) = x12.read(recounted(FILES[file].replace(old, new, 1)).encode())
    first = next(interchange.problems())
    assert (first.reported_in, first.code, first.segment, first.element) == expected
    assert first.message.startswith(first.segment)
    assert list(interchange.accepted()) == []


def test_a_wrong_count_rejects_the_transaction_but_convert_shows_it(tmp_path):
    path = tmp_path / "claims.edi"
    path.write_text(re.sub(r"\nSE\*\d+", "\nSE*3", TEXT), encoding="utf-8")
    with strict.collect() as notes:
        assert '"id": "C-2"' in json.dumps(convert(path))
    assert "SE01 differs from the number of segments" in notes.lines[0]
    assert b"IK5*R*4~" in x12.acknowledge(x12.read(path.read_bytes())[0], 1, NOW)


def test_an_unsupported_implementation_guide_is_rejected_but_its_content_is_parsed():
    found = transaction(FILES[5].replace("005010X217", "005010X216"))
    assert (found.kind, [one.code for one in found.errors]) == (None, ["I6"])
    assert found.body == samples.review()


def test_unused_segments_and_elements_are_reported():
    text = FILES[1].replace("LX*1~", "LX*1*7~", 1).replace("HI*", "DN1*36~\nXYZ*1~\nHI*", 1)
    found = transaction(recounted(text))
    assert found.errors == ()
    assert set(found.notes) == {"Kept but not interpreted: DN1", "Not read: XYZ", "Not read: LX02"}


def test_the_reader_exposes_test_files_encounter_reports_and_voids():
    text = TEXT.replace("*0*P*", "*0*T*").replace("*1430*CH", "*1430*RP").replace("11:B:1", "11:B:8", 1)
    (interchange,) = x12.read(text.encode())
    (found,) = interchange.accepted()
    assert (interchange.envelope.is_test, found.body.header.type) == (True, "RP")
    assert [one.claim.frequency for one in found.body.claims()] == ["8", "1"]


@pytest.mark.parametrize(
    "data",
    [b"", b"{}", b"ISA*00*", TEXT[:105].encode(), TEXT.encode() + b"GS*HC~", b" " * (x12.FILE_BYTES_MAX + 1)],
    ids=["empty", "json", "short", "no terminator", "after IEA", "too large"],
)
def test_a_file_without_an_envelope_is_refused(data):
    with pytest.raises(Refused) as caught:
        x12.read(data)
    assert caught.value.code == "claims.bad_x12"


@settings(max_examples=200, deadline=None)
@given(st.sampled_from(FILES), st.data())
def test_a_damaged_file_is_refused_or_gets_a_valid_acknowledgment(text, data):
    start = data.draw(st.integers(0, len(text)))
    end = start + data.draw(st.integers(0, 40))
    damaged = recounted(text[:start] + data.draw(st.text("*:~^ 01HLé\0\n", max_size=4)) + text[end:]).encode()
    try:
        interchanges = x12.read(damaged)
    except Refused:
        return
    with strict.collect():
        json.dumps(describe(damaged))
    for interchange in interchanges:
        (response,) = x12.read(x12.acknowledge(interchange, 1, NOW), is_strict=True)
        # A 999 must repeat the type that it rejects, although its guide lists only the health care types.
        echoes = {("AK1", 1, "7"), ("AK2", 1, "7")}
        assert {(one.segment, one.element, one.code) for one in response.problems()} <= echoes
        for found in interchange.accepted():
            if isinstance(found.body, x12.ClaimBatch):
                outcomes = [x12.ClaimOutcome(True)] * damaged.count(b"CLM*")
                written("277CA", x12.claim_acknowledgment(found.body, outcomes, "A-1", NOW))
