"""The browser flow from an authorisation request to an authorisation code.

`begin` validates the request and redirects to the identity provider. `handle_callback` resolves the practitioner,
starts a session, and asks for a patient if necessary. `select_patient` resolves the selected patient and issues the
code.

A cookie binds every step to the browser that started the flow. Errors are returned to the application as OAuth errors
once its redirect URI has been validated. Each step may reach a different gateway.
"""

from __future__ import annotations

import hmac
import re
import secrets
from collections.abc import Mapping
from dataclasses import dataclass, field, replace
from typing import Any, Final
from urllib.parse import urlsplit

import structlog
from authlib.oauth2 import OAuth2Error
from authlib.oauth2.rfc6749 import AccessDeniedError, InvalidRequestError

from consilium.gateway.protocols.rest.outcomes import HttpError, is_store_unusable, public_refusal
from consilium.gateway.protocols.smart import scopes
from consilium.gateway.protocols.smart.clients import PORTAL
from consilium.gateway.protocols.smart.error_descriptions import sanitise_description
from consilium.gateway.protocols.smart.oauth import Login, OAuthResponse, Request
from consilium.gateway.protocols.smart.patient_apps import PatientApps
from consilium.gateway.protocols.smart.patients import NAME_CHARS_MAX, Matches, Patients, PatientSearch
from consilium.gateway.protocols.smart.provider import LOGOUT, Attempt, AuthenticatedUser, Provider
from consilium.gateway.protocols.smart.server import Server
from consilium.gateway.protocols.smart.session_keys import SessionKeyManager
from consilium.gateway.protocols.smart.staff import Staff
from consilium.gateway.protocols.smart.store import ProviderToken
from consilium.gateway.shared.core.requester import FhirRequester
from consilium.gateway.shared.state.expiring_map import ExpiringMap
from consilium.ledger.errors import Refused
from consilium.runtime.net.listener import is_loopback

LOGIN_S: Final = 600
"""The time allowed for completing a login."""
AGE_TOLERANCE_S: Final = 5
"""The allowance for rounded timestamps, and for the clocks of two gateways, when an authentication must be recent."""
PENDING_MAX: Final = 10_000
PARAMETER_CHARS_MAX: Final = 8_192
BROWSER_BYTES: Final = 24
_SECONDS: Final = re.compile(r"[0-9]{1,10}")
_NOT_FOUND: Final = "No patient has this number, name or date of birth."
_log = structlog.get_logger("gateway")
_FORBIDDEN: Final = set('"\\')


