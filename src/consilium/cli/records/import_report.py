"""Decide which files `records import` accepts, and report the problems in the others.

Without `--partial`, a single error rejects the whole import, and every error is listed. Files that contain no
patient data, such as a list of doctors or a README, are reported and skipped.
"""

from __future__ import annotations

from collections.abc import Collection, Iterable, Iterator, Mapping, Sequence
from contextlib import closing, contextmanager
from functools import partial as partial_
from pathlib import Path
from typing import Any, Final

from rich.console import Console

from consilium.appkit.cli.output import Report, say
from consilium.cli.records.import_progress import progress
from consilium.client.documents.package_files import open_package
from consilium.client.operations.charts import export_verification
from consilium.config.loader import Config
from consilium.ingest.readers.hl7v2.profiles import SenderProfiles
from consilium.ingest.readers.input_files import InputFiles, Outcome, Part, Reader, files_in
from consilium.ingest.readers.spool import Spool
from consilium.ingest.validation.problems import Problem, Problems
from consilium.ledger.errors import Refused
from consilium.runtime.workers import Workers

SHOWN_MAX: Final = 20
"""The maximum number of errors or kinds of warning that are printed per file. JSON output lists more."""
NO_CHART: Final = frozenset({"bundle.empty", "bundle.not_bundle", "bundle.not_fhir"})
"""The error codes which mean that a file in a folder is not patient data."""


@contextmanager
def read(
    report: Report,
    paths: Sequence[Path],
    patient_aliases: Mapping[str, str],
    config: Config | None,
    *,
    is_preview: bool = False,
    workers: Workers | None = None,
) -> Iterator[InputFiles]:
    """Read and validate all files. The parsed data is available until the block ends."""
    reader = Reader(patient_aliases, SenderProfiles.of(config), is_preview=is_preview, workers=workers)
    try:
        with progress(report, "checking", "files", sum(1 for _ in files_in(paths))) as advance:
            input_files = reader.read(paths, lambda path: advance(1))
        yield input_files
    finally:
        reader.close()


@contextmanager
def read_export(report: Report, folder: Path, genesis: Path) -> Iterator[InputFiles]:
    """Verify a patient's export and read its records, which are available until the block ends."""
    # Other imports start faster without these modules.
    from consilium.cli.records import export
    from consilium.ingest.readers import patient_export
    from consilium.node.membership.genesis import ceremony

    index = export_verification.verify(folder, ceremony.read_genesis(genesis))
    report.note(export.summary(index, folder)[0])
    if not any(record.status in ("current", "unconfirmed") for record in index.records):
        raise Refused("bundle.empty", f"{folder} has no record to import")
    with closing(Spool()) as spool, open_package(folder) as package_files:
        input_files = patient_export.read_export(folder, package_files, index, spool)
        # A file's list of warnings is bounded, so those about the whole export come first.
        first_outcome, warnings, lost_restrictions = (
            input_files.outcomes[0],
            Problems(),
            patient_export.lost_restrictions(package_files),
        )
        warnings.add(
            *([] if lost_restrictions is None else [lost_restrictions]),
            *patient_export.not_imported(package_files, index),
            *(
                Problem("export.incomplete", "", f"the export lacks {omission}")
                for omission in index.omissions
            ),
        )
        warnings.join(first_outcome.remarks)
        first_outcome.remarks = warnings
        yield input_files
    if lost_restrictions is not None:
        report.note(f"WARNING: {lost_restrictions.reason}")


