"""Read a folder of cases, separating the steps that the adapter sees from the expected answers.

Each case in `cases.json` has one of two forms:

    {"steps": [{"op": …, "by": …, "expect": "accept"}, …], "files": […], "final": {…}}
    {"input": "sequences/sold.json", "expect": {"refused": {"7": …}, "after": {…}}}

In the second form, the steps are in the input file. That also holds for a large case of the first form, whose
`refused` lists the lines to be rejected, counted from 0. A file without steps is one step, and a folder means its
files.
"""

from __future__ import annotations

import json
import re
from collections.abc import Iterator, Mapping, Sequence
from dataclasses import dataclass, field, replace
from datetime import UTC, datetime, timedelta
from pathlib import Path
from typing import Any, Final

from consilium.ledger.errors import Refused
from consilium.testkit.cases import Adapter, Case, NotReplayable, Step

CASES_FILE: Final = "cases.json"
LARGE_STEPS: Final = 500
LINE_SUFFIXES: Final = (".ndjson", ".jsonl")
ACCEPT, REFUSE, EITHER = "accept", "refuse", "either"
TIME_FIELDS: Final = ("at", "arrived")
"""The fields of a test case's step that hold its time."""
ADAPTER_FIELDS: Final = ("regime", "kind", "by", "read")
"""The fields of a test case that are passed to the application's replay adapter."""
RESERVED_FIELDS: Final = (
    *("id", "title", "situation", "files", "steps", "expect", "expect_all_but", "why", "final", "refused"),
    *("refused_by_reason", "verdict_by", "rule", "rules", "source", "note"),
)
"""The fields of a test case that are descriptive or are parsed separately. All other fields are expected values."""
STEP_ANSWERS: Final = ("expect", "why", "answer", "source_says", "http")
PROSE_FIELDS: Final = ("answer", "accepted", "reader", "how", "why")
"""The fields of `expect` that explain a test case to people, and are not compared with the actual result."""
_AS: Final = re.compile(r"\s*(?:accepted|refused) as ", re.IGNORECASE)
_RANGE: Final = re.compile(r"(\d+)(?: to (\d+))?(?: \(\d+\))?", re.ASCII)


class BadFolder(Exception):
    """The folder has no cases that can be replayed. The message says how to fix it."""


@dataclass(frozen=True)
class Asked:
    """A step with its expected verdict, reason code and other results."""

    step: Step
    verdict: str = ACCEPT
    why: str | None = None
    answer: Any = None


@dataclass(frozen=True, eq=False, repr=False)
class KnownCase:
    """A case with its expected answers. `facts` is the expected final ledger state, and `trouble` explains why a
    case cannot be replayed.
    """

    id: str
    asked: Sequence[Asked] = ()
    facts: Mapping[str, Any] = field(default_factory=dict)
    trouble: str = ""

    @property
    def is_large(self) -> bool:
        """Whether the case is large enough to be replayed on its own network, with concurrent steps."""
        return len(self.asked) >= LARGE_STEPS


def read_folder(folder: Path) -> tuple[dict[str, Any], list[Any]]:
    """Return the metadata and the raw cases of `cases.json`. Raises BadFolder."""
    path = folder / CASES_FILE
    if not path.is_file():
        raise BadFolder(
            f"{path}: there is no such file. Name a folder that has one, with the files that it names."
        )
    try:
        document = json.loads(path.read_text("utf-8-sig"))
    except (ValueError, RecursionError) as error:
        raise BadFolder(f"{path}: invalid JSON: {error}") from None
    if not isinstance(document, dict) or not isinstance(document.get("cases"), list):
        raise BadFolder(f'{path}: expected an object with a list of cases: {{"cases": […]}}')
    cases = document.pop("cases")
    if not cases:
        raise BadFolder(f"{path}: the list of cases is empty")
    return document, cases


def name_of(raw_case: Any, position: int) -> str:
    """Return a case's name: its id, or else its position in the list."""
    return (
        str(raw_case["id"])
        if isinstance(raw_case, dict) and raw_case.get("id")
        else f"case {position}, without an id"
    )


