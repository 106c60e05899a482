"""Read the CSV tables of decision support: interactions, drug-gene recommendations, and a schedule.

The header determines the kind of table. If any row is invalid, the whole file is rejected.
"""

from __future__ import annotations

import hashlib
import re
from collections.abc import Callable, Iterator, Mapping
from functools import partial
from typing import Final, NamedTuple

from consilium.formats import csv_reader, strict
from consilium.formats.decision_support import rule_cells
from consilium.formats.decision_support.cards import INDICATORS
from consilium.formats.decision_support.rule_cells import terms
from consilium.formats.terminology.table_files import BAD_TABLE, NAME_CHARS_MAX, ROWS_MAX
from consilium.formats.terminology.tables import DrugTable, RuleTable, Tables

INTERACTIONS: Final = "interaction table"
DRUG_GENES: Final = "drug-gene table"
SCHEDULE: Final = "schedule"
SEXES: Final = {"": "", "any": "", "all": "", "f": "female", "female": "female", "m": "male", "male": "male"}

_DURATION: Final = re.compile(r"([0-9]{1,3}) *(y|years?|m|months?|w|weeks?|d|days?)?", re.IGNORECASE)
_WHOLE_NUMBER: Final = re.compile(r"^([0-9]+)[.,]0{1,2}(?![0-9])")
_SHORT_UNIT: Final = re.compile(r"(?<=[0-9 ])(y)rs?$|(?<=[0-9 ])(m)os?$|(?<=[0-9 ])(w)ks?$", re.IGNORECASE)
_NAMED_DURATIONS: Final = {"annual": "1y", "annually": "1y", "yearly": "1y", "monthly": "1m"}
_CONDITION_COLUMN: Final = re.compile(
    r"(?<![a-z])(?:ages?|sex|gender|doses?|dosage|strength|route|form|third|interval|frequency|repeat|min|max|active"
    r"|enabled|disabled|status|conditions?|only|unless|except|exceptions?|exclude|exclusions?|applies|egfr"
    r"|pregnan[a-z]+|(?:drug|gene|phenotype) ?[0-9]|(?:valid|effective)[ _-]?(?:from|to|until))(?![a-z])",
    re.IGNORECASE,
)
"""Matches the name of a further column that would limit a rule. Other columns, such as a source, only describe it."""
_DESCRIBED_ROWS_MAX: Final = 50
_YEARS_MAX: Final = 150
_NAMED_CELLS_MAX: Final = 20

Row = Mapping[str, str]


class Duration(NamedTuple):
    """An age or an interval."""

    months: int = 0
    days: int = 0


def duration(text: str) -> Duration | None:
    """Parse `50`, `50y`, `18 months`, `6w` or `28d`. Return None for an empty cell. Raises ValueError."""
    if not text:
        return None
    if (duration_match := _DURATION.fullmatch(text)) is None:
        raise ValueError(f"{text[:40]!r} is not a duration such as 50y, 18m, 6w or 28d")
    count, unit = int(duration_match[1]), (duration_match[2] or "y")[0].lower()
    if unit == "y" and count > _YEARS_MAX:
        raise ValueError(f"{text!r} is more than {_YEARS_MAX} years")
    return Duration(count * {"y": 12, "m": 1}.get(unit, 0), count * {"w": 7, "d": 1}.get(unit, 0))


def _check_unit(cell: str, *, allows_zero: bool = False) -> None:
    """Refuse a duration without a unit. A stored schedule reads it as years, but a child's age may be in months."""
    if cell.isdecimal() and not (allows_zero and int(cell) == 0):
        raise ValueError(f"{cell!r} has no unit (write {cell}y for years, or {cell}m for months)")


def _check_interaction(row: Row) -> None:
    _require(row, "first", "second", "severity", "sentence")


def _check_drug_gene(row: Row) -> None:
    _require(row, "drug", "gene1")
    if row["phenotype2"] and not row["gene2"]:
        raise ValueError("phenotype2 needs gene2")
    if row["indicator"] and row["indicator"].casefold() not in INDICATORS:
        raise ValueError(f"indicator must be one of {', '.join(INDICATORS)}")


def _check_schedule(row: Row) -> None:
    _require(row, "name", "codes", "from_age")
    from_age, to_age, interval = (duration(row[name]) for name in ("from_age", "to_age", "every"))
    if from_age and to_age and from_age.months * 31 + from_age.days > to_age.months * 31 + to_age.days:
        _check_unit(row["from_age"])  # This is the likely cause in a range such as `12` to `15m`.
        raise ValueError("from_age is greater than to_age")
    if interval == Duration():
        raise ValueError("every must be more than 0, or empty for something that is done once")
    if row["sex"].casefold() not in SEXES:
        raise ValueError("sex must be female, male or empty")
    if not re.fullmatch("([1-9][0-9]?)?", row["doses"]):
        raise ValueError("doses must be a number from 1 to 99")


