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
ALTERNATIVES_MAX: Final = 8
"""The maximum number of withheld counts for which an acceptable alternative is suggested."""
EXIT_NOT_INSTALLED: Final = 3
"""The exit code if DuckDB or OpenDP is not installed."""
EXIT_OUT_OF_MEMORY: Final = 4
"""The exit code if the memory limit is exceeded."""
SANDBOX_SETTINGS: Final = (
    "temp_directory = ''",
    "autoinstall_known_extensions = false",
    "autoload_known_extensions = false",
    "enable_external_access = false",
    "lock_configuration = true",
)
"""The settings that stop DuckDB from accessing files or loading extensions."""
REASON_TOO_SMALL: Final = "too small"
REASON_EARLIER_ANSWER: Final = "with an earlier answer it gives away a small group"
REASON_WITH_TOTAL: Final = "together with the number of patients in the table, it reveals a small group"
REASON_OTHER_TABLE: Final = "with another table's answers it gives away a small group"
REASON_NOT_ANONYMOUS: Final = "the table is not anonymous enough now"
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
    """The k-anonymity statistics of a table whose rows are grouped by the identifying columns.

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
        self._connection = duckdb.connect(
            ":memory:", config={"threads": "1", "memory_limit": f"{MEMORY_MB}MB"}
        )
        for setting in SANDBOX_SETTINGS:
            self._connection.execute(f"SET {setting}")
        columns_sql = ", ".join(
            f"c{index} {TYPES[column.kind]}" for index, column in enumerate(design.columns)
        )
        self._connection.execute(f"CREATE TABLE people ({columns_sql})")
        unnest_sql = ", ".join(f"unnest(CAST(? AS {TYPES[column.kind]}[]))" for column in design.columns)
        if values and values[0]:
            self._connection.execute(
                f"INSERT INTO people SELECT {unnest_sql}", [list(column) for column in values]
            )

    def atoms(self, cells: Sequence[Group]) -> dict[int, int]:
        """Return how many patients belong to each combination of the queried groups (`cells`), keyed by a bitmask of
        the groups' indexes.
        """
        bit_expressions: list[str] = []
        parameters: list[Any] = []
        for cell in cells:
            condition, cell_parameters = self._condition(cell)
            bit_expressions.append(f"CASE WHEN {condition} THEN '1' ELSE '0' END")
            parameters += cell_parameters
        mask = " || ".join(bit_expressions) or "''"
        rows = self._connection.execute(
            f"SELECT {mask} AS cells, count(*) FROM people GROUP BY cells", parameters
        ).fetchall()
        return {int(bit_string[::-1] or "0", 2): patient_count for bit_string, patient_count in rows}

    def sum(self, group: Group, column_index: int) -> int:
        """Sum a column over a group, with values clamped to the column's range and centred on its middle."""
        column = self._design.columns[column_index]
        condition, parameters = self._condition((*group, Filter(column_index)))
        row = self._connection.execute(
            f"SELECT coalesce(sum(least(greatest(c{column_index}, ?), ?) - ?), 0) FROM people WHERE {condition}",
            [column.low, column.high, middle(column), *parameters],
        ).fetchone()
        return int(row[0]) if row else 0

    def alike(self, column_indexes: Sequence[int], k: int) -> Alike:
        """Compute the anonymity statistics for grouping by the columns at `column_indexes`."""
        group_by_sql = ", ".join(f"c{index}" for index in column_indexes)
        other_indexes = [index for index in range(len(self._design.columns)) if index not in column_indexes]
        distinct_counts_sql = ", ".join(
            f"count(DISTINCT coalesce(CAST(c{index} AS VARCHAR), ''))" for index in other_indexes
        )
        diversity_sql = (
            f"least({distinct_counts_sql})" if len(other_indexes) > 1 else distinct_counts_sql or "1"
        )
        row = self._connection.execute(
            "SELECT coalesce(sum(n), 0), coalesce(min(n), 0), coalesce(min(d), 0), count(*), "
            "count(*) FILTER (WHERE n = 1), coalesce(sum(n) FILTER (WHERE n < ?), 0) "
            f"FROM (SELECT count(*) AS n, {diversity_sql} AS d FROM people GROUP BY {group_by_sql})",
            [k],
        ).fetchone()
        return Alike(*map(int, row or [0] * 6))

    def _condition(self, group: Group) -> tuple[str, list[Any]]:
        """Return the SQL condition for a group, and its parameters."""
        clauses: list[str] = []
        parameters: list[Any] = []
        for condition in group:
            column_name = f"c{condition.column}"
            placeholders = ", ".join("?" * len(condition.words))
            if condition.words and self._design.columns[condition.column].kind == "words":
                clauses.append(f"list_has_any({column_name}, [{placeholders}]::VARCHAR[])")
            elif condition.words:
                clauses.append(f"{column_name} IN ({placeholders})")
            else:
                clauses.append(f"{column_name} IS NOT NULL")
            parameters += condition.words
            for bound, operator in ((condition.low, ">="), (condition.high, "<")):
                if bound is not None:
                    clauses.append(f"{column_name} {operator} ?")
                    parameters.append(bound)
        return " AND ".join(clauses) or "true", parameters