def read_case(
    folder: Path, metadata: Mapping[str, Any], case_name: str, raw_case: Any, adapter: type[Adapter]
) -> KnownCase:
    """Parse a case for replay. If it cannot be replayed, the result has the reason."""
    try:
        if not isinstance(raw_case, dict):
            raise NotReplayable("expected an object")
        return (
            _second_form(folder, metadata, case_name, raw_case, adapter)
            if "input" in raw_case
            else _first_form(folder, metadata, case_name, raw_case, adapter)
        )
    except (NotReplayable, Refused) as error:
        return KnownCase(case_name, trouble=str(error))


def _first_form(
    folder: Path,
    metadata: Mapping[str, Any],
    case_name: str,
    raw_case: Mapping[str, Any],
    adapter: type[Adapter],
) -> KnownCase:
    case = _case(folder, metadata, raw_case, _names(raw_case.get("files", [])))
    facts = {key: value for key, value in raw_case.items() if key not in (*ADAPTER_FIELDS, *RESERVED_FIELDS)}
    final_state = raw_case.get("final", {})
    facts |= final_state if isinstance(final_state, Mapping) else {"final": final_state}
    if "steps" in raw_case:
        steps = _objects(raw_case["steps"], "steps")
        expectations = [_parse_step(case, number, raw_step) for number, raw_step in enumerate(steps)]
        return KnownCase(case_name, expectations, facts)
    raw_steps = adapter.steps(case)
    if raw_steps is not None and any("expect" in raw_step for raw_step in raw_steps):
        return KnownCase(
            case_name,
            [_parse_step(case, number, raw_step) for number, raw_step in enumerate(raw_steps)],
            facts,
        )
    if raw_steps is None and ("refused" in raw_case or _has_lines(case)):
        raw_steps = _lines(case) if _has_lines(case) else _longest(_json(case, case.files[0]))
    if raw_steps is not None:
        expectations = _number_steps(
            case, raw_steps, 0, _parse_rejections(raw_case.get("refused", []), has_codes=True)
        )
        return KnownCase(case_name, expectations, facts)
    verdict, reason = _verdict(raw_case), raw_case.get("why")
    expectations = [Asked(Step(case, number, {"file": file})) for number, file in enumerate(case.files)]
    if not expectations:
        raise NotReplayable("it has neither steps nor files")
    return KnownCase(
        case_name, [*expectations[:-1], replace(expectations[-1], verdict=verdict, why=reason)], facts
    )


def _second_form(
    folder: Path,
    metadata: Mapping[str, Any],
    case_name: str,
    raw_case: Mapping[str, Any],
    adapter: type[Adapter],
) -> KnownCase:
    expect = raw_case.get("expect", {})
    if not isinstance(expect, dict):
        raise NotReplayable("expect: expected an object")
    case = _case(folder, metadata, raw_case, _names(raw_case["input"]))
    reasons_by_step: dict[int, str | None] = {}
    facts: dict[str, Any] = {}
    verdicts_by_file: dict[str, str] = {}
    for key, value in expect.items():
        if file := next((file for file in case.files if file.endswith(f"/{key}")), None):
            verdicts_by_file[file], _ = _answer(value)
        elif key.startswith("refused"):
            reasons_by_step |= _parse_rejections(value, has_codes=False)
        elif key == "after" and isinstance(value, dict):
            facts |= value
        elif key not in PROSE_FIELDS:
            facts[key] = value
    raw_steps = adapter.steps(case)
    if raw_steps is None and len(case.files) == 1:
        if _has_lines(case):
            raw_steps = _lines(case)
            has_heading = len(raw_steps) > 1 and not set(raw_steps[0]) & set(raw_steps[1])
            if has_heading:
                case, raw_steps = replace(case, setting=raw_steps[0]), raw_steps[1:]
        elif case.files[0].endswith(".json"):
            document = _json(case, case.files[0])
            if isinstance(document, dict) and isinstance(document.get("steps"), list):
                raw_steps = _objects(document.pop("steps"), "steps")
                case = replace(case, setting=document)
            elif reasons_by_step:
                raw_steps = _longest(document)
    if raw_steps is not None:
        return KnownCase(case_name, _number_steps(case, raw_steps, 1, reasons_by_step), facts)
    if reasons_by_step:
        raise NotReplayable(f"its adapter does not say what the steps of {' '.join(case.files)} are")
    verdict, answer_facts = _answer(expect.get("answer"))
    verdicts_by_file = {case.files[-1]: verdict} | verdicts_by_file
    expectations = [
        Asked(Step(case, number, {"file": file}), verdicts_by_file.get(file, ACCEPT))
        for number, file in enumerate(case.files, 1)
    ]
    return KnownCase(case_name, expectations, facts | answer_facts)


