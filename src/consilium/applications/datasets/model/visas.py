"""Read and verify GA4GH visas, which are signed assertions about a researcher.

A visa is a JWT with the claim `ga4gh_visa_v1`. It is valid if a trusted issuer signed it, it has not expired, and
it was not asserted in the future. Keys come only from the institution's own file. The key URL in a visa is never
fetched, because a forger could choose it.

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
"""The signature algorithms that GA4GH specifies."""
RSA_BITS_MIN: Final = 2048
ISSUERS_MAX: Final = 256
KEYS_MAX: Final = 64
VISAS_MAX: Final = 256
TOKEN_CHARS_MAX: Final = 64 * 1024
TIME_S_MAX: Final = 253_402_300_799
"""The end of the year 9999."""
UNRENEWED_S: Final = 3_600
"""How long a Visa Access Token is valid after it is issued."""
PASSPORT: Final = "ga4gh_passport_v1"
VISA: Final = "ga4gh_visa_v1"
EXPIRED: Final = "expired"
FUTURE: Final = "asserted in the future"
SIGNATURE: Final = "signature"
ISSUER: Final = "its issuer is not trusted"


@dataclass(frozen=True, slots=True)
class Visa:
    """An assertion of a `value` of some `type`, made by the organisation `source` in the role `by`.

    Times are Unix seconds. `only_with` holds groups of conditions, one of which other visas must satisfy.
    """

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
        """Return why the visa is not valid for the next `seconds`, or an empty string if it is."""
        if self.asserted_s > now_s:
            return FUTURE
        return EXPIRED if self.ends_s <= now_s or self.ends_s < now_s + seconds else ""

    @property
    def ends_s(self) -> float:
        """The visa's own expiry time, ignoring its conditions."""
        return self.expires_s if self.issued_s is None else min(self.expires_s, self.issued_s + UNRENEWED_S)


@dataclass(frozen=True, slots=True)
class Issuer:
    """A trusted visa issuer and its public keys.

    If `sources` is not empty, it is trusted only for those organisations.
    """

    address: str
    keys: KeySet
    sources: frozenset[str] = frozenset()


@dataclass(frozen=True, slots=True)
class CheckedVisa:
    """A visa read from a passport, with the reason if it failed verification."""

    visa: Visa
    fault: str = ""

    def verdict(self, now_s: float) -> str:
        """Return `counts` if the visa is valid now, otherwise the reason why it is not."""
        trouble = self.fault or self.visa.trouble(now_s)
        return f"no: {trouble}" if trouble else "counts"


# --- trusted issuers --------------------------------------------------------------------------------------------------


def read_issuers(raw: bytes) -> dict[str, Issuer]:
    """Parse a file of trusted issuers, keyed by URL. Raises `datasets.bad_keys` if it is invalid."""
    listed = _object(raw).get("issuers")
    if not isinstance(listed, list) or not 0 < len(listed) <= ISSUERS_MAX:
        raise BAD_KEYS(f"expected 1 to {ISSUERS_MAX} issuers")
    found = [_issuer(one, place) for place, one in enumerate(listed, 1)]
    return {one.address: one for one in found}


def issuer(address: str, keys: Sequence[Any], *, short_keys: bool = False) -> Issuer:
    """Build an issuer from its public JWKs. Raises `datasets.bad_keys` if a key is invalid, private or too short."""
    if not 0 < len(keys) <= KEYS_MAX or not all(isinstance(one, dict) for one in keys):
        raise BAD_KEYS(f"{address}: expected 1 to {KEYS_MAX} keys")
    if any("d" in one or one.get("kty") == "oct" for one in keys):
        raise BAD_KEYS(f"{address}: the key set contains a private or secret key. Give only the public keys")
    try:
        with warnings.catch_warnings():
            warnings.simplefilter("ignore", SecurityWarning)  # short keys are reported below, with a remedy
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
        raise BAD_KEYS(f"{address}: sources must be a list of URLs")
    return Issuer(address, found.keys, frozenset(sources))


# --- passports --------------------------------------------------------------------------------------------------------


def read_passport(raw: bytes, issuers: Mapping[str, Issuer]) -> list[CheckedVisa]:
    """Verify each visa of a passport, in order. Raises `datasets.bad_passport` if the passport is malformed."""
    return [_read(one, issuers) for one in tokens_of(raw)]


def tokens_of(raw: bytes) -> list[str]:
    """Extract the signed visas from a broker's response, a passport JWT, or a file with one visa per line."""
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
        raise BAD_PASSPORT(f"the passport has {len(listed)} visas; expected 1 to {VISAS_MAX}")
    return listed


def _read(token: str, issuers: Mapping[str, Issuer]) -> CheckedVisa:
    said = _unproved(token)
    known = issuers.get(str(said.get("iss", "")))
    visa = _visa(said, renewed="jku" in _part(token, 0))
    if known is None:
        return CheckedVisa(visa, ISSUER)
    try:
        jwt.decode(token, known.keys, algorithms=list(ALGORITHMS))
    except (JoseError, ValueError, TypeError):
        return CheckedVisa(visa, SIGNATURE)
    if known.sources and visa.source not in known.sources:
        return CheckedVisa(visa, "its issuer is not trusted for this source")
    return CheckedVisa(visa)


def _visa(said: Mapping[str, Any], *, renewed: bool) -> Visa:
    """Build a visa from unverified JWT claims. Raises `datasets.bad_passport` if they are malformed."""
    inner = said.get(VISA)
    if not isinstance(inner, dict) or not all(
        isinstance(inner.get(one), str) for one in ("type", "value", "source")
    ):
        raise BAD_PASSPORT(f"a visa must have type, value and source in {VISA}")
    times = {"exp": said.get("exp"), "asserted": inner.get("asserted")}
    wrong = next((name for name, time in times.items() if not _is_time(time)), None)
    if wrong is not None:
        raise BAD_PASSPORT(f"the visa {inner['type'][:64]} has no valid {wrong} time, in seconds since 1970")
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
    """Parse a visa's alternative groups of conditions. Raises `datasets.bad_passport` if they are malformed."""
    if said is None:
        return ()
    groups = [[one] if isinstance(one, dict) else one for one in said] if isinstance(said, list) else None
    if groups is None or not all(
        isinstance(one, list) and all(isinstance(c, dict) for c in one) for one in groups
    ):
        raise BAD_PASSPORT("a visa's conditions must be lists of objects")
    return tuple(tuple(one) for one in groups)


def _unproved(token: str) -> dict[str, Any]:
    """Return a JWT's claims without verifying its signature."""
    return _part(token, 1)


def _part(token: str, place: int) -> dict[str, Any]:
    parts = token.split(".")
    try:
        found = json.loads(urlsafe_b64decode(parts[place] + "=" * (-len(parts[place]) % 4)))
    except (IndexError, ValueError, RecursionError):
        found = None
    if not isinstance(found, dict) or len(parts) != 3:
        raise BAD_PASSPORT(f"{token[:24]!r}… is not a JWT")
    return found


def _object(raw: bytes) -> dict[str, Any]:
    try:
        found = json.loads(as_utf8(raw))
    except (ValueError, RecursionError):
        found = None
    return found if isinstance(found, dict) else {}


def seconds(text: str) -> float:
    """Convert a date-time to Unix seconds, assuming UTC if it has no zone. Raises ValueError if it is invalid."""
    return dates.to_ms(dates.parse(text).start) / 1_000


def day(time_s: float) -> str:
    """Return the UTC date of a Unix time."""
    return datetime.fromtimestamp(time_s, UTC).date().isoformat()
