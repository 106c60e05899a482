"""Charts are opened by decisions, one for whoever asks at the same time, and end with them."""

from __future__ import annotations

import asyncio
from collections.abc import AsyncIterator
from dataclasses import replace
from typing import Any
from unittest.mock import patch

import pytest

from consilium.client.crypto.release import RELEASE_VERSION, Release, seal_release
from consilium.client.operations.charts.moving import open_own
from consilium.client.operations.consent import consent, treatment
from consilium.client.operations.identity import teams
from consilium.client.operations.records import corrections, records
from consilium.client.operations.records.records import HeaderFields, Payload
from consilium.client.rpc import Released
from consilium.client.wallet import Wallet
from consilium.contracts.access import access
from consilium.contracts.kernel.classes import GENERAL, SUBSTANCE_USE
from consilium.contracts.records.records import RECORDS
from consilium.gateway.shared.charts import records as chart_records
from consilium.gateway.shared.charts.cache import OpenCharts
from consilium.gateway.shared.charts.records import CHART_BYTES_MIN
from consilium.gateway.shared.core.requester import FhirRequester
from consilium.gateway.shared.files.reading import ContentReader
from consilium.ingest.payloads import FHIR_JSON
from consilium.ledger.errors import Refused
from consilium.testkit.memory.network import MemoryNetwork, code_of, later, network, staff
from tests.unit.gateway.protocols.writes.desk import read_as_author
from tests.unit.gateway.shared.charts.cache_fixtures import charts_of, fail_second_release, permit, record

MINUTE_MS = 60_000


@pytest.fixture
async def care() -> AsyncIterator[MemoryNetwork]:
    async with network() as made:
        yield made


async def another(care: MemoryNetwork, name: str) -> Wallet:
    """One more patient of north."""
    wallet = Wallet.create(name, "patient")
    await records.enrol(care.north, "patient", wallet)
    return await records.open_compartments(
        care.session(wallet), wallet, care.north.identity, lambda wallet: None
    )


async def test_concurrent_requests_share_one_access_decision(care: MemoryNetwork) -> None:
    await record(care, care.petra)
    await permit(care, care.petra)
    charts, asker = charts_of(care), FhirRequester(care.south)
    care.rpc.calls.clear()
    found = await asyncio.gather(*(charts.open(asker, care.petra.identity) for _ in range(50)))
    assert len({id(one) for one in found}) == 1
    assert care.rpc.calls.count("submit") == 1
    assert [one.type for one in found[0]] == ["Patient", "Condition"]
    assert charts.opened(asker) == [found[0]]
    assert charts.opened(replace(asker, purpose="ETREAT")) == []

    # being read does not make it last longer
    await care.pass_time(10 * MINUTE_MS)
    assert await charts.open(asker, care.petra.identity) is found[0]
    await care.pass_time(6 * MINUTE_MS)
    charts.close_ended()
    assert len(charts) == 0


@pytest.mark.parametrize(("eviction_count", "expected_code"), [(4, "ok"), (99, "gateway.unreachable")])
async def test_a_chart_opens_after_a_short_series_of_evictions(care, eviction_count, expected_code):
    await record(care, care.petra)
    await permit(care, care.petra)
    charts, evictions = charts_of(care), iter(range(1, eviction_count + 1))
    read = charts._read

    async def read_during_eviction(*arguments):
        if next(evictions, None):
            charts.close_of(care.petra.identity)
        return await read(*arguments)

    with patch.object(charts, "_read", read_during_eviction):
        assert await code_of(charts.open(FhirRequester(care.south), care.petra.identity)) == expected_code


async def test_a_denial_does_not_reveal_whether_the_patient_or_records_exist(care: MemoryNetwork) -> None:
    """Nobody permitted anything: whether there are records, or a patient at all, makes no difference."""
    await record(care, care.petra)
    empty, charts, asker = await another(care, "empty"), charts_of(care), FhirRequester(care.south)
    told = []
    for patient in (care.petra.identity, empty.identity, bytes(16)):
        with pytest.raises(Refused, match="denied") as caught:
            await charts.open(asker, patient)
        told.append((str(caught.value), caught.value.detail))
    assert len(set(told)) == 1
    assert await charts.open_many(asker, [care.petra.identity, empty.identity]) == []


