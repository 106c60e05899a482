"""Generate the OpenAPI description of the applications' routes. The CapabilityStatement lists the FHIR operations.

Source: OpenAPI Specification 3.1.0.
"""

from __future__ import annotations

import re
from collections.abc import Mapping
from typing import Any, Final

import msgspec

import consilium
from consilium.appkit.routes import PUBLIC, Route, Routes, permissions_of
from consilium.gateway.protocols.applications.context import APPS
from consilium.gateway.protocols.applications.serving import KEY_CHARS_MAX, KEY_HEADER, is_write
from consilium.gateway.protocols.smart.scopes import PERMISSION

_SCHEMAS: Final = "#/components/schemas/"
_KEY_PARAMETER: Final = {
    "name": KEY_HEADER,
    "in": "header",
    "description": "A retry with the same key has no second effect, and receives the first response.",
    "schema": {"type": "string", "minLength": 1, "maxLength": KEY_CHARS_MAX},
}


def describe(applications: Mapping[str, Routes], origin: str) -> dict[str, Any]:
    """Return the OpenAPI document. `origin` is the gateway's public URL without `/fhir`."""
    paths: dict[str, dict[str, Any]] = {}
    schemas: dict[str, Any] = {}
    for application, application_routes in applications.items():
        routes = [route for route in application_routes.routes if isinstance(route, Route)]
        types = [route_type for route in routes for route_type in (route.body, route.query, route.returns)]
        # Each application has its own namespace, because two of them may use the same name for a type.
        type_schemas, components = msgspec.json.schema_components(
            types, ref_template=f"{_SCHEMAS}{application}.{{name}}"
        )
        type_schemas, components = _with_ecma_patterns(type_schemas), _with_ecma_patterns(components)
        schemas |= {f"{application}.{name}": schema for name, schema in components.items()}
        for index, route in enumerate(routes):
            body, query, returns = type_schemas[3 * index : 3 * index + 3]
            query = schemas[query["$ref"].removeprefix(_SCHEMAS)] if route.query else {}
            operation = _operation(application, route, body, query, returns if route.returns else {})
            paths.setdefault(f"{APPS}/{application}/{route.path}", {})[route.method.lower()] = operation
    return {
        "openapi": "3.1.0",
        "info": {"title": "Consilium applications", "version": consilium.__version__},
        "servers": [{"url": origin}],
        "paths": paths,
        "components": {"schemas": schemas, "securitySchemes": {"smart": _security(applications, origin)}},
    }


_ECMA_ANCHORS = {r"\A": "^", r"\Z": "$"}


def _with_ecma_patterns(schema: Any) -> Any:
    """Replace Python's end anchor with `$`, because JSON Schema's ECMA-262 patterns read it as the letter Z."""
    if isinstance(schema, list | tuple):
        return [_with_ecma_patterns(subschema) for subschema in schema]
    if not isinstance(schema, dict):
        return schema
    converted_schema = {name: _with_ecma_patterns(value) for name, value in schema.items()}
    if isinstance(pattern := converted_schema.get("pattern"), str):
        converted_schema["pattern"] = re.sub(
            r"\\.", lambda escape: _ECMA_ANCHORS.get(escape[0], escape[0]), pattern
        )
    return converted_schema


def _operation(
    application: str,
    route: Route,
    body_schema: dict[str, Any],
    query_schema: dict[str, Any],
    response_schema: dict[str, Any],
) -> dict[str, Any]:
    parameters: list[dict[str, Any]] = [
        {"name": name, "in": "path", "required": True, "schema": {"type": "string"}}
        for name in re.findall(r"\{(\w+)\}", route.path)
    ]
    parameters += [
        {"name": name, "in": "query", "required": name in query_schema.get("required", ()), "schema": schema}
        for name, schema in query_schema.get("properties", {}).items()
    ]
    success: dict[str, Any] = {"description": "The request succeeded."}
    if route.status != 204:
        success["content"] = {route.produces: {"schema": response_schema} if response_schema else {}}
    error: dict[str, Any] = {"description": "The request failed."}
    if route.render_error is None:
        error = {
            "description": "An OperationOutcome describes the error.",
            "content": {"application/fhir+json": {}},
        }
    scopes = [f"{PERMISSION}{application}.{name}" for name in permissions_of(route) if name != PUBLIC]
    operation = {
        "operationId": re.sub(
            r"[^A-Za-z0-9]+", "_", f"{application} {route.method.lower()} {route.path}"
        ).strip("_"),
        "tags": [application],
        "summary": route.summary,
        "parameters": [*parameters, *([_KEY_PARAMETER] if is_write(route) else [])],
        "responses": {str(route.status): success, "default": error},
        "security": [{"smart": [scope]} for scope in scopes],
    }
    content: dict[str, Any] = {media_type: {} for media_type in route.accepts}
    if route.body is not None:
        content["application/json"] = {"schema": body_schema}
    if content:
        limit = f"At most {route.bytes_max} bytes."
        operation["requestBody"] = {"description": limit, "required": True, "content": content}
    return operation


def _security(applications: Mapping[str, Routes], origin: str) -> dict[str, Any]:
    scopes = {
        f"{PERMISSION}{application}.{name}": description
        for application, application_routes in applications.items()
        for name, description in application_routes.permissions.items()
    }
    flow = {"tokenUrl": f"{origin}/smart/token", "scopes": scopes}
    return {
        "type": "oauth2",
        "description": "A backend service authenticates with a signed JWT. A person also needs a staff role.",
        "flows": {
            "clientCredentials": flow,
            "authorizationCode": {"authorizationUrl": f"{origin}/smart/authorize", **flow},
        },
    }
