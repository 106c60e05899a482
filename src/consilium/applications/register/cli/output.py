"""Text and JSON output of the `consilium register` commands. It states facts and makes no judgements."""

from __future__ import annotations

from collections.abc import Iterator, Sequence
from datetime import date, timedelta
from typing import Any, Final

import msgspec

from consilium.appkit import Answer, ExitStatus, one_line, plain_value as plain, table, when
from consilium.applications.register.client import SubmissionResult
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
    flat_text = one_line(text)
    return flat_text if chars_max is None or len(flat_text) <= chars_max else f"{flat_text[: chars_max - 1]}…"


# --- sentences --------------------------------------------------------------------------------------------------------


def relative_to_start(timing: Timing, registration: Registration) -> str:
    """Return the end of a sentence that compares a date with the trial's start, such as `, 3 days after the start`."""
    start_date = registration.status.start_date_struct.date
    match timing.verdict:
        case "nobody enrolled":
            return ". No participant was ever enrolled, so it was not late."
        case "before" | "after" if timing.days:
            at_least = "" if len(start_date) == len(timing.day) else "at least "
            days_text = "one day" if abs(timing.days) == 1 else f"{abs(timing.days)} days"
            return f", {at_least}{days_text} {timing.verdict} the start ({start_date})."
        case "before":
            return f", on the day of the start ({start_date})."
    if not start_date:
        reason = "no start date is given"
    else:
        reason = (
            f"only {start_date} is given"
            if len(start_date) < DAY_CHARS
            else f"{start_date} was only an estimate"
        )
    return f". It is not known whether that was before the start: {reason}."


def outcome(change: OutcomeChange, recorded_day: date) -> str:
    """Describe a change of primary outcome, with both texts and, if it differs, the date of entry on the ledger."""
    date_text = (
        change.day
        if change.day == str(recorded_day)
        else f"{change.day} according to its registry, and was recorded here on {recorded_day}"
    )
    lines = [
        f"Version {change.version} changed the primary outcome {_phase_text(change.phase)}, on {date_text}:"
    ]
    old_label, new_label = ("was", "now") if change.was and change.now else ("removed", "added")
    lines += [f"  {old_label}: {line(outcome_text)}" for outcome_text in change.was]
    lines += [f"  {new_label}: {line(outcome_text)}" for outcome_text in change.now]
    return "\n".join(lines)


def _phase_text(phase: str) -> str:
    return {
        "cannot tell": "at an unknown stage of the trial",
        "nobody enrolled": "though no participant was enrolled",
    }.get(phase, phase)


def sentences(history: TrialHistory, trial_facts: Facts) -> Iterator[str]:
    """Yield a sentence for each finding about a trial, such as whether it was registered before its start and whether
    its primary outcome changed.
    """
    registration = history.current
    if registration is None:  # There are facts only if a registration is readable.
        return
    if registration.is_on_record and registration.status.study_first_submit_date:
        yield (
            "It was registered on "
            f"{trial_facts.registered.day}{relative_to_start(trial_facts.registered, registration)}"
        )
    first_recorded_ms = min(recorded_registration.said_ms for recorded_registration in history.heard)
    has_earlier_dates = any(
        recorded_registration.day.last < dates.day_of(first_recorded_ms)
        for recorded_registration in history.heard
    )
    yield (
        "It has been on this ledger since "
        f"{when(first_recorded_ms)}{relative_to_start(trial_facts.entered, registration)}"
        + (" Earlier dates are as reported by its registry." if has_earlier_dates else "")
    )
    for change in trial_facts.outcome_changes:
        yield outcome(change, dates.day_of(history.said(change.version).version.said_ms))
    if trial_facts.steps and not trial_facts.outcome_changes:
        yield "No version changed the primary outcome."
    if partial_versions := [
        str(details.number)
        for details in history.versions
        if details.registration and details.registration.is_partial
    ]:
        yield (
            "A partial record changes only the fields that it states. "
            f"That applies to version {', '.join(partial_versions)}."
        )
    for paper in trial_facts.papers:
        yield f"The registry has published the {line(paper.paper)} of {paper.day}, which is {_phase_text(paper.phase)}."
    for details in history.versions:
        if details.version.commitment is not None:
            day = dates.day_of(details.version.said_ms)
            timing_text = relative_to_start(facts.timing(registration, dates.Span(day, day)), registration)
            yield f"The {PAPERS[details.version.paper]} of version {details.number} was committed on {day}{timing_text}"


