"""Two waiting items for each of the gateway's jobs that works through items.

Each case stores its items as the product does, and returns a function that counts those that are still unfinished.
"""

from types import SimpleNamespace
from unittest import mock

import sqlalchemy as sa

from consilium.appkit import filing
from consilium.appkit.task_feed import StaffTask
from consilium.client.rpc import Cursor, EventAt
from consilium.contracts.access import consent
from consilium.contracts.records import records
from consilium.contracts.writing.corrections import CORRECTED
from consilium.database import (
    addressed_letters,
    care_plans,
    chart_entries,
    following,
    imaging,
    inbox,
    member_notices,
    pending_restrictions,
    queued_patients,
    recorded_deaths,
    referrals,
)
from consilium.database.exchange import forms, registrations, schema as exchange, work
from consilium.database.member_notices import Notice
from consilium.gateway.protocols.dicomweb.routes import DicomWeb
from consilium.gateway.protocols.ihe.backfill import IndexBackfill
from consilium.gateway.protocols.smart.browser_sessions import BrowserSessions
from consilium.gateway.protocols.smart.schema import GRANTS, LOGIN_CHECKS
from consilium.gateway.protocols.subscriptions import schema as subscriptions, topics
from consilium.gateway.protocols.subscriptions.models import ACTIVE, Subscription
from consilium.gateway.protocols.subscriptions.requests import SubscriptionSettings
from consilium.gateway.protocols.subscriptions.store import Store
from consilium.gateway.shared.core.subscribers import Subscriber
from consilium.gateway.shared.state import notice_delivery
from consilium.gateway.workflows.inbox import receipts
from consilium.ingest.matching import dependencies, patient_index, unread_files
from consilium.ingest.matching.journal import IntakeJournal, KnownPerson
from consilium.ingest.matching.tables import ACCOUNTS, DETAILS, RECLASSIFICATIONS, UNREAD_FILES
from consilium.ledger import codec
from consilium.ledger.execution import Event

PATIENTS = (b"a" * 16, b"b" * 16)
MEMBER, RECORD = b"m" * 16, b"r" * 16
CASES = {}


def case(name):
    return lambda seed: CASES.setdefault(name, seed)


def store_each(site, store, value_of, *arguments):
    with site.database.write() as transaction:
        for patient in PATIENTS:
            store(transaction, value_of(patient), *arguments)


def counter(site, table, *conditions):
    def count():
        with site.database.read() as transaction:
            return transaction.execute(
                sa.select(sa.func.count()).select_from(table).where(*conditions)
            ).scalar()

    return count


def missing(count):
    return lambda: len(PATIENTS) - count()


def publish(site, kind, data=b""):
    """Give the followers one event for each patient. The network in memory has no event stream."""
    events = [
        EventAt(
            Cursor(1_000 + number, 0), Event(kind.name, [patient, MEMBER], bytes(32), 0, site.now_ms(), data)
        )
        for number, patient in enumerate(PATIENTS)
    ]
    for job in site.jobs:
        job.starts_now = False
        job.rpc = SimpleNamespace(
            status=mock.AsyncMock(return_value={}),
            certified_height=mock.AsyncMock(return_value=1_001),
            events=mock.AsyncMock(
                side_effect=lambda after, *_: [entry for entry in events if entry.cursor > after]
            ),
        )


def subscribe(site, topic):
    settings = SubscriptionSettings(topic.url, "https://hook.example/")
    subscriber = Subscriber(MEMBER, "app", None)
    Store(site.database).add(Subscription("s", subscriber, settings, ACTIVE, "", str(Cursor(0, 0))))
    return missing(counter(site, subscriptions.QUEUE))


@case("inbox.events")
async def _inbox_events(site):
    store_each(
        site, following.start, lambda patient: following.Follower(patient, "order", "order", site.now_ms())
    )
    publish(site, records.COMPLETED, codec.encode(records.Completed(RECORD, 1)))
    return missing(counter(site, inbox.CHECKS))


@case("inbox.access")
async def _inbox_access_warnings(site):
    def warning(patient):
        return inbox.Item(patient, "access of a former doctor", "sharing-ended", (inbox.Part("End"),))

    store_each(site, inbox.add, warning, site.now_ms())
    publish(site, consent.REVOKED)
    return counter(site, inbox.ITEMS)


@case("inbox.checks")
async def _inbox_checks(site):
    store_each(site, inbox.queue_check, lambda patient: inbox.Check(patient, "erasure", site.now_ms()))
    return counter(site, inbox.CHECKS)


@case("queue.notices")
async def _queue_notices(site):
    """The queue has recorded the parts in the meantime, so the job only forgets their patients."""
    for job in site.jobs:  # The queue runs by the wall clock, which these tests do not advance.
        site.monkeypatch.setattr(job, "clock_ms", site.now_ms)
    parts = [(patient, queued_patients.LIVE) for patient in PATIENTS]
    with site.database.write() as transaction:
        queued_patients.note_accepted(transaction, parts, site.now_ms() - queued_patients.NOTICE_AFTER_MS)
    return counter(site, queued_patients.PATIENTS)


