"""Decisions about review items, from each source through the real ingestion queue to the ledger."""

from __future__ import annotations

import asyncio
import gzip
import json
from contextlib import closing
from dataclasses import replace

import pytest

from consilium.appkit.record_numbers import find_account
from consilium.client.operations.charts import linking
from consilium.gateway.workflows.review.actions import Reviewer
from consilium.gateway.workflows.review.merge_service import MergeService
from consilium.gateway.workflows.review.redirection import redirected
from consilium.ingest import backlog
from consilium.ingest.queue.api import Change
from consilium.ingest.readers.input_files import Reader
from consilium.ingest.review import items
from consilium.ingest.review.bundles import encode_changes
from consilium.ingest.review.files import ImportFindings
from consilium.ingest.review.items import Finding, State
from consilium.ingest.review.store import ReviewQueue
from consilium.ledger.errors import Refused
from consilium.runtime.clock import wall_ms
from tests.unit.gateway.workflows.review.review_service_fixtures import INES, NORA, office as office
from tests.unit.ingest import sources
from tests.unit.ingest.queue.pipeline_fixtures import (
    ADA,
    BOB,
    SOURCE,
    database_setting,  # noqa: F401 (fixtures)
    delivery,
    opened,  # noqa: F401 (fixtures)
    patient,
    pulse,
)
from tests.unit.ingest.readers.hl7v2.messages import message, result

pytestmark = [pytest.mark.integration, pytest.mark.extended]

MIXED_UP = INES | {3: NORA[3]}


async def test_a_result_with_the_wrong_patient_number_goes_to_the_assigned_account(office):
    nora, ines = await office.admit(NORA), await office.admit(INES)
    before = await office.count(nora, ines)
    assert "|W|" in await office.send(result(person=MIXED_UP))
    assert (await office.replay()).state is State.OPEN
    assert await office.count(nora, ines) == before

    await office.service.assign(1, ines, "The ward confirmed it", office.session)
    unfinished = office.queue.get(1)
    assert (await office.replayer.replay(unfinished)).is_complete  # A crash before the decision is stored.
    after = await office.count(nora, ines)
    assert (after[0], after[1] > before[1]) == (before[0], True)
    for _ in range(2):
        assert (await office.replay()).state is State.RESOLVED
    assert await office.count(nora, ines) == after

    assert "|W|" not in await office.send(result("9.1", person=NORA, number=2))
    assert (await office.count(ines))[0] == after[1], "the number still belongs to Nora"
    history = (await office.service.show(1))["decisions"]
    assert [(one["action"], one["reason"]) for one in history] == [
        ("replay", ""),
        ("assign", "The ward confirmed it"),
        ("replay", ""),
    ]
    assert history[0]["by"] == f"Ann ({'41' * 16})"
    await asyncio.gather(*office.trail._store_tasks)
    events = [one.decode() for one in office.trail.outbox.oldest(9).values()]
    assert len(events) == 7  # An action that concerns two patients has an event for each.
    assert any("assign, now open" in one and ines.hex() in one for one in events)
    assert not any("ward confirmed" in one or "Wardlow" in one for one in events)


async def test_confirming_the_patient_also_admits_their_later_messages(office):
    nora = await office.admit(NORA)
    await office.send(result(person=MIXED_UP))
    await office.service.assign(1, nora, "She has changed her name", office.session)
    before = await office.count(nora)
    assert (await office.replay()).state is State.RESOLVED
    assert await office.count(nora) > before
    assert "|W|" not in await office.send(result("9.1", person=MIXED_UP, number=2))


async def test_an_edited_original_is_replayed_and_a_discarded_item_can_be_replayed(office):
    await office.admit(NORA)
    sent = result(person=MIXED_UP)
    await office.send(sent)
    await office.service.edit(1, b"no message", "A slip")
    assert (await office.replay()).state is State.OPEN
    await office.service.edit(1, result(person=INES).encode(), "The right number")
    with pytest.raises(Refused, match=r"review\.no_reason"):
        await office.service.discard(1, " ")
    await office.service.discard(1, "By mistake")
    with pytest.raises(Refused, match=r"review\.wrong_action"):
        await office.service.discard(1, "Again")
    assert (await office.replay()).state is State.RESOLVED
    assert len(list(office.wallets.accounts())) == 2
    assert office.queue.original(1) == sent.encode()


async def test_a_confirmed_merge_closes_once_the_accounts_are_linked(office):
    nora, ines = await office.admit(NORA), await office.admit(INES)
    wallet = office.wallets.of_account(nora).open(str)[0]
    for number in (1, 2):
        await office.send(message("ADT^A40", f"MRG|{INES[3]}", person=NORA, number=number))
    shown = await office.service.show(1)
    assert (shown["merge"]["surviving"], shown["merge"]["other"]) == ([nora.hex()], [ines.hex()])
    assert (await office.service.reject(1, "They are sisters")).state is State.DISCARDED
    assert not await linking.links_of(office.session, wallet)
    waiting = await office.service.confirm(2, "Same card", office.session)
    assert waiting.state is State.OPEN
    assert "consilium patients link --node" in waiting.decisions[-1].outcome
    await linking.link(office.session, wallet, office.wallets.of_account(ines).open(str)[0])
    await office.hospital.care.tick()
    assert (await office.service.confirm(2, "Linked", office.session)).state is State.RESOLVED


