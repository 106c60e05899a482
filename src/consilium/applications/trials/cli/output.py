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
from consilium.applications.trials.contract.version_2 import KeyReplacement
from consilium.applications.trials.formats.randomisation_file import letters


def format_trial(
    overview: TrialOverview,
    registrations: Sequence[TrialRegistration],
    reactions: Mapping[bytes, Reaction],
    now_ms: int,
) -> Answer:
    """Format a trial's roles, progress and notable facts at `now_ms`."""
    trial, progress = overview.trial, overview.course
    current_form = documents.in_force(progress, now_ms)
    overdue_ids = [
        reaction_id.hex() for reaction_id, reaction in reactions.items() if reaction.is_late(now_ms)
    ]
    json_output: dict[str, Any] = {
        "trial": overview.id.hex(),
        "sponsor": trial.owner.hex(),
        "committee": trial.committee.hex(),
        "sites": [site_id.hex() for site_id, site in overview.sites.items() if site.ended_ms is None],
        "protocol": progress.protocol,
        "form": None if current_form is None else current_form.form,
        "enrolled": progress.enrolled,
        "left": progress.left,
        "randomised": progress.randomised,
        "opened": progress.opened,
        "registered_after_days": overview.registered_after_days,
        "locked_ms": progress.locked_ms,
        "revealed_ms": progress.revealed_ms,
        "reports": progress.reports,
        "reactions": len(reactions),
        "reactions_late": overdue_ids,
    }
    randomisation_setup = trial.drawing
    if randomisation_setup is not None:
        json_output |= {
            "keeper": randomisation_setup.keeper.hex(),
            "desk": randomisation_setup.desk.hex(),
            "monitors": randomisation_setup.monitors.hex(),
        }
    rows = [
        (name.removesuffix("_ms").replace("_", " "), _format_cell(name, field_value))
        for name, field_value in json_output.items()
        if field_value not in (None, [])
    ]
    return Answer(
        {**json_output, "facts": facts(overview, registrations, len(overdue_ids))},
        _render_overview(overview, registrations, overdue_ids, rows),
    )


def facts(overview: TrialOverview, registrations: Sequence[TrialRegistration], late_count: int) -> list[str]:
    """List the facts that a reader of the results should know, such as late registration or changed outcomes."""
    progress, sentences = overview.course, []
    registration_delay_days = overview.registered_after_days
    if registration_delay_days is not None and registration_delay_days > 0:
        sentences.append(
            f"It was registered {registration_delay_days} days after the first participant was enrolled."
        )
    elif registration_delay_days is not None:
        sentences.append("It was registered before the first participant was enrolled, or on that day.")
    for earlier_registration, later_registration in itertools.pairwise(registrations):
        if earlier_registration.outcomes != later_registration.outcomes:
            change_date = when(later_registration.said_ms)[:10]
            sentences.append(
                f"Its primary outcomes were changed on {change_date}, after {later_registration.enrolled} participants."
            )
    if progress.left:
        sentences.append(
            f"{progress.left} of {progress.enrolled} participants withdrew. They are still counted as enrolled."
        )
    if progress.opened:
        sentences.append(f"{progress.opened} of {progress.randomised} participants were unblinded early.")
    if late_count:
        sentences.append(f"{late_count} serious reactions were reported late, or are overdue.")
    return sentences


def people(participants: Sequence[tuple[bytes, str, Participant]], progress: Course) -> Answer:
    """Format a site's participants with their names, ids and re-consent deadlines."""
    json_output, rows = [], []
    for participant_id, name, participant in participants:
        deadlines = [
            form.again_by_ms for form in progress.forms if form.form > participant.form and form.again_by_ms
        ]
        deadline_ms = None if participant.state == "left" else min(deadlines, default=None)
        fields = {
            "name": name,
            "participant": participant_id.hex(),
            "state": participant.state,
            "form": participant.form,
        }
        json_output.append(
            {**fields, "is_randomised": participant.place is not None, "sign_by_ms": deadline_ms}
        )
        rows.append(
            (
                *fields.values(),
                "" if participant.place is None else "yes",
                "" if deadline_ms is None else when(deadline_ms),
            )
        )
    columns = ("name", "id", "state", "form", "randomised", "re-consent by")
    return Answer(json_output, table(f"{len(rows)} participants", columns, rows))


