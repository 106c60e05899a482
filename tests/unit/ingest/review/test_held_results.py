"""A review item that holds a critical result has one item in the inbox, whatever its format and its fate."""

import json
import re
from datetime import UTC, datetime, timedelta

import pytest
from hypothesis import given, strategies as st

from consilium.database import inbox
from consilium.database.inbox import OLD_RESULTS_PER_DAY_MAX
from consilium.database.registry import built_in_schemas
from consilium.gateway.workflows.inbox.held import ERASED, held_content
from consilium.ingest.review import items, ranking
from consilium.ingest.review.bundles import encode_changes
from consilium.ingest.review.held_notices import NO_PATIENT
from consilium.ingest.review.held_results import held_results
from consilium.ingest.review.items import Decision, State
from consilium.ingest.review.store import ReviewQueue
from consilium.runtime.clock import wall_ms
from tests.unit.gateway.workflows.inbox.fixtures import result
from tests.unit.ingest.readers.cda.documents import document
from tests.unit.ingest.review.review_store_fixtures import NORA, enrol, finding, number

NOW = datetime.fromtimestamp(wall_ms() / 1_000, UTC)
PATIENT = {"resourceType": "Patient", "id": "a", "name": [{"family": "Quillon"}], "birthDate": "1971-09-21"}
POTASSIUM = "OBX|1|NM|2823-3^Potassium^LN||7.3|mmol/L^^UCUM|3.5-5.1|HH|||F"
DECISION = Decision("test", "Rosa", "a reason", 1)
RANGE = '<observationRange><interpretationCode code="LL"/></observationRange>'


def message(*results, version="ORU^R01"):
    segments = [
        f"MSH|^~\\&|HIS|North|EHR|North|{NOW:%Y%m%d%H%M%S}+0000||{version}|1|P|2.5.1",
        "PID|1||81221^^^&2.999.7.2&ISO^MR||Quillon||19710921|F",
        f"OBR|1||R3|2823-3^Potassium^LN|||{NOW:%Y%m%d%H%M}+0000||||||||||||||||||F",
    ]
    return "\r".join([*segments, *results]).encode()


def changes(*resources):
    return encode_changes(("", json.dumps(resource).encode()) for resource in resources)


def found(original, original_format=items.FILE, kind=items.NOT_RECORDED):
    return [
        (held.patient, held.value, held.flag)
        for held in held_results(original, original_format, kind, None, wall_ms())
    ]


def open_items(database):
    with database.read() as transaction:
        return [item for item in inbox.of_patient(transaction, NO_PATIENT) if item.state == "open"]


def shown(queue):
    return [
        (item.kind, part.title, part.value, part.change)
        for item in open_items(queue.database)
        for part in held_content(queue, item).parts
    ]


@pytest.fixture
def queue(database):
    """Provide a queue whose item 2 holds a critical result of a doubtful patient."""
    queue = ReviewQueue(database)
    enrol(database, NORA, "81221")
    queue.hold(
        finding(b"other", kind=items.IDENTITY_CONFLICT, original=message(POTASSIUM.replace("HH", "H")))
    )
    for _ in range(2):
        queue.hold(
            finding(kind=items.IDENTITY_CONFLICT, original=message(POTASSIUM), identifiers=[number("81221")])
        )
    return queue


@pytest.mark.parametrize(
    "original",
    [
        message(POTASSIUM, POTASSIUM.replace("HH", "N")),
        message(POTASSIUM, version="ZZZ^Z01"),
        changes(
            PATIENT, result(NOW, 7.3, "HH", status="no such status"), result(NOW, 9, "HH", status="cancelled")
        ),
        "\n".join(
            map(
                json.dumps,
                (
                    PATIENT,
                    {"resourceType": "Observation", "component": [result(NOW, 7.3, "HH", resourceType=None)]},
                ),
            )
        ).encode(),
    ],
)
def test_a_result_is_found_with_the_patient_whom_its_sender_names(original):
    assert found(original) == [("Quillon, 1971-09-21", "7.3 mmol/L", "HH")]


@pytest.mark.parametrize(
    "original",
    [
        message(POTASSIUM, version=""),
        changes(result(NOW, 7.3, "HH"))[:-9],
        f'<ClinicalDocument>{RANGE}<interpretationCode code="HH"/>'.encode(),
        b'<Observation><interpretation><coding><code value="HH"/>',
    ],
)
def test_a_flag_is_found_in_an_original_that_cannot_be_parsed(original):
    assert [flag for _, _, flag in found(original)] == ["HH"]


