"""The ranked list begins with the most dangerous item, and shows one blood draw as one item."""

from datetime import timedelta
from types import SimpleNamespace

import pytest
from msgspec.structs import replace

from consilium.database import following
from consilium.database.inbox import Item, Part
from consilium.gateway.workflows.inbox import ranking
from consilium.gateway.workflows.inbox.notices import notices_of
from consilium.gateway.workflows.inbox.views import Member, item_view
from tests.unit.gateway.workflows.inbox.fixtures import CREATININE, result
from tests.unit.gateway.workflows.inbox.practice import (
    ADA,
    BEN,
    FAMILY_DOCTOR,
    LEE,
    MOSS,
    NOW,
    NOW_MS,
    Practice,
)

HOUR_MS = 3_600_000
SODIUM = Part("Sodium", b"1", "Observation", "140 mmol/L", NOW_MS + 60_000, flag="N")
TROPONIN = replace(SODIUM, title="Troponin T", record=b"2", value="410 ng/L", flag="H")
REPORT = Part("Metabolic panel", b"3", "DiagnosticReport", time_ms=SODIUM.time_ms)


def view(name, *parts, kind="result", patient=ADA, clinician=LEE, **fields):
    item = Item(patient, name, kind, parts, clinician=clinician, **fields)
    return item_view(name.encode(), item, parts, {}, "")


def test_the_order_is_critical_abnormal_to_do_and_normal():
    cases = [
        ("critical", replace(TROPONIN, flag="HH", is_critical=True), "result", 9),
        ("could be critical", replace(TROPONIN, flag="XQ", is_unclear=True), "result", 8),
        ("corrected", replace(SODIUM, change="corrected"), "result", 7),
        ("new", TROPONIN, "result", 6),
        ("waited longest", replace(SODIUM, flag=""), "result", 4),
        ("high again", TROPONIN, "result", 5),
        ("letter", Part("Letter"), "letter", 2),
        ("normal", SODIUM, "result", 1),
    ]
    views = ranking.ranked(
        view(name, part, kind=kind, patient=name.encode(), changed_ms=changed_ms)
        for name, part, kind, changed_ms in cases
    )
    views.sort(key=lambda item: ranking.sort_key(item, is_newly_abnormal=item.id == b"new".hex()))
    assert [bytes.fromhex(item.id).decode() for item in views] == [name for name, *_ in cases]
    assert ranking.count_by_rank(views) == {"critical": 1, "abnormal": 5, "todo": 1, "normal": 1}


def test_one_blood_draw_is_one_item_that_names_its_panel_and_its_versions():
    (draw,) = ranking.ranked([view("a", SODIUM, REPORT, version=2), view("b", TROPONIN)])
    assert [part.title for part in draw.parts] == ["Troponin T", "Sodium", "Metabolic panel"]
    assert (draw.rank, draw.panels) == ("abnormal", ["Metabolic panel"])
    assert draw.members == [Member(b"a".hex(), 2), Member(b"b".hex(), 1)]
    assert ranking.matches(draw, "METABOLIC 410")
    assert not ranking.matches(draw, "troponin potassium")


@pytest.mark.parametrize(
    "other",
    [
        view("b", replace(TROPONIN, time_ms=NOW_MS + HOUR_MS)),
        view("b", replace(TROPONIN, time_ms=0)),
        view("b", TROPONIN, patient=BEN),
        view("b", TROPONIN, clinician=MOSS),
        view("b", TROPONIN, source=b"other laboratory"),
        view("b", TROPONIN, kind="letter"),
        view("b", TROPONIN, review_item=7),
    ],
)
def test_another_sample_patient_or_owner_stays_separate(other):
    assert len(ranking.ranked([view("a", SODIUM), other])) == 2


@pytest.mark.parametrize(
    ("report", "rank"),
    [
        (REPORT, "normal"),
        (replace(REPORT, value="Suspicious cells"), "abnormal"),
        (replace(REPORT, time_ms=NOW_MS), "abnormal"),
        (replace(REPORT, change="withdrawn"), "abnormal"),
    ],
)
def test_a_report_needs_reading_unless_it_only_names_the_panel(report, rank):
    assert ranking.ranked([view("a", SODIUM, report)])[0].rank == rank


@pytest.mark.parametrize("time_ms", [0, -(10**14), 10**15])
def test_a_report_without_a_plausible_time_needs_reading(time_ms):
    parts = (replace(part, time_ms=time_ms) for part in (SODIUM, REPORT))
    assert ranking.ranked([view("a", *parts)])[0].rank == "abnormal"


@pytest.mark.parametrize(("earlier_flag", "is_new"), [("N", True), ("L", True), ("H", False)])
async def test_a_value_is_newly_abnormal_unless_its_last_notice_had_the_same_flag(
    database, earlier_flag, is_new
):
    practice = Practice(database)
    practice.do(following.start, FAMILY_DOCTOR)
    await practice.receive(result(NOW - timedelta(days=2), 1.3, earlier_flag, CREATININE))
    practice.acknowledge()
    await practice.receive(result(NOW, 3.9, "H", CREATININE))
    (item,) = practice.items()
    views = ranking.ranked([item_view(b"a", item, item.parts, {}, "")])
    notices = practice.do(ranking.earlier_notices, views)
    assert ranking.is_newly_abnormal(views[0], notices) == is_new
    earlier_parts = {record: notice.parts[0] for record, notice in notices.items()}
    (part,) = ranking.with_earlier_values(views[0], earlier_parts).parts
    assert (part.value[:3], part.earlier.value[:3], part.earlier.flag) == ("3.9", "1.3", earlier_flag)


@pytest.mark.parametrize(
    "elements",
    [
        {
            "resourceType": "DiagnosticReport",
            "status": "final",
            "presentedForm": [{"url": "Binary/cytology"}],
        },
        {"resourceType": "Observation", "status": "preliminary", "valueString": "No growth"},
        {
            "resourceType": "Observation",
            "status": "final",
            "valueString": "5",
            "note": [{"text": "Repeat soon"}],
        },
    ],
)
def test_a_result_that_needs_reading_is_not_acknowledged_with_the_normal_ones(elements):
    resource = {"code": {"text": "Test"}, "interpretation": [{"text": "Normal"}], **elements}
    entry = SimpleNamespace(
        resource=resource, type=resource["resourceType"], record=b"4", author=b"a", deleted=False
    )
    (part,) = notices_of(entry, is_sensitive=False).values()
    (draw,) = ranking.ranked(
        [view("a", SODIUM, replace(part, time_ms=SODIUM.time_ms, flag=part.value and "N"))]
    )
    assert (draw.rank, draw.panels) == ("abnormal", [])


@pytest.mark.parametrize("markup", [r"{\rtf1 No {\strike %s}}", "<p>No <s>%s</s></p>"])
def test_a_result_with_markup_must_be_opened_and_its_change_is_noticed(markup):
    def part_of(finding):
        resource = {"resourceType": "Observation", "status": "final", "valueString": markup % finding}
        entry = SimpleNamespace(resource=resource, type="Observation", deleted=False, author=b"", record=b"1")
        return notices_of(entry, is_sensitive=False)["result"]

    first, second = part_of("fracture"), part_of("mass")
    assert (first.value, first.needs_reading) == ("formatted text, which only the record shows", True)
    assert first.digest != second.digest