def version(details: VersionDetails) -> str:
    """Describe a version: its type, when it was recorded and who approved it."""
    trial_version = details.version
    date_text = ""
    if (
        details.registration
        and details.registration.day
        and dates.day_of(trial_version.said_ms) != details.registration.day.last
    ):
        date_text = f" of {facts.format_span(details.registration.day)}"
    publication_text = ""
    if trial_version.commitment is not None:
        publication_text = (
            ", not published yet"
            if trial_version.opened_ms is None
            else f", published {when(trial_version.opened_ms)}"
        )
    if trial_version.document is not None and details.document is None:
        publication_text += ", withdrawn since"
    return (
        f"{details.number}. {PAPERS[trial_version.paper]}{date_text}, "
        f"recorded {when(trial_version.said_ms)}{publication_text}\n   {_describe_approvals(details)}"
    )


def _describe_approvals(details: VersionDetails) -> str:
    current_approvals = [
        f"{approval.committee.hex()} from {_day(approval.from_day)}" for approval in details.standing
    ]
    revoking_committees = [
        approval.committee.hex() for approval in details.approvals if approval.revoked_ms is not None
    ]
    approval_text = f"approved by {', '.join(current_approvals)}" if current_approvals else "no approval"
    return approval_text + (
        f"; {', '.join(revoking_committees)} revoked an approval" if revoking_committees else ""
    )


def _day(days_since_epoch: int) -> date:
    return dates.EPOCH + timedelta(days=min(days_since_epoch, 2_000_000))


# --- command results --------------------------------------------------------------------------------------------------


def trial_json(history: TrialHistory) -> dict[str, Any]:
    """Return a trial as a JSON object."""
    trial_facts = history.facts
    return {
        "trial": history.id.hex(),
        "title": history.current.title if history.current else "",
        **plain(history.trial),
        "versions": [
            {
                "version": details.number,
                **plain(details.version),
                "path": f"/documents/{details.version.document.hex()}" if details.version.document else None,
                "approvals": [
                    {**plain(approval), "from_day": str(_day(approval.from_day))}
                    for approval in details.approvals
                ],
            }
            for details in history.versions
        ],
        "facts": None if trial_facts is None else msgspec.to_builtins(trial_facts),
    }


def format_details(histories: Sequence[TrialHistory]) -> Answer:
    """Format the full details of each trial. Several institutions may have registered the same one."""
    return Answer(
        [trial_json(history) for history in histories], "\n\n".join(map(_describe_trial, histories))
    )


def _describe_trial(history: TrialHistory) -> str:
    registration = history.current
    if registration is None:
        lines = ["A trial with no published registration yet"]
    else:
        status = STATUSES.get(registration.status.overall_status, "no status")
        sponsor_name = registration.protocol_section.sponsor_collaborators_module.lead_sponsor.name
        outcome_lines = [
            f"- {line(facts.name_of(primary_outcome))}"
            for primary_outcome in registration.outcomes.primary_outcomes
        ]
        if len(outcome_lines) > OUTCOMES_SHOWN:
            outcome_lines[OUTCOMES_SHOWN:] = [f"- and {len(outcome_lines) - OUTCOMES_SHOWN} more"]
        lines = [
            line(registration.title) or "A trial without a title",
            *([", ".join(history.trial.numbers)] if history.trial.numbers else []),
            f"Sponsor: {line(sponsor_name) or 'not named'}. {status}, {_describe_enrolment(registration)}.",
            "Primary outcomes" if outcome_lines else "No primary outcome is named.",
            *outcome_lines,
        ]
    lines.append(f"Entered by {history.trial.owner.hex()} as {history.id.hex()}")
    trial_facts = history.facts
    fact_sentences = [] if trial_facts is None else list(sentences(history, trial_facts))
    lines += ["", "Facts", *(f"- {sentence}" for sentence in fact_sentences)] if fact_sentences else []
    lines += ["", "Versions", *map(version, history.versions)]
    if registration is not None and registration.source:
        lines += ["", f"Source: {line(registration.source)}"]
    return "\n".join(lines)


