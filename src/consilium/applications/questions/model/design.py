"""Parse a study design: a table's columns and the questions about them. Requesters never supply SQL.

    {"title": "Asthma in four hospitals", "smallest": 11,
     "columns": {"sex": {"values": ["female", "male"]}, "age": {"from": 0, "to": 120}, "diagnoses": {"several":
     true}},
     "questions": [{"count": {"diagnoses": "195967001", "age": {"from": 30}}},
                   {"histogram": "age", "step": 10, "where": {"sex": "female"}},
                   {"mean": "age", "where": {"diagnoses": "195967001"}}]}

Numbers are stored as scaled integers, and `digits` is a column's number of decimal places. Text values ignore case.
Each question consists of *cells*, the groups of patients to count: one cell, or one per histogram bar.
"""

from __future__ import annotations

import re
from collections.abc import Mapping, Sequence
from dataclasses import dataclass, replace
from decimal import Decimal
from typing import Any, Final, Literal

from consilium.applications.questions.errors import BAD_QUESTIONS, OTHER_LIST
from consilium.applications.questions.model import view_columns
from consilium.contracts.api import SMALLEST
from consilium.formats import recognition, strict, terminology, text_files

FILE_BYTES_MAX: Final = 64 * 1024
SMALLEST_MIN: Final = 2
COLUMNS_MAX: Final = 32
QUESTIONS_MAX: Final = 64
CELLS_MAX: Final = 128
"""The maximum number of cells over all questions."""
VALUES_MAX: Final = 256
CHARS_MAX: Final = 200
DIGITS_MAX: Final = 6
NUMBER_MAX: Final = 10**12
"""The maximum magnitude of a scaled integer."""
PATIENT: Final = "patient"

_THOUSANDS: Final = re.compile(r"[+-]?[1-9][0-9]{0,2},[0-9]{3}")

Kind = Literal["word", "number", "words"]
Verb = Literal["count", "histogram", "mean"]
VERBS: Final[tuple[Verb, ...]] = ("count", "histogram", "mean")


@dataclass(frozen=True, slots=True)
class Column:
    """A table column holding a text value, a number or several text values.

    `source` locates it in a chart, and `unit` is the UCUM unit to which a chart's numbers are converted. If a view
    fills the column, `view` is its canonical JSON and `source` is the name of the view's column.
    """

    name: str
    kind: Kind
    values: tuple[str, ...] = ()
    low: int = 0
    high: int = 0
    digits: int = 0
    source: str = ""
    unit: str = ""
    view: str = ""

    def number(self, text: object) -> int:
        """Parse a decimal number into the column's scaled integer. Raises ValueError if it is invalid or ambiguous."""
        said = str(text).strip()
        if _THOUSANDS.fullmatch(said) and self.digits < 3:
            raise ValueError(f"{said!r} could be two numbers: write it without a comma, or with a point")
        try:
            scaled = Decimal(said.replace(",", ".")).scaleb(self.digits)
            # check first, because converting a huge exponent to an integer takes minutes
            if abs(scaled) <= NUMBER_MAX:
                return int(scaled.to_integral_value())
        except ArithmeticError:
            raise ValueError(f"{said[:CHARS_MAX]!r} is not a number") from None
        raise ValueError(f"{said[:CHARS_MAX]!r} is too long")

    def is_rounded(self, text: str) -> bool:
        """Return whether `number` rounds a text that it accepts."""
        return Decimal(text.strip().replace(",", ".")).scaleb(self.digits) != self.number(text)

    def written(self, number: int) -> str:
        """Format a scaled integer as a decimal number."""
        return str(Decimal(number).scaleb(-self.digits))


@dataclass(frozen=True, slots=True)
class Filter:
    """A condition on one column: the value is one of `words`, or is at least `low` and below `high`."""

    column: int
    words: tuple[str, ...] = ()
    low: int | None = None
    high: int | None = None


Group = tuple[Filter, ...]
"""The patients who match all these filters, with at most one per column. An empty group matches all patients."""


@dataclass(frozen=True, slots=True)
class Question:
    """A count, histogram or mean.

    `column` is the histogram's or mean's column, and `bars` has a filter for each bar.
    """

    verb: Verb
    where: Group = ()
    column: int | None = None
    bars: tuple[Filter, ...] = ()

    @property
    def cells(self) -> list[Group]:
        """The groups of patients that this question counts."""
        if self.verb != "histogram":
            return [self.where]
        others = tuple(one for one in self.where if one.column != self.column)
        return [(*others, bar) for bar in self.bars]


