"""A payout is equal for all, names no order, and happens exactly once."""

from __future__ import annotations

from collections.abc import Awaitable, Sequence
from functools import partial
from pathlib import Path
from types import SimpleNamespace
from typing import Any

import pytest

from consilium.appkit import LazyStore, PatientRequest, StoreLocation
from consilium.applications.accounts import hooks as accounts
from consilium.applications.accounts.contract import PROGRAMMES
from consilium.applications.datasets import client
from consilium.applications.datasets.client import paying
from consilium.applications.datasets.database import store as tables
from consilium.applications.datasets.formats.documents import offer_of
from consilium.applications.datasets.model.payouts import SCHEMA_MODULE, Earnings, decoys_needed
from consilium.applications.datasets.routes import bodies, declaration, handlers
from consilium.applications.datasets.tests.market import OFFERED, Market, market
from consilium.applications.datasets.workflows import calls
from consilium.client.custody import institutions
from consilium.client.session import Session
from consilium.contracts.kernel.earning import programme_of
from consilium.database.jobs import failed_items
from consilium.formats import strict
from consilium.testkit.memory.network import code_of


@pytest.fixture
def store(tmp_path: Path) -> LazyStore:
    return LazyStore(StoreLocation(tmp_path / "datasets"), SCHEMA_MODULE)


async def sell(
    town: Market, store: LazyStore | None, people: Sequence[Session], disease: str, price: int
) -> bytes:
    order = await town.order(await town.offer(price=f"{price} USD", smallest=2), disease=disease)
    parcel = await client.deliver(town.hospital, order.id, town.rows(people), store=store)
    await client.accept(town.university, order.id, parcel.sealed)
    return order.id


def earnings(store: LazyStore, patient: Session, capacity: str = "patient") -> Earnings:
    who = patient.identity
    request = PatientRequest(patient=who, signer=who, capacity=capacity, is_registered=True, time_ms=0)
    return store.transact(partial(calls.earnings, request=request))


def amounts(town: Market, store: LazyStore) -> list[list[int]]:
    return [[one.units for one in earnings(store, patient).payments] for patient in town.people]


def test_decoys_are_needed_if_one_group_exceeds_half_of_the_payees() -> None:
    cases: list[tuple[list[str], int]] = [([], 0), (["abc"], 3), (["ab", "cd"], 0), (["abc", "cd"], 2)]
    for groups, needed in cases:
        assert decoys_needed([{one.encode() for one in group} for group in groups]) == needed


async def test_orders_about_different_diseases_are_paid_together(
    store: LazyStore, monkeypatch: pytest.MonkeyPatch
) -> None:
    async with market(5) as town:
        hospital, people = town.hospital, town.people
        await client.collect(hospital, store, await sell(town, store, people[:2], "MONDO:0005105", 1000))
        assert await client.pay(hospital, store) == []
        assert earnings(store, people[0]).pending == 1
        second = await sell(town, store, people[2:4], "MONDO:0005015", 3000)
        assert await client.pay(hospital, store) == []  # The second order is not collected yet.
        unreserved = partial(tables.require_unreserved, order_ids=[second])
        await store.run(unreserved)
        assert await client.collect(hospital, store, second) == 2_400_00
        assert await code_of(store.run(unreserved)) == "cli.bad_value"
        await town.withdraw(people[0])  # She is still paid for the earlier delivery.

        def crash(*_: Any, **__: Any) -> None:
            raise ConnectionError

        with monkeypatch.context() as patch:
            patch.setattr(tables, "mark_funded", crash)
            with pytest.raises(ConnectionError):
                await client.pay(hospital, store)
        assert amounts(town, store) == [[]] * 5
        assert len(await client.pay(hospital, store)) == 4
        assert await client.pay(hospital, store, now=True) == []

        assert amounts(town, store) == [[200_00]] * 4 + [[]]
        assert await town.has(programme_of(hospital.identity, client.PROGRAMME)) == 0
        (voucher,) = earnings(store, people[0]).payments
        await accounts.take(town.care.west, voucher.code)
        assert earnings(store, people[0], "delegate").payments == []
        exported = store.transact(lambda transaction: list(calls.export(transaction, people[0].identity)))
        assert [section for section, _ in exported] == ["payments"]
        assert voucher.code not in repr(exported)


