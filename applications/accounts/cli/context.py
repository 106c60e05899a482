"""Local state of the accounts commands: unconfirmed transactions and payment notes.

Notes stay local because the chain would keep them permanently. The payer tells the receiver the purpose of a
payment by other means.
"""

from __future__ import annotations

import json
from collections.abc import Awaitable, Callable, Mapping, Sequence
from pathlib import Path
from typing import Annotated, Final

from consilium.appkit import Keep, Node, Once, Report, Retyped, exclusive_lock as alone, folder_of, option
from consilium.client import SECRET_MODE, Committed, Session, private_folder, read_bounded, write_over
from consilium.ledger.api import Refused

FOLDER: Final = "accounts"
NOTES_FILE: Final = "notes"
NOTES_BYTES_MAX: Final = 64 * 1024 * 1024
NOTE_CHARS_MAX: Final = 200

NoteOption = Annotated[
    str | None, option("--note TEXT", "Purpose of the payment. It appears only in your own statements.")
]


class PaymentService:
    """Submits payments idempotently and stores their notes in the node's `accounts` folder."""

    def __init__(self, session: Session, chosen: Node, report: Report) -> None:
        self._session = session
        self._report = report
        self._folder: Final = (folder_of(chosen) or Path()) / FOLDER

    async def once(
        self,
        typed: Sequence[object],
        perform: Callable[[Keep], Awaitable[Committed]],
        *,
        beside: Sequence[str] = (),
        note: str | None = None,
        however_late: bool = False,
    ) -> Once:
        """Run `perform`, unless an identical earlier command committed without its result being reported."""
        words = json.dumps([one.hex() if isinstance(one, bytes) else one for one in typed])
        try:
            retyped = Retyped(self._folder, self._report.when_told)
            done = await retyped.once(self._session, words, perform, beside, however_late=however_late)
        except Refused as refusal:
            if refusal.code.startswith("rpc."):
                self._report.note(
                    "It is not yet known whether the transaction committed. Repeat the same command: it "
                    "takes effect only once."
                )
            raise
        if done.is_again:
            self._report.note(
                "An identical earlier command was unconfirmed but did take effect. Nothing new was submitted."
            )
        if note:
            self._write(done.committed.id, note)
        return done

    def notes(self) -> Mapping[bytes, str]:
        """Return the stored notes by transaction id. Raises Refused `cli.bad_value` if the file is malformed."""
        path = self._folder / NOTES_FILE
        if not path.exists():
            return {}
        try:
            lines = read_bounded(path, NOTES_BYTES_MAX).decode().splitlines()
            return {bytes.fromhex(line[:64]): str(json.loads(line[65:])) for line in lines}
        except (ValueError, RecursionError) as error:
            raise Refused("cli.bad_value", f"{path}: {error}") from None

    def _write(self, transaction: bytes, note: str) -> None:
        private_folder(self._folder)
        with alone(self._folder):
            path = self._folder / NOTES_FILE
            before = read_bounded(path, NOTES_BYTES_MAX) if path.exists() else b""
            shown = "".join(one if one.isprintable() else " " for one in note[:NOTE_CHARS_MAX])
            line = f"{transaction.hex()} {json.dumps(shown)}\n"
            write_over(path, before + line.encode(), SECRET_MODE)