@dataclass(frozen=True, slots=True)
class PatientPrompt:
    """A patient selection prompt. `choice` is the token that identifies the pending login."""

    application: str
    choice: str
    error_message: str = ""
    typed_text: str = ""
    matches: Matches = field(default_factory=Matches)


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
    """Runs the login flow and tracks pending logins. The constructor does blocking I/O."""

    def __init__(
        self,
        server: Server,
        provider: Provider,
        staff: Staff,
        session_keys: SessionKeyManager,
        patients: Patients,
        patient_apps: PatientApps,
    ) -> None:
        self._server = server
        self._provider = provider
        self._staff = staff
        self._session_keys = session_keys
        self._patients = patients
        self._patient_apps = patient_apps
        self._database = server.store.database
        self._pending_logins = ExpiringMap(self._database, "logins", _Pending, PENDING_MAX, server.clock_ms)

    async def begin(self, parameters: dict[str, str], browser_cookie: str) -> OAuthResponse:
        """Start a login and return the redirect.

        Raises OAuth2Error if there is no valid redirect URI to report it to.
        """
        request = self._request(parameters)
        try:
            require_plain(parameters)
            pending_login = await self._database.query(self._validate_request, request, browser_cookie)
            if request.client.client.for_patients:
                redirect_url = await self._patient_apps.begin(pending_login.parameters, browser_cookie)
            else:
                await self._store(pending_login.attempt.state, pending_login)
                redirect_url = await self._provider.address(pending_login.attempt)
        except OAuth2Error as error:
            if not error.redirect_uri:
                raise
            error_response: OAuthResponse = self._server.handle_error_response(request, error)
            return error_response
        except Refused as refusal:
            return await self._access_denied_response(parameters, refusal)
        return OAuthResponse(302, "", (("Location", redirect_url),))

    async def handle_callback(
        self, parameters: Mapping[str, str], browser_cookie: str
    ) -> OAuthResponse | PatientPrompt:
        """Handle the identity provider's callback. Return a redirect or a patient prompt. Raises OAuth2Error."""
        pending_login = await self._take_pending(parameters.get("state", ""), browser_cookie)
        try:
            user = await self._provider.identify_user(pending_login.attempt, parameters)
            self._require_recent_authentication(pending_login, user)
            person = await self._staff.log_in(user)
            until_ms = await self._session_keys.begin(person.practitioner)
        except Refused as refusal:
            return await self._access_denied_response(pending_login.parameters, refusal)
        provider_token = ProviderToken(user.issuer, user.refresh_token, self._server.clock_ms())
        login = Login(
            subject=person.subject,
            practitioner=person.practitioner,
            until_ms=until_ms,
            since_s=user.authenticated_s,
            patient=pending_login.patient,
            name=person.name or user.name,
            login=user.login,
            browser=user.browser,
            encounter=pending_login.encounter,
            provider_token=provider_token if user.refresh_token else None,
        )
        if not pending_login.asks_patient:
            return await self._issue_code(pending_login, login)
        return await self._prompt_for_patient(replace(pending_login, login=login))

    async def select_patient(
        self, parameters: Mapping[str, str], browser_cookie: str, search: PatientSearch | None = None
    ) -> OAuthResponse | PatientPrompt:
        """Handle the patient selection. Return the redirect with a code, or prompt again. Raises OAuth2Error.

        An id or a complete record number selects its patient. Other text is searched, and the user then chooses.
        """
        pending_login = await self._take_pending(parameters.get("choice", ""), browser_cookie)
        if pending_login.login is None:
            raise InvalidRequestError("The user has not logged in yet.")
        typed_text = parameters.get("patient", "").strip()
        try:
            patient = await self._patients.find(typed_text, may_be_queued=True)
        except Refused as refusal:
            return await self._access_denied_response(pending_login.parameters, refusal)
        if patient is not None:
            return await self._issue_code(pending_login, replace(pending_login.login, patient=patient))
        prompt = await self._prompt_for_patient(pending_login)
        if search is None or not 0 < len(typed_text) <= NAME_CHARS_MAX:
            return replace(prompt, error_message=_NOT_FOUND)
        prompt, login = replace(prompt, typed_text=typed_text), pending_login.login
        try:
            session = await self._session_keys.session(login.practitioner)
            matches = await search(FhirRequester(session, name=login.name, client=PORTAL), typed_text)
        except Refused as refusal:
            remedy = (isinstance(refusal, HttpError) and refusal.remedy) or refusal.entry.remedy
            return replace(prompt, error_message=f"{public_refusal(refusal).words} {remedy}")
        return replace(prompt, matches=matches, error_message="" if matches.patients else _NOT_FOUND)

    async def handle_logout(self, token: str) -> None:
        """Handle a back-channel logout by revoking the user's tokens and session.

        Raises the same errors as `Provider.validate_logout`.
        """
        logout = await self._provider.validate_logout(token)
        store = self._server.store

        def revoke() -> set[bytes]:
            with (
                self._database.write()
            ):  # If the revocation fails, the provider can send the same token again.
                is_new = store.see(LOGOUT, logout.token_id, logout.until_s * 1_000)
                return store.revoke_for_logout(logout.login, logout.browser) if is_new else set()

        for practitioner in await self._database.run(revoke):
            await self._session_keys.end(practitioner)

    def _require_recent_authentication(self, pending_login: _Pending, user: AuthenticatedUser) -> None:
        """Enforce `prompt=login` and `max_age` (OpenID Connect Core 1.0, section 3.1.3.7, step 13).

        Both travel through the browser, whose user can remove them, so only the ID token shows that they were obeyed.
        """
        attempt = pending_login.attempt
        if not (attempt.prompt or attempt.max_age):
            return
        if not user.authenticated_s:  # The provider's client has already refused this under `max_age`.
            _log.warning("gateway.login_age_unknown", issuer=user.issuer)
            return
        login_duration_s = LOGIN_S - (pending_login.until_ms - self._server.clock_ms()) / 1_000
        age_s_max = 0 if attempt.prompt else int(attempt.max_age)
        if user.authentication_age_s > age_s_max + login_duration_s + AGE_TOLERANCE_S:
            raise Refused(
                "smart.login_failed",
                "the provider did not ask for the credentials again: "
                f"the user last authenticated {user.authentication_age_s:.0f} seconds ago",
            )

    def _request(self, parameters: dict[str, str]) -> Request:
        return Request("GET", f"{self._server.place.issuer}/authorize", {}, parameters)

    async def _store(self, secret: str, pending_login: _Pending) -> None:
        await self._database.run(
            self._pending_logins.add, secret, pending_login, pending_login.until_ms, pending_login.patient
        )

    async def _consent_grant(self, parameters: dict[str, str]) -> Any:
        """Return Authlib's grant for a request. Raises OAuth2Error, for example if the client has been removed."""
        return await self._database.query(self._server.get_consent_grant, self._request(parameters))

    def _validate_request(self, request: Request, browser_cookie: str) -> _Pending:
        grant = self._server.get_consent_grant(request)
        parameters = request.payload.data
        if (unsupported_error := _unsupported(parameters)) is not None:
            code, description = unsupported_error
            raise OAuth2Error(
                sanitise_description(description),
                state=request.payload.state,
                redirect_uri=grant.redirect_uri,
                error=code,
            )
        aud = parameters.get("aud") or parameters.get("resource", "")
        if not is_same(aud, self._server.place.fhir):
            raise self._invalid_request_error(
                request, grant, f"aud is {aud or 'missing'}; expected {self._server.place.fhir}"
            )
        granted_scopes = scopes.read(request.scope)
        patient, encounter, launch_token = None, "", parameters.get("launch")
        if launch_token is not None:
            launch = self._server.launches.find(launch_token)
            if launch is None or launch.client != request.client.client_id:
                raise self._invalid_request_error(
                    request, grant, "The launch is unknown or has expired: open the application again."
                )
            patient, encounter = launch.patient, launch.encounter
        needs_patient = scopes.LAUNCH_PATIENT in granted_scopes.plain or granted_scopes.has_context(
            scopes.PATIENT
        )
        # Staff share their screens, and the provider's session outlives the portal's lock.
        must_authenticate = (
            request.client.client_id == PORTAL or "login" in parameters.get("prompt", "").split()
        )
        return _Pending(
            parameters=request.form,
            browser=browser_cookie,
            attempt=Attempt(
                prompt="login" if must_authenticate else "",
                max_age=parameters.get("max_age", ""),
                is_offline=scopes.OFFLINE in granted_scopes.plain,
            ),
            until_ms=self._server.clock_ms() + LOGIN_S * 1_000,
            asks_patient=patient is None and needs_patient,
            patient=patient,
            encounter=encounter,
        )

    def _invalid_request_error(self, request: Request, grant: Any, description: str) -> OAuth2Error:
        return InvalidRequestError(
            sanitise_description(description), state=request.payload.state, redirect_uri=grant.redirect_uri
        )

    async def _access_denied_response(self, parameters: dict[str, str], refusal: Refused) -> OAuthResponse:
        if is_store_unusable(refusal):
            raise refusal
        request = (await self._consent_grant(parameters)).request
        # Keep user names out of the log. The user sees the message and can tell the operator.
        detail = "" if refusal.code == "smart.unknown_person" else refusal.detail
        _log.warning("gateway.login_refused", code=refusal.code, detail=detail)
        error = AccessDeniedError(
            sanitise_description(f"{refusal.words} {refusal.entry.remedy}"),
            state=request.payload.state,
            redirect_uri=request.payload.redirect_uri or request.client.get_default_redirect_uri(),
        )
        error_response: OAuthResponse = self._server.handle_error_response(request, error)
        return error_response

    async def _prompt_for_patient(self, pending_login: _Pending) -> PatientPrompt:
        grant, choice_token = (
            await self._consent_grant(pending_login.parameters),
            secrets.token_urlsafe(BROWSER_BYTES),
        )
        await self._store(choice_token, pending_login)
        return PatientPrompt(grant.request.client.client.name, choice_token)

    async def _issue_code(self, pending_login: _Pending, login: Login) -> OAuthResponse:
        grant = await self._consent_grant(pending_login.parameters)
        return await self._server.transact(lambda: self._server.decide(grant, login))

    async def _take_pending(self, secret: str, browser_cookie: str) -> _Pending:
        pending_login = await self._database.query(self._pending_logins.find, secret)
        if pending_login is not None and not hmac.compare_digest(
            pending_login.browser.encode(), browser_cookie.encode()
        ):
            raise InvalidRequestError(
                "This login was started in another browser, or this browser blocks cookies."
            )
        if pending_login is None or await self._database.run(self._pending_logins.take, secret) is None:
            raise InvalidRequestError(
                f"This login is unknown, or has taken more than {LOGIN_S // 60} minutes."
            )
        return pending_login


