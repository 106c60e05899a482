"""Check the metadata of a document submission, and give each document the labels of its DocumentReference.

Source: IHE MHD, ITI-65 (minimal metadata); IHE ITI TF-3, table 4.2.4.1-2 (error codes).
"""

from __future__ import annotations

import base64
import hashlib
from collections.abc import Iterator, Mapping, Sequence
from dataclasses import replace
from typing import Any, Final

from consilium.formats.fhir.values import codes, parts, text
from consilium.gateway.rest.outcomes import ElementProblem, ErrorStatus, HttpError
from consilium.gateway.rest.responses import encode
from consilium.gateway.writes.requests import WriteRequest
from consilium.ingest.readers.reference_names import is_urn, normalise_reference

MHD: Final = "profiles.ihe.net/ITI/MHD"
SOURCE_ID: Final = f"https://{MHD}/StructureDefinition/ihe-sourceId"
METADATA_ERROR: Final = "XDSRegistryMetadataError"
_REQUIRED: Final[Mapping[str, tuple[str, ...]]] = {
    "DocumentReference": ("masterIdentifier", "subject"),
    "List": ("date", "subject"),
}


def submission_error(code: str, request: WriteRequest | None, element: str, reason: str) -> HttpError:
    """Return an error with an XDS error code, for an element of an entry's resource or for the whole Bundle."""
    path = "Bundle" if request is None else f"Bundle.entry[{request.index}].resource.{element}".rstrip(".")
    status = ErrorStatus(422, "processing", profile_code=code)
    remedy = f"{code}: correct the element that the message names, and send the whole submission again."
    return HttpError("bundle.invalid_resource", "", status, [ElementProblem(path, reason)], remedy)


def is_submission(requests: Sequence[WriteRequest]) -> bool:
    """Return whether a transaction claims an MHD profile or has a SubmissionSet. Its entries may be invalid."""
    return any(
        one.index is not None
        and (_is_submission_set(one) or any(MHD in profile for profile in one.bundle_profiles))
        for one in requests
    )


def new_documents(requests: Sequence[WriteRequest]) -> list[WriteRequest]:
    """Return the entries that create a DocumentReference."""
    return [one for one in requests if (one.method, one.kind) == ("POST", "DocumentReference")]


def checked_submission(requests: Sequence[WriteRequest]) -> list[WriteRequest]:
    """Check valid entries, and return them with their security labels. This is CPU-heavy. Raises HttpError."""
    _require_submission_set(requests)
    _require_metadata(requests)
    changed: dict[int | None, WriteRequest] = {}
    binaries = {name: one for one in requests if one.kind == "Binary" for name in _names(one)}
    for document in new_documents(requests):
        labels = _labels(document.value)
        changed[document.index] = _with(document, labels)
        for path, attachment in _attachments(document):
            if (binary := _binary_of(document, path, attachment, binaries)) is None:
                continue
            if binary.index in changed:
                raise submission_error(
                    METADATA_ERROR, document, f"{path}.url", "is that of another attachment"
                )
            _require_content(document, path, attachment, binary)
            # The classifier follows this reference, so the document gets the categories of its metadata.
            changed[binary.index] = _with(binary, labels, securityContext={"reference": document.full_url})
    for binary in (one for one in requests if one.kind == "Binary" and one.index not in changed):
        raise submission_error("XDSMissingDocumentMetadata", binary, "", "belongs to no DocumentReference")
    return [changed.get(one.index, one) for one in requests]


def _is_submission_set(request: WriteRequest) -> bool:
    return request.kind == "List" and any(
        code == "submissionset" for _, code in codes(request.value.get("code"))
    )


def _require_submission_set(requests: Sequence[WriteRequest]) -> None:
    found = [one for one in requests if _is_submission_set(one)]
    if [one.method for one in found] != ["POST"]:
        raise submission_error(METADATA_ERROR, None, "", "must create exactly one SubmissionSet")
    urls = [text(one.get("url")) for one in parts(found[0].value.get("extension"))]
    if not any(one.partition("://")[2] == SOURCE_ID.partition("://")[2] for one in urls):
        raise submission_error(METADATA_ERROR, found[0], "extension", f"must have the extension {SOURCE_ID}")


