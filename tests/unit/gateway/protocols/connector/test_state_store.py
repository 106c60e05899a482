"""The connector's sync state, on SQLite and on PostgreSQL."""

from __future__ import annotations

import pytest

from consilium.gateway.protocols.connector.state_store import ResourceState, SyncStateStore, SyncStatus
from consilium.gateway.protocols.connector.status import statuses
from consilium.ledger.errors import Refused
from tests.support.databases import database_url as database_url
from tests.unit.gateway.protocols.connector.conftest import allergy, patient
from tests.unit.ingest.journals import plaintext_in

BASE = "https://ehr.example/fhir"
LIVE = [one for one in SyncStatus if one is not SyncStatus.ERASED]


def paged(page):
    found, after = [], ""
    while some := page(after, 2):
        found += [getattr(one, "name", one) for one in some]
        after = found[-1]
    return sorted(found)


def test_pages_and_counts_cover_one_server_and_nothing_is_in_plaintext(database):
    store, other = SyncStateStore.open(database, BASE), SyncStateStore.open(database, "https://other.example")
    states = [ResourceState(f"Condition/{one.name}", "Patient/mrn-4711", b"v", one, 1) for one in LIVE]
    store.save_states(states, b"batch")
    other.save_states([ResourceState("Condition/HELD", "Patient/mrn-4711", b"w", SyncStatus.HELD, 0)])
    store.set_value("export", f"{BASE}/status/secret")
    store.mark_present(["Condition/TAKEN"])
    other.mark_present(["Condition/HELD"])

    assert store.find(["Condition/HELD", "Condition/absent"]) == {"Condition/HELD": states[1]}
    unsettled = ["Condition/HELD", "Condition/LEAVING", "Condition/REFUSED"]
    assert paged(store.unsettled) == paged(lambda *page: store.missing_names("Condition", *page)) == unsettled
    assert paged(lambda *page: store.states_of_patient("Patient/mrn-4711", *page)) == [
        *unsettled,
        "Condition/TAKEN",
    ]
    assert (store.count_missing("Condition"), store.counts()) == ((3, 4), dict.fromkeys(LIVE, 1))
    store.clear_present()
    assert store.count_missing("Condition") == (4, 4)
    assert (store.get_value("export"), other.get_value("export")) == (f"{BASE}/status/secret", None)
    assert (store.pending_batches(b"", 5), other.pending_batches(b"", 5)) == (
        [(b"batch", [one.name for one in states])],
        [],
    )
    assert plaintext_in(database, [b"mrn-4711", b"Condition", b"ehr.example"]) == []
    store.untrack([b"batch"])
    assert store.pending_batches(b"", 5) == []


@pytest.mark.extended
@pytest.mark.integration
async def test_only_one_connector_follows_a_server(database, hospital, road, follow):
    hospital.put(patient())
    hospital.put(allergy("a"))
    async with follow() as rounds:
        assert await rounds.run_cycle() == 2
        with pytest.raises(Refused, match=r"store\.locked"):
            async with follow():
                pass
        assert [(one["runs"], one["resources"]) for one in statuses(database)] == [(True, {"taken": 2})]
    async with follow() as rounds:
        assert await rounds.run_cycle() == 0
