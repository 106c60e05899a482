"""Fingerprints of records, by which the importer recognises duplicates and versions without reading the chart.

Names and contents are hashed under a secret of the institution and the patient. Key order, whitespace,
`meta.versionId` and `meta.lastUpdated` are ignored.
"""

from __future__ import annotations

import base64
import json
from collections.abc import Iterable, Mapping
from enum import IntEnum
from typing import Any, Final, NamedTuple

import msgspec

from consilium.client.crypto.envelope import HeaderFields
from consilium.client.operations.records.copies import as_written, in_one_form
from consilium.formats.fhir import values
from consilium.ingest.readers.cda.replacements import is_replacement
from consilium.ingest.readers.original import ORIGINAL_TITLE
from consilium.ingest.validation.periods import moment
from consilium.ingest.validation.sender_addresses import base_in
from consilium.ingest.validation.source_versions import SourceVersion
from consilium.ingest.validation.statements import LISTED_TYPES, Statement, statement_of
from consilium.ledger.crypto import Tag

MARK_BYTES: Final = 16
VERSION_DIGITS_MAX: Final = 15

_SECRET: Final = Tag("consilium/intake-records/1")
_MARK: Final = Tag("consilium/intake-record/1")
_SERVER_META_FIELDS: Final = ("lastUpdated", "versionId")
_CONCEPTS: Final = ("code", "medicationCodeableConcept", "vaccineCode")
_sorted_encoder: Final = msgspec.json.Encoder(order="sorted")
_exact_decoder: Final = msgspec.json.Decoder(float_hook=as_written)


class Stage(IntEnum):
    """How far a version's status has advanced."""

    PRELIMINARY = 0
    FINAL = 1
    CORRECTED = 2
    RETRACTED = 3


class Withdrawal(IntEnum):
    """Whether a version marks its resource as withdrawn or erased instead of giving it new content. After `ERASED`, a
    later version starts a new record.
    """

    NONE = 0
    WITHDRAWN = 1
    ERASED = 2


_STAGES: Final = {
    **dict.fromkeys(("registered", "partial", "preliminary"), Stage.PRELIMINARY),
    **dict.fromkeys(("amended", "appended", "corrected"), Stage.CORRECTED),
    "entered-in-error": Stage.RETRACTED,
}


