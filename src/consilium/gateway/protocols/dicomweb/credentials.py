"""Authenticate a DICOMweb request by an access token, or by an archive's password, which no other route accepts."""

from __future__ import annotations

from aiohttp import web
from authlib.oauth2.rfc6749 import InvalidClientError

from consilium.database import Database
from consilium.gateway.protocols.rest.authentication import (
    TokenResolver,
    admit_requester,
    authenticate_request,
)
from consilium.gateway.protocols.smart import scopes
from consilium.gateway.protocols.smart.client_authentication import basic_credentials
from consilium.gateway.protocols.smart.clients import AuthlibClient
from consilium.gateway.protocols.smart.wiring import Smart
from consilium.gateway.shared.core.requester import FhirRequester
from consilium.ledger.errors import Refused


async def authenticate(
    request: web.Request, token_resolver: TokenResolver, smart: Smart | None, database: Database
) -> FhirRequester:
    """Return the requester. Raises the same errors as `authenticate_request`."""
    try:
        credentials = basic_credentials(request.headers)
    except InvalidClientError:
        credentials = None
    if credentials is None or smart is None:
        return await authenticate_request(request, token_resolver)
    client_id, passwords = credentials
    client = await database.query_shared(smart.clients.find, client_id)
    if (
        client is None
        or not client.archive
        or not any(map(AuthlibClient(client).check_client_secret, passwords))
    ):
        raise Refused("gateway.unauthorised", "no archive has this user name and password")
    practitioner = bytes.fromhex(client.answers)
    await smart.session_keys.begin(
        practitioner
    )  # This replaces a key that was revoked, or that expires soon.
    allowed_scopes = scopes.read(client.scope)
    requester = FhirRequester(
        session=await smart.session_keys.session(practitioner),
        purpose=client.purposes[0],
        purposes=client.purposes,
        scopes=allowed_scopes,
        registered_scopes=allowed_scopes,
        application=bytes.fromhex(client.application) or None,
        automated=True,
        client=client.id,
        is_service=True,
    )
    return await admit_requester(request, requester)
