"""Build, encrypt and check delivery files: tables of the offered fields, without patient ids.

Every delivery gives each patient a new random pseudonym and shuffles the rows. Two deliveries therefore cannot be
joined by pseudonym, and the file cannot be guessed from its hash on the chain.
"""

from __future__ import annotations

import secrets
from collections.abc import Callable, Mapping, Sequence
from dataclasses import dataclass
from random import SystemRandom
from typing import Final

from consilium.applications.datasets.errors import BAD_DATA, NOT_SEEN
from consilium.client import boxes
from consilium.formats import csv_reader, csv_writer
from consilium.ledger.api import Digest, Refused, Tag

DATA_BYTES_MAX: Final = 256 * 1024 * 1024
SEALED_BYTES_MAX: Final = DATA_BYTES_MAX + boxes.BOX_OVERHEAD_BYTES
NAME_BYTES: Final = 16
PATIENT: Final = "patient"
PERSON: Final = "person"

_CONTENT: Final = Tag("consilium/datasets/content/1")


@dataclass(frozen=True, slots=True)
class Row:
    """One row of a patient's data, by field name."""

    patient: bytes
    values: Mapping[str, str]


def read_table(raw: bytes, parse_patient: Callable[[str], bytes]) -> list[Row]:
    """Parse a CSV file whose `patient` column identifies each row's patient.

    Raises:
        Refused: `datasets.bad_data`, or any error from `parse_patient`, which parses that column.
    """
    try:
        column_names, numbered_rows = table = csv_reader.read_table(raw, [PATIENT])
    except ValueError as error:
        raise BAD_DATA(str(error)) from None
    if not numbered_rows:
        raise BAD_DATA("the table has no rows")
    column = table.column(PATIENT)
    if column is None:
        raise BAD_DATA(f"the column {PATIENT} is missing; it has {', '.join(column_names)[:200]}")
    if line_without_patient := next((number for number, row in numbered_rows if not row[column]), None):
        raise BAD_DATA(f"line {line_without_patient} names no patient")
    return [
        Row(
            parse_patient(row[column]),
            {
                name: cell
                for name, cell in zip(column_names, row, strict=True)
                if name != column_names[column]
            },
        )
        for _, row in numbered_rows
    ]


def match_offered_columns(rows: Sequence[Row], fields: Sequence[str]) -> list[Row]:
    """Rename the columns to match the offer, ignoring case."""
    fields_by_folded = {field_name.casefold(): field_name for field_name in fields}
    return [
        Row(
            row.patient,
            {fields_by_folded.get(name.casefold(), name): cell for name, cell in row.values.items()},
        )
        for row in rows
    ]


def require_fields(rows: Sequence[Row], offered_fields: Sequence[str]) -> None:
    """Raise `datasets.bad_data` unless there is at least one row and every row has exactly the offered fields."""
    if not rows:
        raise BAD_DATA("the table has no rows")
    for row in rows:
        extra_field = next((name for name in row.values if name not in offered_fields), None)
        if extra_field is not None:
            raise BAD_DATA(f"{extra_field} was not offered")
        missing_field = next((name for name in offered_fields if name not in row.values), None)
        if missing_field is not None:
            raise BAD_DATA(f"{missing_field} is missing")


def build_table(rows: Sequence[Row], fields: Sequence[str]) -> bytes:
    """Build the pseudonymised, shuffled CSV file. Formulas are escaped because the buyer may use a spreadsheet."""
    pseudonyms = {row.patient: secrets.token_hex(NAME_BYTES) for row in rows}
    lines = [[pseudonyms[row.patient], *(row.values[field_name] for field_name in fields)] for row in rows]
    SystemRandom().shuffle(lines)
    return csv_writer.write([[PERSON, *fields], *lines], newline="\n")


def require_delivered(table: bytes, fields: Sequence[str], expected_patients: int) -> None:
    """Raise `datasets.bad_data` unless a received table has the offered fields and the recorded number of patients."""
    try:
        header, *rows = csv_reader.read_exact(table) or [[]]
    except ValueError as error:
        raise BAD_DATA(str(error)) from None
    if header != [PERSON, *map(csv_writer.escape_formula, fields)]:
        raise BAD_DATA(
            f"the file has the columns {', '.join(header)[:200]}, but the offer lists {', '.join(fields)}"
        )
    if (patient_count := len({row[0] for row in rows if row})) != expected_patients:
        raise BAD_DATA(f"the file has {patient_count} patients, but the ledger records {expected_patients}")


def content_of(table: bytes) -> Digest:
    """Return the 32-byte digest that identifies a delivered table on the ledger."""
    return _CONTENT.digest(table)


def encrypt_table(table: bytes, recipient_key: bytes) -> bytes:
    """Encrypt a table for the recipient's public key. Raises `datasets.bad_data` if it is too large."""
    if len(table) > DATA_BYTES_MAX:
        raise BAD_DATA(f"{len(table)} bytes; the limit is {DATA_BYTES_MAX}. Order it in several deliveries")
    return boxes.seal_to(recipient_key, table)


def decrypt_table(ciphertext: bytes, key: boxes.BoxKey) -> bytes:
    """Decrypt a delivered table. Raises `datasets.not_seen` if decryption fails."""
    try:
        return boxes.open_sealed(key, ciphertext)
    except Refused:
        raise NOT_SEEN() from None
