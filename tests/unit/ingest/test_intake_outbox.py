"""A file is imported once, even if the outcome of its last transaction was unknown."""

from __future__ import annotations

import pytest

from consilium.ledger.errors import Refused
from consilium.ledger.transaction import VALIDITY_MAX_MS
from consilium.testkit.memory.network import code_of, empty_network
from consilium.testkit.synthetic.patients import generate_bundle
from tests.unit.client.faults import fail_over
from tests.unit.ingest.intake_fixtures import _checked, _cut_off, _intake


@pytest.fixture
async def interrupted(tmp_path, monkeypatch):
    async with empty_network() as care:
        importer, file = _intake(care, tmp_path), _checked(tmp_path, "a.json", generate_bundle(1, 5))
        await _cut_off(care, importer, file, monkeypatch)
        yield care, importer, file


@pytest.mark.parametrize("code", ["identity.key_not_authorised", "transaction.expired"])
async def test_an_admission_error_does_not_mark_a_pending_import_as_failed(interrupted, code):
    """The transaction commits just after the importer has read the state, and the node then refuses the repeat."""
    care, importer, file = interrupted
    fail_over(care, code)
    assert await code_of(importer.require_new(file)) == "records.imported_before"


async def test_an_expired_import_is_settled_from_state_if_the_node_lacks_old_blocks(interrupted, monkeypatch):
    monkeypatch.setattr("consilium.client.session.UNDECIDED_S", 0.1)
    care, importer, file = interrupted
    await care.pass_time(2 * VALIDITY_MAX_MS)
    care.rpc.fail["transaction"] = [Refused("chain.before_snapshot")]
    assert await code_of(importer.require_new(file)) == "ok"
    assert care.rpc.fail["transaction"] == []