def _require(row: Row, *columns: str) -> None:
    if empty_columns := [name for name in columns if not terms(row[name])]:
        raise ValueError(f"{empty_columns[0]} is empty")


class _Layout(NamedTuple):
    """The layout of one kind of rule table. A file is recognised as this kind if it has two of the `required`
    columns.
    """

    required: tuple[str, ...]
    optional: tuple[str, ...]
    check: Callable[[Row], None]


_LAYOUTS: Final = {
    INTERACTIONS: _Layout(("first", "second", "severity", "sentence"), (), _check_interaction),
    DRUG_GENES: _Layout(
        ("drug", "gene1", "phenotype1", "recommendation"),
        ("gene2", "phenotype2", "indicator"),
        _check_drug_gene,
    ),
    SCHEDULE: _Layout(
        ("name", "codes", "from_age"),
        ("to_age", "every", "doses", "sex", "only_if", "unless"),
        _check_schedule,
    ),
}
_HEADERS: Final = ("first", "gene1", "from_age")


def read_rules(raw: bytes, file: str, name: str = "", tables: Tables | None = None) -> RuleTable | None:
    """Return the rules in a file, or None if it is another kind of file.

    A rule may name the products and ingredients of the drug tables in `tables`. Raises Refused `terminology.bad_table`.
    """
    table_kind = _kind_of(raw)
    if table_kind is None:
        return None
    name = name or file.rpartition(".")[0] or file
    try:
        if len(name) > NAME_CHARS_MAX or not name.isprintable():
            raise ValueError(f"a table's name must have at most {NAME_CHARS_MAX} printable characters")
        table = csv_reader.read_table(
            raw, _HEADERS, allow_short_rows=table_kind == SCHEDULE, rows_max=ROWS_MAX
        )
        rows = _read_rows(table, _LAYOUTS[table_kind])
        check_cells(
            {line_number: row for (line_number, _), row in zip(table.rows, rows, strict=True)}, tables
        )
        if table_kind == DRUG_GENES:
            _require_consistent(rows)
    except ValueError as error:
        raise BAD_TABLE(f"{file}: {error}") from None
    return RuleTable(name, table_kind, hashlib.sha256(raw).hexdigest(), tuple(rows))


def check_cells(rows_by_line: Mapping[int, Row] | Mapping[str, Row], tables: Tables | None) -> None:
    """Check that every drug, code, severity, gene, phenotype and duration is understood. Raises ValueError."""
    loaded_names = {
        name.casefold()
        for table in (tables or Tables()).tables
        if isinstance(table, DrugTable)
        for drug in table.drugs
        for name in (drug.name, *drug.ingredients)
    }
    checks_by_column: dict[str, Callable[[str], None]] = {
        **dict.fromkeys(
            ("first", "second", "drug"), partial(rule_cells.check_drugs, loaded_names=loaded_names)
        ),
        **dict.fromkeys(("codes", "only_if", "unless"), rule_cells.check_codes),
        **dict.fromkeys(("gene1", "gene2"), rule_cells.check_gene),
        **dict.fromkeys(("phenotype1", "phenotype2"), rule_cells.check_phenotype),
        "severity": rule_cells.check_severity,
        "from_age": partial(_check_unit, allows_zero=True),
        **dict.fromkeys(("to_age", "every"), _check_unit),
    }
    problems_by_cell: dict[str, str] = {}
    for line_number, row in rows_by_line.items():
        place = f"line {line_number}" if isinstance(line_number, int) else line_number
        for column, cell in row.items():
            try:
                if cell and column in checks_by_column:
                    checks_by_column[column](cell)
            except ValueError as error:
                problems_by_cell.setdefault(cell, f"{place}: {column} {error}")
    if problems := list(problems_by_cell.values()):
        further_count = len(problems) - _NAMED_CELLS_MAX
        raise ValueError(
            "; ".join(problems[:_NAMED_CELLS_MAX])
            + (f"; and {further_count} more" if further_count > 0 else "")
        )


def doubtful_values(tables: Tables) -> Iterator[str]:
    """Yield a message for each stored rule table with cells that a new file could not have."""
    for table in tables.tables:
        if isinstance(table, RuleTable) and table.kind in _LAYOUTS:
            try:
                check_cells({f"row {row['row']}": row for row in table.rows}, tables)
            except ValueError as error:
                yield f"The {table.kind} {table.name}, {error}"