@dataclass(frozen=True, slots=True)
class Design:
    """A table's columns and questions.

    `smallest` is the smallest non-zero exact count that may be released. For k-anonymity, each patient must share
    the values of the `alike` columns with at least `k` - 1 others.
    """

    title: str
    columns: tuple[Column, ...]
    questions: tuple[Question, ...] = ()
    smallest: int = SMALLEST
    k: int = 1
    alike: tuple[int, ...] = ()

    @property
    def cells(self) -> list[Group]:
        """The cells of all questions, in order."""
        return [cell for question in self.questions for cell in question.cells]

    def place(self, name: str) -> int:
        """Return the index of the named column. Raises `questions.bad_questions` if there is none."""
        for place, column in enumerate(self.columns):
            if column.name == word(name):
                return place
        known = ", ".join(column.name for column in self.columns)
        raise BAD_QUESTIONS(f"there is no column {name[:CHARS_MAX]!r}; there are {known}")


def with_earlier_questions(design: Design, earlier: Sequence[Design]) -> Design:
    """Return `design` with the questions of earlier designs about overlapping patients placed before its own.

    Raises:
        Refused: `questions.other_list` if `design` lacks a column that those questions use.
    """
    questions: list[Question] = []
    for other in earlier:
        places = {place: _same(design, other.columns[place]) for place in _asked_columns(other)}
        for one in other.questions:
            where = tuple(replace(each, column=places[each.column]) for each in one.where)
            bars = tuple(replace(each, column=places[each.column]) for each in one.bars)
            column = None if one.column is None else places[one.column]
            questions.append(Question(one.verb, where, column, bars))
    return replace(design, questions=(*questions, *design.questions))


def require_exact_answers(design: Design) -> None:
    """Raise `questions.bad_questions` if a question is too revealing to answer without noise.

    A view can compute a number that is zero for all patients but one, and an exact mean would reveal that value.
    """
    for number, one in enumerate(design.questions, 1):
        if one.verb == "mean" and one.column is not None and design.columns[one.column].view:
            raise BAD_QUESTIONS(
                f"question {number}: the mean of a view's column needs a table with a privacy budget"
            )


def _asked_columns(design: Design) -> set[int]:
    named = {one.column for question in design.questions for one in question.where}
    return named | {question.column for question in design.questions if question.column is not None}


def _same(design: Design, column: Column) -> int:
    """Return the index of the column with the same definition, including its view but not its chart source."""
    for place, one in enumerate(design.columns):
        if replace(one, source="") == replace(column, source=""):
            return place
    raise OTHER_LIST(column.name)


def word(value: object) -> str:
    """Normalise the case and whitespace of a text value for comparison."""
    return " ".join(str(value).split()).casefold()


def read(raw: bytes, about: Design | None = None) -> Design:
    """Parse a published design, or questions `about` an existing design.

    Raises `questions.bad_questions` if it is invalid.
    """
    return design_of(_parsed(raw), about)


def read_file(raw: bytes, about: Design | None = None) -> Design:
    """Parse a user's file as `read` does, and report the fields that have no effect."""
    recognition.refuse_other_formats(raw, expected="a study as JSON")
    with strict.reading(_parsed(raw), "study") as tracked:
        return design_of(tracked, about)


def _parsed(raw: bytes) -> Mapping[str, Any]:
    try:
        said = text_files.read_json(raw, "the file", Decimal)
    except (ValueError, ArithmeticError) as error:
        raise BAD_QUESTIONS(str(error)) from None
    if view_columns.is_view(said):
        return {"title": said.get("title", said.get("name", "")), "view": said}
    return _object({"questions": said} if isinstance(said, list) else said, "the file")


def design_of(said: Mapping[str, Any], about: Design | None = None) -> Design:
    """Build a design from parsed JSON, with the same checks as `read`."""
    _only(said, ("title", "columns", "view", "questions", "smallest", "anonymous"), "the file")
    if about is None:
        columns = _columns_with_views(said) if "view" in said else _columns(said.get("columns"))
        known = Design(_text(said.get("title", "")), columns)
    elif "view" in said:
        raise BAD_QUESTIONS("view: a table's columns are fixed. Publish the view as a new study")
    else:
        known = Design(
            _text(said.get("title", about.title)), about.columns, (), about.smallest, about.k, about.alike
        )
    smallest = _whole(said.get("smallest", known.smallest), "smallest", SMALLEST_MIN, NUMBER_MAX)
    k, alike = known.k, known.alike
    # Only the table sets its anonymity requirement. Testing one that a requester chose would leak an exact count.
    if about is None and "anonymous" in said:
        k, alike = _anonymity_requirement(said["anonymous"], known)
    asked = said.get("questions", [])
    if not isinstance(asked, list) or len(asked) > QUESTIONS_MAX:
        raise BAD_QUESTIONS(f"questions: expected a list, {QUESTIONS_MAX} at most")
    questions = tuple(_question(one, number, known) for number, one in enumerate(asked, 1))
    made = Design(known.title, known.columns, questions, smallest, k, alike)
    if len(made.cells) > CELLS_MAX:
        raise BAD_QUESTIONS(f"the questions have {len(made.cells)} counts; the limit is {CELLS_MAX}")
    return made