def _describe_enrolment(registration: Registration) -> str:
    count = registration.target
    if count is None:
        return "enrolment not stated"
    is_actual = registration.protocol_section.design_module.enrollment_info.type == "ACTUAL"
    return f"{count} people" if is_actual else f"{count} people planned"


def format_search_results(histories: Sequence[TrialHistory]) -> Answer:
    """Format search results with one row per trial."""
    rows = [
        (
            (history.trial.numbers or [history.id.hex()])[0],
            line(history.current.title, TITLE_CHARS) if history.current else "not published yet",
            _timing_label(history.facts),
            len(history.facts.outcome_changes) if history.facts else "",
            history.trial.owner.hex(),
        )
        for history in histories
    ]
    columns = ("trial", "title", "registered", "changed outcomes", "entered by")
    answer_json = [trial_json(history) for history in histories]
    if not histories:
        return Answer(
            answer_json, "No trial matches. `consilium register find` without words lists all trials."
        )
    return Answer(
        answer_json, table("1 trial" if len(histories) == 1 else f"{len(histories)} trials", columns, rows)
    )


def _timing_label(trial_facts: Facts | None) -> str:
    if trial_facts is None:
        return ""
    registration_timing = trial_facts.registered.verdict
    return {"before": "before the start", "after": "after the start"}.get(
        registration_timing, registration_timing
    )


def format_changes(history: TrialHistory, steps: Sequence[Step]) -> Answer:
    """Format the changes between versions, with the old and new values."""
    rows: list[tuple[object, ...]] = []
    for step in steps:
        version_label = f"{step.version} ({step.day})"
        for change in step.changes:
            if change.was != change.now:
                rows.append(
                    (version_label, change.what, _value(change, change.was), _value(change, change.now))
                )
            if len(change.gone) == len(change.come) == 1:
                rows.append((version_label, change.what, line(change.gone[0]), line(change.come[0])))
            else:  # the removed and added items cannot be paired
                rows += [(version_label, change.what, line(text), "") for text in change.gone]
                rows += [(version_label, change.what, "", line(text)) for text in change.come]
        rows += [(version_label, part, "", "changed too") for part in step.also]
    answer_json = {"trial": history.id.hex(), "steps": msgspec.to_builtins(steps)}
    if not rows:
        return Answer(answer_json, "These versions do not differ.")
    return Answer(answer_json, table("What changed", ("version", "what", "was", "became"), rows))


def _value(change: Change, value: str | int | None) -> str:
    if value is None:
        return "not stated"
    return STATUSES.get(str(value), str(value)) if change.what == "status" else str(value)


def format_submissions(submissions: Sequence[tuple[Registration, SubmissionResult]]) -> Answer:
    """Format the result for each submitted registration. The exit status is 1 if any was rejected."""
    answer_json, rows = [], []
    for registration, submission in submissions:
        trial_label = (registration.numbers or [line(registration.title, TITLE_CHARS)])[0]
        refusal = submission.refusal
        result_text = (
            f"refused: {refusal.words}"
            if refusal is not None
            else f"version {submission.version}"
            if submission.is_new
            else f"known already: version {submission.version}"
        )
        answer_json.append(
            {
                "name": trial_label,
                "trial": submission.trial.hex() or None,
                "version": submission.version or None,
                "is_new": submission.is_new,
                "transaction": None if submission.done is None else submission.done.id.hex(),
                "refused": None if refusal is None else {"code": refusal.code, "detail": refusal.detail},
            }
        )
        rows.append((trial_label, result_text, submission.trial.hex()))
    is_refused = any(submission.refusal is not None for _, submission in submissions)
    status = ExitStatus.REFUSED if is_refused else ExitStatus.OK
    if len(rows) == 1 and not is_refused:
        trial_label, result_text, trial_id_hex = rows[0]
        return Answer(answer_json, f"{trial_label}: {result_text} of trial {trial_id_hex}")
    return Answer(
        answer_json,
        table(f"{len(rows)} registrations", ("registration", "result", "trial"), rows),
        status,
    )
