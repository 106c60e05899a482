"""The reader checks the custodian: what comes out is what the author sealed and the ledger allowed, or nothing."""

from __future__ import annotations

import asyncio
import dataclasses
from collections.abc import AsyncIterator, Callable, Sequence
from dataclasses import replace
from types import SimpleNamespace
from typing import Any

import msgspec
import pytest

from consilium.client import rpc
from consilium.client.crypto import boxes, group, records as sealing
from consilium.client.crypto.envelope import Context, envelope_digest
from consilium.client.crypto.release import NO_PROOF, Release, open_release, seal_release
from consilium.client.custody import releases
from consilium.client.operations.charts import access
from consilium.client.operations.charts.access import Asked
from consilium.client.operations.consent import consent as consenting
from consilium.client.operations.records import records as recording
from consilium.client.operations.records.records import Imported, Payload
from consilium.client.session import Session, new_id
from consilium.contracts.records import records
from consilium.contracts.registry import operation
from consilium.ledger.errors import Refused
from consilium.node.custody import release_page
from consilium.testkit.memory.chain import wallet_of
from consilium.testkit.memory.network import HEADER, MemoryNetwork, empty_network, note
from tests.unit.client.crypto.envelope_digests import envelope_digests_of


@pytest.fixture
async def care() -> AsyncIterator[MemoryNetwork]:
    async with empty_network() as made:
        await made.admit_petra()
        yield made


def code_of(refused: pytest.ExceptionInfo[Refused]) -> str:
    return refused.value.code


async def permit(care: MemoryNetwork, grantee: Session) -> bytes:
    now_ms = care.node.clock.wall_ms
    consent, _ = await consenting.grant(
        care.patient, grantee.identity, ["TREAT"], not_before_ms=now_ms - 1, not_after_ms=now_ms + 10_000_000
    )
    return consent


async def asked_for(care: MemoryNetwork, count: int = 3) -> tuple[Imported, Asked]:
    imported = await care.import_notes(count)
    await permit(care, care.south)
    return imported, await access.request(care.south, "TREAT", record_ids=imported.records)


class Liar:
    """A custodian that changes what an honest one released."""

    def __init__(
        self,
        honest: Any,
        lie: Callable[[Release, tuple[bytes, ...]], tuple[Release, tuple[bytes, ...]]],
        asked: Asked,
    ) -> None:
        self._honest = honest
        self._lie = lie
        self._asked = asked

    async def release(
        self, transaction: bytes, operation_index: int, signature: bytes, start: int = 0
    ) -> rpc.Released:
        true = await self._honest.release(transaction, operation_index, signature, start)
        opened = open_release(true.sealed_partials, self._asked.ephemeral, transaction)
        changed, envelopes = self._lie(opened, true.envelopes)
        return rpc.Released(seal_release(changed, self._asked.ephemeral.public), envelopes)


async def lied_to(care: MemoryNetwork, asked: Asked, lie: Callable[..., Any]) -> str:
    with pytest.raises(Refused) as refused:
        await access.fetch(care.south, asked, Liar(care.rpc, lie, asked))  # type: ignore[arg-type]
    return code_of(refused)


# --- asking and fetching --------------------------------------------------------------------------------------------


async def test_fetched_records_equal_the_imported_ones(care: MemoryNetwork) -> None:
    imported, asked = await asked_for(care, 5)
    opened = await access.fetch(care.south, asked, care.rpc)  # type: ignore[arg-type]
    assert [one.record for one in opened] == list(imported.records)
    assert [one.payload for one in opened] == [note("note", index) for index in range(5)]
    assert all(one.header.fields == HEADER for one in opened)


async def test_proofs_of_partial_decryptions_are_skipped_if_custodians_are_honest(
    care: MemoryNetwork, monkeypatch: pytest.MonkeyPatch
) -> None:
    imported, asked = await asked_for(care, 5)
    monkeypatch.delattr(group, "verify_equality")
    opened = await access.fetch(care.south, asked, care.rpc)  # type: ignore[arg-type]
    assert [one.record for one in opened] == list(imported.records)