class RecordFingerprint(NamedTuple):
    """What the importer remembers about one version. Earlier releases stored only the first six fields.

    Attributes:
        record: The ledger id. It is empty for the deletion of a resource that has not arrived, and for a note that
            the `group` was replaced, which has no name either.
        name: The hash of the resource's URL or id.
        updated_ms: `meta.lastUpdated`, or 0.
        marks: The concatenated hashes of the identifiers.
        kind: The resource type.
        reference: The name by which the source's other resources reference this one.
        earlier: The ledger id of the previous version.
        key: The hash of `SourceVersion.key`.
        group: The hash of `SourceVersion.group`.
        sent_ms: `SourceVersion.sent_ms`, or else the resource's `issued`.
        sequence: `SourceVersion.message_ms`, or else the number in `meta.versionId`.
        source: The hash of the original that the resource was converted from, or that it holds.
        essence: The hash of a converted resource's content without ids and references, which differ by route.
        concept: The concatenated hashes of a converted resource's main code and its translations.
        period: The start and end of the time that the resource is about.
        birth_date: A Patient's birth date, which the classification of later records needs.
        series: The hash of `SourceVersion.series`.
        lacks_original: Whether the resource began with a correction, so that its first version may have another key.
        replaced_by: The key of the correction with another time that withdrew the resource.
        status: The new status of an order, in a note of a status change. Such a note has no record.
        successor: The `name` of the resource that replaces this conversion by an earlier release.
        alias: The hash of `SourceVersion.alias`.
        alias_group: The hash of `SourceVersion.alias_group`.
        concept_names: The concatenated hashes of `Statement.names`, for a converted allergy or diagnosis.
    """

    record: bytes
    name: bytes
    content: bytes
    version: bytes
    updated_ms: int
    marks: bytes
    kind: str = ""
    reference: str = ""
    earlier: bytes = b""
    key: bytes = b""
    group: bytes = b""
    sent_ms: int = 0
    sequence: int = 0
    stage: Stage = Stage.FINAL
    withdrawal: Withdrawal = Withdrawal.NONE
    source: bytes = b""
    essence: bytes = b""
    concept: bytes = b""
    period: tuple[int | None, int | None] = (None, None)
    birth_date: str = ""
    series: bytes = b""
    lacks_original: bool = False
    replaced_by: bytes = b""
    status: str = ""
    successor: bytes = b""
    alias: bytes = b""
    alias_group: bytes = b""
    concept_names: bytes = b""

    @property
    def sent_at(self) -> tuple[int, int]:
        """The sort key that orders the versions from one sender: the time of issue, and then a sequence number."""
        return self.sent_ms, self.sequence

    @property
    def identifiers(self) -> list[bytes]:
        """The hashes of the record's identifiers."""
        return _split(self.marks)

    @property
    def codes(self) -> set[bytes]:
        """The hashes of a converted resource's main code and its translations, which `concept` stores concatenated."""
        return set(_split(self.concept))

    @property
    def first_code(self) -> bytes:
        """The hash of a converted resource's main code."""
        return self.concept[:MARK_BYTES]

    def shares_concept_name(self, other: RecordFingerprint) -> bool:
        """Return whether two versions are known to be about the same allergen or diagnosis."""
        return not set(_split(self.concept_names)).isdisjoint(_split(other.concept_names))

    @property
    def is_original(self) -> bool:
        """Whether the record holds the source message or document from which other resources were converted."""
        return bool(self.source) and self.source == self.essence