def _case(
    folder: Path, metadata: Mapping[str, Any], raw_case: Mapping[str, Any], files: Sequence[str]
) -> Case:
    case = Case(folder, metadata, {key: raw_case[key] for key in ADAPTER_FIELDS if key in raw_case}, files)
    file_names: list[str] = []
    for name in files:
        folder_paths = sorted((folder / name).rglob("*")) if (folder / name).is_dir() else []
        file_names += [str(path.relative_to(folder)) for path in folder_paths if path.is_file()] or [name]
    for name in file_names:
        case.find(name)
    return replace(case, files=file_names)


def _names(value: Any) -> list[str]:
    names = [value] if isinstance(value, str) else value
    if not isinstance(names, list) or not all(isinstance(name, str) for name in names):
        raise NotReplayable("expected the names of files")
    return names


def _parse_step(case: Case, step_number: int, raw_step: Mapping[str, Any]) -> Asked:
    step_fields = {key: value for key, value in raw_step.items() if key not in STEP_ANSWERS}
    reason = raw_step.get("why")
    return Asked(
        Step(case, step_number, step_fields, _time_ms(step_fields)),
        _verdict(raw_step),
        reason,
        raw_step.get("answer"),
    )


def _number_steps(
    case: Case,
    raw_steps: Sequence[Mapping[str, Any]],
    first_number: int,
    reasons_by_step: Mapping[int, str | None],
) -> list[Asked]:
    """Pair each step of an input file with its expected verdict.

    A step's number is its field `n`, or else its position counted from `first_number`.
    """
    expectations = []
    for position, step_fields in enumerate(raw_steps, first_number):
        number = step_fields["n"] if isinstance(step_fields.get("n"), int) else position
        verdict = REFUSE if number in reasons_by_step else ACCEPT
        expectations.append(
            Asked(
                Step(case, number, step_fields, _time_ms(step_fields)), verdict, reasons_by_step.get(number)
            )
        )
    if unknown_numbers := set(reasons_by_step) - {expectation.step.number for expectation in expectations}:
        raise NotReplayable(
            f"refused names step {min(unknown_numbers)}, which {' '.join(case.files)} does not have"
        )
    return expectations


def _verdict(raw_step: Mapping[str, Any]) -> str:
    verdict = raw_step.get("expect", ACCEPT)
    if verdict not in (ACCEPT, REFUSE, EITHER):
        raise NotReplayable(f"expect is {str(verdict)[:100]!r}: known are {ACCEPT}, {REFUSE} and {EITHER}")
    return str(verdict)


def _answer(answer: Any) -> tuple[str, dict[str, Any]]:
    """Derive the expected verdict from the first word of a sentence, `accepted` or `refused`. Any other answer is
    returned as a value to compare.

    In `accepted as FHIR; refused as a registration`, the last clause applies.
    """
    text = str(answer or "accepted")
    last_clauses = [part for part in text.split(";") if _AS.match(part)][-1:]
    word = (last_clauses or [text])[0].split()[0].strip(",;:.").lower()
    if word in ("accepted", "refused"):
        return (ACCEPT if word == "accepted" else REFUSE), {}
    return EITHER, {"answer": answer}


