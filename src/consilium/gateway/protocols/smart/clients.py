"""A SMART application's registration: its id, redirect URIs, keys and allowed scopes.

A client is either public (a browser or phone app) or authenticates with a secret or its own key. A backend service
has no user, and reads in the name of a responsible practitioner.
"""

from __future__ import annotations

import hashlib
import hmac
import re
from dataclasses import replace
from typing import Annotated, Any, Final

import msgspec
from authlib.oauth2.rfc6749 import ClientMixin, InvalidScopeError
from msgspec import Meta

from consilium.contracts.kernel.operation import ID_BYTES
from consilium.contracts.kernel.purposes import require_purpose
from consilium.gateway.protocols.smart import scopes
from consilium.gateway.protocols.smart.error_descriptions import sanitise_description
from consilium.gateway.protocols.smart.urls import is_safe
from consilium.gateway.shared.core.requester import PORTAL as PORTAL, TREATMENT
from consilium.ledger.errors import Refused

ADDRESSES_MAX: Final = 16
ADDRESS_CHARS_MAX: Final = 2_048
SECRET_CHARS_MIN: Final = 16
SECRET_CHARS_MAX: Final = 1_024
STANDARD_SCOPE: Final = (
    "launch launch/patient openid fhirUser online_access "
    "patient/*.rs patient/Consent.c user/*.rs user/Consent.c"
)
PORTAL_SCOPE: Final = "openid fhirUser online_access user/*.cruds"
SERVICE_SCOPE: Final = "system/*.rs"
ARCHIVE_SCOPE: Final = "system/ImagingStudy.c"
RETRIEVING_ARCHIVE_SCOPE: Final = "system/ImagingStudy.crs system/Patient.r"
PATIENT_APP_SCOPE: Final = "launch/patient openid fhirUser online_access offline_access patient/*.rs"
PATIENT_REQUEST: Final = "PATRQT"
"""The purpose of use of every application for patients."""

PORTAL_PURPOSES: Final = (TREATMENT, "HPAYMT", "HRESCH")

KEY_METHOD: Final = "private_key_jwt"
BASIC_METHOD: Final = "client_secret_basic"
POST_METHOD: Final = "client_secret_post"
PUBLIC_METHOD: Final = "none"
BEARER_METHOD: Final = "bearer"
"""The authentication method in which a client presents one of its access tokens. Only the introspection endpoint
accepts it.
"""
CONFIDENTIAL_METHODS: Final = (KEY_METHOD, BASIC_METHOD, POST_METHOD)

_ID: Final = re.compile(r"[A-Za-z0-9._-]{1,64}")

Address = Annotated[str, Meta(max_length=ADDRESS_CHARS_MAX)]
Addresses = Annotated[tuple[Address, ...], Meta(max_length=ADDRESSES_MAX)]


class Client(msgspec.Struct, frozen=True, forbid_unknown_fields=True, omit_defaults=True):
    """A registered application.

    Attributes:
        redirects: The redirect URIs, which must match exactly.
        jwks: The public keys, unless `jwks_url` is given.
        secret_digest: The result of `digest_secret`. A client without keys and without a secret is public.
        answers: For a backend service, the hexadecimal id of the responsible practitioner.
        application: The application's ledger identity, if it has one.
        starts: Whether it may launch other applications for a patient, as an EHR does.
        checks: Whether it may introspect other clients' tokens.
        for_patients: Whether patients authorise it in their portal. Staff cannot log in to such an application.
        offline: Whether it may have offline access in a staff member's name.
        outcome_as_tag: Whether its search results carry the outcome in `Bundle.meta.tag` instead of an entry.
        cds_issuer: The `iss` of its CDS Hooks tokens. Such a backend service may name the staff member who reads.
        strict_search: Whether its searches follow PDQm's rules, and FHIR's rule for unsupported modifiers.
        archive: Whether it is an image archive, which sends its secret with each DICOMweb request and gets no token.
    """

    id: Annotated[str, Meta(pattern=f"^{_ID.pattern}$")]
    name: Annotated[str, Meta(min_length=1, max_length=128)]
    redirects: Addresses = ()
    launch: Address = ""
    scope: Annotated[str, Meta(max_length=scopes.SCOPE_CHARS_MAX)] = STANDARD_SCOPE
    purposes: Annotated[tuple[str, ...], Meta(min_length=1, max_length=16)] = (TREATMENT,)
    jwks: dict[str, Any] | None = None
    jwks_url: Address = ""
    answers: str = ""
    application: str = ""
    starts: bool = False
    checks: bool = False
    for_patients: bool = False
    secret_digest: str = ""
    offline: bool = False
    outcome_as_tag: bool = False
    cds_issuer: Address = ""
    strict_search: bool = False
    archive: bool = False

    @property
    def has_keys(self) -> bool:
        """Whether the client authenticates with a signed assertion."""
        return self.jwks is not None or bool(self.jwks_url)

    @property
    def is_public(self) -> bool:
        """Whether the client has neither a key nor a secret."""
        return not self.has_keys and not self.secret_digest

    @property
    def is_service(self) -> bool:
        """Whether the client is a backend service without a user."""
        return bool(self.answers)


