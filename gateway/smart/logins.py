"""The browser flow from an authorisation request to an authorisation code.

    begin      validates the request and redirects to the identity provider
    returned   resolves the practitioner, starts a session, and asks for a patient if necessary
    chosen     resolves the selected patient and issues the code

A cookie binds every step to the browser that started the flow. Errors are returned to the application as OAuth
errors once its redirect URI has been validated.
"""

from __future__ import annotations

import asyncio
import hmac
import secrets
from collections.abc import Mapping
from dataclasses import dataclass, replace
from typing import Any, Final
from urllib.parse import urlsplit

import structlog
from authlib.oauth2 import OAuth2Error
from authlib.oauth2.rfc6749 import AccessDeniedError, InvalidRequestError

from consilium.gateway.smart import scopes
from consilium.gateway.smart.error_descriptions import sanitise_description
from consilium.gateway.smart.expiring_map import ExpiringMap
from consilium.gateway.smart.oauth import Login, OAuthResponse, Request
from consilium.gateway.smart.patients import Patients
from consilium.gateway.smart.provider import LOGOUT, Attempt, Provider
from consilium.gateway.smart.server import Server
from consilium.gateway.smart.session_keys import SessionKeyManager
from consilium.gateway.smart.staff import Staff
from consilium.ledger.errors import Refused
from consilium.runtime.net.listener import is_loopback

LOGIN_S: Final = 600
"""The time allowed for completing a login."""
PENDING_MAX: Final = 10_000
PARAMETER_CHARS_MAX: Final = 8_192
BROWSER_BYTES: Final = 24
_log = structlog.get_logger("gateway")
_FORBIDDEN: Final = set('"\\')


@dataclass(frozen=True, slots=True)
class PatientPrompt:
    """A patient selection prompt. `choice` is the token that identifies the pending login."""

    application: str
    choice: str
    wrong: str = ""


@dataclass(frozen=True, slots=True)
class _Pending:
    request: Request
    grant: Any
    browser: str
    attempt: Attempt
    until_ms: int
    asks_patient: bool
    patient: bytes | None = None
    login: Login | None = None