async def test_a_confirmed_change_of_medical_record_number_keeps_the_patients_account(office):
    nora = await office.admit(NORA)
    renumbered = NORA | {3: "60417^^^ELM^MR"}
    await office.send(message("ADT^A47", f"MRG|{NORA[3]}", person=renumbered))
    await office.service.confirm(1, "Admissions renumbered her", office.session)
    await office.send(result(person=renumbered))
    assert list(office.wallets.accounts()) == [nora]


async def test_a_reviewer_can_reassign_held_changes_to_another_patient(office):
    ada, bob = [(await office.hospital.road.take(delivery(one))).patients[0] for one in (ADA, BOB)]
    await office.hospital.bring(ADA)
    await office.hospital.bring(BOB)
    other = patient(name=[{"family": "Babbage"}], birthDate="1791-12-26")
    original = encode_changes([("Patient/1", other), ("Observation/7", pulse(61))])
    office.queue.hold(
        Finding(b"1", items.IDENTITY_CONFLICT, SOURCE, "", items.CHANGES, original, accounts=[ada])
    )
    assert (await office.replay()).state is State.OPEN
    with pytest.raises(Refused, match=r"records\.not_a_patient"):
        await office.service.assign(1, office.session.identity, "No patient", office.session)
    await office.service.assign(1, bob, "It is Bob's", office.session)
    assert (await office.replay()).state is State.RESOLVED
    assert await office.count(ada, bob) == [1, 2]
    office.queue.hold(
        Finding(b"2", items.IDENTITY_CONFLICT, SOURCE, "", items.CHANGES, original, accounts=[ada])
    )
    await office.service.assign(2, ada, "It is Ada after all", office.session)
    assert (await office.replay(2)).state is State.RESOLVED


def test_a_redirection_changes_only_the_references_to_the_patient():
    raw = pulse(61, note=[{"text": '"reference": "Patient/1"'}], performer=[{"reference": "Practitioner/1"}])
    raw = raw.replace(b'"valueInteger": 61', b'"valueQuantity": {"value": 1.50}')
    (change,) = redirected([ADA, Change("Observation/7", raw)], bytes(16))
    assert change.resource == raw.replace(
        b'{"reference": "Patient/1"}', b'{"reference": "Patient/%s"}' % (b"0" * 32)
    )
    with pytest.raises(Refused, match=r"bundle\.several_patients"):
        redirected([Change("a", pulse(61)), Change("b", pulse(62, "8", "Patient/2"))], bytes(16))


@pytest.mark.parametrize("first_subject", [{"display": "Ada Lovelace"}, {"reference": "Patient/1"}])
def test_a_redirection_does_not_join_patients_who_are_named_without_a_reference(first_subject):
    first, second = (
        Change("a", pulse(61, subject=first_subject)),
        Change("b", pulse(62, "8", subject=first_subject)),
    )
    assert all(
        b"Patient/" + b"0" * 32 in change.resource for change in redirected([first, second], bytes(16))
    )
    stranger = Change("b", pulse(62, "8", subject={"display": "Charles Babbage"}))
    with pytest.raises(Refused, match=r"bundle\.several_patients"):
        redirected([first, stranger], bytes(16))


async def test_a_file_with_an_invalid_entry_is_held_for_review_and_fully_imported_after_an_edit(
    office, tmp_path
):
    def bundle(status: object) -> bytes:
        resources = (patient(), pulse(61), pulse(62, "8", status=status))
        entries = [{"resource": json.loads(one)} for one in resources]
        return json.dumps({"resourceType": "Bundle", "type": "collection", "entry": entries}).encode()

    path = tmp_path / "ada.json"
    path.write_bytes(bundle(7))
    with closing(Reader()) as reader:
        read = reader.read([path])
        ImportFindings(office.queue, read, [path], {}).hold(read.outcomes, [])
    (item,) = office.queue.page()
    assert (item.kind, office.queue.original(1)) == (items.PARTLY_CONVERTED, bundle(7))
    assert "status" in item.description.details[0].location
    assert (await office.replay()).state is State.OPEN
    (ada,) = office.wallets.accounts()
    assert await office.count(ada) == [2]
    await office.service.edit(1, bundle("final"), "Corrected the status")
    assert (await office.replay()).state is State.RESOLVED
    assert await office.count(ada) == [3]


async def test_each_invalid_file_in_a_folder_is_held_with_its_own_original(office, tmp_path):
    (folder := tmp_path / "export").mkdir()
    for name, contents in {
        "a.json": b"{1",
        "a.json.gz": gzip.compress(b"{2"),
        "c.json": b"{3",
        "d.json": b"{4",
    }.items():
        (folder / name).write_bytes(contents)
    with closing(Reader()) as reader:
        read = reader.read([folder])
        ImportFindings(office.queue, read, [folder], {}).hold(read.outcomes[1:3], [])
    assert [office.queue.original(one.number) for one in office.queue.page()] == [b"{2", b"{3"]