async def test_whole_compartments_can_be_requested(care: MemoryNetwork) -> None:
    imported = await care.import_notes(4)
    await permit(care, care.south)
    asked = await access.request(care.south, "TREAT", compartments=[imported.compartment])
    opened = await access.fetch(care.south, asked, care.rpc)  # type: ignore[arg-type]
    assert [one.record for one in opened] == list(imported.records)


async def test_a_denied_request_returns_a_decision_but_fetching_it_fails(care: MemoryNetwork) -> None:
    imported = await care.import_notes(1)
    asked = await access.request(care.south, "TREAT", record_ids=imported.records)
    assert not asked.allowed
    with pytest.raises(Refused) as refused:
        await access.fetch(care.south, asked, care.rpc)  # type: ignore[arg-type]
    assert code_of(refused) == "custodian.nothing_allowed"


async def test_an_invalid_request_fails_with_its_error_code(care: MemoryNetwork) -> None:
    imported = await care.import_notes(1)
    for question, code in (
        (
            access.request(care.south, "NO-SUCH-PURPOSE", record_ids=imported.records),
            "consent.unknown_purpose",
        ),
        (access.request(care.south, "TREAT"), "access.nothing_named"),
        (
            access.request(
                care.south, "TREAT", record_ids=imported.records, compartments=[imported.compartment]
            ),
            "access.nothing_named",
        ),
    ):
        with pytest.raises(Refused) as refused:
            await question
        assert code_of(refused) == code


async def test_an_oversized_request_fails_and_suggests_an_alternative(care: MemoryNetwork) -> None:
    with pytest.raises(Refused, match=r"257 records; at most 256 .*`charts.read_records` to read any number"):
        await access.request(care.south, "TREAT", record_ids=[bytes(16)] * 257)


async def test_each_request_has_its_own_ephemeral_key(care: MemoryNetwork) -> None:
    imported = await care.import_notes(1)
    first = await access.request(care.south, "TREAT", record_ids=imported.records)
    second = await access.request(care.south, "TREAT", record_ids=imported.records)
    assert first.ephemeral.public != second.ephemeral.public
    assert first.decision.ephemeral == first.ephemeral.public


# --- large decisions ------------------------------------------------------------------------------------------------


class Recording:
    """A custodian that records whether each call wanted proofs, and that can act like an older or a faulty node."""

    def __init__(self, care, asked, *, is_old=False, lies=False):
        self.care, self.asked, self.is_old, self.lies, self.calls = care, asked, is_old, lies, []

    async def release(self, *given, **options):
        self.calls.append(options.get("proofs", True))
        if self.is_old and "proofs" in options:
            raise Refused("rpc.invalid_params", "proofs")
        page = await self.care.rpc.release(*given, **options)
        opened = open_release(page.sealed_partials, self.asked.ephemeral, self.asked.transaction)
        assert {one.partial.proof == NO_PROOF for one in opened.partials} == {"proofs" in options}
        if not self.lies:
            return page
        change, (first, *others) = msgspec.structs.replace, opened.partials
        false = change(first, partial=change(first.partial, point=others[0].partial.point))
        sealed = seal_release(change(opened, partials=(false, *others)), self.asked.ephemeral.public)
        return rpc.Released(sealed, page.envelopes)


@pytest.mark.parametrize(
    ("count", "is_old", "calls"), [(2, False, [True]), (3, False, [False]), (3, True, [False, True])]
)
async def test_a_large_read_waives_proofs_if_the_node_supports_it(care, monkeypatch, count, is_old, calls):
    monkeypatch.setattr(access, "MANY_RECORDS", 3)
    imported, asked = await asked_for(care, count)
    custodian = Recording(care, asked, is_old=is_old)
    opened = await access.fetch(care.south, asked, custodian)
    assert ([one.record for one in opened], custodian.calls) == (list(imported.records), calls)


async def test_a_large_read_requests_proofs_to_identify_a_faulty_custodian(care, monkeypatch):
    monkeypatch.setattr(access, "MANY_RECORDS", 3)
    imported, asked = await asked_for(care, 3)
    custodian = Recording(care, asked, lies=True)
    found = await access.fetch(care.south, asked, custodian, partial=True)
    (withheld,) = found.withheld
    assert (withheld.record, len(found), custodian.calls) == (imported.records[0], 2, [False, True])
    assert withheld.refusal.detail.endswith("custodians that sent an invalid one: 1")


