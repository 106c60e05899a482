"""Log patients in at their own identity provider, with the OpenID Connect client of the staff's logins.

This module has no access to the store of tokens and staff, so a patient's login cannot become a staff login. It
stores nothing: the state, the nonce and the PKCE verifier are keyed hashes of the browser's secret.
"""

from __future__ import annotations

import asyncio
import hmac
from collections.abc import Mapping
from datetime import date
from pathlib import Path
from typing import Final

import structlog

from consilium.appkit.patient_logins import LoggedInPatient, PatientProvider
from consilium.formats import dates
from consilium.formats.person_matching.traits import read_traits
from consilium.gateway.protocols.bulk.wiring import Hospital
from consilium.gateway.protocols.smart.keysets import CACHE_LIFETIME_S, Fetcher
from consilium.gateway.protocols.smart.provider import LEEWAY_S, Attempt, OpenIdProvider
from consilium.ingest.validation.patient_identifiers import record_number_keys
from consilium.ledger.errors import Refused
from consilium.runtime.clock import monotonic_s, wall_s
from consilium.runtime.files import read_secret

LOGIN_AGE_S_MAX: Final = 300
"""The patient must have entered their credentials this recently. A session that is still open is not enough."""
_MEDICAL_RECORD: Final = {"coding": [{"code": "MR"}]}

_log = structlog.get_logger("gateway")


class OpenIdPatientLogins:
    """Implements `appkit.patient_logins.PatientLogins`. `staff_issuer` is the provider at which staff log in."""

    def __init__(self, fetcher: Fetcher, hospital: Hospital, staff_issuer: str) -> None:
        self._fetcher = fetcher
        self._hospital = hospital
        self._staff_issuer = staff_issuer
        self._clients: dict[PatientProvider, tuple[str, float, OpenIdProvider]] = {}
        """The secret, expiry time and client of each configured provider. A client keeps the provider's metadata."""

    async def address(self, provider: PatientProvider, secret: str) -> str:
        """Return the URL at which the patient logs in."""
        return await (await self._client(provider)).address(self._attempt(secret))

    async def identify(
        self, provider: PatientProvider, secret: str, parameters: Mapping[str, str]
    ) -> LoggedInPatient | None:
        """Complete a login, and return the patient whom the record number and the date of birth both match."""
        client, attempt = await self._client(provider), self._attempt(secret)
        if not hmac.compare_digest(parameters.get("state", "").encode(), attempt.state.encode()):
            raise Refused("smart.login_failed", "the login was started in another browser")
        user = await client.identify_user(attempt, parameters)
        if wall_s() - user.authenticated_s > LOGIN_AGE_S_MAX + LEEWAY_S:
            raise Refused("smart.login_failed", "the provider did not ask for the credentials again")
        try:
            born = dates.parse_day(user.birthdate)
        except ValueError:
            raise Refused("smart.login_failed", "the provider sent no complete birthdate") from None
        account = await self._hospital.database.query(self._account, provider.system, user.subject, born)
        return None if account is None else LoggedInPatient(account, user.name, born)

    def _account(self, system: str, record_number: str, born: date) -> bytes | None:
        """Find a patient by record number alone, so that a claim can never name an account directly. This blocks."""
        identifier = {"type": _MEDICAL_RECORD, "system": system, "value": record_number}
        traits_by_account = {
            person.identity: person.traits
            for key in record_number_keys([identifier], self._hospital.systems)
            for person in self._hospital.known_patients.known_by(key)
        }
        if len(traits_by_account) != 1:
            return None
        ((account, traits),) = traits_by_account.items()
        if not account or traits is None or not traits.born:
            return None
        is_match = read_traits({"birthDate": born.isoformat()}, traits.salt).born == traits.born
        return account if is_match else None

    def _attempt(self, secret: str) -> Attempt:
        def derive(name: str) -> str:
            lookup = self._hospital.database.lookup
            return b"".join(lookup("patient-login", name, half, secret) for half in (0, 1)).hex()

        return Attempt(derive("state"), derive("nonce"), derive("verifier"), "login", str(LOGIN_AGE_S_MAX))

    async def _client(self, provider: PatientProvider) -> OpenIdProvider:
        # Everyone at the staff's provider can try the staff login, which may enrol them as a practitioner.
        if provider.issuer.rstrip("/").lower() == self._staff_issuer.rstrip("/").lower():
            raise _unusable("patients and staff must not log in at the same issuer")
        try:
            path = provider.client_secret
            client_secret = await asyncio.to_thread(read_secret, Path(path)) if path else ""
        except Refused as refusal:
            raise _unusable(refusal.words) from None
        cached_secret, expiry_s, client = self._clients.get(provider, ("", 0.0, None))
        if client is not None and cached_secret == client_secret and monotonic_s() < expiry_s:
            return client
        client = OpenIdProvider(
            self._fetcher,
            issuer=provider.issuer,
            client_id=provider.client_id,
            client_secret=client_secret,
            callback=provider.callback,
            claim=provider.claim,
            scope=provider.scope,
            needs_birthdate=True,
        )
        self._clients[provider] = (client_secret, monotonic_s() + CACHE_LIFETIME_S, client)
        return client


def _unusable(reason: str) -> Refused:
    """Log why the provider cannot be used, and return an error that does not tell anonymous callers the reason."""
    _log.error("gateway.settings_invalid", reason=f"patient login: {reason}")
    return Refused("smart.no_login")
