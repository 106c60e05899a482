"""What runs beside the node, in a process of its own: `python -m
consilium.applications.questions.operations.counting_process`.

One task comes in on standard input, as JSON, and its answer goes out. DuckDB counts, without files, network or
extensions, on one core, within MEMORY_MB. What is asked is turned into SQL here, and every word and number of it is a
parameter. Noise is OpenDP's discrete Gaussian, whose chance is the system's; a true count never leaves a task with
noise.
"""

from __future__ import annotations

import sys
from collections.abc import Sequence
from typing import Any, Final

import msgspec

from consilium.applications.questions.model.design import Column, Design, Filter, Group, Question
from consilium.applications.questions.model.disclosure_audit import Audit, Withheld, atoms_of
from consilium.applications.questions.model.privacy_budget import scales

MEMORY_MB: Final = 512
INSTEAD_MAX: Final = 8
"""For so many questions that are refused it is said what would be accepted."""
MISSING: Final = 3
"""The exit code where DuckDB or OpenDP is not installed."""
TOO_MUCH: Final = 4
"""The exit code where memory did not suffice."""
SHUT: Final = (
    "temp_directory = ''",
    "autoinstall_known_extensions = false",
    "autoload_known_extensions = false",
    "enable_external_access = false",
    "lock_configuration = true",
)
"""DuckDB reads and writes no file, and loads nothing."""
SMALL: Final = "too small"
SINCE: Final = "with an earlier answer it gives away a small group"
ELSEWHERE: Final = "with another table's answers it gives away a small group"
BROKEN: Final = "the table is not anonymous enough now"
TYPES: Final = {"word": "VARCHAR", "number": "BIGINT", "words": "VARCHAR[]"}


class Task(msgspec.Struct, frozen=True):
    """A table, by columns, and what is to be done with it: `exact` with what was `told` before, or `noisy` for a `cost`
    in micro-rho, or `alike`. The first questions, as many as `before` says, are another table's."""

    design: Design
    values: list[list[Any]]
    what: str
    cost: int = 0
    told: list[list[int | None]] = []
    before: int = 0


class Cell(msgspec.Struct, frozen=True):
    """One count. Where it is None, `why` says it to whoever asked, and `instead` what would be answered. `about` so few
    persons it would have told something, which is for the table's institution alone."""

    count: int | None
    why: str = ""
    instead: str = ""
    about: int = 0

    @property
    def told(self) -> str:
        """Why it is withheld, for everybody."""
        return f"{self.why}; {self.instead} it is answered" if self.instead else self.why


class Counted(msgspec.Struct, frozen=True):
    """All cells in order, and for each question that is a mean the sum of what was asked, from `middle` on."""

    cells: list[Cell]
    sums: list[int | None]


class Alike(msgspec.Struct, frozen=True):
    """How alike the rows of a table are by some columns: `k` is the size of the smallest group, `single` how many
    persons are alone in theirs, `few` how many rows are in groups smaller than asked for. `l` is the smallest number of
    different values that the other columns have within a group."""

    rows: int
    k: int
    l: int  # noqa: E741 - as the literature calls it
    groups: int
    single: int
    few: int


