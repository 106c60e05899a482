"""Subscriptions that can be, and where those fail that cannot."""

from __future__ import annotations

from typing import Any

import pytest

from consilium.gateway.protocols.subscriptions import requests, topics
from consilium.ledger.errors import Refused
from tests.unit.gateway.endpoints import PATIENT

OTHER = b"O" * 16


def subscription(**channel: Any) -> dict[str, Any]:
    found = requests.to_resource(
        requests.SubscriptionSettings(topics.RECORD.url, "https://hook.example"), "x", "requested", ""
    )
    found["channel"] |= channel
    return found


def test_a_serialised_subscription_parses_back_to_the_same_settings() -> None:
    one = requests.SubscriptionSettings(
        topic=topics.RECORD.url,
        endpoint="https://hook.example/a",
        content=requests.ID_ONLY,
        filters=("Observation?code=a,b", "Condition?patient=" + PATIENT.hex()),
        heartbeat_s=60,
        answer_s=5,
        events_at_once=7,
        end_ms=1_800_000_000_000,
        reason="why",
    )
    assert requests.read(requests.to_resource(one, "x", "active", "")) == one


@pytest.mark.parametrize(
    ("resource", "place"),
    [
        ([], "not a Subscription"),
        ({"resourceType": "Patient"}, "not a Subscription"),
        (subscription() | {"criteria": "https://topics.example/unknown"}, "criteria"),
        (subscription() | {"end": "soon"}, "end"),
        (
            subscription() | {"_criteria": {"extension": [{"url": requests.FILTER, "valueString": "?"}]}},
            "criteria",
        ),
        (
            subscription()
            | {"_criteria": {"extension": [{"url": requests.FILTER, "valueString": "Flag?patient="}]}},
            "patient has no value",
        ),
        (subscription(type="email"), "channel.type"),
        (subscription(payload="text/plain"), "channel.payload"),
        (subscription(endpoint=7), "channel.endpoint"),
        (subscription(header="A: b"), "channel.header"),
        (subscription(header=["A: b\r\nC: d"]), "channel.header"),
        (subscription(header=["Host: elsewhere"]), "channel.header"),
        (subscription(extension=[{"url": requests.HEARTBEAT, "valueUnsignedInt": 1}]), "channel.extension"),
        (subscription(extension=[{"url": requests.TIMEOUT, "valueUnsignedInt": True}]), "channel.extension"),
        (subscription(_payload={"extension": [{"url": requests.CONTENT, "valueCode": "all"}]}), "payload"),
        (subscription(_payload={"extension": [{"url": requests.CONTENT, "valueCode": [1]}]}), "payload"),
    ],
)
def test_an_invalid_subscription_is_refused_with_the_element_path(resource: Any, place: str) -> None:
    with pytest.raises(Refused, match=rf"gateway.bad_request.*{place}"):
        requests.read(resource)


def test_an_unknown_search_is_refused() -> None:
    found = subscription() | {
        "_criteria": {"extension": [{"url": requests.FILTER, "valueString": "Observation?colour=red"}]}
    }
    with pytest.raises(Refused, match=r"search\.unknown_parameter"):
        requests.read(found)


def test_a_single_patient_application_cannot_subscribe_to_other_patients() -> None:
    of = "Observation?patient="
    everybody = requests.SubscriptionSettings(topics.RECORD.url, "")
    assert requests.patients(everybody, None) is None
    assert requests.patients(everybody, PATIENT) == {PATIENT}
    two = requests.SubscriptionSettings(
        topics.RECORD.url, "", filters=(f"{of}{PATIENT.hex()},{OTHER.hex()}",)
    )
    assert requests.patients(two, None) == {PATIENT, OTHER}
    assert requests.patients(two, PATIENT) == {PATIENT}
    with pytest.raises(Refused, match=r"gateway\.denied"):
        requests.patients(
            requests.SubscriptionSettings(topics.RECORD.url, "", filters=(f"{of}{OTHER.hex()}",)), PATIENT
        )


def test_the_access_and_consent_topics_require_a_patient() -> None:
    for topic in (topics.ACCESS, topics.CONSENT):
        with pytest.raises(Refused, match="name the patient"):
            requests.patients(requests.SubscriptionSettings(topic.url, ""), None)
