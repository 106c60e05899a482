"""The OpenID Connect client for the hospital's identity provider.

Authlib builds the requests and validates the tokens. This module sends the requests with aiohttp.

Source: OpenID Connect Core 1.0, sections 3.1 and 5.3; Discovery 1.0, section 4; Back-Channel Logout 1.0, section
2; RFC 6749, section 2.3.1; RFC 7636; RFC 9207.
"""

from __future__ import annotations

import secrets
from collections.abc import Mapping
from dataclasses import dataclass, field
from typing import Any, Final, NamedTuple, Protocol
from urllib.parse import quote

import aiohttp
from authlib.oauth2.auth import ClientAuth
from authlib.oauth2.rfc6749.parameters import prepare_grant_uri, prepare_token_request
from authlib.oauth2.rfc7636 import create_s256_code_challenge
from authlib.oidc.core import CodeIDToken
from authlib.oidc.discovery import get_well_known_url
from joserfc import jws, jwt
from joserfc.errors import JoseError
from joserfc.jwt import JWTClaimsRegistry

from consilium.gateway.smart.clients import BASIC_METHOD, POST_METHOD
from consilium.gateway.smart.keysets import FETCH_TIMEOUT_S, Fetcher, read_object
from consilium.gateway.smart.urls import is_safe
from consilium.ledger.errors import Refused
from consilium.runtime.clock import wall_s

ALGORITHMS: Final = ("RS256", "RS384", "RS512", "PS256", "PS384", "PS512", "ES256", "ES384", "ES512")
"""The accepted ID token algorithms. Symmetric algorithms and `none` are excluded."""
SCOPE: Final = "openid profile"
CLAIM_SCOPES: Final = {"email": "email", "phone_number": "phone"}
"""The standard claims that need another scope than `profile`."""
LEEWAY_S: Final = 60
SECRET_BYTES: Final = 48
LOGOUT: Final = "http://schemas.openid.net/event/backchannel-logout"
LOGOUT_S: Final = 300
"""The maximum age of a logout token."""


class AuthenticatedUser(NamedTuple):
    """An authenticated user. `login` and `browser` are the provider's `sub` and `sid`, used to match a logout.

    `authenticated_s` is the provider's `auth_time`, or 0 if it sent none.
    """

    subject: str
    name: str
    login: str = ""
    browser: str = ""
    authenticated_s: int = 0


class LogoutEvent(NamedTuple):
    """A back-channel logout. `login` (`sub`) or `browser` (`sid`) may be empty. `word` is the single-use `jti`."""

    login: str
    browser: str
    word: str
    until_s: int


@dataclass(frozen=True, slots=True)
class Attempt:
    """The random state, nonce and PKCE verifier of one login attempt, and the application's `prompt` and `max_age`."""

    state: str = field(default_factory=lambda: secrets.token_urlsafe(SECRET_BYTES))
    nonce: str = field(default_factory=lambda: secrets.token_urlsafe(SECRET_BYTES))
    verifier: str = field(default_factory=lambda: secrets.token_urlsafe(SECRET_BYTES))
    prompt: str = ""
    max_age: str = ""


class Provider(Protocol):
    """An identity provider. All methods raise Refused `smart.login_failed` or `smart.unreachable`."""

    async def address(self, attempt: Attempt) -> str:
        """Return the login URL to redirect the browser to."""
        ...

    async def who(self, attempt: Attempt, returned: Mapping[str, str]) -> AuthenticatedUser:
        """Return the user identified by the callback's parameters."""
        ...

    async def left(self, token: str) -> LogoutEvent:
        """Validate a logout token and return its contents."""
        ...


