"""Read what the coordinator's page shows: the site's trials, their participants and their recruitment."""

from __future__ import annotations

from collections import defaultdict
from datetime import date, tzinfo
from typing import TYPE_CHECKING, Final, Literal
from zoneinfo import ZoneInfo

from msgspec import Struct

from consilium.appkit import Context, JobContext, Request, Response, lazy_module
from consilium.applications.trials.client import queries, recruiting
from consilium.applications.trials.contract import recruitment
from consilium.applications.trials.contract.documents import in_force
from consilium.applications.trials.contract.participants import Participant
from consilium.applications.trials.contract.trial import ADMITTED, SITES, UNKNOWN
from consilium.applications.trials.database.store import LogPart, SiteLog
from consilium.applications.trials.model.audit_trail import OWN_CONSENT
from consilium.applications.trials.routes import tasks
from consilium.applications.trials.routes.settings import Study
from consilium.formats import day_of, local_zone
from consilium.ledger.api import Refused

if TYPE_CHECKING:
    from consilium.applications.trials.database import ranks
else:
    ranks = lazy_module("consilium.applications.trials.database.ranks")

PARTICIPANTS_MAX: Final = 5_000
ANSWERS_MAX: Final = 5_000
RANK_INTERVAL_S: Final = 60.0
RANKED_PER_ROUND_MAX: Final = 2_000
LAST_RANK: Final = 2**62
ID_BYTES: Final = 16


class TrialRow(Struct, frozen=True, kw_only=True):
    """A trial of this site. `strata` has one name for each stratum, and is empty if the trial is not randomised."""

    id: str
    title: str
    sponsor: str
    begun: date
    form: int | None
    status: Literal["enrolling", "closed", "locked"]
    needs_identifier: bool
    strata: list[str]
    unsubmitted_entries: int


class ParticipantRow(Struct, frozen=True, kw_only=True):
    """A participant. `name` is the site's name for them, and `patient` is the name in their linked chart."""

    id: str
    trial: str
    name: str
    patient: str
    status: Literal["consented", "enrolled", "randomised", "withdrawn"]
    since: date
    form: int
    consent: tasks.ConsentStatus
    consent_by: date | None
    task: tasks.Task | None


class Worklist(Struct, frozen=True):
    """The site's trials, and their participants with the most urgent task first."""

    trials: list[TrialRow]
    participants: list[ParticipantRow]
    is_truncated: bool


class EntryRow(Struct, frozen=True, kw_only=True):
    """A value or a correction in the audit trail."""

    number: int
    item: str
    value: str
    by: str
    at_ms: int
    corrects: int | None
    reason: str
    is_current: bool
    is_submitted: bool


class Detail(Struct, frozen=True):
    """One participant with their visits and their audit trail."""

    trial: TrialRow
    participant: ParticipantRow
    visits: list[tasks.VisitStatus]
    entries: list[EntryRow]


class VolunteerRow(Struct, frozen=True):
    """A patient who accepted an invitation. `contact` is None until their contact details arrive."""

    id: str
    trial: str
    contact: str | None
    invited_by: str


class InvitedRow(Struct, frozen=True):
    """A patient whom this institution has invited. An answer is anonymous, so it cannot be shown here."""

    trial: str
    patient: str
    answer_by: date


class Recruitment(Struct, frozen=True):
    """The volunteers and the invited patients of the site's trials.

    A truncated list has the volunteers who have waited longest, or the patients who were invited last.
    """

    trials: list[TrialRow]
    volunteers: list[VolunteerRow]
    invited: list[InvitedRow]
    are_volunteers_truncated: bool
    are_invited_truncated: bool


class SiteTrial(Struct, frozen=True):
    """A snapshot of one of this site's trials: its ledger state, its log and its settings."""

    row: TrialRow
    overview: queries.TrialOverview
    log: SiteLog
    study: Study
    now_ms: int
    zone: tzinfo


def id_in(request: Request) -> bytes:
    """Return the id in a request's path. Raises `trials.unknown` if it is malformed."""
    text = request.path["id"]
    if len(text) != 2 * ID_BYTES or text.strip("0123456789abcdefABCDEF"):
        raise UNKNOWN("an id has 32 hexadecimal digits")
    return bytes.fromhex(text)


def zone_of(context: JobContext) -> tzinfo:
    """Return the institution's time zone."""
    config = context.database.config
    return ZoneInfo(config.node.time_zone) if config and config.node.time_zone else local_zone()


async def require_site(context: Context, trial_id: bytes) -> None:
    """Raise `trials.unknown` unless the institution is a site of the trial."""
    if await context.session.state(SITES, trial_id, context.session.identity) is None:
        raise UNKNOWN(f"this institution is not a site of the trial {trial_id.hex()}")


