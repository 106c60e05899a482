"""Read what the coordinator's page shows: the site's trials, their participants and their recruitment."""

from __future__ import annotations

from collections import defaultdict
from datetime import date, tzinfo
from typing import Final, Literal
from zoneinfo import ZoneInfo

from msgspec import Struct

from consilium.appkit import Context, Request, Response
from consilium.applications.trials.client import queries, recruiting
from consilium.applications.trials.contract import recruitment
from consilium.applications.trials.contract.documents import in_force
from consilium.applications.trials.contract.participants import PARTICIPANTS, Participant
from consilium.applications.trials.contract.trial import ADMITTED, SITES, UNKNOWN
from consilium.applications.trials.database.store import SiteLog
from consilium.applications.trials.model.audit_trail import OWN_CONSENT
from consilium.applications.trials.routes import tasks
from consilium.applications.trials.routes.settings import Study
from consilium.formats import day_of, local_zone
from consilium.ledger.api import Refused

PARTICIPANTS_MAX: Final = 5_000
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
    """The volunteers and the invited patients of the site's trials."""

    trials: list[TrialRow]
    volunteers: list[VolunteerRow]
    invited: list[InvitedRow]


class SiteTrial(Struct, frozen=True):
    """Everything that is known about one trial of this site at one time."""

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


def zone_of(context: Context) -> tzinfo:
    """Return the institution's time zone."""
    config = context.database.config
    return ZoneInfo(config.node.time_zone) if config and config.node.time_zone else local_zone()


async def require_site(context: Context, trial: bytes) -> None:
    """Raise `trials.unknown` unless the institution is a site of the trial."""
    if await context.session.state(SITES, trial, context.session.identity) is None:
        raise UNKNOWN(f"this institution is not a site of the trial {trial.hex()}")


async def own_participant(context: Context, who: bytes) -> Participant:
    """Return a participant of this site. Raises `trials.unknown` for any other id."""
    found = await context.session.state(PARTICIPANTS, who)
    if found is None or found.site != context.session.identity:
        raise UNKNOWN("this site has no such participant")
    return found


async def require_visible(context: Context, log: SiteLog, who: bytes) -> list[bytes]:
    """Return a participant's linked accounts. Raises `trials.unknown` if the caller must not see the participant."""
    accounts = log.accounts_of([who])
    if who not in log.people or len(await context.visible(accounts)) < len(accounts):
        raise UNKNOWN("this site has no such participant")
    return accounts


async def worklist(context: Context, request: Request) -> Response:
    """List the participants of all trials of this site."""
    trials, found = await _site_trials(context), []
    accounts = {one for trial in trials for one in trial.log.accounts_of(trial.log.people)}
    shown = await context.visible(accounts)
    names = await context.names(shown)
    for trial in trials:
        ids = [who for who, one in trial.log.people.items() if one.patient is None or one.patient in shown]
        entered = defaultdict(set)
        for who, item in trial.log.standing:
            entered[who].add(item)
        for who, one in zip(ids, await context.session.states(PARTICIPANTS, ids) if ids else (), strict=True):
            if one is not None:  # The log names a participant before the ledger has their consent.
                found.append(_participant(trial, who, one, entered[who], names)[0])
    found.sort(key=_urgency)
    body = Worklist([one.row for one in trials], found[:PARTICIPANTS_MAX], len(found) > PARTICIPANTS_MAX)
    return Response(body, patients=sorted(shown))


async def detail(context: Context, request: Request) -> Response:
    """Show one participant."""
    who = id_in(request)
    one = await own_participant(context, who)
    trial = await _site_trial(context, one.trial)
    log, submitted = trial.log, trial.overview.sites[one.site].entries
    accounts = await require_visible(context, log, who)
    entries = [
        EntryRow(
            number=entry.number,
            item=entry.what,
            value=entry.value,
            by=entry.by,
            at_ms=entry.at_ms,
            corrects=entry.of,
            reason=entry.reason,
            is_current=log.standing[who, entry.what].number == entry.number,
            is_submitted=entry.number <= submitted,
        )
        for entry in log.entries
        if entry.participant == who and entry.what != OWN_CONSENT
    ]
    entered = {item for whose, item in log.standing if whose == who}
    row, visits = _participant(trial, who, one, entered, await context.names(accounts))
    return Response(Detail(trial.row, row, visits, entries), patients=accounts)


