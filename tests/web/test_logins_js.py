"""A page at work tells a fault that passes from one that does not, and a login that is over from both."""

from __future__ import annotations

import json
from collections.abc import Callable


def test_http_failures_of_the_login_endpoint_map_to_error_codes(run_node: Callable[..., str]) -> None:
    assert json.loads(run_node("logins.mjs")) == {
        "fhir 404": "rpc.remote_error",
        "fhir 413": "rpc.remote_error",
        "fhir 429": "rpc.unreachable",
        "fhir 502": "rpc.unreachable",
        "token 400": "portal.shift_over",
        "token 429": "rpc.unreachable",
        "token 503": "rpc.unreachable",
        "where to log in": "portal.no_endpoint",
        "a login that stands": "a",
        "a login that ended": "portal.shift_over",
    }
