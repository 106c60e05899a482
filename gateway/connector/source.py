"""The hospital's server as its operator names it, and where that may send us."""

from __future__ import annotations

from dataclasses import dataclass
from typing import Final, Literal
from urllib.parse import urljoin, urlsplit

from consilium.gateway.connector.keys import PrivateKey
from consilium.gateway.smart.clients import is_safe
from consilium.ledger.errors import Refused

EVERY_S: Final = 60
SCOPE: Final = "system/*.rs"
By = Literal["auto", "export", "search"]


@dataclass(frozen=True, slots=True, kw_only=True)
class Source:
    """A server and how it is followed.

    `client_id` and `key` are who we are there; without them nobody logs in. `hosts` are others that it may send us to,
    for tokens and files. Of a `group` (`Group/7`) only the patients are taken in, and nobody whom a list of `opted_out`
    names. `types` are those followed, all without any."""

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
        """Raises Refused `following.bad_source`."""
        if not _is_base(self.url):
            raise _bad(f"{self.url}: expected an address such as https://ehr.st-anna.example/fhir")
        if bool(self.client_id) != (self.key is not None):
            raise _bad("who logs in has a client id and a key")
        if self.key is not None and not is_safe(self.url):
            raise _bad(f"{self.url}: whoever logs in needs https://, or http:// on this computer")
        if "" in self.opted_out:
            raise _bad("the name of an opt-out list is empty: expected a name such as Group/7")
        for name in (self.group, *self.opted_out):
            kind, _, identifier = name.partition("/")
            if name and (kind not in ("Group", "List") or not identifier or "/" in identifier):
                raise _bad(f"{name}: expected a list of patients, such as Group/7")
        if self.group.startswith("List"):
            raise _bad(f"{self.group}: a Group can be exported, and a List only names who opted out")

    @property
    def base(self) -> str:
        """The address below which its resources are."""
        return self.url.rstrip("/")

    def within(self, address: str, seen_from: str = "") -> str:
        """An address that the server names, as a whole one. Raises Refused `following.elsewhere` where it leads to a
        host that nobody named: a token and questions about patients would go there."""
        found = urljoin(seen_from or f"{self.base}/", address)
        try:
            is_ours = self.is_own(found) or (is_safe(found) and _origin(found)[1] in self.hosts)
        except ValueError:
            is_ours = False
        if not is_ours:
            told = f"it sends us to {urlsplit(found).netloc or 'no address'}"
            raise Refused("following.elsewhere", told)
        return found

    def is_own(self, address: str) -> bool:
        """Whether a whole address is the server's own. Raises ValueError where it is none."""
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


def _bad(why: str) -> Refused:
    return Refused("following.bad_source", why)
