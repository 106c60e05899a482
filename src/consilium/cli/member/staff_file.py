"""The staff in a member's file, and the spreadsheet that can list them."""

from __future__ import annotations

import re
from collections.abc import Mapping
from pathlib import Path
from typing import Annotated, Final

import msgspec
from msgspec import Meta

from consilium.cli.member.documents import Table
from consilium.formats import csv_reader
from consilium.formats.csv_writer import unescape_formula
from consilium.gateway.protocols.smart.staff import NAME_CHARS_MAX, SUBJECT_CHARS_MAX
from consilium.gateway.protocols.smart.store import STAFF_MAX
from consilium.ledger.errors import Refused
from consilium.runtime.files import read_bounded

SPREADSHEET_BYTES_MAX: Final = 16 * 1024 * 1024
SPELLINGS: Final = {
    "login": ("login", "username", "user", "subject"),
    "name": ("name", "full name", "display name"),
    "roles": ("roles", "role"),
    "id": ("practitioner", "practitioner id"),
}
"""The accepted names of each column. A column `id` is usually an employee number, so it is not among them."""
ACTIVE_COLUMNS: Final = ("active", "enabled", "status", "aktiv")
INACTIVE_COLUMNS: Final = (
    *("inactive", "disabled", "suspended", "deactivated", "blocked", "deleted", "terminated", "archived"),
    *("blockcredential", "inaktiv", "deaktiviert", "gesperrt", "ausgeschieden"),
)
"""The columns in which `yes` suspends a person. A status column's name may have a prefix such as `account`."""
_STATUS_PREFIX: Final = re.compile(r"^(?:is|account|user|employee|employment|konto)*")
_STATUS_HINT: Final = re.compile(
    r"a[ck]tiv(?!it)|disab|abled|status|suspen|(?<!b)locked|blocked|lockout|delet|terminat|archiv|expir|gesperrt|austritt"
    r"|accountcontrol|accountlock|leav(?:er|ing|edate)|left|(?:end|exit|last|leave)(?:date|day)|validuntil|employed"
    r"|^(?:account|user)?state$|signinallowed|departure|separation|termdate|lastworking|contractend|validto"
    r"|signin|provision|retire|resign|offboard|lifecycle|dismiss"
)
"""Parts of the name of a column that may say who has left."""
_STATUS_CELL: Final = re.compile(
    r"disabled|(?:b|de)?locked|ina[ck]tive?|deactivated|deprovisioned|suspended|terminated|retired|resigned|offboarded"
    r"|left|leaver|former|expired|deleted|gesperrt|deaktiviert|ausgeschieden",
    re.IGNORECASE,
)
"""A cell that says that a person has left, whatever its column is called."""
_YES_OR_NO_WORDS: Final = {
    **dict.fromkeys(("yes", "y", "true", "1", "x", "ja", "wahr"), True),
    **dict.fromkeys(("no", "n", "false", "0", "nein", "falsch"), False),
}
ACTIVE_WORDS: Final = {
    **_YES_OR_NO_WORDS,
    **dict.fromkeys(("active", "enabled", "aktiv"), True),
    **dict.fromkeys(("inactive", "disabled", "left", "suspended", "terminated", "inaktiv"), False),
}
_ONE_LINE: Final = r"^[^\x00-\x1f\x7f]*$(?!\n)"


class StaffEntry(Table, frozen=True):
    """A member of staff."""

    login: Annotated[
        str,
        Meta(
            min_length=1,
            max_length=SUBJECT_CHARS_MAX,
            pattern=_ONE_LINE,
            description="Their value of the identity provider's claim `[login] person_claim`.",
        ),
    ]
    name: Annotated[
        str, Meta(max_length=NAME_CHARS_MAX, pattern=_ONE_LINE, description="The name that patients see.")
    ] = ""
    roles: Annotated[tuple[str, ...], Meta(description="Names from `consilium gateway roles list`.")] = ()
    active: Annotated[bool, Meta(description="false suspends them. true never reinstates them.")] = True
    id: Annotated[
        str,
        Meta(pattern="^([0-9a-f]{32})?$", description="The id of a practitioner who already has a wallet."),
    ] = ""


