"""Routes for the token, introspection, revocation and launch endpoints.

Source: RFC 6749, section 5.2; RFC 7009; RFC 7662.
"""

from __future__ import annotations

import math
from collections.abc import Mapping
from functools import partial
from typing import Final

import msgspec
from aiohttp import hdrs, web
from authlib.oauth2 import OAuth2Error
from authlib.oauth2.rfc6749 import InvalidClientError
from joserfc.jwk import KeySet

from consilium.client.session import Session
from consilium.formats import signed_tokens
from consilium.gateway.protocols.smart.client_authentication import basic_credentials, require_one_method
from consilium.gateway.protocols.smart.client_registry import Clients
from consilium.gateway.protocols.smart.error_descriptions import sanitise_description
from consilium.gateway.protocols.smart.keysets import Fetcher, key_set
from consilium.gateway.protocols.smart.launches import ENDPOINT as LAUNCH
from consilium.gateway.protocols.smart.login_checks import LoginChecks
from consilium.gateway.protocols.smart.logins import require_plain
from consilium.gateway.protocols.smart.oauth import OAuthResponse, Request
from consilium.gateway.protocols.smart.offline_access import has_left
from consilium.gateway.protocols.smart.patient_apps import PatientApps
from consilium.gateway.protocols.smart.patients import Patients
from consilium.gateway.protocols.smart.routes.http_adapters import (
    Handler,
    form_parameters,
    to_http_response,
    unavailable,
)
from consilium.gateway.protocols.smart.server import Server
from consilium.gateway.protocols.smart.session_keys import SessionKeyManager
from consilium.gateway.protocols.smart.store import Token
from consilium.ledger.errors import Refused
from consilium.runtime.rate_limit import RateLimiter

TOKENS_PER_MINUTE_MAX: Final = 300
"""The rate limit per client and IP address."""
TOKEN: Final = "token"
INTROSPECTION: Final = "introspection"
REVOCATION: Final = "revocation"


class Applications:
    """Handles clients' OAuth requests."""

    def __init__(
        self,
        server: Server,
        clients: Clients,
        session_keys: SessionKeyManager,
        patients: Patients,
        fetcher: Fetcher,
        patient_apps: PatientApps,
        institution: Session,
        login_checks: LoginChecks | None = None,
    ) -> None:
        self._login_checks = login_checks
        self._institution = institution
        self._server = server
        self._clients = clients
        self._session_keys = session_keys
        self._patients = patients
        self._fetcher = fetcher
        self._patient_apps = patient_apps
        self._database = server.store.database
        self._rate_limiter = RateLimiter(TOKENS_PER_MINUTE_MAX, name="tokens", clock_ms=server.clock_ms)

    def routes(self) -> list[web.RouteDef]:
        """Return the routes."""
        return [
            web.post("/smart/token", self._handler_for(TOKEN)),
            web.post("/smart/introspect", self._handler_for(INTROSPECTION)),
            web.post("/smart/revoke", self._handler_for(REVOCATION)),
            web.post("/smart/launch", self._handler_for(LAUNCH)),
        ]

    def _handler_for(self, endpoint: str) -> Handler:
        async def handle(request: web.Request) -> web.StreamResponse:
            try:
                return to_http_response(await self._answer(endpoint, request))
            except OAuth2Error as error:
                return to_http_response(self._server.handle_error_response(None, error))
            except Refused as refusal:
                return unavailable(refusal)

        return handle

    async def _answer(self, endpoint: str, request: web.Request) -> OAuthResponse:
        form = await form_parameters(request)
        require_plain(form)
        require_one_method(request.headers, form)
        client_id, header = _claimed_client(request.headers, form)
        if (
            not client_id and endpoint == TOKEN
        ):  # Otherwise all public clients that refresh would share one limit.
            stored_token = await self._find_token(form.get("refresh_token", ""))
            client_id = "" if stored_token is None else stored_token.grant.client
        wait_s = math.ceil(self._rate_limiter.take((request.remote, client_id)))
        if wait_s:
            description = f"The limit is {TOKENS_PER_MINUTE_MAX} requests a minute. Try again later."
            return OAuthResponse(
                429,
                {"error": "temporarily_unavailable", "error_description": description},
                ((hdrs.RETRY_AFTER, str(wait_s)),),
            )
        oauth_request = Request(
            "POST",
            f"{self._server.place.issuer}/{endpoint}",
            request.headers,
            form,
            await self._keys_of(client_id, header) if "client_assertion" in form else None,
            await self._patients.find(form.get("patient", ""), may_be_queued=True)
            if endpoint == LAUNCH
            else None,
        )
        revoked_practitioner = (
            await self._practitioner_of(form.get("token", "")) if endpoint == REVOCATION else None
        )
        if endpoint != REVOCATION:
            await self._revoke_if_ended(form.get("refresh_token" if endpoint == TOKEN else "token", ""))
        if endpoint == TOKEN:
            response = await self._server.transact(partial(self._server.create_token_response, oauth_request))
        else:
            response = await self._server.transact(
                partial(self._server.create_endpoint_response, endpoint, oauth_request)
            )
        if revoked_practitioner is not None:
            await self._session_keys.end(revoked_practitioner)
        return response

    async def _revoke_if_ended(self, token: str) -> None:
        """Revoke a token's grant if the ledger or the identity provider has ended the access behind it.

        The ledger can end the grant of a patient's app, and a staff member's offline grant.
        """
        if (stored_token := await self._find_token(token)) is None:
            return
        grant = stored_token.grant
        if self._login_checks is not None:
            await self._login_checks.note_use(grant)
        if grant.guest_key:
            await self._patient_apps.session(grant)
        elif grant.is_offline and await has_left(self._institution, grant.practitioner):
            await self._database.run(self._server.store.end, grant)
            await self._session_keys.end(grant.practitioner)

    async def _find_token(self, token: str) -> Token | None:
        return await self._database.query(self._server.store.token, token) if token else None

    async def _practitioner_of(self, token: str) -> bytes | None:
        stored_token = await self._find_token(token)
        return None if stored_token is None else stored_token.grant.practitioner

    async def _keys_of(self, client_id: str, header: Mapping[str, object]) -> KeySet | None:
        client = await self._database.query(self._clients.find, client_id)
        if client is None or not client.has_keys:
            return None
        if "jku" in header and (not client.jwks_url or header["jku"] != client.jwks_url):
            raise InvalidClientError(
                "The assertion's jku is not the registered URL of the application's keys."
            )
        kid = header.get("kid")
        try:
            if client.jwks is not None:
                return key_set(client.jwks, client.id)
            return await self._fetcher.keys(client.jwks_url, kid if isinstance(kid, str) else None)
        except Refused as refusal:
            raise InvalidClientError(
                f"The application's keys: {sanitise_description(refusal.words)}"
            ) from None


def _claimed_client(headers: Mapping[str, str], form: Mapping[str, str]) -> tuple[str, Mapping[str, object]]:
    """Return the client id that a request claims and the header of its assertion, without verifying them."""
    encoded_assertion = form.get("client_assertion")
    if encoded_assertion is None:
        credentials = basic_credentials(headers)
        return (form.get("client_id", "") if credentials is None else credentials[0]), {}
    try:
        assertion = signed_tokens.unverified(encoded_assertion)
        claims = msgspec.json.decode(assertion.payload)
        client_id, header = claims["sub"], assertion.headers()
    except signed_tokens.INVALID:
        raise InvalidClientError("The client_assertion is not a signed JWT with a sub claim.") from None
    return (client_id if isinstance(client_id, str) else ""), header