# --- custodians that lie --------------------------------------------------------------------------------------------


async def test_a_partial_decryption_of_another_record_is_rejected(care: MemoryNetwork) -> None:
    _, asked = await asked_for(care, 2)

    def swap(release: Release, envelopes: tuple[bytes, ...]) -> tuple[Release, tuple[bytes, ...]]:
        one, two = release.partials
        change = msgspec.structs.replace
        crossed = (change(one, partial=two.partial), change(two, partial=one.partial))
        return change(release, partials=crossed), envelopes

    assert await lied_to(care, asked, swap) == "sealing.bad_partial"


@pytest.mark.parametrize("point", [b"\x05" * 32, group.multiply_base(group.public_scalar(5))])
async def test_an_invalid_partial_decryption_is_rejected(care: MemoryNetwork, point: bytes) -> None:
    _, asked = await asked_for(care, 1)
    change = msgspec.structs.replace

    def falsify(release: Release, envelopes: tuple[bytes, ...]) -> tuple[Release, tuple[bytes, ...]]:
        (only,) = release.partials
        partial = change(only.partial, point=point)
        return change(release, partials=(change(only, partial=partial),)), envelopes

    assert await lied_to(care, asked, falsify) == "sealing.bad_partial"


@pytest.mark.parametrize("how", ["missing", "another", "damaged", "cut"])
async def test_a_wrong_envelope_is_refused(care: MemoryNetwork, how: str) -> None:
    imported, asked = await asked_for(care, 1)
    other = await care.import_notes(1, "other")
    stored = await care.north.state(records.RECORDS, other.records[0])
    assert stored is not None
    another = await care.service.get_envelope(stored.envelope)

    def exchange(release: Release, envelopes: tuple[bytes, ...]) -> tuple[Release, tuple[bytes, ...]]:
        (only,) = envelopes
        changed = {
            "missing": (),
            "another": (another,),
            "damaged": (only[:-1] + bytes([only[-1] ^ 1]),),
            "cut": (only[:-10],),
        }
        return release, changed[how]

    assert await lied_to(care, asked, exchange) == "sealing.wrong_anchor"
    assert imported


async def test_a_record_outside_the_decision_is_rejected(care: MemoryNetwork) -> None:
    imported = await care.import_notes(3)
    await permit(care, care.south)
    wide = await access.request(care.south, "TREAT", record_ids=imported.records)
    extra = open_release(
        (await care.rpc.release(wide.transaction, 0, sign(care, wide))).sealed_partials,
        wide.ephemeral,
        wide.transaction,
    ).partials[2]
    asked = await access.request(care.south, "TREAT", record_ids=imported.records[:2])

    def add(release: Release, envelopes: tuple[bytes, ...]) -> tuple[Release, tuple[bytes, ...]]:
        return msgspec.structs.replace(release, partials=(*release.partials, extra)), envelopes

    assert await lied_to(care, asked, add) == "sealing.wrong_request"


def sign(care: MemoryNetwork, asked: Asked) -> bytes:
    return care.south.wallet.signing.sign(access.release_digest(care.harness.chain_id, asked.transaction, 0))


async def test_a_record_released_twice_is_rejected(care: MemoryNetwork) -> None:
    _, asked = await asked_for(care, 2)

    def repeat(release: Release, envelopes: tuple[bytes, ...]) -> tuple[Release, tuple[bytes, ...]]:
        return msgspec.structs.replace(release, partials=(*release.partials, release.partials[0])), envelopes

    assert await lied_to(care, asked, repeat) == "sealing.wrong_request"


@pytest.mark.parametrize("left", [0, 1])
async def test_an_omitted_record_is_detected(care: MemoryNetwork, left: int) -> None:
    """A reader must not take a part of the chart for the whole."""
    _, asked = await asked_for(care, 2)

    def leave_out(release: Release, envelopes: tuple[bytes, ...]) -> tuple[Release, tuple[bytes, ...]]:
        return msgspec.structs.replace(release, partials=release.partials[:left]), envelopes[:left]

    assert await lied_to(care, asked, leave_out) == "custodian.incomplete"