async def test_the_backlog_counts_items_and_stuck_writes(opened, monkeypatch):  # noqa: F811
    async with opened(records=False) as hospital:
        await hospital.road.take(delivery(ADA))
        ReviewQueue(hospital.database).hold(Finding(b"1", items.MERGE, "lab", "", items.NO_ORIGINAL, b""))
        fresh = backlog.backlog_of(hospital.database.config)
        assert (fresh.review.kinds, fresh.pending, fresh.stuck) == ({items.MERGE: 1}, 1, 0)
        monkeypatch.setattr(backlog, "wall_ms", lambda: wall_ms() + 2 * backlog.STUCK_AFTER_MS)
        assert backlog.backlog_of(hospital.database.config) == replace(fresh, stuck=1)


async def test_a_confirmed_merge_of_two_accounts_takes_effect_at_once_and_an_unlink_undoes_it(office):
    nora, ines = await office.admit(NORA), await office.admit(INES)
    merges = MergeService(office.queue, office.session, Reviewer("Ann"), None)
    await office.send(message("ADT^A40", f"MRG|{INES[3]}", person=NORA))
    await office.service.confirm(1, "Same card", office.session)
    assert (await merges.patient_of(ines)).accounts == (nora, ines)
    await office.send(message("ADT^A37", f"PID|2||{INES[3]}", person=NORA, number=2))
    await office.service.confirm(2, "They are sisters", office.session)
    assert (await merges.patient_of(ines)).accounts == (ines,)


async def test_after_an_undo_a_merged_number_no_longer_reaches_the_account(office):
    await office.admit(NORA)
    renumbered = NORA | {3: "60417^^^ELM^MR"}
    await office.send(message("ADT^A40", f"MRG|{NORA[3]}", person=renumbered))
    await office.service.confirm(1, "Admissions merged them", office.session)
    await MergeService(office.queue, office.session, Reviewer("Ann"), None).undo(1, "They are two people")
    await office.send(result(person=renumbered))
    assert len(list(office.wallets.accounts())) == 2


@pytest.mark.parametrize("retired_details", [{5: NORA[5]}, {}], ids=["same name", "another name"])
async def test_a_result_with_both_merged_numbers_is_recorded_and_an_undo_asks_about_it(
    office, retired_details
):
    duplicate = INES | retired_details
    accounts = await office.admit(NORA), await office.admit(duplicate)
    await office.send(message("ADT^A40", f"MRG|{INES[3]}", person=NORA))
    await office.service.confirm(1, "Same card", office.session)
    before = await office.count(*accounts)
    both_numbers = NORA | {3: f"{NORA[3]}~{INES[3]}"}
    assert "|W|" not in await office.send(message("ADT^A08", person=both_numbers, number=2))
    assert "|W|" not in await office.send(result(person=both_numbers, number=3))
    after = await office.count(*accounts)
    assert (after[0] > before[0], after[1]) == (True, before[1])
    await MergeService(office.queue, office.session, Reviewer("Ann"), None).undo(1, "They are two people")
    (question,) = [item for item in office.queue.page() if item.kind == items.MERGE_UNDONE]
    assert f"account {accounts[0].hex()}" in {detail.location for detail in question.description.details}
    assert "|W|" not in await office.send(result("9.1", person=duplicate, number=4))
    final = await office.count(*accounts)
    assert (final[0], final[1] > after[1]) == (after[0], True)


@pytest.mark.parametrize("way_in", ["file", "rest", "connector"])
async def test_fhir_with_both_merged_numbers_is_recorded_and_teaches_neither_account_the_other_number(
    office, way_in
):
    senders, people = sources.Sources(office.hospital), [sources.person("100"), sources.person("200")]
    await senders.file(sources.export(people[0]))
    await senders.file(sources.export(people[1]))
    kept, retired = map(senders.account, people)
    merges = MergeService(office.queue, office.session, Reviewer("Ann"), None)
    await merges.merge(kept, retired, "Same passport")
    before = await office.count(kept, retired)
    identifiers = [*people[1]["identifier"], *people[0]["identifier"]]
    resources = (
        sources.person("300") | {"identifier": identifiers},
        sources.observation("o1", 61, subject="p300"),
    )
    await (
        senders.file(sources.export(*resources)) if way_in == "file" else getattr(senders, way_in)(*resources)
    )
    await senders.drain()
    after = await office.count(kept, retired)
    assert (after[0] > before[0], after[1], office.queue.page()) == (True, before[1], [])
    await merges.undo(1, "They are cousins")
    for account, number in ((kept, "100"), (retired, "200")):
        assert find_account(office.queue.database, [f"urn:oid:1.2.3.4|A-{number}-77"]) == account
