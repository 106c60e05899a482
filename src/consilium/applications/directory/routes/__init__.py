"""The directory's public FHIR base, `/apps/directory/fhir`, which needs no login."""

from __future__ import annotations

import asyncio
from typing import Final, NamedTuple

import msgspec

from consilium.appkit import PUBLIC, Context, Request, Response, Route, RouteError, Routes
from consilium.applications.directory.client import catalogue
from consilium.applications.directory.errors import NOT_FOUND
from consilium.applications.directory.formats.listing import Resource
from consilium.applications.directory.routes import fhir
from consilium.formats import dates
from consilium.ledger.api import Refused

FHIR_JSON: Final = "application/fhir+json"
_PUBLISHED: Final = {"Cache-Control": "max-age=300"}
"""Tells clients how often to poll (SMART Scheduling Links, "Performance Considerations")."""
_ENCODER: Final = msgspec.json.Encoder(decimal_format="number")


class Snapshot(NamedTuple):
    """The directory's resources as of one block."""

    time_ms: int
    resources: list[Resource]


async def _snapshot(context: Context) -> Snapshot:
    """Return the current resources. Anyone can call the routes, so the gateway loads them at most once per block."""
    state, time_ms = context.state, await context.session.tip_ms()
    async with state.setdefault("lock", asyncio.Lock()):
        if "snapshot" not in state or state["snapshot"].time_ms < time_ms:
            time_ms = await context.session.tip_ms()
            listings = await catalogue.listings(context.session)
            resources = await asyncio.to_thread(
                lambda: [
                    resource
                    for listing in listings
                    for resource in fhir.resources_of(listing, context.portal_url)
                ]
            )
            state["snapshot"] = Snapshot(time_ms, resources)
        snapshot: Snapshot = state["snapshot"]
    return snapshot


def _type_of(request: Request) -> str:
    if (resource_type := request.path["type"]) not in fhir.TYPES:
        raise NOT_FOUND(f"the supported resource types are {', '.join(fhir.TYPES)}")
    return resource_type


async def metadata(context: Context, _request: Request) -> Resource:
    """Return the CapabilityStatement."""
    return fhir.capabilities(f"{context.base_url}/fhir", await context.session.tip_ms())


async def search(context: Context, request: Request) -> Resource:
    """Search one resource type."""
    resource_type, snapshot = _type_of(request), await _snapshot(context)
    return await context.search_public(
        snapshot.resources, resource_type, request.query, f"{context.base_url}/fhir"
    )


async def read(context: Context, request: Request) -> Resource:
    """Read one resource."""
    type_and_id = _type_of(request), request.path["id"]
    for resource in (await _snapshot(context)).resources:
        if (resource["resourceType"], resource["id"]) == type_and_id:
            return resource
    raise NOT_FOUND(f"no {type_and_id[0]} has this id")


async def bulk_publish(context: Context, request: Request) -> Response:
    """Return the manifest of SMART Scheduling Links.

    Its files are always complete. A polling client may still send `_since`, so the manifest names it as ignored.
    """
    if unknown_names := sorted(request.query.keys() - {"_since", "_format", "_pretty"}):
        raise RouteError(Refused("cli.bad_value", f"{unknown_names[0][:100]}: unknown parameter"), 400)
    manifest = {
        "transactionTime": dates.format_instant((await _snapshot(context)).time_ms),
        "request": f"{context.base_url}/fhir/$bulk-publish",
        "requiresAccessToken": False,
        "output": [
            {"type": resource_type, "url": f"{context.base_url}/bulk/{resource_type}.ndjson"}
            for resource_type in fhir.TYPES
        ],
        "error": [],
        **({"extension": {"ignoredParameters": sorted(request.query)}} if request.query else {}),
    }
    return Response(manifest, headers=_PUBLISHED)


async def bulk_file(context: Context, request: Request) -> Response:
    """Return all resources of one type, one on each line."""
    resource_type, snapshot = _type_of(request), await _snapshot(context)
    lines = await asyncio.to_thread(
        lambda: _ENCODER.encode_lines(fhir.bulk_resources(snapshot.resources, resource_type))
    )
    return Response(lines, headers=_PUBLISHED)


ROUTES: Final = Routes(
    permissions={},
    statuses={NOT_FOUND.code: 404},
    routes=(
        Route("GET", "fhir/metadata", metadata, PUBLIC, "Describe the FHIR base.", produces=FHIR_JSON),
        Route("GET", "fhir/$bulk-publish", bulk_publish, PUBLIC, "List the files of resources and slots."),
        Route("GET", "fhir/{type}", search, PUBLIC, "Search the directory.", produces=FHIR_JSON),
        Route("GET", "fhir/{type}/{id}", read, PUBLIC, "Read a resource.", produces=FHIR_JSON),
        Route(
            "GET",
            "bulk/{type}.ndjson",
            bulk_file,
            PUBLIC,
            "Download all resources of one type.",
            produces="application/fhir+ndjson",
        ),
    ),
)
