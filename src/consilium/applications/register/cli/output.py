"""Text and JSON output of the `consilium register` commands. It states facts and makes no judgements."""

from __future__ import annotations

from collections.abc import Iterator, Sequence
from datetime import date, timedelta
from typing import Any, Final

import msgspec

from consilium.appkit import Answer, ExitStatus, one_line, plain_value as plain, table, when
from consilium.applications.register.client import Taken
from consilium.applications.register.client.queries import TrialHistory, VersionDetails
from consilium.applications.register.model import dates, facts
from consilium.applications.register.model.facts import Change, Facts, OutcomeChange, Step, Timing
from consilium.applications.register.model.registration import STATUSES, Registration

PAPERS: Final = {
    "form": "consent form",
    "plan": "analysis plan",
    "protocol": "protocol",
    "registration": "registration",
}
"""The display name of each document type."""
TITLE_CHARS: Final = 60
OUTCOMES_SHOWN: Final = 6
DAY_CHARS: Final = len("2026-03-02")


def line(text: str, chars_max: int | None = None) -> str:
    """Flatten untrusted text to one line without terminal control characters, and optionally truncate it."""
    bare = one_line(text)
    return bare if chars_max is None or len(bare) <= chars_max else f"{bare[: chars_max - 1]}…"


# --- sentences --------------------------------------------------------------------------------------------------------


def relative_to_start(timing: Timing, current: Registration) -> str:
    """Return the end of a sentence that relates a date to the trial's start."""
    start = current.status.start_date_struct.date
    match timing.verdict:
        case "nobody enrolled":
            return ". No participant was ever enrolled, so it was not late."
        case "before" | "after" if timing.days:
            at_least = "" if len(start) == len(timing.day) else "at least "
            count = "one day" if abs(timing.days) == 1 else f"{abs(timing.days)} days"
            return f", {at_least}{count} {timing.verdict} the start ({start})."
        case "before":
            return f", on the day of the start ({start})."
    if not start:
        why = "no start date is given"
    else:
        why = f"only {start} is given" if len(start) < DAY_CHARS else f"{start} was only an estimate"
    return f". It is not known whether that was before the start: {why}."


def outcome(change: OutcomeChange, said: date) -> str:
    """Describe a change of primary outcome, with both texts and, if it differs, the date of entry on the ledger."""
    on = (
        change.day
        if change.day == str(said)
        else f"{change.day} according to its registry, and was recorded here on {said}"
    )
    lines = [f"Version {change.version} changed the primary outcome {_in(change.phase)}, on {on}:"]
    was, now = ("was", "now") if change.was and change.now else ("removed", "added")
    lines += [f"  {was}: {line(one)}" for one in change.was]
    lines += [f"  {now}: {line(one)}" for one in change.now]
    return "\n".join(lines)


def _in(phase: str) -> str:
    return {
        "cannot tell": "at an unknown stage of the trial",
        "nobody enrolled": "though no participant was enrolled",
    }.get(phase, phase)


def sentences(known: TrialHistory, found: Facts) -> Iterator[str]:
    """Yield a sentence for each fact about a trial's timing and changes."""
    current = known.current
    if current is None:  # There are facts only if a registration is readable.
        return
    if current.is_on_record and current.status.study_first_submit_date:
        yield f"It was registered on {found.registered.day}{relative_to_start(found.registered, current)}"
    first = min(one.said_ms for one in known.heard)
    older = any(one.day.last < dates.day_of(first) for one in known.heard)
    yield f"It has been on this ledger since {when(first)}{relative_to_start(found.entered, current)}" + (
        " Earlier dates are as reported by its registry." if older else ""
    )
    for change in found.outcome_changes:
        yield outcome(change, dates.day_of(known.said(change.version).version.said_ms))
    if found.steps and not found.outcome_changes:
        yield "No version changed the primary outcome."
    if partial := [
        str(one.number) for one in known.versions if one.registration and one.registration.is_partial
    ]:
        yield f"A partial record changes only the fields that it states. That applies to version {', '.join(partial)}."
    for paper in found.papers:
        yield f"The registry has published the {line(paper.paper)} of {paper.day}, which is {_in(paper.phase)}."
    for one in known.versions:
        if one.version.commitment is not None:
            day = dates.day_of(one.version.said_ms)
            stood = relative_to_start(facts.timing(current, dates.Span(day, day)), current)
            yield f"The {PAPERS[one.version.paper]} of version {one.number} was committed on {day}{stood}"


def version(said: VersionDetails) -> str:
    """Describe a version: its type, when it was recorded and who approved it."""
    about = said.version
    of = ""
    if (
        said.registration
        and said.registration.day
        and dates.day_of(about.said_ms) != said.registration.day.last
    ):
        of = f" of {facts.written(said.registration.day)}"
    state = ""
    if about.commitment is not None:
        state = ", not published yet" if about.opened_ms is None else f", published {when(about.opened_ms)}"
    if about.document is not None and said.document is None:
        state += ", withdrawn since"
    return (
        f"{said.number}. {PAPERS[about.paper]}{of}, recorded {when(about.said_ms)}{state}\n   "
        f"{_approved(said)}"
    )


def _approved(said: VersionDetails) -> str:
    told = [f"{one.committee.hex()} from {_day(one.from_day)}" for one in said.standing]
    taken_back = [one.committee.hex() for one in said.approvals if one.revoked_ms is not None]
    words = f"approved by {', '.join(told)}" if told else "no approval"
    return words + (f"; {', '.join(taken_back)} revoked an approval" if taken_back else "")


def _day(number: int) -> date:
    return dates.EPOCH + timedelta(days=min(number, 2_000_000))


# --- command results --------------------------------------------------------------------------------------------------


