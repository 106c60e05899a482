"""Text and JSON output of the `consilium trials` commands. It states facts and makes no judgements."""

from __future__ import annotations

import itertools
from collections.abc import Mapping, Sequence
from typing import Any

from consilium.appkit import Answer, ExitStatus, table, when
from consilium.applications.trials.client.data_import import ImportResult
from consilium.applications.trials.client.queries import TrialOverview
from consilium.applications.trials.client.results import Row, Summary
from consilium.applications.trials.client.safety import Safety
from consilium.applications.trials.contract import documents
from consilium.applications.trials.contract.data import Reaction
from consilium.applications.trials.contract.documents import TrialRegistration
from consilium.applications.trials.contract.participants import Participant
from consilium.applications.trials.contract.trial import Course
from consilium.applications.trials.formats.randomisation_file import letters


def shown(
    known: TrialOverview,
    registered: Sequence[TrialRegistration],
    reactions: Mapping[bytes, Reaction],
    now_ms: int,
) -> Answer:
    """Format a trial's roles, progress and notable facts at `now_ms`."""
    trial, course = known.trial, known.course
    current = documents.in_force(course, now_ms)
    overdue = [who.hex() for who, one in reactions.items() if one.is_late(now_ms)]
    value: dict[str, Any] = {
        "trial": known.id.hex(),
        "sponsor": trial.owner.hex(),
        "committee": trial.committee.hex(),
        "sites": [site.hex() for site, one in known.sites.items() if one.ended_ms is None],
        "protocol": course.protocol,
        "form": None if current is None else current.form,
        "enrolled": course.enrolled,
        "left": course.left,
        "randomised": course.randomised,
        "opened": course.opened,
        "registered_after_days": known.registered_after_days,
        "locked_ms": course.locked_ms,
        "revealed_ms": course.revealed_ms,
        "reports": course.reports,
        "reactions": len(reactions),
        "reactions_late": overdue,
    }
    drawing = trial.drawing
    if drawing is not None:
        value |= {
            "keeper": drawing.keeper.hex(),
            "desk": drawing.desk.hex(),
            "monitors": drawing.monitors.hex(),
        }
    rows = [
        (name.removesuffix("_ms").replace("_", " "), _cell(name, one))
        for name, one in value.items()
        if one not in (None, [])
    ]
    return Answer(
        {**value, "facts": facts(known, registered, len(overdue))}, _page(known, registered, overdue, rows)
    )


def facts(known: TrialOverview, registered: Sequence[TrialRegistration], late: int) -> list[str]:
    """List the facts that a reader of the results should know, such as late registration or changed outcomes."""
    course, found = known.course, []
    days = known.registered_after_days
    if days is not None and days > 0:
        found.append(f"It was registered {days} days after the first participant was enrolled.")
    elif days is not None:
        found.append("It was registered before the first participant was enrolled, or on that day.")
    for before, after in itertools.pairwise(registered):
        if before.outcomes != after.outcomes:
            changed = when(after.said_ms)[:10]
            found.append(
                f"Its primary outcomes were changed on {changed}, after {after.enrolled} participants."
            )
    if course.left:
        found.append(
            f"{course.left} of {course.enrolled} participants withdrew. They are still counted as enrolled."
        )
    if course.opened:
        found.append(f"{course.opened} of {course.randomised} participants were unblinded early.")
    if late:
        found.append(f"{late} serious reactions were reported late, or are overdue.")
    return found


def people(known: Sequence[tuple[bytes, str, Participant]], course: Course) -> Answer:
    """Format a site's participants with their names, ids and re-consent deadlines."""
    value, rows = [], []
    for who, name, one in known:
        due = [each.again_by_ms for each in course.forms if each.form > one.form and each.again_by_ms]
        by_ms = None if one.state == "left" else min(due, default=None)
        said = {"name": name, "participant": who.hex(), "state": one.state, "form": one.form}
        value.append({**said, "is_randomised": one.place is not None, "sign_by_ms": by_ms})
        rows.append(
            (*said.values(), "" if one.place is None else "yes", "" if by_ms is None else when(by_ms))
        )
    columns = ("name", "id", "state", "form", "randomised", "re-consent by")
    return Answer(value, table(f"{len(rows)} participants", columns, rows))


