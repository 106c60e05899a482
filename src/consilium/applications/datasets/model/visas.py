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

from joserfc.errors import SecurityWarning
from joserfc.jwk import KeySet, RSAKey

from consilium.applications.datasets.errors import BAD_KEYS, BAD_PASSPORT
from consilium.formats import as_utf8, dates, signed_tokens

ALGORITHMS: Final = ("RS256", "ES256")
"""The signature algorithms that GA4GH specifies."""
RSA_BITS_MIN: Final = 2048
ISSUERS_MAX: Final = 256
KEYS_MAX: Final = 64
VISAS_MAX: Final = 256
TOKEN_CHARS_MAX: Final = 64 * 1024
TIME_S_MAX: Final = 253_402_300_799
"""The latest accepted timestamp, in Unix seconds: the end of the year 9999."""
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

    def invalid_reason(self, now_s: float, seconds: float = 0) -> str:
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
        """Return the word "counts" if the visa is valid now, or else "no: " followed by the reason."""
        reason = self.fault or self.visa.invalid_reason(now_s)
        return f"no: {reason}" if reason else "counts"


# --- trusted issuers --------------------------------------------------------------------------------------------------


def read_issuers(raw: bytes) -> dict[str, Issuer]:
    """Parse a file of trusted issuers, keyed by URL. Raises `datasets.bad_keys` if it is invalid."""
    issuers_json = _object(raw).get("issuers")
    if not isinstance(issuers_json, list) or not 0 < len(issuers_json) <= ISSUERS_MAX:
        raise BAD_KEYS(f"expected 1 to {ISSUERS_MAX} issuers")
    issuers = [_issuer(issuer_json, number) for number, issuer_json in enumerate(issuers_json, 1)]
    return {trusted_issuer.address: trusted_issuer for trusted_issuer in issuers}


def issuer(address: str, keys: Sequence[Any], *, short_keys: bool = False) -> Issuer:
    """Build an issuer from its public JWKs. Raises `datasets.bad_keys` if a key is invalid, private or too short."""
    if not 0 < len(keys) <= KEYS_MAX or not all(isinstance(key, dict) for key in keys):
        raise BAD_KEYS(f"{address}: expected 1 to {KEYS_MAX} keys")
    if any("d" in key or key.get("kty") == "oct" for key in keys):
        raise BAD_KEYS(f"{address}: the key set contains a private or secret key. Give only the public keys")
    try:
        with warnings.catch_warnings():
            warnings.simplefilter("ignore", SecurityWarning)  # short keys are reported below, with a remedy
            key_set = signed_tokens.usable_keys(keys)
    except ValueError as error:
        raise BAD_KEYS(f"{address}: {error}") from None
    for key in key_set.keys:
        if isinstance(key, RSAKey) and key.raw_value.key_size < RSA_BITS_MIN and not short_keys:
            raise BAD_KEYS(f"{address}: an RSA key of {key.raw_value.key_size} bits")
    return Issuer(address, key_set)


def _issuer(issuer_json: Any, position: int) -> Issuer:
    address = issuer_json.get("issuer") if isinstance(issuer_json, dict) else None
    if not isinstance(address, str) or not address:
        raise BAD_KEYS(f"issuer {position} has no address")
    keys = issuer_json.get("keys")
    keys = keys.get("keys") if isinstance(keys, dict) else keys
    parsed_issuer = issuer(
        address, keys if isinstance(keys, list) else (), short_keys=issuer_json.get("short_keys") is True
    )
    sources = issuer_json.get("sources", [])
    if not isinstance(sources, list) or not all(isinstance(source, str) for source in sources):
        raise BAD_KEYS(f"{address}: sources must be a list of URLs")
    return Issuer(address, parsed_issuer.keys, frozenset(sources))


# --- passports --------------------------------------------------------------------------------------------------------


def read_passport(raw: bytes, issuers: Mapping[str, Issuer]) -> list[CheckedVisa]:
    """Verify each visa of a passport, in order. Raises `datasets.bad_passport` if the passport is malformed."""
    return [_read(token, issuers) for token in tokens_of(raw)]


def tokens_of(raw: bytes) -> list[str]:
    """Extract the signed visas from a broker's response, a passport JWT, or a file with one visa per line."""
    text = as_utf8(raw).decode("utf-8", "replace").strip()
    if text.startswith("{"):
        tokens = _object(raw).get(PASSPORT)
    else:
        tokens = text.split()
        if len(tokens) == 1 and isinstance(embedded_tokens := _unverified_claims(text).get(PASSPORT), list):
            tokens = embedded_tokens
    if not isinstance(tokens, list) or not all(isinstance(token, str) for token in tokens):
        raise BAD_PASSPORT(f"expected {PASSPORT}, a list of visas")
    if not 0 < len(tokens) <= VISAS_MAX or any(len(token) > TOKEN_CHARS_MAX for token in tokens):
        raise BAD_PASSPORT(f"the passport has {len(tokens)} visas; expected 1 to {VISAS_MAX}")
    return tokens