class Counter:
    """A table in memory, and what is counted there."""

    def __init__(self, design: Design, values: Sequence[Sequence[Any]]) -> None:
        import duckdb

        self._design = design
        self._base = duckdb.connect(":memory:", config={"threads": "1", "memory_limit": f"{MEMORY_MB}MB"})
        for setting in SHUT:
            self._base.execute(f"SET {setting}")
        columns = ", ".join(f"c{place} {TYPES[one.kind]}" for place, one in enumerate(design.columns))
        self._base.execute(f"CREATE TABLE people ({columns})")
        parts = ", ".join(f"unnest(CAST(? AS {TYPES[one.kind]}[]))" for one in design.columns)
        if values and values[0]:
            self._base.execute(f"INSERT INTO people SELECT {parts}", [list(column) for column in values])

    def atoms(self, cells: Sequence[Group]) -> dict[int, int]:
        """How many persons are in the same cells, by which these are."""
        parts: list[str] = []
        parameters: list[Any] = []
        for cell in cells:
            condition, its = self._condition(cell)
            parts.append(f"CASE WHEN {condition} THEN '1' ELSE '0' END")
            parameters += its
        mask = " || ".join(parts) or "''"
        rows = self._base.execute(
            f"SELECT {mask} AS cells, count(*) FROM people GROUP BY cells", parameters
        ).fetchall()
        return {int(found[::-1] or "0", 2): persons for found, persons in rows}

    def sum(self, group: Group, place: int) -> int:
        """Of a column, from its middle on; what lies outside of its range counts as its nearer end."""
        column = self._design.columns[place]
        condition, parameters = self._condition((*group, Filter(place)))
        found = self._base.execute(
            f"SELECT coalesce(sum(least(greatest(c{place}, ?), ?) - ?), 0) FROM people WHERE {condition}",
            [column.low, column.high, middle(column), *parameters],
        ).fetchone()
        return int(found[0]) if found else 0

    def alike(self, places: Sequence[int], k: int) -> Alike:
        """See the type."""
        by = ", ".join(f"c{place}" for place in places)
        others = [place for place in range(len(self._design.columns)) if place not in places]
        kinds = ", ".join(f"count(DISTINCT coalesce(CAST(c{place} AS VARCHAR), ''))" for place in others)
        different = f"least({kinds})" if len(others) > 1 else kinds or "1"
        found = self._base.execute(
            "SELECT coalesce(sum(n), 0), coalesce(min(n), 0), coalesce(min(d), 0), count(*), "
            "count(*) FILTER (WHERE n = 1), coalesce(sum(n) FILTER (WHERE n < ?), 0) "
            f"FROM (SELECT count(*) AS n, {different} AS d FROM people GROUP BY {by})",
            [k],
        ).fetchone()
        return Alike(*map(int, found or [0] * 6))

    def _condition(self, group: Group) -> tuple[str, list[Any]]:
        """SQL for who is in a group, and its parameters."""
        parts: list[str] = []
        parameters: list[Any] = []
        for one in group:
            name = f"c{one.column}"
            marks = ", ".join("?" * len(one.words))
            if one.words and self._design.columns[one.column].kind == "words":
                parts.append(f"list_has_any({name}, [{marks}]::VARCHAR[])")
            elif one.words:
                parts.append(f"{name} IN ({marks})")
            else:
                parts.append(f"{name} IS NOT NULL")
            parameters += one.words
            for bound, compare in ((one.low, ">="), (one.high, "<")):
                if bound is not None:
                    parts.append(f"{name} {compare} ?")
                    parameters.append(bound)
        return " AND ".join(parts) or "true", parameters


def middle(column: Column) -> int:
    """Sums are taken from here: so one person changes them by half of the range at most."""
    return (column.low + column.high) // 2


def counted_group(question: Question, cell: Group) -> Group:
    """Who counts: for a mean only who has the number."""
    if (
        question.verb != "mean"
        or question.column is None
        or any(one.column == question.column for one in cell)
    ):
        return cell
    return (*cell, Filter(question.column))


def exact(
    design: Design, counter: Counter, told: Sequence[Sequence[int | None]] = (), before: int = 0
) -> Counted:
    """What may leave of a whole list, in its order. The first questions, as many as `before` says, are taken as
    answered elsewhere, and not answered here. `told` are earlier answers, whose last counts are those of the last
    cells: by a difference of a few they would show who has come or withdrawn since."""
    cells = _cells(design)
    others = sum(len(one.cells) for one in design.questions[:before])
    audit = Audit(atoms_of(cells, design.columns, counter.atoms(cells)), design.smallest)
    earlier: dict[frozenset[Filter], set[int]] = {}
    for counts in told:
        for cell, old in zip(reversed(cells), reversed(counts), strict=False):
            if old is not None:
                earlier.setdefault(frozenset(cell), set()).add(old)
    found, changed = [Cell(None)] * len(cells), 0
    # What was told comes first: who asks still knows it, also where it is withheld now.
    for place in sorted(range(len(cells)), key=lambda one: frozenset(cells[one]) not in earlier):
        count, olds = audit.count(place), earlier.get(frozenset(cells[place]), ())
        withheld = audit.admit(place, is_known=bool(olds))
        if few := min(
            (abs(count - old) for old in olds if 0 < abs(count - old) < design.smallest), default=0
        ):
            found[place], changed = Cell(None, SINCE, about=few), few
        elif changed and not olds and withheld is None:
            # It was not tried against those who have left since: beside the earlier answer it could show them.
            found[place] = Cell(None, SINCE, about=changed)
        elif withheld is None:
            found[place] = Cell(count)
        else:
            found[place] = Cell(None, _why(withheld, design, before), about=withheld.about)
    refused = [place for place, cell in enumerate(found) if cell.count is None and place >= others][
        :INSTEAD_MAX
    ]
    for place in refused:
        found[place] = msgspec.structs.replace(
            found[place], instead=_instead(design, counter, cells, found, place)
        )
    return Counted(found[others:], _sums(design, counter, found)[before:])


