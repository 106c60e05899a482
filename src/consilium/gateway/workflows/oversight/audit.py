"""The audit workspace's routes: disclosures, flags, the review of emergencies, and the export."""

from __future__ import annotations

import asyncio
import re
from collections.abc import Mapping, Sequence
from datetime import UTC, date, datetime, time, timedelta
from typing import Annotated, Any, Final, Literal, cast

import msgspec
import structlog

from consilium.appkit.route_context import Context, JobContext
from consilium.appkit.routes import Request, Response, RouteError
from consilium.client.events import wait_until_visible
from consilium.client.operations.charts.accounting_export import instant
from consilium.client.operations.network.history import in_parts
from consilium.client.session import Keep
from consilium.config.sections.values import time_zone_of
from consilium.contracts.access import accounting, emergency
from consilium.contracts.people.identity import IDENTITIES
from consilium.contracts.registry import operation
from consilium.database.people import People
from consilium.gateway.protocols.applications.context import RouteContext
from consilium.gateway.shared.core import request_facts
from consilium.gateway.workflows.oversight import (
    access_search,
    accesses,
    audit_export,
    flag_reviews,
    privacy_notices,
)
from consilium.gateway.workflows.oversight.access_indexer import AccessIndexer
from consilium.gateway.workflows.oversight.access_search import Matches, Person, whole_utc_days
from consilium.gateway.workflows.oversight.accesses import Access, Part
from consilium.gateway.workflows.oversight.event_scan import DAY_MS, scan
from consilium.gateway.workflows.oversight.explorer import path_id
from consilium.gateway.workflows.oversight.flags import BASELINE_DAYS, Flag, Rule
from consilium.gateway.workflows.oversight.names import known_names
from consilium.ledger import codec
from consilium.ledger.errors import Refused
from consilium.ledger.execution import EVENT_BYTES_MAX

DEFAULT_DAYS: Final = 7
PERIOD_DAYS_MAX: Final = 366
ROWS_MAX: Final = 2_000
"""The maximum number of accesses or flags in a response, and of accesses in an export."""
EXPORT_ROWS_MAX: Final = 10_000
ERASED_PATIENTS_MAX: Final = 10
"""The most erased patients whose accesses one export looks up on the ledger."""
NAMES_MAX: Final = 100
COMMENT_CHARS_MAX: Final = 2_000
EMERGENCY_DAYS: Final = 90
EMERGENCY_TIMEOUT_S: Final = 5.0

_EPOCH: Final = date(1970, 1, 1)
_LEDGER_ENTRY: Final = re.compile(r"ledger-[0-9a-f]+-[0-9]+-([0-9a-f]{32})")
_log = structlog.get_logger("gateway")

Text = Annotated[str, msgspec.Meta(max_length=200)]
Id = Annotated[str, msgspec.Meta(pattern=r"\A[0-9a-f]{32}\Z")]


class Filter(msgspec.Struct, frozen=True, forbid_unknown_fields=True):
    """A search. `person` is an id or a part of a name, and `patient` an id or a record number. The days are in the
    IANA zone `time_zone`, or else in UTC.
    """

    first_day: date | None = None
    last_day: date | None = None
    person: Text = ""
    patient: Text = ""
    time_zone: Text = ""


class Selection(msgspec.Struct, frozen=True, forbid_unknown_fields=True):
    """The accesses to export, and the period that contains them."""

    first_day: date
    last_day: date
    entries: Annotated[list[Text], msgspec.Meta(min_length=1, max_length=ROWS_MAX)]
    time_zone: Text = ""


class Patients(msgspec.Struct, frozen=True, forbid_unknown_fields=True):
    """The patients whose names to look up."""

    patients: Annotated[list[Id], msgspec.Meta(max_length=NAMES_MAX)]


class Finding(msgspec.Struct, frozen=True, forbid_unknown_fields=True):
    """The outcome of an emergency's review."""

    outcome: Literal["justified", "unclear", "unjustified"]


class NewFlagReview(msgspec.Struct, frozen=True, forbid_unknown_fields=True):
    """A flag's new status, and the reason for it. `count` is the count that the auditor saw."""

    rule: Rule
    reader: Id
    day: date
    status: flag_reviews.Status
    comment: Annotated[str, msgspec.Meta(max_length=COMMENT_CHARS_MAX, pattern=r"\S")]
    count: Annotated[int, msgspec.Meta(ge=0)] | None = None


