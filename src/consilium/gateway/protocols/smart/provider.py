"""The OpenID Connect client for the hospital's identity provider.

Authlib builds the requests and validates the tokens. This module sends the requests with aiohttp.

Source: OpenID Connect Core 1.0, sections 3.1, 5.3, 10.1; Discovery 1.0, section 4; Back-Channel Logout 1.0, section
2; RFC 6749, section 2.3.1; RFC 7636; RFC 9207.
"""

from __future__ import annotations

import secrets
from collections.abc import Mapping, Sequence
from contextlib import suppress
from dataclasses import dataclass, field
from typing import Any, Final, NamedTuple, Protocol

import aiohttp
from authlib.oauth2.auth import ClientAuth
from authlib.oauth2.rfc6749.parameters import prepare_grant_uri, prepare_token_request
from authlib.oauth2.rfc7636 import create_s256_code_challenge
from authlib.oidc.core import CodeIDToken
from authlib.oidc.discovery import get_well_known_url
from joserfc import jwt
from joserfc.errors import JoseError
from joserfc.jwk import KeySet, OctKey
from joserfc.jwt import JWTClaimsRegistry

from consilium.formats import signed_tokens
from consilium.formats.fhir.display import mapping
from consilium.gateway.protocols.smart.clients import BASIC_METHOD, POST_METHOD
from consilium.gateway.protocols.smart.keysets import FETCH_TIMEOUT_S, Fetcher, read_body, read_object
from consilium.gateway.protocols.smart.scopes import OFFLINE
from consilium.gateway.protocols.smart.urls import is_safe
from consilium.ledger.errors import Refused
from consilium.runtime.clock import wall_s

ALGORITHMS: Final = (
    *("RS256", "RS384", "RS512", "PS256", "PS384", "PS512"),
    *("ES256", "ES256K", "ES384", "ES512", "EdDSA", "Ed25519"),
)
"""The accepted algorithms for the provider's published keys. An unsigned token is never accepted."""
SECRET_ALGORITHMS: Final = ("HS256", "HS384", "HS512")
"""The algorithms whose key is the client secret."""
SIGNING_SECRET_BYTES_MIN: Final = 32
SCOPE: Final = "openid profile"
CLAIM_SCOPES: Final = {"email": "email", "phone_number": "phone"}
"""The standard claims that need another scope than `profile`."""
LEEWAY_S: Final = 60
SECRET_BYTES: Final = 48
LOGOUT: Final = "http://schemas.openid.net/event/backchannel-logout"
LOGOUT_S: Final = 300
"""The maximum age of a logout token."""
ENDED_ERRORS: Final = ("invalid_grant", "access_denied", "interaction_required", "login_required")
"""The errors with which a token endpoint says that a login has ended. Other errors concern the client or the server."""


class AuthenticatedUser(NamedTuple):
    """An authenticated user. `login` and `browser` are the provider's `sub` and `sid`, used to match a logout.

    `authenticated_s` is the provider's `auth_time`, or 0 if it sent none. `authentication_age_s` is the time since
    then, or 0 if it is unknown. Only the demo login has no `issuer`. `refresh_token` is set only if the client
    keeps checking logins.
    """

    subject: str
    name: str
    login: str = ""
    browser: str = ""
    authenticated_s: int = 0
    issuer: str = ""
    birthdate: str = ""
    authentication_age_s: float = 0
    groups: tuple[str, ...] = ()
    refresh_token: str = ""


class LogoutEvent(NamedTuple):
    """A back-channel logout. `login` (`sub`) or `browser` (`sid`) may be empty. `token_id` is the single-use `jti`."""

    login: str
    browser: str
    token_id: str
    until_s: int


