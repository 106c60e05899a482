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
LINES: Final = (".ndjson", ".jsonl")
ACCEPT, REFUSE, EITHER = "accept", "refuse", "either"
TIMES: Final = ("at", "arrived")
"""Fields in which a step says when it happened."""
ASKED: Final = ("regime", "kind", "by", "read")
"""Fields of a case that an adapter sees."""
ABOUT: Final = (
    *("id", "title", "situation", "files", "steps", "expect", "expect_all_but", "why", "final", "refused"),
    *("refused_by_reason", "verdict_by", "rule", "rules", "source", "note"),
)
"""Fields of a case that neither ask nor tell a fact, or are read by themselves. All others are facts."""
STEP_ANSWERS: Final = ("expect", "why", "answer", "source_says", "http")
WORDS: Final = ("answer", "accepted", "reader", "how", "why")
"""What `expect` says in sentences, for people."""
_AS: Final = re.compile(r"\s*(?:accepted|refused) as ", re.IGNORECASE)
_RANGE: Final = re.compile(r"(\d+)(?: to (\d+))?(?: \(\d+\))?", re.ASCII)


class BadFolder(Exception):
    """There is nothing to replay; the message says what to do."""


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
        raise BadFolder(f"{path}: no JSON: {error}") from None
    if not isinstance(document, dict) or not isinstance(document.get("cases"), list):
        raise BadFolder(f'{path}: expected an object with a list of cases: {{"cases": […]}}')
    cases = document.pop("cases")
    if not cases:
        raise BadFolder(f"{path}: the list of cases is empty")
    return document, cases


def name_of(raw: Any, place: int) -> str:
    """Return a case's name: its id, or else its position in the list."""
    return str(raw["id"]) if isinstance(raw, dict) and raw.get("id") else f"case {place}, without an id"


def read_case(
    folder: Path, about: Mapping[str, Any], name: str, raw: Any, adapter: type[Adapter]
) -> KnownCase:
    """Parse a case for replay. If it cannot be replayed, the result has the reason."""
    try:
        if not isinstance(raw, dict):
            raise NotReplayable("expected an object")
        return (
            _second_form(folder, about, name, raw, adapter)
            if "input" in raw
            else _first_form(folder, about, name, raw, adapter)
        )
    except (NotReplayable, Refused) as trouble:
        return KnownCase(name, trouble=str(trouble))


def _first_form(
    folder: Path, about: Mapping[str, Any], name: str, raw: Mapping[str, Any], adapter: type[Adapter]
) -> KnownCase:
    case = _case(folder, about, raw, _names(raw.get("files", [])))
    facts = {key: value for key, value in raw.items() if key not in (*ASKED, *ABOUT)}
    final = raw.get("final", {})
    facts |= final if isinstance(final, Mapping) else {"final": final}
    if "steps" in raw:
        steps = _objects(raw["steps"], "steps")
        asked = [_asked(case, number, one) for number, one in enumerate(steps)]
        return KnownCase(name, asked, facts)
    found = adapter.steps(case)
    if found is not None and any("expect" in one for one in found):
        return KnownCase(name, [_asked(case, number, one) for number, one in enumerate(found)], facts)
    if found is None and ("refused" in raw or _has_lines(case)):
        found = _lines(case) if _has_lines(case) else _longest(_json(case, case.files[0]))
    if found is not None:
        asked = _numbered(case, found, 0, _refused(raw.get("refused", []), codes=True))
        return KnownCase(name, asked, facts)
    verdict, why = _verdict(raw), raw.get("why")
    asked = [Asked(Step(case, number, {"file": file})) for number, file in enumerate(case.files)]
    if not asked:
        raise NotReplayable("it has neither steps nor files")
    return KnownCase(name, [*asked[:-1], replace(asked[-1], verdict=verdict, why=why)], facts)


