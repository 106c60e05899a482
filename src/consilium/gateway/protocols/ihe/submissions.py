"""Check the metadata of a document submission, and give each document the labels of its DocumentReference.

A rejected submission gets status 422, with one of these XDS codes in `details.coding`:

- `XDSRegistryMetadataError`: there is not exactly one SubmissionSet, or a required element is missing.
- `XDSMissingDocument`, `XDSMissingDocumentMetadata`: an attachment lacks its Binary, or the reverse.
- `XDSRepositoryMetadataError`: an attachment's `size` or `hash` is wrong.
- `XDSRegistryDuplicateUniqueIdInMessage`: two entries have the same `masterIdentifier`. Earlier submissions are not
  compared.
- `XDSUnknownPatientId`, `XDSPatientIdDoesNotMatch`: the patient is unknown, or differs between documents.
- `UnresolvedReferenceException`, `XDSRegistryDeprecatedDocumentError`: the replaced document is unknown, or is not
  current.
- `FHIRDocumentNotSupported`: an entry is a Bundle instead of a Binary.

Source: IHE MHD, ITI-65 (minimal metadata); IHE ITI TF-3, table 4.2.4.1-2 (error codes).
"""

from __future__ import annotations

import base64
import hashlib
from collections.abc import Iterator, Mapping, Sequence
from dataclasses import replace
from typing import Any, Final

from consilium.formats.fhir.values import codes, parts, text
from consilium.gateway.protocols.rest.outcomes import ElementProblem, ErrorStatus, HttpError
from consilium.gateway.protocols.rest.responses import encode
from consilium.gateway.protocols.writes.requests import WriteRequest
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
        request.index is not None
        and (_is_submission_set(request) or any(MHD in profile for profile in request.bundle_profiles))
        for request in requests
    )


def new_documents(requests: Sequence[WriteRequest]) -> list[WriteRequest]:
    """Return the entries that create a DocumentReference."""
    return [
        request for request in requests if (request.method, request.kind) == ("POST", "DocumentReference")
    ]


def checked_submission(requests: Sequence[WriteRequest]) -> list[WriteRequest]:
    """Check valid entries, and return them with their security labels. This is CPU-heavy. Raises HttpError."""
    _require_submission_set(requests)
    _require_metadata(requests)
    labelled_by_index: dict[int | None, WriteRequest] = {}
    binaries = {name: request for request in requests if request.kind == "Binary" for name in _names(request)}
    for document in new_documents(requests):
        labels = _labels(document.value)
        labelled_by_index[document.index] = _with_labels(document, labels)
        for path, attachment in _attachments(document):
            if (binary := _binary_of(document, path, attachment, binaries)) is None:
                continue
            if binary.index in labelled_by_index:
                raise submission_error(
                    METADATA_ERROR, document, f"{path}.url", "is used by another attachment"
                )
            _require_content(document, path, attachment, binary)
            # The classifier follows this reference, so the document gets the categories of its metadata.
            labelled_by_index[binary.index] = _with_labels(
                binary, labels, securityContext={"reference": document.full_url}
            )
    for binary in (
        request for request in requests if request.kind == "Binary" and request.index not in labelled_by_index
    ):
        raise submission_error("XDSMissingDocumentMetadata", binary, "", "belongs to no DocumentReference")
    return [labelled_by_index.get(request.index, request) for request in requests]


def _is_submission_set(request: WriteRequest) -> bool:
    return request.kind == "List" and any(
        code == "submissionset" for _, code in codes(request.value.get("code"))
    )


def _require_submission_set(requests: Sequence[WriteRequest]) -> None:
    submission_sets = [request for request in requests if _is_submission_set(request)]
    if [request.method for request in submission_sets] != ["POST"]:
        raise submission_error(METADATA_ERROR, None, "", "must create exactly one SubmissionSet")
    urls = [text(extension.get("url")) for extension in parts(submission_sets[0].value.get("extension"))]
    if not any(url.partition("://")[2] == SOURCE_ID.partition("://")[2] for url in urls):
        raise submission_error(
            METADATA_ERROR, submission_sets[0], "extension", f"must have the extension {SOURCE_ID}"
        )


def _require_metadata(requests: Sequence[WriteRequest]) -> None:
    subjects, unique_ids = set(), set()
    for request in requests:
        if request.kind == "Bundle":
            raise submission_error("FHIRDocumentNotSupported", request, "", "must be sent as a Binary")
        if request.kind not in _REQUIRED or not request.value:
            continue
        for name in (element for element in _REQUIRED[request.kind] if element not in request.value):
            raise submission_error(METADATA_ERROR, request, name, "is missing")
        subject = request.value["subject"]
        subjects.add(
            normalise_reference(text(subject.get("reference"))) or _token(subject.get("identifier", {}))
        )
        if len(subjects) > 1:
            raise submission_error(
                "XDSPatientIdDoesNotMatch", request, "subject", "differs from an earlier entry's"
            )
    for request in new_documents(requests):
        if not request.full_url:
            raise submission_error(METADATA_ERROR, request, "", "needs a fullUrl")
        if (unique_id := _token(request.value["masterIdentifier"])) in unique_ids:
            code = "XDSRegistryDuplicateUniqueIdInMessage"
            raise submission_error(code, request, "masterIdentifier", "repeats that of an earlier entry")
        unique_ids.add(unique_id)


def _token(identifier: Mapping[str, Any]) -> str:
    return f"{text(identifier.get('system'))}|{text(identifier.get('value'))}"


def _names(binary: WriteRequest) -> list[str]:
    """Return the URLs by which an attachment can refer to a Binary entry."""
    own_id = binary.id or binary.value.get("id")
    return [normalise_reference(url) for url in (binary.full_url, own_id and f"Binary/{own_id}") if url]


def _attachments(document: WriteRequest) -> Iterator[tuple[str, Mapping[str, Any]]]:
    for index, content in enumerate(document.value["content"]):
        yield f"content[{index}].attachment", content["attachment"]


def _binary_of(
    document: WriteRequest, path: str, attachment: Mapping[str, Any], binaries: Mapping[str, WriteRequest]
) -> WriteRequest | None:
    """Return an attachment's Binary, or None if another server hosts the document."""
    for name in (element for element in ("contentType", "url") if element not in attachment):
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
    for name, is_correct in (
        ("size", attachment.get("size", len(content)) == len(content)),
        ("hash", "hash" not in attachment or base64.b64decode(attachment["hash"]) in hashes),
    ):
        if not is_correct:
            raise submission_error(
                "XDSRepositoryMetadataError", document, f"{path}.{name}", "does not match the document"
            )


def _labels(document: Mapping[str, Any]) -> list[Mapping[str, Any]]:
    label_codings = [
        coding for label in parts(document.get("securityLabel")) for coding in parts(label.get("coding"))
    ]
    return [*document.get("meta", {}).get("security", ()), *label_codings]


def _with_labels(request: WriteRequest, labels: Sequence[Mapping[str, Any]], **elements: Any) -> WriteRequest:
    """Return an entry with more elements, and with labels in `meta.security`, where the classifier reads them."""
    meta = request.value.get("meta", {})
    existing_labels = meta.get("security", [])
    security = list({encode(label): label for label in (*existing_labels, *labels)}.values())
    resource = {**request.value, **elements, **({"meta": {**meta, "security": security}} if security else {})}
    return request if resource == request.value else replace(request, raw=encode(resource), value=resource)
