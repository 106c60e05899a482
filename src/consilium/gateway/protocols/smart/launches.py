"""SMART EHR launch: the EHR names a patient, and receives a launch token to pass to the application.

The token grants no access. The user still logs in, and reads with their own permissions.

Source: SMART App Launch 2.2.0, app-launch.html#launch-app-ehr-launch, which does not specify this endpoint.
"""

from __future__ import annotations

import secrets
from typing import Final, NamedTuple

from authlib.common.urls import add_params_to_uri
from authlib.oauth2.rfc6749 import InvalidRequestError, JsonResponse, TokenEndpoint, UnauthorizedClientError

from consilium.gateway.protocols.smart.clients import CONFIDENTIAL_METHODS
from consilium.gateway.protocols.smart.encounters import find_encounter

LAUNCH_S: Final = 600
LAUNCHES_MAX: Final = 10_000
LAUNCH_BYTES: Final = 24
ENDPOINT: Final = "launch"


class Launch(NamedTuple):
    """A launch context: the client, the patient (16 bytes) and any encounter's id.

    It is reusable, because users reload pages.
    """

    client: str
    patient: bytes
    encounter: str = ""


class LaunchEndpoint(TokenEndpoint):
    """The endpoint at which an authenticated EHR creates a launch for an `app`, a `patient` and an `encounter`."""

    ENDPOINT_NAME: Final = ENDPOINT
    CLIENT_AUTH_METHODS: Final = CONFIDENTIAL_METHODS

    def create_endpoint_response(self, request):  # type: ignore[no-untyped-def]
        """Create a launch, and return its token and the application's launch URL."""
        client = self.authenticate_endpoint_client(request)
        if not client.client.starts:
            raise UnauthorizedClientError("The application is not registered to launch other applications.")
        launched_app = self.server.query_client(request.form.get("app", ""))
        if launched_app is None or not launched_app.client.launch:
            raise InvalidRequestError(
                "The parameter app must name an application that is registered with a launch URL."
            )
        if request.patient is None:
            raise InvalidRequestError(
                "The parameter patient must be a known record number (system|value) or patient id."
            )
        encounter: str | None = ""
        if "encounter" in request.form:
            encounter = find_encounter(
                self.server.writes, client.client_id, request.patient, request.form["encounter"]
            )
        if encounter is None:
            raise InvalidRequestError(
                "The parameter encounter must be the id or the identifier (system|value) of one of the patient's "
                "Encounters at this endpoint."
            )
        launch_token = secrets.token_urlsafe(LAUNCH_BYTES)
        until_ms = self.server.clock_ms() + LAUNCH_S * 1_000
        self.server.launches.add(
            launch_token,
            Launch(launched_app.client_id, request.patient, encounter),
            until_ms,
            request.patient,
        )
        url = add_params_to_uri(
            launched_app.client.launch, [("iss", self.server.place.fhir), ("launch", launch_token)]
        )
        return JsonResponse({"launch": launch_token, "url": url, "expires_in": LAUNCH_S})
