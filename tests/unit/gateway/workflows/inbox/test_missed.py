"""The records that a follower has missed are tried again only if somebody may now read them."""

from types import SimpleNamespace

import pytest

from consilium.client.operations.network.history import RecordLine
from consilium.database import following
from consilium.database.inbox import Check
from consilium.gateway.workflows.inbox.missed import missed_checks
from consilium.gateway.workflows.inbox.reader import Situation, audiences_of, new_records
from consilium.gateway.workflows.inbox.reading import Reading
from consilium.ingest.matching.following_events import NEWS_MS_MAX
from tests.unit.gateway.workflows.inbox.fixtures import result
from tests.unit.gateway.workflows.inbox.practice import (
    ADA,
    FAMILY_DOCTOR,
    GENERAL,
    HOSPITAL,
    LEE,
    MOSS,
    NOW,
    NOW_MS,
    PRACTICE,
    SENSITIVE,
    Practice,
)

OLD_ID, GENERAL_ID, SENSITIVE_ID = (bytes([number]) * 16 for number in (21, 22, 23))


def next_check(read_ids):
    """Return what is missed after a check that has listed two new records, but not one that was missed earlier."""
    lines = {
        record_id: RecordLine(record_id, compartment, b"bundle", 0, 2, HOSPITAL, NOW_MS, b"", True)
        for record_id, compartment in ((GENERAL_ID, GENERAL), (SENSITIVE_ID, SENSITIVE))
    }
    earlier = Check(
        ADA,
        "missed",
        NOW_MS - 1,
        audience=f"{LEE.hex()}/",
        missed=(OLD_ID,),
        missed_compartments=(SENSITIVE,),
    )
    related = SimpleNamespace(is_whole_chart=False)
    situation = Situation(ADA, [earlier], [FAMILY_DOCTOR], False, [], 0, lines, [GENERAL], related=related)
    entries = dict.fromkeys(read_ids, SimpleNamespace(resource={}))
    reading = Reading(
        ADA, PRACTICE, audiences_of(situation)[0], lines, [GENERAL], new_records(lines, lines), {}, entries
    )
    ((check, due_ms),) = missed_checks(situation, [reading], NOW_MS, ())
    return check, due_ms


def test_a_new_result_keeps_the_missed_records_without_trying_them():
    check, due_ms = next_check([GENERAL_ID])
    assert (check.missed, check.missed_compartments) == ((OLD_ID, SENSITIVE_ID), (SENSITIVE,))
    assert due_ms == NOW_MS + NEWS_MS_MAX


def test_a_read_in_the_compartment_of_a_missed_record_tries_it_again():
    check, due_ms = next_check([GENERAL_ID, SENSITIVE_ID])
    assert (check.missed, check.missed_compartments, due_ms) == ((OLD_ID,), (), 0)


@pytest.mark.parametrize(("sensitive_readers", "check_count"), [((), 1), ((MOSS,), 2)])
async def test_a_second_check_runs_only_if_a_colleague_may_read_the_rest(
    database, sensitive_readers, check_count
):
    async def readable(requester, record_ids):
        may_read_all = requester.session.identity in sensitive_readers
        return {record_id for record_id in record_ids if may_read_all or record_id != sensitive_id}

    async def situation(patient, checks):
        runs.append(checks)
        return await look_up(patient, checks)

    practice = Practice(database)
    practice.do(following.start, FAMILY_DOCTOR)
    runs, look_up = [], practice.situation
    practice.readable, practice.situation = readable, situation
    practice.anchor(result(NOW, 6.9, "HH"))
    sensitive_id = practice.anchor(result(NOW, 7.5, "HH"), compartment=SENSITIVE)
    for _ in range(3):
        await practice.checker.job.run_once()
    assert len(runs) == check_count
    assert ({sensitive_id} in practice.requests) == bool(sensitive_readers)
