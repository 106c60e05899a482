"""Read value sets (FHIR ValueSet or CSV) and drug tables (CSV). If any part is invalid, the whole file is rejected."""

from __future__ import annotations

import re
from collections.abc import Iterable, Iterator, Mapping
from typing import Final

from consilium.formats import csv_reader, recognition, strict
from consilium.formats.fhir import code_systems
from consilium.formats.fhir.document import Document
from consilium.formats.fhir.elements import Member
from consilium.formats.fhir.strict import read_resource
from consilium.formats.terminology.codes import GTIN, PZN, Code, system_name
from consilium.formats.terminology.tables import Drug, DrugTable, Table, Tables, ValueSet
from consilium.ledger.errors import Refusal, Refused
from consilium.runtime.encodings import as_utf8

FILE_BYTES_MAX: Final = 32 * 1024 * 1024
ROWS_MAX: Final = 500_000
NAME_CHARS_MAX: Final = 200

BAD_TABLE: Final = Refusal("terminology.bad_table", "", "")
"""The error for an invalid terminology table. Its cause and remedy are described in `formats.errors`."""
_COLUMNS: Final = {
    "system": ("system", "code system", "code system oid"),
    "code": ("code",),
    "name": ("name", "display", "description"),
    "descendants": ("descendants",),
    "ingredients": ("ingredients", "ingredient"),
    "strength": ("strength",),
    "form": ("form", "dose form", "dosage form"),
    "atc": ("atc", "atc code"),
    "schedule": ("schedule", "dea schedule"),
}
_DRUG_COLUMNS: Final = ("ingredients", "strength", "form", "atc", "schedule")
_CODE_COLUMNS: Final = ("rxnorm", "rxcui", "ndc", GTIN, PZN, "snomed", "loinc", "icd-10")
"""The columns whose name gives the system of their codes."""
_SCHEDULES: Final = ("I", "II", "III", "IV", "V")
_SCHEDULE: Final = re.compile(r"(?:SCHEDULE|C)?[\s-]*(I{1,3}|IV|V|[1-5])N?")
_NOT_CONTROLLED: Final = frozenset({"0", "NO", "NONE", "NOT CONTROLLED"})
_YES_NO: Final = {"": False, "no": False, "false": False, "yes": True, "true": True}
_ATC: Final = re.compile(r"[A-Z]([0-9]{2}([A-Z]([A-Z]([0-9]{2})?)?)?)?")
_EXPONENT: Final = re.compile(r"[0-9][.,][0-9]+E\+[0-9]+", re.IGNORECASE)
_HARMLESS: Final = (
    *("identifier", "version", "title", "experimental", "date", "publisher", "contact", "description", "useContext"),
    *("jurisdiction", "immutable", "purpose", "copyright", "extension", "compose.lockedDate", "compose.inactive"),
    *("*.version", "*.designation", "*.inactive", "*.contains.system", "*.extension"),
    *("expansion.identifier", "expansion.timestamp", "expansion.parameter"),
)  # fmt: skip

Pair = tuple[str, str]


def read_tables(raw: bytes, file: str, name: str = "", system: str = "") -> list[Table]:
    """Return the tables in a file.

    Args:
        raw: The file's content.
        file: The file's name, for messages. Without its extension, it is the default name of a table.
        name: The name of the file's only table.
        system: The code system of the CSV rows that name none.

    Raises:
        Refused: `terminology.bad_table`, or `bundle.*` if the file is in another format or is malformed FHIR.
    """
    try:
        return _tables(raw, file, name, system)
    except Refused as error:
        raise Refused(error.code, f"{file}: {error.detail}") from None


def _tables(raw: bytes, file_name: str, table_name: str, default_system: str) -> list[Table]:
    recognition.refuse_other_formats(raw, expected="a FHIR ValueSet or a CSV table")
    default_name = file_name.rpartition(".")[0] or file_name
    tables: list[Table]
    if as_utf8(raw).lstrip().startswith((b"{", b"<")):
        resources = Document(raw, BAD_TABLE).require("ValueSet")
        tables = [_value_set(resource.value, table_name, default_name) for resource in resources]
    else:
        try:
            tables = [_csv_table(raw, table_name or default_name, default_system)]
        except ValueError as error:
            raise BAD_TABLE(str(error)) from None
    if len({table.name.casefold() for table in tables}) < len(tables):
        raise BAD_TABLE("several value sets would have the same name")
    if any(len(table.name) > NAME_CHARS_MAX or not table.name.isprintable() for table in tables):
        raise BAD_TABLE(f"a table's name must have at most {NAME_CHARS_MAX} printable characters")
    return tables


