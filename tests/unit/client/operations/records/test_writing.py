"""The right to write, by the functions that people's programs call."""

from __future__ import annotations

from collections.abc import AsyncIterator
from unittest.mock import patch

import pytest

from consilium.client.crypto.envelope import HeaderFields
from consilium.client.operations.charts import access, charts
from consilium.client.operations.network import history
from consilium.client.operations.records import records, writing
from consilium.client.operations.records.records import Payload
from consilium.client.session import Session
from consilium.contracts.kernel.classes import GENERAL, HIV
from consilium.testkit.memory.network import MemoryNetwork, code_of, later, network, staff


def note(text: str, code: int = GENERAL) -> Payload:
    return Payload(text.encode(), HeaderFields("AllergyIntolerance", text, "application/fhir+json"), (code,))


@pytest.fixture
async def care() -> AsyncIterator[MemoryNetwork]:
    async with network() as found:
        yield found


async def read(care: MemoryNetwork, by: Session, **more: bool) -> list[tuple[bytes, str, bool]]:
    found = []
    async for part in charts.read_patient(by, care.north.rpc, "PATRQT", care.petra.identity, **more):
        found += [
            (one.payload, one.written.reason, one.written.is_confirmed) for one in part.opened if one.written
        ]
    return found


async def test_records_written_without_authorisation_are_listed_last_and_omitted_when_hidden(
    care: MemoryNetwork,
) -> None:
    patient = care.petra.identity
    strange = await records.deliver(care.south, patient, [note("none known")])
    await records.import_records(care.north, patient, [note("penicillin")])
    await care.tick()
    assert await read(care, care.patient) == [
        (b"penicillin", "representative", True),
        (b"none known", "none", False),
    ]
    with patch.object(care.rpc, "events", wraps=care.rpc.events) as search:
        (line,) = await writing.unfounded(care.north.rpc)
    assert not any("writing.unfounded" in call.args[2] for call in search.call_args_list)
    assert line[:4] == (care.south.identity, 1, 0, 0)
    await writing.hide(care.patient, strange.records[0])
    await care.tick()
    assert [one[0] for one in await read(care, care.patient)] == [b"penicillin"]
    assert [one[0] for one in await read(care, care.patient, hidden=True)] == [b"penicillin", b"none known"]
    (told,) = [
        one.written for one in await history.records_of(care.south.rpc, care.south.identity) if one.written
    ]
    assert (told.is_hidden, told.decided_by) == (True, patient)
    await writing.confirm(care.patient, strange.records[0])
    await care.tick()
    assert [one[2] for one in await read(care, care.patient)] == [True, True]


async def test_records_written_under_an_order_are_confirmed(care: MemoryNetwork) -> None:
    patient = care.petra.identity
    assert (
        await code_of(writing.order(care.south, patient, care.north.identity, later(care)))
        == "writing.no_reason"
    )
    await writing.order(care.north, patient, care.south.identity, later(care))
    await records.deliver(care.south, patient, [note("potassium")])
    await care.tick()
    assert await read(care, care.patient) == [(b"potassium", "order", True)]


async def test_a_practitioner_records_for_the_employer(care: MemoryNetwork) -> None:
    wallet = await staff(care.north, "nora")
    nora = care.session(wallet)
    await care.tick()
    done = await records.import_records(nora, care.petra.identity, [note("penicillin")])
    await care.tick()
    assert await read(care, care.patient) == [(b"penicillin", "representative", True)]
    (line,) = await history.records_of(care.north.rpc, care.petra.identity)
    assert (line.record, line.author) == (done.records[0], care.north.identity)
    assert line.written is not None
    assert line.written.practitioner == wallet.identity


async def test_sensitive_records_without_a_class_map_go_to_all_sensitive_compartments(
    care: MemoryNetwork,
) -> None:
    patient = care.petra.identity
    assert await code_of(records.import_records(care.south, patient, [note("reactive", HIV)])) == (
        "records.class_map_missing"
    )
    many = [note(f"reactive {number}", HIV) for number in range(3)]
    delivered = await records.deliver(care.south, patient, many)
    asked = await access.request(care.patient, "PATRQT", record_ids=delivered.records[:1])
    assert all(one.allow for one in asked.decision.verdicts)
    assert len(asked.decision.verdicts[0].also) == 7


async def test_a_first_release_network_requires_no_authorisation_to_write_to_a_chart() -> None:
    async with network(by_first_release=True) as care:
        await records.import_records(care.south, care.petra.identity, [note("none known")])
        await care.tick()
        (line,) = await history.records_of(care.north.rpc, care.petra.identity)
        assert (line.visible, line.written) == (True, None)
        async for part in charts.read_patient(care.patient, care.north.rpc, "PATRQT", care.petra.identity):
            assert [one.written for one in part.opened] == [None]
        order = writing.order(care.north, care.petra.identity, care.south.identity, later(care))
        assert await code_of(order) == "transaction.unknown_operation"
