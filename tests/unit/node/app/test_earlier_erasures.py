"""An upgraded node applies the erasures of earlier releases again, once."""

from types import SimpleNamespace

import pytest

from consilium.config.backup_status import EARLIER_ERASURES_FILE
from consilium.contracts.erasure.erasure_types import Erased
from consilium.ledger.errors import Refused
from consilium.node.app import earlier_erasures
from consilium.node.app.earlier_erasures import EarlierErasures
from tests.unit.node.custody.replication_fixtures import COMPARTMENT, Chain

ADA, BEN = b"a" * 16, b"b" * 16
ALL_CALLS = [("copies", BEN), ("patient", ADA)]


@pytest.fixture
def node(tmp_path, monkeypatch):
    """The ledger has erased Ada, and has erased a category of Ben's twice."""
    monkeypatch.setattr(earlier_erasures, "PAGE_ROWS", 2)
    chain = Chain()
    chain.erase(Erased(b"1" * 16, ADA, None, [], None, 0))
    for erasure_id in (b"2" * 16, b"3" * 16):
        chain.erase(Erased(erasure_id, BEN, None, [], COMPARTMENT, 0))
    rows = sorted((key, key, value) for _, key, value in chain.state_rows())
    paged_chain = SimpleNamespace(
        state_rows=lambda after, limit: [row for row in rows if row[0] > after][:limit]
    )
    node = SimpleNamespace(calls=[], is_ready=True, damaged_patient=None)

    def erase(scope, patient):
        if patient == node.damaged_patient:
            raise Refused("database.damaged", "a row")
        node.calls.append((scope, patient))

    node.start = lambda: EarlierErasures(
        tmp_path,
        paged_chain,
        is_ready=lambda: node.is_ready,
        erase_patient=lambda patient: erase("patient", patient),
        erase_copies=lambda patient: erase("copies", patient),
    )
    return node


def finish(task):
    assert not all(task.step() for _ in range(100))


def test_each_patient_is_handled_once_and_not_after_a_later_start(node):
    for _ in range(2):
        finish(node.start())
    assert sorted(node.calls) == ALL_CALLS


def test_a_node_that_is_not_ready_waits(node, tmp_path):
    task, node.is_ready = node.start(), False
    finish(task)
    assert (node.calls, (tmp_path / EARLIER_ERASURES_FILE).exists()) == ([], False)
    node.is_ready = True
    finish(task)
    assert sorted(node.calls) == ALL_CALLS


def test_a_restart_in_the_middle_loses_no_patient(node):
    task = node.start()
    while not node.calls:
        assert task.step()
    node.calls.clear()
    finish(node.start())
    assert sorted(node.calls) == ALL_CALLS


@pytest.mark.parametrize("damaged_patient", [ADA, BEN])
def test_a_failure_holds_up_no_other_patient_and_is_retried(node, tmp_path, damaged_patient):
    task, node.damaged_patient = node.start(), damaged_patient
    for _ in range(2):
        with pytest.raises(Refused):
            finish(task)
    assert (len(node.calls), (tmp_path / EARLIER_ERASURES_FILE).exists()) == (1, False)
    node.damaged_patient = None
    finish(task)
    assert sorted(node.calls) == ALL_CALLS
