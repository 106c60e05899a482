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

HOLDING: Final = frozenset(
    {
        *("batch", "batch-response", "collection", "document", "message", "searchset"),
        *("transaction", "transaction-response"),
    }
)
_ASKING: Final = frozenset({"batch", "transaction"})
_RECORDING: Final = ("POST", "PUT")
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


def read_document(raw: bytes, place: str = "") -> Document:
    """Parse a Bundle or resource. `place` is its location in the file, for messages. Raises Refused `bundle.*`."""
    value = read_json(raw, JSON_DEPTH_MAX, LIMITS.values_max)
    if isinstance(value, list) and value and isinstance(value[0], dict) and "resourceType" in value[0]:
        told = "it is a JSON list of resources: put each on its own line, and name the file .ndjson"
        raise Refused("bundle.other_format", told)
    if not isinstance(value, dict):
        raise Refused("bundle.not_bundle", "the document is not a JSON object")
    kind = value.get("resourceType")
    if not isinstance(kind, str):
        said = f"its resourceType is {shown(kind)}" if kind is not None else "it has no resourceType"
        raise Refused("bundle.not_bundle", said)
    if kind != "Bundle":
        alone = raw.removeprefix(BYTE_ORDER_MARK).strip(b" \t\r\n")
        return Document([Resource(alone, place or kind, None, value)], is_part=True)
    before = f"{place} " if place else ""
    items = list(_entries(raw, value, before))
    odd = [Problem("bundle.malformed", path, reason, place=place) for path, reason in _around(value)]
    return Document(items, remarks=tuple(odd))


def _entries(raw: bytes, bundle: Mapping[str, Any], before: str) -> Iterator[Resource | Problem]:
    kind = bundle.get("type")
    if "type" in bundle and kind not in HOLDING:
        way = (
            "export the current chart, not its history"
            if kind == "history"
            else "use a Bundle type that holds records, such as collection"
        )
        raise Refused("bundle.not_transaction", f"its type is {shown(kind)}: {way}")
    items: Any = bundle.get("entry", [])
    if not isinstance(items, list) or not all(isinstance(item, dict) for item in items):
        raise refuse([Problem("bundle.malformed", "Bundle.entry", "is not a list of objects")])
    if not items:
        raise Refused("bundle.empty", "the bundle has no entries")
    if len(items) > LIMITS.entries_max:
        told = f"the bundle has {len(items)} entries; the limit is {LIMITS.entries_max}. As NDJSON there may be more"
        raise Refused("bundle.oversized", told)
    if kind in _ASKING:
        wrong = list(_wrongly_asked(items, before, whole=kind == "transaction"))
        if wrong:
            raise refuse(wrong)
    for index, (item, original) in enumerate(zip(items, original_resources(raw), strict=True)):
        place = f"{before}entry[{index}]"
        full_url = item.get("fullUrl") if isinstance(item.get("fullUrl"), str) else None
        resource = item.get("resource")
        if isinstance(resource, dict) and resource.get("resourceType") == _OUTCOME:
            continue  # An OperationOutcome describes the search and is not a record.
        if _is_answer(kind, resource):
            if resource.get("entry"):
                yield from _entries(original, resource, f"{place} ")
            continue
        if isinstance(resource, dict):
            condition = condition_of(item.get("request")) if kind in _ASKING else None
            yield Resource(original, place, full_url, resource, condition=condition)
        elif "response" not in item:
            yield Problem("bundle.malformed", "", "has no resource to record", full_url=full_url, place=place)


def _is_answer(kind: Any, resource: Any) -> TypeGuard[dict[str, Any]]:
    """Return whether an entry is a nested searchset to unpack. In a transaction or batch, it is recorded as it is."""
    is_bundle = isinstance(resource, dict) and resource.get("resourceType") == "Bundle"
    return is_bundle and kind not in _ASKING and resource.get("type") == "searchset"


def _wrongly_asked(items: Sequence[Mapping[str, Any]], before: str, *, whole: bool) -> Iterator[Problem]:
    """Yield the unsupported or conflicting requests in a transaction or batch."""
    urls: dict[str, int] = {}
    ids: dict[str, int] = {}
    for index, item in enumerate(items):
        reason = _wrong(item) or (_again(item, index, urls, ids) if whole else None)
        if reason is not None:
            url = item.get("fullUrl") if isinstance(item.get("fullUrl"), str) else None
            yield Problem("bundle.malformed", "", reason, full_url=url, place=f"{before}entry[{index}]")


def _wrong(item: Mapping[str, Any]) -> str | None:
    request, resource = item.get("request"), item.get("resource")
    method = request.get("method") if isinstance(request, dict) else None
    if method is not None and method not in _RECORDING:
        return f"asks for {shown(method)}: the importer supports only POST and PUT"
    if not isinstance(resource, dict):
        return "has no resource to record"
    try:
        condition_of(request)
    except ValueError as error:
        return str(error)
    return None


def _again(item: Mapping[str, Any], index: int, urls: dict[str, int], ids: dict[str, int]) -> str | None:
    """Return an error message if an entry repeats an earlier fullUrl or id, which a transaction forbids."""
    url, resource = item.get("fullUrl"), item["resource"]
    if isinstance(url, str):
        first = urls.setdefault(reference_names.normalise_reference(url), index)
        if first != index:
            return f"has the fullUrl of entry[{first}] again (bdl-7)"
    if isinstance(resource.get("id"), str):
        called = f"{resource.get('resourceType')}/{resource['id']}"
        first = ids.setdefault(called, index)
        if first != index:
            return (
                f"is {called:.80} again, as entry[{first}]: a transaction cannot repeat a resource. Remove "
                "the outdated one"
            )
    return None


def _around(bundle: Mapping[str, Any]) -> list[tuple[str, str]]:
    """Validate the Bundle's own elements, without its resources."""
    bare = [
        {name: part for name, part in item.items() if name != "resource"} or {"id": "bare"}
        for item in bundle["entry"]
    ]
    return check_element({**bundle, "entry": bare}, "Bundle").faults
