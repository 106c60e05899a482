"""Visas of researchers: what somebody says of them, signed, and whether it counts.

A visa is a JWT with the claim `ga4gh_visa_v1`. It counts if its signature fits a key of its issuer, if the institution
trusts that issuer, and if it is neither expired nor asserted in the future. Keys come from the institution's own file:
the address that a visa names for its keys is never asked, because whoever forges a visa names one too.

Sources: GA4GH Passport 1.2, GA4GH AAI OpenID Connect profile 1.2.
"""

from __future__ import annotations

import json
import warnings
from base64 import urlsafe_b64decode
from collections.abc import Mapping, Sequence
from dataclasses import dataclass
from datetime import UTC, datetime
from typing import Any, Final

from joserfc import jwt
from joserfc.errors import JoseError, SecurityWarning
from joserfc.jwk import KeySet, RSAKey

from consilium.applications.datasets.errors import BAD_KEYS, BAD_PASSPORT
from consilium.formats import as_utf8, dates

ALGORITHMS: Final = ("RS256", "ES256")
"""Those that GA4GH names."""
RSA_BITS_MIN: Final = 2048
ISSUERS_MAX: Final = 256
KEYS_MAX: Final = 64
VISAS_MAX: Final = 256
TOKEN_CHARS_MAX: Final = 64 * 1024
TIME_S_MAX: Final = 253_402_300_799
"""The end of the year 9999."""
UNRENEWED_S: Final = 3_600
"""A visa whose holder must ask for it anew each time (a Visa Access Token) counts for so long after its issue."""
PASSPORT: Final = "ga4gh_passport_v1"
VISA: Final = "ga4gh_visa_v1"
EXPIRED: Final = "expired"
FUTURE: Final = "asserted in the future"
SIGNATURE: Final = "signature"
ISSUER: Final = "nobody here trusts its issuer"


@dataclass(frozen=True, slots=True)
class Visa:
    """What is said: `value` of a `type`, by the organisation `source`, where a person of the kind `by` said so. Times
    are seconds since 1970. `only_with` are groups of conditions: other visas must meet one of them (`demands`)."""

    type: str
    value: str
    source: str
    by: str
    asserted_s: float
    expires_s: float
    issuer: str = ""
    subject: str = ""
    issued_s: float | None = None
    only_with: tuple[tuple[Mapping[str, Any], ...], ...] = ()

    def trouble(self, now_s: float, seconds: float = 0) -> str:
        """Why it does not count from now on, for so many seconds; empty where it does."""
        if self.asserted_s > now_s:
            return FUTURE
        return EXPIRED if self.ends_s <= now_s or self.ends_s < now_s + seconds else ""

    @property
    def ends_s(self) -> float:
        """When it counts no more, by itself."""
        return self.expires_s if self.issued_s is None else min(self.expires_s, self.issued_s + UNRENEWED_S)


@dataclass(frozen=True, slots=True)
class Issuer:
    """One whose visas count: by its address, with its public keys. `sources` are the organisations for which it may
    speak, if not for all."""

    address: str
    keys: KeySet
    sources: frozenset[str] = frozenset()


@dataclass(frozen=True, slots=True)
class Read:
    """A visa of a passport, and why it can never count, if so."""

    visa: Visa
    fault: str = ""

    def verdict(self, now_s: float) -> str:
        """`counts`, or why not."""
        trouble = self.fault or self.visa.trouble(now_s)
        return f"no: {trouble}" if trouble else "counts"


# --- whom an institution trusts ---------------------------------------------------------------------------------------


def read_issuers(raw: bytes) -> dict[str, Issuer]:
    """The issuers of an institution's file, by their addresses. Raises Refused `datasets.bad_keys`."""
    listed = _object(raw).get("issuers")
    if not isinstance(listed, list) or not 0 < len(listed) <= ISSUERS_MAX:
        raise BAD_KEYS(f"expected 1 to {ISSUERS_MAX} issuers")
    found = [_issuer(one, place) for place, one in enumerate(listed, 1)]
    return {one.address: one for one in found}


def issuer(address: str, keys: Sequence[Any], *, short_keys: bool = False) -> Issuer:
    """One with its keys, as JWKs. Raises Refused `datasets.bad_keys`."""
    if not 0 < len(keys) <= KEYS_MAX or not all(isinstance(one, dict) for one in keys):
        raise BAD_KEYS(f"{address}: expected 1 to {KEYS_MAX} keys")
    if any("d" in one or one.get("kty") == "oct" for one in keys):
        raise BAD_KEYS(f"{address}: it holds a secret. Give the public keys")
    try:
        with warnings.catch_warnings():
            warnings.simplefilter("ignore", SecurityWarning)  # said below, and with a way out
            found = KeySet.import_key_set({"keys": list(keys)})
    except (JoseError, ValueError, TypeError, KeyError) as error:
        raise BAD_KEYS(f"{address}: {error}") from None
    for one in found.keys:
        if isinstance(one, RSAKey) and one.raw_value.key_size < RSA_BITS_MIN and not short_keys:
            raise BAD_KEYS(f"{address}: an RSA key of {one.raw_value.key_size} bits")
    return Issuer(address, found)


