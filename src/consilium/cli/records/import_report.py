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
from consilium.cli.records import export
from consilium.cli.records.import_progress import progress
from consilium.client.documents.package_files import open_package
from consilium.client.operations.charts import export_verification
from consilium.config.loader import Config
from consilium.ingest.readers import patient_export
from consilium.ingest.readers.hl7v2.profiles import SenderProfiles
from consilium.ingest.readers.input_files import InputFiles, Outcome, Part, Reader, files_in
from consilium.ingest.readers.spool import Spool
from consilium.ingest.validation.problems import Problem, Problems
from consilium.ledger.errors import Refused
from consilium.node.membership.genesis import ceremony
from consilium.runtime.workers import Workers

SHOWN_MAX: Final = 20
"""The most errors or kinds of warning that are printed per file. JSON output lists more."""
NO_CHART: Final = frozenset({"bundle.empty", "bundle.not_bundle", "bundle.not_fhir"})
"""The error codes which mean that a file in a folder is not patient data."""


@contextmanager
def read(
    report: Report,
    paths: Sequence[Path],
    same: Mapping[str, str],
    config: Config | None,
    *,
    is_preview: bool = False,
    workers: Workers | None = None,
) -> Iterator[InputFiles]:
    """Read and validate all files. The parsed data is available until the block ends."""
    reader = Reader(same, SenderProfiles.of(config), is_preview=is_preview, workers=workers)
    try:
        files = list(files_in(paths))
        with progress(report, "checking", "files", len(files)) as advance:
            delivery = reader.read(files, lambda path: advance(1))
        yield delivery
    finally:
        reader.close()


@contextmanager
def read_export(report: Report, folder: Path, genesis: Path) -> Iterator[InputFiles]:
    """Verify a patient's export and read its records, which are available until the block ends."""
    index = export_verification.verify(folder, ceremony.read_genesis(genesis))
    report.note(export.summary(index, folder)[0])
    if not any(one.status in ("current", "unconfirmed") for one in index.records):
        raise Refused("bundle.empty", f"{folder} has no record to import")
    with closing(Spool()) as spool, open_package(folder) as files:
        found = patient_export.read_export(folder, files, index, spool)
        # A file's list of warnings is bounded, so those about the whole export come first.
        first, remarks, lost = found.outcomes[0], Problems(), patient_export.lost_restrictions(files)
        remarks.add(
            *([] if lost is None else [lost]),
            *patient_export.not_imported(files, index),
            *(Problem("export.incomplete", "", f"the export lacks {one}") for one in index.omissions),
        )
        remarks.join(first.remarks)
        first.remarks = remarks
        yield found
    if lost is not None:
        report.note(f"WARNING: {lost.reason}")


def accepted(
    report: Report,
    delivery: InputFiles,
    paths: Sequence[Path],
    *,
    partial: bool,
    is_named: bool,
    is_check: bool,
) -> list[Part]:
    """Return the parts to import, and report the rest. `is_named` is true if the user specified the patient.

    Raises:
        Refused: `bundle.*` if there are errors and `partial` is false, or if nothing is left to import.
    """
    if is_named and not is_check:
        _require_one_patient(delivery)
    parts = _whose(delivery, is_named=is_named or is_check)
    named = frozenset(paths)
    faulty = [one for one in delivery.outcomes if is_faulty(one, named)]
    if (faulty and not partial) or not parts:
        told = faulty if parts else delivery.outcomes
        report.stands({"files": [outcome_value(one) for one in told]}, partial_(_show, told))
        raise _refusal(faulty or told, nothing_left=not parts)
    for one in delivery.outcomes:
        if one.left_out or one.nobodys or one.refusal is not None:
            for line in error_lines(one):
                report.note(line)
        for line in _warning_lines(one):
            report.note(line)
    return parts


def leave_out(report: Report, delivery: InputFiles, part: Part, refusal: Refused) -> None:
    """Record and report that a previously accepted part is skipped."""
    outcome = delivery.outcome_of(part.path)
    outcome.records -= len(part.places)
    outcome.left_out.add(Problem(refusal.code, "", refusal.words))
    report.note(f"{part.path}: left out: {refusal.words}")


def import_results(delivery: InputFiles, taken: Iterable[dict[str, Any]]) -> Iterator[dict[str, Any]]:
    """Yield the import results as JSON, followed by the files from which nothing was imported.

    A file's warnings and skipped items are attached to its first result.
    """
    outcomes = {str(one.path): one for one in delivery.outcomes}
    for one in taken:
        outcome = outcomes.pop(one["file"], None)
        problems = (Problems(), Problems()) if outcome is None else (outcome.remarks, outcome.left_out)
        yield {**one, "warnings": _problems(problems[0]), "left_out": _problems(problems[1])}
    yield from (outcome_value(one) for one in delivery.outcomes if str(one.path) in outcomes)