class Fingerprinter:
    """Computes the fingerprints of one patient's records. `root` is the root secret of the institution's wallet."""

    def __init__(self, root: bytes, patient: bytes) -> None:
        self._secret = _SECRET.digest(root, patient)

    def mark(self, namespace: str, text: str) -> bytes:
        """Return the keyed hash of a text, or empty bytes for an empty text."""
        if not text:
            return b""
        return _MARK.digest(self._secret, (namespace + text).encode("utf-8", "surrogatepass"))[:MARK_BYTES]

    def of(
        self,
        record_id: bytes,
        header: HeaderFields,
        resource: Mapping[str, Any],
        version: SourceVersion | None = None,
    ) -> RecordFingerprint:
        """Return a resource's fingerprint, without the fields that depend on the chart or on the original document."""
        resource_type, meta, content = header.resource_type, _meta(resource), canonical_content(resource)
        local_reference = f"{resource_type}/{resource['id']}" if isinstance(resource.get("id"), str) else ""
        version_id = meta["versionId"] if isinstance(meta.get("versionId"), str) else ""
        is_number = version_id.isascii() and version_id.isdigit() and len(version_id) <= VERSION_DIGITS_MAX
        version = version or SourceVersion(
            sent_ms=time_ms(resource.get("issued")), message_ms=int(version_id) if is_number else 0
        )
        key_hash = self.mark("key", version.key)
        name_hash = self.mark("name", header.full_url if is_address(header.full_url) else local_reference)
        fingerprint = RecordFingerprint(
            record_id,
            name_hash or key_hash or self.mark("name", content),
            # Two senders at the FHIR endpoint may use the same id for resources that look alike.
            self.mark("content", (base_in(header.full_url) or "") + content),
            self.mark("version", version_id),
            time_ms(meta.get("lastUpdated")),
            self.identifiers(resource_type, resource),
            kind=resource_type,
            reference=header.full_url or local_reference,
            key=key_hash,
            group=self.mark("group", version.group),
            sent_ms=version.sent_ms,
            sequence=version.message_ms,
            stage=stage_of(resource),
            period=(header.period_start_ms, header.period_end_ms),
            birth_date=str(resource.get("birthDate", "")) if resource_type == "Patient" else "",
            series=self.mark("key", version.series),
            alias=self.mark("key", version.alias),
            alias_group=self.mark("group", version.alias_group),
        )
        if original_hash := self.mark("original", _original_text(resource)):
            return fingerprint._replace(source=original_hash, essence=original_hash)
        return self.converted(fingerprint, resource, b"") if key_hash else fingerprint

    def original(self, content: bytes) -> bytes:
        """Return the hash of a source message or document without its line ends and framing, or empty bytes."""
        return self.mark("original", _unframed(content))

    def rewritten(
        self, fingerprint: RecordFingerprint, header: HeaderFields, raw: bytes
    ) -> RecordFingerprint:
        """Return a converted resource's fingerprint after the importer has changed its content to `raw`."""
        resource = parse(raw)
        rewritten_fingerprint = self.converted(self.of(fingerprint.record, header, resource), resource, b"")
        return fingerprint._replace(
            content=rewritten_fingerprint.content, essence=rewritten_fingerprint.essence
        )

    def identifiers(self, resource_type: str, resource: Mapping[str, Any]) -> bytes:
        """Return the concatenated hashes of the identifiers of a resource of this type."""
        if "identifier" not in resource:
            return b""
        return b"".join(
            self.mark("identifier", f"{resource_type} {token}") for token in _identifiers(resource)
        )

    def concept_names(self, statement: Statement) -> bytes:
        """Return the concatenated hashes of the names of an allergen or a diagnosis."""
        return b"".join(self.mark("concept name", name) for name in statement.names)

    def converted(
        self, fingerprint: RecordFingerprint, resource: Mapping[str, Any], source_hash: bytes
    ) -> RecordFingerprint:
        """Return a converted resource's fingerprint with the hashes of its source document, content and codes added.
        They identify the same resource in another conversion, where its id differs.
        """
        if fingerprint.is_original:
            return fingerprint
        is_listed = fingerprint.kind in LISTED_TYPES
        return fingerprint._replace(
            concept_names=self.concept_names(statement_of(resource)) if is_listed else b"",
            source=source_hash,
            essence=fingerprint.essence or self.mark("essence", canonical_content(without_names(resource))),
            concept=b"".join(self.mark("concept", code) for code in _codes(resource)),
        )


def parse(raw: bytes) -> Mapping[str, Any]:
    """Parse a resource, keeping the digits of its decimals."""
    try:
        value = _exact_decoder.decode(raw)
    except (
        msgspec.DecodeError,
        UnicodeError,
    ):  # The standard library accepts more, such as a byte order mark.
        value = json.loads(raw, parse_float=as_written)
    return value if isinstance(value, dict) else {"": value}


def canonical_content(resource: Mapping[str, Any]) -> str:
    """Return the canonical JSON of a result of `parse`, without the `meta` fields that servers update."""
    if "meta" not in resource:
        return _canonical_json(dict(resource))
    meta = {
        name: field_value for name, field_value in _meta(resource).items() if name not in _SERVER_META_FIELDS
    }
    other_fields = {name: field_value for name, field_value in resource.items() if name != "meta"}
    return _canonical_json({**other_fields, "meta": meta} if meta else other_fields)


def _canonical_json(resource: Mapping[str, Any]) -> str:
    """Return the text of `in_one_form` for a result of `parse`, whose only floats are NaN and infinity.

    msgspec is faster, but it escapes no character after `~`, and it writes those floats as null.
    """
    try:
        encoded = _sorted_encoder.encode(resource)
    except UnicodeError:
        return in_one_form(resource)
    is_same = encoded.isascii() and b"\x7f" not in encoded and b"null" not in encoded
    return encoded.decode() if is_same else in_one_form(resource)


