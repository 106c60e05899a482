"""A trial from its beginning to its report, on one node in memory: who sees what, and what is refused on the way."""

from __future__ import annotations

from collections import Counter
from pathlib import Path

import msgspec
import pytest

from consilium.appkit import StoreLocation
from consilium.applications.trials import client
from consilium.applications.trials.cli import output
from consilium.applications.trials.client import (
    data_entry,
    emergency,
    queries,
    results,
    safety,
    unblinded,
)
from consilium.applications.trials.contract import randomisation
from consilium.applications.trials.contract.trial import Apart
from consilium.applications.trials.database.schema import SCHEMA
from consilium.applications.trials.database.store import Person, SiteLog
from consilium.applications.trials.model import audit_trail
from consilium.applications.trials.tests.client_fixtures import (
    OUTCOMES,
    begun,
    drawn,
    enrolled,
    known_as,
    running,
)
from consilium.config.simulated_clock import reach
from consilium.contracts.kernel.calendar import is_quarter_day
from consilium.testkit.memory.network import DAY_MS, code_of, later, network, staff
from tests.support import lost_work
from tests.support.replaced_keys import replace_keys


async def test_a_blinded_trial_runs_from_enrolment_to_the_final_report(tmp_path: Path) -> None:
    async with running() as (care, made):
        slips = [await enrolled(care, made) for _ in range(5)]
        for place, own in enumerate(slips):
            await client.randomise(care.south, own.participant, place % 2)
        assert await client.assign(care.west, made) == [one.participant for one in slips]
        told = {one.participant: (await unblinded.arm(care.west, one.participant)).arm for one in slips}
        assert await code_of(unblinded.arm(care.south, slips[0].participant)) == "letters.not_yours"
        async with SiteLog(tmp_path / "south.book") as book:
            for own in slips:
                await data_entry.enter(care.south, book, own.participant, "pain", "6", by="Dr Lee")
            await data_entry.correct(care.south, book, 1, "4", by="Dr Lee", reason="misread")
            await client.record(care.south, made, book)
        entries = await data_entry.read(care.north, made, care.south.identity)
        assert [one.value for one in audit_trail.current(entries)] == ["4", "6", "6", "6", "6"]
        assert [one.value for one in audit_trail.history(entries, 6)] == ["6", "4"]
        assert await code_of(results.look(care.west, made)) == "trials.unknown"
        await client.interim(care.west, made)
        (row,) = await results.look(care.west, made)  # the monitors, on the way
        assert {arm: one.values for arm, one in row.arms.items()} == Counter(told.values())
        assert await code_of(results.look(care.north, made)) == "trials.unknown"
        assert await code_of(client.reveal(care.north, made)) == "trials.no_plan"
        await client.plan(care.north, made, b"We compare the means.")
        await client.lock(care.north, made)
        height = care.node.executor.store.tip.height
        assert await code_of(client.report(care.north, made, b"It helps.", OUTCOMES)) == "trials.not_ready"
        assert care.node.executor.store.tip.height == height  # nothing is published
        for session in (
            care.north,
            care.west,
        ):  # The seeds were committed and encrypted under the earlier keys.
            await replace_keys(care, session)
        await client.reveal(care.north, made)
        assert await code_of(unblinded.check(care.west, made)) == "trials.not_ready"
        await client.reveal(care.west, made, care.south.identity)  # the keeper, for who does not
        assert (await unblinded.check(care.south, made)).arms == told
        other = client.report(care.north, made, b"They walk further.", ["walking distance"])
        assert await code_of(other) == "trials.other_outcomes"
        await client.report(care.north, made, b"It helps.", OUTCOMES)
        assert (await queries.course(care.south, made)).reports == 1


async def test_the_accounting_lists_entries_that_were_sent_before_the_participant_was_linked(
    tmp_path, monkeypatch
) -> None:
    logged = []

    async def log_disclosure(session, disclosure, patients):
        logged.append((disclosure.recipient, patients))

    monkeypatch.setattr(client, "log_disclosure", log_disclosure)  # The site runs no validator here.
    async with running() as (care, made):
        own, petra = await enrolled(care, made), care.petra.identity
        async with SiteLog(tmp_path / "south.book") as book:
            await data_entry.enter(care.south, book, own.participant, "pain", "6", by="Dr Lee")
            await client.record(care.south, made, book)
            await book.save_person(Person(participant=own.participant, name="P01", patient=petra))
            assert await client.record(care.south, made, book) == []
        assert logged == [(care.north.identity, [petra]), (care.west.identity, [petra])]