async def own_participant(context: Context, participant_id: bytes) -> Participant:
    """Return a participant of this site. Raises `trials.unknown` for any other id."""
    (participant,) = await queries.find_participants(context.session, [participant_id], is_for_site=True)
    if participant is None or participant.site != context.session.identity:
        raise UNKNOWN("this site has no such participant")
    return participant


async def require_visible(context: Context, log: SiteLog, participant_id: bytes) -> list[bytes]:
    """Return a participant's linked accounts. Raises `trials.unknown` if the caller must not see the participant."""
    accounts = log.accounts_of([participant_id])
    if participant_id not in log.people or len(await context.visible(accounts, completely=True)) < len(
        accounts
    ):
        raise UNKNOWN("this site has no such participant")
    return accounts


async def worklist(context: Context, request: Request) -> Response:
    """List the most urgent participants of all trials of this site."""
    rows_by_trial, is_truncated = await context.database.run(
        ranks.lowest, context.database, await _trial_ids(context), "rank", PARTICIPANTS_MAX
    )
    trials = [await _site_trial(context, trial_id, numbers) for trial_id, numbers in rows_by_trial.items()]
    accounts = {account for trial in trials for account in trial.log.accounts_of(trial.log.people)}
    visible_accounts = await context.visible(accounts, completely=True)
    names, rows = await context.names(visible_accounts), []
    for trial in trials:
        participant_ids = [
            participant_id
            for participant_id, person in trial.log.people.items()
            if person.patient is None or person.patient in visible_accounts
        ]
        rows += await _participant_rows(context, trial, participant_ids, names)
    rows.sort(key=lambda row: (_rank_of(row), row.name))
    return Response(
        Worklist([trial.row for trial in trials], rows, is_truncated), patients=sorted(visible_accounts)
    )


