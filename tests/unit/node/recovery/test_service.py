"""The status on which `consilium network recover` decides."""

from types import SimpleNamespace
from unittest.mock import Mock

import pytest

from consilium.consensus.recovery import Notice
from consilium.node.recovery.service import RecoveryService
from consilium.node.recovery.state import EMPTY
from tests.unit.consensus.parts import keys_of, set_of

OWN_KEY, RECOVERED, WAITING = (bytes([number]) * 32 for number in range(3))


def test_a_peer_whose_certificate_has_not_arrived_counts_as_unheard(tmp_path):
    notices = {
        key: Notice(key == RECOVERED, None, bytes([key == RECOVERED]) * 32)
        for key in (OWN_KEY, RECOVERED, WAITING)
    }
    coordinator = Mock(
        notices=notices, state=EMPTY, unconfirmed=[], lacks_certificate=False, is_halted=False, voters=2
    )
    validators = SimpleNamespace(keys=list(notices), quorum=2)
    context = SimpleNamespace(validators=validators, generation=0, parent=SimpleNamespace(height=5))
    service = RecoveryService(
        coordinator,
        SimpleNamespace(context=context),
        key=OWN_KEY,
        data_dir=tmp_path,
        names=lambda: {OWN_KEY: "own", RECOVERED: "recovered", WAITING: "waiting"},
        peer_tips=lambda: {RECOVERED: 5, WAITING: 5},
    )
    assert service.status()["unheard"] == ["recovered"]


@pytest.mark.parametrize(
    ("validator_count", "silent_count", "caller", "awaited_count"),
    [(1, 0, "", 0), (1, 1, "", 1), (2, 2, "", 2), (4, 2, "", 0), (4, 3, "", 3), (4, 1, "127.0.0.1", 1)],
)
def test_a_restored_network_waits_for_other_nodes_only_if_it_could_lack_a_quorum_with_them(
    tmp_path, validator_count, silent_count, caller, awaited_count
):
    keys = keys_of(validator_count + silent_count)
    validators = set_of(keys[:validator_count])
    notices = dict.fromkeys(validators.keys, Notice(False, None, bytes(32)))
    coordinator = Mock(
        notices=notices, state=EMPTY, unconfirmed=[], lacks_certificate=False, is_halted=True, voters=0
    )
    context = SimpleNamespace(validators=validators, generation=0, parent=SimpleNamespace(height=5))
    service = RecoveryService(
        coordinator,
        SimpleNamespace(context=context),
        key=keys[0].public,
        data_dir=tmp_path,
        names=dict,
        peer_tips=dict,
        silent_peers=lambda: [key.public for key in keys[validator_count:]],
        unknown_caller=lambda: caller,
    )
    assert len(service.status()["possible_validators"]) == awaited_count