class Holding:
    """A custodian that holds back some records, by name, and says why."""

    def __init__(self, honest: Any, asked: Asked, held: Sequence[bytes], *, whole: bool = False) -> None:
        self._honest, self._asked, self._held, self._whole = honest, asked, held, whole

    async def release(
        self, transaction: bytes, operation_index: int, signature: bytes, start: int = 0
    ) -> rpc.Released:
        true = await self._honest.release(transaction, operation_index, signature, start)
        opened = open_release(true.sealed_partials, self._asked.ephemeral, transaction)
        kept = tuple(one for one in opened.partials if one.record not in self._held)
        sealed = seal_release(msgspec.structs.replace(opened, partials=kept), self._asked.ephemeral.public)
        names: Sequence[bytes | None] = [None] if self._whole else self._held
        withheld = tuple(rpc.Withheld(0, name, "vault.unknown", "lost") for name in names)
        return rpc.Released(sealed, true.envelopes, withheld, true.next)


async def test_a_record_withheld_by_one_custodian_is_fetched_from_another(care: MemoryNetwork) -> None:
    imported, asked = await asked_for(care, 3)
    for whole, held in ((False, imported.records[:1]), (True, imported.records)):
        holding = Holding(care.rpc, asked, held, whole=whole)
        for order in ((holding, care.rpc), (care.rpc, holding)):
            found = await access.fetch(care.south, asked, *order)
            assert sorted(one.record for one in found) == sorted(imported.records)
            assert found.withheld == ()


