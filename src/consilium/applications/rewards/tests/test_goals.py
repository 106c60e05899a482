"""Monthly goals, with a real database and an in-memory ledger. The simulator's stories use the gateway's charts."""

from contextlib import asynccontextmanager
from datetime import date, timedelta
from types import SimpleNamespace
from unittest import mock

import pytest
import sqlalchemy as sa

from consilium.appkit import LazyStore, PatientRequest, PersonChart
from consilium.applications.devices.database.days import ReadingFlag, StoredReading
from consilium.applications.devices.model import measurements
from consilium.applications.devices.model.readings import Reading, Value
from consilium.applications.devices.workflows import daily_record
from consilium.applications.rewards import client, contract
from consilium.applications.rewards.database import SCHEMA_MODULE, goals as store, schema
from consilium.applications.rewards.model import codes, goal_rules, goals
from consilium.applications.rewards.model.programme_names import names_health_topic
from consilium.applications.rewards.privacy import export
from consilium.applications.rewards.tests.fund import fund
from consilium.applications.rewards.workflows import calls, checks
from consilium.applications.rewards.workflows.offers import offer_goals
from consilium.contracts.api import DAY_MS, programme_of
from consilium.formats import dates, read_json
from consilium.formats.decision_support import ChartRecord
from consilium.ledger.api import Refused
from consilium.testkit.memory.network import code_of
from tests.support.databases import leaked
from tests.unit.formats.decision_support.examples import chart, concept

ADA, BEN = b"a" * 16, b"b" * 16


def statin_fills(month_end, supply_days=90, name="Simvastatin 20 mg"):
    dispense = {
        "resourceType": "MedicationDispense",
        "status": "completed",
        "daysSupply": {"value": supply_days},
    }
    dispense |= {"medicationCodeableConcept": concept(name)}
    return [dispense | {"whenHandedOver": str(month_end - timedelta(days=days))} for days in (170, 80)]


class Clinic:
    """South, whose charts the test supplies."""

    def __init__(self, programme, database):
        self.programme, self.database, self.session = programme, database, programme.care.south
        self.store, self.people, self.reads = LazyStore(database, SCHEMA_MODULE), {}, []

    def call(self, patient, chosen=None, revision=None, **request_fields):
        fields = {"patient": patient, "signer": patient, "capacity": "patient", "is_registered": True}
        fields |= {"time_ms": self.session.clock_ms} | request_fields
        with self.database.write() as transaction:
            status = calls.status(transaction, PatientRequest(**fields))
            if chosen is None:
                return status
            choice = goals.Choice(chosen, status.revision if revision is None else revision)
            return calls.choose(transaction, PatientRequest(**fields, value=choice))

    def give_chart(self, patient, supply_days=90, **person_fields):
        month_end = goals.previous_month_end(goals.first_check_ms(self.session.clock_ms))
        self.people[patient] = PersonChart(chart(statin_fills(month_end, supply_days)), **person_fields)

    async def person_chart(self, patient, *types):
        self.reads.append(patient)
        person = self.people[patient]
        if isinstance(person, Exception):
            raise person
        return person() if callable(person) else person

    async def check_at(self, time_ms):
        await self.programme.care.pass_time(time_ms - self.session.clock_ms + 1)
        await checks.run(
            SimpleNamespace(session=self.session, database=self.database, person_chart=self.person_chart)
        )

    def outcomes(self, patient):
        return [result.outcome for result in self.call(patient).results]


@asynccontextmanager
async def clinic_with(database, *patients):
    async with fund() as programme:
        clinic = Clinic(programme, database)
        await offer_goals(clinic.session, clinic.store, programme.programme, goals.GOALS)
        for patient in patients:
            clinic.call(patient, ("adherence",))
            clinic.give_chart(patient)
        with mock.patch.object(checks, "notify") as clinic.notify:
            yield clinic


@pytest.fixture
def database_url():
    return ""


