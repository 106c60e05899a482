"""Fixtures and sample data that `test_subscriptions.py` shares with other test modules."""

from __future__ import annotations

import json

from consilium.gateway.protocols.subscriptions import requests, topics
from tests.cluster.endpoint import Endpoint


async def subscribed(endpoint: Endpoint, address: str) -> str:
    """Subscribe to every chart that the practitioner may read, and wait until the hook was shaken hands with."""
    resource = requests.to_resource(
        requests.SubscriptionSettings(topics.RECORD.url, address, requests.FULL), "x", "requested", ""
    )
    headers = {"Authorization": f"Bearer {endpoint.token}", "Content-Type": "application/fhir+json"}
    async with endpoint.http.post(
        f"{endpoint.url}/Subscription", data=json.dumps(resource), headers=headers
    ) as answer:
        assert answer.status == 201, await answer.text()
        return str((await answer.json())["id"])
