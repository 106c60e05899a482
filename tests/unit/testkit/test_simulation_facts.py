"""An overlapping action sees a fact as unknown only if its change was unfinished at some time during the action."""

from contextvars import Context

import pytest

from consilium.testkit.simulation.facts import Fact, Participant, is_contended


class User:
    def __init__(self, participants):
        participants.append(Participant(participants))
        self.run, self._running = Context().run, participants[-1].running()

    def begin(self):
        self.run(self._running.__enter__)

    def end(self):
        self.run(self._running.__exit__, None, None, None)


@pytest.mark.parametrize(
    ("order", "answer"),
    [("read revoke acknowledge", None), ("revoke read acknowledge", None), ("revoke acknowledge read", True)],
)
def test_a_read_must_respect_only_a_revocation_that_ended_before_it_began(order, answer):
    participants, revoked = [], Fact()
    patient, doctor = User(participants), User(participants)
    steps = {
        "read": doctor.begin,
        "revoke": lambda: patient.run(setattr, revoked, "holds", True),
        "acknowledge": patient.end,
    }
    patient.begin()
    for step in order.split():
        steps[step]()
    assert doctor.run(lambda: (revoked.holds, is_contended())) == (answer, answer is None)
    doctor.end()
    assert revoked.holds is True


def test_neither_an_unrelated_change_nor_a_new_record_explains_a_refusal():
    participants, granted, unrelated, stored = [], Fact(True), Fact(), Fact(explains_refusals=False)
    writer, reader = User(participants), User(participants)
    writer.begin()
    reader.begin()
    for fact in (unrelated, stored):
        writer.run(setattr, fact, "holds", True)
    assert reader.run(lambda: (granted.holds, stored.holds, is_contended())) == (True, None, False)
    writer.end()
    reader.end()
