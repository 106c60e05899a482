"""The audit workspace's routes: disclosures, flags, the review of emergencies, and the export."""

from __future__ import annotations

import asyncio
from collections.abc import Mapping
from datetime import UTC, date, datetime, timedelta
from typing import Annotated, Any, Final, Literal

import msgspec
import structlog

from consilium.appkit.route_context import Context
from consilium.appkit.routes import Request, Response, RouteError
from consilium.client.events import wait_until_visible
from consilium.client.operations.charts.accounting_export import instant
from consilium.client.operations.network.history import in_parts
from consilium.client.session import Keep
from consilium.contracts.access import accounting, emergency
from consilium.contracts.people.identity import IDENTITIES
from consilium.contracts.registry import operation
from consilium.gateway.core import request_facts
from consilium.gateway.oversight import audit_data, audit_export
from consilium.gateway.oversight.event_scan import DAY_MS, scan
from consilium.gateway.oversight.explorer import path_id
from consilium.gateway.oversight.flags import BASELINE_DAYS
from consilium.gateway.oversight.names import known_names
from consilium.ledger import codec
from consilium.ledger.errors import Refused
from consilium.ledger.execution import EVENT_BYTES_MAX

DEFAULT_DAYS: Final = 7
PERIOD_DAYS_MAX: Final = 366
ROWS_MAX: Final = 2_000
"""The most accesses or flags in a response or an export."""
ID_DIGITS_MIN: Final = 8
"""The portal shows this many digits of an id. A shorter text, such as "Ada", is a name."""
NAMES_MAX: Final = 100
EMERGENCY_DAYS: Final = 90
EMERGENCY_TIMEOUT_S: Final = 5.0

_EPOCH: Final = date(1970, 1, 1)
_log = structlog.get_logger("gateway")

Text = Annotated[str, msgspec.Meta(max_length=200)]
Id = Annotated[str, msgspec.Meta(pattern=r"\A[0-9a-f]{32}\Z")]


class Filter(msgspec.Struct, frozen=True, forbid_unknown_fields=True):
    """A search. Days are UTC, `person` is an id or a part of a name, and `patient` an id or a record number."""

    first_day: date | None = None
    last_day: date | None = None
    person: Text = ""
    patient: Text = ""


class Selection(msgspec.Struct, frozen=True, forbid_unknown_fields=True):
    """The accesses to export, and the period that contains them."""

    first_day: date
    last_day: date
    entries: Annotated[list[Text], msgspec.Meta(min_length=1, max_length=ROWS_MAX)]


class Patients(msgspec.Struct, frozen=True, forbid_unknown_fields=True):
    """The patients whose names to look up."""

    patients: Annotated[list[Id], msgspec.Meta(max_length=NAMES_MAX)]


class Finding(msgspec.Struct, frozen=True, forbid_unknown_fields=True):
    """The outcome of an emergency's review."""

    outcome: Literal["justified", "unclear", "unjustified"]