def value_of(known: TrialHistory) -> dict[str, Any]:
    """Return a trial as a JSON object."""
    found = known.facts
    return {
        "trial": known.id.hex(),
        "title": known.current.title if known.current else "",
        **plain(known.trial),
        "versions": [
            {
                "version": one.number,
                **plain(one.version),
                "path": f"/documents/{one.version.document.hex()}" if one.version.document else None,
                "approvals": [
                    {**plain(each), "from_day": str(_day(each.from_day))} for each in one.approvals
                ],
            }
            for one in known.versions
        ],
        "facts": None if found is None else msgspec.to_builtins(found),
    }


def shown(found: Sequence[TrialHistory]) -> Answer:
    """Format the full details of each trial. Several institutions may have registered the same one."""
    return Answer([value_of(one) for one in found], "\n\n".join(map(_sheet, found)))


def _sheet(known: TrialHistory) -> str:
    current = known.current
    if current is None:
        lines = ["A trial with no published registration yet"]
    else:
        status = STATUSES.get(current.status.overall_status, "no status")
        sponsor = current.protocol_section.sponsor_collaborators_module.lead_sponsor.name
        outcomes = [f"- {line(facts.name_of(one))}" for one in current.outcomes.primary_outcomes]
        if len(outcomes) > OUTCOMES_SHOWN:
            outcomes[OUTCOMES_SHOWN:] = [f"- and {len(outcomes) - OUTCOMES_SHOWN} more"]
        lines = [
            line(current.title) or "A trial without a title",
            *([", ".join(known.trial.numbers)] if known.trial.numbers else []),
            f"Sponsor: {line(sponsor) or 'not named'}. {status}, {_people(current)}.",
            "Primary outcomes" if outcomes else "No primary outcome is named.",
            *outcomes,
        ]
    lines.append(f"Entered by {known.trial.owner.hex()} as {known.id.hex()}")
    found = known.facts
    told = [] if found is None else list(sentences(known, found))
    lines += ["", "Facts", *(f"- {one}" for one in told)] if told else []
    lines += ["", "Versions", *map(version, known.versions)]
    if current is not None and current.source:
        lines += ["", f"Source: {line(current.source)}"]
    return "\n".join(lines)


def _people(current: Registration) -> str:
    count = current.target
    if count is None:
        return "enrolment not stated"
    is_known = current.protocol_section.design_module.enrollment_info.type == "ACTUAL"
    return f"{count} people" if is_known else f"{count} people planned"


def listed(found: Sequence[TrialHistory]) -> Answer:
    """Format search results with one row per trial."""
    rows = [
        (
            (one.trial.numbers or [one.id.hex()])[0],
            line(one.current.title, TITLE_CHARS) if one.current else "not published yet",
            _verdict(one.facts),
            len(one.facts.outcome_changes) if one.facts else "",
            one.trial.owner.hex(),
        )
        for one in found
    ]
    columns = ("trial", "title", "registered", "changed outcomes", "entered by")
    value = [value_of(one) for one in found]
    if not found:
        return Answer(value, "No trial matches. `consilium register find` without words lists all trials.")
    return Answer(value, table("1 trial" if len(found) == 1 else f"{len(found)} trials", columns, rows))


def _verdict(found: Facts | None) -> str:
    if found is None:
        return ""
    verdict = found.registered.verdict
    return {"before": "before the start", "after": "after the start"}.get(verdict, verdict)


def compared(known: TrialHistory, steps: Sequence[Step]) -> Answer:
    """Format the changes between versions, with the old and new values."""
    rows: list[tuple[object, ...]] = []
    for step in steps:
        place = f"{step.version} ({step.day})"
        for one in step.changes:
            if one.was != one.now:
                rows.append((place, one.what, _value(one, one.was), _value(one, one.now)))
            if len(one.gone) == len(one.come) == 1:
                rows.append((place, one.what, line(one.gone[0]), line(one.come[0])))
            else:  # the removed and added items cannot be paired
                rows += [(place, one.what, line(text), "") for text in one.gone]
                rows += [(place, one.what, "", line(text)) for text in one.come]
        rows += [(place, part, "", "changed too") for part in step.also]
    value = {"trial": known.id.hex(), "steps": msgspec.to_builtins(steps)}
    if not rows:
        return Answer(value, "These versions do not differ.")
    return Answer(value, table("What changed", ("version", "what", "was", "became"), rows))


def _value(change: Change, value: str | int | None) -> str:
    if value is None:
        return "not stated"
    return STATUSES.get(str(value), str(value)) if change.what == "status" else str(value)


def taken(found: Sequence[tuple[Registration, Taken]]) -> Answer:
    """Format the result for each submitted registration. The exit status is 1 if any was rejected."""
    value, rows = [], []
    for registration, one in found:
        name = (registration.numbers or [line(registration.title, TITLE_CHARS)])[0]
        refusal = one.refusal
        told = (
            f"refused: {refusal.words}"
            if refusal is not None
            else f"version {one.version}"
            if one.is_new
            else f"known already: version {one.version}"
        )
        value.append(
            {
                "name": name,
                "trial": one.trial.hex() or None,
                "version": one.version or None,
                "is_new": one.is_new,
                "transaction": None if one.done is None else one.done.id.hex(),
                "refused": None if refusal is None else {"code": refusal.code, "detail": refusal.detail},
            }
        )
        rows.append((name, told, one.trial.hex()))
    is_refused = any(one.refusal is not None for _, one in found)
    status = ExitStatus.REFUSED if is_refused else ExitStatus.OK
    if len(rows) == 1 and not is_refused:
        name, told, trial = rows[0]
        return Answer(value, f"{name}: {told} of trial {trial}")
    return Answer(
        value,
        table(f"{len(rows)} registrations", ("registration", "result", "trial"), rows),
        status,
    )
