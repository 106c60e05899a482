"""Read a spreadsheet of patients' existing choices about sharing, and store them as forms.

    record number;decision;date;reference
    H10;refused;2024-03-01;Binder 7

Forms have random ids. A row whose decision and time an imported form already has adds nothing.
"""

from __future__ import annotations

import re
from collections.abc import Mapping, Sequence
from datetime import tzinfo
from typing import Final, NamedTuple

from msgspec.structs import replace

from consilium.client.session import new_id
from consilium.contracts.people.choices import AGREED, REFUSED, Decision
from consilium.database import DatabaseTransaction
from consilium.database.exchange import forms
from consilium.database.exchange.forms import Form
from consilium.formats import csv_reader, dates
from consilium.formats.csv_writer import unescape_formula
from consilium.ingest.matching.journal import IntakeJournal
from consilium.ingest.validation.patient_identifiers import says_who

SHEET_BYTES_MAX: Final = 128 * 1024 * 1024
ROWS_MAX: Final = 1_000_000
REFERENCE_CHARS_MAX: Final = 200
SPELLINGS: Final = {
    "number": ("record number", "medical record number", "mrn", "patient number", "number"),
    "decision": ("decision", "choice"),
    "date": ("date", "decision date", "signed"),
    "reference": ("reference", "form"),
    "system": ("system",),
}
DECISIONS: Final[Mapping[str, Decision]] = {
    **dict.fromkeys(("agreed", "agree", "opt_in", "optin", "permit"), AGREED),
    **dict.fromkeys(("refused", "refuse", "opt_out", "optout", "deny", "withdrawn"), REFUSED),
}
"""`yes` and `no` are absent, because a list of opt-outs means the opposite by them."""
_DOTTED_DATE: Final = re.compile(r"(\d{1,2})\.(\d{1,2})\.(\d{4})(?= |$)")


class Sheet(NamedTuple):
    """A spreadsheet's forms, the problems of its bad rows, and the columns that mean nothing here."""

    forms: list[Form]
    problems: list[str]
    ignored_columns: list[str]


def read_sheet(
    raw: bytes, journal: IntakeJournal, systems: Sequence[str], zone: tzinfo, now_ms: int, source: str
) -> Sheet:
    """Convert each row to a form. This blocks, and raises ValueError if the file is no such spreadsheet."""
    table = csv_reader.read_table(raw, SPELLINGS["decision"], allow_short_rows=True, rows_max=ROWS_MAX)
    indexes = {
        field: index for field, names in SPELLINGS.items() if (index := table.column(*names)) is not None
    }
    if not indexes.keys() >= {"number", "decision", "date"}:
        raise ValueError("expected a header with the columns record number, decision and date")
    if not systems and "system" not in indexes:
        raise ValueError("the record numbers have no identifier system, so give it with --system")
    row_forms, problems = [], []
    for line_number, cells in table.rows:
        values = {field: unescape_formula(cells[index]).strip() for field, index in indexes.items()}
        try:
            decision, chosen_ms = _decision(values["decision"]), _time_ms(values["date"], zone, now_ms)
            if len(reference := values.get("reference", "")) > REFERENCE_CHARS_MAX:
                raise ValueError(f"the reference has more than {REFERENCE_CHARS_MAX} characters")
            row_systems = [values["system"]] if values.get("system") else systems
            account = _account(journal, values["number"], row_systems)
        except ValueError as error:
            problems.append(f"line {line_number}: {error}")
        else:
            row_forms.append(
                Form(
                    new_id(),
                    account,
                    decision,
                    chosen_ms,
                    "imported",
                    source,
                    reference=reference,
                    is_whole_day=":" not in values["date"],
                )
            )
    ignored_columns = [name for index, name in enumerate(table.names) if index not in indexes.values()]
    return Sheet(_in_order(row_forms), problems, ignored_columns)


def find_imported(transaction: DatabaseTransaction, form: Form) -> Form | None:
    """Return the imported form that has this one's account, decision and time, or None."""
    for stored in forms.of_account(transaction, form.account):
        if (stored.evidence, stored.decision, stored.chosen_ms) == (
            "imported",
            form.decision,
            form.chosen_ms,
        ):
            return stored
    return None


def store(transaction: DatabaseTransaction, new_forms: Sequence[Form], now_ms: int) -> int:
    """Store the forms that are new, queue the pending ones for the gateway, and return how many were new."""
    new_count = 0
    for form in new_forms:
        if find_imported(transaction, form) is None:
            forms.save(transaction, form, now_ms if form.state == "pending" else None)
            new_count += 1
    return new_count


def _in_order(row_forms: Sequence[Form]) -> list[Form]:
    """Drop repeated rows, mark the choices that a later row replaces, and put the refusals first."""
    distinct_forms = {(form.chosen_ms, form.decision == REFUSED, form.account): form for form in row_forms}
    oldest_first = [distinct_forms[key] for key in sorted(distinct_forms)]
    newest_by_account = {form.account: form for form in oldest_first}
    return [
        form
        if form is newest_by_account[form.account]
        else replace(form, state="refused", refusal="sharing.outdated")
        for form in sorted(oldest_first, key=lambda form: form.decision != REFUSED)
    ]


def _decision(text: str) -> Decision:
    if (decision := DECISIONS.get(csv_reader.column_key(text))) is None:
        raise ValueError(f"expected agreed or refused as the decision, not {text[:40]!r}")
    return decision


def _time_ms(text: str, zone: tzinfo, now_ms: int) -> int:
    """Return a time, or the start of a day. A date with slashes is refused, because its order is ambiguous."""
    iso_text = text
    if dotted := _DOTTED_DATE.match(text):
        iso_text = f"{dotted[3]}-{dotted[2]:0>2}-{dotted[1]:0>2}{text[dotted.end() :]}"
    try:
        timestamp = dates.parse(iso_text.replace(" ", "T", 1))
        time_ms = dates.to_ms(timestamp.start, zone)
    except ValueError, OverflowError:
        timestamp = None
    if timestamp is None or timestamp.precision in ("year", "month"):
        raise ValueError(f"expected a date such as 2024-03-01 or 1.3.2024, not {text[:40]!r}")
    if not 0 < time_ms <= now_ms:
        raise ValueError(f"the date {text[:40]} must lie between 1970 and now")
    return time_ms


def _account(journal: IntakeJournal, number: str, systems: Sequence[str]) -> bytes:
    identifiers = [{"system": system, "value": number} for system in systems]
    keys = says_who({"identifier": identifiers}, systems=systems).keys if number else ()
    accounts = journal.one_per_patient({person.identity for key in keys for person in journal.known_by(key)})
    if len(accounts) != 1:
        raise ValueError(
            f"{'several patients have' if accounts else 'no patient has'} the record number {number[:80]!r}"
        )
    return accounts.pop()
