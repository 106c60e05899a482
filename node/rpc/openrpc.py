"""Describe a listener's methods as an OpenRPC document, which the node serves at `GET /openrpc.json`.

OpenRPC reserves the method `rpc.discover` for this document, but released programs expect another answer from it.

Source: the OpenRPC specification, spec.open-rpc.org.
"""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from typing import Any, Final, get_args

import consilium
from consilium.client.rpc.values import json_schemas
from consilium.node.rpc.dispatch import Method
from consilium.node.rpc.result_types import RESULT_TYPES

OPENRPC_PATH: Final = "/openrpc.json"
OPENRPC_VERSION: Final = "1.3.2"
BASIC_METHODS: Final = (
    *("node.status", "node.genesis", "transaction.commit", "transaction.submit", "transaction.wait"),
    *("transaction.get", "receipt.get", "state.get", "identity.resolve", "block.get", "events.list"),
    "events.subscribe",
)
"""The methods that an ordinary client needs. The document lists them first, with the tag `basic`."""

_DESCRIPTIONS: Final = {
    "after": 'Begin after this cursor, by default at the first event. A subscription also accepts "now".',
    "certified": "Whether to wait until the next block certifies the result, which a receipt needs.",
    "did": "A did:consilium identifier, or the did:key of a signing key.",
    "for_outsider": "Answer as if the caller lacked the node's token. Only the kind `state` accepts it.",
    "height": "A block's height, by default the newest. Of the receipts, only the kind `state` accepts it.",
    "id": "The transaction's id, in hexadecimal.",
    "key": "A state key, in hexadecimal. Of the receipts, only the kind `state` accepts it, and requires it.",
    "kind": "What to prove: an outcome (`verdict`), inclusion in a block (`transaction`) or a value (`state`).",
    "kinds": "Return only events of these kinds, such as identity.enrolled.",
    "limit": "The most events to return.",
    "since": "For every kind, the height of a trusted header at which the proof starts, by default the genesis.",
    "subject": "Return only events about this identity or object.",
    "timeout_ms": "How long to wait, in milliseconds.",
    "token": "A signed token that identifies a caller who lacks the node's bearer token.",
    "transaction": "The transaction's id. The kinds `verdict` and `transaction` require it, and `state` rejects it.",
    "transactions": "The signed transactions, each in base64.",
}
"""The descriptions of the basic methods' parameters."""
_REFERENCE_PREFIX: Final = "#/components/schemas/"

Schema = dict[str, Any]


def openrpc_document(methods: Mapping[str, Method]) -> dict[str, Any]:
    """Return the OpenRPC document of a method table."""
    names = [name for name in BASIC_METHODS if name in methods] + sorted(methods.keys() - BASIC_METHODS)
    parameter_types = {name: get_args(methods[name].params) or (methods[name].params,) for name in names}
    result_types = {name: RESULT_TYPES.get(name, Any) for name in names}
    types = [*result_types.values(), *(kind for kinds in parameter_types.values() for kind in kinds)]
    schemas, components = json_schemas(types, _REFERENCE_PREFIX + "{name}")
    schemas_by_type = dict(zip(types, schemas, strict=True))
    descriptions = []
    parameter_components = set()
    for name in names:
        component_names = [
            schemas_by_type[kind]["$ref"].removeprefix(_REFERENCE_PREFIX) for kind in parameter_types[name]
        ]
        parameter_components.update(component_names)
        descriptions.append(
            {
                "name": name,
                "summary": methods[name].summary,
                "tags": [{"name": "basic"}] if name in BASIC_METHODS else [],
                "paramStructure": "by-name",
                "params": _parameters(name, [components[component] for component in component_names]),
                "result": {"name": "result", "schema": schemas_by_type[result_types[name]]},
                "x-privileged": methods[name].privileged or methods[name].is_hidden_without_token,
                "x-websocket": methods[name].websocket,
            }
        )
    return {
        "openrpc": OPENRPC_VERSION,
        "info": {"title": "Consilium node", "version": consilium.__version__},
        "methods": _portable(descriptions),
        "components": {
            "schemas": {
                name: _portable(schema)
                for name, schema in sorted(components.items())
                if name not in parameter_components
            }
        },
    }


def _parameters(method_name: str, variants: Sequence[Schema]) -> list[dict[str, Any]]:
    """List a method's parameters, the required ones first.

    OpenRPC cannot express alternative sets of parameters, so a parameter is required only if every set requires it.
    """
    parameters = []
    for name in dict.fromkeys(name for variant in variants for name in variant["properties"]):
        schemas: list[Schema] = []
        for variant in variants:
            if (schema := variant["properties"].get(name)) is not None and schema not in schemas:
                schemas.append(schema)
        parameters.append(
            {
                "name": name,
                **({"description": _DESCRIPTIONS[name]} if method_name in BASIC_METHODS else {}),
                "required": all(name in variant["required"] for variant in variants),
                "schema": schemas[0] if len(schemas) == 1 else {"anyOf": schemas},
            }
        )
    return sorted(parameters, key=lambda parameter: not parameter["required"])


def _portable(schema: Any) -> Any:
    """Convert schemas to JSON Schema draft 7, which OpenRPC uses, and their patterns from Python's syntax."""
    if isinstance(schema, list):
        return [_portable(element) for element in schema]
    if not isinstance(schema, dict):
        return schema
    converted = {keyword: _portable(value) for keyword, value in schema.items()}
    if isinstance(converted.get("pattern"), str):
        converted["pattern"] = converted["pattern"].replace(r"\A", "^").replace(r"\Z", "$")
    if "prefixItems" in converted:
        converted["items"] = converted.pop("prefixItems")
    return converted