async def test_a_met_goal_pays_once_and_the_ledger_does_not_show_who_met_it(database):
    async with clinic_with(database, ADA, BEN) as clinic:
        clinic.give_chart(BEN, supply_days=30)
        await clinic.check_at(clinic.session.clock_ms + 1_000)
        assert clinic.reads == []
        with mock.patch.object(client, "confirm", wraps=client.confirm) as confirm:
            await clinic.check_at(goals.first_check_ms(clinic.session.clock_ms))
            (result,), (unmet,) = clinic.call(ADA).results, clinic.call(BEN).results
            assert (result.outcome, unmet.outcome, unmet.code) == ("met", "not-met", "")
            member, home = await clinic.programme.admitted(), clinic.programme.at_home()
            assert (await client.earn(home, member, codes.attendance_key(result.code))).amount == 5_00
            await clinic.check_at(clinic.call(ADA).next_check_ms)
        assert [len(call.args[1]) for call in confirm.await_args_list] == [4]
        assert sorted(clinic.reads) == [ADA, ADA, BEN, BEN]
        assert clinic.call(ADA).results == (result,)
        assert [call.args[1] for call in clinic.notify.await_args_list] == [ADA]
        assert leaked(database, schema.SCHEMA, ADA, result.code.encode()) == []
        with database.read() as transaction:
            exported = list(export(transaction, ADA))
        assert [section for section, _ in exported] == ["goals", "results"]
        assert result.code not in str(exported)


async def test_linked_accounts_earn_one_reward_between_them(database):
    async with clinic_with(database, ADA, BEN) as clinic:
        for patient in (ADA, BEN):
            clinic.give_chart(patient, accounts=frozenset({ADA, BEN}))
        await clinic.check_at(goals.first_check_ms(clinic.session.clock_ms))
        assert sorted(clinic.outcomes(ADA) + clinic.outcomes(BEN)) == ["linked", "met"]


async def test_a_block_a_death_an_outage_and_an_erasure_earn_nothing(database):
    blocked, dead, unreachable, erased, departed = patients = [bytes([number]) * 16 for number in range(5)]
    async with clinic_with(database, *patients) as clinic:
        adherent_person = clinic.people[erased]
        clinic.people |= {blocked: Refused("gateway.denied"), unreachable: Refused("gateway.unreachable")}
        clinic.people[erased] = lambda: database.erase(erased, [schema.SCHEMA]) and adherent_person
        clinic.give_chart(dead, has_died=True)
        clinic.call(departed, ())
        assert (
            await code_of(clinic.check_at(goals.first_check_ms(clinic.session.clock_ms)))
            == "gateway.unreachable"
        )
        await clinic.check_at(clinic.session.clock_ms)  # The next run continues with the other participants.
        assert [clinic.outcomes(patient) for patient in patients] == [["unknown"], [], [], [], []]
        assert departed not in clinic.reads
        assert clinic.call(erased).revision == 0
        clinic.people[unreachable] = adherent_person
        await clinic.check_at(clinic.session.clock_ms + checks.RETRY_MS)
        assert clinic.outcomes(unreachable) == ["met"]


async def test_a_chart_that_breaks_the_rules_does_not_block_the_others(database):
    async with clinic_with(database, ADA, BEN) as clinic:
        clinic.people[ADA] = OverflowError()
        await clinic.check_at(goals.first_check_ms(clinic.session.clock_ms))
        await clinic.check_at(clinic.session.clock_ms + 2 * checks.RETRY_MS)
        assert sorted(clinic.reads) == sorted(
            [ADA, BEN]
        )  # An extra read would reveal the failure on the ledger.
        assert (clinic.outcomes(ADA), clinic.outcomes(BEN)) == ([], ["met"])
        assert clinic.call(ADA).next_check_ms == clinic.call(BEN).next_check_ms


