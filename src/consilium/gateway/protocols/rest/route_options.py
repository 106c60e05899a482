"""Per-route overrides of the middleware's defaults."""

from __future__ import annotations

from collections.abc import Mapping
from typing import Final, NamedTuple

from aiohttp import web

from consilium.appkit.policy.operations import OperationClass


class RouteOptions(NamedTuple):
    """A route's own timeout (0 for the default), and whether any web origin or a patient's application may call it.

    `application` names the application that declares the route.
    """

    timeout_s: float = 0.0
    allows_any_origin: bool = False
    allows_patient_apps: bool = False
    application: str = ""
    operation_class: OperationClass | None = None


ROUTE_OPTIONS: Final = web.AppKey[Mapping[object, RouteOptions]]("route options")
"""The options by handler."""
_DEFAULT: Final = RouteOptions()


def options_of(request: web.Request) -> RouteOptions:
    """Return the options of a request's route."""
    return request.app.get(ROUTE_OPTIONS, {}).get(request.match_info.handler, _DEFAULT)
