"""Serve variants by GA4GH htsget 1.3. A ticket carries its data inline, so no second URL needs authorization."""

from __future__ import annotations

import asyncio
from base64 import b64encode
from typing import Any, Final

import msgspec

from consilium.appkit import PUBLIC, Context, Problem, Request, Response, Role, Route, RouteError, Routes
from consilium.applications.genomes.client.reading import NOTHING_READABLE, Genome, read_genomes, select_vcf
from consilium.applications.genomes.errors import BAD_REQUEST, NOT_FOUND, TOO_LARGE
from consilium.applications.genomes.model.panel import Interval, chromosome_name
from consilium.client import charts

VERSION: Final = "1.3.0"
TICKET_TYPE: Final = f"application/vnd.ga4gh.htsget.v{VERSION}+json; charset=utf-8"
POSITION_MAX: Final = 2**32 - 1

_INDEX_SUFFIXES: Final = (".csi", ".tbi")
_ERRORS: Final = {
    401: "InvalidAuthentication",
    403: "PermissionDenied",
    404: "NotFound",
    413: "PayloadTooLarge",
}
_ERRORS_BY_FIELD: Final = {"format": "UnsupportedFormat", "range": "InvalidRange"}


class Query(msgspec.Struct, frozen=True, forbid_unknown_fields=True, rename="camel"):
    """The parameters of a request. `start` counts from 0, and `end` is exclusive.

    The protocol lets a server return more than `fields`, `tags` and `notags` ask for, and this one returns whole lines.
    """

    format: str = "VCF"
    part: str | None = msgspec.field(default=None, name="class")
    reference_name: str | None = None
    start: int | None = None
    end: int | None = None
    fields: str | None = None
    tags: str | None = None
    notags: str | None = None


async def variants(context: Context, request: Request) -> Response:
    """Return an htsget ticket with the permitted VCF lines in a range. The ledger authorises each request
    separately.
    """
    requested_range, patient_reference, caller = (
        _range_of(request.parameters),
        request.path["id"],
        context.caller,
    )
    # htslib looks for an index beside every URL, which must not appear in the patient's access log.
    patient = (
        None if patient_reference.endswith(_INDEX_SUFFIXES) else await context.account(patient_reference)
    )
    if patient is None:
        raise NOT_FOUND(NOTHING_READABLE)
    requester = charts.Asker(caller.application, caller.is_service)
    genomes = await read_genomes(caller.session, caller.purpose, patient, requester)
    if not await context.visible([patient]):
        raise NOT_FOUND(NOTHING_READABLE)
    other_accounts = list((await context.person(patient)).other_merged)
    # The ledger does not apply one account's block to a merged account.
    other_accounts = sorted(await context.visible(other_accounts, completely=True)) if other_accounts else []
    for account in other_accounts:
        genomes += await read_genomes(caller.session, caller.purpose, account, requester)
    ticket = await asyncio.to_thread(_ticket, genomes, requested_range, request.parameters.part == "header")
    return Response(ticket, patients=[patient, *other_accounts])


async def service_info(context: Context, request: Request) -> Response:
    """Describe the service in the format of GA4GH service-info."""
    institution_name = context.institution_name(context.session.identity) or "Consilium"
    service_description: dict[str, Any] = {
        "id": f"consilium.genomes.{context.session.identity.hex()}",
        "name": f"{institution_name} variants",
        "version": VERSION,
        "organization": {"name": institution_name, "url": context.fhir_url},
        "type": {"group": "org.ga4gh", "artifact": "htsget", "version": VERSION},
        "htsget": {
            "datatype": "variants",
            "formats": ["VCF"],
            "fieldsParameterEffective": False,
            "tagsParametersEffective": False,
        },
    }
    return Response(service_description)


def _range_of(query: Query) -> Interval | None:
    if query.format.upper() != "VCF":
        raise RouteError(BAD_REQUEST("the only supported format is VCF"), field="format")
    if query.part is not None and query != Query(query.format, "header"):
        raise BAD_REQUEST("`class` must be `header`, and can be combined only with `format`")
    if query.reference_name is None:
        if (query.start, query.end) != (None, None):
            raise BAD_REQUEST("`start` and `end` need `referenceName`")
        return None
    start, end = query.start or 0, POSITION_MAX if query.end is None else query.end
    if not (0 <= start <= POSITION_MAX and 0 <= end <= POSITION_MAX):
        raise BAD_REQUEST(f"`start` and `end` must be between 0 and {POSITION_MAX}")
    if start > end:
        raise RouteError(BAD_REQUEST("`start` is greater than `end`"), field="range")
    return Interval(chromosome_name(query.reference_name), start + 1, end)


def _ticket(genomes: list[Genome], requested_range: Interval | None, header_only: bool) -> bytes:
    blocks = zip(
        ("header", "body"), select_vcf(genomes, requested_range, header_only=header_only), strict=True
    )
    urls = [
        {
            "url": f"data:application/vnd.ga4gh.vcf;base64,{b64encode(block_bytes).decode()}",
            "class": block_class,
        }
        for block_class, block_bytes in blocks
        if block_bytes
    ]
    return msgspec.json.encode({"htsget": {"format": "VCF", "urls": urls}})


def _error(problem: Problem) -> Response:
    error_name = _ERRORS.get(problem.status, "InvalidInput" if problem.status < 500 else "InternalError")
    body = {"error": _ERRORS_BY_FIELD.get(problem.field, error_name), "message": problem.message}
    return Response({"htsget": body}, content_type="application/json")


ROUTES: Final = Routes(
    permissions={"read": "Read the variants that patients have permitted."},
    roles={"reader": Role("Genome reader", ("read",))},
    statuses={NOT_FOUND.code: 404, TOO_LARGE.code: 413},
    routes=(
        Route("GET", "variants/service-info", service_info, PUBLIC, "Describe the htsget service."),
        Route(
            "GET",
            "variants/{id}",
            variants,
            "read",
            "Get an htsget ticket with a patient's permitted variants.",
            query=Query,
            produces=TICKET_TYPE,
            render_error=_error,
        ),
    ),
)