def accepted_parts(
    report: Report,
    input_files: InputFiles,
    paths: Sequence[Path],
    *,
    partial: bool,
    is_patient_specified: bool,
    is_check: bool,
) -> list[Part]:
    """Return the per-patient parts of the input files that can be imported, and report the other parts.

    `is_patient_specified` is true if the user specified the patient.

    Raises:
        Refused: `bundle.*` if there are errors and `partial` is false, or if nothing is left to import.
    """
    if is_patient_specified and not is_check:
        _require_one_patient(input_files)
    parts = _parts_with_patient(input_files, is_patient_specified=is_patient_specified or is_check)
    explicit_paths = frozenset(paths)
    faulty_outcomes = [outcome for outcome in input_files.outcomes if is_faulty(outcome, explicit_paths)]
    if (faulty_outcomes and not partial) or not parts:
        reported_outcomes = faulty_outcomes if parts else input_files.outcomes
        report.stands(
            {"files": [outcome_value(outcome) for outcome in reported_outcomes]},
            partial_(_print_errors, reported_outcomes),
        )
        raise _refusal(faulty_outcomes or reported_outcomes, nothing_left=not parts)
    for outcome in input_files.outcomes:
        if outcome.left_out or outcome.nobodys or outcome.refusal is not None:
            for line in error_lines(outcome):
                report.note(line)
        for line in _warning_lines(outcome):
            report.note(line)
    return parts


def leave_out(report: Report, input_files: InputFiles, part: Part, refusal: Refused) -> None:
    """Record and report that one patient's part of an input file is skipped, although it passed validation."""
    outcome = input_files.outcome_of(part.path)
    outcome.records -= len(part.places)
    outcome.left_out.add(Problem(refusal.code, "", refusal.words))
    report.note(f"{part.path}: left out: {refusal.words}")


def import_results(
    input_files: InputFiles, file_results: Iterable[dict[str, Any]]
) -> Iterator[dict[str, Any]]:
    """Yield the import results as JSON, followed by the files from which nothing was imported.

    A file's warnings and skipped items are attached to its first result.
    """
    outcomes_by_path = {str(outcome.path): outcome for outcome in input_files.outcomes}
    for file_result in file_results:
        outcome = outcomes_by_path.pop(file_result["file"], None)
        problems = (Problems(), Problems()) if outcome is None else (outcome.remarks, outcome.left_out)
        yield {
            **file_result,
            "warnings": _problems_json(problems[0]),
            "left_out": _problems_json(problems[1]),
        }
    yield from (
        outcome_value(outcome) for outcome in input_files.outcomes if str(outcome.path) in outcomes_by_path
    )


def outcome_value(outcome: Outcome) -> dict[str, Any]:
    """Return one file's validation outcome as JSON."""
    refusal = outcome.refusal
    return {
        "file": str(outcome.path),
        "form": outcome.form,
        "accepted": outcome.records,
        "refused": None if refusal is None else {"code": refusal.code, "detail": refusal.words},
        "left_out": _problems_json(outcome.left_out),
        "left_out_count": outcome.left_out.count,
        "warnings": _problems_json(outcome.remarks),
        "warning_count": outcome.remarks.count,
        "about_nobody": dict(outcome.nobodys),
    }


def _problems_json(problems: Problems) -> list[dict[str, Any]]:
    return [
        {
            "code": problem.code,
            "place": problem.place,
            "full_url": problem.full_url,
            "path": problem.path,
            "reason": problem.reason,
        }
        for problem in problems.listed
    ]


def _require_one_patient(input_files: InputFiles) -> None:
    """Check that no file covers more than one patient, because the user specified a single patient."""
    charts_by_path: dict[Path, set[int]] = {}
    for part in input_files.parts:
        charts_by_path.setdefault(part.path, set()).add(id(part.chart))
    for path, chart_ids in charts_by_path.items():
        if len(chart_ids) > 1:
            advice = (
                "leave --patient and --patient-wallet out, and use --patients DIR to give each their own "
                "account"
            )
            raise Refused("bundle.several_patients", f"{path} is about {len(chart_ids)} patients: {advice}")