async def test_a_permitted_only_read_leaves_no_refused_request_on_the_ledger(care: MemoryNetwork) -> None:
    await record(care, care.petra)
    for permitted_only, submissions in ((True, 0), (False, 1)):
        care.rpc.calls.clear()
        requester = FhirRequester(care.south, permitted_only=permitted_only)
        assert await code_of(charts_of(care).open(requester, care.petra.identity)) == "gateway.denied"
        assert care.rpc.calls.count("submit") == submissions


async def test_a_chart_with_only_hidden_records_looks_like_an_empty_chart(care: MemoryNetwork) -> None:
    await record(care, care.petra, of_class=SUBSTANCE_USE)
    empty, charts, asker = await another(care, "empty"), charts_of(care), FhirRequester(care.south)
    for patient in (care.petra, empty):
        await permit(care, patient)
    hidden, none = [await charts.open(asker, one.identity) for one in (care.petra, empty)]
    assert [one.type for one in hidden] == [one.type for one in none] == ["Patient"]


async def test_version_numbers_count_only_readable_versions(care: MemoryNetwork) -> None:
    """Whether something hidden stood there before, or stands there now, neither ids nor numbers tell."""
    hidden, shown = [await record(care, care.petra, of_class=one) for one in (SUBSTANCE_USE, GENERAL)]
    old, new = await record(care, care.petra, "Observation"), await record(care, care.petra, "Observation")
    gone, later = [await record(care, care.petra, "Goal", one) for one in (GENERAL, SUBSTANCE_USE)]
    await corrections.correct(care.north, {shown: hidden, new: old, later: gone})
    await care.tick()
    await permit(care, care.petra)
    chart = await charts_of(care).open(FhirRequester(care.south), care.petra.identity)
    assert [(one.type, one.id, one.version) for one in chart][1:] == [
        ("Condition", shown.hex(), "1"),
        ("Observation", old.hex(), "2"),
    ]
    assert {place: [one.version for one in found] for place, found in chart.older.items()} == {
        ("Observation", old.hex()): ["1"]
    }


async def test_an_event_that_ends_a_decision_evicts_the_chart(care: MemoryNetwork) -> None:
    await record(care, care.petra)
    given = await permit(care, care.petra)
    charts, asker = charts_of(care), FhirRequester(care.south)
    await charts.open(asker, care.petra.identity)
    await consent.revoke(care.patient, given)
    await care.tick()
    charts.close_of(care.petra.identity)
    assert charts.opened(asker) == []
    assert await code_of(charts.open(asker, care.petra.identity)) == "gateway.denied"


async def test_an_event_about_a_grantor_evicts_the_charts_that_the_grant_opened(care: MemoryNetwork) -> None:
    await record(care, care.petra)
    parent_consent, clinician = (
        await permit(care, care.petra, transferable=True),
        await staff(care.west, "dora"),
    )
    await consent.pass_on(
        care.south,
        parent_consent,
        clinician.identity,
        ["TREAT"],
        not_before_ms=0,
        not_after_ms=later(care, 60 * MINUTE_MS),
    )
    await care.catch_up()
    charts = charts_of(care)
    await charts.open(FhirRequester(care.session(clinician)), care.petra.identity)
    charts.close_of(care.north.identity)
    assert len(charts) == 1
    charts.close_of(care.south.identity)
    assert len(charts) == 0


