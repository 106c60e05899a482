"""Public X12 files: `consilium convert` shows their known facts, and the writer reproduces them."""

import json

import pytest

from consilium.applications.claims.formats import x12
from consilium.applications.claims.formats.converter import convert
from consilium.applications.claims.formats.x12.syntax import split
from consilium.applications.claims.formats.x12.writer import assemble
from consilium.applications.claims.tests.x12_samples import NOW
from tests.conftest import test_data as test_data

PEOPLE = ("IL", "QC", "03")
REJECTED = {
    "999-x12_999_accepted.x12": {"IEA"},
    "271-subscriber-health-benefit-check-error.x12": {"SE"},
    "278-admission-request-for-review.x12": {"SE"},
    "278-request-for-home-health-care.x12": {"SE"},
    "835-cob-contractural-adjustment.x12": {"BPR"},
    "835-managed-care.x12": {"BPR"},
    "835-secondary-payment.x12": {"BPR"},
    "837P-demo.example9.x12": {"SV1"},
}
"""The files that break their guide, and the segments at fault."""
REWRITTEN = {
    "835-cob-contractural-adjustment.x12": "CAS",  # Two adjustments of one group share a segment.
    "835-managed-care.x12": "BPR",  # The payment date is in the month 23.
    "278-request-for-non-emergency-transportation.x12": "HL",  # Services name each other as parents.
}


@pytest.fixture
def files(test_data):
    folder = test_data / "formats" / "x12"
    known = json.loads((folder / "expected.json").read_text())["files"]
    assert {folder / name for name in known} == set(folder.glob("*/*.x12"))
    return {folder / name: facts["transactions"] for name, facts in known.items()}


def under(value, *names):
    """Yield the items under any of these names, at any depth and in the order of the output."""
    for name, one in value.items() if isinstance(value, dict) else enumerate(value):
        if name in names:
            yield from one if isinstance(one, list) else [one]
        if isinstance(one, dict | list):
            yield from under(one, *names)


def picked(value, **names):
    return {fact: value[name] for fact, name in names.items() if name in value}


def filled(**facts):
    return {name: value for name, value in facts.items() if value}


def person(party):
    return picked(party, family="name", given="given", id="id")


def dated(value, *qualifiers):
    return next((one["value"] for one in value.get("dates", ()) if one["qualifier"] in qualifiers), None)


def adjustments(value):
    return [
        picked(one, group="group", reason="reason", amount="amount") for one in value.get("adjustments", ())
    ]


def billed(levels, above):
    for level in levels:
        parties = above | {one["role"]: one for one in level["parties"]}
        for claim in level.get("claims", ()):
            lines = [
                picked(
                    line,
                    revenue="revenue_code",
                    code="code",
                    modifiers="modifiers",
                    charge="charge",
                    units="units",
                )
                | filled(date=dated(line, "472"), teeth=[one["number"] for one in line.get("teeth", ())])
                for line in claim["lines"]
            ]
            yield picked(
                claim, id="id", charge="charge", frequency="frequency", diagnoses="diagnoses"
            ) | filled(
                patient=person(parties.get("QC", parties["IL"])),
                subscriber_id=parties["IL"]["id"],
                payer=parties["PR"]["name"],
                billing_provider_id=parties["85"]["id"],
                date=dated(claim, "472", "434"),
                lines=lines,
                sum_of_lines=claim["line_total"],
            )
        yield from billed(level.get("children", ()), parties)


def paid(claim):
    lines = [
        picked(line, code="code", charge="charge", paid="paid") | filled(adjustments=adjustments(line))
        for line in claim.get("lines", ())
    ]
    patient = next(person(one) for one in claim["parties"] if one["role"] == "QC")
    amounts = picked(
        claim, id="id", status="status", charge="charge", paid="paid", patient_pays="patient_pays"
    )
    return amounts | filled(patient=patient, adjustments=adjustments(claim), lines=lines)


def content(kind, body):
    if kind.startswith("837"):
        return {"claims": list(billed(body["levels"], {}))}
    if kind == "835":
        claims = [paid(one) for one in under(body, "claims")]
        return {"payment": body["payment"], "trace": body["trace"]["number"], "claims": claims}
    if kind == "999":
        return {
            "acknowledgements": [
                *(f"IK5 {one['verdict']}" for one in body["results"]),
                f"AK9 {body['verdict']}",
            ]
        }
    return filled(
        purpose=body.get("direction"),
        people=[
            {"role": one["role"], **person(one)}
            for one in under(body, "party", "parties")
            if one["role"] in PEOPLE
        ],
        traces=[one["number"] for one in under(body, "traces", "tracking")],
        asks_for=["^".join(one["services"]) for one in under(body, "inquiries")],
        benefits=[
            picked(one, code="code", amount="amount") | filled(services="^".join(one.get("services", ())))
            for one in under(body, "benefits")
        ],
        rejections=[one["reason"] for one in under(body, "rejections")],
        charges=[one["value"] for one in under(body, "amounts") if one["qualifier"] == "T3"],
        statuses=[
            picked(one, code="full_code", charge="charge", paid="paid") for one in under(body, "statuses")
        ],
        reviews=[
            picked(one, category="category", certification="certification", service="service")
            for one in under(body, "request")
        ],
        decisions=[
            picked(one, action="action", number="number") | filled(reason="^".join(one.get("reasons", ())))
            for one in under(body, "decision")
        ],
    )


def without_composites(facts):
    """Remove the facts that the reference script cannot read if a file ignores its own ISA16."""
    for claim in facts["claims"]:
        claim.pop("diagnoses", None)
        if "frequency" in claim:
            claim["frequency"] = None
        for line in claim.get("lines", ()):
            assert line.pop("code")
            line.pop("modifiers", None)


def test_convert_reports_the_expected_content_of_each_public_x12_sample(files):
    for path, expected in files.items():
        found = []
        for one in under(convert(path), "transactions"):
            facts = picked(
                one, type="type", version="version", segments="segments", segments_by_SE="declared_segments"
            )
            found.append(facts | content(one["kind"], one["body"]))
            if any("ISA16" in note for note in one.get("notes", ())):
                without_composites(found[-1])
        assert found == expected, path.name


def test_only_the_files_that_break_their_guide_have_errors(files):
    for path in files:
        (interchange,) = x12.read(path.read_bytes())
        assert {one.segment for one in interchange.problems()} == REJECTED.get(path.name, set()), path.name


def test_the_writer_reproduces_every_segment(files):
    def segments(data, left_out):
        (raw,) = split(data)
        usual = str.maketrans(">|", "::")
        return ["*".join(one).translate(usual) for one in raw.segments[3:-3] if one[0] != left_out]

    for path in files:
        (interchange,) = x12.read(path.read_bytes())
        (first,) = interchange.groups[0].transactions
        data = assemble(first.kind, [first.body], interchange.envelope, NOW)
        assert x12.read(data)[0].groups[0].transactions[0].body == first.body, path.name
        left_out = REWRITTEN.get(path.name)
        assert segments(data, left_out) == segments(path.read_bytes(), left_out), path.name
