"""The routes that list, acknowledge and close alerts."""

from __future__ import annotations

from contextlib import suppress
from functools import partial
from typing import Annotated, Final, Literal

import msgspec

from consilium.appkit import Context, Request, Response
from consilium.applications.devices import client, contract
from consilium.applications.devices.database import alerts, assignments
from consilium.applications.devices.database.days import readings
from consilium.applications.devices.database.store import DeviceDatabase
from consilium.applications.devices.model.descriptions import measured
from consilium.applications.devices.routes.monitoring import opened
from consilium.applications.devices.workflows.hub import external_alerts, is_network_outage, sync_alerts
from consilium.contracts.api import ID_BYTES
from consilium.ledger.api import Refused

NOTE_CHARS_MAX: Final = 1_000


class Alert(msgspec.Struct, frozen=True, kw_only=True):
    """An open alert. Ids are hexadecimal, and times are Unix milliseconds.

    The patient, rule and reading are missing if another institution raised the alert, or if the patient has denied
    the caller. `responder` is whose turn it is, or who has acknowledged.
    """

    id: str
    state: Literal["open", "acknowledged"]
    raised_ms: int
    institution: str
    patient: str | None = None
    patient_name: str = ""
    plan: str = ""
    rule: str = ""
    reading: str = ""
    responder: str | None = None
    escalates_ms: int | None = None
    needs_own_key: bool = False


class Alerts(msgspec.Struct, frozen=True):
    """The open alerts, oldest first. If the network is unreachable, `is_current` is false and others' are missing."""

    alerts: list[Alert]
    is_current: bool


class Closing(msgspec.Struct, frozen=True, forbid_unknown_fields=True):
    """The outcome of an alert, which is added to the patient's daily record."""

    note: Annotated[str, msgspec.Meta(max_length=NOTE_CHARS_MAX)] = ""


async def list_alerts(context: Context, request: Request) -> Response:
    """List the institution's open alerts, and those that other institutions have assigned to it."""
    session, (book, owner) = context.session, await opened(context)
    on_ledger: dict[bytes, contract.Look | None] = {}
    others: dict[bytes, contract.Look] = {}
    try:
        ids = [one.id for one in await sync_alerts(session, book)]
        on_ledger = dict(zip(ids, await client.looks(session, ids), strict=True))
        others, is_current = await external_alerts(session, book, owner), True
    except Refused as refusal:
        if not is_network_outage(refusal):
            raise
        is_current = False
    own = await book.ask(alerts.waiting)
    shown = await context.visible({one.person for one in own}, completely=True)
    names, now_ms = await context.names(shown), session.clock_ms
    rows = [_from_ledger(identifier, look, owner.who, now_ms) for identifier, look in others.items()]
    for one in own:
        if (look := on_ledger.get(one.id)) is not None:
            row = _from_ledger(one.id, look, owner.who, now_ms)
        else:
            state: Literal["open", "acknowledged"] = "acknowledged" if one.state == "answered" else "open"
            raised_ms = one.flagged_ms or one.last_ms
            row = Alert(id=one.id.hex(), state=state, raised_ms=raised_ms, institution=owner.who.hex())
        if one.person in shown:
            details = {"patient": one.person.hex(), "patient_name": names.get(one.person, "")}
            details |= {"plan": one.plan, "rule": one.rule, "reading": await _last_reading(book, one)}
            row = msgspec.structs.replace(row, **details)
        rows.append(row)
    return Response(Alerts(sorted(rows, key=lambda one: one.raised_ms), is_current), patients=list(shown))


def _from_ledger(identifier: bytes, look: contract.Look, institution: bytes, now_ms: int) -> Alert:
    turn = contract.turn_of(look, now_ms)
    escalates = look.answered_by is None and turn + 1 < len(look.responders)
    return Alert(
        id=identifier.hex(),
        state="open" if look.answered_by is None else "acknowledged",
        raised_ms=look.flagged_ms,
        institution=look.institution.hex(),
        responder=(look.answered_by or look.responders[turn]).hex(),
        escalates_ms=look.flagged_ms + (turn + 1) * look.minutes * contract.MINUTE_MS if escalates else None,
        needs_own_key=institution not in look.responders[: turn + 1],
    )


async def _last_reading(book: DeviceDatabase, alert: alerts.StoredAlert) -> str:
    """Describe the last of the readings that raised an alert. An alert about silence has none."""
    found = await book.ask(
        lambda transaction: readings(
            transaction, assignments.person_of(transaction, alert.person), alert.last_ms, alert.last_ms + 1
        )
    )
    return "; ".join(measured(one.reading) for one in found if one.counts)


async def acknowledge(context: Context, request: Request) -> None:
    """Acknowledge an alert for the institution. Acknowledging it again changes nothing."""
    session, identifier, (book, _) = context.session, _alert_id(request), await opened(context)
    (look,) = await client.looks(session, [identifier])
    if look is None or look.answered_by != session.identity:
        await client.answer(session, identifier)
    await sync_alerts(session, book)


async def close(context: Context, request: Request) -> None:
    """Close an acknowledged alert, and keep the note with the caller's name. Closing it again changes nothing."""
    session, identifier, (book, _) = context.session, _alert_id(request), await opened(context)
    stored = [one for _, one in await book.ask(partial(alerts.numbered, alert=identifier))]
    note = request.value.note.strip()
    if note and not stored:
        raise Refused("cli.bad_value", "note: only the institution that raised the alert can record a note")
    (look,) = await client.looks(session, [identifier])
    if look is not None and look.answered_by is None:
        raise contract.NOT_ANSWERED(identifier.hex())
    if look is not None or await client.closing(session, identifier) is None:
        await client.close(session, identifier)
    await sync_alerts(session, book)
    if note:
        earlier, signed = stored[0].note, f"{note} ({context.caller.name})"
        if signed not in earlier:
            text = f"{earlier}\n{signed}".strip()
            await book.change(partial(alerts.closed, look=identifier, time_ms=session.clock_ms, note=text))


def _alert_id(request: Request) -> bytes:
    with suppress(ValueError):
        if len(identifier := bytes.fromhex(request.path["id"])) == ID_BYTES:
            return identifier
    raise contract.UNKNOWN_LOOK(request.path["id"][:40])