async def test_a_revocation_while_the_chart_is_opening_takes_effect(care: MemoryNetwork) -> None:
    await record(care, care.petra)
    given = await permit(care, care.petra)
    charts, asker = charts_of(care), FhirRequester(care.south)
    release, is_asked, is_revoked = care.rpc.release, asyncio.Event(), asyncio.Event()

    async def slow(*given: Any, **named: Any) -> Any:
        is_asked.set()
        await is_revoked.wait()
        return await release(*given, **named)

    care.rpc.release = slow  # type: ignore[method-assign]
    opening = asyncio.create_task(charts.open(asker, care.petra.identity))
    await is_asked.wait()
    await consent.revoke(care.patient, given)
    charts.close_of(care.petra.identity)
    await care.tick()
    is_revoked.set()
    assert await code_of(opening) == "gateway.denied"


async def test_the_least_recently_used_chart_is_evicted_first(care: MemoryNetwork) -> None:
    patients = [await another(care, f"patient {number}") for number in range(3)]
    for one in patients:
        await permit(care, one)
    charts, asker = charts_of(care, memory_bytes_max=2 * CHART_BYTES_MIN), FhirRequester(care.south)
    first, second, third = (one.identity for one in patients)
    for one in (first, second, first, third):
        await charts.open(asker, one)
    assert [one.patient for one in charts.opened(asker)] == [third, first]
    assert charts.memory_bytes <= 2 * CHART_BYTES_MIN


async def test_a_requester_who_fills_the_cache_evicts_only_their_own_charts(care: MemoryNetwork) -> None:
    patients = [await another(care, f"patient {number}") for number in range(4)]
    for one in patients:
        await permit(care, one)
    charts = charts_of(care, memory_bytes_max=3 * CHART_BYTES_MIN)
    doctor, export = FhirRequester(care.south), FhirRequester(care.south, purpose="ETREAT")
    first, *others = (one.identity for one in patients)
    await charts.open(doctor, first)
    for one in others:
        await charts.open(export, one)
    assert [one.patient for one in charts.opened(doctor)] == [first]
    assert [one.patient for one in charts.opened(export)] == others[:0:-1]
    await record(care, patients[0])
    charts.mark_outdated(first)
    assert charts.opened(doctor) != [await charts.open(doctor, first)] == charts.opened(doctor)


async def test_denied_and_evicted_charts_leave_no_state_in_the_cache(care: MemoryNetwork) -> None:
    charts, asker = charts_of(care, memory_bytes_max=CHART_BYTES_MIN), FhirRequester(care.south)
    for number in range(3):
        assert await code_of(charts.open(asker, bytes([number] * 16))) == "gateway.denied"
    for one in (care.petra, await another(care, "another")):
        await permit(care, one)
        await charts.open(asker, one.identity)
    assert len(charts) == len(charts._polls._counts_by_chart) == 1


async def test_new_records_get_their_own_decision_and_do_not_extend_the_expiry(care: MemoryNetwork) -> None:
    await record(care, care.petra)
    await permit(care, care.petra)
    charts, asker = charts_of(care), FhirRequester(care.south)
    before = await charts.open(asker, care.petra.identity)
    await care.pass_time(5 * MINUTE_MS)
    await record(care, care.petra, "Observation")
    await care.catch_up()
    charts.mark_outdated(care.petra.identity)
    after = await charts.open(asker, care.petra.identity)
    assert [one.type for one in after] == ["Patient", "Condition", "Observation"]
    assert after.until_ms == before.until_ms
    assert len({one.decision for one in after if one.record}) == 2


