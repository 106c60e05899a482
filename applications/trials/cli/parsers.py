"""What people type at a trial: trials, participants by the names that their site gave them, books, official numbers."""

from __future__ import annotations

from collections.abc import AsyncIterator, Sequence
from contextlib import AsyncExitStack, asynccontextmanager
from pathlib import Path
from typing import Annotated, Final

from consilium.appkit import Node, argument, folder_of, identifier, option
from consilium.applications.trials.contract.trial import UNKNOWN
from consilium.applications.trials.operations import national_identifiers
from consilium.applications.trials.operations.national_identifiers import Tagger
from consilium.applications.trials.store import Book
from consilium.client import Session, patients, private_folder, read_given
from consilium.formats import OfficialNumber, as_utf8, official_number
from consilium.ledger.api import Refused

FOLDER: Final = "trials"
"""Beside a node's own files."""
NUMBER_BYTES_MAX: Final = 1_000

TrialArgument = Annotated[bytes, argument("TRIAL", "The trial's id.", parser=identifier("a trial's id"))]
PersonArgument = Annotated[str, argument("WHO", "A participant: as the site's book has them, or their id.")]
ParticipantArgument = Annotated[
    bytes, argument("ID", "A participant's id.", parser=identifier("a participant's id"))
]
CodeArgument = Annotated[str, argument("CODE", "As it stands on your slip: TRIAL-….")]
BookOption = Annotated[
    Path | None,
    option(
        "--book FILE",
        "The site's book, with its participants and data. Keep it like a chart.",
        show_default="in the node's folder",
    ),
]
FormOption = Annotated[
    int | None,
    option(
        "--form N",
        "The version that was read and signed: refused unless it is the one in force.",
        min=1,
        show_default="the one in force",
    ),
]
Text = Annotated[Path, argument("FILE", "The file.")]
Reason = Annotated[str, option("--reason TEXT", "Why.")]


def book_of(chosen: Node, trial: bytes, path: Path | None) -> Book:
    """The book that a command means: one for each trial."""
    if path is None:
        folder = (folder_of(chosen) or Path()) / FOLDER
        private_folder(folder)
        path = folder / f"{trial.hex()}.book"
    return Book(path)


def whose(book: Book, text: str) -> bytes:
    """A participant's id, by their name in the book or the id itself. Raises Refused `trials.unknown`."""
    known = book.person(text)
    if known is not None:
        return known.participant
    try:
        return identifier("a participant's id")(text)
    except Refused:
        named = ", ".join(sorted(one.name for one in book.people.values())[:20]) or "nobody yet"
        raise UNKNOWN(f"{text!r} is none of those in {book.path}: {named}") from None


def number_in(path: Path) -> OfficialNumber:
    """An official number, in a file: an argument could be read by others of this machine. Raises Refused
    `patients.*`."""
    text = as_utf8(read_given(path, NUMBER_BYTES_MAX)).decode("utf-8", "replace")
    scheme, _, written = text.strip().partition(":")
    return official_number(scheme, written)


@asynccontextmanager
async def tagging(
    session: Session, number: OfficialNumber | None, nodes: Sequence[Node]
) -> AsyncIterator[Tagger | None]:
    """Tags of a number, made by the institutions of these nodes, or else by all, through the session's node."""
    if number is None:
        yield None
        return
    async with AsyncExitStack() as stack:
        clients = [(await stack.enter_async_context(one.connect()))[0] for one in nodes]
        members = [await patients.member_of(one) for one in clients] or await patients.all_members(session)
        yield national_identifiers.tagger(session, number, members)
