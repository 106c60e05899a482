"""The formats of signed requests to an institution's node: uploads, correction requests, notifications and notices
between members. The node and the client share them.
"""

from __future__ import annotations

from typing import Annotated, Final, Literal

import msgspec
from msgspec import Meta

from consilium.client.rpc.values import Hex16, Hex32, Hex64
from consilium.ledger import codec
from consilium.ledger.crypto import Digest, Tag

UPLOAD: Final = "records.upload"
REQUEST_CORRECTION: Final = "corrections.request"
LIST_CORRECTIONS: Final = "corrections.list"
CONFIGURE_NOTIFICATIONS: Final = "notifications.configure"
NOTIFY: Final = "notifications.notify"
NOTIFY_MEMBER: Final = "notices.send"
FORWARDED: Final = (REQUEST_CORRECTION, LIST_CORRECTIONS, CONFIGURE_NOTIFICATIONS, NOTIFY, NOTIFY_MEMBER)
"""The methods that an encrypted call may use. An upload is too large for one."""

UPLOAD_BYTES_MAX: Final = 11_000_000
"""The largest envelope of a patient-supplied record. A file of 10 MB fits after padding."""
JSON_BYTES_MAX: Final = 8 * 1024
CORRECTION_CHARS_MAX: Final = 1_000
NOTICE_RECORDS_MAX: Final = 200

_REQUEST: Final = Tag("consilium/patient-request/1")
_Id = Annotated[str, Meta(pattern=r"\A[0-9a-f]{32}\Z")]


class SignedRequest(msgspec.Struct, frozen=True, forbid_unknown_fields=True):
    """The parameters of each of these methods. `body` is an envelope for an upload, and otherwise JSON.

    A protected account that acts for another patient names itself in `sender`, because its key does not identify it.
    """

    patient: Hex16
    body: Annotated[bytes, Meta(max_length=UPLOAD_BYTES_MAX)]
    key: Hex32
    asked_ms: Annotated[int, Meta(ge=0, le=2**53)]
    signature: Hex64
    sender: Hex16 | None = None


def request_digest(
    chain_id: bytes, institution: bytes, method: str, patient: bytes, body: bytes, asked_ms: int
) -> Digest:
    """Return the digest that a request's signature covers."""
    return _REQUEST.digest(codec.encode((chain_id, institution, method, patient, asked_ms)), body)


class NewCorrectionRequest(msgspec.Struct, frozen=True, forbid_unknown_fields=True):
    """The body of `corrections.request`. A repeated `id` has no second effect. `title` names the record for staff."""

    id: Annotated[str, Meta(pattern=r"\A[0-9a-f]{32}\Z")]
    record: Annotated[str, Meta(pattern=r"\A[0-9a-f]{32}\Z")]
    title: Annotated[str, Meta(max_length=200)]
    text: Annotated[str, Meta(pattern=r"\S", max_length=CORRECTION_CHARS_MAX)]


class CorrectionRequest(msgspec.Struct, frozen=True):
    """A correction request as its patient sees it. `answer` is the institution's explanation."""

    id: str
    record: str
    requester: str
    title: str
    text: str
    asked_ms: int
    status: Literal["open", "accepted", "declined"]
    answer: str = ""
    answered_ms: int | None = None


class CorrectionRequests(msgspec.Struct, frozen=True):
    """The result of `corrections.request` and `corrections.list`, oldest first."""

    requests: list[CorrectionRequest]


Language = Literal["en", "de"]


class _Change(msgspec.Struct, frozen=True, forbid_unknown_fields=True, tag_field="action"):
    """The body of `notifications.configure`."""


class ShowSettings(_Change, frozen=True, tag="show"):
    """Change nothing."""


class AddPush(_Change, frozen=True, tag="add-push"):
    """Add a browser's push subscription. Its keys are in base64url."""

    endpoint: Annotated[str, Meta(max_length=2_048)]
    p256dh: Annotated[str, Meta(pattern=r"\A[A-Za-z0-9_-]{87}=?\Z")]
    auth: Annotated[str, Meta(pattern=r"\A[A-Za-z0-9_-]{22}(==)?\Z")]
    language: Language = "en"


class RemovePush(_Change, frozen=True, tag="remove-push"):
    """Remove one push subscription, or all of them if `endpoint` is empty."""

    endpoint: Annotated[str, Meta(max_length=2_048)] = ""


class SetEmail(_Change, frozen=True, tag="set-email"):
    """Replace the email address, and send it a confirmation code."""

    address: Annotated[str, Meta(max_length=254)]
    language: Language = "en"


class ConfirmEmail(_Change, frozen=True, tag="confirm-email"):
    """Confirm the email address with its code."""

    code: Annotated[str, Meta(max_length=32)]


class RemoveEmail(_Change, frozen=True, tag="remove-email"):
    """Delete the email address."""


NotificationChange = ShowSettings | AddPush | RemovePush | SetEmail | ConfirmEmail | RemoveEmail


class NotificationSettings(msgspec.Struct, frozen=True):
    """The result of `notifications.configure`.

    Attributes:
        push_key: The institution's VAPID public key in base64url, or empty if it offers no Web Push.
        devices: The SHA-256 of each push endpoint, by which a browser recognises its own.
    """

    push_key: str
    devices: list[str]
    offers_email: bool
    email: str
    is_email_confirmed: bool


class MemberNotice(msgspec.Struct, frozen=True, forbid_unknown_fields=True, omit_defaults=True):
    """The body of `notices.send`. It has no clinical content, only the ids of its subject and of some records."""

    kind: Annotated[str, Meta(pattern=r"\A[a-z][a-z.-]{0,39}\Z")]
    subject: _Id
    records: Annotated[list[_Id], Meta(max_length=NOTICE_RECORDS_MAX)] = []
    event_ms: Annotated[int, Meta(ge=0, le=2**53)] = 0


class Accepted(msgspec.Struct, frozen=True):
    """The empty result of `records.upload`, `notifications.notify` and `notices.send`."""