def noisy(design: Design, counter: Counter, cost: int) -> Counted:
    """All that is asked, with noise that costs so much in all."""
    import opendp.prelude as dp

    dp.enable_features("contrib")

    def noise(value: int, scale: float) -> int:
        # OpenDP takes Python's int for 32 bits, which a sum of costs in cents exceeds.
        add = dp.m.make_gaussian(dp.atom_domain(T="i64"), dp.absolute_distance(T="i64"), scale=scale)
        return int(add(value))

    cells, sums = [], []
    for question, spread in zip(design.questions, scales(design, cost), strict=True):
        groups = [counted_group(question, cell) for cell in question.cells]
        atoms = counter.atoms(groups)
        for place in range(len(groups)):
            count = sum(persons for atom, persons in atoms.items() if atom >> place & 1)
            cells.append(Cell(noise(count, spread.count)))
        is_mean = question.verb == "mean" and question.column is not None
        sums.append(noise(counter.sum(question.where, question.column or 0), spread.sum) if is_mean else None)
    return Counted(cells, sums)


# --- inside -----------------------------------------------------------------------------------------------------------


def broken(design: Design, counter: Counter) -> int:
    """The size of the smallest group, where the table promises larger ones: somebody has withdrawn. Else 0."""
    if design.k <= 1:
        return 0
    alike = counter.alike(design.alike, design.k)
    return alike.k if alike.few else 0


def _cells(design: Design) -> list[Group]:
    return [counted_group(question, cell) for question in design.questions for cell in question.cells]


def _sums(design: Design, counter: Counter, cells: Sequence[Cell]) -> list[int | None]:
    """Of each mean whose count leaves."""
    sums: list[int | None] = []
    place = 0
    for question in design.questions:
        leaves = question.verb == "mean" and question.column is not None and cells[place].count is not None
        sums.append(counter.sum(question.where, question.column or 0) if leaves else None)
        place += len(question.cells)
    return sums


def _why(withheld: Withheld, design: Design, before: int) -> str:
    if not withheld.given:
        return SMALL
    numbers = [number for number, one in enumerate(design.questions, 1 - before) for _ in one.cells]
    if any(numbers[place] < 1 for place in withheld.given):
        return ELSEWHERE
    given = list(dict.fromkeys(str(numbers[place]) for place in withheld.given))
    named = (
        f"question {given[0]}" if len(given) == 1 else f"questions {', '.join(given[:-1])} and {given[-1]}"
    )
    return f"with {named} it gives away a small group"


def _instead(
    design: Design, counter: Counter, cells: Sequence[Group], found: Sequence[Cell], place: int
) -> str:
    """The first condition without which the question is accepted, beside all that leaves already."""
    kept = [cells[one] for one, cell in enumerate(found) if cell.count is not None]
    for one in cells[place]:
        wider = [*kept, tuple(other for other in cells[place] if other is not one)]
        audit = Audit(atoms_of(wider, design.columns, counter.atoms(wider)), design.smallest)
        refused = [audit.admit(number) for number in range(len(wider))]
        if refused[-1] is None:
            return f"without {design.columns[one.column].name}"
    return ""


def main() -> int:
    """Do one task."""
    task = msgspec.json.decode(sys.stdin.buffer.read(), type=Task)
    try:
        counter = Counter(task.design, task.values)
        answer: Counted | Alike
        if task.what == "alike":
            answer = counter.alike(task.design.alike, task.design.k)
        elif about := broken(task.design, counter):
            own = task.design.questions[task.before :]
            nothing = [Cell(None, BROKEN, about=about) for one in own for _ in one.cells]
            answer = Counted(nothing, [None for _ in own])
        elif task.what == "exact":
            answer = exact(task.design, counter, task.told, task.before)
        else:
            answer = noisy(task.design, counter, task.cost)
    except ImportError as missing:
        print(missing, file=sys.stderr)
        return MISSING
    except Exception as error:
        if type(error).__name__ != "OutOfMemoryException":
            raise
        return TOO_MUCH
    sys.stdout.buffer.write(msgspec.json.encode(answer))
    return 0


if __name__ == "__main__":
    sys.exit(main())