class Logins:
    """Runs the login flow and tracks pending logins."""

    def __init__(
        self,
        server: Server,
        provider: Provider,
        staff: Staff,
        shifts: SessionKeyManager,
        patients: Patients,
    ) -> None:
        self._server = server
        self._provider = provider
        self._staff = staff
        self._shifts = shifts
        self._patients = patients
        self._pending = ExpiringMap[_Pending]("logins", PENDING_MAX, server.clock_ms)

    async def begin(self, data: dict[str, str], browser: str) -> OAuthResponse:
        """Start a login and return the redirect.

        Raises OAuth2Error if there is no valid redirect URI to report it to.
        """
        request = Request("GET", f"{self._server.place.issuer}/authorize", {}, data)
        try:
            require_plain(data)
            pending = self._sound(request, browser)
            self._pending.add(pending.attempt.state, pending, pending.until_ms)
            address = await self._provider.address(pending.attempt)
        except OAuth2Error as error:
            if not error.redirect_uri:
                raise
            answer: OAuthResponse = self._server.handle_error_response(request, error)
            return answer
        except Refused as refusal:
            return self._denied(request, refusal)
        return OAuthResponse(302, "", (("Location", address),))

    async def returned(self, data: Mapping[str, str], browser: str) -> OAuthResponse | PatientPrompt:
        """Handle the identity provider's callback. Return a redirect or a patient prompt. Raises OAuth2Error."""
        pending = self._take(data.get("state", ""), browser)
        try:
            who = await self._provider.who(pending.attempt, data)
            person = await self._staff.find(who.subject, who.name)
            shift = await self._shifts.begin(person.practitioner)
        except Refused as refusal:
            return self._denied(pending.request, refusal)
        login = Login(
            subject=person.subject,
            practitioner=person.practitioner,
            until_ms=shift.until_ms,
            since_s=self._server.clock_ms() // 1_000,
            patient=pending.patient,
            name=person.name or who.name,
            login=who.login,
            browser=who.browser,
        )
        if not pending.asks_patient:
            return self._done(pending, login)
        return self._ask(replace(pending, login=login))

    async def chosen(self, data: Mapping[str, str], browser: str) -> OAuthResponse | PatientPrompt:
        """Handle the patient selection. Return the redirect with a code, or prompt again. Raises OAuth2Error."""
        pending = self._take(data.get("choice", ""), browser)
        if pending.login is None:
            raise InvalidRequestError("The user has not logged in yet.")
        try:
            patient = await self._patients.find(data.get("patient", ""))
        except Refused as refusal:
            return self._denied(pending.request, refusal)
        if patient is None:
            return self._ask(pending, "No patient has this number, or more than one patient has it.")
        return self._done(pending, replace(pending.login, patient=patient))

    async def left(self, token: str) -> None:
        """Handle a back-channel logout by revoking the user's tokens and session.

        Raises the same errors as `Provider.left`.
        """
        found = await self._provider.left(token)
        store = self._server.store
        if await asyncio.to_thread(store.see, LOGOUT, found.word, found.until_s * 1_000):
            for practitioner in await asyncio.to_thread(store.leave, found.login, found.browser):
                await self._shifts.end(practitioner)

    def _sound(self, request: Request, browser: str) -> _Pending:
        grant = self._server.get_consent_grant(request)
        data = request.payload.data
        aud = data.get("aud", "")
        if not is_same(aud, self._server.place.fhir):
            raise self._told(request, grant, f"aud is {aud or 'missing'}; expected {self._server.place.fhir}")
        granted = scopes.read(request.scope)
        patient, word = None, data.get("launch")
        if word is not None:
            launch = self._server.launches.find(word)
            if launch is None or launch.client != request.client.client_id:
                raise self._told(
                    request, grant, "The launch is unknown or has expired: open the application again."
                )
            patient = launch.patient
        is_wanted = scopes.LAUNCH_PATIENT in granted.plain or granted.concerns(scopes.PATIENT)
        return _Pending(
            request=request,
            grant=grant,
            browser=browser,
            attempt=Attempt(),
            until_ms=self._server.clock_ms() + LOGIN_S * 1_000,
            asks_patient=patient is None and is_wanted,
            patient=patient,
        )

    def _told(self, request: Request, grant: Any, sentence: str) -> OAuth2Error:
        return InvalidRequestError(
            sanitise_description(sentence), state=request.payload.state, redirect_uri=grant.redirect_uri
        )

    def _denied(self, request: Request, refusal: Refused) -> OAuthResponse:
        # Keep user names out of the log. The user sees the message and can tell the operator.
        detail = "" if refusal.code == "smart.unknown_person" else refusal.detail
        _log.warning("gateway.login_refused", code=refusal.code, detail=detail)
        told = AccessDeniedError(
            sanitise_description(f"{refusal.words} {refusal.entry.remedy}"),
            state=request.payload.state,
            redirect_uri=request.payload.redirect_uri or request.client.get_default_redirect_uri(),
        )
        answer: OAuthResponse = self._server.handle_error_response(request, told)
        return answer

    def _ask(self, pending: _Pending, wrong: str = "") -> PatientPrompt:
        choice = secrets.token_urlsafe(BROWSER_BYTES)
        self._pending.add(choice, pending, pending.until_ms)
        return PatientPrompt(pending.request.client.client.name, choice, wrong)

    def _done(self, pending: _Pending, login: Login) -> OAuthResponse:
        answer: OAuthResponse = self._server.create_authorization_response(
            pending.request, grant_user=login, grant=pending.grant
        )
        return answer

    def _take(self, name: str, browser: str) -> _Pending:
        found = self._pending.find(name)
        if found is None:
            raise InvalidRequestError(
                f"This login is unknown, or has taken more than {LOGIN_S // 60} minutes."
            )
        if not hmac.compare_digest(found.browser.encode(), browser.encode()):
            raise InvalidRequestError(
                "This login was started in another browser, or this browser blocks cookies."
            )
        self._pending.forget(name)
        return found


def require_plain(data: Mapping[str, str]) -> None:
    """Raise InvalidRequestError for overlong values or invalid characters.

    `state` may contain quotes and backslashes.
    """
    for name, value in data.items():
        if len(value) > PARAMETER_CHARS_MAX:
            raise InvalidRequestError(
                sanitise_description(f"{name} has more than {PARAMETER_CHARS_MAX} characters.")
            )
        is_printed = value.isascii() and value.isprintable()
        if not is_printed or (name != "state" and _FORBIDDEN & set(value)):
            raise InvalidRequestError(
                sanitise_description(f"{name} contains characters that are not allowed.")
            )


def is_same(one: str, other: str) -> bool:
    """Return whether two URLs are the same endpoint, treating all loopback hosts as equal."""
    try:
        found, known = urlsplit(one.rstrip("/")), urlsplit(other.rstrip("/"))
        here = is_loopback(found.hostname or "") and is_loopback(known.hostname or "")
        return found == known or (
            here and (found.scheme, found.port, found.path) == (known.scheme, known.port, known.path)
        )
    except ValueError:
        return False
