"""The state of one write while its request is planned, and the rules that need no lookup."""

from __future__ import annotations

from collections.abc import Iterator, Mapping, Sequence
from contextlib import contextmanager
from dataclasses import dataclass, field
from decimal import Decimal
from typing import Any, Final

import msgspec

from consilium.formats.fhir.values import parts
from consilium.gateway.protocols.rest.outcomes import ElementProblem, HttpError, kind_of
from consilium.gateway.protocols.writes.errors import as_http_error
from consilium.gateway.protocols.writes.pending_writes import CurrentVersion
from consilium.gateway.protocols.writes.references import FoundLink
from consilium.gateway.protocols.writes.requests import WriteRequest
from consilium.gateway.protocols.writes.store import Name
from consilium.gateway.shared.charts.assembly import ORIGIN
from consilium.ingest.queue.api import RetrySeed
from consilium.ingest.validation.sender_addresses import DELETED, FIRST_VERSION
from consilium.ledger.errors import Refused

STEP_BYTES: Final = 512
"""The fixed overhead that `size_of` adds for each step."""
_SET_BY_SERVER: Final = ("versionId", "lastUpdated", "source")
_canonical: Final = msgspec.json.Encoder(decimal_format="number", order="sorted")
_decoder: Final = msgspec.json.Decoder(float_hook=Decimal)


@dataclass(slots=True, eq=False)
class Step:
    """One write and what has been decided about it.

    Attributes:
        before: The newest version of the resource that it means, or None.
        patient: The account whose chart it belongs in, if that is known.
        subject: The step that writes its Patient, if the same transaction has one.
        own_id: The id that the sender has assigned.
        record: The ledger id of the version to record, or empty if nothing is recorded.
        address: The full URL of that record.
        same_as: An earlier conditional create in the transaction that has the same condition.
        links: Its references.
        targets: What each of its references resolves to.
        names: The identifiers by which it refers to its patient.
        is_account_known: For a Patient, whether the sender has already been matched to the account.
        is_named: Whether the store already has `own_id`.
        is_shared: Whether it has no subject, and is stored in each chart that needs it.
        hidden_match: For a Patient, the account that its condition matched, if that patient has denied the user.
        alias: For such a patient, the id that responses show instead of the account's.
        retry_seed: The new seed from which `record` derives, if its patient has no secret yet.
    """

    request: WriteRequest
    raw: bytes
    value: Mapping[str, Any]
    status: int = 200
    warning: str = ""
    before: CurrentVersion | None = None
    patient: bytes | None = None
    subject: Step | None = None
    own_id: str = ""
    record: bytes = b""
    address: str = ""
    same_as: Step | None = None
    links: Sequence[FoundLink] = ()
    targets: dict[str, Step | Existing] = field(default_factory=dict)
    names: list[Name] = field(default_factory=list)
    is_account_known: bool = False
    is_named: bool = False
    is_shared: bool = False
    hidden_match: CurrentVersion | None = None
    alias: str = ""
    retry_seed: RetrySeed | None = None

    @property
    def kind(self) -> str:
        """The resource type."""
        return self.request.kind

    @property
    def deletes(self) -> bool:
        """Whether this step deletes an existing resource."""
        return self.request.method == "DELETE" and self.before is not None and not self.before.entry.deleted

    @property
    def moves(self) -> bool:
        """Whether this step moves an existing resource to another patient's chart."""
        return bool(self.record) and self.before is not None and self.before.patient != self.patient

    @property
    def id(self) -> str:
        """The resource's id in the chart after the write. It is empty for a Patient who has no account yet."""
        if self.kind == "Patient" and (self.before is None or self.record):
            return "" if self.patient is None else self.patient.hex()
        return self.record.hex() if self.before is None or self.moves else self.before.entry.id

    @property
    def number(self) -> int:
        """The number of the resource version that this step records."""
        if self.before is None or not self.before.entry.record:
            return 1
        return int(self.before.entry.version) + 1


def size_of(steps: Sequence[Step]) -> int:
    """Return the bytes of the steps' resources and of the versions that they replace, as a measure of their work."""
    return sum(
        STEP_BYTES + len(step.raw) + (len(step.before.entry.original) if step.before else 0) for step in steps
    )


@dataclass(frozen=True, slots=True)
class Existing:
    """A resource that is already stored. `address` is the full URL of its record, if that is known."""

    kind: str
    id: str
    patient: bytes
    address: str = ""


@contextmanager
def located_at(request: WriteRequest) -> Iterator[None]:
    """Give an error its HTTP status and, in a transaction, the path of its entry."""
    try:
        yield
    except Refused as refusal:
        error = as_http_error(refusal)
        if request.index is None or (isinstance(error, HttpError) and error.problems):
            raise error from None
        problem = ElementProblem(f"Bundle.entry[{request.index}]", f"failed. {error.words}")
        remedy = error.remedy if isinstance(error, HttpError) else ""
        raise HttpError(error.code, error.detail, kind_of(error), [problem], remedy) from None


def element_path(request: WriteRequest, path: str) -> str:
    """Return the path of a resource's element within the request's body."""
    return (
        path if request.index is None else f"Bundle.entry[{request.index}].resource.{path.partition('.')[2]}"
    )


def has_same_content(resource: Mapping[str, Any], *other_resources: Mapping[str, Any] | bytes) -> bool:
    """Return whether a resource equals any of the others, apart from what the server sets. Decimal digits count."""
    content = _content(resource)
    return any(
        content
        == _content(_decoder.decode(other_resource) if isinstance(other_resource, bytes) else other_resource)
        for other_resource in other_resources
    )


def authors_meta(resource: Mapping[str, Any]) -> dict[str, Any]:
    """Return a resource's `meta` without the elements that the endpoint sets."""
    meta = {name: part for name, part in resource.get("meta", {}).items() if name not in _SET_BY_SERVER}
    meta["extension"] = [
        extension
        for extension in parts(meta.get("extension"))
        if extension.get("url") not in (ORIGIN, FIRST_VERSION)
    ]
    meta["tag"] = [tag for tag in parts(meta.get("tag")) if tag.get("system") != DELETED["system"]]
    return {name: part for name, part in meta.items() if part}


def _content(resource: Mapping[str, Any]) -> bytes:
    return _canonical.encode({**resource, "id": None, "meta": authors_meta(resource)})
