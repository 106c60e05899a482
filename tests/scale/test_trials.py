"""The coordinator's lists read only what they show, keep the most urgent participants, and say when they are cut."""

from functools import partial
from types import SimpleNamespace

import pytest

from consilium.applications.trials import client, privacy
from consilium.applications.trials.client import recruiting
from consilium.applications.trials.contract import recruitment
from consilium.applications.trials.database import ranks, schema, store
from consilium.applications.trials.database.store import Person, SavedInvitation, SiteLog
from consilium.applications.trials.database.tables import LogTables, log_key
from consilium.applications.trials.database.values import default_path
from consilium.applications.trials.model.private_data import Entry
from consilium.applications.trials.routes import worklist
from consilium.applications.trials.routes.settings import Settings, Study, Visit
from consilium.applications.trials.tests.client_fixtures import enrolled, running
from consilium.client import Cursor, EventAt
from consilium.database import versions
from consilium.database.schema import STORES
from tests.scale.query_steps import count_steps, on_sqlite
from tests.support.databases import database as database, database_url as database_url

TRIAL = b"t" * 16
DAY_MS = 86_400_000


def identifier(number):
    return (number + 1).to_bytes(16)


def entry(number, participant_id):
    return Entry(number, participant_id, "Day 0/pain", "5", None, "", "Dr Lee", 1, bytes(16))


def tables_of(transaction):
    return LogTables(transaction, log_key(transaction.database, default_path(TRIAL)))


def chosen_names(database, limit):
    numbers_by_trial, is_truncated = ranks.lowest(database, [TRIAL], "rank", limit)
    with database.read() as transaction:
        people, _ = tables_of(transaction).people_with_entries(numbers_by_trial[TRIAL])
    return sorted(person.name for person in people.values()), is_truncated


def context_of(session, database, trial_id):
    async def visible(accounts, completely):
        return set(accounts)

    async def names(accounts):
        return {account: account.hex() for account in accounts}

    settings = Settings({trial_id.hex(): Study(visits=(Visit("Day 0", 0, ("pain",)),))})
    return SimpleNamespace(
        session=session,
        database=database,
        settings=settings,
        visible=visible,
        names=names,
        institution_name=bytes.hex,
    )


@pytest.mark.integration
async def test_a_cut_worklist_has_the_most_urgent_participants(database, monkeypatch):
    async def listed():
        body = (await worklist.worklist(context, None)).body
        return [row.name for row in body.participants], body.is_truncated

    async with running() as (care, trial_id):
        context, participant_ids = context_of(care.south, database, trial_id), {}
        async with SiteLog.of_trial(database, trial_id) as log:
            await log.save_person(Person(participant=identifier(0), name="interrupted"))
            for name in ("withdrawn", "complete", "visit", "randomise", "of age"):
                participant_id = participant_ids[name] = (await enrolled(care, trial_id)).participant
                await log.save_person(
                    Person(participant=participant_id, name=name, of_age_ms=1 if name == "of age" else None)
                )
                if name in ("complete", "visit"):
                    await client.randomise(care.south, participant_id, 0)
            await log.add(entry(1, participant_ids["complete"]))
        await client.discharge(care.south, participant_ids["withdrawn"])
        await care.tick()
        assert await listed() == (["of age", "randomise", "visit", "complete", "withdrawn"], False)

        monkeypatch.setattr(worklist, "PARTICIPANTS_MAX", 3)
        monkeypatch.setattr(worklist, "RANKED_PER_ROUND_MAX", 3)
        for _ in range(2):
            await worklist.rank_participants(context)
        assert await listed() == (["of age", "randomise", "visit"], True)

        await client.discharge(care.south, participant_ids["of age"])
        await care.tick()
        for _ in range(2):
            care.node.clock.wall_ms += 1
            await worklist.rank_participants(context)
        assert await listed() == (["randomise", "visit", "complete"], True)


