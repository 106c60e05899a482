"""Fixtures and sample data that `test_routes.py` shares with other test modules."""

from __future__ import annotations

import json
from dataclasses import dataclass, field
from typing import Any

from aiohttp.test_utils import TestClient

from consilium.client.wallet import Wallet
from consilium.gateway.protocols.consent.accounting import AccountingCache
from consilium.gateway.shared.core.requester import FhirRequester
from consilium.ledger.errors import Refused
from consilium.testkit.memory.network import MemoryNetwork

TERMS = "http://terminology.hl7.org/CodeSystem/"


@dataclass
class Endpoint:
    """`dora` works for south, and asks with the key of her shift; `sam` works there too. West licensed both."""

    care: MemoryNetwork
    http: TestClient[Any, Any]
    askers: dict[str, FhirRequester]
    dora: Wallet
    sam: Wallet
    accountings: AccountingCache = field(default_factory=AccountingCache)

    async def asker(self, token: str) -> FhirRequester:
        if token not in self.askers:
            raise Refused("gateway.unauthorised")
        return self.askers[token]

    async def ask(self, method: str, path: str, status: int = 200, token: str = "dora", **given: Any) -> Any:
        headers = {"Authorization": f"Bearer {token}", **given.pop("headers", {})}
        async with self.http.request(method, f"/fhir/{path}", headers=headers, **given) as answer:
            raw = await answer.read()
            assert answer.status == status, raw
            is_file = "attachment" in answer.headers.get("Content-Disposition", "")
            return raw if is_file or not raw else json.loads(raw)


def proposal(endpoint: Endpoint, **given: Any) -> dict[str, Any]:
    """South asks to read what is general, for treatment."""
    role = {"coding": [{"system": f"{TERMS}v3-ParticipationType", "code": "IRCP"}]}
    actor = {"role": role, "reference": {"reference": f"Organization/{endpoint.care.south.identity.hex()}"}}
    return {
        "resourceType": "Consent",
        "status": "proposed",
        "scope": {"coding": [{"system": f"{TERMS}consentscope", "code": "patient-privacy"}]},
        "category": [{"coding": [{"system": "http://loinc.org", "code": "59284-0"}]}],
        "patient": {"reference": f"Patient/{endpoint.care.petra.identity.hex()}"},
        "policyRule": {"coding": [{"system": f"{TERMS}v3-ActCode", "code": "OPTIN"}]},
        "provision": {
            "type": "permit",
            "period": {"end": "2100-01-01"},
            "actor": [actor],
            "purpose": [{"system": f"{TERMS}v3-ActReason", "code": "TREAT"}],
            "securityLabel": [{"system": "urn:consilium:record-class", "code": "general"}],
        },
        **given,
    }
