"""A gateway's care plans on a real database, with a chart, a clock and a ledger that the test controls."""

from datetime import UTC, datetime, time, timedelta
from types import SimpleNamespace
from unittest import mock

import pytest

from consilium.appkit.fhir_validation import fhir_problems
from consilium.client.linking.person import Person
from consilium.database import care_plans, chart_entries
from consilium.formats import dates, strict
from consilium.formats.decision_support import Chart, ChartRecord, Rules, read_rules
from consilium.formats.terminology import Tables
from consilium.gateway.protocols.cds.charts import ChartSource, ReadableChart
from consilium.gateway.protocols.rest.responses import decode
from consilium.gateway.shared.charts.chart import Entry
from consilium.gateway.workflows.care_plans import reminders
from tests.unit.formats.care_plans.examples import START, applied, definition_of, repeating
from tests.unit.formats.decision_support.examples import SCHEDULE, concept

ADA, NORTH, GUARDIAN, DELEGATE, OTHER_ACCOUNT = (bytes([number]) * 16 for number in range(1, 6))
HBA1C = concept("loinc|4548-4|HbA1c")
RULES = Rules(Tables([read_rules(SCHEDULE.encode(), "schedule")]))


class Clinic:
    """North follows Ada, whose HbA1c is due on day 0 and on day 60."""

    def __init__(self, database):
        self.database, self.gaps, self.deaths, self.read_count = database, [], {}, 0
        self.session = SimpleNamespace(identity=NORTH, rpc=None, clock_ms=0, state=mock.AsyncMock())
        self.tip_age_ms = 0
        self.session.tip_ms = mock.AsyncMock(side_effect=lambda: self.session.clock_ms - self.tip_age_ms)
        action = repeating(period=60, periodUnit="d", count=2) | {"code": [HBA1C]}
        self.plan = applied(definition_of(action)) | {"status": "active"}
        self.patient = {"resourceType": "Patient", "birthDate": "1970-01-01", "gender": "male"}
        self.resources, self.sensitive_resources = [self.patient, self.plan], []
        self.has_general_consent = False
        self.linked_resources = {}
        """The resources of each linked account."""
        self.merged_only = frozenset()
        self.notify = mock.AsyncMock(return_value=True)
        self.gate = SimpleNamespace(
            **{
                name: mock.AsyncMock(return_value=set())
                for name in ("linked_accounts", "limited_patients", "hidden_patients")
            }
        )
        self.gate.emergency_accounts = None
        self.gate.person = mock.AsyncMock(side_effect=lambda account, requester=None: Person((account,), ()))
        self.services = SimpleNamespace(database=database, session=self.session, gate=self.gate)
        self.job = reminders.Reminders(self.services, None)
        database.prepare(chart_entries.SCHEMA)
        self.change(has_plan=True, awaited_record=b"plan")

    def change(self, **changes):
        care_plans.change(self.database, ADA, self.session.clock_ms, **changes)

    def followed_patients(self):
        return [follow_up.patient for follow_up in care_plans.with_plans(self.database, 0, 100)]

    async def open_account(self, requester, account):
        self.read_count += 1
        entries = {}
        for resource in self.linked_resources.get(account, self.resources):
            record_id = b"sensitive" if resource in self.sensitive_resources else b"general"
            entry = Entry(
                resource["resourceType"], "", "1", resource, b"", record_id, NORTH, 0, patient=account
            )
            entries[ChartRecord(resource)] = entry
        chart = Chart(entries, RULES, dates.day_of(self.session.clock_ms))
        linked = list(self.linked_resources) if account == ADA else [ADA]
        return ReadableChart(
            chart,
            self.gaps,
            entries,
            frozenset([b"general"]),
            linked,
            has_general_consent=self.has_general_consent,
            merged_only=self.merged_only - {account},
        )

    async def reported_deaths(self, session, accounts):
        return {account: stage for account, stage in self.deaths.items() if account in accounts}

    def go_to(self, day):
        self.session.clock_ms = dates.to_ms(datetime.combine(START + timedelta(days=day), time(12), UTC))

    async def recipients_on(self, day):
        self.notify.reset_mock()
        self.go_to(day)
        await self.job.queue.run_once()
        return [call.args[1] for call in self.notify.await_args_list]

    async def reminded_days(self, days):
        return [day for day in days if await self.recipients_on(day)]

    def record_proposals(self):
        """Move the filed proposals into the chart, as the gateway does, and return them."""
        with self.database.write() as transaction:
            entries = chart_entries.waiting_for(transaction, ADA)
            for entry in entries:
                chart_entries.remove(transaction, entry)
        proposals = [decode(entry.content) for entry in entries]
        assert not any(map(fhir_problems, proposals))
        self.resources += proposals
        return {proposal["title"]: (proposal["status"], "meta" in proposal) for proposal in proposals}


@pytest.fixture
def clinic(database):
    clinic = Clinic(database)
    representatives = [
        SimpleNamespace(identity=GUARDIAN, capacity="guardian"),
        SimpleNamespace(identity=DELEGATE, capacity="delegate"),
    ]
    with (
        mock.patch.object(strict, "date_zone", return_value=UTC),
        mock.patch.object(ChartSource, "_open", clinic.open_account),
        mock.patch("consilium.appkit.deaths.reported_deaths", clinic.reported_deaths),
        mock.patch.object(reminders.CertifiedState, "judge", return_value=representatives),
        mock.patch.object(reminders, "notify", clinic.notify),
    ):
        yield clinic
