"""The applications that an operator registered: who they are, where their people come back to, what they may ask for.

They stand in one file of the node's folder. It has public keys and no secret, and is read again when it has changed.
An application is `public` (it runs in a browser or on a phone, and can keep no key) or proves itself by a key of its
own; who has no person in front of it is a service, and somebody of the institution answers for what it reads.
"""

from __future__ import annotations

import re
from collections.abc import Sequence
from pathlib import Path
from typing import Annotated, Any, Final
from urllib.parse import urlsplit

import msgspec
from authlib.oauth2.rfc6749 import ClientMixin, InvalidScopeError
from msgspec import Meta

from consilium.contracts.kernel.operation import ID_BYTES
from consilium.contracts.kernel.purposes import require_purpose
from consilium.gateway.core.requester import TREATMENT
from consilium.gateway.smart import scopes
from consilium.gateway.smart.sentences import plain
from consilium.ledger.errors import Refused
from consilium.runtime.files import alone, read_bounded, write_atomically
from consilium.runtime.net.listener import is_loopback

CLIENTS_FILE: Final = "clients.json"
CLIENTS_MAX: Final = 1_000
CLIENTS_BYTES_MAX: Final = 8 * 1024 * 1024
ADDRESSES_MAX: Final = 16
ADDRESS_CHARS_MAX: Final = 2_048
KEYS_MAX: Final = 16
STANDARD_SCOPE: Final = (
    "launch launch/patient openid fhirUser online_access "
    "patient/*.rs patient/Consent.c user/*.rs user/Consent.c"
)
PORTAL_SCOPE: Final = "openid fhirUser online_access user/*.cruds"
SERVICE_SCOPE: Final = "system/*.rs"

PORTAL: Final = "consilium-portal"
"""The id of the node's own pages: the endpoint knows them by itself."""
PORTAL_PURPOSES: Final = (TREATMENT, "HPAYMT", "HRESCH")

KEY_METHOD: Final = "private_key_jwt"
PUBLIC_METHOD: Final = "none"

_ID: Final = re.compile(r"[A-Za-z0-9._-]{1,64}")

Address = Annotated[str, Meta(max_length=ADDRESS_CHARS_MAX)]
Addresses = Annotated[tuple[Address, ...], Meta(max_length=ADDRESSES_MAX)]