async def test_a_record_withheld_by_all_custodians_is_reported_with_the_reason(
    care: MemoryNetwork, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr("consilium.client.operations.charts.access.COPIED_S", 0.0)
    imported, asked = await asked_for(care, 3)
    holding = Holding(care.rpc, asked, imported.records[1:2])
    with pytest.raises(Refused, match=r"1 of 3 records could not be opened; pass `partial=True`"):
        await access.fetch(care.south, asked, holding, holding)  # type: ignore[arg-type]
    found = await access.fetch(care.south, asked, holding, holding, partial=True)  # type: ignore[arg-type]
    assert [one.record for one in found] == [imported.records[0], imported.records[2]]
    assert [(one.verdict, one.record, one.refusal.code) for one in found.withheld] == [
        (0, imported.records[1], "vault.unknown")
    ]
    assert (found[0].payload, len(found), found[1:]) == (note("note", 0), 2, found.opened[1:])
    everything = Holding(care.rpc, asked, imported.records)
    with pytest.raises(Refused, match=r"vault\.unknown: lost"):
        await access.fetch(care.south, asked, everything)  # type: ignore[arg-type]
    named = await access.collect(care.south, asked, everything)  # type: ignore[arg-type]
    assert [one.record for one in named.withheld] == list(imported.records)


@pytest.mark.parametrize("lacking", [1, 3])
async def test_a_read_waits_for_a_custodian_that_is_copying_a_new_record(
    care: MemoryNetwork, lacking: int
) -> None:
    imported, asked = await asked_for(care, 3)
    answers = iter([Holding(care.rpc, asked, imported.records[:lacking]), care.rpc])
    copying: Any = SimpleNamespace(release=lambda *given: next(answers).release(*given))
    found = await access.fetch(care.south, asked, copying)
    assert [one.record for one in found] == list(imported.records)


async def test_a_read_waits_for_the_copy_although_another_custodian_is_down(care: MemoryNetwork) -> None:
    imported, asked = await asked_for(care, 1)

    async def be_down(*arguments):
        raise Refused("rpc.unreachable")

    async def lack_record(*arguments):
        raise Refused("vault.unknown")

    releases = iter([lack_record, care.rpc.release])
    copying = SimpleNamespace(release=lambda *arguments: next(releases)(*arguments))
    fetched = await access.fetch(care.south, asked, SimpleNamespace(release=be_down), copying)
    assert [record.record for record in fetched] == list(imported.records)


async def test_an_old_record_does_not_count_as_still_being_copied(care: MemoryNetwork) -> None:
    imported, asked = await asked_for(care, 1)
    record = await care.north.state(records.RECORDS, imported.records[0])
    later = msgspec.structs.replace(asked.decision, time_ms=asked.decision.time_ms + 15_000)
    assert access.is_being_copied(asked, [record])
    assert not access.is_being_copied(replace(asked, decision=later), [record])


async def test_without_custodians_a_read_finds_them_through_the_sessions_node(care: MemoryNetwork) -> None:
    imported, asked = await asked_for(care, 2)
    assert [one.record for one in await access.fetch(care.south, asked)] == list(imported.records)


async def test_a_read_succeeds_if_one_custodian_refuses_and_another_releases(care: MemoryNetwork) -> None:
    imported, asked = await asked_for(care, 2)

    class Refusing:
        async def release(self, *given: Any, **options: Any) -> rpc.Released:
            raise Refused("custodian.stale", "its clock")

    for order in ((Refusing(), care.rpc), (care.rpc, Refusing())):
        found = await access.fetch(care.south, asked, *order)
        assert [one.record for one in found] == list(imported.records)
        assert found.withheld == ()
    with pytest.raises(Refused, match=r"custodian\.stale"):
        await access.fetch(care.south, asked, Refusing(), Refusing())  # type: ignore[arg-type]
    # Beside one that leaves out a record, the refusal is the reason.
    holding = Holding(care.rpc, asked, imported.records[:1], whole=False)
    silent = await access.collect(care.south, asked, Refusing(), _Silent(holding))  # type: ignore[arg-type]
    assert [(one.record, one.refusal.code) for one in silent.withheld] == [
        (imported.records[0], "custodian.stale")
    ]


class _Silent:
    """Holds back, and does not say what or why."""

    def __init__(self, holding: Holding) -> None:
        self._holding = holding

    async def release(self, *given: Any, **options: Any) -> rpc.Released:
        return dataclasses.replace(await self._holding.release(*given), withheld=())


async def test_a_custodian_whose_pages_do_not_advance_is_rejected(care: MemoryNetwork) -> None:
    _, asked = await asked_for(care, 1)

    class Circling:
        async def release(
            self, transaction: bytes, index: int, signature: bytes, start: int = 0
        ) -> rpc.Released:
            true = await care.rpc.release(transaction, index, signature, 0)
            opened = open_release(true.sealed_partials, asked.ephemeral, transaction)
            empty = seal_release(msgspec.structs.replace(opened, partials=()), asked.ephemeral.public)
            return rpc.Released(empty, (), (), start)

    with pytest.raises(Refused, match=r"sealing\.wrong_request"):
        await access.fetch(care.south, asked, Circling())  # type: ignore[arg-type]


async def test_a_read_succeeds_with_one_dishonest_and_one_honest_custodian(
    care: MemoryNetwork, monkeypatch: pytest.MonkeyPatch
) -> None:
    """Whatever one custodian answers, it does not keep a reader from what the others release."""
    imported, wide = await asked_for(care, 3)
    foreign = open_release(
        (await care.rpc.release(wide.transaction, 0, sign(care, wide))).sealed_partials,
        wide.ephemeral,
        wide.transaction,
    ).partials[2]
    asked = await access.request(care.south, "TREAT", record_ids=imported.records[:2])

    def add(release: Release, envelopes: tuple[bytes, ...]) -> tuple[Release, tuple[bytes, ...]]:
        return msgspec.structs.replace(release, partials=(*release.partials, foreign)), envelopes

    def repeat(release: Release, envelopes: tuple[bytes, ...]) -> tuple[Release, tuple[bytes, ...]]:
        return msgspec.structs.replace(release, partials=(*release.partials, release.partials[0])), envelopes

    class Endless:
        """Always another page, and nothing on it."""

        def __init__(self, step: int) -> None:
            self.pages, self._step = 0, step

        async def release(
            self, transaction: bytes, index: int, signature: bytes, start: int = 0
        ) -> rpc.Released:
            self.pages += 1
            true = await care.rpc.release(transaction, index, signature, 0)
            opened = open_release(true.sealed_partials, asked.ephemeral, transaction)
            empty = seal_release(msgspec.structs.replace(opened, partials=()), asked.ephemeral.public)
            return rpc.Released(empty, (), (), start + self._step)

    monkeypatch.setattr(releases, "PAGES_MAX", 8)
    endless = Endless(1)
    liars: list[Any] = [Liar(care.rpc, add, asked), Liar(care.rpc, repeat, asked), endless, Endless(0)]
    for liar in liars:
        for order in ((liar, care.rpc), (care.rpc, liar)):
            found = await access.fetch(care.south, asked, *order)
            assert [one.record for one in found] == list(imported.records[:2])
            assert found.withheld == ()
    assert endless.pages < 2 * 8  # nobody waits for its end
    endless.pages = 0
    with pytest.raises(Refused, match=r"custodian\.release_too_large"):
        await access.fetch(care.south, asked, endless)  # type: ignore[arg-type]
    assert endless.pages == 8


class Frozen:
    """Takes every call and says nothing."""

    urls = ("http://frozen",)

    def __init__(self) -> None:
        self.asked = asyncio.Event()
        self.given_up = 0

    async def release(self, *given: Any, **options: Any) -> rpc.Released:
        self.asked.set()
        try:
            await asyncio.Event().wait()
        except asyncio.CancelledError:
            self.given_up += 1
            raise
        raise AssertionError

    async def status(self) -> dict[str, Any]:
        await asyncio.Event().wait()
        raise AssertionError


@pytest.mark.parametrize("whole", [False, True])
async def test_a_read_does_not_wait_for_an_unresponsive_custodian_it_does_not_need(
    care: MemoryNetwork, monkeypatch: pytest.MonkeyPatch, whole: bool
) -> None:
    monkeypatch.setattr(access, "LATE_S", 0.01)
    imported, asked = await asked_for(care, 3)
    if whole:
        asked = await access.request(care.south, "TREAT", compartments=[imported.compartment])
    frozen = Frozen()
    async with asyncio.timeout(releases.SILENCE_S):
        for order in ((frozen, care.rpc), (care.rpc, frozen), (frozen, frozen, care.rpc)):
            found = await access.fetch(care.south, asked, *order)
            assert [one.record for one in found] == list(imported.records)
            assert found.withheld == ()
    assert frozen.given_up == 4


async def test_the_callback_for_the_first_released_record_fires_once_before_slow_custodians_answer(
    care: MemoryNetwork, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr("consilium.client.operations.charts.access.COPIED_S", 0.0)
    imported, asked = await asked_for(care, 3)
    told, calls = asyncio.Event(), []

    class Late:
        async def release(self, *given: Any, **options: Any) -> rpc.Released:
            await told.wait()
            return await care.rpc.release(*given)

    def opening() -> None:
        calls.append(None)
        told.set()

    custodians: list[Any] = [Holding(care.rpc, asked, imported.records[:1]), Late()]
    async with asyncio.timeout(releases.SILENCE_S):
        found = await access.collect(care.south, asked, *custodians, opening=opening)
    assert (len(found), len(calls)) == (3, 1)
    nothing: Any = Holding(care.rpc, asked, imported.records)
    assert not await access.collect(care.south, asked, nothing, opening=opening)
    assert len(calls) == 1


async def test_the_first_release_callback_fires_while_state_is_still_being_read(
    care: MemoryNetwork, monkeypatch: pytest.MonkeyPatch
) -> None:
    _, asked = await asked_for(care, 1)
    told, states = asyncio.Event(), care.rpc.states

    async def late(keys: Sequence[bytes]) -> list[bytes | None]:
        await told.wait()
        return await states(keys)

    monkeypatch.setattr(care.rpc, "states", late)
    async with asyncio.timeout(releases.SILENCE_S):
        assert await access.collect(care.south, asked, care.rpc, opening=told.set)  # type: ignore[arg-type]


async def test_a_compartment_read_waits_for_a_slow_custodian_if_records_are_missing(
    care: MemoryNetwork, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(access, "LATE_S", 0.01)
    imported, _ = await asked_for(care, 3)
    asked = await access.request(care.south, "TREAT", compartments=[imported.compartment])
    silent = _Silent(Holding(care.rpc, asked, imported.records[:1]))

    class Late:
        async def release(self, *given: Any, **options: Any) -> rpc.Released:
            await asyncio.sleep(0.1)
            return await care.rpc.release(*given)

    found = await access.fetch(care.south, asked, silent, Late())  # type: ignore[arg-type]
    assert {one.record for one in found} == {*imported.records}


async def test_a_required_custodian_that_hangs_is_reported_quickly(
    care: MemoryNetwork, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(releases, "SILENCE_S", 0.01)
    _, asked = await asked_for(care, 1)
    with pytest.raises(Refused, match=r"rpc\.timeout: the custodian at http://frozen does not respond"):
        await access.fetch(care.south, asked, Frozen())  # type: ignore[arg-type]


async def test_a_response_above_the_memory_limit_is_not_fetched(
    care: MemoryNetwork, monkeypatch: pytest.MonkeyPatch
) -> None:
    _, asked = await asked_for(care, 3)
    monkeypatch.setattr(release_page, "PAGE_PARTIALS_MAX", 1)
    monkeypatch.setattr(releases, "FETCH_BYTES_MAX", 100)
    with pytest.raises(Refused, match=r"custodian\.release_too_large"):
        await access.fetch(care.south, asked, care.rpc)  # type: ignore[arg-type]


async def test_withheld_entries_count_towards_the_response_size_limit(
    care: MemoryNetwork, monkeypatch: pytest.MonkeyPatch
) -> None:
    _, asked = await asked_for(care, 1)

    class Talkative:
        """Gives nothing, and always another reason."""

        async def release(
            self, transaction: bytes, index: int, signature: bytes, start: int = 0
        ) -> rpc.Released:
            true = await care.rpc.release(transaction, index, signature, 0)
            opened = open_release(true.sealed_partials, asked.ephemeral, transaction)
            empty = seal_release(msgspec.structs.replace(opened, partials=()), asked.ephemeral.public)
            reason = rpc.Withheld(0, None, "custodian.no_share", "")
            return rpc.Released(empty, (), (reason,) * 100, start + 1)

    monkeypatch.setattr(releases, "FETCH_BYTES_MAX", 3 * 100 * access.WITHHELD_BYTES)
    monkeypatch.setattr(releases, "PAGES_MAX", 8)
    with pytest.raises(
        Refused, match=r"custodian\.release_too_large: the custodian's response exceeds 76800 bytes"
    ):
        await access.fetch(care.south, asked, Talkative())  # type: ignore[arg-type]


async def test_a_custodian_that_never_finishes_times_out(
    care: MemoryNetwork, monkeypatch: pytest.MonkeyPatch
) -> None:
    _, asked = await asked_for(care, 1)

    class Waiting:
        async def release(
            self, transaction: bytes, index: int, signature: bytes, start: int = 0
        ) -> rpc.Released:
            await asyncio.Event().wait()
            raise AssertionError

    monkeypatch.setattr(releases, "FETCH_TIMEOUT_S", 0.05)
    with pytest.raises(Refused, match=r"rpc\.timeout"):
        await access.fetch(care.south, asked, Waiting())  # type: ignore[arg-type]


async def test_a_response_for_another_decision_is_rejected(care: MemoryNetwork) -> None:
    imported, asked = await asked_for(care, 1)
    other = await access.request(care.south, "TREAT", record_ids=imported.records)

    def exchange(release: Release, envelopes: tuple[bytes, ...]) -> tuple[Release, tuple[bytes, ...]]:
        return msgspec.structs.replace(release, request=other.transaction), envelopes

    assert await lied_to(care, asked, exchange) == "sealing.wrong_request"
    with pytest.raises(Refused) as refused:
        await access.fetch(
            care.south,
            dataclasses.replace(asked, ephemeral=boxes.new_box_key()),
            care.rpc,  # type: ignore[arg-type]
        )
    assert code_of(refused) == "sealing.wrong_key"


async def test_a_header_signed_with_an_unauthorised_key_is_rejected(care: MemoryNetwork) -> None:
    """West anchors a record whose header some key of nobody's signed."""
    imported = await care.import_notes(1)
    await permit(care, care.south)
    compartment, number, epoch = await recording.general_compartment(care.west, care.petra.identity)
    context = Context(care.harness.chain_id, new_id(), compartment, number, care.west.identity)
    stranger = wallet_of("a stranger")
    keys = sealing.AuthorKeys(stranger.signing, care.west.wallet.point)
    record = sealing.seal(b"forged", context, epoch.point, keys, [], HEADER)
    await care.service.put_envelopes([record.envelope])
    body = records.AnchorRecord(
        record=context.record,
        compartment=compartment,
        also=[],
        epoch=number,
        bundle=new_id(),
        position=0,
        count=1,
        anchor=record.anchor,
        envelope=record.digest,
    )
    await care.west.submit([operation("records.anchor", body)])
    alone = await access.request(care.south, "TREAT", record_ids=[context.record])
    with pytest.raises(Refused) as refused:
        await access.fetch(care.south, alone, care.rpc)  # type: ignore[arg-type]
    assert code_of(refused) == "sealing.bad_signature"
    # It keeps nothing else back.
    asked = await access.request(care.south, "TREAT", record_ids=[context.record, *imported.records])
    found = await access.fetch(care.south, asked, care.rpc, partial=True)  # type: ignore[arg-type]
    assert [one.record for one in found] == list(imported.records)
    assert [(one.record, one.refusal.code) for one in found.withheld] == [
        (context.record, "sealing.bad_signature")
    ]


async def test_a_header_signed_with_the_authors_former_key_is_accepted(care: MemoryNetwork) -> None:
    from consilium.contracts.people import identity

    _, asked = await asked_for(care, 1)
    fresh = wallet_of("north's next key").signing
    digest = identity.addition_digest(
        chain_id=care.harness.chain_id, identity=care.north.identity, key=fresh.public
    )
    add = identity.AddKey(fresh.public, fresh.sign(digest))
    revoke = identity.RevokeKey(care.north.wallet.signing.public)
    await care.north.submit([operation("identity.add_key", add)])
    await care.north.submit([operation("identity.revoke_key", revoke)])
    await care.service.wait(asked.transaction, 5, certified=True)
    (opened,) = await access.fetch(care.south, asked, care.rpc)  # type: ignore[arg-type]
    assert opened.payload == note("note", 0)


async def test_an_anchored_but_truncated_envelope_is_rejected(care: MemoryNetwork) -> None:
    """An envelope whose stream is not what the head says: nothing of it is presented."""
    compartment, number, epoch = await recording.general_compartment(care.north, care.petra.identity)
    context = Context(care.harness.chain_id, new_id(), compartment, number, care.north.identity)
    record = sealing.seal(b"x" * 100, context, epoch.point, care.north.wallet.author_keys, [], HEADER)
    cut = record.envelope[:-20]
    digest, anchor = envelope_digests_of(cut, context)
    assert digest == envelope_digest(cut)
    await care.service.put_envelopes([cut])
    body = records.AnchorRecord(
        record=context.record,
        compartment=compartment,
        also=[],
        epoch=number,
        bundle=new_id(),
        position=0,
        count=1,
        anchor=anchor,
        envelope=digest,
    )
    await care.north.submit([operation("records.anchor", body)])
    await permit(care, care.south)
    asked = await access.request(care.south, "TREAT", record_ids=[context.record])
    with pytest.raises(Refused) as refused:
        await access.fetch(care.south, asked, care.rpc)  # type: ignore[arg-type]
    assert code_of(refused) == "sealing.damaged"


async def test_payloads_of_every_size_round_trip(care: MemoryNetwork) -> None:
    payloads = [Payload(b"", HEADER), Payload(b"\x00", HEADER), Payload(b"z" * 200_000, HEADER)]
    imported = await recording.import_records(care.north, care.petra.identity, payloads)
    await permit(care, care.south)
    asked = await access.request(care.south, "TREAT", record_ids=imported.records)
    opened = await access.fetch(care.south, asked, care.rpc)  # type: ignore[arg-type]
    assert [one.payload for one in opened] == [one.raw for one in payloads]
