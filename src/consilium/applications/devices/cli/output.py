"""Text and JSON output of the `consilium devices` commands. Times are in the patients' time zone."""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from datetime import datetime
from typing import Any, Final
from zoneinfo import ZoneInfo

from msgspec import to_builtins

from consilium.appkit import Answer, Whole, error_value, naming, table, when
from consilium.applications.devices import contract
from consilium.applications.devices.client import KnownGateway
from consilium.applications.devices.database.alerts import Plan, StoredAlert
from consilium.applications.devices.database.days import Gap, ReadingFlag, StoredReading
from consilium.applications.devices.database.patients import Row
from consilium.applications.devices.model.acceptance import Verdict, device_run_number
from consilium.applications.devices.model.descriptions import measured
from consilium.applications.devices.model.entries import Came
from consilium.applications.devices.model.serial_numbers import printed
from consilium.applications.devices.workflows.hub import TickResult
from consilium.applications.devices.workflows.listener import Tally
from consilium.applications.devices.workflows.proofs import VerifiedEntry

NOT_WOKEN: Final = "This program does not page staff: check for alerts as often as your patients need."
WRONG_SHOWN_MAX: Final = 20
_SAID: Final = {
    ReadingFlag.LATE: "late",
    ReadingFlag.OUT_OF_ORDER: "out of order",
    ReadingFlag.UNTIMED: "time of arrival",
    ReadingFlag.CONTRADICTS: "conflicting value: the first one is used",
}


