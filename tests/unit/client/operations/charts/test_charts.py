"""Reading in slices: each decided on its own; what does not open is named, and keeps no other back."""

from __future__ import annotations

import asyncio
from collections.abc import Sequence
from types import SimpleNamespace
from typing import Any

import pytest

from consilium.client.operations.charts import charts
from consilium.ledger.errors import Refused
from tests.unit.client.operations.charts.charts_fixtures import IDS, Custody


@pytest.fixture
def custody(monkeypatch: pytest.MonkeyPatch) -> Custody:
    return Custody(monkeypatch)


async def _read(ids: Sequence[bytes]) -> list[bytes]:
    return [
        opened.record
        async for slice_ in charts.read_records(None, None, "TREAT", ids)  # type: ignore[arg-type]
        for opened in slice_.opened
    ]


async def test_many_records_are_requested_in_slices(custody: Custody) -> None:
    assert await _read(IDS) == IDS
    assert custody.asked == [256, 256, 88]


async def test_only_one_slice_is_prefetched(custody: Custody) -> None:
    slices = charts.read_records(None, None, "TREAT", IDS)  # type: ignore[arg-type]
    assert [one.record for one in (await anext(slices)).opened] == IDS[:256]
    await asyncio.sleep(0)
    assert custody.asked == [256, 256]
    await slices.aclose()  # type: ignore[attr-defined]
    assert custody.asked == [256, 256]


async def test_every_slice_request_identifies_the_application(custody: Custody) -> None:
    asker = charts.Asker(bytes(16), automated=True)
    async for _ in charts.read_records(None, None, "TREAT", IDS, asker):  # type: ignore[arg-type]
        pass
    assert custody.askers == [(bytes(16), True)] * 3
    await _read(IDS[:1])
    assert custody.askers[-1] == (None, False)


async def test_a_slice_that_is_too_large_is_halved(custody: Custody) -> None:
    custody.releases_max = 100
    assert await _read(IDS[:256]) == IDS[:256]
    assert sorted(custody.asked) == [64, 64, 64, 64, 128, 128, 256]


async def test_a_single_record_that_is_too_large_raises_an_error(custody: Custody) -> None:
    custody.releases_max = 0
    with pytest.raises(Refused, match=r"custodian\.release_too_large"):
        await _read(IDS[:3])


@pytest.mark.parametrize(
    "code",
    ["vault.unknown", "vault.damaged", "access.consent_ended", "custodian.no_share", "sealing.bad_proof"],
)
async def test_an_undecryptable_record_does_not_block_the_rest_of_the_chart(
    custody: Custody, code: str
) -> None:
    """Any author may anchor a digest of nothing in a patient's compartment."""
    custody.broken = {IDS[7]: code, IDS[300]: code}
    slices: list[charts.Slice] = []

    async def keep() -> None:
        async for slice_ in charts.read_records(None, None, "TREAT", IDS):  # type: ignore[arg-type]
            slices.append(slice_)

    with pytest.raises(Refused, match=f"{IDS[300].hex()}, one of 2") as refused:
        await keep()
    assert refused.value.code == code
    assert custody.asked == [256, 256, 88]
    assert [opened.record for one in slices for opened in one.opened] == [
        record for record in IDS if record not in custody.broken
    ]
    withheld = [[(item.record, item.refusal.code) for item in one.withheld] for one in slices]
    assert withheld == [[(IDS[7], code)], [(IDS[300], code)], []]


async def test_a_denied_slice_does_not_hide_an_earlier_withheld_record(custody: Custody) -> None:
    custody.broken, custody.denied = {IDS[7]: "vault.unknown"}, frozenset({IDS[300]})
    with pytest.raises(Refused, match=IDS[7].hex()):
        await _read(IDS)


async def test_reading_stops_if_a_custodian_releases_nothing(custody: Custody) -> None:
    many = [number.to_bytes(16, "big") for number in range(256 * 6)]
    custody.broken = dict.fromkeys(many, "sealing.damaged")
    with pytest.raises(Refused, match=r"sealing\.damaged"):
        await _read(many)
    assert len(custody.asked) == charts.WITHHELD_SLICES_MAX