def describe_client(client: Client) -> dict[str, Any]:
    """Return a registration as a JSON object, with its kind and without the digest of its secret."""
    if client.is_service:
        kind = "archive" if client.archive else "service"
    else:
        kind = "public" if client.is_public else "with a key" if client.has_keys else "with a secret"
    fields = msgspec.to_builtins(msgspec.structs.replace(client, secret_digest=""))
    return {**fields, "id": client.id, "kind": kind}


def digest_secret(secret: str) -> str:
    """Return the digest under which a new client secret is stored. Raises Refused `smart.bad_client`."""
    if not SECRET_CHARS_MIN <= len(secret) <= SECRET_CHARS_MAX or not secret.isprintable():
        raise _bad_client(
            f"a client secret must have {SECRET_CHARS_MIN} to {SECRET_CHARS_MAX} printable characters"
        )
    return _digest(secret)


def _digest(secret: str) -> str:
    return hashlib.sha256(secret.encode("utf-8", "surrogatepass")).hexdigest()


def validate_client(client: Client) -> None:
    """Validate a registration. Raises Refused `smart.bad_client`, `consent.unknown_purpose`."""
    try:
        msgspec.convert(msgspec.to_builtins(client), Client)  # msgspec checks constraints only on decoding.
    except msgspec.ValidationError as error:
        raise _bad_client(str(error)) from None
    if not _ID.fullmatch(client.id):
        raise _bad_client("a client id must have 1 to 64 letters, digits, dots, dashes or underscores")
    for address in (*client.redirects, client.launch, client.jwks_url):
        if address and not is_safe(address):
            raise _bad_client(
                f"{address}: expected https://, or http:// on this computer, without a fragment"
            )
    for purpose in client.purposes:
        require_purpose(purpose)
    for identity in (client.answers, client.application):
        if identity and not re.fullmatch(rf"[0-9a-f]{{{2 * ID_BYTES}}}", identity):
            raise _bad_client(f"{identity}: expected an id of {2 * ID_BYTES} hexadecimal digits")
    _validate_credentials(client)
    if client.is_service == bool(client.redirects):
        raise _bad_client(
            "an application needs either a redirect URI or, for a backend service, a responsible practitioner"
        )
    if client.cds_issuer and not client.is_service:
        raise _bad_client("only a backend service can have a CDS Hooks issuer")
    if client.offline and client.is_service:
        raise _bad_client("a backend service needs no offline access, because it has no user")
    try:
        drop_reasons = scopes.read(client.scope).dropped
    except scopes.BadScope as error:
        raise _bad_client(str(error)) from None
    if drop_reasons:
        raise _bad_client(drop_reasons[0])
    if client.for_patients:
        _validate_patient_app(client)


def _validate_credentials(client: Client) -> None:
    if client.jwks is not None and client.jwks_url:
        raise _bad_client("provide the application's keys as a file or as a URL, not both")
    if client.has_keys and client.secret_digest:
        raise _bad_client("an application can have keys or a secret, but not both")
    if client.archive and not (client.is_service and client.secret_digest):
        raise _bad_client("an archive needs a secret and a responsible practitioner")
    if client.archive and (client.starts or client.checks or client.cds_issuer):
        raise _bad_client("an archive can use only DICOMweb")
    if client.is_service and not (client.has_keys or client.archive):
        raise _bad_client("a backend service must authenticate with a key: provide its JWKS")
    if (client.starts or client.checks) and client.is_public:
        raise _bad_client("an application that launches others or introspects tokens needs a key or a secret")