def _require_metadata(requests: Sequence[WriteRequest]) -> None:
    subjects, unique_ids = set(), set()
    for one in requests:
        if one.kind == "Bundle":
            raise submission_error("FHIRDocumentNotSupported", one, "", "must be sent as a Binary")
        if one.kind not in _REQUIRED or not one.value:
            continue
        for name in (each for each in _REQUIRED[one.kind] if each not in one.value):
            raise submission_error(METADATA_ERROR, one, name, "is missing")
        subject = one.value["subject"]
        subjects.add(
            normalise_reference(text(subject.get("reference"))) or _token(subject.get("identifier", {}))
        )
        if len(subjects) > 1:
            raise submission_error(
                "XDSPatientIdDoesNotMatch", one, "subject", "differs from an earlier entry's"
            )
    for one in new_documents(requests):
        if not one.full_url:
            raise submission_error(METADATA_ERROR, one, "", "needs a fullUrl")
        if (unique_id := _token(one.value["masterIdentifier"])) in unique_ids:
            code = "XDSRegistryDuplicateUniqueIdInMessage"
            raise submission_error(code, one, "masterIdentifier", "repeats that of an earlier entry")
        unique_ids.add(unique_id)


def _token(identifier: Mapping[str, Any]) -> str:
    return f"{text(identifier.get('system'))}|{text(identifier.get('value'))}"


def _names(binary: WriteRequest) -> list[str]:
    """Return the URLs by which an attachment can refer to a Binary entry."""
    own_id = binary.id or binary.value.get("id")
    return [normalise_reference(one) for one in (binary.full_url, own_id and f"Binary/{own_id}") if one]


def _attachments(document: WriteRequest) -> Iterator[tuple[str, Mapping[str, Any]]]:
    for number, content in enumerate(document.value["content"]):
        yield f"content[{number}].attachment", content["attachment"]


def _binary_of(
    document: WriteRequest, path: str, attachment: Mapping[str, Any], binaries: Mapping[str, WriteRequest]
) -> WriteRequest | None:
    """Return an attachment's Binary, or None if another server hosts the document."""
    for name in (one for one in ("contentType", "url") if one not in attachment):
        raise submission_error(METADATA_ERROR, document, f"{path}.{name}", "is missing")
    url = normalise_reference(attachment["url"])
    if url not in binaries and (is_urn(url) or "://" not in url):
        raise submission_error(
            "XDSMissingDocument", document, f"{path}.url", "is not a Binary of this Bundle"
        )
    return binaries.get(url)


def _require_content(
    document: WriteRequest, path: str, attachment: Mapping[str, Any], binary: WriteRequest
) -> None:
    content = base64.b64decode(binary.value.get("data", ""))
    digest = hashlib.sha1(content, usedforsecurity=False).digest()
    # Some sources encode the hexadecimal digest, which is how XDS writes it.
    hashes = (digest, digest.hex().encode(), digest.hex().upper().encode())
    for name, is_right in (
        ("size", attachment.get("size", len(content)) == len(content)),
        ("hash", "hash" not in attachment or base64.b64decode(attachment["hash"]) in hashes),
    ):
        if not is_right:
            raise submission_error(
                "XDSRepositoryMetadataError", document, f"{path}.{name}", "is not the document's"
            )


def _labels(document: Mapping[str, Any]) -> list[Mapping[str, Any]]:
    coded = [one for label in parts(document.get("securityLabel")) for one in parts(label.get("coding"))]
    return [*document.get("meta", {}).get("security", ()), *coded]


def _with(request: WriteRequest, labels: Sequence[Mapping[str, Any]], **elements: Any) -> WriteRequest:
    """Return an entry with more elements, and with labels in `meta.security`, where the classifier reads them."""
    meta = request.value.get("meta", {})
    present = meta.get("security", [])
    security = list({encode(one): one for one in (*present, *labels)}.values())
    value = {**request.value, **elements, **({"meta": {**meta, "security": security}} if security else {})}
    return request if value == request.value else replace(request, raw=encode(value), value=value)
