"""A sender whose ADT messages have only the changed diagnoses loses none of them silently."""

import pytest

from consilium.client.operations.charts.erasure import erasures_of
from consilium.config.sections.gateway import Hl7Sender
from consilium.ingest.matching.conflicts import UNCERTAIN_TARGET
from consilium.ingest.matching.sender_instructions import OMITTED_DIAGNOSIS
from consilium.ingest.readers.hl7v2.profiles import SenderProfiles
from consilium.ingest.review.store import ReviewQueue
from tests.unit.ingest.correction_cases import adt, iam
from tests.unit.ingest.list_fixtures import names
from tests.unit.ingest.queue.pipeline_fixtures import database_setting as database_setting, opened as opened
from tests.unit.ingest.repair_fixtures import repair, send
from tests.unit.ingest.sources import Sources

VISIT = f"PV1|1|I{'|' * 17}V1"
routes = pytest.mark.parametrize("route", ["mllp", "file"])


def messages(story, code="", is_numbered=False):
    """Return a message for each word, such as `A:asthma,D:gout`, which adds asthma and deletes gout."""

    def segment(entry):
        action, name = entry.split(":")
        return f"DG1|1||{code or name}^{name}^L{'|' * 17}{f'id-{name}' if is_numbered else ''}|{action}"

    return [adt(hour, VISIT, *map(segment, word.split(","))) for hour, word in enumerate(story.split(), 1)]


def sources_of(hospital, diagnosis_lists):
    return Sources(hospital, SenderProfiles([Hl7Sender(diagnosis_lists=diagnosis_lists)]))


def notice_count(sources, text="diagnosis_lists"):
    return sum(text in item.description.message for item in ReviewQueue(sources.database).page())


@pytest.mark.parametrize("route", ["mllp", "file", "one file"])
@pytest.mark.parametrize(("code", "is_numbered"), [("", False), ("99999", False), ("99999", True)])
async def test_a_change_affects_only_its_diagnosis(opened, route, code, is_numbered):
    story = messages("A:asthma,A:gout A:mumps U:gout D:asthma", code, is_numbered)
    async with opened() as hospital:
        sources = sources_of(hospital, "changes")
        await send(sources, route.removeprefix("one "), *(["\r".join(story)] if "one" in route else story))
        assert (await names(sources, "Condition"), notice_count(sources)) == (["gout", "mumps"], 0)


@routes
async def test_a_sender_of_changes_can_withdraw_its_whole_list(opened, route):
    async with opened() as hospital:
        sources = sources_of(hospital, "changes")
        await send(sources, route, *messages("A:asthma A:gout"), adt(3, VISIT, 'DG1|1||""'))
        assert await names(sources, "Condition") == []


@routes
@pytest.mark.parametrize(
    ("diagnosis_lists", "story", "remaining_names", "expected_notice_count"),
    [
        ("", "A:asthma,A:gout A:mumps", ["mumps"], 2),
        ("", "A:asthma,A:gout D:asthma", [], 1),
        ("", "A:asthma,A:gout D:asthma,U:gout", ["gout"], 0),
        ("", ":asthma,:gout :mumps", ["mumps"], 0),
        ("whole", "A:asthma,A:gout A:mumps", ["mumps"], 0),
    ],
)
async def test_staff_learn_what_a_message_with_action_codes_omits(
    opened, route, diagnosis_lists, story, remaining_names, expected_notice_count
):
    async with opened() as hospital:
        sources = sources_of(hospital, diagnosis_lists)
        await send(sources, route, *messages(story))
        assert await names(sources, "Condition") == remaining_names
        assert notice_count(sources) == expected_notice_count


async def test_a_deletion_erases_no_omitted_diagnosis(opened):
    first_list, deletion = messages("A:asthma,A:gout D:asthma")
    async with opened() as hospital:
        sources = Sources(hospital)
        await send(sources, "mllp", first_list)
        record_ids = {
            resource["code"]["coding"][0]["code"]: line.record
            for line, resource in await sources.chart("Condition")
        }
        await send(sources, "mllp", deletion)
        requests = await erasures_of(sources.session, sources.account())
        requested_ids = {record_id for _, request in requests for record_id in request.records}
        assert [name for name, record_id in record_ids.items() if record_id in requested_ids] == ["asthma"]


