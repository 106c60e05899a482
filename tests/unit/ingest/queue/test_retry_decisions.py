"""After which errors an accepted write waits, and after which it moves to the review queue."""

from __future__ import annotations

import pytest

from consilium.gateway.protocols.rest.outcomes import kind_of
from consilium.ingest.queue.api import Change, QueuedBatchStatus
from consilium.ingest.queue.pipeline import background_recording, must_wait
from consilium.ingest.review.store import ReviewQueue
from consilium.ledger.catalogue import CATALOGUE
from consilium.ledger.errors import Refused
from consilium.runtime.transient_errors import is_node_error, is_transient_error
from tests.unit.ingest.queue.pipeline_fixtures import (
    ADA,
    database_setting as database_setting,
    delivery,
    opened as opened,
    pulse,
)


def codes(**names_by_area):
    return {f"{area}.{name}" for area, names in names_by_area.items() for name in names.split()}


WAITING = codes(
    custodian="disabled fork incomplete no_conditions no_decision no_share not_ours stale too_few_nodes untold",
    identity="key_expired",
    keys="no_online_key",
    mempool="author_full full",
    quota="member_full patient_full",
    recovery="unconfirmed",
    rpc="behind busy client_outdated forbidden_host internal no_quorum remote_error shutting_down slow_subscriber "
    "timeout too_many_subscriptions unauthorised unknown_method unreachable unsupported_media websocket_needed",
    vault="behind damaged no_client no_room repairing unavailable wrong_wallet",
)
FINAL = codes(
    custodian="bad_signature nothing_allowed release_too_large unlisted",
    rpc="answer_too_large invalid_params invalid_request parse_error request_too_large",
    vault="deleted exposed oversized unknown",
)


def test_every_error_of_a_node_has_a_decision():
    assert {code for code in CATALOGUE if is_node_error(Refused(code))} == WAITING | FINAL


@pytest.mark.parametrize("code", sorted(WAITING | FINAL))
def test_the_queue_and_the_listener_agree_on_each_error_of_a_node(code):
    refusal = Refused(code)
    assert {is_transient_error(refusal), must_wait(refusal)} == {code in WAITING}
    assert kind_of(refusal) == kind_of(Refused("rpc.unreachable")), "the HTTP client is not at fault"


def test_the_queue_also_waits_for_its_database_and_after_a_conflict():
    waiting_codes = codes(
        corrections="outdated",
        database="damaged denied foreign full lock_lost locked missing newer_version unreachable wallet_outdated",
        receiving="full taken_over",
        records="epoch_ended",
        store="full io_error",
        transaction="expired",
    )
    assert [code for code in waiting_codes if not must_wait(Refused(code))] == []
    assert not must_wait(Refused("database.erased"))


@pytest.mark.parametrize("was_stuck", [False, True])
async def test_a_write_that_can_never_succeed_goes_to_review_and_blocks_nothing(
    opened, monkeypatch, was_stuck
):
    async with opened(records=False) as hospital:
        rpc = hospital.care.north.rpc
        put_envelopes = rpc.put_envelopes

        async def put_small_envelopes(envelopes):
            if max(map(len, envelopes)) > 100_000:
                raise Refused("rpc.request_too_large")
            return await put_envelopes(envelopes)

        monkeypatch.setattr(rpc, "put_envelopes", put_small_envelopes)
        large = Change("Observation/7", pulse(61, note=[{"text": "x" * 200_000}]))
        changes = (ADA, large, Change("Observation/8", pulse(62, "8")))
        batches = [await hospital.road.take(delivery(change)) for change in changes]
        if (
            was_stuck
        ):  # Release 0.4.0 left such writes in the queue, as a group that it had started to record.
            patient = hospital.database.patient_ref(batches[0].patients[0])
            assert len(hospital.road._start_group(patient, None)[0].numbers) == len(changes)
        async with background_recording(hospital.road):
            assert [(await hospital.settled(batch)).status for batch in batches] == [
                QueuedBatchStatus.ANCHORED,
                QueuedBatchStatus.REFUSED,
                QueuedBatchStatus.ANCHORED,
            ]
        (review_item,) = ReviewQueue(hospital.database).page()
        assert review_item.description.code == "rpc.request_too_large"