class OpenIdProvider:
    """Implements `Provider`. `callback` is the redirect URI, and `claim` is the claim that identifies a user."""

    def __init__(
        self,
        fetcher: Fetcher,
        *,
        issuer: str,
        client_id: str,
        client_secret: str,
        callback: str,
        claim: str = "sub",
    ) -> None:
        self._fetcher = fetcher
        self._issuer = issuer
        self._client_id = client_id
        self._client_secret = client_secret
        self._callback = callback
        self._claim = claim
        self._found: dict[str, Any] | None = None

    async def address(self, attempt: Attempt) -> str:
        """Return the provider's authorisation URL for this attempt."""
        about = await self._about()
        return str(
            prepare_grant_uri(
                about["authorization_endpoint"],
                client_id=self._client_id,
                response_type="code",
                redirect_uri=self._callback,
                scope=f"{SCOPE} {CLAIM_SCOPES.get(self._claim, '')}".strip(),
                state=attempt.state,
                nonce=attempt.nonce,
                code_challenge=create_s256_code_challenge(attempt.verifier),
                code_challenge_method="S256",
                prompt=attempt.prompt or None,
                max_age=attempt.max_age or None,
            )
        )

    async def who(self, attempt: Attempt, returned: Mapping[str, str]) -> AuthenticatedUser:
        """Exchange the code, validate the ID token, and return the user."""
        if "code" not in returned:
            told = returned.get("error_description") or returned.get("error") or "it sent no code"
            raise Refused("smart.login_failed", told[:200])
        if returned.get("iss", self._issuer) != self._issuer:
            raise Refused("smart.login_failed", "the response comes from another issuer")
        tokens = await self._exchange(returned["code"], attempt)
        claims = await self._completed(await self._claims(tokens, attempt), tokens)
        subject = claims.get(self._claim)
        if not isinstance(subject, str) or not subject:
            raise Refused(
                "smart.login_failed", f"neither the id token nor UserInfo has the claim {self._claim}"
            )
        name, login, browser = (_text(claims.get(one)) for one in ("name", "sub", "sid"))
        return AuthenticatedUser(subject, name, login, browser, int(claims.get("auth_time") or 0))

    async def left(self, token: str) -> LogoutEvent:
        """Validate a back-channel logout token and return its contents."""
        claims = (await self._signed(token)).claims
        rules = JWTClaimsRegistry(
            leeway=LEEWAY_S,
            iss={"essential": True, "value": self._issuer},
            aud={"essential": True, "value": self._client_id},
            iat={"essential": True},
            jti={"essential": True},
        )
        try:
            rules.validate(claims)
        except (JoseError, ValueError, TypeError) as error:
            raise Refused("smart.login_failed", f"the logout token is invalid: {error}") from None
        events = claims.get("events")
        found = LogoutEvent(
            _text(claims.get("sub")),
            _text(claims.get("sid")),
            _text(claims["jti"]),
            int(claims["iat"]) + LOGOUT_S,
        )
        is_recent = abs(wall_s() - claims["iat"]) <= LOGOUT_S
        if not isinstance(events, dict) or LOGOUT not in events or "nonce" in claims or not is_recent:
            raise Refused("smart.login_failed", "the token is not a logout token, or is too old")
        if not found.word or not (found.login or found.browser):
            raise Refused("smart.login_failed", "the logout token has no jti, or neither sub nor sid")
        return found

    async def _about(self) -> dict[str, Any]:
        if self._found is None:
            found = await self._fetcher.json(get_well_known_url(self._issuer, external=True))
            if found.get("issuer") != self._issuer:
                raise Refused(
                    "smart.login_failed", f"{self._issuer} reports a different issuer: {found.get('issuer')}"
                )
            for name in ("authorization_endpoint", "token_endpoint", "jwks_uri"):
                if not isinstance(found.get(name), str) or not is_safe(found[name]):
                    raise Refused("smart.login_failed", f"{self._issuer}: {name} is not an HTTPS URL")
            self._found = found
        return self._found

    async def _exchange(self, code: str, attempt: Attempt) -> dict[str, Any]:
        about = await self._about()
        body = prepare_token_request(
            "authorization_code", redirect_uri=self._callback, code=code, code_verifier=attempt.verifier
        )
        headers = {"Accept": "application/json", "Content-Type": "application/x-www-form-urlencoded"}
        url, headers, body = self._auth(about).prepare("POST", about["token_endpoint"], headers, body)
        return await self._request("POST", url, headers, body)

    def _auth(self, about: Mapping[str, Any]) -> ClientAuth:
        """Return the client authentication. It is HTTP Basic unless the provider offers only form parameters."""
        if not self._client_secret:
            return ClientAuth(self._client_id, "", "none")
        methods = about.get("token_endpoint_auth_methods_supported")
        if isinstance(methods, list) and POST_METHOD in methods and BASIC_METHOD not in methods:
            return ClientAuth(self._client_id, self._client_secret, POST_METHOD)
        # OAuth requires form encoding inside the Basic credentials, and Authlib does not apply it.
        return ClientAuth(quote(self._client_id, safe=""), quote(self._client_secret, safe=""), BASIC_METHOD)

    async def _completed(self, claims: Mapping[str, Any], tokens: Mapping[str, Any]) -> Mapping[str, Any]:
        """Add the user's claim and name from UserInfo if the ID token lacks them, as is usual in the code flow."""
        self._require_verified(claims)
        url = (await self._about()).get("userinfo_endpoint")
        missing = [one for one in (self._claim, "name") if not claims.get(one)]
        if not missing or not isinstance(url, str):
            return claims
        try:
            found = await self._user_info(url, _text(tokens.get("access_token")), claims["sub"])
        except Refused:
            if self._claim in missing:
                raise
            return claims  # A login does not need the name.
        self._require_verified(found)
        return {**claims, **{one: found.get(one) for one in missing}}

    def _require_verified(self, claims: Mapping[str, Any]) -> None:
        """Refuse a claim that the provider marks as unverified. Amazon Cognito sends the mark as a string."""
        if str(claims.get(f"{self._claim}_verified")).lower() == "false":
            raise Refused("smart.login_failed", f"the provider has not verified the claim {self._claim}")

    async def _user_info(self, url: str, access_token: str, subject: str) -> dict[str, Any]:
        if not is_safe(url):
            raise Refused("smart.login_failed", f"{self._issuer}: userinfo_endpoint is not an HTTPS URL")
        if not (access_token and access_token.isascii() and access_token.isprintable()):
            raise Refused("smart.login_failed", "the provider sent no valid access token for UserInfo")
        headers = {"Accept": "application/json", "Authorization": f"Bearer {access_token}"}
        found = await self._request("GET", url, headers)
        if found.get("sub") != subject:
            raise Refused("smart.login_failed", "UserInfo describes another user than the id token")
        return found

    async def _request(
        self, method: str, url: str, headers: Mapping[str, str], body: str | None = None
    ) -> dict[str, Any]:
        try:
            async with self._fetcher.session.request(
                method,
                url,
                data=body,
                headers=headers,
                allow_redirects=False,
                timeout=aiohttp.ClientTimeout(total=FETCH_TIMEOUT_S),
            ) as answer:
                return await read_object(answer, url)
        except (aiohttp.ClientError, TimeoutError) as error:
            raise Refused("smart.unreachable", f"{url}: {str(error) or 'no answer'}") from None

    async def _claims(self, tokens: dict[str, Any], attempt: Attempt) -> Mapping[str, Any]:
        raw = tokens.get("id_token")
        if not isinstance(raw, str):
            raise Refused("smart.login_failed", "the provider sent no id token")
        try:
            token = await self._signed(raw)
            claims = CodeIDToken(
                token.claims,
                token.header,
                {
                    "iss": {"essential": True, "value": self._issuer},
                    "aud": {"essential": True, "value": self._client_id},
                },
                {
                    "nonce": attempt.nonce,
                    "max_age": attempt.max_age,
                    "client_id": self._client_id,
                    "access_token": tokens.get("access_token"),
                },
            )
            claims.validate(leeway=LEEWAY_S)
        except (JoseError, ValueError, TypeError) as error:
            raise Refused("smart.login_failed", f"the id token is invalid: {error}") from None
        return dict(claims)

    async def _signed(self, raw: str) -> jwt.Token:
        """Verify a token's signature with the provider's keys, and decode it."""
        about = await self._about()
        try:
            named = jws.extract_compact(raw.encode()).headers().get("kid")
            keys = await self._fetcher.keys(about["jwks_uri"], named if isinstance(named, str) else None)
            return jwt.decode(raw, keys, algorithms=ALGORITHMS)
        except (JoseError, ValueError, TypeError) as error:
            raise Refused("smart.login_failed", f"the id token is invalid: {error}") from None


def _text(value: Any) -> str:
    return value if isinstance(value, str) else ""