def read_spreadsheet(
    path: Path, titles_by_role: Mapping[str, str]
) -> tuple[dict[str, StaffEntry], list[str]]:
    """Return a CSV file's people by their place in it, and the names of the columns that mean nothing here.

    Raises Refused `config.*`.
    """
    raw = read_bounded(path, SPREADSHEET_BYTES_MAX)
    try:
        table = csv_reader.read_table(raw, SPELLINGS["login"], allow_short_rows=True, rows_max=STAFF_MAX)
    except ValueError as error:
        raise Refused("config.malformed", f"{path}: {error}") from None
    indexes = {
        field: index for field, names in SPELLINGS.items() if (index := table.column(*names)) is not None
    }
    if "login" not in indexes:
        raise Refused("config.malformed", f"{path}: expected a header with the columns login, name and roles")
    unused_indexes = [index for index in range(len(table.names)) if index not in indexes.values()]
    status_columns = _status_columns(
        path,
        {index: table.names[index] for index in unused_indexes},
        {
            index
            for index in unused_indexes
            if any(_STATUS_CELL.fullmatch(cells[index]) for _, cells in table.rows)
        },
    )
    roles_by_spelling = _roles_by_spelling(titles_by_role)
    people = {}
    for line_number, cells in table.rows:
        place = f"{path}: line {line_number}"
        try:
            values = {field: unescape_formula(cells[index]) for field, index in indexes.items()}
            statuses = [
                _is_active(table.names[index], cells[index], yes_is_active=yes_is_active)
                for index, yes_is_active in status_columns.items()
            ]
            people[place] = _entry(values, roles_by_spelling, is_active=all(statuses))
        except ValueError as error:
            raise Refused("config.invalid_value", f"{place}: {error}") from None
    return people, [table.names[index] for index in unused_indexes if index not in status_columns]


def _status_columns(
    path: Path, names_by_index: Mapping[int, str], suspect_indexes: set[int]
) -> dict[int, bool]:
    """Return for each status column whether `yes` means active.

    Refuse any other column that looks like one, unless a column `active` gives the answer.
    """
    columns, unclear_names = {}, []
    for index, name in names_by_index.items():
        compact_name = csv_reader.column_key(name).replace("_", "")
        if (status_name := _STATUS_PREFIX.sub("", compact_name)) in (*ACTIVE_COLUMNS, *INACTIVE_COLUMNS):
            columns[index] = status_name in ACTIVE_COLUMNS
        elif _STATUS_HINT.search(compact_name) or index in suspect_indexes:
            unclear_names.append(name)
    has_answer = any(csv_reader.column_key(name) in ("active", "aktiv") for name in names_by_index.values())
    if unclear_names and not has_answer:
        raise Refused(
            "config.malformed",
            f"{path}: the column {unclear_names[0][:80]!r} may say who has left, but its meaning is unknown. "
            "Add a column `active` with yes or no for each person",
        )
    return columns


def _is_active(column_name: str, cell: str, *, yes_is_active: bool) -> bool:
    """Read a status. Raises ValueError."""
    status = cell.casefold()
    if not yes_is_active and status in ("", *_YES_OR_NO_WORDS):  # Such a column marks only the exceptions.
        return not _YES_OR_NO_WORDS.get(status, False)
    if status not in ACTIVE_WORDS:  # An empty cell could mean either, if the others have a cross.
        raise ValueError(f"expected yes or no in the column `{column_name[:80]}`, not {status[:40]!r}")
    return ACTIVE_WORDS[status]


def _roles_by_spelling(titles_by_role: Mapping[str, str]) -> dict[str, str]:
    """Index the roles by their names, and by their titles where those are unambiguous."""
    titles = [csv_reader.column_key(title) for title in titles_by_role.values()]
    roles = {
        title: role for title, role in zip(titles, titles_by_role, strict=True) if titles.count(title) == 1
    }
    return roles | {csv_reader.column_key(role): role for role in titles_by_role}


def _check_login(login: str) -> None:
    """Refuse a cell that would enrol a person who can never log in. Raises ValueError."""
    if not login:
        raise ValueError("the login is empty")
    if not login.isprintable():
        raise ValueError(f"the login {login[:80]!r} contains an invisible character, so type it again")
    if login.startswith("#"):
        raise ValueError("a row cannot be a comment; delete it, or write no in the column `active`")
    if re.fullmatch(r"[0-9]([.,][0-9]+)?E\+[0-9]+", login):
        raise ValueError(
            f"the spreadsheet has rounded a number to {login[:80]}, so format the column as text"
        )


def _entry(values: Mapping[str, str], roles_by_spelling: Mapping[str, str], *, is_active: bool) -> StaffEntry:
    _check_login(values["login"])
    roles: list[str] = []
    for part in re.split(r"[,;|\n]", values.get("roles", "")):
        words = [part] if csv_reader.column_key(part) in roles_by_spelling else part.split()
        is_known = all(csv_reader.column_key(word) in roles_by_spelling for word in words)
        roles += (
            [roles_by_spelling[csv_reader.column_key(word)] for word in words] if is_known else [part.strip()]
        )
    fields = {
        "login": values["login"],
        "name": " ".join(values.get("name", "").split()),
        "roles": roles,
        "active": is_active,
        "id": values.get("id", "").lower(),
    }
    return msgspec.convert(fields, StaffEntry)