async def test_a_confirmation_that_commits_late_does_not_fail_the_check(database):
    confirm = checks.client.confirm

    async def confirm_after_earlier_run(session, keys):
        await confirm(session, keys)
        await confirm(session, keys)

    async with clinic_with(database, ADA) as clinic:
        with mock.patch.object(checks.client, "confirm", confirm_after_earlier_run):
            await clinic.check_at(goals.first_check_ms(clinic.session.clock_ms))
        assert (clinic.outcomes(ADA), clinic.reads) == (["met"], [ADA])


async def test_a_confirmation_that_has_expired_is_repeated_in_the_next_run(database):
    async with clinic_with(database, ADA) as clinic:
        with mock.patch.object(checks.client, "confirm", side_effect=Refused("transaction.expired")):
            await clinic.check_at(goals.first_check_ms(clinic.session.clock_ms))
        assert clinic.reads == []
        await clinic.check_at(clinic.session.clock_ms + round(checks.INTERVAL_S * 1_000))
        assert (clinic.outcomes(ADA), clinic.reads) == (["met"], [ADA])


async def test_no_chart_is_read_after_the_programme_has_ended(database):
    async with clinic_with(database, ADA) as clinic:
        await clinic.check_at(clinic.session.clock_ms + 100 * DAY_MS)
        assert (clinic.reads, clinic.outcomes(ADA)) == ([], [])


async def test_only_the_patient_chooses_and_a_repeated_call_cannot_undo_her_choice(database):
    async with clinic_with(database, ADA) as clinic:
        clinic.call(ADA, ())
        for patient, fields, code in (
            (ADA, {"revision": 0}, "rewards.choice_changed"),
            (ADA, {"signer": BEN, "capacity": "guardian"}, "representation.not_the_patient"),
            (BEN, {"is_registered": False}, "rewards.not_offered"),
        ):
            with pytest.raises(Refused) as refusal:
                clinic.call(patient, ("adherence",), **fields)
            assert refusal.value.code == code
        assert (clinic.call(ADA).chosen, clinic.call(ADA).next_check_ms) == ((), None)
        assert clinic.call(ADA, death_ms=0) == goals.GoalStatus()


async def test_a_clinic_offers_goals_only_in_a_neutral_programme_that_pays_it(database):
    async with fund() as programme:
        care, lazy_store = programme.care, LazyStore(database, SCHEMA_MODULE)
        await client.open(care.north, programme.rules(name="Statin club"))
        for session, programme_id, code in (
            (care.south, programme_of(care.north.identity, "Statin club"), "rewards.revealing_name"),
            (care.west, programme.programme, contract.NOT_REWARDED.code),
            (care.south, bytes(16), contract.UNKNOWN.code),
        ):
            assert await code_of(offer_goals(session, lazy_store, programme_id, ["adherence"])) == code
        assert await lazy_store.run(store.get_offer) == goals.Offer()


async def test_only_the_first_clinic_of_a_programme_rewards_goals_so_that_a_month_is_paid_once(database):
    async with clinic_with(database, ADA) as clinic:
        programme, care = clinic.programme, clinic.programme.care
        await client.open(care.north, programme.rules(seers=[care.west.identity, care.south.identity]))
        await care.catch_up()
        offering = offer_goals(care.south, clinic.store, programme.programme, ["adherence"])
        assert await code_of(offering) == contract.NOT_REWARDED.code
        await clinic.check_at(goals.first_check_ms(clinic.session.clock_ms))
        assert (clinic.reads, clinic.outcomes(ADA)) == ([], [])
        await offer_goals(care.west, clinic.store, programme.programme, ["readings"])
        assert (await clinic.store.run(store.get_offer)).goals == ("readings",)


def test_programme_names_that_mention_a_health_topic_are_recognised():
    revealing_names = ["Metformin bonus", "Living with HIV", "Diabetes 2027", "Bluthochdruck-Plus"]
    revealing_names += ["HbA1c bonus", "Dementia care", "Hepatitis C", "Dialysis points"]
    neutral_names = ["Healthy habits", "April bonus", "Cardiff Health Fund", "Kept appointments"]
    assert list(filter(names_health_topic, revealing_names + neutral_names)) == revealing_names


