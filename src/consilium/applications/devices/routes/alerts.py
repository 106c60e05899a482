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
from consilium.applications.devices.routes.monitoring import open_store
from consilium.applications.devices.workflows.hub import external_alerts, is_network_outage, sync_alerts
from consilium.contracts.api import ID_BYTES
from consilium.ledger.api import Refused

NOTE_CHARS_MAX: Final = 1_000


class Alert(msgspec.Struct, frozen=True, kw_only=True):
    """An open alert. Ids are hexadecimal, and times are Unix milliseconds.

    The patient, rule and reading are missing if another institution raised the alert, or if the patient has denied the
    caller access. `responder` is the responder who has acknowledged the alert, or else the one who is expected to.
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
    """The open alerts, oldest first.

    If the network is unreachable, `is_current` is false and the alerts of other institutions are missing.
    """

    alerts: list[Alert]
    is_current: bool


class Closing(msgspec.Struct, frozen=True, forbid_unknown_fields=True):
    """The outcome of an alert, which is added to the patient's daily record."""

    note: Annotated[str, msgspec.Meta(max_length=NOTE_CHARS_MAX)] = ""


async def list_alerts(context: Context, request: Request) -> Response:
    """List the institution's open alerts, and those that other institutions have assigned to it."""
    session, (database, owner) = context.session, await open_store(context)
    ledger_alerts_by_id: dict[bytes, contract.Look | None] = {}
    external_alerts_by_id: dict[bytes, contract.Look] = {}
    try:
        alert_ids = [alert.id for alert in await sync_alerts(session, database)]
        ledger_alerts_by_id = dict(zip(alert_ids, await client.looks(session, alert_ids), strict=True))
        external_alerts_by_id, is_current = await external_alerts(session, database, owner), True
    except Refused as refusal:
        if not is_network_outage(refusal):
            raise
        is_current = False
    local_alerts = await database.ask(alerts.open_alerts)
    visible_patients = await context.visible({alert.person for alert in local_alerts}, completely=True)
    names_by_patient, now_ms = await context.names(visible_patients), session.clock_ms
    rows = [
        _alert_from_ledger(alert_id, ledger_alert, owner.who, now_ms)
        for alert_id, ledger_alert in external_alerts_by_id.items()
    ]
    for alert in local_alerts:
        if (ledger_alert := ledger_alerts_by_id.get(alert.id)) is not None:
            row = _alert_from_ledger(alert.id, ledger_alert, owner.who, now_ms)
        else:
            state: Literal["open", "acknowledged"] = "acknowledged" if alert.state == "answered" else "open"
            raised_ms = alert.flagged_ms or alert.last_ms
            row = Alert(id=alert.id.hex(), state=state, raised_ms=raised_ms, institution=owner.who.hex())
        if alert.person in visible_patients:
            details = {"patient": alert.person.hex(), "patient_name": names_by_patient.get(alert.person, "")}
            details |= {
                "plan": alert.plan,
                "rule": alert.rule,
                "reading": await _describe_last_reading(database, alert),
            }
            row = msgspec.structs.replace(row, **details)
        rows.append(row)
    return Response(
        Alerts(sorted(rows, key=lambda row: row.raised_ms), is_current), patients=list(visible_patients)
    )


def _alert_from_ledger(
    alert_id: bytes, ledger_alert: contract.Look, institution: bytes, now_ms: int
) -> Alert:
    responder_index = contract.turn_of(ledger_alert, now_ms)
    can_escalate = ledger_alert.answered_by is None and responder_index + 1 < len(ledger_alert.responders)
    return Alert(
        id=alert_id.hex(),
        state="open" if ledger_alert.answered_by is None else "acknowledged",
        raised_ms=ledger_alert.flagged_ms,
        institution=ledger_alert.institution.hex(),
        responder=(ledger_alert.answered_by or ledger_alert.responders[responder_index]).hex(),
        escalates_ms=ledger_alert.flagged_ms
        + (responder_index + 1) * ledger_alert.minutes * contract.MINUTE_MS
        if can_escalate
        else None,
        needs_own_key=institution not in ledger_alert.responders[: responder_index + 1],
    )


async def _describe_last_reading(database: DeviceDatabase, alert: alerts.StoredAlert) -> str:
    """Describe the last of the readings that raised an alert. An alert about missing data has no such reading."""
    stored_readings = await database.ask(
        lambda transaction: readings(
            transaction, assignments.person_of(transaction, alert.person), alert.last_ms, alert.last_ms + 1
        )
    )
    return "; ".join(
        measured(stored_reading.reading) for stored_reading in stored_readings if stored_reading.counts
    )


async def acknowledge(context: Context, request: Request) -> None:
    """Acknowledge an alert for the institution. Acknowledging it again changes nothing."""
    session, alert_id, (database, _) = context.session, _alert_id(request), await open_store(context)
    (ledger_alert,) = await client.looks(session, [alert_id])
    if ledger_alert is None or ledger_alert.answered_by != session.identity:
        await client.answer(session, alert_id)
    await sync_alerts(session, database)


async def close(context: Context, request: Request) -> None:
    """Close an acknowledged alert, and keep the note with the caller's name. Closing it again changes nothing."""
    session, alert_id, (database, _) = context.session, _alert_id(request), await open_store(context)
    local_alerts = [alert for _, alert in await database.ask(partial(alerts.numbered, alert=alert_id))]
    note = request.value.note.strip()
    if note and not local_alerts:
        raise Refused("cli.bad_value", "note: only the institution that raised the alert can record a note")
    (ledger_alert,) = await client.looks(session, [alert_id])
    if ledger_alert is not None and ledger_alert.answered_by is None:
        raise contract.NOT_ANSWERED(alert_id.hex())
    if ledger_alert is not None or await client.closing(session, alert_id) is None:
        await client.close(session, alert_id)
    await sync_alerts(session, database)
    if note:
        previous_note, signed_note = local_alerts[0].note, f"{note} ({context.caller.name})"
        if signed_note not in previous_note:
            combined_note = f"{previous_note}\n{signed_note}".strip()
            await database.change(
                partial(alerts.mark_closed, alert_id=alert_id, time_ms=session.clock_ms, note=combined_note)
            )


def _alert_id(request: Request) -> bytes:
    with suppress(ValueError):
        if len(alert_id := bytes.fromhex(request.path["id"])) == ID_BYTES:
            return alert_id
    raise contract.UNKNOWN_LOOK(request.path["id"][:40])
