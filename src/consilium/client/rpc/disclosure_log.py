"""The formats of an institution's log of the disclosures that applications make, shared by node and client.

The entries are in the institution's database, under each patient's key. Their salted digests are leaves of the local
read log (`local_access_log`), so the ledger commits to them without learning the patient or the recipient.
"""

from __future__ import annotations

from collections.abc import Mapping
from typing import Annotated, Final, Literal

import msgspec

from consilium.contracts.kernel.purposes import Purpose
from consilium.ledger import codec
from consilium.ledger.crypto import Digest, Tag
from consilium.ledger.merkle import InclusionProof

LEAF_VERSION: Final = 2
"""The format version of a disclosure's Merkle leaf. It distinguishes disclosures from the staff reads that the same log
contains.
"""
PATIENTS_PER_CALL_MAX: Final = 256
"""The number of ids that fit into a relayed call."""
TIME_MS_MAX: Final = 2**47
"""A bound on a reported time, so that it can be shown as a date."""

Name = Annotated[str, msgspec.Meta(pattern=r"\A[a-z][a-z0-9_]{0,31}\Z")]
Part = Literal["data", "disclosures", "conditions", "research", "reads", "retained", "merges"]
CareKind = Literal["booking", "visit", "admission", "order", "referral"]

CHART: Final = "chart"
NAME_LOOKUP: Final = "name"
LEDGER_LOOKUP: Final = "ledger"

_ENTRY: Final = Tag("consilium/disclosure/1")
_LEAF: Final = Tag("consilium/disclosure-leaf/1")
_LOG_REQUEST: Final = Tag("consilium/disclosure-log-request/1")
_DATA_REQUEST: Final = Tag("consilium/patient-data-request/1")


class Disclosure(codec.Wire, frozen=True):
    """A statement that `recipient` received a patient's data.

    `reference` is the id of the claim, order or inquiry. `application` names the application that disclosed it.
    """

    application: Name
    reference: Annotated[bytes, msgspec.Meta(min_length=1, max_length=32)]
    recipient: codec.Bytes16
    purpose: Purpose


class DisclosureEntry(codec.Wire, frozen=True):
    """A logged disclosure. `number` counts the patient's entries from 1, so that a gap is visible."""

    patient: codec.Bytes16
    number: codec.Uint
    disclosure: Disclosure
    salt: codec.Bytes32

    @property
    def digest(self) -> Digest:
        """The salted digest of this entry, which the access log stores in place of the entry itself."""
        return _ENTRY.digest(codec.encode(self))


class DisclosureLeaf(codec.Wire, frozen=True):
    """A disclosure's leaf in the local read log. The leaf remains after an erasure, but no longer identifies the
    patient.
    """

    version: codec.Uint
    institution: codec.Bytes16
    sequence: codec.Uint
    previous: codec.Bytes32
    read_ms: codec.Uint
    entry: codec.Bytes32

    @property
    def hash(self) -> Digest:
        """The hash that the institution signs, the next entry links to, and the Merkle commitment uses as a leaf."""
        return _LEAF.digest(codec.encode(self))


class LoggedDisclosure(codec.Wire, frozen=True):
    """A leaf with the institution's signature over its hash."""

    entry: DisclosureLeaf
    institution_key: codec.Bytes32
    signature: codec.Bytes64


class ProvedDisclosure(codec.Wire, frozen=True):
    """A disclosure with as much evidence as the institution has.

    `entry` is None if only an application's store shows the disclosure. `logged` is None if the node has lost the
    leaf. `batch` and `proof` are None until the ledger has committed to it.
    """

    disclosure: Disclosure
    entry: DisclosureEntry | None = None
    logged: LoggedDisclosure | None = None
    batch: codec.Uint | None = None
    proof: InclusionProof | None = None


class RetainedData(msgspec.Struct, frozen=True):
    """An institution's answer on whether one of its retention rules has kept any data of an erased patient.

    `rule` is the id, in hexadecimal, under which the erasure lists the rule among its holds.
    """

    application: Name
    rule: Annotated[str, msgspec.Meta(pattern=r"\A[0-9a-f]{32}\Z")]
    until_ms: Annotated[int, msgspec.Meta(ge=0, le=TIME_MS_MAX)]
    has_data: bool


