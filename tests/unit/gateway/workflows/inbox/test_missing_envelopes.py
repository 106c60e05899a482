"""After a restore, the inbox waits for the records that its node has yet to fetch."""

import pytest

from consilium.database import following, inbox
from tests.unit.gateway.workflows.inbox.fixtures import letter, result
from tests.unit.gateway.workflows.inbox.practice import (
    ADA,
    FAMILY_DOCTOR,
    MOSS,
    NOW,
    PRACTICE,
    SENSITIVE,
    Practice,
)

SPECIMEN = {"resourceType": "Specimen"}
MINUTE_MS = 60_000


class RestoredPractice(Practice):
    """Only its specimens open until the repair ends, and only Dr. Moss may read sensitive records."""

    is_repaired = False

    async def readable(self, requester, record_ids):
        if requester.session.identity == MOSS:
            return set(record_ids)
        return await super().readable(requester, record_ids)

    async def read_some(self, *arguments):
        entries = await super().read_some(*arguments)
        return {
            key: entry for key, entry in entries.items() if self.is_repaired or entry.resource == SPECIMEN
        }

    async def repairing_ids(self, situation):
        return situation.unread_ids

    async def check_after(self, duration_ms):
        self.now_ms += duration_ms
        await self.checker.job.run_once()


@pytest.fixture
def practice(database):
    return RestoredPractice(database)


async def test_an_abnormal_result_and_a_letter_are_news_after_their_repair(practice):
    practice.do(following.start, FAMILY_DOCTOR)
    await practice.receive(result(NOW, 5.6, "H"), letter(NOW), SPECIMEN, author=PRACTICE)
    assert practice.kinds() == []
    practice.is_repaired = True
    await practice.check_after(MINUTE_MS)
    assert practice.kinds() == ["letter", "result"]
    assert not practice.do(inbox.has_checks, ADA)


async def test_a_record_for_a_colleague_does_not_repeat_the_reads_without_a_pause(practice):
    practice.do(following.start, FAMILY_DOCTOR)
    practice.anchor(letter(NOW), compartment=SENSITIVE)
    await practice.receive(result(NOW), SPECIMEN, author=PRACTICE)
    await practice.check_after(0)
    assert len(practice.requests) == 1


async def test_a_critical_result_appears_within_a_minute_of_a_long_repair(practice):
    await practice.receive(result(NOW, 7.1, "HH"), author=PRACTICE)
    for _ in range(15):
        await practice.check_after(60 * MINUTE_MS)
    assert not practice.do(inbox.of_patient, ADA)
    practice.is_repaired = True
    await practice.check_after(MINUTE_MS)
    assert [item.is_critical for item in practice.do(inbox.of_patient, ADA)] == [True]
