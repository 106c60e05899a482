"""A patient sees and stops her followers. A representative learns nothing sensitive, and a replay changes nothing."""

import pytest

from consilium.appkit.patient_calls import PatientRequest
from consilium.client.operations.consent.followers import Choice
from consilium.database import following
from consilium.ledger.errors import Refused
from consilium.node.services.patient_data.follower_calls import CALLS, SCHEMAS

ADA, GUARDIAN, LEE = (letter * 16 for letter in (b"a", b"g", b"l"))
NOW_MS = 1_800_000_000_000


@pytest.fixture
def call(database):
    for schema in SCHEMAS:
        database.prepare(schema)
    with database.write() as transaction:
        for reason in ("family-doctor", "order", "received-order"):
            follower = following.Follower(
                ADA, reason, reason, 1, clinician=LEE, is_sensitive=reason == "order"
            )
            following.start(transaction, follower)

    def run(signer, choice=None):
        capacity = "patient" if signer == ADA else "guardian"
        request = PatientRequest(
            patient=ADA, signer=signer, capacity=capacity, is_registered=True, time_ms=NOW_MS, value=choice
        )
        with database.write() as transaction:
            return CALLS["set" if choice else "show"].handler(transaction, request)

    return run


def test_only_the_patient_sees_a_sensitive_follower(call):
    assert [follower.reason for follower in call(ADA).followers] == ["family-doctor", "order"]
    assert [follower.reason for follower in call(GUARDIAN).followers] == ["family-doctor"]


def test_a_stop_ends_the_notices_and_a_replay_has_no_effect(call, database):
    assert call(ADA, Choice(True, 0)).stopped_ms == NOW_MS
    with database.read() as transaction:
        assert following.followers_of(transaction, [ADA], NOW_MS) == []
    assert call(ADA, Choice(False, 1)).stopped_ms is None
    assert call(ADA, Choice(True, 0)).stopped_ms is None
    assert call(ADA, Choice(True, 2)).stopped_ms == NOW_MS
    assert call(ADA, Choice(False, 1)).stopped_ms == NOW_MS


def test_a_representative_can_undo_only_a_representatives_stop(call):
    stopped = call(GUARDIAN, Choice(True, 0))
    assert (stopped.stopped_ms, stopped.followers) == (NOW_MS, [])
    assert call(GUARDIAN, Choice(False, 1)).stopped_ms is None
    call(ADA, Choice(True, 2))
    assert not call(GUARDIAN, Choice(True, 3)).may_resume
    with pytest.raises(Refused, match="only the patient"):
        call(GUARDIAN, Choice(False, 3))