def _second_form(
    folder: Path, about: Mapping[str, Any], name: str, raw: Mapping[str, Any], adapter: type[Adapter]
) -> KnownCase:
    expect = raw.get("expect", {})
    if not isinstance(expect, dict):
        raise NotReplayable("expect: expected an object")
    case = _case(folder, about, raw, _names(raw["input"]))
    refused: dict[int, str | None] = {}
    facts: dict[str, Any] = {}
    verdicts: dict[str, str] = {}
    for key, value in expect.items():
        if file := next((file for file in case.files if file.endswith(f"/{key}")), None):
            verdicts[file], _ = _answer(value)
        elif key.startswith("refused"):
            refused |= _refused(value, codes=False)
        elif key == "after" and isinstance(value, dict):
            facts |= value
        elif key not in WORDS:
            facts[key] = value
    found = adapter.steps(case)
    if found is None and len(case.files) == 1:
        if _has_lines(case):
            found = _lines(case)
            heading = len(found) > 1 and not set(found[0]) & set(found[1])
            if heading:
                case, found = replace(case, setting=found[0]), found[1:]
        elif case.files[0].endswith(".json"):
            document = _json(case, case.files[0])
            if isinstance(document, dict) and isinstance(document.get("steps"), list):
                found = _objects(document.pop("steps"), "steps")
                case = replace(case, setting=document)
            elif refused:
                found = _longest(document)
    if found is not None:
        return KnownCase(name, _numbered(case, found, 1, refused), facts)
    if refused:
        raise NotReplayable(f"its adapter does not say what the steps of {' '.join(case.files)} are")
    verdict, told = _answer(expect.get("answer"))
    verdicts = {case.files[-1]: verdict} | verdicts
    asked = [
        Asked(Step(case, number, {"file": file}), verdicts.get(file, ACCEPT))
        for number, file in enumerate(case.files, 1)
    ]
    return KnownCase(name, asked, facts | told)


def _case(folder: Path, about: Mapping[str, Any], raw: Mapping[str, Any], files: Sequence[str]) -> Case:
    case = Case(folder, about, {key: raw[key] for key in ASKED if key in raw}, files)
    found: list[str] = []
    for name in files:
        within = sorted((folder / name).rglob("*")) if (folder / name).is_dir() else []
        found += [str(path.relative_to(folder)) for path in within if path.is_file()] or [name]
    for name in found:
        case.find(name)
    return replace(case, files=found)


def _names(value: Any) -> list[str]:
    names = [value] if isinstance(value, str) else value
    if not isinstance(names, list) or not all(isinstance(name, str) for name in names):
        raise NotReplayable("expected the names of files")
    return names


def _asked(case: Case, number: int, raw: Mapping[str, Any]) -> Asked:
    said = {key: value for key, value in raw.items() if key not in STEP_ANSWERS}
    why = raw.get("why")
    return Asked(Step(case, number, said, _time_ms(said)), _verdict(raw), why, raw.get("answer"))


def _numbered(
    case: Case, found: Sequence[Mapping[str, Any]], first: int, refused: Mapping[int, str | None]
) -> list[Asked]:
    """Steps as a file of the case has them, by their own numbers (`n`) or counted from `first`."""
    asked = []
    for place, said in enumerate(found, first):
        number = said["n"] if isinstance(said.get("n"), int) else place
        verdict = REFUSE if number in refused else ACCEPT
        asked.append(Asked(Step(case, number, said, _time_ms(said)), verdict, refused.get(number)))
    if unknown := set(refused) - {one.step.number for one in asked}:
        raise NotReplayable(f"refused names step {min(unknown)}, which {' '.join(case.files)} does not have")
    return asked


def _verdict(raw: Mapping[str, Any]) -> str:
    verdict = raw.get("expect", ACCEPT)
    if verdict not in (ACCEPT, REFUSE, EITHER):
        raise NotReplayable(f"expect is {str(verdict)[:100]!r}: known are {ACCEPT}, {REFUSE} and {EITHER}")
    return str(verdict)