def test_low_adherence_is_unknown_unless_the_clinic_may_read_the_general_records():
    month_end = date(2026, 5, 31)
    for limits, low in (({"has_all_sensitive": False}, "not-met"), ({"gaps": ("No consent.",)}, "unknown")):
        for supply_days, outcome in ((90, "met"), (30, low), (None, "unknown")):
            person = PersonChart(chart(statin_fills(month_end, supply_days)), **limits)
            assert goal_rules.outcome_of("adherence", person, month_end) == outcome


@pytest.mark.parametrize("name", ["Oxycodone 10 mg", "Zolpidem 10 mg", "urn:local|4711"])
def test_refills_outside_the_three_measured_classes_earn_nothing(name):
    month_end = date(2026, 5, 31)
    person = PersonChart(chart(statin_fills(month_end, name=name)))
    assert goal_rules.outcome_of("adherence", person, month_end) == "not-met"


def test_records_that_the_patient_has_supplied_earn_nothing():
    month_end = date(2026, 5, 31)
    resources = [*statin_fills(month_end), *(daily_bundle(date(2026, 5, day)) for day in range(1, 17))]
    for is_patient_supplied, outcomes in ((False, ["met", "met"]), (True, ["not-met", "not-met"])):
        records = [ChartRecord(resource, is_patient_supplied=is_patient_supplied) for resource in resources]
        person = PersonChart(chart(records))
        assert [goal_rules.outcome_of(goal, person, month_end) for goal in goals.GOALS] == outcomes


def daily_bundle(day, status="final"):
    time_ms = (day - date(1970, 1, 1)).days * DAY_MS + DAY_MS // 2
    value = Value(kind=measurements.WEIGHT.names("kg"), number=70, unit="kg")
    reading = Reading(device=("scale",), taken_ms=time_ms, values=(value,), status=status)
    readings = [StoredReading(1, 1, 1, time_ms, ReadingFlag(0), 0, 1, reading)] * 2
    content = daily_record.DayContent(day, time_ms, time_ms, readings, [], [], {})
    return read_json(daily_record.build_record(content, ADA, BEN, dates.EPOCH.tzinfo, time_ms), 32, 10_000)


def test_home_readings_count_once_a_day_in_the_records_of_the_devices_application():
    month_end = date(2026, 5, 31)
    bundles = [daily_bundle(date(2026, 5, day)) for day in (1, *range(1, 16))]
    bundles += [daily_bundle(date(2026, 4, 30)), daily_bundle(date(2026, 5, 20), "entered-in-error")]
    assert goal_rules.outcome_of("readings", PersonChart(chart(bundles)), month_end) == "not-met"
    bundles.append(daily_bundle(month_end))
    assert goal_rules.outcome_of("readings", PersonChart(chart(bundles)), month_end) == "met"


def test_the_store_of_the_last_release_is_migrated_and_keeps_its_rows(database):
    database.prepare(schema.SCHEMA)
    commands = schema.SCHEMA.metadata.tables["rewards_commands"]
    with database.write() as transaction:
        transaction.insert(
            commands, {"key": b"key", "entry": transaction.encrypt(None, b"entry"), "reported_s": None}
        )
        for table in (schema.OFFERS, schema.PARTICIPANTS):
            table.drop(transaction.connection)
        transaction.execute(sa.text("UPDATE database_stores SET version = 1 WHERE name = 'rewards'"))
    database._prepared.clear()
    database.prepare(schema.SCHEMA)
    with database.write() as transaction:
        store.put(transaction, participant := goals.Participant(ADA, b"secret", ("readings",), 1, 5))
        assert (store.due(transaction, 5, 10), store.get_offer(transaction)) == ([participant], goals.Offer())
        assert [transaction.decrypt(row.entry) for row in transaction.execute(commands.select()).all()] == [
            b"entry"
        ]
