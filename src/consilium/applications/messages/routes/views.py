"""The requests and responses of the inbox's routes."""

from __future__ import annotations

from typing import Annotated, Literal

import msgspec

from consilium.applications.messages.formats.filing import Category
from consilium.applications.messages.model import (
    FILES_MAX,
    Count,
    Id,
    Line,
    Message,
    Opening,
    Strict,
    Text,
    Thread,
    Title,
)


class Filter(Strict, frozen=True):
    """The query parameters that select the open or the finished threads."""

    status: Literal["open", "done"] = "open"


class Search(Strict, frozen=True):
    """A patient's record number, with or without its system, or a reference to the patient."""

    patient: Line


class File(Strict, frozen=True):
    """An attachment with its content."""

    name: Title
    content: bytes


class Outgoing(Strict, frozen=True):
    """A staff member's message. It names a `thread`, or else has an `opening` and the `patient`'s account."""

    id: Id
    text: Text
    thread: Id | None = None
    opening: Opening | None = None
    patient: Id | None = None
    files: Annotated[tuple[File, ...], msgspec.Meta(max_length=FILES_MAX)] = ()

    def __post_init__(self) -> None:
        if (self.thread is None) == (self.opening is None) or (self.opening is None) != (
            self.patient is None
        ):
            raise ValueError("a message needs either `thread`, or `opening` and `patient`")
        if not self.text.strip() and not self.files:
            raise ValueError("a message needs a text or an attachment")


class Change(Strict, frozen=True):
    """Changes to a thread. Absent fields stay as they are.

    Attributes:
        seen: The number of messages that the caller has seen. A thread with more cannot be marked as done.
        is_confidential: Hides the thread from all of the patient's representatives, for good.
    """

    handler: Literal["me", "nobody"] | None = None
    team: Id | None = None
    is_done: bool | None = None
    seen: Count = 0
    is_confidential: Literal[True] | None = None


class Filing(Strict, frozen=True):
    """A request to file a thread's first `seen` messages in the chart, under the sensitivity category that the caller
    chose.
    """

    category: Category
    seen: Count


class Sent(msgspec.Struct, frozen=True):
    """The response to a sent message: the id of the thread in which it is stored."""

    thread: str


class Row(msgspec.Struct, frozen=True, omit_defaults=True):
    """A thread, with the names of its patient and team.

    `name` is empty if the institution does not know the patient's name. `death` is `attested`, `pending` or
    `deceased` if the patient's death has been attested.
    """

    thread: Thread
    name: str
    team: str
    death: str | None = None


class Inbox(msgspec.Struct, frozen=True):
    """A list of threads. `withheld` counts those whose patient has denied the caller access."""

    rows: list[Row]
    withheld: int
    is_truncated: bool


class PatientInbox(msgspec.Struct, frozen=True):
    """One patient's threads, and the teams on whose behalf the caller can start a new thread."""

    patient: str
    name: str
    rows: list[Row]
    teams: dict[str, str]


class Detail(msgspec.Struct, frozen=True):
    """A thread with its messages, the teams to which it can be reassigned, and the sensitivity categories in
    which it must be filed.
    """

    row: Row
    messages: list[Message]
    teams: dict[str, str]
    categories: list[str]


class DraftKey(msgspec.Struct, frozen=True):
    """A 32-byte key, which is the same at each login of one person."""

    key: bytes