def middle(column: Column) -> int:
    """Return the middle of a column's range. Centring on it limits one patient's effect on a sum to half the range."""
    return (column.low + column.high) // 2


def counted_group(question: Question, cell: Group) -> Group:
    """Return the filters that select the patients to count for one group of a question. For a mean, they exclude
    patients without a value.
    """
    if (
        question.verb != "mean"
        or question.column is None
        or any(condition.column == question.column for condition in cell)
    ):
        return cell
    return (*cell, Filter(question.column))


def exact(
    design: Design,
    counter: Counter,
    earlier_answers: Sequence[Sequence[int | None]] = (),
    earlier_question_count: int = 0,
) -> Counted:
    """Answer a list of questions exactly, withholding every count that could reveal a small group.

    The first `earlier_question_count` questions are treated as answered elsewhere and are not returned.
    `earlier_answers` holds earlier answers, aligned with the last cells. A small difference from one of them would
    reveal who has joined or withdrawn since.
    """
    cells = _cells(design)
    earlier_cell_count = sum(len(question.cells) for question in design.questions[:earlier_question_count])
    audit = _audit(design, counter, cells)
    earlier_counts_by_cell: dict[frozenset[Filter], set[int]] = {}
    for counts in earlier_answers:
        for cell, old_count in zip(reversed(cells), reversed(counts), strict=False):
            if old_count is not None:
                earlier_counts_by_cell.setdefault(frozenset(cell), set()).add(old_count)
    result_cells, changed_count = [Cell(None)] * len(cells), 0
    # Audit the previously released counts first, because the requester knows them even if they are withheld now.
    for index in sorted(
        range(len(cells)), key=lambda cell_index: frozenset(cells[cell_index]) not in earlier_counts_by_cell
    ):
        count, old_counts = audit.count(index), earlier_counts_by_cell.get(frozenset(cells[index]), ())
        withheld = audit.admit(index, is_known=bool(old_counts))
        if small_difference := min(
            (
                abs(count - old_count)
                for old_count in old_counts
                if 0 < abs(count - old_count) < design.smallest
            ),
            default=0,
        ):
            result_cells[index], changed_count = (
                Cell(None, REASON_EARLIER_ANSWER, about=small_difference),
                small_difference,
            )
        elif changed_count and not old_counts and withheld is None:
            # It was not audited against patients who have since left, and could reveal them with the earlier
            # answer.
            result_cells[index] = Cell(None, REASON_EARLIER_ANSWER, about=changed_count)
        elif withheld is None:
            result_cells[index] = Cell(count)
        else:
            result_cells[index] = Cell(
                None, _withholding_reason(withheld, design, earlier_question_count), about=withheld.about
            )
    withheld_indexes = [
        index for index, cell in enumerate(result_cells) if cell.count is None and index >= earlier_cell_count
    ][:ALTERNATIVES_MAX]
    for index in withheld_indexes:
        result_cells[index] = msgspec.structs.replace(
            result_cells[index], instead=_suggest_alternative(design, counter, cells, result_cells, index)
        )
    return Counted(
        result_cells[earlier_cell_count:], _sums(design, counter, result_cells)[earlier_question_count:]
    )


def noisy(design: Design, counter: Counter, cost: int) -> Counted:
    """Answer all questions with noise, at a total privacy cost in micro-rho."""
    import opendp.prelude as dp

    dp.enable_features("contrib")

    def with_noise(value: int, scale: float) -> int:
        # OpenDP treats a Python int as 32 bits, which a sum of costs in cents can exceed.
        add_noise = dp.m.make_gaussian(dp.atom_domain(T="i64"), dp.absolute_distance(T="i64"), scale=scale)
        return int(add_noise(value))

    cells, sums = [], []
    for question, noise_scale in zip(design.questions, scales(design, cost), strict=True):
        groups = [counted_group(question, cell) for cell in question.cells]
        counts_by_mask = counter.atoms(groups)
        for index in range(len(groups)):
            count = sum(
                patient_count for cell_mask, patient_count in counts_by_mask.items() if cell_mask >> index & 1
            )
            cells.append(Cell(with_noise(count, noise_scale.count)))
        is_mean = question.verb == "mean" and question.column is not None
        sums.append(
            with_noise(counter.sum(question.where, question.column or 0), noise_scale.sum)
            if is_mean
            else None
        )
    return Counted(cells, sums)