def outcome_value(one: Outcome) -> dict[str, Any]:
    """Return one file's validation outcome as JSON."""
    refusal = one.refusal
    return {
        "file": str(one.path),
        "form": one.form,
        "accepted": one.records,
        "refused": None if refusal is None else {"code": refusal.code, "detail": refusal.words},
        "left_out": _problems(one.left_out),
        "left_out_count": one.left_out.count,
        "warnings": _problems(one.remarks),
        "warning_count": one.remarks.count,
        "about_nobody": dict(one.nobodys),
    }


def _problems(problems: Problems) -> list[dict[str, Any]]:
    return [
        {
            "code": one.code,
            "place": one.place,
            "full_url": one.full_url,
            "path": one.path,
            "reason": one.reason,
        }
        for one in problems.listed
    ]


def _require_one_patient(delivery: InputFiles) -> None:
    """Check that no file covers more than one patient, because the user specified a single patient."""
    charts: dict[Path, set[int]] = {}
    for part in delivery.parts:
        charts.setdefault(part.path, set()).add(id(part.chart))
    for path, found in charts.items():
        if len(found) > 1:
            way = (
                "leave --patient and --patient-wallet out, and use --patients DIR to give each their own "
                "account"
            )
            raise Refused("bundle.several_patients", f"{path} is about {len(found)} patients: {way}")


def _whose(delivery: InputFiles, *, is_named: bool) -> list[Part]:
    """Return the parts whose patient is specified or can be identified from their content."""
    parts = []
    for part in delivery.parts:
        if is_named or part.chart.says_who:
            parts.append(part)
            continue
        outcome = delivery.outcome_of(part.path)
        told = (
            f"{outcome.form or 'records'} without a patient: specify one with --patient ID or "
            "--patient-wallet FILE"
        )
        outcome.left_out.add(Problem("bundle.no_patient", "", told))
        outcome.records -= len(part.places)
    return parts


def is_faulty(one: Outcome, paths: Collection[Path]) -> bool:
    """Return whether a file has errors that need `--partial`. A non-patient file found in a folder is not an error."""
    if one.refusal is not None:
        return one.path in paths or one.refusal.code not in NO_CHART
    return bool(one.left_out)


def _refusal(told: Sequence[Outcome], *, nothing_left: bool) -> Refused:
    """Build one error with the first problem's code and as many of the messages as fit."""
    first = told[0]
    if first.refusal is not None:
        code = first.refusal.code
    elif first.left_out:
        code = first.left_out.listed[0].code
    else:
        code = "bundle.no_patient"
    words = []
    for one in told:
        if one.refusal is not None:
            named = one.refusal.words
            words.append(named if str(one.path) in named else f"{one.path}: {named}")
        elif one.left_out:
            words.append(f"{one.path}: {'; '.join(map(str, one.left_out.listed[:SHOWN_MAX]))}")
        else:
            words.append(f"{one.path}: no record in it is about a patient")
    way = "" if nothing_left else " Nothing was imported; use --partial to import the rest."
    return Refused(code, _fitting(words, 1_900 - len(way)) + way)


def _fitting(words: Sequence[str], chars: int) -> str:
    text = ""
    for position, word in enumerate(words):
        if len(text) + len(word) > chars:
            cut = f"{text}{word[: max(chars - len(text), 0)]}…"
            left = len(words) - position - 1
            return f"{cut} And {left} more files have similar problems." if left else cut
        text += f"{word}{'' if word.endswith('.') else '.'} "
    return text.rstrip()


def _show(outcomes: Sequence[Outcome], console: Console) -> None:
    for one in outcomes:
        for line in error_lines(one):
            say(console, line)


def error_lines(one: Outcome) -> Iterator[str]:
    """Yield one line for each item that was skipped in a file."""
    if one.refusal is not None:
        yield f"{one.path}: left out: {one.refusal.words}"
        return
    for problem in one.left_out.listed[:SHOWN_MAX]:
        yield f"{one.path}: left out: {problem}"
    if one.left_out.count > SHOWN_MAX:
        yield f"{one.path}: {one.left_out.count - SHOWN_MAX} more errors; --json lists more"
    if one.nobodys:
        kinds = ", ".join(f"{count} {kind}" for kind, count in sorted(one.nobodys.items()))
        yield f"{one.path}: skipped, about no patient: {kinds}"


def _warning_lines(one: Outcome) -> Iterator[str]:
    """Yield one line for each kind of warning in a file, with its first location."""
    kinds: dict[tuple[str, str], list[Problem]] = {}
    for problem in one.remarks.listed:
        kinds.setdefault((problem.path, problem.reason), []).append(problem)
    for alike in list(kinds.values())[:SHOWN_MAX]:
        more = f" ({len(alike)} times)" if len(alike) > 1 else ""
        yield f"{one.path}: imported with a warning: {alike[0]}{more}"
