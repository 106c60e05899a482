"""An EHR opens an application for a patient: it says for whom, and gets a word that the application brings along.

The word opens nothing. Whoever comes with it logs in, and reads what they themselves may read of that patient.

Source: SMART App Launch 2.2.0, app-launch.html#launch-app-ehr-launch, which leaves open how an EHR tells the server.
"""

from __future__ import annotations

import secrets
from typing import Final, NamedTuple

from authlib.common.urls import add_params_to_uri
from authlib.consts import default_json_headers
from authlib.oauth2.rfc6749 import InvalidRequestError, TokenEndpoint, UnauthorizedClientError

from consilium.gateway.smart.clients import KEY_METHOD

LAUNCH_S: Final = 600
LAUNCHES_MAX: Final = 10_000
LAUNCH_BYTES: Final = 24
ENDPOINT: Final = "launch"


class Launch(NamedTuple):
    """For which patient (16 bytes) which application was opened. It may ask again: people reload pages."""

    client: str
    patient: bytes


class LaunchEndpoint(TokenEndpoint):
    """The EHR's own application, which proves itself by its key, names a `patient` and an `app`."""

    ENDPOINT_NAME: Final = ENDPOINT
    CLIENT_AUTH_METHODS: Final = (KEY_METHOD,)

    def create_endpoint_response(self, request):  # type: ignore[no-untyped-def]
        """See the class."""
        client = self.authenticate_endpoint_client(request)
        if not client.client.starts:
            raise UnauthorizedClientError("The application is not registered to open others.")
        opened = self.server.query_client(request.form.get("app", ""))
        if opened is None or not opened.client.launch:
            raise InvalidRequestError("Name an app that is registered with an address to launch it.")
        if request.patient is None:
            raise InvalidRequestError(
                "Name a patient by a record number (system|value), or by their id here."
            )
        word = secrets.token_urlsafe(LAUNCH_BYTES)
        until_ms = self.server.clock_ms() + LAUNCH_S * 1_000
        self.server.launches.add(word, Launch(opened.client_id, request.patient), until_ms)
        url = add_params_to_uri(opened.client.launch, [("iss", self.server.place.fhir), ("launch", word)])
        return 200, {"launch": word, "url": url, "expires_in": LAUNCH_S}, default_json_headers
