"""The browser flow from an authorisation request to an authorisation code.

    begin      validates the request and redirects to the identity provider
    returned   resolves the practitioner, starts a session, and asks for a patient if necessary
    chosen     resolves the selected patient and issues the code

A cookie binds every step to the browser that started the flow. Errors are returned to the application as OAuth
errors once its redirect URI has been validated. Each step may reach a different gateway.
"""

from __future__ import annotations

import hmac
import re
import secrets
from collections.abc import Mapping
from dataclasses import dataclass, replace
from typing import Any, Final
from urllib.parse import urlsplit

import structlog
from authlib.oauth2 import OAuth2Error
from authlib.oauth2.rfc6749 import AccessDeniedError, InvalidRequestError

from consilium.gateway.rest.outcomes import is_outage
from consilium.gateway.shared.expiring_map import ExpiringMap
from consilium.gateway.smart import scopes
from consilium.gateway.smart.error_descriptions import sanitise_description
from consilium.gateway.smart.oauth import Login, OAuthResponse, Request
from consilium.gateway.smart.patient_apps import PatientApps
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
_SECONDS: Final = re.compile(r"[0-9]{1,10}")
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
    """A login between two steps. `parameters` are those of the application's request, which each step validates."""

    parameters: dict[str, str]
    browser: str
    attempt: Attempt
    until_ms: int
    asks_patient: bool
    patient: bytes | None = None
    login: Login | None = None
    encounter: str = ""


