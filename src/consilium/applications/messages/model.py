"""The values that clients, routes and the store share. Ids are hexadecimal."""

from __future__ import annotations

import hashlib
import re
from typing import Annotated, Final

import msgspec

from consilium.applications.messages.errors import BAD_FILE

TEXT_CHARS_MAX: Final = 2_000
"""The maximum length of a message. Such a message fits in one relayed call, whatever its writing system."""
FILES_MAX: Final = 3
FILES_BYTES_MAX: Final = 10_000_000
"""The maximum total size of a message's attachments. In base64, they still fit in one FHIR resource."""
PIECE_BYTES: Final = 1024 * 1024
"""An attachment is stored and downloaded in pieces of this size."""

_CONTROLS: Final = r"\x00-\x08\x0b\x0c\x0e-\x1f\x7f"
_ONE_LINE: Final = rf"[^{_CONTROLS}\r\n]*\Z"
_FILE_TYPES: Final = (
    (re.compile(rb"(?:\xef\xbb\xbf)?\s{0,1024}%PDF-"), "application/pdf", ("pdf",)),
    (re.compile(rb"\xff\xd8\xff"), "image/jpeg", ("jpg", "jpeg")),
    (re.compile(rb"\x89PNG\r\n\x1a\n"), "image/png", ("png",)),
    (re.compile(rb"RIFF.{4}WEBP", re.DOTALL), "image/webp", ("webp",)),
    (re.compile(rb"GIF8[79]a"), "image/gif", ("gif",)),
)
_UNSAFE_IN_NAME: Final = re.compile(r'[\\/:*?"<>|\u200e\u200f\u202a-\u202e\u2066-\u2069]')

Id = Annotated[str, msgspec.Meta(pattern=r"^[0-9a-f]{32}\Z")]
Sha256 = Annotated[str, msgspec.Meta(pattern=r"^[0-9a-f]{64}\Z")]
Title = Annotated[str, msgspec.Meta(max_length=100, pattern=rf"^(?=.*\S){_ONE_LINE}")]
Line = Annotated[str, msgspec.Meta(max_length=200, pattern=f"^{_ONE_LINE}")]
Text = Annotated[str, msgspec.Meta(max_length=TEXT_CHARS_MAX, pattern=rf"^[^{_CONTROLS}]*\Z")]
Count = Annotated[int, msgspec.Meta(ge=0, le=2**31 - 1)]


class Strict(msgspec.Struct, frozen=True, forbid_unknown_fields=True):
    """The base of the values that callers send."""


class FileReference(Strict, frozen=True):
    """The name, size and hash of an attachment, as declared by its sender."""

    name: Title
    size: Count
    sha256: Sha256


class Opening(Strict, frozen=True):
    """The settings of a new thread, which are sent with its first message.

    Attributes:
        medication: The medication, if the thread is a refill request.
        is_shared: Whether the patient's guardians may read the thread.
    """

    team: Id
    subject: Title
    medication: Line = ""
    is_shared: bool = False


class Draft(Strict, frozen=True):
    """A message to send. It has either an `opening`, or the id of its `thread`.

    Attributes:
        id: A random id from the sender. Sending the same draft again has no effect.
        name: The name that a representative gives for themselves.
    """

    id: Id
    text: Text
    opening: Opening | None = None
    thread: Id | None = None
    files: tuple[FileReference, ...] = ()
    name: Annotated[str, msgspec.Meta(max_length=100, pattern=f"^{_ONE_LINE}")] = ""

    def __post_init__(self) -> None:
        if (self.opening is None) == (self.thread is None):
            raise ValueError("a message needs either `opening` or `thread`")
        if not (self.text.strip() or self.files or (self.opening and self.opening.medication.strip())):
            raise ValueError("a message needs a text, an attachment or a medication")


class Writer(msgspec.Struct, frozen=True):
    """The author of a message. `capacity` is `patient`, `guardian`, `delegate` or `staff`."""

    id: str
    capacity: str
    name: str = ""


class Attachment(msgspec.Struct, frozen=True):
    """A stored attachment. Its content determines its media type and the extension of its name."""

    name: str
    media_type: str
    size: int
    sha256: str


