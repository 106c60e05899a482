"""The subprocess that evaluates a query: it reads one JSON task from standard input and writes the answer.

DuckDB counts on one core within MEMORY_MB, with no access to files, the network or extensions. The SQL is generated
here, and every value is a bound parameter. Noise is OpenDP's discrete Gaussian with system randomness, and a noisy
task never outputs a true count.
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
"""The maximum number of withheld counts for which an acceptable alternative is suggested."""
MISSING: Final = 3
"""The exit code if DuckDB or OpenDP is not installed."""
TOO_MUCH: Final = 4
"""The exit code if the memory limit is exceeded."""
SANDBOX_SETTINGS: Final = (
    "temp_directory = ''",
    "autoinstall_known_extensions = false",
    "autoload_known_extensions = false",
    "enable_external_access = false",
    "lock_configuration = true",
)
"""The settings that stop DuckDB from accessing files or loading extensions."""
SMALL: Final = "too small"
SINCE: Final = "with an earlier answer it gives away a small group"
WITH_TOTAL: Final = "together with the number of patients in the table, it reveals a small group"
ELSEWHERE: Final = "with another table's answers it gives away a small group"
BROKEN: Final = "the table is not anonymous enough now"
TYPES: Final = {"word": "VARCHAR", "number": "BIGINT", "words": "VARCHAR[]"}


class Task(msgspec.Struct, frozen=True):
    """The subprocess's input: a table by columns, and the task in `what`.

    The task is `exact` (given the earlier answers `told`), `noisy` (at a `cost` in micro-rho) or `alike` (anonymity
    statistics). The first `before` questions belong to other tables.
    """

    design: Design
    values: list[list[Any]]
    what: str
    cost: int = 0
    told: list[list[int | None]] = []
    before: int = 0


class Cell(msgspec.Struct, frozen=True):
    """One count, or None if it is withheld.

    `why` is the public reason and `instead` an acceptable alternative. `about` is the size of the group at risk,
    which only the table's owner may see.
    """

    count: int | None
    why: str = ""
    instead: str = ""
    about: int = 0

    @property
    def told(self) -> str:
        """The public explanation of why the count is withheld."""
        return f"{self.why}; {self.instead} it is answered" if self.instead else self.why


class Counted(msgspec.Struct, frozen=True):
    """A query result: all cells in order and, for each mean, the sum of the values centred on `middle`."""

    cells: list[Cell]
    sums: list[int | None]


class Alike(msgspec.Struct, frozen=True):
    """Anonymity statistics for rows grouped by some columns.

    `k` is the smallest group's size, `single` counts unique patients, and `few` counts rows in groups below the
    required size. `l` (l-diversity) is the smallest number of distinct values of another column within a group.
    """

    rows: int
    k: int
    l: int  # noqa: E741 - as the literature calls it
    groups: int
    single: int
    few: int


class Counter:
    """An in-memory DuckDB table with the counting queries."""

    def __init__(self, design: Design, values: Sequence[Sequence[Any]]) -> None:
        import duckdb

        self._design = design
        self._base = duckdb.connect(":memory:", config={"threads": "1", "memory_limit": f"{MEMORY_MB}MB"})
        for setting in SANDBOX_SETTINGS:
            self._base.execute(f"SET {setting}")
        columns = ", ".join(f"c{place} {TYPES[one.kind]}" for place, one in enumerate(design.columns))
        self._base.execute(f"CREATE TABLE people ({columns})")
        parts = ", ".join(f"unnest(CAST(? AS {TYPES[one.kind]}[]))" for one in design.columns)
        if values and values[0]:
            self._base.execute(f"INSERT INTO people SELECT {parts}", [list(column) for column in values])

    def atoms(self, cells: Sequence[Group]) -> dict[int, int]:
        """Count the patients by the bitmask of cells that they are in."""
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
        """Sum a column over a group, with values clamped to the column's range and centred on its middle."""
        column = self._design.columns[place]
        condition, parameters = self._condition((*group, Filter(place)))
        found = self._base.execute(
            f"SELECT coalesce(sum(least(greatest(c{place}, ?), ?) - ?), 0) FROM people WHERE {condition}",
            [column.low, column.high, middle(column), *parameters],
        ).fetchone()
        return int(found[0]) if found else 0

    def alike(self, places: Sequence[int], k: int) -> Alike:
        """Compute the anonymity statistics for grouping by the columns at `places`."""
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
        """Return the SQL condition for a group, and its parameters."""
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
    """Return the middle of a column's range. Centring on it limits one patient's effect on a sum to half the range."""
    return (column.low + column.high) // 2