def _issuer(one: Any, place: int) -> Issuer:
    address = one.get("issuer") if isinstance(one, dict) else None
    if not isinstance(address, str) or not address:
        raise BAD_KEYS(f"issuer {place} has no address")
    keys = one.get("keys")
    keys = keys.get("keys") if isinstance(keys, dict) else keys
    found = issuer(address, keys if isinstance(keys, list) else (), short_keys=one.get("short_keys") is True)
    sources = one.get("sources", [])
    if not isinstance(sources, list) or not all(isinstance(source, str) for source in sources):
        raise BAD_KEYS(f"{address}: sources are addresses")
    return Issuer(address, found.keys, frozenset(sources))


# --- what researchers bring -------------------------------------------------------------------------------------------


def read_passport(raw: bytes, issuers: Mapping[str, Issuer]) -> list[Read]:
    """The visas of a passport, in its order, each with why it cannot count. Raises Refused `datasets.bad_passport`."""
    return [_read(one, issuers) for one in tokens_of(raw)]


def tokens_of(raw: bytes) -> list[str]:
    """The visas as they were signed: of the answer of a broker, of a passport that is a JWT itself, or one a line."""
    text = as_utf8(raw).decode("utf-8", "replace").strip()
    if text.startswith("{"):
        listed = _object(raw).get(PASSPORT)
    else:
        listed = text.split()
        if len(listed) == 1 and isinstance(inner := _unproved(text).get(PASSPORT), list):
            listed = inner
    if not isinstance(listed, list) or not all(isinstance(one, str) for one in listed):
        raise BAD_PASSPORT(f"expected {PASSPORT}, a list of visas")
    if not 0 < len(listed) <= VISAS_MAX or any(len(one) > TOKEN_CHARS_MAX for one in listed):
        raise BAD_PASSPORT(f"{len(listed)} visas; it has 1 to {VISAS_MAX}")
    return listed


def _read(token: str, issuers: Mapping[str, Issuer]) -> Read:
    said = _unproved(token)
    known = issuers.get(str(said.get("iss", "")))
    visa = _visa(said, renewed="jku" in _part(token, 0))
    if known is None:
        return Read(visa, ISSUER)
    try:
        jwt.decode(token, known.keys, algorithms=list(ALGORITHMS))
    except (JoseError, ValueError, TypeError):
        return Read(visa, SIGNATURE)
    if known.sources and visa.source not in known.sources:
        return Read(visa, "its issuer does not speak for this source")
    return Read(visa)


def _visa(said: Mapping[str, Any], *, renewed: bool) -> Visa:
    """What a visa says, proved or not. Raises Refused `datasets.bad_passport`."""
    inner = said.get(VISA)
    if not isinstance(inner, dict) or not all(
        isinstance(inner.get(one), str) for one in ("type", "value", "source")
    ):
        raise BAD_PASSPORT(f"a visa says what, and who says so, in {VISA}: type, value, source")
    times = {"exp": said.get("exp"), "asserted": inner.get("asserted")}
    wrong = next((name for name, time in times.items() if not _is_time(time)), None)
    if wrong is not None:
        raise BAD_PASSPORT(f"the visa {inner['type'][:64]} has no time {wrong}, in seconds since 1970")
    issued = said.get("iat")
    return Visa(
        type=inner["type"],
        value=inner["value"],
        source=inner["source"],
        by=str(inner.get("by", "")),
        asserted_s=float(times["asserted"]),  # type: ignore[arg-type]
        expires_s=float(times["exp"]),  # type: ignore[arg-type]
        issuer=str(said.get("iss", "")),
        subject=str(said.get("sub", "")),
        issued_s=None if renewed or not _is_time(issued) else float(issued),  # type: ignore[arg-type]
        only_with=conditions_of(inner.get("conditions")),
    )


def _is_time(said: Any) -> bool:
    return type(said) in (int, float) and 0 <= said <= TIME_S_MAX


def conditions_of(said: Any) -> tuple[tuple[Mapping[str, Any], ...], ...]:
    """Groups of conditions, one of which must be met as a whole. Raises Refused `datasets.bad_passport`."""
    if said is None:
        return ()
    groups = [[one] if isinstance(one, dict) else one for one in said] if isinstance(said, list) else None
    if groups is None or not all(
        isinstance(one, list) and all(isinstance(c, dict) for c in one) for one in groups
    ):
        raise BAD_PASSPORT("the conditions of a visa are lists of what else must be there")
    return tuple(tuple(one) for one in groups)


def _unproved(token: str) -> dict[str, Any]:
    """The claims of a JWT, before anybody has looked at its signature."""
    return _part(token, 1)


def _part(token: str, place: int) -> dict[str, Any]:
    parts = token.split(".")
    try:
        found = json.loads(urlsafe_b64decode(parts[place] + "=" * (-len(parts[place]) % 4)))
    except (IndexError, ValueError, RecursionError):
        found = None
    if not isinstance(found, dict) or len(parts) != 3:
        raise BAD_PASSPORT(f"{token[:24]!r}… is no JWT")
    return found


def _object(raw: bytes) -> dict[str, Any]:
    try:
        found = json.loads(as_utf8(raw))
    except (ValueError, RecursionError):
        found = None
    return found if isinstance(found, dict) else {}


def seconds(text: str) -> float:
    """A date-time as seconds since 1970; without a zone, in UTC. Raises ValueError."""
    return dates.to_ms(dates.parse(text).start) / 1_000


def day(time_s: float) -> str:
    """The date of a moment, in UTC."""
    return datetime.fromtimestamp(time_s, UTC).date().isoformat()
