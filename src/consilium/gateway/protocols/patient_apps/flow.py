"""The flow from an application's authorisation request, through the patient's portal, to an authorisation code.

    begin       stores the request and returns the portal's URL
    describe    tells the portal what the application requests
    decide      verifies the patient's decision and returns a single-use ticket
    finish      exchanges the ticket for the redirect to the application

`finish` needs both the ticket and the cookie of the browser that began. An attacker who sends their own request's URL
to a patient has the cookie but not the ticket. Each step may reach a different gateway.
"""

from __future__ import annotations

import hmac
import secrets
from dataclasses import dataclass, replace
from typing import Any, Final
from urllib.parse import urlsplit

import sqlalchemy as sa
from authlib.oauth2 import OAuth2Error
from authlib.oauth2.rfc6749 import InvalidRequestError

from consilium.client.session import Session
from consilium.gateway.protocols.patient_apps.choices import Choice, choices_for, granted_scope
from consilium.gateway.protocols.patient_apps.guests import Approval, approved_guest, guest_session
from consilium.gateway.protocols.smart import scopes
from consilium.gateway.protocols.smart.logins import LOGIN_S, PENDING_MAX, is_same
from consilium.gateway.protocols.smart.oauth import Login, OAuthResponse, Request
from consilium.gateway.protocols.smart.schema import GRANTS
from consilium.gateway.protocols.smart.server import Server
from consilium.gateway.protocols.smart.store import GRANTS_MAX, Grant, lookup
from consilium.gateway.shared.state import rows
from consilium.gateway.shared.state.expiring_map import ExpiringMap
from consilium.ledger.errors import Refused

SECRET_BYTES: Final = 24
APPS_PER_PATIENT_MAX: Final = 32
SHARED_GRANTS_MAX: Final = GRANTS_MAX // 2
"""Patients cannot approve applications while this many grants are active, so that staff can always log in."""


@dataclass(frozen=True, slots=True)
class Description:
    """What the portal shows about a request.

    Attributes:
        name: The name under which the institution registered the application.
        host: The host to which the application's code is sent.
        institution: The hexadecimal id of the gateway's institution.
        offline: Whether the application requests `offline_access`.
    """

    name: str
    host: str
    institution: str
    offline: bool
    choices: tuple[Choice, ...]


@dataclass(frozen=True, slots=True)
class _Pending:
    """An authorisation request that is stored between two steps. `login` is set if the patient has approved it."""

    parameters: dict[str, str]
    browser: str
    until_ms: int
    login: Login | None = None