def _unsupported(parameters: Mapping[str, str]) -> tuple[str, str] | None:
    """Return the error code and description that OpenID Connect prescribes for an unsupported parameter, if any."""
    for name in ("request", "request_uri", "registration"):
        if name in parameters:
            return f"{name}_not_supported", f"The parameter {name} is not supported."
    if parameters.get("response_mode", "query") != "query":
        return (
            "invalid_request",
            f"The response_mode {parameters['response_mode']} is not supported. Use query.",
        )
    if "none" in parameters.get("prompt", "").split():
        return "login_required", "The parameter prompt=none is not supported: the user must log in."
    if not _SECONDS.fullmatch(parameters.get("max_age") or "0"):
        return "invalid_request", "The parameter max_age must be a number of seconds."
    return None


def require_plain(parameters: Mapping[str, str]) -> None:
    """Raise InvalidRequestError for overlong values or invalid characters.

    `state` may contain quotes and backslashes, and `client_secret` any character.
    """
    for name, value in parameters.items():
        if len(value) > PARAMETER_CHARS_MAX:
            raise InvalidRequestError(
                sanitise_description(f"{name} has more than {PARAMETER_CHARS_MAX} characters.")
            )
        if name == "client_secret":
            continue
        is_printable_ascii = value.isascii() and value.isprintable()
        if not is_printable_ascii or (name != "state" and _FORBIDDEN & set(value)):
            raise InvalidRequestError(
                sanitise_description(f"{name} contains characters that are not allowed.")
            )


def is_same(first_url: str, second_url: str) -> bool:
    """Return whether two URLs are the same endpoint, treating all loopback hosts as equal."""
    try:
        first_parts, second_parts = urlsplit(first_url.rstrip("/")), urlsplit(second_url.rstrip("/"))
        are_loopback = is_loopback(first_parts.hostname or "") and is_loopback(second_parts.hostname or "")
        return first_parts == second_parts or (
            are_loopback
            and (first_parts.scheme, first_parts.port, first_parts.path)
            == (second_parts.scheme, second_parts.port, second_parts.path)
        )
    except ValueError:
        return False
