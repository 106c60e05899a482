"""What may be asked, as files say it: the columns of a table, and the questions about them. Never SQL.

    {"title": "Asthma in four hospitals", "smallest": 11,
     "columns": {"sex": {"values": ["female", "male"]}, "age": {"from": 0, "to": 120}, "diagnoses": {"several": true}},
     "questions": [{"count": {"diagnoses": "195967001", "age": {"from": 30}}},
                   {"histogram": "age", "step": 10, "where": {"sex": "female"}},
                   {"mean": "age", "where": {"diagnoses": "195967001"}}]}

Numbers are whole inside: `digits` says how many places behind the point a column has. A word is the same in any letter
case. Each question falls into *cells*, groups of persons that are counted: one, or of a histogram one for each bar.
"""

from __future__ import annotations

import re
from collections.abc import Mapping, Sequence
from dataclasses import dataclass, replace
from decimal import Decimal
from typing import Any, Final, Literal

from consilium.applications.questions.errors import BAD_QUESTIONS, OTHER_LIST
from consilium.contracts.api import SMALLEST
from consilium.formats import text_files

FILE_BYTES_MAX: Final = 64 * 1024
SMALLEST_MIN: Final = 2
COLUMNS_MAX: Final = 32
QUESTIONS_MAX: Final = 64
CELLS_MAX: Final = 128
"""Of all questions together."""
VALUES_MAX: Final = 256
CHARS_MAX: Final = 200
DIGITS_MAX: Final = 6
NUMBER_MAX: Final = 10**12
"""Of a number without its point."""
PATIENT: Final = "patient"

_THOUSANDS: Final = re.compile(r"[+-]?[1-9][0-9]{0,2},[0-9]{3}")

Kind = Literal["word", "number", "words"]
Verb = Literal["count", "histogram", "mean"]
VERBS: Final[tuple[Verb, ...]] = ("count", "histogram", "mean")


@dataclass(frozen=True, slots=True)
class Column:
    """What a table has of each person: a word, a number, or several words. `source` says where charts have it."""

    name: str
    kind: Kind
    values: tuple[str, ...] = ()
    low: int = 0
    high: int = 0
    digits: int = 0
    source: str = ""

    def number(self, text: object) -> int:
        """A number as people write it, without its point. Raises ValueError."""
        said = str(text).strip()
        if _THOUSANDS.fullmatch(said) and self.digits < 3:
            raise ValueError(f"{said!r} could be two numbers: write it without a comma, or with a point")
        try:
            scaled = Decimal(said.replace(",", ".")).scaleb(self.digits)
            if abs(scaled) <= NUMBER_MAX:  # before it is made whole, which takes minutes for a huge exponent
                return int(scaled.to_integral_value())
        except ArithmeticError:
            raise ValueError(f"{said[:CHARS_MAX]!r} is no number") from None
        raise ValueError(f"{said[:CHARS_MAX]!r} is too long")

    def written(self, number: int) -> str:
        """The same with its point."""
        return str(Decimal(number).scaleb(-self.digits))


@dataclass(frozen=True, slots=True)
class Filter:
    """Who counts, by one column: who has one of the words, or a number from `low` and below `high`."""

    column: int
    words: tuple[str, ...] = ()
    low: int | None = None
    high: int | None = None


Group = tuple[Filter, ...]
"""Persons for whom all of it holds, at most one filter for each column; all persons, if there is none."""


@dataclass(frozen=True, slots=True)
class Question:
    """One question: `column` is of what a histogram or mean is, `bars` what each bar of a histogram has."""

    verb: Verb
    where: Group = ()
    column: int | None = None
    bars: tuple[Filter, ...] = ()

    @property
    def cells(self) -> list[Group]:
        """The groups that it counts."""
        if self.verb != "histogram":
            return [self.where]
        others = tuple(one for one in self.where if one.column != self.column)
        return [(*others, bar) for bar in self.bars]


@dataclass(frozen=True, slots=True)
class Design:
    """What a table has, and what is asked of it. `smallest` is the smallest exact count that may leave. Where a table
    promises to be anonymous, each person shares all of `alike` with `k` - 1 others at least."""

    title: str
    columns: tuple[Column, ...]
    questions: tuple[Question, ...] = ()
    smallest: int = SMALLEST
    k: int = 1
    alike: tuple[int, ...] = ()

    @property
    def cells(self) -> list[Group]:
        """Those of all questions, in order."""
        return [cell for question in self.questions for cell in question.cells]

    def place(self, name: str) -> int:
        """Which column has this name. Raises Refused `questions.bad_questions`."""
        for place, column in enumerate(self.columns):
            if column.name == word(name):
                return place
        known = ", ".join(column.name for column in self.columns)
        raise BAD_QUESTIONS(f"there is no column {name[:CHARS_MAX]!r}; there are {known}")


def after(design: Design, earlier: Sequence[Design]) -> Design:
    """A design whose questions stand behind those of others, which are about some of the same persons. Raises Refused
    `questions.other_list` where it lacks one of their columns."""
    questions: list[Question] = []
    for other in earlier:
        places = {place: _same(design, other.columns[place]) for place in _asked_columns(other)}
        for one in other.questions:
            where = tuple(replace(each, column=places[each.column]) for each in one.where)
            bars = tuple(replace(each, column=places[each.column]) for each in one.bars)
            column = None if one.column is None else places[one.column]
            questions.append(Question(one.verb, where, column, bars))
    return replace(design, questions=(*questions, *design.questions))