def derived_references(original: Mapping[str, Any]) -> list[str]:
    """Given the DocumentReference that holds a source message or document, return the references of the resources that
    were converted from it, including its patient.
    """
    contexts = values.parts(original.get("context"))
    related = [
        related_resource for context in contexts for related_resource in values.parts(context.get("related"))
    ]
    references = (target.get("reference") for target in (*related, *values.parts(original.get("subject"))))
    return [reference for reference in references if isinstance(reference, str)]


def holds_original(resource: Mapping[str, Any]) -> bool:
    """Return whether a resource is a DocumentReference that holds the source message or document from which other
    resources were converted.
    """
    return bool(_original_text(resource))


def is_replacing_original(resource: Mapping[str, Any]) -> bool:
    """Return whether a DocumentReference holds a C-CDA document that says that it replaces an earlier one."""
    return is_replacement(_original_text(resource))


def original_bytes(resource: Mapping[str, Any]) -> bytes:
    """Return the source message or document that a DocumentReference holds, or nothing for any other resource."""
    if resource.get("resourceType") != "DocumentReference":
        return b""
    for content in values.parts(resource.get("content")):
        for attachment in values.parts(content.get("attachment")):
            if attachment.get("title") == ORIGINAL_TITLE and isinstance(attachment.get("data"), str):
                try:
                    return base64.b64decode(attachment["data"])
                except ValueError:
                    return b""
    return b""


def is_address(url: str) -> bool:
    """Return whether a URL names a resource on a server."""
    return url.startswith(("http://", "https://"))


def stage_of(resource: Mapping[str, Any]) -> Stage:
    """Return the stage of a resource's status."""
    codes = [resource.get("status"), resource.get("docStatus")]
    if "verificationStatus" in resource:
        codes += [coding.get("code") for coding in _codings(resource["verificationStatus"])]
    stages = [_STAGES[code] for code in codes if isinstance(code, str) and code in _STAGES]
    return max(stages) if stages else Stage.FINAL


def time_ms(text: Any) -> int:
    """Return a FHIR instant in milliseconds, or 0 if it is missing or invalid."""
    try:
        return max(0, moment(text).start_ms or 0) if isinstance(text, str) else 0
    except ValueError, OverflowError:
        return 0


def _meta(resource: Mapping[str, Any]) -> Mapping[str, Any]:
    meta = resource.get("meta")
    return meta if isinstance(meta, dict) else {}


def _codings(concept: Any) -> Iterable[Mapping[str, Any]]:
    return values.parts(concept.get("coding")) if isinstance(concept, dict) else ()


def _split(hashes: bytes) -> list[bytes]:
    return [hashes[start : start + MARK_BYTES] for start in range(0, len(hashes), MARK_BYTES)]


def _codes(resource: Mapping[str, Any]) -> list[str]:
    codes = (coding.get("code") for name in _CONCEPTS for coding in _codings(resource.get(name)))
    return list(dict.fromkeys(code for code in codes if isinstance(code, str)))


def without_names(value: Any) -> Any:
    """Return a value without its ids and references, which differ between two conversions of one original."""
    if isinstance(value, list):
        return [without_names(child) for child in value]
    if not isinstance(value, dict):
        return value
    return {
        name: without_names(field_value)
        for name, field_value in value.items()
        if name not in ("id", "reference")
    }


def _original_text(resource: Mapping[str, Any]) -> str:
    """Return the source message or document that a DocumentReference holds, without its line ends and framing. Return
    an empty string for any other resource.
    """
    return _unframed(original_bytes(resource))


def _unframed(content: bytes) -> str:
    lines = content.strip(b"\x0b\x1c\r\n").splitlines()
    return b"\n".join(filter(None, lines)).decode("latin-1")


def _identifiers(resource: Mapping[str, Any]) -> list[str]:
    """Return a resource's identifiers as search tokens: both `system|value` and the value alone."""
    tokens: dict[str, None] = {}
    for identifier in values.parts(resource.get("identifier")):
        if isinstance(identifier.get("value"), str):
            tokens[f"{identifier.get('system', '')}|{identifier['value']}"] = None
            tokens[identifier["value"]] = None
    return list(tokens)
