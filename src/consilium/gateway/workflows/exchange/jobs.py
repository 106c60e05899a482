"""The exchange's background jobs. Only the pending choices are submitted before the members have chosen a default."""

from __future__ import annotations

from collections.abc import Mapping
from contextlib import aclosing
from dataclasses import dataclass
from functools import partial
from typing import Final

from consilium.client.events import EventCursor
from consilium.client.operations.consent import sharing
from consilium.client.rpc import EventAt
from consilium.client.session import Session
from consilium.contracts.access import consent
from consilium.contracts.erasure import erasure_types
from consilium.contracts.people import choices, credentials, preferences, representation
from consilium.contracts.records import takeover
from consilium.database import Database, DatabaseTransaction, care_relationships, following, inbox, people
from consilium.database.exchange import matches, registrations, schema, work
from consilium.database.exchange.forms import Form
from consilium.database.jobs import Follower, WorkQueue
from consilium.gateway.workflows.exchange.worker import ExchangeWorker
from consilium.ingest.choice_forms import ChoiceForms
from consilium.runtime.jobs import BackgroundJob, JobProgress
from consilium.runtime.retry import Retry

ACCOUNTS_AT_ONCE: Final = 8
ACCOUNT_TIMEOUT_S: Final = 120.0
ACCOUNTS_POLL_S: Final = 0.5
FORMS_POLL_S: Final = 5.0
RETRY: Final = Retry(first_s=0.5, max_s=60.0)
_PATIENT_EVENTS: Final = (
    choices.CHOSEN,
    preferences.CHANGED,
    consent.GRANTED,
    consent.REVOKED,
    representation.APPOINTED,
    takeover.COMPLETED,
    erasure_types.REQUESTED,  # A patient ends a link in this way.
)
"""The events after which an account may need another choice or treatment. Their first subject is the patient."""


@dataclass(frozen=True, slots=True)
class AfterVote:
    """Runs a job once the members have chosen a default for sharing."""

    job: BackgroundJob
    session: Session
    is_critical: bool = False

    @property
    def name(self) -> str:
        """The job's name."""
        return self.job.name

    async def run(self, progress: JobProgress) -> None:
        """Wait for the vote, and then work until cancelled."""
        cursor = await EventCursor.from_now(self.session.rpc, [choices.RULE_CHANGED.name])
        if await sharing.rule(self.session) is None:
            progress.note_success()
            async with aclosing(cursor.follow()) as changes:
                await anext(changes)
        await self.job.run(progress)


class ExchangeJobs:
    """Declares the jobs of one gateway. The constructor blocks."""

    def __init__(self, institution: Session, database: Database, names: Mapping[bytes, str]) -> None:
        for store in (schema, people, care_relationships, following, inbox):
            database.prepare(store.SCHEMA)
        self._session = institution
        self._database = database
        self.worker = ExchangeWorker(institution, database, names)
        self.accounts_job = WorkQueue[bytes](
            name=work.JOB,
            database=database,
            clock_ms=lambda: institution.clock_ms,
            table=schema.WORK,
            read=lambda transaction, rows: transaction.decrypt(rows[0].value),
            handle=lambda account: self.worker.update(account),
            items_at_once=ACCOUNTS_AT_ONCE,
            poll_interval_s=ACCOUNTS_POLL_S,
            timeout_s=ACCOUNT_TIMEOUT_S,
            renews_claims=True,
            retry=RETRY,
            pauses_in_outage=False,
        )
        self.forms_job = WorkQueue[Form](
            name="sharing.choices",
            database=database,
            clock_ms=lambda: institution.clock_ms,
            table=schema.FORMS,
            read=lambda transaction, rows: transaction.unpack(rows[0].value, Form),
            handle=lambda form: ChoiceForms(institution, database).submit(form),
            items_at_once=ACCOUNTS_AT_ONCE,
            poll_interval_s=FORMS_POLL_S,
            delay_s_max=RETRY.max_s,
        )
        self.events_job = Follower[list[bytes]](
            name="sharing.events",
            database=database,
            rpc=institution.rpc,
            clock_ms=lambda: institution.clock_ms,
            kinds=[kind.name for kind in (*_PATIENT_EVENTS, credentials.ISSUED, credentials.REVOKED)],
            load_bookmark=partial(schema.setting, name=schema.BOOKMARK),
            save_bookmark=lambda transaction, text: schema.put_setting(transaction, schema.BOOKMARK, text),
            find=lambda entry: self.accounts_concerned(entry),
            apply=_request_all,
            patient_of=lambda event: None if event.kind.startswith("credential.") else event.subjects[0],
            on_applied=self.accounts_job.wake,
            starts_now=True,
        )

    def jobs(self) -> list[BackgroundJob]:
        """Return the jobs."""
        return [
            self.forms_job,
            AfterVote(self.events_job, self._session),
            AfterVote(self.accounts_job, self._session),
        ]

    async def accounts_concerned(self, entry: EventAt) -> list[bytes]:
        """Return the institution's accounts that belong, or may belong, to the patient of an event."""
        subject = entry.event.subjects[0]
        if entry.event.kind.startswith("credential."):
            if self._session.identity in entry.event.subjects:
                await self.worker.note_part2()
            return []

        def find() -> list[bytes]:
            with self._database.read() as transaction:
                accounts = {*people.person_in(transaction, subject).accounts}
                accounts |= {match.account for match in matches.of_other(transaction, subject)}
                return sorted(account for account in accounts if registrations.find(transaction, account))

        return await self._database.query_grouped(find)


def _request_all(transaction: DatabaseTransaction, accounts: list[bytes]) -> None:
    for account in accounts:
        work.request(transaction, account)