async def search_accesses(context: Context, request: Request) -> dict[str, Any]:
    """Return the matching accesses and their flags for unusual access. The flags are computed from all of a person's
    accesses, regardless of the filter.
    """
    search_filter, status = request.parameters, await context.session.rpc.status()
    first_day, last_day, period = _period(search_filter, status)
    patient = await _patient(context, search_filter.patient)
    gaps = await _indexer(context).catch_up(whole_utc_days(period))
    names, person = await known_names(context, status), None
    if person_query := search_filter.person.strip().casefold():
        named_ids = [reader for reader, name in names.items() if person_query in name.casefold()]
        person = Person(named_ids, "".join(person_query.split()))
    database = context.database
    erased_patients = await database.query(access_search.erased_among, database, [patient] if patient else [])
    if patient and erased_patients:
        openings, is_complete = await _openings_on_ledger(context, status, period, patient)
        found = [accesses.combine(parts) for parts in reversed(openings)]
        found = [access for access in found if person is None or person.matches(access.reader)]
        matches = Matches(found[:ROWS_MAX], len(found), [], 0)
        gaps = ["erased"] if is_complete else ["ledger", "erased"]
    else:
        accounts = await _merged_accounts(context, patient) if patient else ()
        matches = await database.query(
            access_search.search, database, period, context.settings, ROWS_MAX, person, accounts
        )
    return {
        "first_day": first_day,
        "last_day": last_day,
        "accesses": matches.accesses,
        "total": matches.total,
        "flags": await _with_reviews(context, matches.flags),
        "flags_total": matches.flags_total,
        "notices": await database.query(privacy_notices.open_notices, database),
        "gaps": gaps,
        "rules": {**msgspec.structs.asdict(context.settings), "baseline_days": BASELINE_DAYS},
        "names": names,
    }


async def review_flag(context: Context, request: Request) -> dict[str, Any]:
    """Record a flag's status with the auditor's comment, and return the flag with its reviews."""
    new_review: NewFlagReview = request.value
    caller = context.caller
    if new_review.reader == caller.person.hex():
        raise RouteError(Refused("gateway.denied", "another auditor must review a flag about you"), 403)
    status = await context.session.rpc.status()
    period = _period(Filter(new_review.day, new_review.day), status)[2]
    await _indexer(context).catch_up(period)
    flag_key = (new_review.rule, new_review.reader, period.start)
    flag = await context.database.query(
        access_search.find_flag, context.database, *flag_key, context.settings
    )
    if flag is None:
        raise RouteError(
            Refused("gateway.not_found", "this rule has not flagged this person on this day"), 404
        )
    review = flag_reviews.FlagReview(
        status=new_review.status,
        comment=new_review.comment.strip(),
        reviewer=caller.person.hex(),
        reviewer_name=caller.name,
        time_ms=status["clock"]["time_ms"],
        count=flag.count if new_review.count is None else min(flag.count, new_review.count),
    )
    review_id = context.stable_secret("flag review")
    await context.database.run(flag_reviews.add_review, context.database, flag, review_id, review)
    return (await _with_reviews(context, [flag]))[0]


async def _with_reviews(context: Context, flags: Sequence[Flag]) -> list[dict[str, Any]]:
    histories = await context.database.run(flag_reviews.reviews_of, context.database, flags)
    return [
        {**msgspec.structs.asdict(flag), "status": flag_reviews.status_of(flag, reviews), "reviews": reviews}
        for flag, reviews in zip(flags, histories, strict=True)
    ]


async def export_accesses(context: Context, request: Request) -> Response:
    """Return the archive of `audit_export` for the selected accesses."""
    rpc, selection = context.session.rpc, request.value
    status = await rpc.status()
    utc_days = whole_utc_days(_period(selection, status)[2])
    gaps = await _indexer(context).catch_up(utc_days)
    selected, period_row_count = await _select(context, status, utc_days, set(selection.entries))
    selected_accesses, reads = audit_export.rows_of(selected)
    if len(selected_accesses) > EXPORT_ROWS_MAX:
        message = f"these accesses have more than {EXPORT_ROWS_MAX} decisions; select fewer of them"
        raise RouteError(Refused("gateway.bad_request", message), 422, field="entries")
    await wait_until_visible(rpc)  # State is certified one block after its events.
    wallet = context.session.wallet
    proof_keys = [key for access in selected_accesses for key in audit_export.state_keys(access, reads)]
    keys = list(dict.fromkeys([*audit_export.signer_keys(wallet), *proof_keys]))
    receipts = dict(zip(keys, await in_parts(keys, rpc.state_receipt), strict=True))
    manifest = audit_export.Manifest(
        auditor=context.caller.person.hex(),
        exported=instant(status["clock"]["time_ms"]),
        first_day=_utc_day(utc_days.start),
        last_day=_utc_day(utc_days[-1]),
        entries=len(selected_accesses),
        period_entries=period_row_count,
        gaps=gaps,
    )
    names, chain_id = await known_names(context, status), context.session.chain_id
    return Response(
        await asyncio.to_thread(
            audit_export.write,
            wallet,
            chain_id,
            manifest,
            selected_accesses,
            reads,
            receipts,
            names,
        )
    )