class Logins:
    """Runs the login flow and tracks pending logins. The constructor blocks."""

    def __init__(
        self,
        server: Server,
        provider: Provider,
        staff: Staff,
        shifts: SessionKeyManager,
        patients: Patients,
        patient_apps: PatientApps,
    ) -> None:
        self._server = server
        self._provider = provider
        self._staff = staff
        self._shifts = shifts
        self._patients = patients
        self._patient_apps = patient_apps
        self._database = server.store.database
        self._pending = ExpiringMap(self._database, "logins", _Pending, PENDING_MAX, server.clock_ms)

    async def begin(self, data: dict[str, str], browser: str) -> OAuthResponse:
        """Start a login and return the redirect.

        Raises OAuth2Error if there is no valid redirect URI to report it to.
        """
        request = self._request(data)
        try:
            require_plain(data)
            pending = await self._database.query(self._sound, request, browser)
            if request.client.client.for_patients:
                address = await self._patient_apps.begin(pending.parameters, browser)
            else:
                await self._store(pending.attempt.state, pending)
                address = await self._provider.address(pending.attempt)
        except OAuth2Error as error:
            if not error.redirect_uri:
                raise
            answer: OAuthResponse = self._server.handle_error_response(request, error)
            return answer
        except Refused as refusal:
            return await self._denied(data, refusal)
        return OAuthResponse(302, "", (("Location", address),))

    async def returned(self, data: Mapping[str, str], browser: str) -> OAuthResponse | PatientPrompt:
        """Handle the identity provider's callback. Return a redirect or a patient prompt. Raises OAuth2Error."""
        pending = await self._take(data.get("state", ""), browser)
        try:
            who = await self._provider.who(pending.attempt, data)
            person = await self._staff.find(who.subject, who.name)
            shift = await self._shifts.begin(person.practitioner)
        except Refused as refusal:
            return await self._denied(pending.parameters, refusal)
        login = Login(
            subject=person.subject,
            practitioner=person.practitioner,
            until_ms=shift.until_ms,
            since_s=who.authenticated_s,
            patient=pending.patient,
            name=person.name or who.name,
            login=who.login,
            browser=who.browser,
            encounter=pending.encounter,
        )
        if not pending.asks_patient:
            return await self._done(pending, login)
        return await self._ask(replace(pending, login=login))

    async def chosen(self, data: Mapping[str, str], browser: str) -> OAuthResponse | PatientPrompt:
        """Handle the patient selection. Return the redirect with a code, or prompt again. Raises OAuth2Error."""
        pending = await self._take(data.get("choice", ""), browser)
        if pending.login is None:
            raise InvalidRequestError("The user has not logged in yet.")
        try:
            patient = await self._patients.find(data.get("patient", ""))
        except Refused as refusal:
            return await self._denied(pending.parameters, refusal)
        if patient is None:
            return await self._ask(pending, "No patient has this number, or more than one patient has it.")
        return await self._done(pending, replace(pending.login, patient=patient))

    async def left(self, token: str) -> None:
        """Handle a back-channel logout by revoking the user's tokens and session.

        Raises the same errors as `Provider.left`.
        """
        found = await self._provider.left(token)
        store = self._server.store

        def revoke() -> set[bytes]:
            with (
                self._database.write()
            ):  # If the revocation fails, the provider can send the same token again.
                is_new = store.see(LOGOUT, found.word, found.until_s * 1_000)
                return store.leave(found.login, found.browser) if is_new else set()

        for practitioner in await self._database.run(revoke):
            await self._shifts.end(practitioner)

    def _request(self, parameters: dict[str, str]) -> Request:
        return Request("GET", f"{self._server.place.issuer}/authorize", {}, parameters)

    async def _store(self, secret: str, pending: _Pending) -> None:
        await self._database.run(self._pending.add, secret, pending, pending.until_ms, pending.patient)

    async def _validated(self, parameters: dict[str, str]) -> Any:
        """Return Authlib's grant for a request. Raises OAuth2Error, for example if the client has been removed."""
        return await self._database.query(self._server.get_consent_grant, self._request(parameters))

    def _sound(self, request: Request, browser: str) -> _Pending:
        grant = self._server.get_consent_grant(request)
        data = request.payload.data
        if (unsupported := _unsupported(data)) is not None:
            code, description = unsupported
            raise OAuth2Error(
                sanitise_description(description),
                state=request.payload.state,
                redirect_uri=grant.redirect_uri,
                error=code,
            )
        aud = data.get("aud") or data.get("resource", "")
        if not is_same(aud, self._server.place.fhir):
            raise self._told(request, grant, f"aud is {aud or 'missing'}; expected {self._server.place.fhir}")
        granted = scopes.read(request.scope)
        patient, encounter, word = None, "", data.get("launch")
        if word is not None:
            launch = self._server.launches.find(word)
            if launch is None or launch.client != request.client.client_id:
                raise self._told(
                    request, grant, "The launch is unknown or has expired: open the application again."
                )
            patient, encounter = launch.patient, launch.encounter
        is_wanted = scopes.LAUNCH_PATIENT in granted.plain or granted.concerns(scopes.PATIENT)
        return _Pending(
            parameters=request.form,
            browser=browser,
            attempt=Attempt(
                prompt="login" if "login" in data.get("prompt", "").split() else "",
                max_age=data.get("max_age", ""),
            ),
            until_ms=self._server.clock_ms() + LOGIN_S * 1_000,
            asks_patient=patient is None and is_wanted,
            patient=patient,
            encounter=encounter,
        )

    def _told(self, request: Request, grant: Any, sentence: str) -> OAuth2Error:
        return InvalidRequestError(
            sanitise_description(sentence), state=request.payload.state, redirect_uri=grant.redirect_uri
        )

    async def _denied(self, parameters: dict[str, str], refusal: Refused) -> OAuthResponse:
        if is_outage(refusal):
            raise refusal
        request = (await self._validated(parameters)).request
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

    async def _ask(self, pending: _Pending, wrong: str = "") -> PatientPrompt:
        grant, choice = await self._validated(pending.parameters), secrets.token_urlsafe(BROWSER_BYTES)
        await self._store(choice, pending)
        return PatientPrompt(grant.request.client.client.name, choice, wrong)

    async def _done(self, pending: _Pending, login: Login) -> OAuthResponse:
        grant = await self._validated(pending.parameters)
        respond = self._server.create_authorization_response
        return await self._server.transact(lambda: respond(grant.request, grant_user=login, grant=grant))

    async def _take(self, name: str, browser: str) -> _Pending:
        found = await self._database.query(self._pending.find, name)
        if found is not None and not hmac.compare_digest(found.browser.encode(), browser.encode()):
            raise InvalidRequestError(
                "This login was started in another browser, or this browser blocks cookies."
            )
        if found is None or await self._database.run(self._pending.take, name) is None:
            raise InvalidRequestError(
                f"This login is unknown, or has taken more than {LOGIN_S // 60} minutes."
            )
        return found


def _unsupported(data: Mapping[str, str]) -> tuple[str, str] | None:
    """Return the error code and description that OpenID Connect prescribes for an unsupported parameter, if any."""
    for name in ("request", "request_uri", "registration"):
        if name in data:
            return f"{name}_not_supported", f"The parameter {name} is not supported."
    if data.get("response_mode", "query") != "query":
        return "invalid_request", f"The response_mode {data['response_mode']} is not supported. Use query."
    if "none" in data.get("prompt", "").split():
        return "login_required", "The parameter prompt=none is not supported: the user must log in."
    if not _SECONDS.fullmatch(data.get("max_age") or "0"):
        return "invalid_request", "The parameter max_age must be a number of seconds."
    return None


def require_plain(data: Mapping[str, str]) -> None:
    """Raise InvalidRequestError for overlong values or invalid characters.

    `state` may contain quotes and backslashes, and `client_secret` any character.
    """
    for name, value in data.items():
        if len(value) > PARAMETER_CHARS_MAX:
            raise InvalidRequestError(
                sanitise_description(f"{name} has more than {PARAMETER_CHARS_MAX} characters.")
            )
        if name == "client_secret":
            continue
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
