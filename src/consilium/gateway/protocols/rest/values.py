"""Read and write the typed, non-FHIR JSON that the portal uses."""

from __future__ import annotations

from collections.abc import Mapping
from typing import Any

import msgspec
from aiohttp import web

from consilium.gateway.protocols.rest.request_limits import check_numbers, decode_json
from consilium.gateway.protocols.rest.responses import PRIVATE
from consilium.ledger.errors import Refused


async def read_value[T](request: web.Request, body_type: type[T]) -> T:
    """Decode a request's JSON body as `body_type`. Raises Refused `gateway.bad_request`, `bundle.too_deep`."""
    try:
        return check_numbers(
            decode_json(await request.read(), lambda raw: msgspec.json.decode(raw, type=body_type))
        )
    except msgspec.ValidationError as error:
        raise Refused("gateway.bad_request", str(error)) from None


def private_json_response(
    value: Any, status: int = 200, headers: Mapping[str, str] | None = None
) -> web.Response:
    """Return a JSON response that must not be cached."""
    return web.Response(
        status=status,
        body=msgspec.json.encode(value),
        content_type="application/json",
        headers={**PRIVATE, **(headers or {})},
    )
