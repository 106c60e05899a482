"""News reaches the hook of who may read it: once, in order, and whatever is killed."""

from __future__ import annotations

import asyncio
import json
import random
from unittest.mock import Mock

import pytest

from consilium.gateway.protocols.consent.consents import Consents
from consilium.gateway.protocols.consent.drafts import PREFIX, Drafts
from consilium.gateway.protocols.subscriptions import sender, topics
from consilium.gateway.protocols.subscriptions.store import Store
from consilium.gateway.shared.charts.chart import Entry, OpenChart
from consilium.ledger.errors import Refused
from tests.support.jobs import failed_codes
from tests.unit.gateway.endpoints import CLINIC, PATIENT, chart_of, written_of
from tests.unit.gateway.protocols.subscriptions.desk import END_S, FakeLedger, FakeRpc, desk, hook, said
from tests.unit.gateway.stored import stored_bytes

pytestmark = [pytest.mark.integration, pytest.mark.extended]

OTHER = b"O" * 16
UUID = "0b0e5c1e-3f0a-4c57-9a5e-0d5c3a1f7c01"


async def test_a_new_record_triggers_a_notification(database, monkeypatch: pytest.MonkeyPatch) -> None:
    async with desk(database, monkeypatch) as one:
        made = await one.subscribe(headers=("Authorization: Bearer secret",))
        assert made["status"] == "requested"
        assert "secret" not in json.dumps(made)
        _, body, headers = await one.hook.got.get()
        assert headers["Authorization"] == "Bearer secret"
        assert b"secret" not in stored_bytes(database)
        assert body["entry"][0]["resource"]["parameter"][3]["valueCode"] == "handshake"
        await one.until(made, "active")
        first, second = one.record(3), one.record(4)
        await one.happens(first, second)
        told = await one.hook.next()
        assert told["events"] == [(1, f"{first.type}/{first.id}"), (2, f"{second.type}/{second.id}")]
        assert told["events-since-subscription-start"] == "2"


async def test_an_unreadable_record_leaves_no_gap_in_the_event_numbers(
    database, monkeypatch: pytest.MonkeyPatch
) -> None:
    async with desk(database, monkeypatch) as one:
        made = await one.subscribe()
        await one.until(made, "active")
        shut = one.record(1)
        one.ledger.closed.add(shut.record)
        await one.happens(shut)
        await one.happens(one.record(2), patient=OTHER)
        await one.happens(shut, one.record(2))
        told = await one.hook.next()
        assert told["events"] == [(1, f"{one.record(2).type}/{one.record(2).id}")]
        assert told["events-since-subscription-start"] == "1"


async def test_a_failed_webhook_call_is_retried_with_the_same_event_numbers(
    database, monkeypatch: pytest.MonkeyPatch
) -> None:
    async with desk(database, monkeypatch) as one:
        await one.until(await one.subscribe(), "active")
        one.hook.answers = [500, 503]
        await one.happens(one.record(1))
        failed = await one.hook.next(status=500)
        again = await one.hook.next(status=503)
        taken = await one.hook.next()
        assert failed["events"] == again["events"] == taken["events"]
        await one.happens(one.record(2))
        assert [number for number, _ in (await one.hook.next())["events"]] == [2]


async def test_delivery_resumes_after_a_restart(database, monkeypatch: pytest.MonkeyPatch) -> None:
    async with desk(database, monkeypatch) as one:
        made = await one.subscribe()
        await one.until(made, "active")
        one.hook.answers = [500] * 1_000
        await one.happens(one.record(1))
        failed = await one.hook.next(status=500)
        await one.happens(one.record(2))
        rpc, ledger = one.rpc, one.ledger
    begun = rpc.asked[-1]
    async with desk(database, monkeypatch, rpc, ledger) as later:
        # the address of the first hook is gone: the owner names another
        resource = await later.endpoint.get(f"Subscription/{made['id']}")
        resource["channel"]["endpoint"] = later.address
        headers = {"Content-Type": "application/fhir+json"}
        answer, _ = await later.endpoint.ask(
            "PUT", f"Subscription/{made['id']}", headers, json.dumps(resource)
        )
        assert answer.status == 200
        assert (await later.hook.next())["events"] == failed["events"]
        assert [number for number, _ in (await later.hook.next())["events"]] == [2]
        assert rpc.asked[-1] > begun