def clock(time_ms: int, zone: ZoneInfo) -> str:
    """Format a time in the patients' time zone."""
    return datetime.fromtimestamp(time_ms // 1000, zone).strftime("%Y-%m-%d %H:%M")


def span(ms: int) -> str:
    """Format a duration using its two largest non-zero units."""
    minutes = max(0, ms) // 60_000
    days, hours, minutes = minutes // 1440, minutes // 60 % 24, minutes % 60
    parts = [(days, "d"), (hours, "h"), (minutes, "min")]
    told = [f"{count} {unit}" for count, unit in parts if count][:2]
    return " ".join(told) or "0 min"


def why(code: str) -> str:
    """Return the cause and remedy for a rejected reading's error code."""
    said = error_value(code, "")
    return f"{said['cause']} {said['remedy']}"


# --- command results --------------------------------------------------------------------------------------------------


def listed(rows: Sequence[Row], count: int, now_ms: int, zone: ZoneInfo) -> Answer:
    """Format an overview with one row per device and its patient."""
    value = [
        {
            "patient": None if one.held.person is None else one.held.person.hex(),
            "device": one.held.name,
            "heard_ms": one.held.heard_ms,
            "last": None if one.last is None else measured(one.last.reading),
            "today": one.today,
            "missing_today": one.missing,
            "to_look_at": one.waiting,
            "refused_today": one.refused,
            "is_stopped": one.held.revoked_ms is not None,
        }
        for one in rows
    ]
    shown_ = [
        (
            "nobody" if one.held.person is None else one.held.person.hex(),
            printed(one.held.name),
            span(now_ms - one.held.quiet_ms),
            measured(one.last.reading) if one.last else "" if one.held.person is None else "nothing yet",
            one.today,
            _remark(one),
        )
        for one in rows
    ]
    more = f", the first {len(rows)}" if count > len(rows) else ""
    columns = ("patient", "device", "silent for", "last reading", "today", "")
    return Answer(value, table(f"{count} devices{more}, {clock(now_ms, zone)}", columns, shown_))


def _remark(row: Row) -> str:
    told = [f"open alerts: {row.waiting}"] if row.waiting else []
    told += ["revoked: issue a replacement"] if row.held.revoked_ms is not None else []
    told += [f"missing today: {row.missing}"] if row.missing else []
    told += [f"rejected today: {row.refused}"] if row.refused else []
    return "; ".join(told)


def readings(
    title: str,
    kept: Sequence[StoredReading],
    gaps: Sequence[Gap],
    refused: Sequence[tuple[str, str, int]],
    zone: ZoneInfo,
) -> Answer:
    """Format readings in chronological order, with gaps and rejected readings."""
    lines: list[tuple[tuple[int, int, int, int], tuple[str, str, str]]] = []
    for one in kept:
        told = [word for mark, word in _SAID.items() if mark in one.marks]
        told += [f"received {one.times} times"] if one.times > 1 else []
        told += [f"clock corrected by {one.moved_ms // 1000:+d} s"] if one.moved_ms else []
        told += [] if one.reading.status in ("final", "unknown") else [one.reading.status]
        row = clock(one.moment_ms, zone), measured(one.reading), "; ".join(told)
        lines.append(((one.moment_ms, one.device, one.run, one.number), row))
    for gap in gaps:
        which = f"number {gap.first}" if gap.missing == 1 else f"numbers {gap.first} to {gap.last}"
        lines.append(((gap.until_ms, gap.device, gap.run, gap.last), ("", f"{gap.missing} missing", which)))
    value = {
        "readings": [
            {
                "taken_ms": None if ReadingFlag.UNTIMED in one.marks else one.moment_ms,
                "arrived_ms": one.reading.arrived_ms,
                "device": one.reading.device[0],
                "run": device_run_number(one.run),
                "number": one.number if one.reading.number is not None else None,
                "values": [
                    {
                        "kind": list(each.kind),
                        "number": None if each.number is None else str(each.number),
                        "unit": each.unit,
                        "bound": each.bound,
                    }
                    for each in one.reading.values
                ],
                "marks": [mark.name.lower().replace("_", "-") for mark in one.marks if mark.name],
                "times": one.times,
                "corrected_by_ms": one.moved_ms,
                "counts": one.counts,
            }
            for one in kept
        ],
        "missing": [
            {
                "run": device_run_number(gap.run),
                "first": gap.first,
                "last": gap.last,
                "since_ms": gap.since_ms,
                "until_ms": gap.until_ms,
            }
            for gap in gaps
        ],
        "refused": [{"device": device, "why": code, "count": count} for device, code, count in refused],
    }
    rows = [line for _, line in sorted(lines, key=lambda one: one[0])]
    rows += [("", f"{count} rejected", f"{device}: {why(code)}") for device, code, count in refused]
    missing = sum(gap.missing for gap in gaps)
    head = f"{title}: {len(kept)} readings" + (f", {missing} missing" if missing else "")
    return Answer(value, table(naming.current().readable(head), ("taken", "reading", ""), rows))


def looks(
    waiting: Sequence[StoredAlert],
    known: Sequence[contract.Look | None],
    others: Mapping[bytes, contract.Look],
    now_ms: int,
    zone: ZoneInfo,
) -> Answer:
    """Format the open alerts and their current responders.

    Alerts from other institutions do not identify the patient.
    """
    value, rows = [], []
    asked: list[tuple[bytes, bytes | None, str, int, contract.Look | None]] = [
        (one.id, one.person, one.rule, one.last_ms, look) for one, look in zip(waiting, known, strict=True)
    ]
    asked += [(look, None, "", one.flagged_ms, one) for look, one in others.items()]
    for look, person, rule, last_ms, found in asked:
        by = None if found is None else found.answered_by
        turn = None if found is None or by else found.responders[contract.turn_of(found, now_ms)]
        since_ms = last_ms if found is None else found.flagged_ms
        value.append(
            {
                "look": look.hex(),
                "patient": None if person is None else person.hex(),
                "institution": None if found is None else found.institution.hex(),
                "rule": rule,
                "flagged_ms": since_ms,
                "turn": None if turn is None else turn.hex(),
                "answered_by": None if by is None else by.hex(),
            }
        )
        state = (
            f"acknowledged by {by.hex()}" if by else f"waiting for {turn.hex()}" if turn else "being raised"
        )
        whom = (
            f"ask {found.institution.hex()}" if person is None and found else person.hex() if person else ""
        )
        rows.append((look.hex(), whom, rule, clock(since_ms, zone), span(now_ms - since_ms), state))
    title = f"{len(rows)} open alerts. {NOT_WOKEN}"
    return Answer(value, table(title, ("look", "patient", "why", "since", "open for", ""), rows))


def answered(meant: Mapping[bytes, StoredAlert | None], others: Mapping[bytes, contract.Look]) -> Answer:
    """Format the alerts that the user has just acknowledged."""
    value = [
        {
            "look": look.hex(),
            "patient": None if of is None else of.person.hex(),
            "rule": "" if of is None else of.rule,
        }
        for look, of in meant.items()
    ]
    told = [
        f"acknowledged for {of.person.hex()}: {of.rule}"
        if of is not None
        else f"acknowledged {look.hex()}: ask {others[look].institution.hex()} which patient it concerns"
        for look, of in meant.items()
    ]
    return Answer(value, "\n".join([*told, "`close` it afterwards"]) if told else "there are no open alerts")


def plans(found: Sequence[Plan], watched: Sequence[tuple[bytes, str]]) -> Answer:
    """Format the monitoring plans with their rules and escalation order."""
    value = [
        {
            "name": one.name,
            "plan": one.id.hex(),
            "rules": one.rules.splitlines(),
            "salt": one.salt.hex(),
            "responders": [who.hex() for who in one.responders],
            "minutes": one.minutes,
            "patients": [who.hex() for who, plan in watched if plan == one.name],
        }
        for one in found
    ]
    rows = [
        (
            one.name,
            "; ".join(one.rules.splitlines()),
            f", {one.minutes} min each, then ".join(who.hex() for who in one.responders),
            sum(plan == one.name for _, plan in watched),
        )
        for one in found
    ]
    return Answer(
        value,
        table(f"{len(rows)} plans. {NOT_WOKEN}", ("plan", "when", "escalation order", "patients"), rows),
    )


def gateways(found: Sequence[KnownGateway], now_ms: int, zone: ZoneInfo) -> Answer:
    """Format each gateway's status, last anchored minute and missing minutes."""
    value: list[dict[str, Any]] = []
    rows = []
    for one in found:
        silent_ms = now_ms - (one.anchored.last + 1) * contract.MINUTE_MS
        value.append(
            {
                "gateway": one.id.hex(),
                "last_ms": one.anchored.last * contract.MINUTE_MS,
                "missing_minutes": one.anchored.missing,
                "is_revoked": one.is_revoked,
            }
        )
        state = "revoked" if one.is_revoked else "active" if silent_ms < 3 * contract.MINUTE_MS else "silent"
        last = clock(one.anchored.last * contract.MINUTE_MS, zone)
        rows.append((one.id.hex(), state, last, one.anchored.missing))
    columns = ("gateway", "", "last minute", "minutes missing")
    return Answer(value, table(f"{len(rows)} gateways", columns, rows))


def taken(tally: Tally, wrong: Sequence[dict[str, Any]], done: TickResult) -> Answer:
    """Summarise what a gateway received, anchored and recorded before it stopped."""
    counted = tally.value
    told = [f"{count} {word}" for word, count in tally.verdicts.items() if word != Verdict.REFUSED]
    told += [f"{count} rejected: {why(code)}" for code, count in tally.refused.items()]
    told += [
        f"{one.get('file', '')} line {one['line']}: {one['error']['detail']}"
        for one in wrong[:WRONG_SHOWN_MAX]
    ]
    told += [f"and {len(wrong) - WRONG_SHOWN_MAX} more lines"] if len(wrong) > WRONG_SHOWN_MAX else []
    told += [f"anchored in {done.anchored} roots"] if done.anchored else []
    told += [_done(done)] if _done(done) else []
    days = [
        {
            "patient": one.patient.hex(),
            "day": str(one.day),
            "record": None if one.record is None else one.record.hex(),
            "version": one.version,
            "refused": None if one.refusal is None else one.refusal.code,
        }
        for one in done.recorded
    ]
    value = {
        **counted,
        "wrong": list(wrong),
        "anchored": done.anchored,
        "flagged": done.flagged,
        "days": days,
    }
    return Answer(value, "\n".join(told) or "nothing to do")


def minute(done: TickResult, tally: Tally) -> str:
    """Summarise one minute of gateway activity and reset the tally. Return an empty string if nothing happened."""
    came = ", ".join(f"{count} {word}" for word, count in tally.verdicts.items() if count)
    tally.verdicts.clear()
    return "; ".join(filter(None, (came, _done(done))))


def _done(done: TickResult) -> str:
    kept = [one for one in done.recorded if one.refusal is None]
    parts = [f"{done.flagged} alerts raised"] if done.flagged else []
    parts += [f"{len(kept)} days in the charts"] if kept else []
    parts += [
        f"{one.patient.hex()}, {one.day}: {one.refusal}" for one in done.recorded if one.refusal is not None
    ]
    return "; ".join(parts)


def proved(found: VerifiedEntry) -> Answer:
    """Format the result of verifying a proof."""
    first_ms, after_ms = found.first * contract.MINUTE_MS, (found.last + 1) * contract.MINUTE_MS
    value = {
        "entry": to_builtins(found.entry),
        "gateway": found.gateway.hex(),
        "came_after_ms": first_ms,
        "came_before_ms": after_ms,
        "fixed_ms": found.fixed_ms,
    }
    entry = found.entry
    told = type(entry).__name__.lower()
    if isinstance(entry, Came):
        reading = entry.reading
        taken_at = (
            "at an unknown time" if reading.taken_ms is None else f"at {when(reading.taken_ms)} by its clock"
        )
        told = f"{printed(reading.device[0])} measured {taken_at}: {measured(reading)}"
    lines = [
        f"Proved: {told}.",
        f"Gateway {found.gateway.hex()} received it between {when(first_ms)} and {when(after_ms)}.",
        f"It has not been changed since {when(found.fixed_ms)} at the latest.",
    ]
    return Answer(value, Whole("\n".join(lines)))
