"""A scripted chain with erased patients."""

from types import SimpleNamespace

from consilium.contracts.records.tombstones import ERASED_PATIENTS
from consilium.testkit.contracts import PAUL, PETRA


def chain_of(world, state, *event_kinds):
    """Return a chain on which Petra and Paul are erased, and each erasure has events of these kinds."""
    return SimpleNamespace(
        state=state,
        events_base=0,
        tip=SimpleNamespace(time_ms=world.time_ms),
        state_rows=lambda: [(b"", ERASED_PATIENTS.key(patient.id), b"") for patient in (PETRA, PAUL)],
        events_of=lambda *_: [(None, SimpleNamespace(kind=kind.name)) for kind in event_kinds],
    )
