"""Read a FHIR JSON file that holds a Bundle or a single resource.

A transaction with an unsupported request is rejected as a whole, as FHIR requires. In other Bundle types, an
invalid entry affects only itself.

Sources: FHIR R4 bundle.html, http.html#transaction.
"""

from __future__ import annotations

from collections.abc import Iterator, Mapping, Sequence
from typing import Any, Final, TypeGuard

from consilium.formats.fhir.strict_json import BYTE_ORDER_MARK, original_resources, read_json
from consilium.ingest.readers import reference_names
from consilium.ingest.readers.content import Content
from consilium.ingest.readers.reader import Document, Resource
from consilium.ingest.validation.bundle import JSON_DEPTH_MAX, LIMITS
from consilium.ingest.validation.conditions import condition_of
from consilium.ingest.validation.problems import Problem, refuse, shown
from consilium.ingest.validation.structure import check_element
from consilium.ledger.errors import Refused

RECORD_BUNDLE_TYPES: Final = frozenset(
    {
        *("batch", "batch-response", "collection", "document", "message", "searchset"),
        *("transaction", "transaction-response"),
    }
)
_REQUEST_BUNDLE_TYPES: Final = frozenset({"batch", "transaction"})
_SUPPORTED_METHODS: Final = ("POST", "PUT")
_OUTCOME: Final = "OperationOutcome"


class FhirJson:
    """The reader for FHIR JSON."""

    name: Final = "FHIR JSON"

    def is_form_of(self, content: Content) -> bool:
        """Return whether the content starts like JSON."""
        return content.beginning.startswith(("{", "[")) and not content.beginning.startswith("{\\rtf")

    def read(self, content: Content) -> Iterator[Document]:
        """Yield the file's single document."""
        yield read_document(content.whole_text())


def read_document(raw: bytes, location: str = "") -> Document:
    """Parse a Bundle or resource. `location` is its location in the file, for messages. Raises Refused `bundle.*`."""
    document = read_json(raw, JSON_DEPTH_MAX, LIMITS.values_max)
    if (
        isinstance(document, list)
        and document
        and isinstance(document[0], dict)
        and "resourceType" in document[0]
    ):
        message = "it is a JSON list of resources: put each on its own line, and name the file .ndjson"
        raise Refused("bundle.other_format", message)
    if not isinstance(document, dict):
        raise Refused("bundle.not_bundle", "the document is not a JSON object")
    resource_type = document.get("resourceType")
    if not isinstance(resource_type, str):
        reason = (
            f"its resourceType is {shown(resource_type)}"
            if resource_type is not None
            else "it has no resourceType"
        )
        raise Refused("bundle.not_bundle", reason)
    if resource_type != "Bundle":
        resource_bytes = raw.removeprefix(BYTE_ORDER_MARK).strip(b" \t\r\n")
        return Document([Resource(resource_bytes, location or resource_type, None, document)], is_part=True)
    location_prefix = f"{location} " if location else ""
    items = list(_entries(raw, document, location_prefix))
    warnings = [
        Problem("bundle.malformed", path, reason, place=location) for path, reason in _bundle_faults(document)
    ]
    return Document(items, remarks=tuple(warnings))