async def test_a_webhook_that_keeps_failing_gets_error_status_and_loses_no_event(
    database, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(sender, "TRIES_MAX", 2)
    async with desk(database, monkeypatch) as one:
        made = await one.subscribe()
        await one.until(made, "active")
        one.hook.answers = [500, 500]
        await one.happens(one.record(1))
        found = await one.until(made, "error")
        assert found["error"] == "The webhook returned status 500."
        await one.happens(one.record(2))
        path = f"Subscription/{made['id']}/$events"
        async with asyncio.timeout(END_S):
            while len(_numbers(await one.endpoint.get(path))) < 2:  # noqa: ASYNC110
                await asyncio.sleep(0.01)
        assert _numbers(await one.endpoint.get(f"{path}?eventsSinceNumber=2")) == ["2"]
        headers = {"Content-Type": "application/fhir+json"}
        await one.endpoint.ask("PUT", f"Subscription/{made['id']}", headers, json.dumps(found))
        assert [number for number, _ in (await one.hook.next())["events"]] == [1, 2]


def _numbers(bundle: dict) -> list[str]:
    given = bundle["entry"][0]["resource"]["parameter"]
    return [one["part"][0]["valueString"] for one in given if one["name"] == "notification-event"]


async def test_a_subscriber_whose_access_ended_gets_no_more_notifications(
    database, monkeypatch: pytest.MonkeyPatch
) -> None:
    async with desk(database, monkeypatch) as one:
        made = await one.subscribe()
        await one.until(made, "active")
        one.subscribers.gone = True
        await one.happens(one.record(1))
        found = await one.until(made, "off")
        assert "is no longer authorised" in found["error"]
        assert one.hook.got.qsize() == 1  # the handshake


async def test_an_event_is_not_resent_after_its_consent_has_ended(
    database, monkeypatch: pytest.MonkeyPatch
) -> None:
    async with desk(database, monkeypatch) as one:
        await one.until(await one.subscribe(), "active")
        one.hook.answers = [500]
        await one.happens(one.record(1))
        await one.hook.next(status=500)
        one.ledger.closed.add(one.record(1).record)
        await one.happens(one.record(2))
        assert [number for number, _ in (await one.hook.next())["events"]] == [2]


async def test_an_event_stays_queued_while_the_ledger_is_unavailable(
    database, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(sender, "OUTAGE_RETRY_S", 0.01)
    async with desk(database, monkeypatch) as one:
        await one.until(await one.subscribe(), "active")
        one.ledger.is_away = True
        await one.happens(one.record(1))
        await asyncio.sleep(0.05)
        assert one.hook.got.qsize() == 1
        one.ledger.is_away = False
        assert len((await one.hook.next())["events"]) == 1


@pytest.mark.parametrize("error", [KeyError("bug"), Refused("vault.deleted")], ids=["bug", "final error"])
async def test_a_failing_subscription_is_stored_and_stops_no_other(database, monkeypatch, error) -> None:
    monkeypatch.setattr(sender, "OUTAGE_RETRY_S", 0.01)
    monkeypatch.setattr("consilium.runtime.jobs._log", Mock())  # Rendering a traceback takes a second.
    async with desk(database, monkeypatch) as one:
        broken, working = [await one.until(await one.subscribe(), "active") for _ in range(2)]
        evaluator, broken_ids = one.parts._sender._evaluator, {broken["id"]}
        process = evaluator.process

        async def fail_if_broken(subscription, *arguments):
            if subscription.id in broken_ids:
                raise error
            await process(subscription, *arguments)

        async def until_failures(codes):
            while failed_codes(database) != codes:  # noqa: ASYNC110
                await asyncio.sleep(0.01)

        monkeypatch.setattr(evaluator, "process", fail_if_broken)
        await one.happens(one.record(1))
        assert working["id"] in str((await one.hook.next())["subscription"])
        await until_failures([getattr(error, "code", "KeyError")])
        broken_ids.clear()
        assert broken["id"] in str((await one.hook.next())["subscription"])
        await until_failures([])


async def test_a_filter_selects_events_like_a_search(database, monkeypatch: pytest.MonkeyPatch) -> None:
    async with desk(database, monkeypatch) as one:
        wanted = next(entry for entry in one.chart if entry.type == "Observation")
        code = wanted.resource["code"]["coding"][0]["code"]
        filters = (f"Observation?patient=Patient/{PATIENT.hex()}&code={code}",)
        await one.until(await one.subscribe(filters=filters), "active")
        others = [entry for entry in one.chart if entry.type not in ("Patient", "Observation")]
        await one.happens(others[0], wanted)
        assert (await one.hook.next())["events"] == [(1, f"Observation/{wanted.id}")]


async def test_a_full_resource_notification_includes_the_resource(
    database, monkeypatch: pytest.MonkeyPatch
) -> None:
    async with desk(database, monkeypatch) as one:
        await one.until(await one.subscribe(content="full-resource"), "active")
        await one.happens(one.record(1))
        entries = (await one.hook.next())["bundle"]["entry"]
        assert entries[1]["resource"]["id"] == one.record(1).id


async def test_an_empty_notification_references_no_resource(
    database, monkeypatch: pytest.MonkeyPatch
) -> None:
    async with desk(database, monkeypatch) as one:
        await one.until(await one.subscribe(content="empty"), "active")
        await one.happens(one.record(1))
        told = await one.hook.next()
        assert told["events"] == [(1, "")]
        assert one.record(1).id not in json.dumps(told)


async def test_only_the_owner_can_access_a_subscription(database, monkeypatch: pytest.MonkeyPatch) -> None:
    async with desk(database, monkeypatch) as one:
        made = await one.subscribe()
        assert (await one.endpoint.get("Subscription"))["total"] == 1
        status = await one.endpoint.get(f"Subscription/{made['id']}/$status")
        assert status["entry"][0]["resource"]["parameter"][1]["valueCanonical"] == topics.RECORD.url
        monkeypatch.setattr(one.subscribers, "client_of", lambda _: asyncio.sleep(0, "another"))
        assert (await one.endpoint.get("Subscription"))["total"] == 0
        await one.endpoint.get(f"Subscription/{made['id']}", status=404)
        monkeypatch.undo()
        answer, _ = await one.endpoint.ask("DELETE", f"Subscription/{made['id']}")
        assert answer.status == 204
        await one.endpoint.get(f"Subscription/{made['id']}", status=404)


async def test_subscriptions_per_person_are_limited(database, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr("consilium.gateway.protocols.subscriptions.store.SUBSCRIPTIONS_PER_PERSON_MAX", 1)
    async with desk(database, monkeypatch) as one:
        await one.subscribe()
        told = await one.subscribe(status=400)
        assert told["issue"][0]["details"]["coding"][0]["code"] == "gateway.subscriptions_full"


async def test_a_queue_that_is_full_ends_the_subscription(database, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr("consilium.gateway.protocols.subscriptions.store.QUEUE_MAX", 2)
    async with desk(database, monkeypatch) as one:
        made = await one.subscribe()
        await one.until(made, "active")
        one.hook.answers = [500] * 1_000
        for number in range(4):
            await one.happens(one.record(number))
        assert "More than 2" in (await one.until(made, "off"))["error"]


async def test_queued_events_and_the_cursor_are_stored_in_the_database(
    database, monkeypatch: pytest.MonkeyPatch
) -> None:
    async with desk(database, monkeypatch) as one:
        made = await one.subscribe()
        await one.until(made, "active")
        one.ledger.is_away = True
        await one.happens(one.record(1))
        async with asyncio.timeout(END_S):
            store = Store(database)
            while store.next_queued(made["id"]) is None:  # noqa: ASYNC110
                await asyncio.sleep(0.01)
            assert store.saved_cursor() == one.rpc.events[0].cursor


async def test_a_result_for_the_institutions_own_order_triggers_a_notification(
    database, monkeypatch: pytest.MonkeyPatch
) -> None:
    def bundle(*resources: dict) -> bytes:
        entries = [
            {"fullUrl": f"urn:uuid:{UUID[:-1]}{number}", "resource": one}
            for number, one in enumerate(resources)
        ]
        return json.dumps({"resourceType": "Bundle", "type": "collection", "entry": entries}).encode()

    number = {"system": "urn:orders", "value": "A7"}
    person, whose = {"resourceType": "Patient"}, {"reference": f"urn:uuid:{UUID[:-1]}0"}
    order = {
        "resourceType": "ServiceRequest",
        "identifier": [number],
        "status": "active",
        "intent": "order",
        "subject": whose,
    }
    result = {
        "resourceType": "Observation",
        "status": "final",
        "code": {"text": "potassium"},
        "subject": whose,
    }
    ours = written_of(bundle(person, order), CLINIC)
    report = result | {"resourceType": "DiagnosticReport", "identifier": [{"value": "A7"}]}
    theirs = written_of(bundle(person, result | {"basedOn": [{"identifier": number}]}, result, report))
    async with desk(database, monkeypatch) as one:
        one.endpoint.charts.by_patient[PATIENT] = chart_of(ours, theirs)
        await one.until(await one.subscribe(topics.RESULT), "active")
        await one.happens(*(entry for entry in one.chart if entry.type != "Patient"))
        first, _, reported = one.chart.of_types(["Observation", "DiagnosticReport"])
        wanted = [(1, f"Observation/{first.id}"), (2, f"DiagnosticReport/{reported.id}")]
        assert (await one.hook.next())["events"] == wanted


async def test_a_proposed_consent_triggers_a_notification(database, monkeypatch: pytest.MonkeyPatch) -> None:
    """The one that waited before anybody subscribed is no news."""
    drafts = Drafts(database)
    drafts._store(PATIENT, bytes([1]) * 16, b"{}")
    whose = {"patient": {"reference": f"Patient/{PATIENT.hex()}"}}
    found = [
        Entry("Consent", f"{PREFIX}{bytes([n]).hex() * 16}", "1", whose, b"", b"", b"", 0) for n in (1, 2)
    ]

    async def consents(*_: object) -> OpenChart:
        return OpenChart(PATIENT, found, 0)

    monkeypatch.setattr(Consents, "open", consents)
    async with desk(database, monkeypatch) as one:
        filters = (f"Consent?patient={PATIENT.hex()}",)
        await one.until(await one.subscribe(topics.CONSENT, filters=filters), "active")
        drafts._store(PATIENT, bytes([2]) * 16, b"{}")
        assert (await one.hook.next())["events"] == [(1, f"Consent/{found[1].id}")]


async def test_a_switched_off_subscription_can_be_restarted_or_evicted(
    database, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr("consilium.gateway.protocols.subscriptions.store.SUBSCRIPTIONS_PER_PERSON_MAX", 1)
    async with desk(database, monkeypatch) as one:
        made = await one.until(await one.subscribe(), "active")
        path, headers = f"Subscription/{made['id']}", {"Content-Type": "application/fhir+json"}
        await one.endpoint.ask("PUT", path, headers, json.dumps(made | {"status": "off"}))
        await one.until(made, "off")
        await one.happens(one.record(1))
        await one.endpoint.ask("PUT", path, headers, json.dumps(made))
        await one.until(made, "active")
        await one.happens(one.record(2))
        assert (await one.hook.next())["events"] == [(1, f"{one.record(2).type}/{one.record(2).id}")]
        await one.endpoint.ask("PUT", path, headers, json.dumps(made | {"status": "off"}))
        await one.subscribe()
        await one.endpoint.get(path, status=404)


async def test_an_idle_subscription_receives_heartbeats(database, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(sender, "ACCESS_CHECK_INTERVAL_S", 0.01)
    monkeypatch.setattr(sender._DeliveryState, "until_heartbeat_s", lambda *_: 0.0)
    async with desk(database, monkeypatch) as one:
        await one.subscribe(heartbeat_s=10)
        told = await one.hook.next("heartbeat")
        assert (told["events"], told["events-since-subscription-start"]) == ([], "0")


async def test_each_event_keeps_one_number_across_crashes(database, monkeypatch: pytest.MonkeyPatch) -> None:
    chance, told = random.Random(7), dict[int, str]()
    rpc, ledger = FakeRpc(), FakeLedger()
    async with hook() as at:
        async with desk(database, monkeypatch, rpc, ledger, at) as one:
            await one.until(await one.subscribe(), "active")
            wanted = [f"{entry.type}/{entry.id}" for entry in map(one.record, range(20))]
        for number in range(20):
            at[0].answers = [chance.choice((200, 500)) for _ in range(3)]
            async with desk(database, monkeypatch, rpc, ledger, at) as one:
                await one.happens(one.record(number))
                await asyncio.sleep(chance.uniform(0, 0.03))
        at[0].answers = []
        async with desk(database, monkeypatch, rpc, ledger, at), asyncio.timeout(END_S):
            while len(told) < 20:
                _, body, _ = await at[0].got.get()
                for event, focus in said(body)["events"]:
                    assert told.setdefault(event, focus) == focus
        assert [told[event] for event in range(1, 21)] == wanted


async def test_irrelevant_events_do_not_fill_the_queue_of_a_failed_webhook(
    database, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr("consilium.gateway.protocols.subscriptions.store.QUEUE_MAX", 4)
    monkeypatch.setattr(sender, "TRIES_MAX", 1)
    async with desk(database, monkeypatch) as one:
        made = await one.until(await one.subscribe(), "active")
        one.hook.answers = [500]
        await one.happens(one.record(1))
        found = await one.until(made, "error")
        one.ledger.closed.add(one.record(2).record)
        store = Store(database)
        async with asyncio.timeout(END_S):
            for number in range(12):
                await one.happens(one.record(2))
                while store.saved_cursor() != one.rpc.events[number + 1].cursor or store.next_queued(  # noqa: ASYNC110
                    made["id"]
                ):
                    await asyncio.sleep(0.001)
        await one.happens(one.record(3))
        headers = {"Content-Type": "application/fhir+json"}
        await one.endpoint.ask("PUT", f"Subscription/{made['id']}", headers, json.dumps(found))
        assert (await one.hook.next())["events"] == [(1, f"{one.record(1).type}/{one.record(1).id}")]
        assert [number for number, _ in (await one.hook.next())["events"]] == [2]
