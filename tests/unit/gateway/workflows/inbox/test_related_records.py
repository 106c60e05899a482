"""A check lists its own records and their versions as the whole chart would, and reads none of the others."""

from __future__ import annotations

from dataclasses import replace
from types import SimpleNamespace

import pytest

from consilium.client.continuations import counterpart
from consilium.client.crypto.envelope import HeaderFields
from consilium.client.operations.charts import erasure
from consilium.client.operations.network.history import records_of
from consilium.client.operations.records import corrections, records
from consilium.client.operations.records.records import Payload
from consilium.contracts.kernel.classes import GENERAL, RESTRICTED
from consilium.contracts.writing.corrections import VERSIONS_MAX
from consilium.database import following, inbox
from consilium.database.inbox import Check
from consilium.gateway.workflows.inbox import related_records
from consilium.gateway.workflows.inbox.reader import NoticeReader
from consilium.gateway.workflows.inbox.related_records import RelatedRecords
from consilium.testkit.memory.network import network

RESULT = Payload(
    b'{"resourceType": "Observation"}', HeaderFields("Observation", "1", "application/fhir+json"), (GENERAL,)
)


class CountingRpc:
    """Counts the events and state entries that a client returns."""

    def __init__(self, rpc):
        self._rpc, self.row_count = rpc, 0

    def __getattr__(self, name):
        method = getattr(self._rpc, name)

        async def counted(*arguments):
            rows = await method(*arguments)
            self.row_count += len(rows)
            return rows

        return counted if name in ("events", "states") else method


async def anchor(care, *payloads):
    """Record a bundle, and return its check and its records' ids."""
    patient = care.petra.identity
    imported = await records.import_records(care.north, patient, payloads)
    commits = [
        await care.service.wait(transaction, 20, certified=True) for transaction in imported.transactions
    ]
    return Check(patient, "new", 0, imported.bundle, height=commits[-1].height), list(imported.records)


async def listed(care, *checks, rpc=None):
    """Return what the checks list, after comparing it with the whole chart."""
    await care.catch_up()
    related = RelatedRecords(rpc or care.rpc, care.petra.identity)
    await related.load(checks, ())
    chart = {replace(line, transaction=b"") for line in await records_of(care.rpc, care.petra.identity)}
    assert {replace(line, transaction=b"") for line in related.lines.values()} <= chart
    return related


async def test_the_work_for_a_corrected_result_does_not_grow_with_the_chart():
    async with network() as care:
        row_counts = []
        for history_size in (1, 30):
            _, (earlier_id, _) = await anchor(care, RESULT, RESULT)
            await anchor(care, *[RESULT] * history_size)
            check, new_ids = await anchor(care, RESULT, RESULT)
            await corrections.correct(care.north, {new_ids[0]: earlier_id})
            lines = (await listed(care, check, rpc=(rpc := CountingRpc(care.rpc)))).lines
            assert lines.keys() == {earlier_id, *new_ids}
            assert lines[earlier_id].later == new_ids[0]
            row_counts.append(rpc.row_count)
        assert row_counts[0] == row_counts[1] > 0


async def test_a_correction_that_links_two_older_records_lists_both():
    async with network() as care:
        _, (first_id, second_id, _) = await anchor(care, RESULT, RESULT, RESULT)
        height = await care.rpc.certified_height() + 1
        await corrections.correct(care.north, {second_id: first_id})
        related = await listed(care, Check(care.petra.identity, "corrected", 0, height=height))
        assert related.lines.keys() == {first_id, second_id}


async def test_a_record_that_continues_a_full_chain_finds_its_earlier_versions():
    async with network() as care:
        _, version_ids = await anchor(care, *[RESULT] * VERSIONS_MAX)
        await corrections.correct(care.north, dict(zip(version_ids[1:], version_ids, strict=False)))
        check, (next_id,) = await anchor(care, replace(RESULT, record=counterpart(version_ids[-1])))
        assert (await listed(care, check)).lines[version_ids[-1]].later == next_id


@pytest.mark.parametrize("recent_blocks", [0, related_records.RECENT_BLOCKS])
async def test_a_check_without_a_block_finds_its_whole_bundle(monkeypatch, recent_blocks):
    monkeypatch.setattr(related_records, "RECENT_BLOCKS", recent_blocks)
    async with network() as care:
        check, record_ids = await anchor(care, RESULT, RESULT)
        await anchor(care, RESULT)
        for earlier_check in (
            Check(check.patient, "upgraded", 0, check.bundle),
            Check(check.patient, "critical", 0, record=record_ids[0]),
        ):
            assert (await listed(care, earlier_check)).lines.keys() >= {*record_ids}


async def test_a_search_for_changes_lists_an_old_records_erasure():
    async with network() as care:
        _, (erased_id,) = await anchor(care, RESULT)
        await erasure.request(care.patient, "consent-withdrawn", record_ids=[erased_id])
        check, _ = await anchor(care, RESULT)
        assert (await listed(care, check, Check(check.patient, "erasure", 0))).lines[erased_id].erased


async def test_further_records_are_added_when_they_are_needed():
    async with network() as care:
        _, (order_id, letter_id) = await anchor(care, RESULT, RESULT)
        check, (result_id,) = await anchor(care, RESULT)
        related = await listed(care, check)
        await related.add([order_id, bytes(16), b"local"])
        assert related.lines.keys() == {order_id, result_id}
        await related.add_all()
        assert related.lines.keys() == {order_id, letter_id, result_id}


@pytest.mark.parametrize("has_news_in_compartment", [False, True])
async def test_a_missed_record_is_tried_again_unless_a_new_record_tests_its_compartment(
    database, has_news_in_compartment
):
    async def person(patient):
        return SimpleNamespace(accounts=[patient])

    for schema in (following.SCHEMA, inbox.SCHEMA):
        database.prepare(schema)
    async with network() as care:
        class_map = await records.class_map_from(care.patient, care.petra)
        restricted_result = replace(RESULT, compartments=(class_map.compartment(RESTRICTED),))
        _, (missed_id,) = await anchor(care, restricted_result)
        (line,) = await records_of(care.rpc, care.petra.identity)
        missed = Check(
            care.petra.identity,
            "missed",
            line.anchored_ms,
            audience="doctor",
            missed=(missed_id,),
            missed_compartments=(line.compartment,),
        )
        check, _ = await anchor(care, RESULT, *[restricted_result] * has_news_in_compartment)
        await care.catch_up()
        reader = NoticeReader(care.north, database, SimpleNamespace(person=person), None, None, None, None, 0)
        situation = await reader.situation(check.patient, [missed, check])
        assert situation.missed_ids("doctor") == (set() if has_news_in_compartment else {missed_id})
        assert not situation.related.is_whole_chart