class Client(msgspec.Struct, frozen=True, forbid_unknown_fields=True, omit_defaults=True):
    """A registered application.

    `redirects` are the addresses to which people come back, character by character. Its keys are `jwks`, or what is
    found at `jwks_url`; who has neither is public. A service has no person in front of it: `answers` is the
    practitioner (an id in hexadecimal) in whose name it reads. `application` is its identity on the ledger, where it
    has one. `starts` may open others for a patient, as an EHR does; `checks` may ask what anybody's token is worth.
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

    @property
    def is_public(self) -> bool:
        """Whether it can keep no key."""
        return self.jwks is None and not self.jwks_url

    @property
    def is_service(self) -> bool:
        """Whether it asks by itself."""
        return bool(self.answers)


class _File(msgspec.Struct, forbid_unknown_fields=True):
    clients: Annotated[list[Client], Meta(max_length=CLIENTS_MAX)] = []


class Clients:
    """The file, and the node's own pages at `pages`. Methods read it when it has changed, and raise Refused
    `config.*`."""

    def __init__(self, folder: Path, pages: Sequence[str] = ()) -> None:
        self.path: Final = folder / CLIENTS_FILE
        own = Client(PORTAL, "Consilium", tuple(pages), scope=PORTAL_SCOPE, purposes=PORTAL_PURPOSES)
        self._own = {PORTAL: own} if pages else {}
        self._read: tuple[tuple[int, int, int], dict[str, Client]] | None = None

    def all(self) -> dict[str, Client]:
        """By their ids."""
        try:
            found = self.path.stat()
        except FileNotFoundError:
            return self._own
        version = (found.st_ino, found.st_mtime_ns, found.st_size)
        if self._read is None or self._read[0] != version:
            self._read = (version, {one.id: one for one in self._load()} | self._own)
        return self._read[1]

    def find(self, identifier: str) -> Client | None:
        """The client of an id."""
        return self.all().get(identifier)

    def add(self, client: Client) -> None:
        """Register an application. Raises Refused `smart.bad_client`, `smart.client_exists`."""
        require_sound(client)
        self.path.parent.mkdir(mode=0o700, parents=True, exist_ok=True)
        with alone(self.path.parent):
            known = self._load()
            if client.id == PORTAL or any(one.id == client.id for one in known):
                raise Refused("smart.client_exists", client.id)
            if len(known) == CLIENTS_MAX:
                raise Refused("smart.bad_client", f"at most {CLIENTS_MAX} applications are registered")
            self._save([*known, client])

    def remove(self, identifier: str) -> None:
        """Its tokens are worth nothing from then on. Raises Refused `smart.unknown_client`."""
        if not self.path.exists():
            raise Refused("smart.unknown_client", identifier)
        with alone(self.path.parent):
            known = self._load()
            left = [one for one in known if one.id != identifier]
            if len(left) == len(known):
                raise Refused("smart.unknown_client", identifier)
            self._save(left)

    def _load(self) -> list[Client]:
        if not self.path.exists():
            return []
        raw = read_bounded(self.path, CLIENTS_BYTES_MAX)
        try:
            return msgspec.json.decode(raw, type=_File).clients
        except (msgspec.DecodeError, UnicodeDecodeError, RecursionError) as error:
            raise Refused("config.malformed", f"{self.path}: {error}") from None

    def _save(self, clients: Sequence[Client]) -> None:
        raw = msgspec.json.format(msgspec.json.encode(_File(list(clients))), indent=2)
        write_atomically(self.path, raw + b"\n", 0o600)


class Origins:
    """The web origins of registered applications, as browsers name them, and `others`: their pages may call the
    endpoint."""

    def __init__(self, clients: Clients, others: Sequence[str] = ()) -> None:
        self._clients = clients
        self._others = others

    def also(self, others: Sequence[str]) -> Origins:
        """With others."""
        return Origins(self._clients, others)

    def __contains__(self, origin: object) -> bool:
        if origin in self._others:
            return True
        addresses = (one for client in self._clients.all().values() for one in client.redirects)
        return any(origin == _origin(one) for one in addresses)


def _origin(address: str) -> str:
    parts = urlsplit(address)
    return f"{parts.scheme}://{parts.netloc}"


def require_sound(client: Client) -> None:
    """Raises Refused `smart.bad_client` where a registration cannot work, `consent.unknown_purpose`."""
    try:
        msgspec.convert(msgspec.to_builtins(client), Client)  # nothing checks what a program makes
    except msgspec.ValidationError as error:
        raise _bad(str(error)) from None
    if not _ID.fullmatch(client.id):
        raise _bad("an id has 1 to 64 letters, digits, dots, dashes and underscores")
    for address in (*client.redirects, client.launch, client.jwks_url):
        if address and not is_safe(address):
            raise _bad(f"{address}: expected https://, or http:// on this computer, without a fragment")
    for purpose in client.purposes:
        require_purpose(purpose)
    for identity in (client.answers, client.application):
        if identity and not re.fullmatch(rf"[0-9a-f]{{{2 * ID_BYTES}}}", identity):
            raise _bad(f"{identity}: expected an id of {2 * ID_BYTES} hexadecimal digits")
    if client.jwks is not None and client.jwks_url:
        raise _bad("its keys are in a file or at an address, not both")
    if client.is_service and client.is_public:
        raise _bad("a service proves itself by a key: give its JWKS")
    if client.is_service == bool(client.redirects):
        raise _bad("an application has an address to come back to, or somebody who answers for it")
    if (client.starts or client.checks) and client.is_public:
        raise _bad("who opens applications for patients, or checks tokens, proves itself by a key")
    try:
        scopes.read(client.scope)
    except scopes.BadScope as error:
        raise _bad(str(error)) from None


def is_safe(address: str) -> bool:
    """Whether nobody on the way reads what is sent there: HTTPS, or this computer."""
    try:
        parts = urlsplit(address)
        host = parts.hostname or ""
    except ValueError:
        return False
    if not address.isascii() or not address.isprintable() or set(address) & set(' "\\#') or parts.username:
        return False
    return bool(host) and (parts.scheme == "https" or (parts.scheme == "http" and is_loopback(host)))


def _bad(why: str) -> Refused:
    return Refused("smart.bad_client", why)


class KnownClient(ClientMixin):
    """A registration, as Authlib asks for it."""

    def __init__(self, client: Client) -> None:
        self.client: Final = client
        self.client_id: Final = client.id
        self._allowed = scopes.read(client.scope).asked_by(is_service=client.is_service)

    def get_client_id(self) -> str:
        """See ClientMixin."""
        return self.client.id

    def get_default_redirect_uri(self) -> str | None:
        """The only one there is."""
        return self.client.redirects[0] if len(self.client.redirects) == 1 else None

    def get_allowed_scope(self, scope: str | None) -> str:
        """What is granted of a scope. Raises InvalidScopeError, which names what is not."""
        try:
            asked = scopes.read(scope or self.client.scope)
            granted = scopes.grant(asked, self._allowed, self.client.purposes)
        except scopes.BadScope as error:
            raise InvalidScopeError(plain(str(error))) from None
        if not granted.rights and not granted.plain:
            raise InvalidScopeError(plain(f"The application is registered for nothing of: {scope}"))
        return str(granted)

    def check_redirect_uri(self, redirect_uri: str) -> bool:
        """Character by character."""
        return redirect_uri in self.client.redirects

    def check_client_secret(self, client_secret: str) -> bool:
        """No application has one."""
        return False

    def check_endpoint_auth_method(self, method: str, endpoint: str) -> bool:
        """A key where it has one."""
        return method == (PUBLIC_METHOD if self.client.is_public else KEY_METHOD)

    def check_response_type(self, response_type: str) -> bool:
        """Only codes are given out."""
        return response_type == "code" and not self.client.is_service

    def check_grant_type(self, grant_type: str) -> bool:
        """People come with codes, services by themselves."""
        if self.client.is_service:
            return grant_type == "client_credentials"
        return grant_type in ("authorization_code", "refresh_token")