async def test_a_payout_for_one_disease_waits_and_then_adds_decoy_patients(
    store: LazyStore, monkeypatch: pytest.MonkeyPatch
) -> None:
    async with market(5) as town:
        await town.person(consents=False)
        for people in (town.people[:2], town.people[2:4]):
            await client.collect(town.hospital, store, await sell(town, store, people, "MONDO:0005105", 1000))
        assert await client.pay(town.hospital, store) == []
        monkeypatch.setattr(paying, "WAIT_MS", 0)
        await client.pay(town.hospital, store)
        assert amounts(town, store) == [[80_00]] * 5 + [[]]

        unrecorded = await sell(town, None, town.people[:2], "MONDO:0005015", 1000)
        assert await code_of(client.collect(town.hospital, store, unrecorded)) == "datasets.not_recorded"
        assert len((await client.earn(town.hospital, unrecorded)).vouchers) == 2


async def test_collecting_an_order_is_idempotent_and_the_hourly_job_pays_its_patients(
    store: LazyStore,
) -> None:
    async with market(4) as town:
        context: Any = SimpleNamespace(
            session=town.hospital, database=store._open(), settings=bodies.Settings()
        )
        (job,) = declaration.ROUTES.jobs
        for people, disease in ((town.people[:2], "MONDO:0005105"), (town.people[2:], "MONDO:0005015")):
            await job.run(context)
            assert amounts(town, store) == [[]] * 4
            request: Any = SimpleNamespace(
                path={"id": (await sell(town, store, people, disease, 1000)).hex()}
            )
            assert [(await handlers.collect(context, request)).state for _ in range(2)] == ["earned"] * 2
        for _ in range(2):
            await job.run(context)
            assert amounts(town, store) == [[100_00]] * 4
        assert await town.has(programme_of(town.hospital.identity, client.PROGRAMME)) == 0


@pytest.mark.parametrize("collect_orders", [False, True])
async def test_the_hourly_job_collects_due_orders_only_if_the_settings_ask_for_it(
    store: LazyStore, collect_orders: bool
) -> None:
    async with market(4) as town:
        database, settings = store._open(), bodies.Settings(collect_orders=collect_orders)
        context: Any = SimpleNamespace(session=town.hospital, database=database, settings=settings)
        await sell(town, store, town.people[:2], "MONDO:0005105", 1000)
        await sell(town, store, town.people[2:], "MONDO:0005015", 1000)
        await sell(town, None, town.people[:2], "MONDO:0005015", 1000)
        unanswered = await town.order(await town.offer())
        await client.deliver(town.hospital, unanswered.id, town.rows(), store=store)
        await handlers.pay_patients(context)
        assert await town.has(town.hospital) == (1_600_00 if collect_orders else 0)
        assert amounts(town, store) == [[100_00] if collect_orders else []] * 4
        database.prepare(failed_items.SCHEMA)
        with database.read() as transaction:
            codes = [row.code for row in transaction.execute(failed_items.ITEMS.select())]
        assert codes == (["datasets.not_recorded"] if collect_orders else [])


@pytest.mark.parametrize("has_validator", [False, True])
async def test_each_step_of_a_sale_warns_a_provider_that_patients_cannot_reach(
    store: LazyStore, monkeypatch: pytest.MonkeyPatch, has_validator: bool
) -> None:
    discover = institutions.discover

    async def without_the_hospital(*arguments: Any) -> dict[bytes, Any]:
        nodes = await discover(*arguments)
        return {member: node for member, node in nodes.items() if member != town.hospital.identity}

    async def no_node(rpc: Any, institution: bytes) -> Any:
        """Return a client whose calls no validator can deliver."""
        return institutions.ProxyClient(
            rpc, bytes(16), (await town.hospital.identity_of(institution)).encryption_key
        )

    async def check_warning(step: Awaitable[Any]) -> Any:
        with strict.collect() as notes:
            result = await step
        assert (paying.UNREACHABLE_WARNING in notes.lines) != has_validator
        return result

    async with market(3) as town:
        if not has_validator:
            monkeypatch.setattr(institutions, "discover", without_the_hospital)
            monkeypatch.setattr(institutions, "node_of", no_node)
            fetch = client.earnings(town.people[0], town.hospital.identity)
            assert await code_of(fetch) == "rpc.unreachable"
        order = await town.order(await check_warning(town.offer()))
        parcel = await check_warning(client.deliver(town.hospital, order.id, town.rows(), store=store))
        await client.accept(town.university, order.id, parcel.sealed)
        await check_warning(client.collect(town.hospital, store, order.id))
        assert len(await check_warning(client.pay(town.hospital, store, now=True))) == 3


async def test_a_short_lived_offer_does_not_shorten_the_payout_programme() -> None:
    async with market() as town:
        until_ms = await town.in_days(5 * 365)
        await client.offer(town.hospital, offer_of(OFFERED), until_ms)
        await town.offer()
        programme = await town.hospital.state(
            PROGRAMMES, programme_of(town.hospital.identity, client.PROGRAMME)
        )
        assert programme is not None
        assert programme.until_ms > until_ms