# --- internal ---------------------------------------------------------------------------------------------------------


def anonymity_violation(design: Design, counter: Counter) -> int:
    """Return the smallest group's size if the table is no longer k-anonymous, as after a withdrawal, else 0."""
    if design.k <= 1:
        return 0
    statistics = counter.alike(design.alike, design.k)
    return statistics.k if statistics.few else 0


def _cells(design: Design) -> list[Group]:
    return [counted_group(question, cell) for question in design.questions for cell in question.cells]


def _audit(design: Design, counter: Counter, cells: Sequence[Group]) -> Audit:
    """Create the disclosure audit that decides which of these groups' counts may be released.

    If a SQL on FHIR view fills the table from charts, the public access log shows how many patients the table has. The
    audit then treats that total as already known, and gives it the index after the last group.
    """
    is_total_public = any(column.view for column in design.columns)
    audited_cells = [*cells, ()] if is_total_public else cells
    audit = Audit(atoms_of(audited_cells, design.columns, counter.atoms(audited_cells)), design.smallest)
    if is_total_public:
        audit.admit(len(cells), is_known=True)
    return audit


def _sums(design: Design, counter: Counter, cells: Sequence[Cell]) -> list[int | None]:
    """Return the sum for each mean whose count is released, and None for other questions."""
    sums: list[int | None] = []
    cell_index = 0
    for question in design.questions:
        is_released = (
            question.verb == "mean" and question.column is not None and cells[cell_index].count is not None
        )
        sums.append(counter.sum(question.where, question.column or 0) if is_released else None)
        cell_index += len(question.cells)
    return sums


def _withholding_reason(withheld: Withheld, design: Design, earlier_question_count: int) -> str:
    if not withheld.given:
        return REASON_TOO_SMALL
    question_numbers = [
        number
        for number, question in enumerate(design.questions, 1 - earlier_question_count)
        for _ in question.cells
    ]
    if len(question_numbers) in withheld.given:
        return REASON_WITH_TOTAL
    if any(question_numbers[index] < 1 for index in withheld.given):
        return REASON_OTHER_TABLE
    related_numbers = list(dict.fromkeys(str(question_numbers[index]) for index in withheld.given))
    questions_text = (
        f"question {related_numbers[0]}"
        if len(related_numbers) == 1
        else f"questions {', '.join(related_numbers[:-1])} and {related_numbers[-1]}"
    )
    return f"with {questions_text} it gives away a small group"


def _suggest_alternative(
    design: Design, counter: Counter, cells: Sequence[Group], result_cells: Sequence[Cell], cell_index: int
) -> str:
    """Suggest the first condition whose removal makes a withheld count safe, given the released counts."""
    released_groups = [cells[index] for index, cell in enumerate(result_cells) if cell.count is not None]
    for condition in cells[cell_index]:
        trial_groups = [
            *released_groups,
            tuple(
                other_condition for other_condition in cells[cell_index] if other_condition is not condition
            ),
        ]
        audit = _audit(design, counter, trial_groups)
        audit_results = [audit.admit(index) for index in range(len(trial_groups))]
        if audit_results[-1] is None:
            return f"without {design.columns[condition.column].name}"
    return ""


def evaluate(task: Task) -> Counted | Alike:
    """Answer one task."""
    counter = Counter(task.design, task.values)
    if task.what == "alike":
        return counter.alike(task.design.alike, task.design.k)
    if smallest_group := anonymity_violation(task.design, counter):
        own_questions = task.design.questions[task.before :]
        withheld_cells = [
            Cell(None, REASON_NOT_ANONYMOUS, about=smallest_group)
            for question in own_questions
            for _ in question.cells
        ]
        return Counted(withheld_cells, [None for _ in own_questions])
    if task.what == "exact":
        return exact(task.design, counter, task.told, task.before)
    return noisy(task.design, counter, task.cost)


def main() -> int:
    """Run one task and return the exit code."""
    task = msgspec.json.decode(sys.stdin.buffer.read(), type=Task)
    try:
        answer = evaluate(task)
    except ImportError as import_error:
        print(import_error, file=sys.stderr)
        return EXIT_NOT_INSTALLED
    except Exception as error:
        if type(error).__name__ != "OutOfMemoryException":
            raise
        return EXIT_OUT_OF_MEMORY
    sys.stdout.buffer.write(msgspec.json.encode(answer))
    return 0


if __name__ == "__main__":
    sys.exit(main())
