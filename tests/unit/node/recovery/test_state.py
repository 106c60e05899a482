"""The recovery file, the request file, and the vote log that a node starts with."""

import pytest

from consilium.consensus.promise import no_promise, promise_prepare
from consilium.ledger.errors import Refused
from consilium.node.recovery import requests
from consilium.node.recovery.startup import resume_vote_log
from consilium.node.recovery.state import EMPTY, FILE, Consent, RecoveryFile, RecoveryState
from tests.support.unreadable_files import failing_stat
from tests.unit.consensus.parts import BLOCK
from tests.unit.consensus.recovery_fixtures import PLAN, certificate, plan_of


class Keeper(list):
    def keep(self, promise, batches):
        self.append(promise)


def store_with(folder, consent=None):
    store = RecoveryFile(folder)
    store.save(RecoveryState([certificate()], consent, 0))
    return store


def test_a_damaged_recovery_state_file_is_reported_instead_of_ignored(tmp_path):
    assert RecoveryFile(tmp_path).load() == EMPTY
    store = store_with(tmp_path)
    assert store.load().plans == (PLAN,)
    raw = (tmp_path / FILE).read_bytes()
    (tmp_path / FILE).write_bytes(raw[:-1] + bytes([raw[-1] ^ 1]))
    with pytest.raises(Refused, match=r"recovery\.corrupt"):
        store.load()


def test_a_validator_that_approved_a_recovery_gets_an_empty_vote_log_only_once(tmp_path):
    store, keeper = store_with(tmp_path, Consent(PLAN, False, True)), Keeper()
    assert [resume_vote_log(store, None, keeper)] == keeper == [no_promise(PLAN.height + 1, PLAN.generation)]
    assert resume_vote_log(store, None, keeper) is None
    assert len(keeper) == 1


@pytest.mark.parametrize(
    "consent", [None, Consent(plan_of(6), False, True), Consent(plan_of(8), False, True)]
)
def test_a_recovery_certificate_alone_does_not_start_a_vote_log(tmp_path, consent):
    store, keeper = store_with(tmp_path, consent), Keeper()
    assert (resume_vote_log(store, None, keeper), keeper) == (None, [])
    assert (store.load().pending is not None) == (consent is not None and consent.plan.generation == 8)


def test_recovery_drops_a_vote_log_for_discarded_blocks_but_keeps_a_minimum_voting_height(tmp_path):
    store, floor = store_with(tmp_path), no_promise(PLAN.height + 50)
    assert resume_vote_log(store, floor, Keeper()) == floor
    assert resume_vote_log(store, promise_prepare(floor, 0, BLOCK), Keeper()) is None


def test_a_recovery_request_is_read_once_and_a_malformed_one_is_removed(tmp_path):
    request = requests.Request("1", "approve", 0, bytes(32))
    requests.submit(tmp_path, request)
    assert [requests.take(tmp_path), requests.take(tmp_path)] == [request, None]
    (tmp_path / requests.FILE).write_text("{}")
    with pytest.raises(Refused, match=r"recovery\.refused"):
        requests.take(tmp_path)
    assert not requests.is_waiting(tmp_path)


def test_a_state_on_a_failing_disk_is_not_mistaken_for_an_empty_one(tmp_path):
    with failing_stat(tmp_path / FILE), pytest.raises(OSError, match="Input/output error"):
        RecoveryFile(tmp_path).load()