# --- FHIR -----------------------------------------------------------------------------------------------------------


def _value_set(resource: dict[str, object], name: str, default_name: str) -> ValueSet:
    is_expanded = bool(resource.get("expansion"))
    harmless = (*_HARMLESS, "compose") if is_expanded else _HARMLESS
    with read_resource(resource, BAD_TABLE, harmless) as member:
        declared_name = member["name"].text() or member["id"].text() or default_name
        name, url = name or declared_name, member["url"].text()
        if (status := member["status"].word(("draft", "active", "retired", "unknown"))) in (
            "draft",
            "retired",
        ):
            strict.note(f"The value set {name} has the status {status}.")
        if is_expanded:
            codes = _expansion(member["expansion"])
            names = _names((entry["system"], entry) for entry in _entries(member["expansion"]))
            value_set = ValueSet(name, url, codes, names=names)
        else:
            codes, subtrees = _composition(member["compose"]["include"])
            excluded_codes, excluded_subtrees = _composition(member["compose"]["exclude"])
            if excluded_subtrees:
                raise _needs_expansion(member["compose"]["exclude"])
            groups = member["compose"]["include"]
            names = _names((group["system"], concept) for group in groups for concept in group["concept"])
            value_set = ValueSet(name, url, codes, subtrees, excluded_codes, names)
        if not (value_set.codes or value_set.subtrees):
            raise member.refuse("the value set has no codes")
    return value_set


def _names(concepts: Iterable[tuple[Member, Member]]) -> tuple[tuple[str, str, str], ...]:
    """Return the system, code and display of each selectable concept that has a display."""
    return tuple(
        (system.text(), concept["code"].text(), concept["display"].text())
        for system, concept in concepts
        if concept["display"].text() and not concept["abstract"].truth()
    )


def _expansion(expansion: Member) -> tuple[Pair, ...]:
    entries = list(_entries(expansion))
    if expansion["offset"].whole() or expansion["total"].whole() > len(entries):
        raise expansion.refuse("this is one page of a longer expansion: download the whole expansion")
    return tuple(_pair(entry["system"], entry["code"]) for entry in entries if not entry["abstract"].truth())


def _entries(parent: Member) -> Iterator[Member]:
    for entry in parent["contains"]:
        if entry["code"]:
            yield entry
        yield from _entries(entry)


def _composition(groups: Member) -> tuple[tuple[Pair, ...], tuple[Pair, ...]]:
    """Read the `include` or `exclude` groups of a ValueSet. Return the codes that they list, and the codes that an
    `is-a` filter selects together with their descendants.
    """
    codes, subtrees = [], []
    for group in groups:
        filters = list(group["filter"])
        if group["valueSet"] or len(filters) + bool(group["concept"]) != 1:
            raise _needs_expansion(group)
        codes += [_pair(group["system"], concept["code"]) for concept in group["concept"]]
        for group_filter in filters:
            is_subtree = (
                group_filter["property"].text() in ("concept", "code") and group_filter["op"].text() == "is-a"
            )
            if not is_subtree or system_name(group["system"].text()) not in code_systems.STRUCTURED:
                raise _needs_expansion(group_filter)
            subtrees.append(_pair(group["system"], group_filter["value"]))
    return tuple(codes), tuple(subtrees)


def _needs_expansion(member: Member) -> Exception:
    return member.refuse(
        "only a terminology server can evaluate this rule: load the value set's $expand result"
    )


def _pair(system: Member, code: Member) -> Pair:
    for part in (system, code):
        if not part.text():
            raise part.refuse("the element is missing")
    if _is_range(system.text(), code.text()):
        raise code.refuse(_RANGE)
    return system.text(), code.text()


_RANGE: Final = "a range or list of codes is not supported: give each code or category a row"


def _is_range(system: str, code: str) -> bool:
    name = system_name(system)
    is_icd_range = name == code_systems.ICD_10 and re.search(r"[0-9] *- *[A-Za-z]", code)
    return bool(is_icd_range or code_systems.code_ranges(name, code))


def doubtful_values(tables: Tables) -> Iterator[str]:
    """Yield a message for each stored value set or drug table with a code that a new file could not have."""
    for table in tables.tables:
        pairs = [(drug.system, drug.code) for drug in table.drugs] if isinstance(table, DrugTable) else []
        pairs += [*table.codes, *table.subtrees] if isinstance(table, ValueSet) else []
        if codes := [code for system, code in pairs if _is_range(system, code)]:
            yield f"The table {table.name}, {', '.join(repr(code[:40]) for code in codes[:5])}: {_RANGE}"


# --- CSV ------------------------------------------------------------------------------------------------------------