@routes
@pytest.mark.parametrize(
    ("code", "story", "remaining_names"),
    [
        ("", "A:asthma D:asthma,A:asthma", ["asthma"]),
        ("", "A:asthma,A:gout,D:asthma", ["gout"]),
        ("", "A:asthma,U:asthma", ["asthma"]),
        ("99999", "A:asthma D:asthma,A:gout", ["gout"]),
        ("99999", "A:mumps,A:asthma D:mumps A:gout,A:mumps", ["asthma", "gout", "mumps"]),
        ("99999", "A:asthma,A:gout D:asthma D:gout", []),
        ("99999", "A:asthma A:gout D:asthma A:mumps", ["gout", "mumps"]),
    ],
)
async def test_changes_apply_in_order_and_outlast_a_repair(opened, route, code, story, remaining_names):
    async with opened() as hospital:
        sources = sources_of(hospital, "changes")
        await send(sources, route, *messages(story, code))
        assert await names(sources, "Condition") == remaining_names
        await repair(sources)
        assert await names(sources, "Condition") == remaining_names


@routes
@pytest.mark.parametrize(
    ("segment", "remaining_names", "expected_notice_count"),
    [
        (f'DG1|1||asthma^asthma^L|""{"|" * 16}id-asthma|U', ["asthma", "gout"], 0),
        (f'DG1|1||""{"|" * 17}id-asthma|D', ["gout"], 0),
        (f"DG1|1{'|' * 19}id-asthma|D", ["gout"], 0),
        (f"DG1|1{'|' * 19}id-asthma|D\rDG1|2||mumps^mumps^L{'|' * 17}id-asthma|A", ["gout", "mumps"], 0),
        (f"DG1|1||asthma^asthma^L{'|' * 18}D", ["asthma", "gout"], 1),
    ],
)
async def test_a_change_can_omit_parts_of_a_numbered_diagnosis(
    opened, route, segment, remaining_names, expected_notice_count
):
    async with opened() as hospital:
        sources = sources_of(hospital, "changes")
        await send(sources, route, *messages("A:asthma,A:gout", is_numbered=True), adt(2, VISIT, segment))
        assert await names(sources, "Condition") == remaining_names
        assert notice_count(sources, UNCERTAIN_TARGET) == expected_notice_count


@pytest.mark.parametrize("route", ["mllp", "file", "one file"])
async def test_staff_learn_of_an_older_diagnosis_that_never_reaches_the_chart(opened, route):
    story = messages("A:asthma A:gout")
    async with opened() as hospital:
        sources = Sources(hospital)
        await send(
            sources, route.removeprefix("one "), *(["\r".join(story)] if "one" in route else story[::-1])
        )
        assert (await names(sources, "Condition"), notice_count(sources)) == (["gout"], 1)


@routes
async def test_a_sender_can_delete_two_allergies_with_one_code(opened, route):
    async with opened() as hospital:
        sources = Sources(hospital)
        both = iam(1, "A") + "\rIAM|2|DA|99999^B^L|SV|Swelling|A"
        await send(sources, route, both, iam(2, "A", "D"), iam(3, "B", "D"))
        assert await names(sources, "AllergyIntolerance") == []


@pytest.mark.parametrize("story", ["D:gout A:gout", "D:gout,A:mumps :gout", "A:gout,A:mumps U:gout"])
async def test_the_last_of_a_files_lists_counts_if_their_times_are_equal(opened, story):
    async with opened() as hospital:
        sources = Sources(hospital)
        await send(sources, "file", "\r".join(messages(word)[0] for word in story.split()))
        assert await names(sources, "Condition") == ["gout"]


async def test_the_sdk_reports_a_displaced_diagnosis(opened):
    first_list, addition = messages("A:asthma A:gout")
    async with opened() as hospital:
        sources = Sources(hospital)
        await send(sources, "mllp", first_list)
        result = await sources.sdk(addition.encode())
        assert [entry.partition(": ")[2] for entry in result.unapplied] == [OMITTED_DIAGNOSIS]