async def test_entering_the_same_value_twice_records_it_once(tmp_path: Path) -> None:
    async with running() as (care, made):
        own = await enrolled(care, made)
        async with SiteLog(tmp_path / "south.book") as book:
            what = care.south, book, own.participant, "pain"
            await data_entry.enter(*what, "6", by="Dr Lee")
            assert await code_of(data_entry.enter(*what, "6", by="Dr Lee")) == "trials.entered_already"
            assert await code_of(data_entry.enter(*what, "5", by="Dr Lee")) == "trials.entered_already"
            for _ in range(2):
                assert (
                    await data_entry.correct(care.south, book, 1, "5", by="Dr Lee", reason="misread")
                ).number == 2
            others = data_entry.enter(care.north, book, own.participant, "weight", "70", by="Dr Lee")
            assert await code_of(others) == "trials.not_yours"
            other, _ = await client.begin(care.west, care.north.identity, None)
            await client.admit(care.west, other, care.south.identity)
            assert await code_of(client.record(care.south, other, book)) == "trials.bad_book"
        for paper in ("protocol", "form"):
            version, _ = await client.submit(care.north, made, paper, b"Something new.")
            assert (
                await code_of(client.submit(care.north, made, paper, b"Something new.")) == "trials.not_next"
            )
            assert (await client.submit(care.north, made, paper, b"Something newer."))[0] == version + 1


async def test_drawing_the_list_before_both_seeds_are_committed_fails() -> None:
    async with network() as care:
        care.share_writes()
        made, _ = await client.begin(care.north, care.south.identity, drawn(care), numbered=False)
        assert await code_of(client.draw(care.west, made)) == "trials.unknown"


async def test_no_data_is_added_after_a_participant_withdraws_through_another_member(tmp_path: Path) -> None:
    async with running() as (care, made):
        own = await enrolled(care, made)
        async with SiteLog(tmp_path / "south.book") as book:
            await data_entry.enter(care.south, book, own.participant, "pain", "6", by="Dr Lee")
            await client.leave(care.west, own.leave(care.north.chain_id, until_ms=later(care)))
            more = data_entry.enter(care.south, book, own.participant, "pain", "5", by="Dr Lee")
            assert await code_of(more) == "trials.left"
            await client.record(care.south, made, book)  # what was there stays
        assert len(await data_entry.read(care.north, made, care.south.identity)) == 1


async def test_emergency_unblinding_works_offline_and_is_recorded_later(tmp_path: Path) -> None:
    async with running() as (care, made):
        own = await enrolled(care, made)
        await client.randomise(care.south, own.participant)
        await client.assign(care.west, made)
        assert await emergency.stock(care.west, made, tmp_path) == 1
        assert await emergency.stock(care.west, made, tmp_path) == 0
        at_ms, wallet = care.west.clock_ms, care.west.wallet
        care.rpc.fail["state"] = [AssertionError("no node is asked")]
        with pytest.raises(Exception, match="say in a few words"):
            emergency.open_now(tmp_path, wallet, own.participant, " ", at_ms)
        (tmp_path / emergency.LOG).write_bytes(b'{"participant":"')  # a power cut, at the opening before
        found = emergency.open_now(tmp_path, wallet, own.participant, "overdose", at_ms)
        care.rpc.fail.clear()
        assert found.arm == (await unblinded.arm(care.west, own.participant)).arm
        assert await client.unblind(care.west, tmp_path) == [own.participant]
        assert await client.unblind(care.west, tmp_path) == []
        entry = await care.north.state(randomisation.OPENINGS, own.participant)
        assert entry.hour_ms % randomisation.HOUR_MS == 0
        assert (await queries.course(care.north, made)).opened == 1
        assert await code_of(client.unblind(care.west, tmp_path / "typo")) == "trials.unknown"

        reaction, _ = await client.alert(care.north, made, fatal=True)
        report = "Liver failure on day 3. " * 200
        assert await code_of(client.notify(care.north, reaction, report * 5)) == "trials.bad_text"
        await client.notify(care.north, reaction, report)
        for reader, texts in (
            (care.south, [report, "overdose"]),
            (care.north, [report, None]),
            (care.west, [None, "overdose"]),
        ):
            seen = output.safety(await safety.look(reader, made), at_ms).value
            assert [seen["reactions"][0]["report"], seen["openings"][0]["reason"]] == texts


async def test_a_person_cannot_enrol_in_two_mutually_exclusive_trials() -> None:
    async with running(numbered=True) as (care, first):
        second = await begun(care, numbered=True, apart=[Apart(first, 30)])
        ann = known_as("ann")
        own = await enrolled(care, first, ann)
        assert await code_of(enrolled(care, first, ann)) == "trials.enrolled_already"
        assert await code_of(enrolled(care, second, ann)) == "trials.elsewhere"
        await enrolled(care, second, known_as("bob"))
        assert await code_of(enrolled(care, first, known_as("bob"))) == "trials.elsewhere"
        await enrolled(care, first, known_as("cleo"))
        await client.lock(care.north, first)
        assert await code_of(enrolled(care, second, known_as("cleo"))) == "trials.elsewhere"
        assert await code_of(begun(care, apart=[Apart(bytes(16), 30)])) == "trials.unknown"
        await client.leave(care.west, own.leave(care.north.chain_id, until_ms=later(care)))
        assert await code_of(enrolled(care, second, ann)) == "trials.elsewhere"
        care.node.clock.wall_ms += 30 * DAY_MS + 60_000
        await reach([care.north], care.node.clock.now_ms())
        await care.catch_up()
        await enrolled(care, second, ann)
        await enrolled(care, second, known_as("cleo"))