# --- columns ----------------------------------------------------------------------------------------------------------


def _columns(said: Any) -> tuple[Column, ...]:
    named = _object(said, "columns")
    if not 0 < len(named) <= COLUMNS_MAX:
        raise BAD_QUESTIONS(f"columns: a table must have 1 to {COLUMNS_MAX}")
    columns = tuple(_column(word(name), one) for name, one in named.items())
    names = [one.name for one in columns]
    if len(set(names)) < len(names) or not all(names) or PATIENT in names:
        raise BAD_QUESTIONS(
            f"columns: each needs a unique name, and {PATIENT!r} is reserved and cannot be queried"
        )
    return columns


def _columns_with_views(said: Mapping[str, Any]) -> tuple[Column, ...]:
    """Return the views' columns, with the ranges and values that `columns` gives them, and then its other columns."""
    declared = {word(name): one for name, one in _object(said.get("columns", {}), "columns").items()}
    selected = {word(one.name): one for one in view_columns.columns_of(said["view"])}
    for name in selected.keys() & declared.keys():
        if not {"source", "unit"}.isdisjoint(_object(declared[name], f"column {name!r}")):
            raise BAD_QUESTIONS(f"column {name!r}: the view fills it, so it has no `source` or `unit`")
    defaults = {name: one.default_definition() for name, one in selected.items() if name not in declared}
    columns = _columns({name: defaults.get(name) for name in selected} | declared)
    return tuple(
        replace(one, source=selected[one.name].name, view=selected[one.name].view)
        if one.name in selected
        else one
        for one in columns
    )


def _column(name: str, said: Any) -> Column:
    where = f"column {name[:CHARS_MAX]!r}"
    about = _object(said, where)
    _only(about, ("values", "from", "to", "digits", "several", "source", "unit"), where)
    source = _text(about.get("source", ""))
    if "from" in about or "to" in about:
        if not {"from", "to"} <= about.keys():
            raise BAD_QUESTIONS(f"{where}: a number has both `from` and `to`")
        digits = _whole(about.get("digits", 0), f"{where}, digits", 0, DIGITS_MAX)
        bare = Column(name, "number", digits=digits)
        low, high = (_number(bare, about[end], where) for end in ("from", "to"))
        if low >= high:
            raise BAD_QUESTIONS(f"{where}: `from` is not below `to`")
        return Column(name, "number", (), low, high, digits, source, _unit(about.get("unit", ""), where))
    several = about.get("several", False)
    if not isinstance(several, bool):
        raise BAD_QUESTIONS(f"{where}: `several` is true or false, without quotation marks")
    return Column(name, "words" if several else "word", _words(about.get("values", []), where), source=source)


def _unit(said: Any, where: str) -> str:
    if not isinstance(said, str):
        raise BAD_QUESTIONS(f"{where}: `unit` is a UCUM code, such as kg or mm[Hg]")
    return terminology.ucum(_text(said))


def _anonymity_requirement(said: Any, design: Design) -> tuple[int, tuple[int, ...]]:
    about = _object(said, "anonymous")
    _only(about, ("k", "by"), "anonymous")
    names = about.get("by", [column.name for column in design.columns])
    if not isinstance(names, list) or not names:
        raise BAD_QUESTIONS("anonymous: `by` must list the columns that could identify a patient")
    alike = tuple(dict.fromkeys(design.place(str(name)) for name in names))
    return _whole(about.get("k"), "anonymous, k", 2, NUMBER_MAX), alike


# --- questions --------------------------------------------------------------------------------------------------------


def _question(said: Any, number: int, design: Design) -> Question:
    where = f"question {number}"
    about = _object(said, where)
    verbs = [verb for verb in VERBS if verb in about]
    if len(verbs) != 1:
        raise BAD_QUESTIONS(f"{where}: it must ask for exactly one of {', '.join(VERBS)}")
    (verb,) = verbs
    if verb == "count":
        _only(about, (verb,), where)
        return Question(verb, _group(about[verb], where, design))
    _only(about, (verb, "where", "step"), where)
    group = _group(about.get("where", {}), where, design)
    place = design.place(str(about[verb]))
    column = design.columns[place]
    if verb == "mean":
        if column.kind != "number":
            raise BAD_QUESTIONS(f"{where}: only numbers have a mean; {column.name} has words")
        return Question(verb, group, place)
    if any(one.column == place for one in group):
        raise BAD_QUESTIONS(f"{where}: `where` and the histogram are about the same column")
    step = about.get("step") if column.kind == "number" else None
    return Question(verb, group, place, _bars(place, column, step, where))