@pytest.mark.parametrize("change", ["treatment", "team"])
async def test_a_denied_record_is_requested_again_only_after_access_widens(care, monkeypatch, change):
    async def read_own(requester, patient, record_ids):
        return [
            await open_own(care.south, own_id, await care.south.state(RECORDS, own_id))
            for own_id in record_ids
        ]

    async def types_after_event(subject):
        await care.catch_up()
        charts.mark_outdated(subject)
        return [entry.type for entry in await charts.open(requester, patient)]

    monkeypatch.setattr(chart_records, "_read_own", read_own)
    patient, clinician = care.petra.identity, await staff(care.south, "dora")
    await record(care, care.petra)
    own_payload = Payload(b'{"resourceType": "Goal"}', HeaderFields("Goal", "1", "application/fhir+json"))
    await records.import_records(care.south, patient, [own_payload])
    team, _ = await teams.form(care.south, "role")
    await consent.grant(care.patient, team, ["TREAT"], not_after_ms=later(care))
    charts, requester = charts_of(care), FhirRequester(care.session(clinician))
    assert await types_after_event(patient) == ["Patient", "Goal"]
    care.rpc.calls.clear()
    assert await types_after_event(patient) == ["Patient", "Goal"]
    assert "submit" not in care.rpc.calls

    if change == "team":
        await teams.admit(care.south, team, clinician.identity)
    else:
        await treatment.attest(care.south, patient, later(care), witness=care.petra)
    subject = clinician.identity if change == "team" else patient
    assert await types_after_event(subject) == ["Patient", "Condition", "Goal"]


async def test_a_record_that_arrives_while_a_chart_opens_is_in_the_next_read(
    care: MemoryNetwork, monkeypatch
) -> None:
    await record(care, care.petra)
    await permit(care, care.petra)
    charts, asker = charts_of(care), FhirRequester(care.south)
    read = charts._reader.read

    async def overtaken(*arguments, **options):
        monkeypatch.setattr(charts._reader, "read", read)
        found = await read(*arguments, **options)
        await record(care, care.petra, "Observation")
        await care.catch_up()
        charts.mark_outdated(care.petra.identity)
        return found

    monkeypatch.setattr(charts._reader, "read", overtaken)
    await charts.open(asker, care.petra.identity)
    after = await charts.open(asker, care.petra.identity)
    assert [one.type for one in after] == ["Patient", "Condition", "Observation"]
    assert not charts.is_behind(asker, care.petra.identity)


async def test_a_record_that_an_outage_withheld_is_in_the_next_read(care: MemoryNetwork, monkeypatch) -> None:
    await record(care, care.petra)
    await record(care, care.petra, "Observation")
    await permit(care, care.petra)
    charts, asker = charts_of(care), FhirRequester(care.south)
    monkeypatch.setattr("consilium.client.operations.charts.charts.SLICE_RECORDS", 1)
    fail_second_release(care, monkeypatch, "rpc.unreachable")
    assert [one.type for one in await charts.open(asker, care.petra.identity)] == ["Patient", "Condition"]
    after = await charts.open(asker, care.petra.identity)
    assert [one.type for one in after] == ["Patient", "Condition", "Observation"]


async def test_a_chart_is_not_shown_as_empty_if_its_custodians_are_down(care: MemoryNetwork) -> None:
    await record(care, care.petra)
    await permit(care, care.petra)

    class OtherCustodian:
        async def release(self, transaction, *_, **__):
            decision = await care.south.state(access.DECISIONS, transaction, bytes(2))
            nothing = seal_release(Release(RELEASE_VERSION, transaction, ()), decision.ephemeral)
            return Released(nothing, (), (), None)

    charts = OpenCharts([care.rpc, OtherCustodian()], clock_ms=care.node.clock.now_ms)
    care.rpc.fail["release"] = [Refused("rpc.unreachable")]
    assert await code_of(charts.open(FhirRequester(care.south), care.petra.identity)) == "gateway.unreachable"


async def test_a_chart_opens_as_soon_as_a_recovery_is_confirmed(care: MemoryNetwork) -> None:
    await record(care, care.petra)
    await permit(care, care.petra)
    charts, asker = charts_of(care), FhirRequester(care.south)
    care.rpc.fail["release"] = [Refused("recovery.unconfirmed")]
    assert await code_of(charts.open(asker, care.petra.identity)) == "gateway.unreachable"
    chart = await charts.open(asker, care.petra.identity)
    assert ([one.type for one in chart], chart.is_incomplete) == (["Patient", "Condition"], False)