def _validate_patient_app(client: Client) -> None:
    if client.is_service or client.starts or client.launch or client.application:
        raise _bad_client(
            "an application for patients supports only the standalone launch, without a ledger identity"
        )
    # An invisible character, such as a right-to-left override, could change how the consent page reads.
    if not client.name.isprintable() or not client.name.strip():
        raise _bad_client(
            "the name of an application for patients must be visible text, without control characters"
        )
    if client.purposes != (PATIENT_REQUEST,):
        raise _bad_client(f"the only purpose of an application for patients is {PATIENT_REQUEST}")
    for resource_scope in scopes.read(client.scope).rights:
        if resource_scope.whose != scopes.PATIENT or set(resource_scope.letters) - set("rs"):
            raise _bad_client(
                f"{resource_scope}: an application for patients can only read, with patient/ scopes"
            )


def _bad_client(reason: str) -> Refused:
    return Refused("smart.bad_client", reason)


def _allowed_scopes(client: Client) -> scopes.ScopeSet:
    """Return the scopes that a registration allows. Offline access for staff depends on `offline` alone."""
    registered_scopes = scopes.read(client.scope)
    plain_scopes = [
        scope for scope in registered_scopes.plain if scope != scopes.OFFLINE or client.for_patients
    ]
    if client.offline or scopes.OFFLINE in registered_scopes.plain:
        plain_scopes.append(scopes.ONLINE)
    if client.offline:
        plain_scopes.append(scopes.OFFLINE)
    if scopes.LAUNCH in plain_scopes:
        plain_scopes.append(scopes.LAUNCH_ENCOUNTER)
    return replace(registered_scopes, plain=tuple(plain_scopes)).for_client_type(is_service=client.is_service)


class AuthlibClient(ClientMixin):
    """Adapts a `Client` to Authlib's client interface."""

    def __init__(self, client: Client) -> None:
        self.client: Final = client
        self.client_id: Final = client.id
        self._allowed = _allowed_scopes(client)

    def get_client_id(self) -> str:
        """Return the client id."""
        return self.client.id

    def get_default_redirect_uri(self) -> str | None:
        """Return the redirect URI if exactly one is registered."""
        return self.client.redirects[0] if len(self.client.redirects) == 1 else None

    def get_allowed_scope(self, scope: str | None) -> str:
        """Return the allowed part of the requested scope. Raises InvalidScopeError."""
        try:
            requested_scopes = scopes.read(scope or self.client.scope)
            granted_scopes = scopes.grant(requested_scopes, self._allowed, self.client.purposes)
            scopes.read(str(granted_scopes))  # Restrictions can make the result longer than the limit.
        except scopes.BadScope as error:
            raise InvalidScopeError(sanitise_description(str(error))) from None
        if not (granted_scopes.rights or granted_scopes.plain or granted_scopes.permissions):
            fallback_message = f"The application is not registered for any of these scopes: {scope}"
            raise InvalidScopeError(
                sanitise_description(" ".join(requested_scopes.dropped) or fallback_message)
            )
        return str(granted_scopes)

    def check_redirect_uri(self, redirect_uri: str) -> bool:
        """Return whether the URI exactly matches a registered one."""
        return redirect_uri in self.client.redirects

    def check_client_secret(self, client_secret: str) -> bool:
        """Return whether the client has this secret."""
        return hmac.compare_digest(_digest(client_secret), self.client.secret_digest)

    def check_endpoint_auth_method(self, method: str, endpoint: str) -> bool:
        """Require the client's key or secret if it has one. An archive may use no OAuth endpoint."""
        if self.client.archive:
            return False
        if method == BEARER_METHOD:
            return endpoint == "introspection"
        if self.client.secret_digest:
            return method in (BASIC_METHOD, POST_METHOD)
        return method == (KEY_METHOD if self.client.has_keys else PUBLIC_METHOD)

    def check_response_type(self, response_type: str) -> bool:
        """Allow only the `code` response type, and not for backend services."""
        return response_type == "code" and not self.client.is_service

    def check_grant_type(self, grant_type: str) -> bool:
        """Allow client credentials for backend services, and codes and refresh tokens for other clients."""
        if self.client.is_service:
            return grant_type == "client_credentials"
        return grant_type in ("authorization_code", "refresh_token")
