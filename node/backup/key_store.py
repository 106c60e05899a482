"""The target's copy of the key store. Each backup replaces it. All backups depend on it, so each part has a spare.

Once a destroyed key is in no object below `keys/`, no backup can decrypt that patient's items.
"""

from __future__ import annotations

import re
from collections.abc import Iterator
from itertools import count
from typing import Any, Final, TypeAlias

import msgspec
import sqlalchemy as sa

from consilium.database.backends import Backend
from consilium.database.keys import DATABASE_KEY, METADATA, PATIENT_KEYS, KeyStore
from consilium.ledger.errors import Refused
from consilium.node.backup.packs import Progress
from consilium.node.backup.repository import KEYS, Repository

KEYS_PER_PART: Final = 20_000

KeyRows: TypeAlias = dict[str, list[dict[str, Any]]]
"""Rows of the key store by table."""

_SPARE: Final = "-spare"
_PART_NAME: Final = re.compile(rf"{KEYS}/([0-9]{{1,18}})-([0-9]{{1,18}})(?:{_SPARE})?")
_JOURNAL_NAME: Final = re.compile(rf"{KEYS}/journal-([0-9]{{1,18}})")


class KeyPart(msgspec.Struct, frozen=True):
    """A part of a copy, or the keys of one journal segment. A copy has the keys of all segments up to `journal`.

    `keys` counts the patients' keys in this part and the earlier ones.
    """

    journal: int
    is_last: bool
    keys: int
    sealed: bytes


def journal_keys_name(segment: int) -> str:
    """Return the name of the object with a journal segment's keys."""
    return f"{KEYS}/journal-{segment:012d}"


def save_key_store(repository: Repository, keys: KeyStore, journal: int, progress: Progress) -> int:
    """Write a new copy, read it back, and return its number.

    Raises Refused `backup.keys_lost` if the key store has lost keys, because the new copy would destroy them for good.
    """
    copies = _copies(repository)
    copy = 1 + max(copies, default=0)
    last_parts = (_read_either(repository, *last, {}) for last in sorted(copies.items(), reverse=True))
    expected = next((last.keys for last in last_parts if last is not None and last.is_last), 0)
    query = PATIENT_KEYS.select().order_by(PATIENT_KEYS.c.patient).limit(KEYS_PER_PART)
    after = b""
    for part in count():
        # Each page is a read of its own, because a long snapshot would delay the destruction of keys.
        with keys.backend.connection() as connection:
            page = connection.execute(query.where(PATIENT_KEYS.c.patient > after)).all()
            rows = {PATIENT_KEYS.name: [row._asdict() for row in page]}
            if part == 0:
                rows[DATABASE_KEY.name] = [row._asdict() for row in connection.execute(DATABASE_KEY.select())]
        is_last = len(page) < KEYS_PER_PART
        total = part * KEYS_PER_PART + len(page)
        if is_last and total + len(keys.destroyed()) < expected:
            raise Refused(
                "backup.keys_lost", f"the key store has {total} keys, and its backup has {expected}"
            )
        value = KeyPart(journal, is_last, total, repository.seal(rows))
        for name in _part_names(copy, part):
            repository.write(name, value)
            repository.read(name, KeyPart)
        progress(part)
        if is_last:
            break
        after = page[-1].patient
    return copy


def destroy_other_copies(repository: Repository, copy: int, journal: int) -> None:
    """Destroy the older copies, and the keys of the journal segments up to `journal`."""

    def is_current(name: str) -> bool:
        if part := _PART_NAME.fullmatch(name):
            return int(part[1]) == copy
        segment = _JOURNAL_NAME.fullmatch(name)
        return segment is not None and int(segment[1]) > journal

    repository.target.delete(
        [name for name in repository.target.names(KEYS) if not is_current(name)], shred=True
    )


def read_parts(repository: Repository, damage: dict[str, str] | None = None) -> Iterator[KeyPart]:
    """Yield the parts of the newest copy that was finished, and add its damaged objects to `damage`.

    Raises Refused `backup.missing` or `backup.damaged` if both a part and its spare are.
    """
    copies = _copies(repository)
    # An interrupted backup leaves an unfinished copy next to the one that it was going to replace.
    while len(copies) > 1 and not _is_finished(repository, newest := max(copies), copies[newest]):
        del copies[newest]
    copy = max(copies, default=1)
    for number in count():
        found = _read_either(repository, copy, number, {} if damage is None else damage)
        part = found or repository.read(_part_names(copy, number)[0], KeyPart)
        yield part
        if part.is_last:
            return


def database_id_of(repository: Repository) -> str:
    """Return the id of the target's database. If its identity is damaged, the recovery key finds the id here."""
    try:
        return repository.identity().database_id
    except Refused as refusal:
        if refusal.code != "backup.damaged":
            raise
    rows = repository.unseal(next(read_parts(repository)).sealed, KeyRows)
    return str(rows[DATABASE_KEY.name][0]["database_id"])


def restore_key_store(repository: Repository, keys: Backend) -> int:
    """Load the newest copy into an empty key store, and return the last journal segment whose keys it includes."""
    keys.create()
    with keys.transaction(write=True) as connection:
        METADATA.create_all(connection)
    journal = 0
    for part in read_parts(repository):
        load_keys(repository, keys, part)
        journal = part.journal
    return journal


def load_keys(repository: Repository, keys: Backend, part: KeyPart) -> None:
    """Insert a part's keys. A patient's newer key replaces one that was destroyed after the copy was made."""
    with keys.transaction(write=True) as connection:
        for name, rows in repository.unseal(part.sealed, KeyRows).items():
            table: sa.Table = METADATA.tables[name]
            statement = keys.insert(table)
            changed = {
                column.name: statement.excluded[column.name] for column in table.c if not column.primary_key
            }
            if rows:
                connection.execute(
                    statement.on_conflict_do_update(index_elements=list(table.primary_key), set_=changed),
                    rows,
                )


def _copies(repository: Repository) -> dict[int, int]:
    """Return the highest part number of each copy."""
    matches = map(_PART_NAME.fullmatch, repository.target.names(KEYS))
    return {int(match[1]): int(match[2]) for match in matches if match}


def _is_finished(repository: Repository, copy: int, part: int) -> bool:
    last = _read_either(repository, copy, part, {})
    return last is not None and last.is_last


def _read_either(repository: Repository, copy: int, part: int, damage: dict[str, str]) -> KeyPart | None:
    first, spare = (repository.read_intact(name, KeyPart, damage) for name in _part_names(copy, part))
    return first or spare


def _part_names(copy: int, part: int) -> tuple[str, str]:
    name = f"{KEYS}/{copy:08d}-{part:06d}"
    return name, name + _SPARE
