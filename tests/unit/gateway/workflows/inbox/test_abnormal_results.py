"""An abnormal result comes first, keeps its value, and needs an acknowledgement of its own."""

import pytest

from consilium.database import following
from consilium.formats.results.ranking import rank
from consilium.gateway.workflows.inbox.delivery import order_name_of
from consilium.gateway.workflows.inbox.views import item_view
from tests.unit.gateway.workflows.inbox.fixtures import CREATININE, FLAGS, result
from tests.unit.gateway.workflows.inbox.practice import (
    FAMILY_DOCTOR,
    MOSS,
    NOW,
    ORDER,
    ORDER_NUMBER,
    Practice,
)
from tests.unit.ingest.readers.hl7v2.converting import Converted

NORMAL_RESULTS = [result(NOW, 140, "N", {"text": f"Normal test {number}"}) for number in range(12)]
HIGH_CREATININE = result(NOW, 3.9, "H", CREATININE)
MISFLAGGED_CREATININE = result(NOW, 3.9, "N", CREATININE, referenceRange=[{"high": {"value": 1.2}}])


@pytest.mark.parametrize(
    ("finding", "flag"),
    [
        (HIGH_CREATININE, "H"),
        (result(NOW, 3.9), ""),
        (result(NOW, 3.9, referenceRange=[{"high": {"value": 1.2}}]), "above-range"),
        (result(NOW, 3.9, referenceRange=[{"low": {"value": 12}}]), "below-range"),
        (MISFLAGGED_CREATININE, "above-range"),
        (result(NOW, 3.9, "N", referenceRange=[{"low": {"value": 12}}]), "below-range"),
        (result(NOW, 1, "N", component=[*NORMAL_RESULTS, MISFLAGGED_CREATININE]), "above-range"),
        (result(NOW, 3.9, interpretation=[{"text": "High"}]), "H"),
        (
            result(
                NOW,
                3.9,
                interpretation=[{"coding": [{"system": FLAGS, "code": code}]} for code in ("N", "POS")],
            ),
            "POS",
        ),
        (result(NOW, 1, "N", component=[*NORMAL_RESULTS, HIGH_CREATININE]), "H"),
        (result(NOW, 3.9, component=NORMAL_RESULTS[:1]), ""),
        (result(NOW, resourceType="DiagnosticReport", contained=[*NORMAL_RESULTS, HIGH_CREATININE]), "H"),
    ],
)
async def test_a_finding_precedes_the_normal_results_of_its_panel(database, finding, flag):
    practice = Practice(database)
    practice.order()
    await practice.receive(
        *(resource | {"identifier": ORDER_NUMBER} for resource in (*NORMAL_RESULTS, finding))
    )
    (item,) = practice.items(MOSS)
    first_part = item_view(b"", item, item.parts, {}, "").parts[0]
    assert "3.9" in first_part.value
    assert first_part.flag == flag
    assert order_name_of(item) == ORDER.name


@pytest.mark.parametrize(
    ("flag", "reference_range"),
    [
        ("N", {"high": {"value": 3.9}}),
        ("N", {"high": {"value": 1.2, "unit": "g/L"}}),
        ("N", {"high": {"value": 1.2}, "appliesTo": [{"text": "Children"}]}),
        ("H", {"high": {"value": 1.2}}),
    ],
)
def test_the_senders_flag_stays_unless_the_range_contradicts_it(flag, reference_range):
    assert rank(result(NOW, 3.9, flag, referenceRange=[reference_range])).flag == flag


@pytest.mark.parametrize(
    ("limits", "flag"),
    [("0.6-1.2", "above-range"), ("<1.2", "above-range"), (">4", "below-range"), ("3-4", "N")],
)
def test_a_result_from_hl7_v2_is_compared_with_its_range(limits, flag):
    segments = [
        "MSH|^~\\&|LAB|North|CONSILIUM|North|20260101120000+0000||ORU^R01|1|P|2.5.1",
        "PID|1||81221^^^&2.999.7.2&ISO^MR||Quillon^Ada||19610412|F",
        "OBR|1||F1|24326-1^Panel^LN|||20260101090000+0000||||||||||||||||||F",
        f"OBX|1|NM|2160-0^Creatinine^LN||3.9|mg/dL^^UCUM|{limits}|N|||F",
    ]
    assert rank(Converted("\r".join(segments)).one("Observation")).flag == flag


def test_a_range_that_is_called_normal_in_words_counts():
    reference_range = {"high": {"value": 1.2}, "type": {"text": "Normal Range"}}
    assert rank(result(NOW, 3.9, "N", referenceRange=[reference_range])).flag == "above-range"


@pytest.mark.parametrize(("flag", "kinds"), [("H", ["result"]), ("N", [])])
async def test_an_acknowledged_result_comes_back_if_it_is_flagged_later(database, flag, kinds):
    practice = Practice(database)
    practice.do(following.start, FAMILY_DOCTOR)
    record_id = await practice.receive(result(NOW, 3.9))
    practice.acknowledge()
    await practice.receive(result(NOW, 3.9, flag), replaces=record_id)
    assert practice.kinds() == kinds


def report_with(creatinine):
    return result(NOW, resourceType="DiagnosticReport", contained=[result(NOW, creatinine, "H", CREATININE)])


@pytest.mark.parametrize("is_new_version", [True, False])
@pytest.mark.parametrize(
    ("first", "second", "kinds"),
    [
        (report_with(1.3), report_with(3.9), ["result"]),
        (result(NOW, 3.9, "N"), result(NOW, 3.9, "H"), ["result"]),
        (report_with(3.9), report_with(3.9), []),
        (result(NOW, 3.9, "H"), result(NOW, 3.9), []),
    ],
)
async def test_only_a_new_finding_needs_another_acknowledgement(
    database, first, second, kinds, is_new_version
):
    practice = Practice(database)
    practice.do(following.start, FAMILY_DOCTOR)
    record_id = await practice.receive(first)
    practice.acknowledge()
    await practice.receive(second, replaces=record_id if is_new_version else None)
    assert practice.kinds() == kinds
