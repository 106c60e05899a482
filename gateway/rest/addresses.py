"""Addresses of the endpoint: what they look like, and what a request was sent to.

Source: FHIR R4 http.html#general.
"""

from __future__ import annotations

import re
from typing import Final

from aiohttp import web

from consilium.ledger.errors import Refused

ROOT: Final = "/fhir"
ID: Final = r"{id:[A-Za-z0-9.\-]{1,64}}"
TYPE: Final = r"{type:[A-Z][A-Za-z]{1,63}}"

BASE: Final = web.AppKey("base", str)
"""The endpoint's public address; empty: the one by which it was called."""

_PATIENT: Final = re.compile(r"[0-9a-f]{32}")


def base_of(request: web.Request) -> str:
    """The endpoint's address as its client knows it, without a slash at the end: `https://…/fhir`."""
    return request.app[BASE] or f"{request.scheme}://{request.host}{ROOT}"


def self_of(request: web.Request) -> str:
    """What the request was sent to, with its query: the `self` link of an answer."""
    return f"{base_of(request)}{request.path_qs.removeprefix(ROOT)}"


def patient_of(text: str) -> bytes:
    """The ledger's id of a patient from that of a resource. Raises Refused `gateway.denied`: to an asker, a patient who
    does not exist is one who may not be read."""
    if not _PATIENT.fullmatch(text):
        raise Refused("gateway.denied")
    return bytes.fromhex(text)
