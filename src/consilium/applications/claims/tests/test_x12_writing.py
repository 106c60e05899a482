"""What we write is valid for pyx12, and reads back as the same content."""

from decimal import Decimal

import pytest
from msgspec.structs import replace

from consilium.applications.claims.formats import x12
from consilium.applications.claims.tests import x12_samples as samples
from consilium.applications.claims.tests.x12_samples import NOW, written
from consilium.applications.claims.tests.x12_validator import is_valid_for_pyx12
from consilium.ledger.api import Refused

OUTCOMES = [
    x12.ClaimOutcome(True, payer_claim_id="P-1"),
    x12.ClaimOutcome(False, "A7", "33", "IL", "claims.unknown_card: take the member's card*first"),
]
BODIES = [
    *((kind, samples.batch(kind)) for kind in ("837P", "837I", "837D")),
    ("835", samples.remittance()),
    *((kind, samples.eligibility(kind)) for kind in ("270", "271")),
    *((kind, samples.status(kind)) for kind in ("276", "277")),
    *(
        ("277CA", x12.claim_acknowledgment(samples.batch(kind), OUTCOMES, "A-1", NOW))
        for kind in ("837P", "837I")
    ),
    ("278", samples.review()),
    ("278", samples.review(x12.Decision(action="A1", number="AUTH-1"))),
]


def read_back(text):
    (interchange,) = x12.read(text.encode())
    assert list(interchange.problems()) == []
    return [one.body for one in interchange.accepted()]


def with_name(name):
    return samples.batch(claims=[samples.claim(member=replace(samples.MEMBER, name=name))])


def answer(text):
    return x12.acknowledge(x12.read(text.encode())[0], 7, NOW).decode()


@pytest.mark.parametrize(("kind", "body"), BODIES, ids=[kind for kind, _ in BODIES])
def test_every_kind_reads_back_and_pyx12_accepts_those_it_has_maps_for(kind, body):
    text = written(kind, body, body)
    first, second = read_back(text)
    assert first == second
    assert written(kind, first, second) == text
    if kind.startswith("837"):
        assert [one.claim.diagnoses for one in first.claims()] == [("E119", "I10")] * 2
        assert [one.patient.given for one in first.claims()] == ["ADA", "BEN"]
    else:
        assert first == body
    if kind in ("837P", "837I", "835", "277CA"):
        assert is_valid_for_pyx12(text)


def test_the_pyx12_validator_rejects_an_invalid_date():
    assert not is_valid_for_pyx12(written("837P", samples.batch()).replace("*19800229*", "*19810229*"))


def test_the_277ca_counts_accepted_and_rejected_claims():
    text = written("277CA", x12.claim_acknowledgment(samples.batch(), OUTCOMES, "A-1", NOW))
    for segment in (
        "QTY*90*1~",
        "QTY*AA*1~",
        "AMT*YY*165.50~",
        "STC*A2:20*20260309*WQ*165.50~",
        "REF*1K*P-1~",
    ):
        assert segment in text
    assert "TRN*2*C-2~\nSTC*A7:33:IL*20260309*U*165.50********claims.unknown_card - take" in text


@pytest.mark.parametrize(
    ("old", "new", "expected"),
    [
        ("", "", "IK5*A~\nAK9*A*1*1*1~"),
        ("*0*P*", "*1*P*", "TA1*000000041*260309*1430*A*000~"),
        ("C-1*165.50", "C-1*1,5", "IK3*CLM*18**8~\nCTX*CLM01:C-1~\nIK4*2**6*1,5~\nIK5*R*5~\nAK9*R*1*1*0~"),
        ("", "", "AK1*HC*41*005010X222A1~"),
        ("HI*ABK:E119*ABF:I10~\n", "", "IK3*HI*19**3~"),
        ("LX*1~", "lx é*1~", "IK3*???*20**1~"),
        ("*11:B:1*", "*11:Q:1*", "IK4*5:2**7*Q~"),
        ("GE*1*41", "GE*2*41", "AK9*R*2*1*0*5~"),
    ],
)
def test_the_999_names_the_error_and_pyx12_accepts_it(old, new, expected):
    response = answer(written("837P", samples.batch()).replace(old, new, 1))
    assert expected in response
    assert "*ZZ*NORTHSTAR      *ZZ*RIVERSIDE      *" in response
    assert is_valid_for_pyx12(response)
    assert isinstance(read_back(response)[0], x12.Acknowledgment)


def test_a_truncated_file_gets_a_ta1_alone():
    (response,) = x12.read(answer(written("837P", samples.batch())[:-60]).encode())
    assert (response.groups, response.errors) == ((), ())
    assert [(one.control, one.verdict, one.code) for one in response.results] == [("000000041", "R", "023")]


@pytest.mark.parametrize("name", ["A*B", "A~SE*1", "A:B", "A^B", "*~:^|>"])
def test_text_with_delimiters_stays_text(name):
    text = written("837P", with_name(name))
    assert next(read_back(text)[0].claims()).subscriber.name == name
    assert is_valid_for_pyx12(text)


def test_names_lose_their_accents_but_not_their_letters():
    assert "NM1*IL*1*Muller-Strasse Lodz*" in written("837P", with_name("Müller-Straße Łódź"))
    assert "NM1*IL*1*李*" in written("837P", with_name("李"))


@pytest.mark.parametrize(
    ("body", "words"),
    [
        (with_name("A\nB"), "NM103 contains a line break"),
        (with_name("A\x01B"), "NM103 contains a line break"),
        (with_name("A" * 61), "NM103 at segment 13 is longer than 60"),
        (samples.batch("837I"), "SV1 has no element for a service's revenue_code"),
        (
            replace(samples.batch(), submitter=replace(samples.SUBMITTER, contacts=())),
            "PER at segment 4 is missing",
        ),
    ],
)
def test_content_that_x12_cannot_carry_is_refused(body, words):
    with pytest.raises(Refused, match=words) as caught:
        written("837P", body)
    assert caught.value.code == "claims.x12_unwritable"


def test_many_adjustments_continue_in_a_further_segment():
    body = samples.remittance()
    many = tuple(x12.Adjustment("CO", str(reason), Decimal(reason)) for reason in range(1, 9))
    body = replace(body, groups=(x12.PaidGroup(claims=(replace(next(body.claims()), adjustments=many),)),))
    text = written("835", body)
    assert "CAS*CO*7*7**8*8~" in text
    assert read_back(text) == [body]