async def test_a_single_patient_token_cannot_open_another_chart(care: MemoryNetwork) -> None:
    await permit(care, care.petra)
    charts, asker = charts_of(care), FhirRequester(care.south, patient=bytes(16))
    assert await code_of(charts.open(asker, care.petra.identity)) == "gateway.denied"
    assert "submit" not in care.rpc.calls[-1:]


async def test_external_records_do_not_open_without_revocation_events(care: MemoryNetwork) -> None:
    await permit(care, care.petra)
    charts, asker = charts_of(care), FhirRequester(care.south)
    charts.is_receiving_events = False
    assert await code_of(charts.open(asker, care.petra.identity)) == "gateway.unreachable"


@pytest.mark.parametrize("is_announced_first", [True, False])
async def test_an_open_chart_gains_the_newest_own_record_during_an_outage(
    care: MemoryNetwork, monkeypatch: pytest.MonkeyPatch, is_announced_first: bool
) -> None:
    async def read_own(requester, patient, record_ids):
        return [
            await open_own(care.north, own_id, await care.north.state(RECORDS, own_id))
            for own_id in record_ids
        ]

    monkeypatch.setattr(chart_records, "_read_own", read_own)
    await record(care, care.petra)
    charts, requester = charts_of(care), FhirRequester(care.north)
    await charts.open(requester, care.petra.identity)
    await record(care, care.petra, "Observation")
    if is_announced_first:
        charts.mark_outdated(care.petra.identity)
    charts.is_receiving_events = False
    charts.close_others()
    if not is_announced_first:
        charts.mark_outdated(care.petra.identity)
    chart = await charts.open(requester, care.petra.identity)
    assert [entry.type for entry in chart] == ["Patient", "Condition", "Observation"]
    call_count = len(care.rpc.calls)
    await charts.open(requester, care.petra.identity)
    assert len(care.rpc.calls) == call_count


async def test_a_practitioner_can_read_under_a_consent_given_to_the_employer(care: MemoryNetwork) -> None:
    await record(care, care.petra)
    await permit(care, care.petra)
    dora = await staff(care.south, "dora")
    await care.catch_up()
    chart = await charts_of(care).open(FhirRequester(care.session(dora)), care.petra.identity)
    assert len(chart.entries) == 2


@pytest.mark.parametrize(("is_grantor", "expected_reads"), [(True, 2), (False, 1)])
async def test_a_chart_is_read_again_if_its_grantor_is_evicted_while_it_opens(
    care: MemoryNetwork, monkeypatch: pytest.MonkeyPatch, is_grantor: bool, expected_reads: int
) -> None:
    await record(care, care.petra)
    await permit(care, care.petra)
    charts, grantor, stranger = charts_of(care), b"g" * 16, b"s" * 16
    original_read, read_count = chart_records.ChartReader.read, 0

    async def read_during_eviction(*arguments: Any, **options: Any) -> chart_records.ReadChart:
        nonlocal read_count
        read_chart = await original_read(*arguments, **options)
        read_count += 1
        if read_count == 1:
            charts.close_of(grantor if is_grantor else stranger)
        return replace(read_chart, scope=replace(read_chart.scope, grantors=frozenset({grantor})))

    monkeypatch.setattr(chart_records.ChartReader, "read", read_during_eviction)
    await charts.open(FhirRequester(care.south), care.petra.identity)
    assert read_count == expected_reads