def safety(found: Safety, now_ms: int) -> Answer:
    """Format serious adverse reactions and emergency unblindings, with the texts that the reader may see."""
    reactions, openings, rows = [], [], []
    for which, (one, text) in found.reactions.items():
        is_late = one.is_late(now_ms)
        times = {"learnt_ms": one.learnt_ms, "due_ms": one.due_ms, "told_ms": one.told_ms}
        reactions.append({"reaction": which.hex(), **times, "is_late": is_late, "report": text})
        told = "not reported" if one.told_ms is None else f"reported on {when(one.told_ms)[:10]}"
        state = f"due by {when(one.due_ms - 1)[:10]}, {told}{': late' if is_late else ''}"
        rows.append(("reaction", which.hex(), when(one.learnt_ms), state, text or ""))
    for who, (opened, text) in found.openings.items():
        openings.append({"participant": who.hex(), "hour_ms": opened.hour_ms, "reason": text})
        rows.append(
            ("opening", who.hex(), when(opened.hour_ms), f"entered {when(opened.entered_ms)}", text or "")
        )
    title = f"{len(reactions)} reactions, {len(openings)} unblindings"
    return Answer(
        {"reactions": reactions, "openings": openings},
        table(title, ("what", "id", "when", "state", "text"), rows),
    )


def results(rows: Sequence[Row]) -> Answer:
    """Format summary statistics by treatment arm."""
    arms = sorted({arm for row in rows for arm in row.arms})
    value = [
        {"what": row.what, "arms": {letters([arm]): _plain(one) for arm, one in row.arms.items()}}
        | ({"unit": row.unit} if row.unit else {})
        for row in rows
    ]
    lines = [
        (f"{row.what} ({row.unit})" if row.unit else row.what, *(_summary(row.arms.get(arm)) for arm in arms))
        for row in rows
    ]
    return Answer(
        value, table(f"{len(rows)} values", ("value", *(f"arm {letters([arm])}" for arm in arms)), lines)
    )


def _page(
    known: TrialOverview, registered: Sequence[TrialRegistration], late: Sequence[str], rows: Sequence[Any]
) -> Any:
    from rich.console import Group

    return Group(table("", ("", ""), rows), *facts(known, registered, len(late)))


def _cell(name: str, value: Any) -> str:
    if name.endswith("_ms"):
        return when(value)
    return ", ".join(value) if isinstance(value, list) else str(value)


def _plain(one: Summary) -> dict[str, Any]:
    return {name: None if each is None else str(each) for name, each in one._asdict().items()} | {
        "values": one.values
    }


def _summary(one: Summary | None) -> str:
    if one is None:
        return ""
    return (
        f"{one.values}" if one.mean is None else f"{one.values}: mean {one.mean} ({one.least} to {one.most})"
    )


def taken(found: Sequence[ImportResult]) -> Answer:
    """Format the result of a data import. The exit status is an error if any value was rejected."""
    refused = [(one.item, one.refusal) for one in found if one.refusal is not None]
    new = sum(one.entry is not None for one in found)
    value = {
        "taken": new,
        "known": len(found) - new - len(refused),
        "refused": [
            {"subject": item.subject, "what": item.what, "code": why.code, "detail": why.detail}
            for item, why in refused
        ],
    }
    told = f"{new} values imported, {value['known']} already recorded, {len(refused)} rejected"
    rows = [(item.subject, item.what, item.value, why.words) for item, why in refused]
    shown = table(told, ("subject", "what", "value", "reason"), rows) if rows else told
    return Answer(value, shown, ExitStatus.REFUSED if refused else ExitStatus.OK)
