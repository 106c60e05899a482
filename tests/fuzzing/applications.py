"""Fuzz the applications' routes with schemathesis, from the OpenAPI description that the gateway serves."""

from __future__ import annotations

import schemathesis
from hypothesis.errors import Unsatisfiable
from schemathesis import GenerationMode

from tests.fuzzing import values
from tests.fuzzing.client import Client
from tests.fuzzing.gateway import send_variant
from tests.fuzzing.hospital import SERVICE, Request


def fuzz(client: Client, count: int) -> None:
    """Send `count` requests that match each route's schemas, some that do not, and a damaged copy of each."""
    rng = client.rng
    _, description = client.send("openapi", Request("GET", "/apps/openapi.json"))
    schema = schemathesis.openapi.from_dict(description)
    schema.config.generation.update(with_security_parameters=False)
    for path, operations in description["paths"].items():
        for method, operation in operations.items():
            has_query = any(parameter["in"] == "query" for parameter in operation["parameters"])
            body_types = operation.get("requestBody", {}).get("content", {})
            if not has_query and "schema" not in body_types.get("application/json", {}):
                continue  # The description says nothing about the input, so only `gateway.fuzz` sends requests.
            cases = []
            for mode, mode_count in ((GenerationMode.POSITIVE, count), (GenerationMode.NEGATIVE, count // 5)):
                if mode_count:
                    strategy = schema[path][method].as_strategy(mode, headers={"Idempotency-Key": "unused"})
                    try:
                        cases += values.examples(strategy, mode_count, rng)
                    except Unsatisfiable:  # Some schemas accept everything, so that no request violates them.
                        assert mode is GenerationMode.NEGATIVE
            for case in cases:
                body = case.body if isinstance(case.body, dict | list) else None
                if b"://" in values.encode([body, case.query]):
                    continue
                query = client.plausible(dict(case.query or {}))
                request = Request(
                    method.upper(),
                    client.path(path),
                    [(name, _text(item)) for name, value in query.items() for item in _items(value)],
                    client.plausible(body),
                    user=rng.choice(
                        [SERVICE, *client.hospital.staff[:1] * 2, rng.choice(client.hospital.staff)]
                    ),
                )
                route = f"{request.method} {path}"
                client.send(route, request)
                send_variant(client, route, request)


def _items(value: object) -> list[object]:
    return value if isinstance(value, list) else [] if value is None else [value]


def _text(value: object) -> str:
    return str(value).lower() if isinstance(value, bool) else str(value)