@pytest.mark.parametrize(("starts_later", "expected_counts"), [(False, [1, 2]), (True, [2, 1])])
async def test_an_open_chart_follows_the_beginning_and_the_end_of_a_block(
    care: MemoryNetwork, monkeypatch: pytest.MonkeyPatch, starts_later: bool, expected_counts: list[int]
) -> None:
    async def read_own(requester, patient, record_ids):
        return [
            await open_own(care.south, own_id, await care.south.state(RECORDS, own_id))
            for own_id in record_ids
        ]

    monkeypatch.setattr(chart_records, "_read_own", read_own)
    patient = care.petra.identity
    await record(care, care.petra)
    await permit(care, care.petra)
    await treatment.attest(care.south, patient, later(care), witness=care.petra)
    await care.catch_up()
    payload = Payload(b'{"resourceType":"Condition","id":"2"}', HeaderFields("Condition", "2", FHIR_JSON))
    await records.import_records(care.south, patient, [payload])
    change_ms = later(care, MINUTE_MS)
    period = (
        {"not_before_ms": change_ms, "not_after_ms": later(care)}
        if starts_later
        else {"not_after_ms": change_ms}
    )
    await consent.grant(care.patient, care.south.identity, ["TREAT"], effect="deny", **period)
    await care.catch_up()
    charts, counts = charts_of(care), []
    for _ in expected_counts:
        chart = await charts.open(FhirRequester(care.south), patient)
        assert await charts.open(FhirRequester(care.south), patient) is chart
        counts.append(sum(entry.type == "Condition" for entry in chart))
        await care.pass_time(2 * MINUTE_MS)
    assert counts == expected_counts


async def test_a_grantors_eviction_reaches_the_data_that_has_outlived_its_chart(
    care: MemoryNetwork, monkeypatch: pytest.MonkeyPatch
) -> None:
    record_id, grantor = await record(care, care.petra), b"g" * 16
    await permit(care, care.petra)
    original_scope_of = chart_records.scope_of

    async def scope_under_grant(*arguments: Any, **options: Any) -> Any:
        return replace(await original_scope_of(*arguments, **options), grantors=frozenset({grantor}))

    monkeypatch.setattr(chart_records, "scope_of", scope_under_grant)
    charts, requester, patient = charts_of(care), FhirRequester(care.south), care.petra.identity
    content_reader = ContentReader(care.south.identity, [care.rpc], charts)  # type: ignore[list-item]
    await charts.open(requester, patient)
    await care.pass_time(10 * MINUTE_MS)
    contents = await content_reader.open(requester, patient, care.north.identity, [record_id])
    await care.pass_time(6 * MINUTE_MS)
    charts.close_ended()
    charts.close_of(b"s" * 16)
    assert len(charts) == 0
    assert contents.until_ms
    charts.close_of(grantor)
    assert not contents.until_ms


async def test_a_request_does_not_join_a_read_that_began_before_a_known_record(care, monkeypatch):
    await record(care, care.petra)
    await permit(care, care.petra)
    charts, requester = charts_of(care), FhirRequester(care.south)
    read, has_read, may_finish = charts._reader.read, asyncio.Event(), asyncio.Event()

    async def slow_read(*arguments, **options):
        read_chart = await read(*arguments, **options)
        has_read.set()
        await may_finish.wait()
        return read_chart

    monkeypatch.setattr(charts._reader, "read", slow_read)
    early_request = asyncio.create_task(charts.open(requester, care.petra.identity))
    await has_read.wait()
    await record(care, care.petra, "Observation")
    await care.catch_up()
    charts.mark_outdated(care.petra.identity)
    asyncio.get_running_loop().call_later(0.01, may_finish.set)
    late_chart = await charts.open(requester, care.petra.identity)
    assert [entry.type for entry in late_chart] == ["Patient", "Condition", "Observation"]
    assert [entry.type for entry in await early_request] == ["Patient", "Condition"]


async def test_a_failed_reload_in_an_outage_does_not_forget_an_own_record(care, monkeypatch):
    monkeypatch.setattr(chart_records, "_read_own", read_as_author)
    await record(care, care.petra)
    charts, requester, patient = charts_of(care), FhirRequester(care.north), care.petra.identity
    await charts.open(requester, patient)
    await record(care, care.petra, "Observation")
    await care.catch_up()
    charts.mark_outdated(patient)
    charts.is_receiving_events = False
    with patch.object(charts._reader, "read", side_effect=Refused("rpc.unreachable")):
        assert (await charts.reload(requester, patient, permitted_only=False)).chart.is_incomplete
    assert not charts.has_news(requester, patient), "the portal must not repeat the reload"
    assert "Observation" in [entry.type for entry in await charts.open(requester, patient)]
