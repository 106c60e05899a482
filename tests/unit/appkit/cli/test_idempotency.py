"""Who types the same again because no answer came has it done once."""

from __future__ import annotations

import asyncio
import time
from collections.abc import Callable, Iterator
from pathlib import Path

import pytest

from consilium.appkit.cli import idempotency, start_time
from consilium.ledger.errors import Refused
from consilium.testkit.memory.network import code_of, network
from tests.support.databases import ENGINES
from tests.unit.appkit.cli.idempotency_fixtures import COMMANDS as COMMANDS, Clerk, Storage


def lost() -> Refused:
    return Refused("rpc.timeout", "nobody answered")


@pytest.fixture(params=["folder", *ENGINES])
def database_url(request):
    if request.param != "postgresql":
        yield ""
        return
    with request.getfixturevalue("postgresql").borrowed_database() as url:
        yield url


@pytest.fixture
def storage(request, database_url, tmp_path):
    is_folder = request.node.callspec.params["database_url"] == "folder"
    return Storage(tmp_path / "sent", None if is_folder else request.getfixturevalue("database"))


@pytest.fixture(autouse=True)
def typed_now() -> Iterator[None]:
    """Each test types by itself."""
    yield
    start_time._BEGAN.set(None)


@pytest.mark.extended
async def test_the_however_late_option_returns_an_old_unreported_result(storage) -> None:
    async with network() as care:
        clerk = Clerk(care, storage)
        care.rpc.fail["wait"] = [lost()]
        await code_of(clerk.type())
        await care.pass_time(2 * idempotency.RETYPED_MS)
        assert (await clerk.type(however_late=True)).beside == ("number 0",)


@pytest.mark.parametrize("call", ["submit", "wait"])
async def test_repeating_a_command_after_a_lost_response_takes_effect_once(storage, call: str) -> None:
    async with network() as care:
        clerk = Clerk(care, storage)
        care.rpc.fail[call] = [lost()]
        assert await code_of(clerk.type()) == "rpc.timeout"
        again = await clerk.type()
        assert (again.is_again, again.beside) == (True, ("number 0",))
        another = await clerk.type()
        assert (another.is_again, another.beside) == (False, ("number 1",))
        assert len(clerk.formed) == await clerk.standing() == 2


async def test_a_different_idempotency_key_starts_a_new_operation(storage) -> None:
    async with network() as care:
        clerk = Clerk(care, storage)
        care.rpc.fail["wait"] = [lost()]
        await code_of(clerk.type("one"))
        assert not (await clerk.type("other")).is_again
        assert (await clerk.type("one")).is_again


async def test_a_rejected_command_leaves_no_outbox_entry(storage) -> None:
    async with network() as care:
        clerk = Clerk(care, storage)
        clerk.session = care.session(care.petra)
        assert await code_of(clerk.type()) == await code_of(clerk.type()) != "ok"
        assert len(clerk.formed) == 2
        assert storage.entries() == []


@pytest.mark.extended
@pytest.mark.integration
async def test_a_command_whose_transaction_expired_is_submitted_again(storage) -> None:
    async with network() as care:
        clerk = Clerk(care, storage)
        care.rpc.fail["submit"] = [lost()]
        assert await code_of(clerk.type()) == "rpc.timeout"
        await care.pass_time(11 * 60_000)
        assert not (await clerk.type()).is_again
        assert await clerk.standing() == 1


async def test_a_repeated_command_is_a_retry_until_its_result_is_reported(storage) -> None:
    async with network() as care:
        clerk = Clerk(care, storage)
        told: list[Callable[[], None]] = []
        clerk.retyped = storage.retyped(told.append)
        assert [(await clerk.type()).is_again for _ in range(3)] == [False, True, True]
        told.pop()()
        assert not (await clerk.type()).is_again
        told.pop(0)()  # a slow command, which was about the first, says nothing of the second
        assert (await clerk.type()).is_again


@pytest.mark.extended
@pytest.mark.integration
async def test_only_one_of_two_concurrent_retries_replaces_an_expired_transaction(storage) -> None:
    async with network() as care:
        clerk = Clerk(care, storage)
        care.rpc.fail["submit"] = [lost()]
        await code_of(clerk.type())
        await care.pass_time(11 * 60_000)
        found = await asyncio.gather(clerk.type(), clerk.type())
        assert sorted(one.is_again for one in found) == [False, True]
        assert await clerk.standing() == 1


async def test_two_concurrent_identical_commands_take_effect_once(storage) -> None:
    async with network() as care:
        clerk = Clerk(care, storage)
        found = await asyncio.gather(clerk.type(), clerk.type())
        assert sorted(one.is_again for one in found) == [False, True]
        assert await clerk.standing() == 1


async def test_a_command_overtaken_by_an_identical_one_does_not_submit_again(storage) -> None:
    async with network() as care:
        clerk = Clerk(care, storage)

        async def form_after_the_twin(keep):
            await clerk.type()
            return await clerk._form(keep)

        assert (await clerk.retyped.once(clerk.session, "form a team", form_after_the_twin)).is_again
        assert await clerk.standing() == 1


async def test_a_command_started_before_the_result_was_reported_is_a_retry(storage) -> None:
    """The second command was loaded while the first one ended."""
    async with network() as care:
        clerk = Clerk(care, storage)
        start_time._BEGAN.set(time.time())
        await clerk.type()
        assert (await clerk.type()).is_again
        start_time._BEGAN.set(time.time() + 1)
        assert not (await clerk.type()).is_again


async def test_retrying_a_command_that_committed_long_ago_fails_once_and_then_runs_as_new(storage) -> None:
    async with network() as care:
        clerk = Clerk(care, storage)
        care.rpc.fail["wait"] = [lost()]
        await code_of(clerk.type())
        await care.pass_time(2 * idempotency.RETYPED_MS)
        assert await code_of(clerk.type()) == "cli.done_before"
        assert not (await clerk.type()).is_again


async def test_old_reported_entries_are_deleted(storage) -> None:
    async with network() as care:
        clerk = Clerk(care, storage)
        await clerk.type("one")
        storage.make_old()
        await clerk.type("other")
        assert len(storage.entries()) == 1


async def test_the_error_for_a_malformed_entry_names_its_file(tmp_path: Path) -> None:
    async with network() as care:
        clerk = Clerk(care, Storage(tmp_path))
        care.rpc.fail["wait"] = [lost()]
        await code_of(clerk.type())
        (kept,) = Storage(tmp_path).entries()
        kept.write_text("{}")
        with pytest.raises(Refused, match=kept.name):
            await clerk.type()