@pytest.mark.parametrize("code", ["custodian.stale", "access.not_allowed", "rpc.timeout"])
async def test_an_error_for_the_whole_request_is_not_retried(custody: Custody, code: str) -> None:
    custody.broken = {IDS[7]: f"whole {code}"}
    with pytest.raises(Refused, match=code):
        await _read(IDS)
    assert custody.asked == [256, 256]  # The second slice was requested ahead, and the third never is.


async def test_a_denied_slice_does_not_stop_the_remaining_slices(custody: Custody) -> None:
    custody.denied = frozenset({IDS[300]})
    assert await _read(IDS) == IDS[:256] + IDS[512:]
    assert custody.asked == [256, 256, 88]


async def test_a_patient_without_records_still_gets_an_access_request(
    custody: Custody, monkeypatch: pytest.MonkeyPatch
) -> None:
    async def none(rpc: Any, subject: bytes, *, with_parts: bool = False) -> list[Any]:
        return []

    async def state(slot: Any, *parts: bytes) -> Any:
        return SimpleNamespace(compartments=[bytes(16)])

    monkeypatch.setattr(charts, "records_of", none)
    session: Any = SimpleNamespace(rpc=None, state=state)
    slices = [one async for one in charts.read_patient(session, None, "TREAT", bytes(16))]  # type: ignore[arg-type]
    assert len(slices) == 1
    assert custody.compartments_asked == 1


@pytest.fixture
def chart(custody: Custody, monkeypatch: pytest.MonkeyPatch) -> Custody:
    """A patient with a record of each of IDS."""

    async def lines(rpc: Any, subject: bytes, *, with_parts: bool = False) -> list[Any]:
        return [SimpleNamespace(record=one, visible=True, written=None, later=None) for one in IDS]

    async def no_links(session: Any, opened: Any) -> list[Any]:
        return []

    monkeypatch.setattr(charts, "records_of", lines)
    monkeypatch.setattr(charts.linking, "found", no_links)
    return custody


async def _chart(*, partial: bool) -> charts.Chart:
    session: Any = SimpleNamespace(rpc=None)
    return await charts.read_chart(session, None, "TREAT", bytes(16), patience_s=0.0, partial=partial)  # type: ignore[arg-type]


async def test_an_incomplete_chart_raises_an_error_unless_partial_is_set(chart: Custody) -> None:
    chart.broken = {IDS[7]: "sealing.too_few_partials"}
    with pytest.raises(Refused, match=rf"too_few_partials.*`partial=True` to get the {len(IDS) - 1} that"):
        await _chart(partial=False)
    chart.broken = {}
    assert len(await _chart(partial=False)) == len(IDS)


async def test_a_partial_chart_lists_withheld_records_and_denied_verdicts(chart: Custody) -> None:
    chart.broken, chart.denied = {IDS[7]: "vault.damaged"}, frozenset({IDS[300]})
    read = await _chart(partial=True)
    assert [one.record for one in read] == [one for one in IDS[:256] + IDS[512:] if one != IDS[7]]
    assert [one.record for one in read.withheld] == [IDS[7]]
    assert len(read.denied) == 1


@pytest.mark.parametrize("readable", [0, 1])
async def test_an_aborted_read_raises_an_error_even_with_partial_set(
    chart: Custody, readable: int, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(charts, "SLICE_RECORDS", 100)
    chart.broken = dict.fromkeys(IDS[100 * readable :], "sealing.damaged")
    with pytest.raises(Refused, match=r"sealing\.damaged"):
        await _chart(partial=True)


async def test_a_read_waits_for_a_custodian_that_is_still_copying_records(
    chart: Custody, monkeypatch: pytest.MonkeyPatch
) -> None:
    chart.broken = {IDS[7]: "vault.unknown"}

    async def fetched_meanwhile(_: float) -> None:
        chart.broken = {}

    monkeypatch.setattr(asyncio, "sleep", fetched_meanwhile)
    session: Any = SimpleNamespace(rpc=None)
    read = await charts.read_chart(session, None, "TREAT", bytes(16))  # type: ignore[arg-type]
    assert len(read) == len(IDS)