async def name_patients(context: Context, request: Request) -> Response:
    """Return the names of the institution's own patients. The node logs each lookup as the auditor's read."""
    names = await context.names([bytes.fromhex(patient) for patient in request.value.patients])
    return Response({patient.hex(): name for patient, name in names.items()}, patients=list(names))


async def list_emergencies(context: Context, _: Request) -> dict[str, Any]:
    """Return the emergencies that await review, and the others of the last EMERGENCY_DAYS."""
    session = context.session
    status = await session.rpc.status()
    today = status["tip_time_ms"] // DAY_MS
    period = range((today - EMERGENCY_DAYS) * DAY_MS, (today + 2) * DAY_MS)
    kinds = (emergency.DECLARED.name, accounting.OPENED.name)
    history = await scan(session.rpc, status, kinds, period, timeout_s=EMERGENCY_TIMEOUT_S)
    owing_institutions = await session.state(emergency.OWING)
    review_lists = [
        review_list
        for review_list in await session.states(
            emergency.REVIEWS, owing_institutions.institutions if owing_institutions else []
        )
        if review_list
    ]
    recent_ids = [
        codec.decode(event.data, emergency.Declared, EVENT_BYTES_MAX).glass
        if event.kind == emergency.DECLARED.name
        else codec.decode(event.data, accounting.SummaryDisclosed, EVENT_BYTES_MAX).glass
        for event in (event_at.event for event_at in reversed(history.events))
    ]
    emergency_ids = list(
        dict.fromkeys(
            [
                *(open_review.glass for review_list in review_lists for open_review in review_list.open),
                *recent_ids,
            ]
        )
    )
    id_state_pairs = zip(
        emergency_ids, await session.states(emergency.GLASSES, emergency_ids[:ROWS_MAX]), strict=False
    )
    emergencies_by_id = {
        emergency_id: glass_state for emergency_id, glass_state in id_state_pairs if glass_state is not None
    }
    second_signers = list(
        {glass_state.second for glass_state in emergencies_by_id.values() if glass_state.second}
    )
    signer_identities = zip(second_signers, await session.states(IDENTITIES, second_signers), strict=True)
    employers = {
        signer: signer_identity.sponsor
        for signer, signer_identity in signer_identities
        if signer_identity is not None
    }
    return {
        "emergencies": [
            _emergency(
                emergency_id,
                glass_state,
                employers.get(glass_state.second or b""),
                session.identity,
                status["tip_time_ms"],
            )
            for emergency_id, glass_state in emergencies_by_id.items()
        ],
        "is_complete": history.is_complete
        and len(emergency_ids) <= ROWS_MAX
        and not any(review_list.uncounted for review_list in review_lists),
        "history_days": EMERGENCY_DAYS,
        "names": await known_names(context, status),
    }


async def review_emergency(context: Context, request: Request) -> dict[str, str]:
    """Record the review with the institution's key. The ledger refuses an institution whose staff took part."""
    emergency_id, outcome = path_id(request, 16), request.value.outcome

    async def submit(persist: Keep) -> None:
        body = emergency.ReviewEmergency(emergency_id, outcome)
        await context.session.submit([operation("emergency.review", body)], keep=persist)
        auditor = context.caller.person.hex()
        _log.info(
            "gateway.emergency_reviewed", emergency=emergency_id.hex(), outcome=outcome, auditor=auditor
        )

    await context.once("review", submit)
    return {"outcome": outcome}


def _emergency(
    emergency_id: bytes,
    glass_state: emergency.Glass,
    second_employer: bytes | None,
    own_institution: bytes,
    now_ms: int,
) -> dict[str, Any]:
    party_fields = ("patient", "clinician", "institution", "second", "reviewer")
    return {
        "id": emergency_id.hex(),
        **{name: (getattr(glass_state, name) or b"").hex() for name in party_fields},
        **{
            name: getattr(glass_state, name)
            for name in ("reason", "declared_ms", "not_after", "review_due_ms", "reviewed_ms")
        },
        "second_institution": (second_employer or b"").hex(),
        "status": glass_state.outcome or ("overdue" if now_ms >= glass_state.review_due_ms else "open"),
        "is_independent": own_institution not in (glass_state.institution, second_employer),
    }