def _csv_table(raw: bytes, name: str, system: str) -> Table:
    table = csv_reader.read_table(raw, ("code", *_CODE_COLUMNS), rows_max=ROWS_MAX)
    index_by_column = {
        key: index for key, names in _COLUMNS.items() if (index := table.column(*names)) is not None
    }
    index_by_system = {
        code_system: index
        for code_system in _CODE_COLUMNS
        if (index := table.column(code_system)) is not None
    }
    if "code" not in index_by_column and not index_by_system:
        raise ValueError("the table has no column `code`")
    if not table.rows:
        raise ValueError("the table has no rows")
    is_drug_table = not index_by_column.keys().isdisjoint(_DRUG_COLUMNS)
    if is_drug_table:
        index_by_column.pop("descendants", None)
    for index, column in enumerate(table.names):
        if index not in (*index_by_column.values(), *index_by_system.values()):
            strict.skipped(f"column {column}")
    drugs: dict[Code, tuple[int, Drug]] = {}
    members: dict[bool, list[Pair]] = {False: [], True: []}
    names: list[tuple[str, str, str]] = []
    for line_number, cells in table.rows:
        row = dict.fromkeys(_COLUMNS, "") | {key: cells[index] for key, index in index_by_column.items()}
        try:
            pairs = _codes(
                row, {code_system: cells[index] for code_system, index in index_by_system.items()}, system
            )
            if is_drug_table:
                _add_drugs(drugs, line_number, pairs, row)
            elif (has_descendants := _YES_NO.get(row["descendants"].casefold())) is None:
                raise ValueError("descendants must be yes or no")
            elif has_descendants and any(
                system_name(code_system) not in code_systems.STRUCTURED for code_system, _ in pairs
            ):
                raise ValueError("the form of this system's codes does not give their descendants: list them")
            else:
                members[has_descendants] += pairs
                names += [(*pair, row["name"]) for pair in pairs if row["name"]]
        except ValueError as error:
            raise ValueError(f"line {line_number}: {error}") from None
    if is_drug_table:
        return DrugTable(name, tuple(drug for _, drug in drugs.values()))
    return ValueSet(name, "", tuple(members[False]), tuple(members[True]), names=tuple(names))


def _codes(row: Mapping[str, str], codes_by_system: Mapping[str, str], system: str) -> list[Pair]:
    pairs = [(name, code) for name, code in codes_by_system.items() if code]
    if row["code"]:
        prefix, _, code = row["code"].rpartition("|")
        if not (system := prefix or row["system"] or system):
            raise ValueError("the code has no system: add a column `system`, or use --system")
        pairs.append((system, code))
    if not pairs or not all(Code.of(*pair).code for pair in pairs):
        raise ValueError("the code is missing")
    if any(_EXPONENT.fullmatch(code) for _, code in pairs):
        raise ValueError("a spreadsheet has rounded the code: export the column as text")
    if any(_is_range(*pair) for pair in pairs):
        raise ValueError(_RANGE)
    return pairs


def _add_drugs(
    drugs: dict[Code, tuple[int, Drug]], line_number: int, pairs: list[Pair], row: Mapping[str, str]
) -> None:
    ingredients, atc_codes = _items(row["ingredients"]), _items(row["atc"].upper().replace(",", ";"))
    if invalid_code := next((code for code in atc_codes if not _ATC.fullmatch(code)), None):
        raise ValueError(f"{invalid_code[:20]!r} is not an ATC code")
    drug_fields = (ingredients, row["strength"], row["form"], atc_codes, _schedule(row["schedule"]))
    for pair in pairs:
        first_line, first_drug = drugs.setdefault(
            Code.of(*pair), (line_number, Drug(pair[0], pair[1], row["name"], *drug_fields))
        )
        if (
            first_drug.ingredients,
            first_drug.strength,
            first_drug.form,
            first_drug.atc,
            first_drug.schedule,
        ) != drug_fields:
            raise ValueError(
                f"this row contradicts line {first_line}, which has the same code: use one row for each code"
            )


def _items(cell: str) -> tuple[str, ...]:
    return tuple(filter(None, map(str.strip, cell.split(";"))))


def _schedule(text: str) -> str:
    """Normalise a controlled-substance schedule: `CII`, `C-2` and `Schedule 2` become `II`. A schedule from another
    classification is returned unchanged.
    """
    if schedule_match := _SCHEDULE.fullmatch(text.upper()):
        return _SCHEDULES[int(schedule_match[1]) - 1] if schedule_match[1].isdecimal() else schedule_match[1]
    return "none" if text.upper() in _NOT_CONTROLLED else text