def describe(table: RuleTable) -> list[str]:
    """Say how the first rows of a table were read."""
    lines = [
        f"Row {row['row']}: {_describe_row(table.kind, row)}" for row in table.rows[:_DESCRIBED_ROWS_MAX]
    ]
    further_count = len(table.rows) - len(lines)
    return lines + [f"There are {further_count} more rows."] * bool(further_count)


def _describe_row(table_kind: str, row: Row) -> str:
    def listed(column: str) -> str:
        return " or ".join(
            name for term in terms(row[column]) for name in rule_cells.alternatives(term) or [term]
        )

    if table_kind == INTERACTIONS:
        return f"{listed('first')} with {listed('second')} ({rule_cells.indicator_of(row['severity'])})"
    if table_kind == DRUG_GENES:
        genes = (f"{row[f'gene{n}']} {row[f'phenotype{n}']}".strip() for n in (1, 2) if row[f"gene{n}"])
        return f"{listed('drug')} with {' and '.join(genes)}"
    parts = {
        "recorded as": listed("codes"),
        "from the age of": _describe_duration(row["from_age"]),
        "through the age of": _describe_duration(row["to_age"]),
        "doses": row["doses"],
        "repeated every": _describe_duration(row["every"]),
        "only for the sex": SEXES[row["sex"].casefold()],
        "only with": listed("only_if"),
        "not with": listed("unless"),
    }
    return ", ".join([row["name"], *(f"{label} {text}" for label, text in parts.items() if text)])


def _describe_duration(text: str) -> str:
    if (duration_match := _DURATION.fullmatch(text)) is None:
        return ""
    unit = {"y": "year", "m": "month", "w": "week", "d": "day"}[(duration_match[2] or "y")[0].lower()]
    return f"{duration_match[1]} {unit}{'s' * (int(duration_match[1]) != 1)}"


def _kind_of(raw: bytes) -> str | None:
    try:
        names = csv_reader.read_sheet(raw, _HEADERS, rows_max=ROWS_MAX).rows[0][1]
    except ValueError:  # The reader of value sets reports what is wrong with the file.
        return None
    header = csv_reader.Table(names, [])
    for table_kind, layout in _LAYOUTS.items():
        if sum(header.column(name) is not None for name in layout.required) > 1:
            return table_kind
    return None


def _read_rows(table: csv_reader.Table, layout: _Layout) -> list[dict[str, str]]:
    """Return the validated rows. Each has a `row` cell, which defaults to its line number."""
    index_by_column = {name: table.column(name) for name in ("row", *layout.required, *layout.optional)}
    if missing_columns := [name for name in layout.required if index_by_column[name] is None]:
        raise ValueError(f"the table has no column `{missing_columns[0]}`")
    if not table.rows:
        raise ValueError("the table has no rows")
    for index, name in enumerate(table.names):
        if index not in index_by_column.values():
            if _CONDITION_COLUMN.search(name) and any(cells[index] for _, cells in table.rows):
                raise ValueError(
                    f"the column {name[:60]!r} would limit its rules, but cannot be applied: remove it, or use the "
                    f"columns {', '.join((*layout.required, *layout.optional))}"
                )
            strict.skipped(f"column {name}")
    rows = []
    for line_number, cells in table.rows:
        row = {name: "" if index is None else cells[index] for name, index in index_by_column.items()}
        for name in row.keys() & {"from_age", "to_age", "every", "doses"}:
            row[name] = _plain_amount(row[name], is_interval=name == "every")
        try:
            layout.check(row)
        except ValueError as error:
            raise ValueError(f"line {line_number}: {error}") from None
        rows.append(row | {"row": row["row"] or str(line_number)})
    return rows


def _plain_amount(cell: str, *, is_interval: bool) -> str:
    """Rewrite spellings such as `2.0`, `10 yrs` and `annually` in the form that every release reads."""
    named_duration = _NAMED_DURATIONS.get(cell.casefold()) if is_interval else None
    return named_duration or _SHORT_UNIT.sub(r"\1\2\3", _WHOLE_NUMBER.sub(r"\1", cell))


def _require_consistent(rows: list[dict[str, str]]) -> None:
    rows_by_key: dict[object, Row] = {}
    for row in rows:
        pairs = frozenset((row[f"gene{n}"].casefold(), row[f"phenotype{n}"].casefold()) for n in (1, 2))
        first_row = rows_by_key.setdefault((row["drug"].casefold(), pairs), row)
        if first_row["recommendation"] != row["recommendation"]:
            raise ValueError(
                f"row {row['row']} contradicts row {first_row['row']}, which has the same phenotypes"
            )
