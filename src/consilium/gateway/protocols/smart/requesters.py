"""Resolve access tokens to requesters."""

from __future__ import annotations

from functools import lru_cache
from typing import Final

from consilium.client.session import Session
from consilium.gateway.protocols.smart import scopes
from consilium.gateway.protocols.smart.client_registry import Clients
from consilium.gateway.protocols.smart.clients import Client
from consilium.gateway.protocols.smart.login_checks import LoginChecks
from consilium.gateway.protocols.smart.patient_apps import NoPatientApps, PatientApps
from consilium.gateway.protocols.smart.session_keys import SessionKeyManager
from consilium.gateway.protocols.smart.store import ACCESS, Grant, Shift, Store, Token
from consilium.gateway.shared.core.requester import TREATMENT, FhirRequester
from consilium.ledger.errors import Refused

CACHED_SCOPES_MAX: Final = 1_024

_parsed_scopes: Final = lru_cache(CACHED_SCOPES_MAX)(scopes.read)


class TokenAskers:
    """Implements `TokenResolver` for SMART tokens.

    `only_client` accepts the tokens of one client only, for staff routes that have no scope.
    """

    def __init__(
        self,
        clients: Clients,
        store: Store,
        session_keys: SessionKeyManager,
        only_client: str | None = None,
        patient_apps: PatientApps | None = None,
        login_checks: LoginChecks | None = None,
    ) -> None:
        self._clients = clients
        self._store = store
        self._session_keys = session_keys
        self._only_client = only_client
        self._patient_apps = patient_apps or NoPatientApps()
        self._login_checks = login_checks

    async def token_record(self, token: str) -> Token:
        """Return a valid access token's record.

        Raises:
            Refused: `gateway.unauthorised`, `gateway.out_of_scope`, `smart.suspended` or `database.*`.
        """
        stored_token, _ = await self._store.database.query(self._resolve, token)
        await self._note_use(token, stored_token.grant)
        return stored_token

    async def _note_use(self, token: str, grant: Grant) -> None:
        """Raise `gateway.unauthorised` if the login was idle, and the identity provider no longer accepts it."""
        if self._login_checks is not None and await self._login_checks.note_use(grant):
            await self._store.database.query(self._resolve, token)

    def _resolve(self, token: str) -> tuple[Token, Client]:
        stored_token = self._store.token(token)
        if stored_token is None or stored_token.kind != ACCESS:
            raise Refused("gateway.unauthorised", "the token is unknown or has expired")
        if self._only_client not in (None, stored_token.grant.client):
            raise Refused("gateway.out_of_scope", f"only {self._only_client} may use this route")
        if (client := self._clients.find(stored_token.grant.client)) is None:
            raise Refused(
                "gateway.unauthorised", f"the application {stored_token.grant.client} is no longer registered"
            )
        return stored_token, client

    def _resolve_with_keys(self, token: str) -> tuple[Token, Client, list[Shift]]:
        stored_token, client = self._resolve(token)
        return stored_token, client, self._store.shifts(stored_token.grant.practitioner)

    async def asker(self, token: str) -> FhirRequester:
        """Return the requester for a token.

        Raises the same errors as `token_record`, or as `SessionKeyManager.begin` if a new session key is needed.
        """
        stored_token, client, session_keys = await self._store.database.query_shared(
            self._resolve_with_keys, token
        )
        grant = stored_token.grant
        await self._note_use(token, grant)
        granted_scopes = _parsed_scopes(stored_token.scope)
        return FhirRequester(
            session=await self._session(grant, session_keys),
            purpose=granted_scopes.purpose or TREATMENT,
            scopes=granted_scopes,
            registered_scopes=_parsed_scopes(client.scope),
            patient=grant.patient,
            application=bytes.fromhex(client.application) if client.application else None,
            automated=not grant.subject,
            name=grant.name,
            purposes=client.purposes,
            client=grant.client,
            outcome_as_tag=client.outcome_as_tag,
            strict_search=client.strict_search,
            is_patient_app=bool(grant.guest_key),
            is_service=client.is_service and not grant.subject,
        )

    async def _session(self, grant: Grant, session_keys: list[Shift]) -> Session:
        if not grant.guest_key:
            return await self._session_keys.session(grant.practitioner, session_keys)
        if (session := await self._patient_apps.session(grant)) is None:
            raise Refused("gateway.unauthorised", "the patient has ended this application's access")
        return session