async def recruitment_lists(context: Context, request: Request) -> Response:
    """List the volunteers and the invited patients."""
    trials, volunteers, invited = await _site_trials(context), [], []
    names = await context.names({who for trial in trials for who in recruiting.already_invited(trial.log)})
    for trial in trials:
        for one in await recruiting.volunteers(context.session, trial.overview.id):
            inviter = context.institution_name(one.asked_by)
            volunteers.append(VolunteerRow(one.id.hex(), trial.row.id, one.reach, inviter))
        for invitation, people in {one.invitation: one.people for one in trial.log.asked}.items():
            if sent := await context.session.state(recruitment.INVITATIONS, invitation):
                last_day = day_of(sent.until_ms, trial.zone)
                invited += [InvitedRow(trial.row.id, names[who], last_day) for who in people if who in names]
    return Response(Recruitment([one.row for one in trials], volunteers, invited), patients=sorted(names))


async def _site_trials(context: Context) -> list[SiteTrial]:
    session = context.session
    # The event also names the sponsor, so it may be about another institution's admission.
    ids = await queries.subjects(session, session.identity, ADMITTED.name, 0)
    return [
        await _site_trial(context, one) for one in ids if await session.state(SITES, one, session.identity)
    ]


async def _site_trial(context: Context, trial: bytes) -> SiteTrial:
    session, zone = context.session, zone_of(context)
    overview, log = await queries.look(session, trial), await SiteLog.snapshot(context.database, trial)
    study, now_ms = context.settings.studies.get(trial.hex(), Study()), await session.tip_ms()
    site, drawing, form = (
        overview.sites[session.identity],
        overview.trial.drawing,
        in_force(overview.course, now_ms),
    )
    strata = range(drawing.design.strata if drawing else 0)
    row = TrialRow(
        id=trial.hex(),
        title=study.title or await _recruitment_title(context, log),
        sponsor=context.institution_name(overview.trial.owner),
        begun=day_of(overview.trial.begun_ms, zone),
        form=form.form if form else None,
        status="locked" if overview.course.locked_ms else "closed" if site.ended_ms else "enrolling",
        needs_identifier=overview.trial.numbered,
        strata=[study.strata[number] if number < len(study.strata) else str(number) for number in strata],
        unsubmitted_entries=max(0, len(log.entries) - site.entries),
    )
    return SiteTrial(row, overview, log, study, now_ms, zone)


async def _recruitment_title(context: Context, log: SiteLog) -> str:
    """Return the title under which the site has invited patients. The ledger itself has no title for a trial."""
    try:
        return (
            (await recruiting.call_of(context.session, log.asked[-1].call)).criteria.title
            if log.asked
            else ""
        )
    except Refused as refusal:
        if refusal.code in ("documents.withdrawn", "documents.unknown", recruitment.NO_CALL.code):
            return ""
        raise


def _participant(
    trial: SiteTrial, who: bytes, one: Participant, entered: set[str], names: dict[bytes, str]
) -> tuple[ParticipantRow, list[tasks.VisitStatus]]:
    person, since = trial.log.people[who], day_of(one.since_ms, trial.zone)
    of_age_ms = None if OWN_CONSENT in entered else person.of_age_ms
    consent, deadline_ms = tasks.consent_status(one, trial.overview.course, trial.now_ms, of_age_ms=of_age_ms)
    deadline = None if deadline_ms is None else day_of(deadline_ms, trial.zone)
    schedule = trial.study.visits if one.state == "enrolled" else ()
    visits = tasks.visits_of(schedule, since, entered, day_of(trial.now_ms, trial.zone))
    task = tasks.next_task(
        one,
        consent,
        deadline,
        visits,
        is_randomised_trial=bool(trial.row.strata),
        is_enrolling=trial.row.status == "enrolling",
    )
    row = ParticipantRow(
        id=who.hex(),
        trial=trial.row.id,
        name=person.name,
        patient=names.get(person.patient, "") if person.patient else "",
        status="withdrawn" if one.state == "left" else one.state if one.place is None else "randomised",
        since=since,
        form=one.form,
        consent=consent,
        consent_by=deadline,
        task=None if trial.row.status == "locked" else task,
    )
    return row, visits


def _urgency(row: ParticipantRow) -> tuple[int, date, str]:
    if row.task is None:
        return 3 if row.status == "withdrawn" else 2, date.max, row.name
    return 0 if row.task.is_overdue else 1, row.task.due or date.min, row.name
