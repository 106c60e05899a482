"""Local state of the accounts commands: unconfirmed transactions and payment notes.

Notes stay local because the chain would keep them permanently. The payer tells the receiver the purpose of a
payment by other means.
"""

from __future__ import annotations

import json
from collections.abc import Awaitable, Callable, Mapping, Sequence
from typing import Annotated, Final, NamedTuple

from consilium.appkit import (
    IdempotentRunner,
    Keep,
    LazyStore,
    Made,
    Node,
    Once,
    Report,
    StoreLocation,
    exclusive_lock,
    exists,
    option,
    options,
    require_owner,
    variant,
)
from consilium.applications.accounts.database.note_files import (
    FOLDER,
    NOTES_BYTES_MAX,
    NOTES_FILE,
    read_notes,
)
from consilium.client import (
    SECRET_MODE,
    Committed,
    Session,
    may_have_committed,
    private_folder,
    read_bounded,
    require_linkable,
    write_over,
)
from consilium.ledger.api import Refused

SCHEMA_MODULE: Final = "consilium.applications.accounts.database.schema"
NOTE_CHARS_MAX: Final = 200


class Note(NamedTuple):
    """A payment's purpose, and the patient whom it is about."""

    text: str | None = None
    patient: bytes | None = None


def _note(
    note: Annotated[
        str | None, option("--note TEXT", "Purpose of the payment. It appears only in your own statements.")
    ] = None,
    patient: Annotated[
        bytes | None,
        variant(options.Patient, "The patient whom the note is about, so that their erasure deletes it."),
    ] = None,
) -> Note:
    if patient is not None and not note:
        raise Refused("cli.bad_value", "--patient links a note to a patient, so it needs --note")
    return Note(note, patient)


NO_NOTE: Final = Note()
NoteOption = Annotated[Note, Made(_note)]


class PaymentService:
    """Submits payments idempotently and stores their notes.

    It uses the institution's database. A user without a node's folder gets files in `accounts` in the current folder.
    """

    def __init__(self, session: Session, node: Node, report: Report) -> None:
        self._session = session
        self._node = node
        self._report = report
        location = StoreLocation.of(session, node, FOLDER)
        self._folder: Final = location.path
        self._store = (
            LazyStore(location, SCHEMA_MODULE, location.path) if location.is_in_node_folder else None
        )

    async def once(
        self,
        command_key: Sequence[object],
        perform: Callable[[Keep], Awaitable[Committed]],
        *,
        saved_values: Sequence[str] = (),
        note: Note = NO_NOTE,
        however_late: bool = False,
    ) -> Once:
        """Submit a payment with `perform`, at most once for each `command_key`.

        If an identical earlier command committed but never reported its result, that result is returned instead.
        """
        if note.text:
            require_owner(self._node, note.patient, "add --patient, or leave out --note")
        if note.patient is not None:
            if self._store is None:
                raise Refused("cli.bad_value", "--patient needs --node to be your institution's node folder")
            await require_linkable(self._session, note.patient)
        key_json = json.dumps(
            [key_part.hex() if isinstance(key_part, bytes) else key_part for key_part in command_key]
        )
        try:
            retyped = IdempotentRunner(self._folder, self._report.when_told, self._store)
            submission = await retyped.once(
                self._session, key_json, perform, saved_values, however_late=however_late
            )
        except Refused as refusal:
            if may_have_committed(refusal):
                self._report.note(
                    "It is not yet known whether the transaction committed. Repeat the same command: it "
                    "takes effect only once."
                )
            raise
        if submission.is_again:
            self._report.note(
                "An identical earlier command was unconfirmed but did take effect. Nothing new was submitted."
            )
        if note.text:
            note_text = "".join(
                character if character.isprintable() else " " for character in note.text[:NOTE_CHARS_MAX]
            )
            await self._save_note(submission.committed.id, note_text, note.patient)
        return submission

    async def notes(self, transaction_ids: Sequence[bytes]) -> Mapping[bytes, str]:
        """Return the stored notes of these payments by transaction id."""
        if self._store is None:
            return read_notes(self._folder / NOTES_FILE)
        from consilium.applications.accounts.database.tables import notes_of

        return await self._store.run(lambda transaction: notes_of(transaction, transaction_ids))

    async def _save_note(self, transaction_id: bytes, note_text: str, patient: bytes | None) -> None:
        if self._store is not None:
            from consilium.applications.accounts.database.tables import put_notes

            await self._store.run(
                lambda transaction: put_notes(transaction, {transaction_id: note_text}, patient), write=True
            )
            return
        private_folder(self._folder)
        with exclusive_lock(self._folder):
            path = self._folder / NOTES_FILE
            existing_notes = read_bounded(path, NOTES_BYTES_MAX) if exists(path) else b""
            write_over(
                path,
                existing_notes + f"{transaction_id.hex()} {json.dumps(note_text)}\n".encode(),
                SECRET_MODE,
            )