class Message(msgspec.Struct, frozen=True):
    """A stored message. Numbers start at 1 in each thread. `filed_as` is its reference in the chart, once filed."""

    id: str
    number: int
    sent_ms: int
    writer: Writer
    text: str
    attachments: tuple[Attachment, ...] = ()
    filed_as: str = ""


class Thread(msgspec.Struct, frozen=True, kw_only=True):
    """A conversation between a patient and a team.

    Attributes:
        representative: The representative who started the thread, and may therefore read it.
        count: The number of messages.
        last_reply: The number of the team's last message, or 0.
        read: The number of the last message that each person on the patient's side has read.
        handler: The staff member who handles the thread.
        is_hidden: Whether the patient or the team has hidden the thread from all representatives.
    """

    id: str
    patient: str
    team: str
    subject: str
    medication: str = ""
    is_shared: bool = False
    representative: Writer | None = None
    count: int = 0
    last_reply: int = 0
    updated_ms: int = 0
    read: dict[str, int] = {}
    handler: Writer | None = None
    is_done: bool = False
    is_hidden: bool = False

    def hidden(self) -> Thread:
        """Return a copy of the thread that no representative may read."""
        return msgspec.structs.replace(self, is_shared=False, representative=None, is_hidden=True)

    def is_open_to(self, representative: bytes, capacity: str) -> bool:
        """Return whether one of the patient's current representatives may read and answer the thread."""
        is_starter = self.representative is not None and self.representative.id == representative.hex()
        return is_starter or (capacity == "guardian" and self.is_shared)


class Team(msgspec.Struct, frozen=True):
    """A team that patients can write to. If `members` names a team on the ledger, only its members read the inbox."""

    id: str
    name: Title
    members: str = ""
    is_open: bool = True


class Tip(msgspec.Struct, frozen=True):
    """A health tip. `recipients` is the number of patients who had opted in when it was sent."""

    id: str
    title: str
    text: str
    sent_ms: int
    author: str
    recipients: int


class Subscription(Strict, frozen=True):
    """Whether a patient receives tips. `version` counts the changes, so that a replayed change has no effect."""

    is_on: bool = False
    version: Count = 0


class Summary(msgspec.Struct, frozen=True):
    """A summary of a thread, as shown to the patient and their representatives. `team` is the team's name."""

    id: str
    team: str
    subject: str
    medication: str
    is_shared: bool
    representative: Writer | None
    count: int
    updated_ms: int
    is_answered: bool
    is_unread: bool
    is_done: bool


class Overview(msgspec.Struct, frozen=True):
    """A patient's teams, threads and health tips at one institution.

    `teams` maps the id of each team that the patient can write to to its name.
    """

    teams: dict[str, str]
    threads: list[Summary]
    subscription: Subscription
    tips: list[Tip]


class Conversation(msgspec.Struct, frozen=True):
    """A thread with its messages, as shown to the patient and their representatives."""

    thread: Summary
    messages: list[Message]


def reference_to(name: str, content: bytes) -> FileReference:
    """Return the reference (name, size and SHA-256 hash) that a draft uses for an attached file."""
    return FileReference(name, len(content), hashlib.sha256(content).hexdigest())


def require_sizes(files: tuple[FileReference, ...]) -> None:
    """Check the number and size of a message's attachments. Raises Refused `messages.bad_file`."""
    total_bytes = sum(file.size for file in files)
    if len(files) > FILES_MAX or total_bytes > FILES_BYTES_MAX or not all(file.size for file in files):
        raise BAD_FILE(f"the message has {len(files)} attachments with {total_bytes} bytes")


def attachment_of(file: FileReference, content: bytes) -> Attachment:
    """Determine a file's type from its content, and give it a safe name. Raises Refused `messages.bad_file`."""
    for signature, media_type, extensions in _FILE_TYPES:
        if signature.match(content):
            name = _UNSAFE_IN_NAME.sub("_", file.name).strip(". ") or "attachment"
            # The extension decides which program opens a downloaded file.
            if not name.lower().endswith(tuple(f".{extension}" for extension in extensions)):
                name = f"{name}.{extensions[0]}"
            return Attachment(name, media_type, file.size, file.sha256)
    raise BAD_FILE("the content of an attachment is not of a supported type")
