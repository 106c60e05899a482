"""A doctor who follows a patient learns when a system replaces only a document's file."""

import pytest

from consilium.database import following, inbox
from tests.unit.gateway.workflows.inbox.practice import ADA, FAMILY_DOCTOR, NOW, SENSITIVE, Practice

OTHER_HOSPITAL = bytes([9]) * 16


@pytest.fixture
def practice(database):
    practice = Practice(database)
    practice.do(following.start, FAMILY_DOCTOR)
    return practice


def binary(data):
    return {"resourceType": "Binary", "contentType": "text/plain", "data": data}


def letter(file_id):
    content = [{"attachment": {"contentType": "text/plain", "url": f"Binary/{file_id.hex()}"}}]
    return {
        "resourceType": "DocumentReference",
        "status": "current",
        "date": NOW.isoformat(),
        "content": content,
    }


def report(file_id):
    files = [{"url": f"https://gateway.example/fhir/Binary/{file_id.hex()}/_history/1"}]
    return {"resourceType": "DiagnosticReport", "status": "final", "presentedForm": files}


def changes(practice):
    return [(part.record, part.change) for item in practice.items() for part in item.parts]


@pytest.mark.parametrize("document", [letter, report])
async def test_each_replacement_reopens_the_acknowledged_item_once(practice, document):
    file_id = await practice.receive(binary("NSBtZw=="))
    document_id = await practice.receive(document(file_id))
    await practice.receive(letter(await practice.receive(binary("b3RoZXI="))))
    for data in ("MTAgbWc=", "MjAgbWc="):
        practice.acknowledge()
        file_id = await practice.receive(binary(data), replaces=file_id)
        assert changes(practice) == [(document_id, "corrected")]
    practice.acknowledge()
    practice.do(inbox.queue_check, inbox.Check(ADA, "repeated", practice.now_ms, file_id))
    await practice.checker.job.run_once()
    assert changes(practice) == []


async def test_a_letter_from_before_the_following_arrives_as_corrected(database):
    practice = Practice(database)
    file_id = await practice.receive(binary("NSBtZw=="))
    letter_id = await practice.receive(letter(file_id))
    practice.do(following.start, FAMILY_DOCTOR)
    await practice.receive(binary("MTAgbWc="), replaces=file_id)
    assert changes(practice) == [(letter_id, "corrected")]


@pytest.mark.parametrize(
    ("data", "options"),
    [("NSBtZw==", {}), ("MTAgbWc=", {"is_repair": True}), ("MTAgbWc=", {"compartment": SENSITIVE})],
)
async def test_the_same_content_a_repair_and_a_forbidden_file_are_no_news(practice, data, options):
    file_id = await practice.receive(binary("NSBtZw=="))
    await practice.receive(letter(file_id))
    practice.acknowledge()
    await practice.receive(binary(data), replaces=file_id, **options)
    assert changes(practice) == []


@pytest.mark.parametrize("document", [letter, report])
async def test_a_later_update_of_the_document_keeps_the_mark_and_is_no_news(practice, document):
    file_id = await practice.receive(binary("NSBtZw=="))
    document_id = await practice.receive(document(file_id), author=OTHER_HOSPITAL)
    await practice.receive(binary("MTAgbWc="), replaces=file_id)
    document_id = await practice.receive(document(file_id), author=OTHER_HOSPITAL, replaces=document_id)
    assert changes(practice) == [(document_id, "corrected")]
    practice.acknowledge()
    await practice.receive(
        document(file_id) | {"language": "en"}, author=OTHER_HOSPITAL, replaces=document_id
    )
    assert changes(practice) == []


@pytest.mark.parametrize("is_known", [True, False])
async def test_a_letter_is_found_at_the_end_of_a_large_import(database, is_known):
    practice, problems = Practice(database), [{"resourceType": "Condition"}] * 250
    file_id = (len(problems) + 1).to_bytes(16, "big")
    if is_known:
        practice.do(following.start, FAMILY_DOCTOR)
    await practice.receive(*problems, binary("NSBtZw=="), letter(file_id))
    practice.do(following.start, FAMILY_DOCTOR)
    await practice.receive(binary("MTAgbWc="), replaces=file_id)
    assert [change for _, change in changes(practice)] == ["corrected"]
    assert (len(practice.requests[-1]) == 3) == is_known