@case("inbox.deadlines")
async def _inbox_deadlines(site):
    def overdue_order(patient):
        return inbox.Item(patient, "due", "overdue-order", (inbox.Part("K"),), due_ms=site.now_ms())

    store_each(site, inbox.add, overdue_order, site.now_ms() - 1)
    return counter(site, inbox.ITEMS, inbox.ITEMS.c.state == "waiting")


@case("sharing.accounts")
async def _sharing_accounts(site):
    store_each(site, work.request, lambda patient: patient)
    return counter(site, exchange.WORK)


@case("sharing.choices")
async def _sharing_choices(site):
    """The ledger does not know these patients, so a stand-in accepts their choices."""
    site.monkeypatch.setattr("consilium.ingest.choice_forms.sharing.choose", mock.AsyncMock())
    store_each(site, forms.add, lambda patient: forms.Form(RECORD, patient, "refused", 1, "signed", "Rosa"))
    return counter(site, exchange.FORMS, exchange.FORMS.c.due_ms.is_not(None))


@case("restrictions.queued")
async def _queued_restrictions(site):
    """The ledger does not know these patients, so stand-ins accept their denials."""
    module = "consilium.ingest.pending_restrictions"
    site.monkeypatch.setattr(f"{module}._is_enrolled", mock.AsyncMock(return_value=True))
    site.monkeypatch.setattr(f"{module}.Denials.apply_or_hold", mock.AsyncMock(return_value=[]))

    def denial(patient):
        return pending_restrictions.PendingRestriction(patient, patient, 1, consent=b"{}")

    store_each(site, pending_restrictions.add, denial)
    return counter(site, pending_restrictions.ENTRIES)


@case("categories.charts")
async def _reclassifications(site):
    """The ledger does not know these patients, so their charts have nothing to classify."""
    store_each(site, dependencies.queue, lambda patient: patient)
    return counter(site, RECLASSIFICATIONS)


@case("categories.letters")
async def _unread_files(site):
    """The ledger does not know these patients, so they have no file to read."""
    unread_files.queue(site.database, [unread_files.UnreadFile(patient, RECORD) for patient in PATIENTS])
    return counter(site, UNREAD_FILES)


@case("categories.events")
async def _relabelled_records(site):
    """A stand-in finds that each correction has restricted its record."""
    publish(site, CORRECTED)
    for job in site.jobs:
        job.find = mock.AsyncMock(side_effect=lambda entry: entry.event.subjects[0])
    return missing(counter(site, RECLASSIFICATIONS))


@case("deaths.corrections")
async def _corrected_deaths(site):
    """A stand-in finds that each correction has ended a death."""

    def dead_count():
        with site.database.read() as transaction:
            return len(recorded_deaths.among(transaction, PATIENTS))

    with site.database.write() as transaction:
        for patient in PATIENTS:
            recorded_deaths.put(transaction, patient, [RECORD])
    publish(site, CORRECTED)
    for job in site.jobs:
        job.find = mock.AsyncMock(side_effect=lambda entry: (entry.event.subjects[0], {RECORD}))
    return dead_count


@case("sharing.events")
async def _sharing_events(site):
    store_each(site, registrations.change, lambda patient: patient, lambda stored: stored)
    publish(site, consent.GRANTED)
    return missing(counter(site, exchange.WORK))


@case("referrals.events")
async def _referral_events(site):
    store_each(site, referrals.save, lambda patient: referrals.Referral(patient, RECORD, "sender", MEMBER), 9)
    publish(site, consent.GRANTED)
    return counter(site, referrals.REFERRALS, referrals.REFERRALS.c.due_ms > 0)


@case("referrals.notices")
async def _referral_notices(site):
    store_each(site, member_notices.receive, lambda patient: Notice(MEMBER, "referral", patient, RECORD), 0)
    return missing(counter(site, referrals.REFERRALS))


@case("referrals.refresh")
async def _referral_refresh(site):
    """The ledger has never had these requests, so the job deletes their referrals."""
    store_each(site, referrals.wake, lambda patient: referrals.Referral(patient, RECORD, "sender", MEMBER))
    return counter(site, referrals.REFERRALS)


def _letter_of(patient):
    return addressed_letters.AddressedLetter(patient, RECORD, MEMBER, MEMBER, 0)


@case("letters.events")
async def _letter_events(site):
    store_each(site, addressed_letters.save, _letter_of, 9)
    publish(site, consent.GRANTED)
    return counter(site, addressed_letters.LETTERS, addressed_letters.LETTERS.c.due_ms > 0)


@case("letters.refresh")
async def _letter_refresh(site):
    """The ledger has never had these letters, so the job deletes their rows."""
    store_each(site, addressed_letters.wake, _letter_of)
    return counter(site, addressed_letters.LETTERS)


@case("letters.notices")
async def _letter_notices(site):
    store_each(site, member_notices.receive, lambda patient: Notice(MEMBER, "letter", patient, RECORD), 0)
    return counter(site, member_notices.RECEIVED)