def _parts_with_patient(input_files: InputFiles, *, is_patient_specified: bool) -> list[Part]:
    """Return the parts of the input files whose patient the user specified or their content identifies."""
    parts = []
    for part in input_files.parts:
        if is_patient_specified or part.chart.says_who:
            parts.append(part)
            continue
        outcome = input_files.outcome_of(part.path)
        reason = (
            f"{outcome.form or 'records'} without a patient: specify one with --patient ID or "
            "--patient-wallet FILE"
        )
        outcome.left_out.add(Problem("bundle.no_patient", "", reason))
        outcome.records -= len(part.places)
    return parts


def is_faulty(outcome: Outcome, paths: Collection[Path]) -> bool:
    """Return whether a file has errors that need `--partial`. A non-patient file found in a folder is not an error."""
    if outcome.refusal is not None:
        return outcome.path in paths or outcome.refusal.code not in NO_CHART
    return bool(outcome.left_out)


def _refusal(outcomes: Sequence[Outcome], *, nothing_left: bool) -> Refused:
    """Build one error with the first problem's code and as many of the messages as fit."""
    first_outcome = outcomes[0]
    if first_outcome.refusal is not None:
        code = first_outcome.refusal.code
    elif first_outcome.left_out:
        code = first_outcome.left_out.listed[0].code
    else:
        code = "bundle.no_patient"
    messages = []
    for outcome in outcomes:
        if outcome.refusal is not None:
            error_text = outcome.refusal.words
            messages.append(
                error_text if str(outcome.path) in error_text else f"{outcome.path}: {error_text}"
            )
        elif outcome.left_out:
            messages.append(f"{outcome.path}: {'; '.join(map(str, outcome.left_out.listed[:SHOWN_MAX]))}")
        else:
            messages.append(f"{outcome.path}: no record in it is about a patient")
    advice = "" if nothing_left else " Nothing was imported; use --partial to import the rest."
    return Refused(code, _join_truncated(messages, 1_900 - len(advice)) + advice)


def _join_truncated(messages: Sequence[str], chars_max: int) -> str:
    text = ""
    for position, message in enumerate(messages):
        if len(text) + len(message) > chars_max:
            truncated_text = f"{text}{message[: max(chars_max - len(text), 0)]}…"
            remaining_count = len(messages) - position - 1
            return (
                f"{truncated_text} And {remaining_count} more files have similar problems."
                if remaining_count
                else truncated_text
            )
        text += f"{message}{'' if message.endswith('.') else '.'} "
    return text.rstrip()


def _print_errors(outcomes: Sequence[Outcome], console: Console) -> None:
    for outcome in outcomes:
        for line in error_lines(outcome):
            say(console, line)


def error_lines(outcome: Outcome) -> Iterator[str]:
    """Yield one line for each item that was skipped in a file."""
    if outcome.refusal is not None:
        yield f"{outcome.path}: left out: {outcome.refusal.words}"
        return
    for problem in outcome.left_out.listed[:SHOWN_MAX]:
        yield f"{outcome.path}: left out: {problem}"
    if outcome.left_out.count > SHOWN_MAX:
        yield f"{outcome.path}: {outcome.left_out.count - SHOWN_MAX} more errors; --json lists more"
    if outcome.nobodys:
        kinds = ", ".join(f"{count} {kind}" for kind, count in sorted(outcome.nobodys.items()))
        yield f"{outcome.path}: skipped resources that refer to no patient: {kinds}"


def _warning_lines(outcome: Outcome) -> Iterator[str]:
    """Yield one line for each kind of warning in a file, with its first location."""
    warnings_by_kind: dict[tuple[str, str], list[Problem]] = {}
    for problem in outcome.remarks.listed:
        warnings_by_kind.setdefault((problem.path, problem.reason), []).append(problem)
    for similar_warnings in list(warnings_by_kind.values())[:SHOWN_MAX]:
        count_suffix = f" ({len(similar_warnings)} times)" if len(similar_warnings) > 1 else ""
        yield f"{outcome.path}: imported with a warning: {similar_warnings[0]}{count_suffix}"