async def search_accesses(context: Context, request: Request) -> dict[str, Any]:
    """Return the matching accesses and their flags. The rules see all of a person's accesses, whatever the filter."""
    asked, status = request.parameters, await context.session.rpc.status()
    first_day, last_day, period = _period(asked, status)
    patient = await _patient(context, asked.patient)
    data = await audit_data.load(context.session, status, period, context.settings)
    names, person = await known_names(context, status), asked.person.strip().casefold()
    digits = "".join(person.split())

    def is_person(one: str) -> bool:
        return (len(digits) >= ID_DIGITS_MIN and one.startswith(digits)) or person in names.get(
            one, ""
        ).casefold()

    readers = set(filter(is_person, {one.reader for one in data.accesses}))
    rows = [one for one in data.accesses if one.reader in readers and patient in ("", one.patient)]
    met = {(rule, one.reader, one.time_ms // DAY_MS * DAY_MS) for one in rows for rule in one.flags}
    flags = [one for one in data.flags if (one.rule, one.reader, one.day_ms) in met]
    return {
        "first_day": first_day,
        "last_day": last_day,
        "accesses": rows[:ROWS_MAX],
        "total": len(rows),
        "flags": flags[:ROWS_MAX],
        "flags_total": len(flags),
        "gaps": data.gaps,
        "rules": {**msgspec.structs.asdict(context.settings), "baseline_days": BASELINE_DAYS},
        "names": names,
    }


async def export_accesses(context: Context, request: Request) -> Response:
    """Return the archive of `audit_export` for the selected accesses."""
    rpc, asked = context.session.rpc, request.value
    status = await rpc.status()
    data = await audit_data.load(context.session, status, _period(asked, status)[2], context.settings)
    wanted = set(asked.entries)
    rows = [one for one in data.accesses if one.id in wanted]
    if len(rows) < len(wanted):
        message = f"{len(wanted) - len(rows)} of the entries were not found in this period; search again"
        raise RouteError(Refused("gateway.bad_request", message), 422, field="entries")
    await wait_until_visible(rpc)  # State is certified one block after its events.
    wallet = context.session.wallet
    proved = [key for one in rows for key in audit_export.state_keys(one, data.reads)]
    keys = list(dict.fromkeys([*audit_export.signer_keys(wallet), *proved]))
    receipts = dict(zip(keys, await in_parts(keys, rpc.state_receipt), strict=True))
    manifest = audit_export.Manifest(
        auditor=context.caller.person.hex(),
        exported=instant(status["clock"]["time_ms"]),
        first_day=str(asked.first_day),
        last_day=str(asked.last_day),
        entries=len(rows),
        period_entries=len(data.accesses),
        gaps=data.gaps,
    )
    names, chain_id = await known_names(context, status), context.session.chain_id
    return Response(
        await asyncio.to_thread(
            audit_export.write, wallet, chain_id, manifest, rows, data.reads, receipts, names
        )
    )


async def name_patients(context: Context, request: Request) -> Response:
    """Return the names of the institution's own patients. The node logs each lookup as the auditor's read."""
    names = await context.names([bytes.fromhex(one) for one in request.value.patients])
    return Response({one.hex(): name for one, name in names.items()}, patients=list(names))


async def list_emergencies(context: Context, _: Request) -> dict[str, Any]:
    """Return the emergencies that await review, and the others of the last EMERGENCY_DAYS."""
    session = context.session
    status = await session.rpc.status()
    today = status["tip_time_ms"] // DAY_MS
    period = range((today - EMERGENCY_DAYS) * DAY_MS, (today + 2) * DAY_MS)
    kinds = (emergency.DECLARED.name, accounting.OPENED.name)
    past = await scan(session.rpc, status, kinds, period, timeout_s=EMERGENCY_TIMEOUT_S)
    owing = await session.state(emergency.OWING)
    owed = [
        one for one in await session.states(emergency.REVIEWS, owing.institutions if owing else []) if one
    ]
    recent = [
        codec.decode(one.data, emergency.Declared, EVENT_BYTES_MAX).glass
        if one.kind == emergency.DECLARED.name
        else codec.decode(one.data, accounting.SummaryDisclosed, EVENT_BYTES_MAX).glass
        for one in reversed(past.events)
    ]
    ids = list(dict.fromkeys([*(one.glass for some in owed for one in some.open), *recent]))
    found = zip(ids, await session.states(emergency.GLASSES, ids[:ROWS_MAX]), strict=False)
    glasses = {identifier: one for identifier, one in found if one is not None}
    seconds = list({one.second for one in glasses.values() if one.second})
    known = zip(seconds, await session.states(IDENTITIES, seconds), strict=True)
    employers = {who: one.sponsor for who, one in known if one is not None}
    return {
        "emergencies": [
            _emergency(
                identifier, one, employers.get(one.second or b""), session.identity, status["tip_time_ms"]
            )
            for identifier, one in glasses.items()
        ],
        "is_complete": past.is_complete and len(ids) <= ROWS_MAX and not any(one.uncounted for one in owed),
        "history_days": EMERGENCY_DAYS,
        "names": await known_names(context, status),
    }


async def review_emergency(context: Context, request: Request) -> dict[str, str]:
    """Record the review with the institution's key. The ledger refuses an institution whose staff took part."""
    glass, outcome = path_id(request, 16), request.value.outcome

    async def submit(keep: Keep) -> None:
        body = emergency.ReviewEmergency(glass, outcome)
        await context.session.submit([operation("emergency.review", body)], keep=keep)
        auditor = context.caller.person.hex()
        _log.info("gateway.emergency_reviewed", emergency=glass.hex(), outcome=outcome, auditor=auditor)

    await context.once("review", submit)
    return {"outcome": outcome}


def _emergency(
    identifier: bytes, one: emergency.Glass, second_employer: bytes | None, own: bytes, now_ms: int
) -> dict[str, Any]:
    people = ("patient", "clinician", "institution", "second", "reviewer")
    return {
        "id": identifier.hex(),
        **{name: (getattr(one, name) or b"").hex() for name in people},
        **{
            name: getattr(one, name)
            for name in ("reason", "declared_ms", "not_after", "review_due_ms", "reviewed_ms")
        },
        "second_institution": (second_employer or b"").hex(),
        "status": one.outcome or ("overdue" if now_ms >= one.review_due_ms else "open"),
        "is_independent": own not in (one.institution, second_employer),
    }


def _period(asked: Filter | Selection, status: Mapping[str, Any]) -> tuple[date, date, range]:
    """Return the first day, the last day, and their times. The default is the last DEFAULT_DAYS."""
    last = asked.last_day or datetime.fromtimestamp(status["clock"]["time_ms"] / 1_000, UTC).date()
    first = asked.first_day or max(last, _EPOCH) - timedelta(DEFAULT_DAYS - 1)
    if not 0 <= (last - first).days < PERIOD_DAYS_MAX:
        message = f"the period must have 1 to {PERIOD_DAYS_MAX} days, and must not end before it begins"
        raise RouteError(Refused("gateway.bad_request", message), 422, field="first_day")
    return first, last, range((first - _EPOCH).days * DAY_MS, ((last - _EPOCH).days + 1) * DAY_MS)


async def _patient(context: Context, given: str) -> str:
    if not given.strip():
        return ""
    account = await context.account(given.strip())
    if account is None:
        message = (
            "no single patient has this id or record number; try the number with its system, as SYSTEM|NUMBER"
        )
        raise RouteError(Refused("gateway.bad_request", message), 422, field="patient")
    request_facts.report(patients=[account])  # The audit log shows whom the auditor has searched for.
    return account.hex()