async def rank_participants(context: JobContext) -> None:
    """Compute the oldest ranks again. The job does nothing while the worklist has room for far more participants."""
    database = context.database
    if not await database.run(ranks.exceed, database, PARTICIPANTS_MAX * 9 // 10):
        return
    rows_by_trial, _ = await database.run(
        ranks.lowest, database, await _trial_ids(context), "ranked_ms", RANKED_PER_ROUND_MAX
    )
    for trial_id, numbers in rows_by_trial.items():
        if not numbers:
            continue
        trial = await _site_trial(context, trial_id, numbers)
        rows = await _participant_rows(context, trial, list(trial.log.people), {})
        ranks_by_id = {bytes.fromhex(row.id): _rank_of(row) for row in rows}
        ranks_by_number = {
            number: ranks_by_id.get(trial.log.participants_by_row.get(number, b""), LAST_RANK)
            for number in numbers
        }
        await database.run(ranks.store, database, trial_id, ranks_by_number, context.session.clock_ms)


async def detail(context: Context, request: Request) -> Response:
    """Show one participant."""
    participant_id = id_in(request)
    participant = await own_participant(context, participant_id)
    trial = await _site_trial(context, participant.trial, participant_id)
    log, submitted_count = trial.log, trial.overview.sites[participant.site].entries
    accounts = await require_visible(context, log, participant_id)
    entries = [
        EntryRow(
            number=entry.number,
            item=entry.what,
            value=entry.value,
            by=entry.by,
            at_ms=entry.at_ms,
            corrects=entry.of,
            reason=entry.reason,
            is_current=log.current_entries[participant_id, entry.what].number == entry.number,
            is_submitted=entry.number <= submitted_count,
        )
        for entry in log.entries
        if entry.what != OWN_CONSENT
    ]
    entered_items = {entry.what for entry in log.entries}
    row, visits = _participant_row(
        trial, participant_id, participant, entered_items, await context.names(accounts)
    )
    return Response(Detail(trial.row, row, visits, entries), patients=accounts)


async def recruitment_lists(context: Context, request: Request) -> Response:
    """List the volunteers and the invited patients."""
    trials = [await _site_trial(context, trial_id, "invitations") for trial_id in await _trial_ids(context)]
    volunteers, invited_rows = [], []
    names = await context.names(
        {patient for trial in trials for patient in recruiting.already_invited(trial.log)}
    )
    answer_ids, has_more_answers = await recruiting.first_answer_ids(context.session, ANSWERS_MAX)
    for trial in trials:
        for volunteer in await recruiting.volunteers_among(
            context.session, answer_ids.get(trial.overview.id, [])
        ):
            inviter = context.institution_name(volunteer.asked_by)
            volunteers.append(VolunteerRow(volunteer.id.hex(), trial.row.id, volunteer.reach, inviter))
        for invitation_id, invitees in {
            logged_invitation.invitation: logged_invitation.people
            for logged_invitation in trial.log.invitations
        }.items():
            if ledger_invitation := await context.session.state(recruitment.INVITATIONS, invitation_id):
                last_day = day_of(ledger_invitation.until_ms, trial.zone)
                invited_rows += [
                    InvitedRow(trial.row.id, names[patient], last_day)
                    for patient in invitees
                    if patient in names
                ]
    has_more_invitees = any(trial.log.lacks_invitees for trial in trials)
    body = Recruitment(
        [trial.row for trial in trials], volunteers, invited_rows, has_more_answers, has_more_invitees
    )
    return Response(body, patients=sorted(names))


async def _trial_ids(context: JobContext) -> list[bytes]:
    session = context.session
    # The event also names the sponsor, so it may be about another institution's admission.
    trial_ids = await queries.subjects(session, session.identity, ADMITTED.name, 0)
    return [trial_id for trial_id in trial_ids if await session.state(SITES, trial_id, session.identity)]


async def _site_trial(context: JobContext, trial_id: bytes, part: LogPart) -> SiteTrial:
    session, zone = context.session, zone_of(context)
    overview = await queries.look(session, trial_id)
    log = await SiteLog.snapshot(context.database, trial_id, part)
    study_settings, now_ms = context.settings.studies.get(trial_id.hex(), Study()), await session.tip_ms()
    site, randomisation_setup, form = (
        overview.sites[session.identity],
        overview.trial.drawing,
        in_force(overview.course, now_ms),
    )
    strata = range(randomisation_setup.design.strata if randomisation_setup else 0)
    row = TrialRow(
        id=trial_id.hex(),
        title=study_settings.title or await _recruitment_title(context, log),
        sponsor=context.institution_name(overview.trial.owner),
        begun=day_of(overview.trial.begun_ms, zone),
        form=form.form if form else None,
        status="locked" if overview.course.locked_ms else "closed" if site.ended_ms else "enrolling",
        needs_identifier=overview.trial.numbered,
        strata=[
            study_settings.strata[number] if number < len(study_settings.strata) else str(number)
            for number in strata
        ],
        unsubmitted_entries=max(0, log.entry_count - site.entries),
    )
    return SiteTrial(row, overview, log, study_settings, now_ms, zone)


async def _recruitment_title(context: JobContext, log: SiteLog) -> str:
    """Return the title under which the site has invited patients. The ledger itself has no title for a trial."""
    try:
        return (
            (await recruiting.call_of(context.session, log.invitations[-1].call)).criteria.title
            if log.invitations
            else ""
        )
    except Refused as refusal:
        if refusal.code in ("documents.withdrawn", "documents.unknown", recruitment.NO_CALL.code):
            return ""
        raise


async def _participant_rows(
    context: JobContext, trial: SiteTrial, participant_ids: list[bytes], names: dict[bytes, str]
) -> list[ParticipantRow]:
    items_by_participant = defaultdict(set)
    for participant_id, item in trial.log.current_entries:
        items_by_participant[participant_id].add(item)
    participants = await queries.find_participants(context.session, participant_ids, is_for_site=True)
    return [
        _participant_row(trial, participant_id, participant, items_by_participant[participant_id], names)[0]
        for participant_id, participant in zip(participant_ids, participants, strict=True)
        if participant is not None  # The log names a participant before the ledger has their consent.
    ]


def _participant_row(
    trial: SiteTrial,
    participant_id: bytes,
    participant: Participant,
    entered_items: set[str],
    names: dict[bytes, str],
) -> tuple[ParticipantRow, list[tasks.VisitStatus]]:
    person, since_day = trial.log.people[participant_id], day_of(participant.since_ms, trial.zone)
    of_age_ms = None if OWN_CONSENT in entered_items else person.of_age_ms
    consent, deadline_ms = tasks.consent_status(
        participant, trial.overview.course, trial.now_ms, of_age_ms=of_age_ms
    )
    deadline = None if deadline_ms is None else day_of(deadline_ms, trial.zone)
    schedule = trial.study.visits if participant.state == "enrolled" else ()
    visits = tasks.visits_of(schedule, since_day, entered_items, day_of(trial.now_ms, trial.zone))
    task = tasks.next_task(
        participant,
        consent,
        deadline,
        visits,
        is_randomised_trial=bool(trial.row.strata),
        is_enrolling=trial.row.status == "enrolling",
    )
    row = ParticipantRow(
        id=participant_id.hex(),
        trial=trial.row.id,
        name=person.name,
        patient=names.get(person.patient, "") if person.patient else "",
        status="withdrawn"
        if participant.state == "left"
        else participant.state
        if participant.place is None
        else "randomised",
        since=since_day,
        form=participant.form,
        consent=consent,
        consent_by=deadline,
        task=None if trial.row.status == "locked" else task,
    )
    return row, visits


def _rank_of(row: ParticipantRow) -> int:
    """Return a number that orders overdue tasks, other tasks, participants without one, and withdrawn participants."""
    if row.task is None:
        group, due_day = 3 if row.status == "withdrawn" else 2, date.max
    else:
        group, due_day = 0 if row.task.is_overdue else 1, row.task.due or date.min
    return group * date.max.toordinal() + due_day.toordinal()