def _read(token: str, issuers: Mapping[str, Issuer]) -> CheckedVisa:
    claims = _unverified_claims(token)
    trusted_issuer = issuers.get(str(claims.get("iss", "")))
    visa = _visa(claims, is_renewable="jku" in _part(token, 0))
    if trusted_issuer is None:
        return CheckedVisa(visa, ISSUER)
    try:
        signed_tokens.verify(token, trusted_issuer.keys, ALGORITHMS)
    except signed_tokens.INVALID:
        return CheckedVisa(visa, SIGNATURE)
    if trusted_issuer.sources and visa.source not in trusted_issuer.sources:
        return CheckedVisa(visa, "its issuer is not trusted for this source")
    return CheckedVisa(visa)


def _visa(claims: Mapping[str, Any], *, is_renewable: bool) -> Visa:
    """Build a visa from unverified JWT claims. Raises `datasets.bad_passport` if they are malformed."""
    visa_claim = claims.get(VISA)
    if not isinstance(visa_claim, dict) or not all(
        isinstance(visa_claim.get(key), str) for key in ("type", "value", "source")
    ):
        raise BAD_PASSPORT(f"a visa must have type, value and source in {VISA}")
    times = {"exp": claims.get("exp"), "asserted": visa_claim.get("asserted")}
    invalid_claim = next((name for name, time in times.items() if not _is_time(time)), None)
    if invalid_claim is not None:
        raise BAD_PASSPORT(
            f"the visa {visa_claim['type'][:64]} has no valid {invalid_claim} time, in seconds since 1970"
        )
    issued_s = claims.get("iat")
    return Visa(
        type=visa_claim["type"],
        value=visa_claim["value"],
        source=visa_claim["source"],
        by=str(visa_claim.get("by", "")),
        asserted_s=float(times["asserted"]),  # type: ignore[arg-type]
        expires_s=float(times["exp"]),  # type: ignore[arg-type]
        issuer=str(claims.get("iss", "")),
        subject=str(claims.get("sub", "")),
        issued_s=None if is_renewable or not _is_time(issued_s) else float(issued_s),  # type: ignore[arg-type]
        only_with=conditions_of(visa_claim.get("conditions")),
    )


def _is_time(claim_value: Any) -> bool:
    return type(claim_value) in (int, float) and 0 <= claim_value <= TIME_S_MAX


def conditions_of(conditions_json: Any) -> tuple[tuple[Mapping[str, Any], ...], ...]:
    """Parse a visa's alternative groups of conditions. Raises `datasets.bad_passport` if they are malformed."""
    if conditions_json is None:
        return ()
    groups = (
        [[group] if isinstance(group, dict) else group for group in conditions_json]
        if isinstance(conditions_json, list)
        else None
    )
    if groups is None or not all(
        isinstance(group, list) and all(isinstance(condition, dict) for condition in group)
        for group in groups
    ):
        raise BAD_PASSPORT("a visa's conditions must be lists of objects")
    return tuple(tuple(group) for group in groups)


def _unverified_claims(token: str) -> dict[str, Any]:
    """Return a JWT's claims without verifying its signature."""
    return _part(token, 1)


def _part(token: str, index: int) -> dict[str, Any]:
    parts = token.split(".")
    try:
        decoded_part = json.loads(urlsafe_b64decode(parts[index] + "=" * (-len(parts[index]) % 4)))
    except IndexError, ValueError, RecursionError:
        decoded_part = None
    if not isinstance(decoded_part, dict) or len(parts) != 3:
        raise BAD_PASSPORT(f"{token[:24]!r}… is not a JWT")
    return decoded_part


def _object(raw: bytes) -> dict[str, Any]:
    try:
        parsed_json = json.loads(as_utf8(raw))
    except ValueError, RecursionError:
        parsed_json = None
    return parsed_json if isinstance(parsed_json, dict) else {}


def seconds(text: str) -> float:
    """Convert a date-time to Unix seconds, assuming UTC if it has no zone. Raises ValueError if it is invalid."""
    return dates.to_ms(dates.parse(text).start) / 1_000


def day(time_s: float) -> str:
    """Return the UTC date of a Unix time."""
    return datetime.fromtimestamp(time_s, UTC).date().isoformat()
