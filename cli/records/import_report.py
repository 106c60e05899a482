"""What became of the files that `records import` was given: which go in, and what is told of the others.

Without `--partial` one fault refuses all, and every file and every fault is listed. What is nobody's chart, such as a
list of doctors or a README in a folder, is named and skipped.
"""

from __future__ import annotations

from collections.abc import Iterator, Mapping, Sequence
from contextlib import contextmanager
from functools import partial as partial_
from pathlib import Path
from typing import Any, Final

from rich.console import Console

from consilium.appkit.cli.output import Report, say
from consilium.ingest.readers.input_files import Delivery, Outcome, Part, Reader
from consilium.ingest.validation.problems import Problem, Problems
from consilium.ledger.errors import Refused

SHOWN_MAX: Final = 20
"""So many of a file's faults, or kinds of oddities, people see; JSON lists more."""
NO_CHART: Final = frozenset({"bundle.empty", "bundle.not_bundle", "bundle.not_fhir"})
"""Why a file of a folder is nobody's chart, when it was refused."""


@contextmanager
def read(report: Report, paths: Sequence[Path], same: Mapping[str, str]) -> Iterator[Delivery]:
    """Read and check all files. What was read is there until the end of the block."""
    reader = Reader(same)
    try:
        with report.progress("checking") as bar:
            done = iter(range(1, 1 << 62))
            delivery = reader.read(paths, lambda path: bar(next(done), 0))
        yield delivery
    finally:
        reader.close()


def accepted(
    report: Report,
    delivery: Delivery,
    paths: Sequence[Path],
    *,
    partial: bool,
    is_named: bool,
    is_check: bool,
) -> list[Part]:
    """What goes in; the rest is told. `is_named` is whether somebody said whose the files are.

    Raises Refused `bundle.*` where something has faults and `partial` was not asked for, or where nothing is left.
    """
    if is_named and not is_check:
        _require_one_patient(delivery)
    parts = _whose(delivery, is_named=is_named or is_check)
    faulty = [one for one in delivery.outcomes if _is_faulty(one, paths)]
    if (faulty and not partial) or not parts:
        told = [one for one in delivery.outcomes if one in faulty or not parts]
        report.stands({"files": [outcome_value(one) for one in told]}, partial_(_show, told))
        raise _refusal(faulty or told, nothing_left=not parts)
    for one in delivery.outcomes:
        if one in faulty or one.nobodys or one.refusal is not None:
            for line in _lines(one):
                report.note(line)
        for line in _oddities(one):
            report.note(line)
    return parts


def leave_out(report: Report, delivery: Delivery, part: Part, refusal: Refused) -> None:
    """A part does not go in after all."""
    outcome = next(one for one in delivery.outcomes if one.path == part.path)
    outcome.records -= len(part.places)
    outcome.left_out.add(Problem(refusal.code, "", refusal.words))
    report.note(f"{part.path}: left out: {refusal.words}")


def told(delivery: Delivery, taken: Sequence[dict[str, Any]]) -> list[dict[str, Any]]:
    """What was imported, in JSON: with what was odd and left out beside the first of each file, and then the files of
    which nothing went in."""
    values = [{**one, "warnings": [], "left_out": []} for one in taken]
    first = {one["file"]: one for one in reversed(values)}
    rest = []
    for outcome in delivery.outcomes:
        value = outcome_value(outcome)
        if value["file"] in first:
            first[value["file"]].update(warnings=value["warnings"], left_out=value["left_out"])
        else:
            rest.append(value)
    return values + rest


def outcome_value(one: Outcome) -> dict[str, Any]:
    """What became of a file, in JSON."""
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


def _require_one_patient(delivery: Delivery) -> None:
    """Somebody said whose the files are: then none may be about two."""
    charts: dict[Path, set[int]] = {}
    for part in delivery.parts:
        charts.setdefault(part.path, set()).add(id(part.chart))
    for path, found in charts.items():
        if len(found) > 1:
            way = "leave --patient and --patient-wallet out, and --patients DIR gives each their own account"
            raise Refused("bundle.several_patients", f"{path} is about {len(found)} patients: {way}")


def _whose(delivery: Delivery, *, is_named: bool) -> list[Part]:
    """The parts of which it is known whose they are, or can be found out."""
    parts = []
    for part in delivery.parts:
        if is_named or part.chart.says_who:
            parts.append(part)
            continue
        outcome = next(one for one in delivery.outcomes if one.path == part.path)
        told = (
            f"{outcome.form or 'records'} without a patient: say whose it is, with --patient ID or "
            "--patient-wallet FILE"
        )
        outcome.left_out.add(Problem("bundle.no_patient", "", told))
        outcome.records -= len(part.places)
    return parts


def _is_faulty(one: Outcome, paths: Sequence[Path]) -> bool:
    """Whether it has faults that only somebody's word leaves out. In a folder, what is no chart has none."""
    if one.refusal is not None:
        return one.path in paths or one.refusal.code not in NO_CHART
    return bool(one.left_out)


def _refusal(told: Sequence[Outcome], *, nothing_left: bool) -> Refused:
    """The first fault's code; of each file as much as fits."""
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
    way = "" if nothing_left else " Nothing was imported; with --partial the rest is."
    return Refused(code, _fitting(words, 1_900 - len(way)) + way)


def _fitting(words: Sequence[str], chars: int) -> str:
    text = ""
    for position, word in enumerate(words):
        if len(text) + len(word) > chars:
            cut = f"{text}{word[: max(chars - len(text), 0)]}…"
            left = len(words) - position - 1
            return f"{cut} And {left} more files are like these." if left else cut
        text += f"{word}{'' if word.endswith('.') else '.'} "
    return text.rstrip()


def _show(outcomes: Sequence[Outcome], console: Console) -> None:
    for one in outcomes:
        for line in _lines(one):
            say(console, line)


def _lines(one: Outcome) -> Iterator[str]:
    """What is left out of a file, for people."""
    if one.refusal is not None:
        yield f"{one.path}: left out: {one.refusal.words}"
        return
    for problem in one.left_out.listed[:SHOWN_MAX]:
        yield f"{one.path}: left out: {problem}"
    if one.left_out.count > SHOWN_MAX:
        yield f"{one.path}: {one.left_out.count - SHOWN_MAX} more faults like these; --json lists more"
    if one.nobodys:
        kinds = ", ".join(f"{count} {kind}" for kind, count in sorted(one.nobodys.items()))
        yield f"{one.path}: skipped, about no patient: {kinds}"


def _oddities(one: Outcome) -> Iterator[str]:
    """What is odd in a file, once for each kind, with the first place."""
    kinds: dict[tuple[str, str], list[Problem]] = {}
    for problem in one.remarks.listed:
        kinds.setdefault((problem.path, problem.reason), []).append(problem)
    for alike in list(kinds.values())[:SHOWN_MAX]:
        more = f" ({len(alike)} times)" if len(alike) > 1 else ""
        yield f"{one.path}: taken as it is, though {alike[0]}{more}"