def _entries(raw: bytes, bundle: Mapping[str, Any], location_prefix: str) -> Iterator[Resource | Problem]:
    bundle_type = bundle.get("type")
    if "type" in bundle and bundle_type not in RECORD_BUNDLE_TYPES:
        advice = (
            "export the current chart, not its history"
            if bundle_type == "history"
            else "use a Bundle type that holds records, such as collection"
        )
        raise Refused("bundle.not_transaction", f"its type is {shown(bundle_type)}: {advice}")
    entries: Any = bundle.get("entry", [])
    if not isinstance(entries, list) or not all(isinstance(entry, dict) for entry in entries):
        raise refuse([Problem("bundle.malformed", "Bundle.entry", "is not a list of objects")])
    if not entries:
        raise Refused("bundle.empty", "the bundle has no entries")
    if len(entries) > LIMITS.entries_max:
        message = (
            f"the bundle has {len(entries)} entries; the limit is {LIMITS.entries_max}. "
            "As NDJSON there may be more"
        )
        raise Refused("bundle.oversized", message)
    if bundle_type in _REQUEST_BUNDLE_TYPES:
        request_problems = list(
            _request_problems(entries, location_prefix, is_transaction=bundle_type == "transaction")
        )
        if request_problems:
            raise refuse(request_problems)
    for index, (entry, original) in enumerate(zip(entries, original_resources(raw), strict=True)):
        location = f"{location_prefix}entry[{index}]"
        full_url = entry.get("fullUrl") if isinstance(entry.get("fullUrl"), str) else None
        resource = entry.get("resource")
        if isinstance(resource, dict) and resource.get("resourceType") == _OUTCOME:
            continue  # An OperationOutcome describes the search and is not a record.
        if _is_nested_searchset(bundle_type, resource):
            if resource.get("entry"):
                yield from _entries(original, resource, f"{location} ")
            continue
        if isinstance(resource, dict):
            condition = condition_of(entry.get("request")) if bundle_type in _REQUEST_BUNDLE_TYPES else None
            yield Resource(original, location, full_url, resource, condition=condition)
        elif "response" not in entry:
            yield Problem(
                "bundle.malformed", "", "has no resource to record", full_url=full_url, place=location
            )


def _is_nested_searchset(bundle_type: Any, resource: Any) -> TypeGuard[dict[str, Any]]:
    """Return whether an entry is a nested searchset to unpack. In a transaction or batch, it is recorded as it is."""
    is_bundle = isinstance(resource, dict) and resource.get("resourceType") == "Bundle"
    return is_bundle and bundle_type not in _REQUEST_BUNDLE_TYPES and resource.get("type") == "searchset"


def _request_problems(
    entries: Sequence[Mapping[str, Any]], location_prefix: str, *, is_transaction: bool
) -> Iterator[Problem]:
    """Yield the unsupported or conflicting requests in a transaction or batch."""
    indexes_by_url: dict[str, int] = {}
    indexes_by_id: dict[str, int] = {}
    for index, entry in enumerate(entries):
        reason = _request_error(entry) or (
            _duplicate_error(entry, index, indexes_by_url, indexes_by_id) if is_transaction else None
        )
        if reason is not None:
            url = entry.get("fullUrl") if isinstance(entry.get("fullUrl"), str) else None
            yield Problem(
                "bundle.malformed", "", reason, full_url=url, place=f"{location_prefix}entry[{index}]"
            )


def _request_error(entry: Mapping[str, Any]) -> str | None:
    request, resource = entry.get("request"), entry.get("resource")
    method = request.get("method") if isinstance(request, dict) else None
    if method is not None and method not in _SUPPORTED_METHODS:
        return f"asks for {shown(method)}: the importer supports only POST and PUT"
    if not isinstance(resource, dict):
        return "has no resource to record"
    try:
        condition_of(request)
    except ValueError as error:
        return str(error)
    return None


def _duplicate_error(
    entry: Mapping[str, Any], index: int, indexes_by_url: dict[str, int], indexes_by_id: dict[str, int]
) -> str | None:
    """Return an error message if an entry repeats an earlier fullUrl or id, which a transaction forbids."""
    url, resource = entry.get("fullUrl"), entry["resource"]
    if isinstance(url, str):
        first_index = indexes_by_url.setdefault(reference_names.normalise_reference(url), index)
        if first_index != index:
            return f"has the fullUrl of entry[{first_index}] again (bdl-7)"
    if isinstance(resource.get("id"), str):
        reference = f"{resource.get('resourceType')}/{resource['id']}"
        first_index = indexes_by_id.setdefault(reference, index)
        if first_index != index:
            return (
                f"is {reference:.80} again, as entry[{first_index}]: a transaction cannot repeat a resource. Remove "
                "the outdated one"
            )
    return None


def _bundle_faults(bundle: Mapping[str, Any]) -> list[tuple[str, str]]:
    """Validate the Bundle's own elements, without its resources."""
    bare_entries = [
        {name: part for name, part in entry.items() if name != "resource"} or {"id": "bare"}
        for entry in bundle["entry"]
    ]
    return check_element({**bundle, "entry": bare_entries}, "Bundle").faults