def _asked_columns(design: Design) -> set[int]:
    named = {one.column for question in design.questions for one in question.where}
    return named | {question.column for question in design.questions if question.column is not None}


def _same(design: Design, column: Column) -> int:
    """Where a design has this very column, wherever charts have it."""
    for place, one in enumerate(design.columns):
        if replace(one, source="") == replace(column, source=""):
            return place
    raise OTHER_LIST(column.name)


def word(value: object) -> str:
    """A word as it is compared: in any letter case, without spaces around it."""
    return " ".join(str(value).split()).casefold()


def read(raw: bytes, about: Design | None = None) -> Design:
    """A design, or questions `about` the columns of one. Raises Refused `questions.bad_questions`."""
    try:
        said = text_files.read_json(raw, "the file", Decimal)
    except (ValueError, ArithmeticError) as error:
        raise BAD_QUESTIONS(str(error)) from None
    if isinstance(said, list):
        said = {"questions": said}
    return design_of(_object(said, "the file"), about)


def design_of(said: Mapping[str, Any], about: Design | None = None) -> Design:
    """The same of what a file says."""
    _only(said, ("title", "columns", "questions", "smallest", "anonymous"), "the file")
    if about is None:
        columns = _columns(said.get("columns"))
        known = Design(_text(said.get("title", "")), columns)
    else:
        known = Design(
            _text(said.get("title", about.title)), about.columns, (), about.smallest, about.k, about.alike
        )
    smallest = _whole(said.get("smallest", known.smallest), "smallest", SMALLEST_MIN, NUMBER_MAX)
    k, alike = known.k, known.alike
    # A table's promise is its own. Whether one that who asks chose is kept would tell a count without noise.
    if about is None and "anonymous" in said:
        k, alike = _promise(said["anonymous"], known)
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
        raise BAD_QUESTIONS(f"columns: a table has 1 to {COLUMNS_MAX}")
    columns = tuple(_column(word(name), one) for name, one in named.items())
    names = [one.name for one in columns]
    if len(set(names)) < len(names) or not all(names) or PATIENT in names:
        raise BAD_QUESTIONS(
            f"columns: each needs a name of its own, and none is {PATIENT!r}: that is nothing to ask"
        )
    return columns


def _column(name: str, said: Any) -> Column:
    where = f"column {name[:CHARS_MAX]!r}"
    about = _object(said, where)
    _only(about, ("values", "from", "to", "digits", "several", "source"), where)
    source = _text(about.get("source", ""))
    if "from" in about or "to" in about:
        if not {"from", "to"} <= about.keys():
            raise BAD_QUESTIONS(f"{where}: a number has both `from` and `to`")
        digits = _whole(about.get("digits", 0), f"{where}, digits", 0, DIGITS_MAX)
        bare = Column(name, "number", digits=digits)
        low, high = (_number(bare, about[end], where) for end in ("from", "to"))
        if low >= high:
            raise BAD_QUESTIONS(f"{where}: `from` is not below `to`")
        return Column(name, "number", (), low, high, digits, source)
    several = about.get("several", False)
    if not isinstance(several, bool):
        raise BAD_QUESTIONS(f"{where}: `several` is true or false, without quotation marks")
    return Column(name, "words" if several else "word", _words(about.get("values", []), where), source=source)


def _promise(said: Any, design: Design) -> tuple[int, tuple[int, ...]]:
    about = _object(said, "anonymous")
    _only(about, ("k", "by"), "anonymous")
    names = about.get("by", [column.name for column in design.columns])
    if not isinstance(names, list) or not names:
        raise BAD_QUESTIONS("anonymous: `by` lists the columns by which somebody could be recognised")
    alike = tuple(dict.fromkeys(design.place(str(name)) for name in names))
    return _whole(about.get("k"), "anonymous, k", 2, NUMBER_MAX), alike


# --- questions --------------------------------------------------------------------------------------------------------


def _question(said: Any, number: int, design: Design) -> Question:
    where = f"question {number}"
    about = _object(said, where)
    verbs = [verb for verb in VERBS if verb in about]
    if len(verbs) != 1:
        raise BAD_QUESTIONS(f"{where}: it asks for one of {', '.join(VERBS)}")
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
    return Question(verb, group, place, _bars(place, column, about.get("step"), where))


def _bars(place: int, column: Column, step: Any, where: str) -> tuple[Filter, ...]:
    """Nobody is in two of them: a person changes one bar alone."""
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
        raise BAD_QUESTIONS(f"{where}: a histogram of numbers has a `step`, and less than {CELLS_MAX} bars")
    # Who has the highest number is in the last bar.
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


# --- what files may have ----------------------------------------------------------------------------------------------


def _object(said: Any, where: str) -> Mapping[str, Any]:
    if not isinstance(said, Mapping):
        raise BAD_QUESTIONS(f"{where}: expected an object")
    return said


def _only(said: Mapping[str, Any], known: Sequence[str], where: str) -> None:
    """A misspelt condition would ask for something else."""
    if unknown := next((str(one) for one in said if one not in known), None):
        raise BAD_QUESTIONS(f"{where}: {unknown[:CHARS_MAX]!r} is none of {', '.join(known)}")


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