async def test_consent_on_coming_of_age_is_required_and_stays_off_the_ledger(tmp_path: Path) -> None:
    async with running() as (care, made):
        own = await enrolled(care, made)
        before = care.node.executor.store.tip.height
        async with SiteLog(tmp_path / "south.book") as book:
            await book.save_person(Person(participant=own.participant, name="P01", of_age_ms=later(care)))
            early = data_entry.grown(care.south, book, own.participant, by="Dr Lee")
            assert await code_of(early) == "trials.not_of_age"
            await book.save_person(Person(participant=own.participant, name="P01", of_age_ms=later(care, -1)))
            late = data_entry.enter(care.south, book, own.participant, "pain", "6", by="Dr Lee")
            assert await code_of(late) == "trials.of_age"
            adult = await data_entry.grown(care.south, book, own.participant, by="Dr Lee")
            await data_entry.enter(care.south, book, own.participant, "pain", "6", by="Dr Lee")
            assert care.node.executor.store.tip.height == before
            assert is_quarter_day(data_entry.own_consent(book, own.participant).body.act.not_after)
            await client.consent(care.south, data_entry.own_consent(book, own.participant))
        assert (await queries.participant(care.north, own.participant)).key == own.signing.public
        await care.pass_time(3 * DAY_MS + 60_000)
        assert (await queries.participant(care.north, own.participant)).key == adult.signing.public
        assert await queries.waiting_replacement(care.north, own.participant) is None
        assert (
            await code_of(client.leave(care.west, own.leave(care.north.chain_id, until_ms=later(care))))
            == "carried.bad_signature"
        )
        assert (await queries.participant_for_key(care.west, adult))[0] == own.participant
        gone = adult.leave(care.north.chain_id, until_ms=later(care), participant=own.participant)
        await client.leave(care.west, gone)
        assert (await queries.participant(care.north, own.participant)).state == "left"


async def test_an_entry_must_be_signed_by_staff_of_the_site(tmp_path: Path) -> None:
    async with running() as (care, made):
        lee, stranger = await staff(care.south, "lee"), await staff(care.north, "stranger")
        own = await enrolled(care, made)
        async with SiteLog(tmp_path / "south.book") as book:
            what = care.south, book, own.participant
            one = await data_entry.enter(*what, "pain", "6", by="Dr Lee", signer=lee)
            forged = msgspec.structs.replace(one, number=2, value="1")
            assert await code_of(book.add(forged)) == "trials.broken_trail"
            await client.record(care.south, made, book)
            assert len(await data_entry.read(care.north, made, care.south.identity)) == 1
            await data_entry.enter(*what, "pain again", "7", by="Dr Lee", signer=stranger)
            await client.record(care.south, made, book)
        refused = data_entry.read(care.north, made, care.south.identity)
        assert await code_of(refused) == "trials.broken_trail"


async def test_retrying_an_interrupted_batch_submits_it_only_once(tmp_path: Path) -> None:
    async with running() as (care, made):
        own = await enrolled(care, made)
        async with SiteLog(tmp_path / "south.book") as book:
            await data_entry.enter(care.south, book, own.participant, "pain", "6", by="Dr Lee")
            care.rpc.fail["letters.leave"] = [ConnectionError("the line breaks")]
            with pytest.raises(ConnectionError):
                await client.record(care.south, made, book)
        async with SiteLog(tmp_path / "south.book") as book:
            assert await client.record(care.south, made, book) == []
        async with SiteLog(tmp_path / "older.book") as older:
            assert await code_of(client.record(care.south, made, older)) == "trials.bad_book"
        assert len(await data_entry.read(care.north, made, care.south.identity)) == 1


async def test_entries_that_a_restore_has_lost_come_back_before_the_next_one(tmp_path: Path) -> None:
    async with running() as (care, trial_id):
        participant = (await enrolled(care, trial_id)).participant
        async with SiteLog(tmp_path / "south.book") as site_log:
            await data_entry.enter(care.south, site_log, participant, "pain", "6", by="Dr Lee")
            await client.record(care.south, trial_id, site_log)
        with StoreLocation(tmp_path / "restored").open(SCHEMA) as database:
            assert "batch of trial data" in {
                loss["kind"] for loss in lost_work.compare(care, database, care.south.identity)
            }
            async with SiteLog.of_trial(database, trial_id) as site_log:
                await data_entry.enter(care.south, site_log, participant, "weight", "70", by="Dr Lee")
                await client.record(care.south, trial_id, site_log)
        entries = await data_entry.read(care.north, trial_id, care.south.identity)
        assert [(entry.number, entry.what) for entry in entries] == [(1, "pain"), (2, "weight")]


async def test_the_unblinded_statistician_cannot_be_admitted_as_a_site() -> None:
    async with network() as care:
        care.share_writes()
        made, _ = await client.begin(care.north, care.south.identity, drawn(care), numbered=False)
        west = care.west.identity
        assert await code_of(client.admit(care.north, made, west, west)) == "trials.not_apart"
