"""The rules for retrieving a shared document, which is a Binary whose security context is a DocumentReference.

Source: IHE MHD, ITI-68.
"""

from __future__ import annotations

from aiohttp import hdrs, web

from consilium.formats.fhir.values import parts, text
from consilium.gateway.protocols.rest.outcomes import ErrorStatus, HttpError
from consilium.gateway.protocols.rest.responses import accepted_ranges
from consilium.gateway.shared.charts.chart import Entry, OpenChart


def metadata_id(binary: Entry) -> str:
    """Return the id of a shared document's DocumentReference, or an empty string for any other Binary."""
    references = [text(context.get("reference")) for context in parts(binary.resource.get("securityContext"))]
    resource_type, _, identifier = "".join(references).partition("/")
    return identifier if resource_type == "DocumentReference" else ""


def require_current(binary: Entry, chart: OpenChart) -> None:
    """Raise Refused `gateway.deleted` if a shared document has been replaced or withdrawn."""
    for newest_version in chart.versions("DocumentReference", metadata_id(binary))[:1]:
        if newest_version.deleted or newest_version.resource.get("status") != "current":
            remedy = "Search for the patient's current documents. The Binary's history still has this one."
            raise HttpError(
                "gateway.deleted", "the document is deprecated", ErrorStatus(410, "deleted"), (), remedy
            )


def is_sent_as_resource(request: web.Request, binary: Entry, *, accepts_fhir: bool) -> bool:
    """Return whether to wrap a shared document in a Binary. Raises Refused `gateway.no_format`."""
    media_type = text(binary.resource.get("contentType")).partition(";")[0].strip().lower()
    accepted_types = {media_range.partition(";")[0].lower() for media_range in accepted_ranges(request)}
    if media_type in accepted_types and "_format" not in request.query:
        return False
    if not accepts_fhir and accepted_types.isdisjoint(("*/*", f"{media_type.partition('/')[0]}/*")):
        detail = f"Accept: {request.headers.get(hdrs.ACCEPT, '')[:100]}"
        remedy = "Accept the contentType in the DocumentReference, or a FHIR format."
        raise HttpError("gateway.no_format", detail, ErrorStatus(406, "not-supported"), (), remedy)
    return accepts_fhir
