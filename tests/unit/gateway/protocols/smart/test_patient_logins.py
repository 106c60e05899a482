"""Patients' logins share the identity provider's metadata."""

from types import SimpleNamespace

from consilium.appkit.patient_logins import PatientProvider
from consilium.gateway.protocols.smart import patient_logins
from consilium.gateway.protocols.smart.keysets import CACHE_LIFETIME_S

ISSUER = "https://login.example"


async def test_logins_fetch_the_providers_metadata_once_until_it_expires(monkeypatch):
    fetched_urls, clock = [], SimpleNamespace(now_s=0.0)

    async def fetch(url):
        fetched_urls.append(url)
        endpoints = ("authorization_endpoint", "token_endpoint", "jwks_uri")
        return {"issuer": ISSUER, **{name: f"{ISSUER}/{name}" for name in endpoints}}

    monkeypatch.setattr(patient_logins, "monotonic_s", lambda: clock.now_s)
    hospital = SimpleNamespace(database=SimpleNamespace(lookup=lambda *parts: repr(parts).encode()))
    logins = patient_logins.OpenIdPatientLogins(
        SimpleNamespace(json=fetch), hospital, "https://staff.example"
    )
    provider = PatientProvider(
        issuer=ISSUER,
        client_id="portal",
        client_secret="",
        callback=ISSUER,
        scope="",
        claim="mrn",
        system="mrn",
    )
    assert await logins.address(provider, "first") != await logins.address(provider, "second")
    assert len(fetched_urls) == 1
    clock.now_s += CACHE_LIFETIME_S
    await logins.address(provider, "third")
    assert len(fetched_urls) == 2