class ApprovalFlow:
    """Tracks the authorisation requests that await a patient's decision.

    `portal` is the portal's URL. The constructor does blocking I/O.
    """

    def __init__(self, server: Server, institution: Session, portal: str) -> None:
        self._server = server
        self._institution = institution
        self._portal = portal
        self._database = database = server.store.database
        self._requests = ExpiringMap(database, "app requests", _Pending, PENDING_MAX, server.clock_ms)
        self._tickets = ExpiringMap(database, "app decisions", _Pending, PENDING_MAX, server.clock_ms)

    async def begin(self, parameters: dict[str, str], browser_cookie: str) -> str:
        """Store a valid request, and return the portal's URL for it. Raises Refused `smart.no_portal`, `smart.busy`."""
        if not self._portal:
            raise Refused("smart.no_portal")
        request_id = secrets.token_urlsafe(SECRET_BYTES)
        pending_request = _Pending(parameters, browser_cookie, self._server.clock_ms() + LOGIN_S * 1_000)
        await self._database.run(self._requests.add, request_id, pending_request, pending_request.until_ms)
        return f"{self._portal}#/apps/{request_id}"

    async def describe(self, request_id: str) -> Description:
        """Describe a pending request. Raises Refused `gateway.not_found`."""
        _, grant = await self._find(request_id)
        allowed_scope = grant.request.scope
        return Description(
            name=grant.request.client.client.name,
            host=urlsplit(grant.redirect_uri).hostname or "",
            institution=self._institution.identity.hex(),
            offline=scopes.OFFLINE in allowed_scope.split(),
            choices=choices_for(allowed_scope),
        )

    async def decide(self, request_id: str, approval: Approval | None) -> str:
        """Approve a request, or decline it if `approval` is None. Return the ticket for `finish`.

        Raises:
            Refused: `gateway.not_found`, `gateway.bad_request` or `gateway.too_often`. The request then stays pending.
        """
        pending_request, grant = await self._find(request_id)
        if approval is not None:
            scope = granted_scope(grant.request.scope, approval.scope.split())
            login = await self._login(request_id, approval)
            pending_request = replace(
                pending_request, parameters={**pending_request.parameters, "scope": scope}, login=login
            )
        if await self._database.run(self._requests.take, request_id) is None:
            raise _unknown_request_error()
        ticket = secrets.token_urlsafe(SECRET_BYTES)
        patient = None if pending_request.login is None else pending_request.login.patient
        until_ms = self._server.clock_ms() + LOGIN_S * 1_000
        await self._database.run(self._tickets.add, ticket, pending_request, until_ms, patient)
        return ticket

    async def finish(self, ticket: str, browser_cookie: str) -> OAuthResponse:
        """Return the redirect to the application, with a code or with `access_denied`. Raises OAuth2Error."""
        pending_request = await self._database.run(self._tickets.take, ticket)
        if pending_request is None:
            raise InvalidRequestError("This decision is unknown, or has already been used.")
        if not hmac.compare_digest(pending_request.browser.encode(), browser_cookie.encode()):
            raise InvalidRequestError(
                "The application was opened in another browser, or this browser blocks cookies."
            )
        grant = await self._validate_request(pending_request)
        return await self._server.transact(lambda: self._server.decide(grant, pending_request.login))

    async def _login(self, request_id: str, approval: Approval) -> Login:
        if not is_same(approval.endpoint, self._server.place.fhir):
            raise Refused("gateway.bad_request", f"the approval is not for {self._server.place.fhir}")
        guest = await approved_guest(self._institution, request_id, approval)
        subject = f"Patient/{guest.patient.hex()}"
        await self._require_capacity(subject)
        return Login(
            subject=subject,
            practitioner=guest.identity,
            until_ms=guest.until_ms,
            since_s=self._server.clock_ms() // 1_000,
            patient=guest.patient,
            guest_key=guest.sealed_root,
        )

    async def _require_capacity(self, subject: str) -> None:
        patient_grants, total_grants = await self._database.query(self._active_grants, subject)
        if len(patient_grants) >= APPS_PER_PATIENT_MAX:
            # A revoked application's grant remains until the application uses it again, so check each one.
            sessions = [
                await guest_session(self._institution, self._server.store, grant) for grant in patient_grants
            ]
            if len(sessions) - sessions.count(None) >= APPS_PER_PATIENT_MAX:
                raise Refused("gateway.too_often", f"a patient can have {APPS_PER_PATIENT_MAX} applications")
        if total_grants >= SHARED_GRANTS_MAX:
            raise Refused("gateway.too_often", "the gateway has reached its limit of applications")

    def _active_grants(self, subject: str) -> tuple[list[Grant], int]:
        """Return a patient's active grants, and the total number of active grants."""
        is_active = GRANTS.c.until_ms > self._server.clock_ms()
        is_own = GRANTS.c.subject == lookup(self._database, "subject", subject)
        with self._database.read() as transaction:
            packed_grants = (
                transaction.execute(sa.select(GRANTS.c.value).where(is_active, is_own)).scalars().all()
            )
            patient_grants = [transaction.unpack(packed_grant, Grant) for packed_grant in packed_grants]
            return patient_grants, rows.count(transaction, GRANTS, is_active)

    async def _find(self, request_id: str) -> tuple[_Pending, Any]:
        if (pending_request := await self._database.query(self._requests.find, request_id)) is None:
            raise _unknown_request_error()
        try:
            return pending_request, await self._validate_request(pending_request)
        except OAuth2Error:  # The institution has removed the application meanwhile.
            raise _unknown_request_error() from None

    async def _validate_request(self, pending_request: _Pending) -> Any:
        """Return Authlib's grant, whose scope the client's registration has narrowed. Raises OAuth2Error."""
        request = Request("GET", f"{self._server.place.issuer}/authorize", {}, pending_request.parameters)
        return await self._database.query(self._server.get_consent_grant, request)


def _unknown_request_error() -> Refused:
    return Refused(
        "gateway.not_found", f"the request is unknown, already decided, or older than {LOGIN_S // 60} minutes"
    )