def counted_group(question: Question, cell: Group) -> Group:
    """Return the group to count for a cell. For a mean, that excludes patients without a value."""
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
    """Answer a list of questions exactly, withholding every count that could reveal a small group.

    The first `before` questions are treated as answered elsewhere and are not returned. `told` holds earlier
    answers, aligned with the last cells. A small difference from one of them would reveal who has joined or
    withdrawn since.
    """
    cells = _cells(design)
    others = sum(len(one.cells) for one in design.questions[:before])
    audit = _audit(design, counter, cells)
    earlier: dict[frozenset[Filter], set[int]] = {}
    for counts in told:
        for cell, old in zip(reversed(cells), reversed(counts), strict=False):
            if old is not None:
                earlier.setdefault(frozenset(cell), set()).add(old)
    found, changed = [Cell(None)] * len(cells), 0
    # Audit the previously released counts first, because the requester knows them even if they are withheld now.
    for place in sorted(range(len(cells)), key=lambda one: frozenset(cells[one]) not in earlier):
        count, olds = audit.count(place), earlier.get(frozenset(cells[place]), ())
        withheld = audit.admit(place, is_known=bool(olds))
        if few := min(
            (abs(count - old) for old in olds if 0 < abs(count - old) < design.smallest), default=0
        ):
            found[place], changed = Cell(None, SINCE, about=few), few
        elif changed and not olds and withheld is None:
            # It was not audited against patients who have since left, and could reveal them with the earlier
            # answer.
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
    """Answer all questions with noise, at a total privacy cost in micro-rho."""
    import opendp.prelude as dp

    dp.enable_features("contrib")

    def noise(value: int, scale: float) -> int:
        # OpenDP treats a Python int as 32 bits, which a sum of costs in cents can exceed.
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


# --- internal ---------------------------------------------------------------------------------------------------------


def anonymity_violation(design: Design, counter: Counter) -> int:
    """Return the smallest group's size if the table is no longer k-anonymous, as after a withdrawal, else 0."""
    if design.k <= 1:
        return 0
    alike = counter.alike(design.alike, design.k)
    return alike.k if alike.few else 0


def _cells(design: Design) -> list[Group]:
    return [counted_group(question, cell) for question in design.questions for cell in question.cells]


def _audit(design: Design, counter: Counter, cells: Sequence[Group]) -> Audit:
    """Start the audit of these cells.

    A view runs on charts, so the public access log shows how many patients its table has. That total then counts as
    known, and has the index after the last cell.
    """
    is_total_public = any(column.view for column in design.columns)
    audited = [*cells, ()] if is_total_public else cells
    audit = Audit(atoms_of(audited, design.columns, counter.atoms(audited)), design.smallest)
    if is_total_public:
        audit.admit(len(cells), is_known=True)
    return audit


def _sums(design: Design, counter: Counter, cells: Sequence[Cell]) -> list[int | None]:
    """Return the sum for each mean whose count is released, and None for other questions."""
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
    if len(numbers) in withheld.given:
        return WITH_TOTAL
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
    """Suggest the first condition whose removal makes a withheld count safe, given the released counts."""
    kept = [cells[one] for one, cell in enumerate(found) if cell.count is not None]
    for one in cells[place]:
        wider = [*kept, tuple(other for other in cells[place] if other is not one)]
        audit = _audit(design, counter, wider)
        refused = [audit.admit(number) for number in range(len(wider))]
        if refused[-1] is None:
            return f"without {design.columns[one.column].name}"
    return ""


def main() -> int:
    """Run one task and return the exit code."""
    task = msgspec.json.decode(sys.stdin.buffer.read(), type=Task)
    try:
        counter = Counter(task.design, task.values)
        answer: Counted | Alike
        if task.what == "alike":
            answer = counter.alike(task.design.alike, task.design.k)
        elif about := anonymity_violation(task.design, counter):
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