def _parse_rejections(value: Any, *, has_codes: bool) -> dict[int, str | None]:
    """Return the numbers of the steps that must be rejected, each with its reason code if `has_codes` is true.

    The accepted forms are `{"4": …}`, `{"1 to 96 (96)": …}`, `[[115, "used-up"], …]` and `[{"event": 910, "why": …},
    …]`.
    """
    reasons_by_step: dict[int, str | None] = {}
    for rejection in value.items() if isinstance(value, dict) else value if isinstance(value, list) else ():
        numbers, reason = _parse_rejection(rejection)
        reasons_by_step |= dict.fromkeys(numbers, str(reason) if has_codes and reason is not None else None)
    return reasons_by_step


def _parse_rejection(rejection: Any) -> tuple[Sequence[int], Any]:
    if isinstance(rejection, dict):
        reason = rejection.get("why")
        rejection = next((value for key, value in rejection.items() if key != "why"), None)
    elif isinstance(rejection, list | tuple) and len(rejection) == 2:
        rejection, reason = rejection
    else:
        reason = None
    match = _RANGE.fullmatch(str(rejection))
    if match is None:
        raise NotReplayable(f"refused: {str(rejection)[:100]!r} is not a step number")
    return range(int(match[1]), int(match[2] or match[1]) + 1), reason


# --- files ------------------------------------------------------------------------------------------------------------


def _has_lines(case: Case) -> bool:
    return len(case.files) == 1 and case.files[0].endswith(LINE_SUFFIXES)


def _lines(case: Case) -> list[Mapping[str, Any]]:
    name = case.files[0]
    lines = [line for line in case.read(name).splitlines() if line.strip()]
    return _objects([_parse_json(line, f"{name}, line {index}") for index, line in enumerate(lines)], name)


def _json(case: Case, file_name: str) -> Any:
    return _parse_json(case.read(file_name), file_name)


def _parse_json(raw: bytes, location: str) -> Any:
    try:
        return json.loads(raw.decode("utf-8-sig"))
    except (ValueError, RecursionError) as error:
        raise NotReplayable(f"{location}: invalid JSON: {error}") from None


def _objects(value: Any, location: str) -> list[Mapping[str, Any]]:
    if not isinstance(value, list) or not value or not all(isinstance(element, dict) for element in value):
        raise NotReplayable(f"{location}: expected a list of at least one object")
    return value


def _longest(document: Any) -> list[Mapping[str, Any]]:
    """Return the longest list of objects in a JSON document, which is taken to be its steps."""
    lists = [
        candidate_list
        for candidate_list in _lists(document)
        if candidate_list and all(isinstance(element, dict) for element in candidate_list)
    ]
    if not lists:
        raise NotReplayable("the file has no list of steps")
    return max(lists, key=len)


def _lists(value: Any, depth: int = 4) -> Iterator[list[Any]]:
    if isinstance(value, list):
        yield value
    elif isinstance(value, dict) and depth:
        for child in value.values():
            yield from _lists(child, depth - 1)


def _time_ms(step_fields: Mapping[str, Any]) -> int | None:
    time_text = next((step_fields[key] for key in TIME_FIELDS if isinstance(step_fields.get(key), str)), None)
    if time_text is None:
        return None
    try:
        return milliseconds(time_text)
    except ValueError:
        raise NotReplayable(
            f"{time_text[:100]!r} is not a time: expected 2026-03-02T09:20:00+00:00"
        ) from None


def milliseconds(text: str) -> int:
    """Parse a time as milliseconds since 1970, in UTC if it has no time zone. Raises ValueError."""
    moment = datetime.fromisoformat(text)
    moment = moment if moment.tzinfo else moment.replace(tzinfo=UTC)
    return (moment - datetime(1970, 1, 1, tzinfo=UTC)) // timedelta(milliseconds=1)