def _period(search_filter: Filter | Selection, status: Mapping[str, Any]) -> tuple[date, date, range]:
    """Return a search's first day, its last day, and the range of milliseconds that they span. The default is the last
    DEFAULT_DAYS.
    """
    try:
        zone = time_zone_of(search_filter.time_zone) or UTC
    except ValueError as error:
        raise RouteError(Refused("gateway.bad_request", str(error)), 422, field="time_zone") from None
    last_day = (
        search_filter.last_day or datetime.fromtimestamp(status["clock"]["time_ms"] / 1_000, zone).date()
    )
    first_day = search_filter.first_day or max(last_day, _EPOCH) - timedelta(DEFAULT_DAYS - 1)
    if not 0 <= (last_day - first_day).days < PERIOD_DAYS_MAX:
        message = f"the period must have 1 to {PERIOD_DAYS_MAX} days, and must not end before it begins"
        raise RouteError(Refused("gateway.bad_request", message), 422, field="first_day")
    start_s = datetime.combine(first_day, time.min, zone).timestamp()
    last_second_s = datetime.combine(last_day, time(23, 59, 59, fold=1), zone).timestamp()
    return first_day, last_day, range(int(start_s) * 1_000, (int(last_second_s) + 1) * 1_000)


def _utc_day(time_ms: int) -> str:
    ordinal = _EPOCH.toordinal() + time_ms // DAY_MS
    return date.fromordinal(min(max(ordinal, 1), date.max.toordinal())).isoformat()


async def _patient(context: Context, search_text: str) -> bytes | None:
    if not search_text.strip():
        return None
    account = await context.account(search_text.strip())
    if account is None:
        message = (
            "no single patient has this id or record number; try the number with its system, as SYSTEM|NUMBER"
        )
        raise RouteError(Refused("gateway.bad_request", message), 422, field="patient")
    request_facts.report_read([account])  # The logs show whom the auditor has searched for.
    return account


async def _merged_accounts(context: Context, account: bytes) -> Sequence[bytes]:
    """Return an account and those that staff have merged with it, which the portal shows as one patient."""
    graph = await People(context.session, context.database).stored_graph([account])
    accounts = (account, *graph.person(account).other_merged)
    request_facts.report_read(accounts)
    return accounts


async def index_accesses(context: JobContext) -> None:
    """Bring the auditor's tables up to date. This is the background job."""
    await _indexer(context).run()


def _indexer(context: JobContext) -> AccessIndexer:
    gate = cast(RouteContext, context).services.gate
    return AccessIndexer(context.session, context.database, gate.linked_accounts)


async def _openings_on_ledger(
    context: Context, status: Mapping[str, Any], period: range, patient: bytes
) -> tuple[list[list[Part]], bool]:
    """Return the accesses to an erased patient, which only the ledger still has, and whether they are complete."""
    history = await scan(context.session.rpc, status, accesses.EVENT_KINDS, period, subject=patient)
    openings = await asyncio.to_thread(accesses.openings_in, history.events)
    return [parts for parts in openings if parts[0].access.patient == patient.hex()], history.is_complete


async def _select(
    context: Context, status: Mapping[str, Any], period: range, entry_ids: set[str]
) -> tuple[list[tuple[Access, list[Part]]], int]:
    """Return the accesses with these ids and their parts, and the number of rows in an export of the whole period."""
    database = context.database
    selected, row_count = await database.query(
        access_search.select, database, entry_ids, period, context.settings
    )
    missing_ids = entry_ids - {access.id for access, _ in selected}
    patients = {bytes.fromhex(match[1]) for match in map(_LEDGER_ENTRY.fullmatch, missing_ids) if match}
    erased_patients = await database.query(access_search.erased_among, database, patients)
    for patient in sorted(erased_patients)[:ERASED_PATIENTS_MAX]:
        openings, _ = await _openings_on_ledger(context, status, period, patient)
        row_count += sum(map(len, openings))
        # A search in another time zone may have begun in the middle of an opening.
        for parts in openings:
            for index, part in enumerate(parts):
                if part.id in missing_ids:
                    selected.append((part.access, parts[index:]))
                    missing_ids -= {later_part.id for later_part in parts[index:]}
    if missing_ids:
        message = f"{len(missing_ids)} of the entries were not found in this period; search again"
        raise RouteError(Refused("gateway.bad_request", message), 422, field="entries")
    return selected, row_count