def safety(safety_report: Safety, now_ms: int) -> Answer:
    """Format serious adverse reactions and emergency unblindings, with the texts that the reader may see."""
    reactions, unblindings, rows = [], [], []
    for reaction_id, (reaction, text) in safety_report.reactions.items():
        is_late = reaction.is_late(now_ms)
        times = {"learnt_ms": reaction.learnt_ms, "due_ms": reaction.due_ms, "told_ms": reaction.told_ms}
        reactions.append({"reaction": reaction_id.hex(), **times, "is_late": is_late, "report": text})
        report_status = (
            "not reported" if reaction.told_ms is None else f"reported on {when(reaction.told_ms)[:10]}"
        )
        state = f"due by {when(reaction.due_ms - 1)[:10]}, {report_status}{': late' if is_late else ''}"
        rows.append(("reaction", reaction_id.hex(), when(reaction.learnt_ms), state, text or ""))
    for participant_id, (unblinding, text) in safety_report.openings.items():
        unblindings.append(
            {"participant": participant_id.hex(), "hour_ms": unblinding.hour_ms, "reason": text}
        )
        rows.append(
            (
                "opening",
                participant_id.hex(),
                when(unblinding.hour_ms),
                f"entered {when(unblinding.entered_ms)}",
                text or "",
            )
        )
    title = f"{len(reactions)} reactions, {len(unblindings)} unblindings"
    return Answer(
        {"reactions": reactions, "openings": unblindings},
        table(title, ("what", "id", "when", "state", "text"), rows),
    )


def results(rows: Sequence[Row]) -> Answer:
    """Format summary statistics by treatment arm."""
    arms = sorted({arm for row in rows for arm in row.arms})
    json_output = [
        {
            "what": row.what,
            "arms": {letters([arm]): _summary_json(summary) for arm, summary in row.arms.items()},
        }
        | ({"unit": row.unit} if row.unit else {})
        for row in rows
    ]
    lines = [
        (
            f"{row.what} ({row.unit})" if row.unit else row.what,
            *(_format_summary(row.arms.get(arm)) for arm in arms),
        )
        for row in rows
    ]
    return Answer(
        json_output,
        table(f"{len(rows)} values", ("value", *(f"arm {letters([arm])}" for arm in arms)), lines),
    )


def _render_overview(
    overview: TrialOverview,
    registrations: Sequence[TrialRegistration],
    overdue_ids: Sequence[str],
    rows: Sequence[Any],
) -> Any:
    from rich.console import Group

    return Group(table("", ("", ""), rows), *facts(overview, registrations, len(overdue_ids)))


def _format_cell(field_name: str, value: Any) -> str:
    if field_name.endswith("_ms"):
        return when(value)
    return ", ".join(value) if isinstance(value, list) else str(value)


def _summary_json(summary: Summary) -> dict[str, Any]:
    return {
        name: None if statistic is None else str(statistic) for name, statistic in summary._asdict().items()
    } | {"values": summary.values}


def _format_summary(summary: Summary | None) -> str:
    if summary is None:
        return ""
    return (
        f"{summary.values}"
        if summary.mean is None
        else f"{summary.values}: mean {summary.mean} ({summary.least} to {summary.most})"
    )


def format_import(import_results: Sequence[ImportResult]) -> Answer:
    """Format the result of a data import. The exit status is an error if any value was rejected."""
    rejections = [
        (import_result.item, import_result.refusal)
        for import_result in import_results
        if import_result.refusal is not None
    ]
    imported_count = sum(import_result.entry is not None for import_result in import_results)
    json_output = {
        "taken": imported_count,
        "known": len(import_results) - imported_count - len(rejections),
        "refused": [
            {"subject": item.subject, "what": item.what, "code": refusal.code, "detail": refusal.detail}
            for item, refusal in rejections
        ],
    }
    summary = f"{imported_count} values imported, {json_output['known']} already recorded, {len(rejections)} rejected"
    rows = [(item.subject, item.what, item.value, refusal.words) for item, refusal in rejections]
    display = table(summary, ("subject", "what", "value", "reason"), rows) if rows else summary
    return Answer(json_output, display, ExitStatus.REFUSED if rejections else ExitStatus.OK)


def waiting_code(replacement: KeyReplacement) -> str:
    """Say from when a participant's new code counts."""
    return f"The new code and its consent count from {when(replacement.ready_ms)}, unless the old code vetoes them."
