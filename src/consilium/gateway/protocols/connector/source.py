"""The connector's settings for one source server, and the hosts to which it may be redirected."""

from __future__ import annotations

from dataclasses import dataclass
from typing import Final, Literal
from urllib.parse import urljoin, urlsplit

from consilium.gateway.protocols.connector.keys import PrivateKey
from consilium.gateway.protocols.smart.urls import is_safe
from consilium.ledger.errors import Refused

EVERY_S: Final = 60
SCOPE: Final = "system/*.rs"
By = Literal["auto", "export", "search"]


@dataclass(frozen=True, slots=True, kw_only=True)
class Source:
    """A source FHIR server and its sync settings.

    Attributes:
        client_id: The SMART client id. Without it and `key`, requests are unauthenticated.
        hosts: Additional hosts that may serve tokens and files.
        group: If set (`Group/7`), only this Group's patients are imported.
        opted_out: Lists of patients who must not be imported.
        types: The resource types to sync. If empty, all are synced.
    """

    url: str
    client_id: str = ""
    key: PrivateKey | None = None
    token_url: str = ""
    scope: str = SCOPE
    hosts: tuple[str, ...] = ()
    group: str = ""
    opted_out: tuple[str, ...] = ()
    types: tuple[str, ...] = ()
    by: By = "auto"
    every_s: float = EVERY_S

    def __post_init__(self) -> None:
        """Validate the settings. Raises Refused `following.bad_source`."""
        if not _is_base(self.url):
            raise _bad_source_error(
                f"{self.url}: expected an address such as https://ehr.st-anna.example/fhir"
            )
        if bool(self.client_id) != (self.key is not None):
            raise _bad_source_error("a client id and a key must be given together")
        if self.key is not None and not is_safe(self.url):
            raise _bad_source_error(
                f"{self.url}: authentication requires https://, or http:// on this computer"
            )
        if "" in self.opted_out:
            raise _bad_source_error("the name of an opt-out list is empty: expected a name such as Group/7")
        for list_reference in (self.group, *self.opted_out):
            list_type, _, identifier = list_reference.partition("/")
            if list_reference and (list_type not in ("Group", "List") or not identifier or "/" in identifier):
                raise _bad_source_error(f"{list_reference}: expected a list of patients, such as Group/7")
        if self.group.startswith("List"):
            raise _bad_source_error(
                f"{self.group}: select patients with a Group; a List can be used only for opt-outs"
            )

    @property
    def base(self) -> str:
        """The server's base URL, without a trailing slash."""
        return self.url.rstrip("/")

    def resolve_url(self, address: str, referrer: str = "") -> str:
        """Resolve a URL from the server to an absolute one.

        Raises:
            Refused: `following.elsewhere` if its host is not configured, because tokens and patient queries would
                leak.
        """
        absolute_url = urljoin(referrer or f"{self.base}/", address)
        try:
            is_allowed = self.is_own(absolute_url) or (
                is_safe(absolute_url) and _origin(absolute_url)[1] in self.hosts
            )
        except ValueError:
            is_allowed = False
        if not is_allowed:
            message = f"the server referred to {urlsplit(absolute_url).netloc or 'no address'}"
            raise Refused("following.elsewhere", message)
        return absolute_url

    def is_own(self, address: str) -> bool:
        """Return whether an absolute URL has the server's origin. Raises ValueError if it is invalid."""
        return _origin(address) == _origin(self.base)


def _origin(address: str) -> tuple[str, str, int]:
    parts = urlsplit(address)
    if parts.scheme not in ("http", "https") or parts.hostname is None or parts.username is not None:
        raise ValueError(address)
    return parts.scheme, parts.hostname, parts.port or {"http": 80, "https": 443}[parts.scheme]


def _is_base(url: str) -> bool:
    try:
        _origin(url)
    except ValueError:
        return False
    return url.isascii() and url.isprintable() and not set(url) & set(' "\\#?')


def _bad_source_error(reason: str) -> Refused:
    return Refused("following.bad_source", reason)
