"""An institution's tips and reminders stop when a patient's death takes effect."""

from unittest.mock import Mock

from consilium.client.rpc import patient_requests as calls
from consilium.contracts.access import death
from consilium.node.services.patient_requests import PatientRequests
from consilium.testkit.contracts import NORTH, PETRA, SOUTH
from tests.unit.contracts.people.family_fixtures import family


def test_an_institution_notifies_a_patient_only_until_the_death_takes_effect() -> None:
    world, notifications = family(), Mock()
    service = PatientRequests(
        reads=Mock(institution=NORTH.id),
        database=Mock(),
        vault=None,
        notifications=notifications,
        chain_id=world.chain_id,
        state=lambda: world.state,
        clock=lambda: world.time_ms,
    )
    request = Mock(patient=PETRA.id, key=NORTH.key.public, body=b"", asked_ms=0, signature=b"")
    for institution in (NORTH, SOUTH):
        world.ok(institution, death.AttestDeath(PETRA.id))
    service.answer(calls.NOTIFY, request)
    world.time_ms += death.VETO_MS
    service.answer(calls.NOTIFY, request)
    notifications.notify.assert_called_once_with(PETRA.id)