def _bars(place: int, column: Column, step: Any, where: str) -> tuple[Filter, ...]:
    """Build a histogram's bars. They are disjoint, so one patient affects only one bar."""
    if column.kind == "words":
        raise BAD_QUESTIONS(f"{where}: a person has several {column.name}; count each of them")
    if column.kind == "word":
        if not column.values:
            raise BAD_QUESTIONS(
                f"{where}: the table does not list the `values` of {column.name}; count each of them"
            )
        return tuple(Filter(place, (value,)) for value in column.values)
    width = _number(column, step if step is not None else 0, where)
    if width <= 0 or (column.high - column.low) // width >= CELLS_MAX:
        raise BAD_QUESTIONS(f"{where}: a histogram of numbers needs a `step` and fewer than {CELLS_MAX} bars")
    # The last bar includes the column's maximum.
    return tuple(
        Filter(place, low=low, high=min(low + width, column.high + 1))
        for low in range(column.low, column.high + 1, width)
    )


def _group(said: Any, where: str, design: Design) -> Group:
    if said in ("", None):
        return ()
    about = _object(said, where)
    found = [_filter(design.place(str(name)), wanted, where, design) for name, wanted in about.items()]
    if len({one.column for one in found}) < len(found):
        raise BAD_QUESTIONS(f"{where}: a column is named twice")
    return tuple(sorted(found, key=lambda one: one.column))


def _filter(place: int, wanted: Any, where: str, design: Design) -> Filter:
    column = design.columns[place]
    if column.kind != "number":
        words = _words(wanted if isinstance(wanted, list) else [wanted], f"{where}, {column.name}")
        if not words:
            raise BAD_QUESTIONS(f"{where}, {column.name}: it names no value")
        if column.values and (other := next((one for one in words if one not in column.values), None)):
            raise BAD_QUESTIONS(f"{where}: {column.name} is never {other!r}, but {', '.join(column.values)}")
        return Filter(place, words)
    if not isinstance(wanted, dict):
        number = _number(column, wanted, f"{where}, {column.name}")
        return Filter(place, low=number, high=number + 1)
    _only(wanted, ("from", "below"), f"{where}, {column.name}")
    low, high = (
        _number(column, wanted[end], f"{where}, {column.name}") if end in wanted else None
        for end in ("from", "below")
    )
    if (low is None and high is None) or (low is not None and high is not None and low >= high):
        raise BAD_QUESTIONS(f"{where}, {column.name}: expected `from`, `below` or both, the lower one first")
    return Filter(place, low=low, high=high)


# --- validation -------------------------------------------------------------------------------------------------------


def _object(said: Any, where: str) -> Mapping[str, Any]:
    if not isinstance(said, Mapping):
        raise BAD_QUESTIONS(f"{where}: expected an object")
    return said


def _only(said: Mapping[str, Any], known: Sequence[str], where: str) -> None:
    """Reject unknown keys, because a misspelt condition would silently change the question."""
    if unknown := next((str(one) for one in said if one not in known), None):
        raise BAD_QUESTIONS(f"{where}: {unknown[:CHARS_MAX]!r} is not one of {', '.join(known)}")


def _text(said: Any) -> str:
    return " ".join(str(said).split())[:CHARS_MAX]


def _words(said: Any, where: str) -> tuple[str, ...]:
    if not isinstance(said, list) or len(said) > VALUES_MAX:
        raise BAD_QUESTIONS(f"{where}: expected a list of words, {VALUES_MAX} at most")
    if any(isinstance(one, list | dict | None) or len(str(one)) > CHARS_MAX for one in said):
        raise BAD_QUESTIONS(f"{where}: a value is one word or code, of {CHARS_MAX} characters at most")
    return tuple(dict.fromkeys(word(one) for one in said))


def _whole(said: Any, where: str, least: int, most: int) -> int:
    if isinstance(said, bool) or not isinstance(said, int) or not least <= said <= most:
        raise BAD_QUESTIONS(f"{where}: expected a whole number from {least} to {most}")
    return said


def _number(column: Column, said: Any, where: str) -> int:
    try:
        return column.number(said)
    except ValueError as error:
        raise BAD_QUESTIONS(f"{where}: {error}") from None