def test_a_partly_converted_message_holds_only_what_is_not_in_the_chart():
    dropped = "OBX|2|NM|2951-2^Sodium^LN|||||LL|||U"
    assert found(message(POTASSIUM, "ZZZ|1|x"), items.HL7V2, items.PARTLY_CONVERTED) == []
    assert [
        flag for _, _, flag in found(message(POTASSIUM, dropped), items.HL7V2, items.PARTLY_CONVERTED)
    ] == ["LL"]


@pytest.mark.parametrize("flag", ['code="LL"', 'code="9" codeSystem="2.999.1" displayName="Panic low"'])
def test_a_clinical_document_holds_its_result_unless_it_was_converted(flag):
    text = re.sub('<interpretationCode code="N"[^/]*', f"<interpretationCode {flag}", document(), count=1)
    original = text.replace("20220105", f"{NOW:%Y%m%d}").encode()
    assert found(original) == [("Zoë Muster, 1958-03-03", "13.20 g/dL", "LL")]
    assert found(original, kind=items.PARTLY_CONVERTED) == found(text.encode()) == []


def test_a_held_history_gives_only_its_recent_results():
    old_results = [result(NOW - timedelta(days=days), days, "HH") for days in (9, 100, 900)]
    assert [value for _, value, _ in found(changes(*old_results), items.CHANGES)] == ["9 mmol/L"]
    assert [value for _, value, _ in found(changes(old_results[1]), items.CHANGES)] == ["100 mmol/L"]


ELEMENTS = (
    "interpretation component coding code text valueQuantity value name given subject status effectivePeriod"
)
JSON = st.recursive(
    st.none() | st.integers() | st.sampled_from(["HH", "\ud800", ""]),
    lambda inner: st.lists(inner, max_size=2) | st.dictionaries(st.sampled_from(ELEMENTS.split()), inner),
    max_leaves=8,
)


@given(st.dictionaries(st.sampled_from(ELEMENTS.split()[1:]), JSON), JSON)
def test_malformed_elements_do_not_hide_a_flag(elements, other_flag):
    flagged = {"resourceType": "Observation", "interpretation": [{"text": "HH"}, other_flag]}
    assert "HH" in [
        flag for _, _, flag in found(changes(elements | flagged, elements | {"resourceType": "Patient"}))
    ]


def test_a_held_result_has_one_critical_item_and_leads_the_review_list(queue):
    (item,) = open_items(queue.database)
    assert (item.is_critical, item.is_responsible, item.team) == (True, True, inbox.ALL_CLINICIANS)
    assert shown(queue) == [("patient-uncertain", "Quillon, 1971-09-21: Potassium", "7.3 mmol/L", "")]
    assert held_content(queue, item).accounts == {NORA}
    assert [group.numbers for group in ranking.groups(ranking.all_items(queue, State.OPEN))] == [[2], [1]]


@pytest.mark.parametrize(
    "effects",
    [{"state": State.RESOLVED}, {"state": State.OPEN, "finding": finding(kind=items.PARTLY_CONVERTED)}],
)
def test_a_replay_that_records_the_result_removes_the_item(queue, effects):
    queue.decide(2, DECISION, assigned=NORA)
    assert len(shown(queue)) == 1
    queue.decide(2, DECISION, **effects)
    assert shown(queue) == []


@pytest.mark.parametrize("is_edited", [False, True])
def test_a_result_that_a_reviewer_discards_or_edits_away_stays_until_it_is_seen(queue, is_edited):
    if is_edited:
        queue.decide(2, DECISION, edited=message(POTASSIUM.replace("HH", "")))
    queue.decide(2, DECISION, state=State.RESOLVED if is_edited else State.DISCARDED)
    assert [row[2:] for row in shown(queue)] == [("7.3 mmol/L", "discarded")]


def test_an_erasure_deletes_the_content_and_leaves_a_notice(queue):
    queue.database.erase(NORA, built_in_schemas())
    assert shown(queue) == [("patient-uncertain", ERASED, "", "")]
    assert "7.3" not in repr(open_items(queue.database))


def test_a_history_of_single_held_messages_does_not_fill_the_inbox(database):
    queue, today = ReviewQueue(database), f"{NOW:%Y%m%d}".encode()
    for year in range(2001, 2013):
        original = message(POTASSIUM).replace(today, b"%d0301" % year)
        review_number = queue.hold(finding(b"%d" % year, kind=items.IDENTITY_CONFLICT, original=original))
    assert ranking.has_critical_result(queue.decide(review_number, DECISION, state=State.DISCARDED))
    assert len(open_items(database)) == OLD_RESULTS_PER_DAY_MAX
    queue.hold(finding(kind=items.IDENTITY_CONFLICT, original=message(POTASSIUM)))
    assert len(open_items(database)) == OLD_RESULTS_PER_DAY_MAX + 1