@dataclass(frozen=True, slots=True)
class Attempt:
    """The random state, nonce and PKCE verifier of one login attempt, and the application's `prompt` and `max_age`.

    `is_offline` says whether the application has asked for offline access.
    """

    state: str = field(default_factory=lambda: secrets.token_urlsafe(SECRET_BYTES))
    nonce: str = field(default_factory=lambda: secrets.token_urlsafe(SECRET_BYTES))
    verifier: str = field(default_factory=lambda: secrets.token_urlsafe(SECRET_BYTES))
    prompt: str = ""
    max_age: str = ""
    is_offline: bool = False


class Provider(Protocol):
    """An identity provider. All methods raise Refused `smart.login_failed` or `smart.unreachable`."""

    async def address(self, attempt: Attempt) -> str:
        """Return the login URL to redirect the browser to."""
        ...

    async def identify_user(
        self, attempt: Attempt, callback_parameters: Mapping[str, str]
    ) -> AuthenticatedUser:
        """Return the user identified by the callback's parameters."""
        ...

    async def validate_logout(self, token: str) -> LogoutEvent:
        """Validate a logout token and return its contents."""
        ...


class OpenIdProvider:
    """Implements `Provider`. `callback` is the redirect URI, and `claim` is the claim that identifies a user.

    `scope` lists further scopes to request. With `needs_birthdate`, the client also fetches that claim, and
    with `groups_claim` the user's groups. With `checks_logins`, a login needs a refresh token.
    """

    def __init__(
        self,
        fetcher: Fetcher,
        *,
        issuer: str,
        client_id: str,
        client_secret: str,
        callback: str,
        claim: str = "sub",
        scope: str = "",
        needs_birthdate: bool = False,
        groups_claim: str = "",
        checks_logins: bool = False,
    ) -> None:
        self._groups_claim = groups_claim
        self._checks_logins = checks_logins
        self._fetcher = fetcher
        self.issuer: Final = issuer
        self._client_id = client_id
        self._client_secret = client_secret
        self._callback = callback
        self._claim = claim
        self._scope = " ".join(f"{SCOPE} {CLAIM_SCOPES.get(claim, '')} {scope}".split())
        self._required_claims = (claim, "birthdate") if needs_birthdate else (claim,)
        self._cached_metadata: dict[str, Any] | None = None

    async def address(self, attempt: Attempt) -> str:
        """Return the provider's authorisation URL for this attempt."""
        metadata = await self._provider_metadata()
        # An ordinary refresh token ends with the provider's session, which offline access must outlast.
        offline_scopes = [OFFLINE] if attempt.is_offline and self._checks_logins else []
        return str(
            prepare_grant_uri(
                metadata["authorization_endpoint"],
                client_id=self._client_id,
                response_type="code",
                redirect_uri=self._callback,
                scope=" ".join(dict.fromkeys([*self._scope.split(), *offline_scopes])),
                state=attempt.state,
                nonce=attempt.nonce,
                code_challenge=create_s256_code_challenge(attempt.verifier),
                code_challenge_method="S256",
                prompt=attempt.prompt or None,
                max_age=attempt.max_age or None,
            )
        )

    async def identify_user(
        self, attempt: Attempt, callback_parameters: Mapping[str, str]
    ) -> AuthenticatedUser:
        """Exchange the code, validate the ID token, and return the user."""
        if "code" not in callback_parameters:
            error_text = (
                callback_parameters.get("error_description")
                or callback_parameters.get("error")
                or "the provider sent no code"
            )
            raise Refused("smart.login_failed", error_text[:200])
        if callback_parameters.get("iss", self.issuer) != self.issuer:
            raise Refused("smart.login_failed", "the response comes from another issuer")
        tokens = await self._exchange(callback_parameters["code"], attempt)
        claims = await self._add_user_info(await self._claims(tokens, attempt), tokens)
        subject = claims.get(self._claim)
        if not isinstance(subject, str) or not subject:
            raise Refused(
                "smart.login_failed", f"neither the id token nor UserInfo has the claim {self._claim}"
            )
        name, provider_subject, provider_session_id = (
            _text(claims.get(claim_name)) for claim_name in ("name", "sub", "sid")
        )
        if not provider_subject:
            raise Refused("smart.login_failed", "the id token is invalid: sub must be a text")
        authenticated_s = int(claims.get("auth_time") or 0)
        # The token's time of issue comes from the same clock as `auth_time`, but some providers backdate it.
        provider_now_s = max(claims["iat"], wall_s() - LEEWAY_S)
        birthdate = _text(claims.get("birthdate")) if "birthdate" in self._required_claims else ""
        refresh_token = _text(tokens.get("refresh_token")) if self._checks_logins else ""
        if self._checks_logins and not refresh_token:
            raise Refused(
                "smart.login_failed",
                "the provider sent no refresh token, which [login] check_with_provider needs; allow refresh tokens "
                "there, or add offline_access to [login] extra_scopes",
            )
        return AuthenticatedUser(
            subject,
            name,
            provider_subject,
            provider_session_id,
            authenticated_s,
            self.issuer,
            birthdate,
            provider_now_s - authenticated_s if authenticated_s else 0,
            await self._groups(claims, tokens, provider_subject) or (),
            refresh_token,
        )

    async def refresh(self, refresh_token: str) -> dict[str, Any] | None:
        """Redeem a refresh token, or return None if the provider has ended the login (RFC 6749, section 6).

        The response's `refresh_token` is the one to redeem next time.
        """
        body = prepare_token_request("refresh_token", refresh_token=refresh_token)
        tokens = await self._request_tokens(body, ENDED_ERRORS)
        if tokens.get("error") in ENDED_ERRORS:
            return None
        if not _text(tokens.get("access_token")):
            raise Refused("smart.unreachable", f"{self.issuer}: the token endpoint sent no access token")
        return {**tokens, "refresh_token": _text(tokens.get("refresh_token")) or refresh_token}

    async def current_groups(self, tokens: Mapping[str, Any], subject: str) -> tuple[str, ...] | None:
        """Return a user's groups after `refresh`, or None if they are not needed or the provider cannot tell."""
        claims: Mapping[str, Any] = {}
        if self._groups_claim and (id_token := _text(tokens.get("id_token"))):
            claims = (await self._verify_token(id_token, "id token")).claims
            claim_rules = JWTClaimsRegistry(
                leeway=LEEWAY_S,
                iss={"essential": True, "value": self.issuer},
                aud={"essential": True, "value": self._client_id},
                sub={"essential": True, "value": subject},
            )
            try:
                claim_rules.validate(claims)
            except signed_tokens.INVALID as error:
                raise Refused("smart.login_failed", f"the id token is invalid: {error}") from None
        return await self._groups(claims, tokens, subject)

    async def _groups(
        self, claims: Mapping[str, Any], tokens: Mapping[str, Any], subject: str
    ) -> tuple[str, ...] | None:
        """Read the groups from an ID token's claims, or else from UserInfo. Providers omit an empty list."""
        if not self._groups_claim:
            return None
        if claims.get(self._groups_claim) is None and self._groups_claim in mapping(
            claims.get("_claim_names")
        ):
            raise Refused(
                "smart.login_failed",
                "the identity provider has left out this user's groups, as Entra does beyond 200 groups. "
                "Let it send only the groups that are assigned to this application",
            )
        url = (await self._provider_metadata()).get("userinfo_endpoint")
        if claims.get(self._groups_claim) is None and isinstance(url, str):
            claims = await self._user_info(url, _text(tokens.get("access_token")), subject)
        if not claims:
            return None
        groups = claims.get(self._groups_claim)
        return tuple(filter(None, map(_text, groups if isinstance(groups, list) else [groups])))

    async def validate_logout(self, token: str) -> LogoutEvent:
        """Validate a back-channel logout token and return its contents."""
        claims = (await self._verify_token(token, "logout token")).claims
        claim_rules = JWTClaimsRegistry(
            leeway=LEEWAY_S,
            iss={"essential": True, "value": self.issuer},
            aud={"essential": True, "value": self._client_id},
            iat={"essential": True},
            jti={"essential": True},
        )
        try:
            claim_rules.validate(claims)
        except (JoseError, ValueError, TypeError) as error:
            raise Refused("smart.login_failed", f"the logout token is invalid: {error}") from None
        events = claims.get("events")
        logout = LogoutEvent(
            _text(claims.get("sub")),
            _text(claims.get("sid")),
            _text(claims["jti"]),
            int(claims["iat"]) + LOGOUT_S,
        )
        is_recent = abs(wall_s() - claims["iat"]) <= LOGOUT_S
        if not isinstance(events, dict) or LOGOUT not in events or "nonce" in claims or not is_recent:
            raise Refused("smart.login_failed", "the token is not a logout token, or is too old")
        if not logout.token_id or not (logout.login or logout.browser):
            raise Refused("smart.login_failed", "the logout token has no jti, or neither sub nor sid")
        return logout

    async def _provider_metadata(self) -> dict[str, Any]:
        if self._cached_metadata is None:
            metadata = await self._fetcher.json(get_well_known_url(self.issuer, external=True))
            if metadata.get("issuer") != self.issuer:
                raise Refused(
                    "smart.login_failed",
                    f"{self.issuer} reports a different issuer: {metadata.get('issuer')}",
                )
            for name in ("authorization_endpoint", "token_endpoint", "jwks_uri"):
                if not isinstance(metadata.get(name), str) or not is_safe(metadata[name]):
                    raise Refused("smart.login_failed", f"{self.issuer}: {name} is not an HTTPS URL")
            self._cached_metadata = metadata
        return self._cached_metadata

    async def _exchange(self, code: str, attempt: Attempt) -> dict[str, Any]:
        body = prepare_token_request(
            "authorization_code", redirect_uri=self._callback, code=code, code_verifier=attempt.verifier
        )
        return await self._request_tokens(body)

    async def _request_tokens(self, body: str, expected_errors: Sequence[str] = ()) -> dict[str, Any]:
        metadata = await self._provider_metadata()
        headers = {"Accept": "application/json", "Content-Type": "application/x-www-form-urlencoded"}
        url, headers, body = self._auth(metadata).prepare("POST", metadata["token_endpoint"], headers, body)
        return await self._request("POST", url, headers, body, expected_errors)

    def _auth(self, metadata: Mapping[str, Any]) -> ClientAuth:
        """Return the client authentication. It is HTTP Basic unless the provider offers only form parameters."""
        if not self._client_secret:
            return ClientAuth(self._client_id, "", "none")
        methods = metadata.get("token_endpoint_auth_methods_supported")
        if isinstance(methods, list) and POST_METHOD in methods and BASIC_METHOD not in methods:
            return ClientAuth(self._client_id, self._client_secret, POST_METHOD)
        return ClientAuth(self._client_id, self._client_secret, BASIC_METHOD)

    async def _add_user_info(self, claims: Mapping[str, Any], tokens: Mapping[str, Any]) -> Mapping[str, Any]:
        """Add the user's claim and name from UserInfo if the ID token lacks them, as is usual in the code flow."""
        self._require_verified(claims)
        url = (await self._provider_metadata()).get("userinfo_endpoint")
        missing_claims = [
            claim_name for claim_name in (*self._required_claims, "name") if not claims.get(claim_name)
        ]
        if not missing_claims or not isinstance(url, str):
            return claims
        try:
            user_info = await self._user_info(url, _text(tokens.get("access_token")), claims["sub"])
        except Refused:
            if missing_claims != ["name"]:
                raise
            return claims  # A login does not need the name.
        self._require_verified(user_info)
        return {**claims, **{claim_name: user_info.get(claim_name) for claim_name in missing_claims}}

    def _require_verified(self, claims: Mapping[str, Any]) -> None:
        """Reject a claim that the provider marks as unverified. Amazon Cognito sends that flag as a string."""
        if str(claims.get(f"{self._claim}_verified")).lower() == "false":
            raise Refused("smart.login_failed", f"the provider has not verified the claim {self._claim}")

    async def _user_info(self, url: str, access_token: str, subject: str) -> dict[str, Any]:
        if not is_safe(url):
            raise Refused("smart.login_failed", f"{self.issuer}: userinfo_endpoint is not an HTTPS URL")
        if not (access_token and access_token.isascii() and access_token.isprintable()):
            raise Refused("smart.login_failed", "the provider sent no valid access token for UserInfo")
        headers = {"Accept": "application/json", "Authorization": f"Bearer {access_token}"}
        user_info = await self._request("GET", url, headers)
        if user_info.get("sub") != subject:
            raise Refused("smart.login_failed", "UserInfo and the id token describe different users")
        return user_info

    async def _request(
        self,
        method: str,
        url: str,
        headers: Mapping[str, str],
        body: str | None = None,
        expected_errors: Sequence[str] = (),
    ) -> dict[str, Any]:
        try:
            async with self._fetcher.session.request(
                method,
                url,
                data=body,
                headers=headers,
                allow_redirects=False,
                timeout=aiohttp.ClientTimeout(total=FETCH_TIMEOUT_S),
            ) as response:
                if response.status != 200 or response.content_type != "application/jwt":
                    return await read_object(response, url, expected_errors)
                signed_response = (await read_body(response, url)).decode("ascii", "replace").strip()
        except (aiohttp.ClientError, TimeoutError) as error:
            raise Refused("smart.unreachable", f"{url}: {str(error) or 'no answer'}") from None
        return await self._signed_user_info(signed_response)

    async def _signed_user_info(self, encoded_token: str) -> dict[str, Any]:
        claims = (await self._verify_token(encoded_token, "UserInfo response")).claims
        claim_rules = JWTClaimsRegistry(
            leeway=LEEWAY_S, iss={"value": self.issuer}, aud={"value": self._client_id}
        )
        try:
            claim_rules.validate(claims)
        except signed_tokens.INVALID as error:
            raise Refused("smart.login_failed", f"the UserInfo response is invalid: {error}") from None
        return claims

    async def _claims(self, tokens: dict[str, Any], attempt: Attempt) -> Mapping[str, Any]:
        id_token = tokens.get("id_token")
        if not isinstance(id_token, str):
            raise Refused("smart.login_failed", "the provider sent no id token")
        try:
            token = await self._verify_token(id_token, "id token")
            claims = CodeIDToken(
                token.claims,
                # Authlib derives the hash function of `at_hash` from the name, and knows only the older names.
                {"alg": token.header["alg"].replace("Ed25519", "EdDSA").removesuffix("K")},
                {
                    "iss": {"essential": True, "value": self.issuer},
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

    async def _verify_token(self, encoded_token: str, token_name: str) -> jwt.Token:
        """Verify a token's signature with the provider's keys, and decode it."""
        url = (await self._provider_metadata())["jwks_uri"]
        try:
            header, secret = signed_tokens.unverified(encoded_token).headers(), self._client_secret.encode()
            if header.get("alg") in SECRET_ALGORITHMS and len(secret) >= SIGNING_SECRET_BYTES_MIN:
                secret_key = OctKey.import_key(secret, {"kid": _text(header.get("kid"))})
                return signed_tokens.verify(encoded_token, KeySet([secret_key]), SECRET_ALGORITHMS)
            with suppress(*signed_tokens.INVALID):
                return signed_tokens.verify(encoded_token, await self._fetcher.keys(url), ALGORITHMS)
            # The provider may have replaced a key, even under the same id.
            current_keys = await self._fetcher.keys(url, refresh=True)
            # A key id is only a hint, and a published key need not have one.
            return signed_tokens.verify(encoded_token, current_keys, ALGORITHMS, any_key_id=True)
        except signed_tokens.INVALID as error:
            raise Refused("smart.login_failed", f"the {token_name} is invalid: {error}") from None


def _text(value: Any) -> str:
    return value if isinstance(value, str) else ""
