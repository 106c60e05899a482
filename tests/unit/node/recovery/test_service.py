"""The status on which `consilium network recover` decides."""

from types import SimpleNamespace
from unittest.mock import Mock

from consilium.consensus.recovery import Notice
from consilium.node.recovery.service import RecoveryService
from consilium.node.recovery.state import EMPTY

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