@on_sqlite
def test_the_chosen_participants_and_invitees_are_read_without_the_others(database):
    database.prepare(schema.SCHEMA)
    step_counts = []
    with database.write() as transaction:
        for numbers in (range(5), range(5, 25)):
            for number in numbers:
                tables = tables_of(transaction)
                tables.add_person(Person(participant=identifier(number), name=str(number)))
                tables.add_entry(entry(number + 1, identifier(number)))
                tables.add_invitation(
                    SavedInvitation(identifier(number), b"call", b"sealed", [identifier(100 + number)])
                )

            def read(reader):
                numbers_by_trial, _ = ranks.lowest(database, [TRIAL], "rank", 2)
                people, entries = tables_of(reader).people_with_entries(numbers_by_trial[TRIAL])
                invitations, has_more = tables_of(reader).latest_invitations(2)
                assert (len(people), len(entries), len(invitations), has_more) == (2, 2, 2, True)

            step_counts.append(count_steps(transaction, read))
    # A search in an index takes a few steps fewer if its key happens to be the last one.
    assert step_counts[0] > 0
    assert abs(step_counts[1] - step_counts[0]) <= 16


async def test_each_participant_has_one_rank_after_a_migration_a_restore_and_an_erasure(database):
    async with SiteLog.of_trial(database, TRIAL) as log:
        for number, name in ((0, "Byron"), (1, "Somerville"), (0, "Lovelace")):
            await log.save_person(
                Person(participant=identifier(number), name=name, patient=identifier(9 + number))
            )
    assert chosen_names(database, 2) == (["Lovelace", "Somerville"], False)
    with database.write() as transaction:
        schema.RANKS.drop(transaction.connection)
        transaction.execute(STORES.update().where(STORES.c.name == "trials").values(version=2))
    versions.upgrade(database, schema.SCHEMA)
    assert chosen_names(database, 2) == (["Lovelace", "Somerville"], False)
    with database.write() as transaction:
        transaction.execute(schema.RANKS.delete())
        for hook in schema.SCHEMA.restore_hooks:
            hook(transaction, True)
    assert chosen_names(database, 1) == (["Somerville"], True)
    with database.write() as transaction:
        privacy.erase(transaction, identifier(10))
    assert chosen_names(database, 1) == (["Lovelace"], False)


async def test_a_cut_list_of_invitees_has_the_latest_and_no_withdrawn_invitation(database, monkeypatch):
    async with SiteLog.of_trial(database, TRIAL) as log:
        for invitation_id, numbers in ((b"first", [0]), (b"second", [1, 2]), (b"third", [3]), (b"third", [])):
            await log.save_invitation(
                SavedInvitation(invitation_id, b"call", b"sealed", list(map(identifier, numbers)))
            )
    for limit, numbers, is_truncated in ((4, [0, 1, 2], False), (3, [1, 2], True)):
        monkeypatch.setattr(store, "INVITEES_MAX", limit)
        snapshot = await SiteLog.snapshot(database, TRIAL, "invitations")
        assert recruiting.already_invited(snapshot) == set(map(identifier, numbers))
        assert snapshot.lacks_invitees == is_truncated


@pytest.mark.parametrize("expired_count", [0, 1, 500, 503])
async def test_expired_answers_are_skipped_and_a_cut_list_of_answers_says_so(expired_count):
    """The chain has one answer a day at every third height, and the last one at its tip."""
    answers = [
        EventAt(
            Cursor(3 * day + 1, 0), SimpleNamespace(time_ms=day * DAY_MS, subjects=[identifier(day), TRIAL])
        )
        for day in range(503)
    ]
    read_answers = []

    async def events(after, limit, kinds, subject):
        page = [answer for answer in answers if answer.cursor > after][:limit]
        read_answers.extend(page)
        return page

    async def returning(value):
        return value

    rpc = SimpleNamespace(
        events=events,
        status=partial(returning, {}),
        certified_height=partial(returning, answers[-1].cursor.height),
    )
    now_ms = recruitment.ANSWERED_MS + expired_count * DAY_MS - 1
    session = SimpleNamespace(rpc=rpc, identity=b"site", tip_ms=partial(returning, now_ms))
    unexpired_ids = [identifier(day) for day in range(expired_count, 503)]
    ids_by_trial, has_more = await recruiting.first_answer_ids(session, 3)
    assert (ids_by_trial.get(TRIAL, []), has_more) == (unexpired_ids[:3], len(unexpired_ids) > 3)
    assert len(read_answers) <= 16
    assert (await recruiting.answer_ids_by_trial(session)).get(TRIAL, []) == unexpired_ids
