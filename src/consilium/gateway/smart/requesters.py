"""Resolve access tokens to requesters."""

from __future__ import annotations

from consilium.client.session import Session
from consilium.gateway.core.requester import TREATMENT, FhirRequester
from consilium.gateway.smart import scopes
from consilium.gateway.smart.client_registry import Clients
from consilium.gateway.smart.clients import Client
from consilium.gateway.smart.patient_apps import NoPatientApps, PatientApps
from consilium.gateway.smart.session_keys import SessionKeyManager
from consilium.gateway.smart.store import ACCESS, Grant, Store, Token
from consilium.ledger.errors import Refused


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
    ) -> None:
        self._clients = clients
        self._store = store
        self._session_keys = session_keys
        self._only_client = only_client
        self._patient_apps = patient_apps or NoPatientApps()

    async def token_record(self, token: str) -> Token:
        """Return a valid access token's record.

        Raises:
            Refused: `gateway.unauthorised`, `gateway.out_of_scope`, `smart.suspended` or `database.*`.
        """
        return (await self._store.database.query(self._resolve, token))[0]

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

    async def asker(self, token: str) -> FhirRequester:
        """Return the requester for a token.

        Raises the same errors as `token_record`, or as `SessionKeyManager.begin` if a new session key is needed.
        """
        stored_token, client = await self._store.database.query_grouped(self._resolve, token)
        grant = stored_token.grant
        granted_scopes = scopes.read(stored_token.scope)
        return FhirRequester(
            session=await self._session(grant),
            purpose=granted_scopes.purpose or TREATMENT,
            scopes=granted_scopes,
            registered_scopes=scopes.read(client.scope),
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

    async def _session(self, grant: Grant) -> Session:
        if not grant.guest_key:
            return await self._session_keys.session(grant.practitioner)
        if (session := await self._patient_apps.session(grant)) is None:
            raise Refused("gateway.unauthorised", "the patient has ended this application's access")
        return session