@case("notices.delivery")
async def _notice_delivery(site):
    site.monkeypatch.setattr(notice_delivery.patient_requests, "send", mock.AsyncMock())
    store_each(
        site, member_notices.send, lambda patient: Notice(MEMBER, "referral", patient, RECORD), site.now_ms()
    )
    return counter(site, member_notices.OUTBOX)


@case("notices.expiry")
async def _notice_expiry(site):
    store_each(
        site, member_notices.receive, lambda patient: Notice(MEMBER, receipts.STORED, patient, RECORD), 0
    )
    return counter(site, member_notices.RECEIVED)


@case("subscriptions.events")
async def _subscription_events(site):
    publish(site, records.COMPLETED, codec.encode(records.Completed(RECORD, 1)))
    return subscribe(site, topics.RECORD)


@case("subscriptions.tasks")
async def _subscription_tasks(site):
    def feed_of(patient):
        task = StaffTask(1, RECORD, patient, {})
        return SimpleNamespace(after=mock.AsyncMock(side_effect=lambda _, position: [task][position:]))

    for job in site.jobs:
        job.work.__self__._feeds = {patient.hex(): feed_of(patient) for patient in PATIENTS}
    return subscribe(site, topics.TASK)


@case("care_plans.reminders")
async def _reminders(site):
    """Both patients have died, so the job looks again in a month."""
    site.jobs = [job.queue for job in site.jobs]
    site.monkeypatch.setattr("consilium.appkit.deaths.has_died", mock.AsyncMock(return_value=True))
    for patient in PATIENTS:
        care_plans.change(site.database, patient, site.now_ms(), has_plan=True)
    return counter(site, care_plans.PATIENTS, care_plans.PATIENTS.c.check_ms < site.now_ms() + 86_400_000)


@case("filing.releases")
async def _filing(site):
    for patient in PATIENTS:
        pulse = {"resourceType": "Observation", "id": "pulse", "status": "final", "code": {"text": "Pulse"}}
        await filing.file(
            site.database, "example", pulse | {"subject": {"reference": f"Patient/{patient.hex()}"}}
        )
    return counter(site, chart_entries.WAITING)


@case("images.recording")
async def _images(site):
    """A test double for the recorder takes the files."""
    store = imaging.ImagingStore(site.database)
    for patient in PATIENTS:
        part = imaging.Part(patient, patient, "1.2.3", frozenset(), has_documents=False)
        store.save(part, {})
        store.add_waiting(part, {"1.2.3.4": [b"image"]}, 0)
    handlers = mock.Mock()
    handlers.studies.recorder.record_waiting = lambda part: site.database.run(store.forget, part)
    site.monkeypatch.setattr(DicomWeb, "_load", lambda self: handlers)
    return counter(site, imaging.WAITING)


def with_test_double(site, owner, step_name):
    """Replace a step with one that only commits a transaction. Return the set of the items that wait for it."""
    waiting = set(PATIENTS)

    async def step(_, patient):
        with site.database.write():
            pass
        waiting.discard(patient)

    site.monkeypatch.setattr(owner, step_name, step)
    return waiting


@case("patient_index.backfill")
async def _backfill(site):
    waiting, patient_ref = with_test_double(site, IndexBackfill, "_index"), site.database.patient_ref
    site.monkeypatch.setattr(
        IntakeJournal,
        "unindexed",
        lambda _, after, limit: [one for one in waiting if patient_ref(one) > after],
    )
    return lambda: len(waiting)


@case("patient_index.duplicates")
async def _unchecked_patients(site):
    with site.database.write() as transaction:
        for patient in PATIENTS:
            patient_ref = site.database.patient_ref(patient)
            person = transaction.pack(patient_ref, KnownPerson(patient, patient.hex()))
            transaction.upsert(ACCOUNTS, {"patient": patient_ref, "person": person})
            patient_index.note_details(transaction, patient_ref, {"name": [{"family": patient.decode()}]})
    return counter(site, DETAILS, ~DETAILS.c.is_checked)


@case("logins.expiry")
async def _browser_keys(site):
    waiting, revoke = with_test_double(site, BrowserSessions, "_revoke"), BrowserSessions._revoke
    site.monkeypatch.setattr(BrowserSessions, "_revoke", lambda self, keys: revoke(self, keys[0].key))
    site.monkeypatch.setattr(
        BrowserSessions, "_load_browser_keys", lambda *_: [SimpleNamespace(key=key) for key in waiting]
    )
    return lambda: len(waiting)


@case("logins.unchecked")
async def _unchecked_logins(site):
    for _ in PATIENTS:
        await site.north.login()
    with site.database.write() as transaction:
        transaction.execute(LOGIN_CHECKS.delete())
    return counter(site, GRANTS)


@case("logins.checks")
async def _login_checks(site):
    """The provider has disabled the user of both logins."""
    for _ in PATIENTS:
        await site.north.login()
    site.north.provider.failure = (400, "invalid_grant")
    await site.north.forward(151)
    return counter(site, GRANTS)