def _answer(said: Any) -> tuple[str, dict[str, Any]]:
    """Derive a verdict from the first word of a sentence. Any other answer is a fact to compare.

    In `accepted as FHIR; refused as a registration`, the last clause applies.
    """
    text = str(said or "accepted")
    last = [part for part in text.split(";") if _AS.match(part)][-1:]
    word = (last or [text])[0].split()[0].strip(",;:.").lower()
    if word in ("accepted", "refused"):
        return (ACCEPT if word == "accepted" else REFUSE), {}
    return EITHER, {"answer": said}


def _refused(value: Any, *, codes: bool) -> dict[int, str | None]:
    """The numbers of the steps to be refused, with the reason where reasons are `codes`: from `{"4": …}`,
    `{"1 to 96 (96)": …}`, `[[115, "used-up"], …]` or `[{"event": 910, "why": …}, …]`."""
    found: dict[int, str | None] = {}
    for one in value.items() if isinstance(value, dict) else value if isinstance(value, list) else ():
        numbers, why = _entry(one)
        found |= dict.fromkeys(numbers, str(why) if codes and why is not None else None)
    return found


def _entry(one: Any) -> tuple[Sequence[int], Any]:
    if isinstance(one, dict):
        why = one.get("why")
        one = next((value for key, value in one.items() if key != "why"), None)
    elif isinstance(one, list | tuple) and len(one) == 2:
        one, why = one
    else:
        why = None
    matched = _RANGE.fullmatch(str(one))
    if matched is None:
        raise NotReplayable(f"refused: {str(one)[:100]!r} is no number of a step")
    return range(int(matched[1]), int(matched[2] or matched[1]) + 1), why


# --- files ------------------------------------------------------------------------------------------------------------


def _has_lines(case: Case) -> bool:
    return len(case.files) == 1 and case.files[0].endswith(LINES)


def _lines(case: Case) -> list[Mapping[str, Any]]:
    name = case.files[0]
    lines = [line for line in case.read(name).splitlines() if line.strip()]
    return _objects([_parsed(line, f"{name}, line {place}") for place, line in enumerate(lines)], name)


def _json(case: Case, name: str) -> Any:
    return _parsed(case.read(name), name)


def _parsed(raw: bytes, where: str) -> Any:
    try:
        return json.loads(raw.decode("utf-8-sig"))
    except (ValueError, RecursionError) as error:
        raise NotReplayable(f"{where}: no JSON: {error}") from None


def _objects(value: Any, where: str) -> list[Mapping[str, Any]]:
    if not isinstance(value, list) or not value or not all(isinstance(one, dict) for one in value):
        raise NotReplayable(f"{where}: expected a list of objects, one at least")
    return value


def _longest(document: Any) -> list[Mapping[str, Any]]:
    """The steps of a large document that is one object: its longest list of objects."""
    lists = [one for one in _lists(document) if one and all(isinstance(entry, dict) for entry in one)]
    if not lists:
        raise NotReplayable("the file has no list of steps")
    return max(lists, key=len)


def _lists(value: Any, depth: int = 4) -> Iterator[list[Any]]:
    if isinstance(value, list):
        yield value
    elif isinstance(value, dict) and depth:
        for one in value.values():
            yield from _lists(one, depth - 1)


def _time_ms(said: Mapping[str, Any]) -> int | None:
    given = next((said[key] for key in TIMES if isinstance(said.get(key), str)), None)
    if given is None:
        return None
    try:
        return milliseconds(given)
    except ValueError:
        raise NotReplayable(f"{given[:100]!r} is no time: expected 2026-03-02T09:20:00+00:00") from None


def milliseconds(text: str) -> int:
    """Parse a time as milliseconds since 1970, in UTC if it has no time zone. Raises ValueError."""
    moment = datetime.fromisoformat(text)
    moment = moment if moment.tzinfo else moment.replace(tzinfo=UTC)
    return (moment - datetime(1970, 1, 1, tzinfo=UTC)) // timedelta(milliseconds=1)
