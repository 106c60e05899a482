"""Authenticate a CDS Hooks client by the single-use JWT that it signs for each request.

The client signs with one of its registered keys, using ES384, RS384, ES256 or RS256. The JWT needs the claims `iss`
and `iat`, a unique `jti`, an `exp` within one hour, and the called URL as `aud`.

Source: HL7 CDS Hooks 2.0, "Trusting CDS Clients".
"""

from __future__ import annotations

from dataclasses import replace
from typing import Any, Final

import msgspec
from joserfc.jwk import KeySet

from consilium.formats import signed_tokens
from consilium.gateway.protocols.smart import scopes
from consilium.gateway.protocols.smart.assertions import JTI_CHARS_MAX, LEEWAY_S
from consilium.gateway.protocols.smart.client_registry import Clients
from consilium.gateway.protocols.smart.clients import AuthlibClient, Client
from consilium.gateway.protocols.smart.keysets import Fetcher, key_set
from consilium.gateway.protocols.smart.session_keys import SessionKeyManager
from consilium.gateway.protocols.smart.store import Person, Store
from consilium.gateway.shared.core.requester import FhirRequester
from consilium.ledger.errors import Refused
from consilium.runtime.clock import wall_s

ALGORITHMS: Final = ("ES384", "RS384", "ES256", "RS256")
LIFETIME_S_MAX: Final = 3_600
"""The specification sets no limit, and Epic's tokens last 15 minutes. Each `jti` is stored until its token expires."""


class _Claims(msgspec.Struct, frozen=True):
    iss: str
    aud: str | list[str]
    exp: float
    iat: float
    jti: str
    nbf: float = 0.0


class CdsClients:
    """Resolves the tokens and the users of the backend services that are registered with a CDS Hooks issuer."""

    def __init__(
        self, clients: Clients, store: Store, session_keys: SessionKeyManager, fetcher: Fetcher
    ) -> None:
        self._clients = clients
        self._store = store
        self._session_keys = session_keys
        self._fetcher = fetcher

    async def requester(self, token: str, audience: str) -> FhirRequester:
        """Return the service that signed a token for the URL `audience`. Raises Refused `gateway.unauthorised`."""
        try:
            unverified_token = signed_tokens.unverified(token)
            claims = msgspec.json.decode(unverified_token.payload, type=_Claims)
            client = await self._store.database.query(self._client_with_issuer, claims.iss)
            signed_tokens.verify(token, await self._keys(client, unverified_token.headers()), ALGORITHMS)
        except msgspec.ValidationError as error:
            raise _unauthorised(f"the token's claims are invalid: {error}") from None
        except (msgspec.DecodeError, *signed_tokens.INVALID):
            raise _unauthorised(
                f"a registered key must sign the token with {', '.join(ALGORITHMS)}"
            ) from None
        _check_claims(claims, audience)
        until_ms = int((claims.exp + LEEWAY_S + 1) * 1_000)
        if not await self._store.database.run(self._store.see, client.id, claims.jti, until_ms):
            raise _unauthorised("the token has been used before: sign a new one for each request")
        granted_scopes = scopes.read(AuthlibClient(client).get_allowed_scope(None))
        return FhirRequester(
            session=await self._session_keys.session(bytes.fromhex(client.answers)),
            purpose=granted_scopes.purpose or client.purposes[0],
            scopes=granted_scopes,
            application=bytes.fromhex(client.application) if client.application else None,
            automated=True,
            purposes=client.purposes,
            client=client.id,
            is_service=True,
        )

    async def for_user(self, requester: FhirRequester, user_reference: str) -> FhirRequester | None:
        """Return a requester that acts as the staff member `user_reference`, or None if there is no such staff member.

        If the requester is not trusted to name a user, it is returned unchanged.
        """
        query = self._store.database.query
        client = await query(self._clients.find, requester.client) if requester.automated else None
        if client is None or not client.cds_issuer:
            return requester
        if (person := await query(self._find_person, user_reference)) is None:
            return None
        session = await self._session_keys.session(person.practitioner)
        return replace(requester, session=session, name=person.name, is_service=False)

    def _find_person(self, user_reference: str) -> Person | None:
        """Find the staff member for a `Practitioner/[id]` reference, by their login subject or their ledger id."""
        reference_prefix, _, identifier = user_reference.rpartition("/")
        if (person := self._store.person(user_reference)) is not None or reference_prefix.rpartition("/")[
            2
        ] != "Practitioner":
            return person
        if (person := self._store.person(identifier)) is not None:
            return person
        return next(
            (
                staff_member
                for staff_member in self._store.people()
                if staff_member.practitioner.hex() == identifier
            ),
            None,
        )

    def _client_with_issuer(self, issuer: str) -> Client:
        matching_clients = (
            registered_client
            for registered_client in self._clients.all().values()
            if issuer and registered_client.cds_issuer == issuer
        )
        first_match = next(matching_clients, None)
        # Only `find` refuses a client after a restore has suspended all access.
        if first_match is None or (client := self._clients.find(first_match.id)) is None:
            raise _unauthorised("no application is registered with this token's issuer (`--cds-issuer`)")
        return client

    async def _keys(self, client: Client, header: dict[str, Any]) -> KeySet:
        """Return the registered keys. The token's own `jku` is never fetched."""
        if client.jwks is not None:
            return key_set(client.jwks, client.id)
        kid = header.get("kid")
        return await self._fetcher.keys(client.jwks_url, kid if isinstance(kid, str) else None)


def _check_claims(claims: _Claims, audience: str) -> None:
    now_s = wall_s()
    if audience not in (
        claimed_audience.rstrip("/")
        for claimed_audience in ([claims.aud] if isinstance(claims.aud, str) else claims.aud)
    ):
        raise _unauthorised(f"the token's audience must be {audience}")
    if claims.exp < now_s - LEEWAY_S or max(claims.iat, claims.nbf) > now_s + LEEWAY_S:
        raise _unauthorised("the token has expired or is not valid yet")
    if claims.exp > now_s + LIFETIME_S_MAX + LEEWAY_S:
        raise _unauthorised(f"the token must expire within {LIFETIME_S_MAX} seconds")
    if not 0 < len(claims.jti) <= JTI_CHARS_MAX:
        raise _unauthorised(f"the token's jti must have 1 to {JTI_CHARS_MAX} characters")


def _unauthorised(reason: str) -> Refused:
    return Refused("gateway.unauthorised", reason)