class ResearchUse(msgspec.Struct, frozen=True):
    """A research use as an auditor or a representative sees it, without the order or inquiry that reveals a disease.

    A representative gets no `recipient` (an id in hexadecimal), and only the start of the UTC day as `logged_ms`.
    `logged_ms` is None if the node has lost the entry's leaf.
    """

    logged_ms: Annotated[int, msgspec.Meta(ge=0, le=TIME_MS_MAX)] | None
    recipient: Annotated[str, msgspec.Meta(pattern=r"\A[0-9a-f]{32}\Z")] | None


class NamedCare(msgspec.Struct, frozen=True, order=True):
    """The care that gave a reader a relationship with the patient, and when that care begins or began."""

    kind: CareKind
    start_ms: Annotated[int, msgspec.Meta(ge=0, le=TIME_MS_MAX)]


class StaffRead(msgspec.Struct, frozen=True):
    """An institution's report that a staff member read a patient's data, or was refused. It has no proof.

    Attributes:
        reader: The staff member's id in hexadecimal, or the institution's for a command that used its wallet.
        role: The role in which the reader acted, such as `claims.billing-clerk`, or an empty string for software.
        source: CHART, NAME_LOOKUP, LEDGER_LOOKUP, an application's name, or a part of the gateway, such as `review`.
        is_general: Whether it opened general records of the chart. A representative sees only such entries.
        reason: What the reader stated in place of a treatment relationship. Only the patient receives it.
        care: The care that explains the read. It is never stored: the node adds it for those who may see that care.
    """

    time_ms: Annotated[int, msgspec.Meta(ge=0, le=TIME_MS_MAX)]
    reader: Annotated[str, msgspec.Meta(pattern=r"\A[0-9a-f]{32}\Z")]
    role: str
    role_title: str
    purpose: str
    source: str
    is_refused: bool = False
    is_automated: bool = False
    is_general: bool = False
    reason: str = ""
    care: NamedCare | msgspec.UnsetType = msgspec.UNSET


class MergedAccount(msgspec.Struct, frozen=True):
    """Another account that an institution's staff have merged with the patient's, and the time of that merge."""

    account: Annotated[str, msgspec.Meta(pattern=r"\A[0-9a-f]{32}\Z")]
    time_ms: int


class DataItem(msgspec.Struct, frozen=True):
    """Something that an application stores about a patient. `value` contains only JSON's types."""

    application: str
    section: str
    value: object


def json_value(value: object) -> object:
    """Convert a value to JSON's types. Stored structs are arrays, so this restores the names of their fields."""
    if isinstance(value, msgspec.Struct):
        value = msgspec.structs.asdict(value)
    elif isinstance(value, tuple) and hasattr(value, "_asdict"):
        value = value._asdict()
    if isinstance(value, Mapping):
        return {str(json_value(name)): json_value(member_value) for name, member_value in value.items()}
    if isinstance(value, list | tuple):
        return [json_value(list_value) for list_value in value]
    return value.hex() if isinstance(value, bytes) else msgspec.to_builtins(value)


def log_request_digest(
    chain_id: bytes, disclosure: Disclosure, patients: list[bytes], asked_ms: int
) -> Digest:
    """Return the digest that an institution signs to log a disclosure at its node."""
    return _LOG_REQUEST.digest(codec.encode((chain_id, disclosure, patients, asked_ms)))


def data_request_digest(
    *, chain_id: bytes, institution: bytes, patient: bytes, part: Part, asked_ms: int, ephemeral: bytes
) -> Digest:
    """Return the digest that a patient signs to fetch their data or disclosures, encrypted for `ephemeral`."""
    return _DATA_REQUEST.digest(codec.encode((chain_id, institution, patient, part, asked_ms, ephemeral)))


class PageValue(msgspec.Struct, frozen=True):
    """The result of `patients.data`: an encrypted MessagePack list of byte strings, and whether more follow.

    Each string is a `DataItem` in JSON or an encoded `ProvedDisclosure`, so that browsers can decode it too.
    The part `conditions` has one consent's encrypted conditions, or nothing if the node does not store them.
    The part `research` has `ResearchUse` values in JSON, and the part `reads` has `StaffRead` values in JSON.
    """

    sealed: bytes
    more: bool


class LoggedValue(msgspec.Struct, frozen=True):
    """The result of `disclosures.log`: the number of new entries."""

    logged: int
