"""A filter that names one of a person's accounts also matches the device alerts of her other account."""

from types import SimpleNamespace
from unittest.mock import AsyncMock, Mock

import pytest

from consilium.client.linking.person import Person
from consilium.gateway.protocols.subscriptions import requests, topics
from consilium.gateway.protocols.subscriptions.event_collector import EventCollector
from consilium.gateway.protocols.subscriptions.event_evaluator import EventEvaluator
from consilium.gateway.shared.charts.chart import Entry, OpenChart

SURVIVOR, RETIRED = b"s" * 16, b"r" * 16


@pytest.mark.parametrize(
    ("accounts", "launch_patient", "is_notified"),
    [((RETIRED, SURVIVOR), None, True), ((RETIRED,), None, False), ((RETIRED, SURVIVOR), SURVIVOR, True)],
    ids=["merged", "undone", "launched"],
)
async def test_a_filter_names_the_person(monkeypatch, accounts, launch_patient, is_notified):
    monkeypatch.setattr(requests, "patients", lambda *_: frozenset({SURVIVOR}))
    subscription = Mock(id="alerts", asked=Mock(topic=topics.TASK.url), who=Mock(patient=launch_patient))
    collector = SimpleNamespace(
        _base="", _list_filters=Mock(accounts_of=AsyncMock(return_value=set(accounts)))
    )
    matching_ids = await EventCollector._matching_ids(
        collector, [subscription], {topics.TASK.url}, RETIRED, None
    )
    assert matching_ids == ["alerts"] * is_notified

    task = {"resourceType": "Task", "for": {"reference": f"Patient/{RETIRED.hex()}"}}
    chart = OpenChart(RETIRED, [Entry("Task", "alert", "1", task, b"", b"", b"", 0, patient=RETIRED)], 0)
    evaluator = EventEvaluator(None, {}, "", int, Mock(person=AsyncMock(return_value=Person(accounts, ()))))
    (entry,) = await evaluator._under_named_account(subscription, Mock(is_patient_app=False), chart)
    assert (entry.resource["for"]["reference"] == f"Patient/{SURVIVOR.hex()}") == is_notified
