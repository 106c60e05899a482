"""Two gateways share one database, and a request with an idempotency key has one effect."""

import asyncio
from contextlib import contextmanager
from unittest import mock

import pytest

from consilium.client.operations.records import records
from consilium.contracts.people import identity
from consilium.database import leases
from consilium.gateway.protocols.applications import idempotency
from consilium.gateway.protocols.applications.idempotency import KEY_RETENTION_MS, IdempotentRequests, Reply
from consilium.gateway.protocols.applications.schema import MENTIONS, REQUESTS, SCHEMA, STEPS
from consilium.gateway.shared.state import rows
from consilium.gateway.shared.state.schema import LEASE_MS
from consilium.ledger.errors import Refused
from consilium.runtime.clock import wall_ms
from consilium.testkit.memory.chain import wallet_of
from consilium.testkit.memory.network import empty_network

ADA, BEN = b"a" * 16, b"b" * 16
DONE = Reply(201, "text/plain", {"Location": "/7"}, b"Ada has asthma")


def returning(reply=DONE):
    return mock.AsyncMock(return_value=reply)


@contextmanager
def later(by_ms):
    clock = mock.Mock(return_value=wall_ms() + by_ms)
    with mock.patch.object(idempotency, "wall_ms", clock), mock.patch.object(leases, "wall_ms", clock):
        yield


async def test_another_gateway_replays_the_response_and_rejects_the_key_with_a_different_body(database):
    handle = returning()
    assert await IdempotentRequests(database).run(b"k", b"body", handle) == (DONE, False)
    assert await IdempotentRequests(database).run(b"k", b"body", handle) == (DONE, True)
    with pytest.raises(Refused, match=r"gateway\.key_reused"):
        await IdempotentRequests(database).run(b"k", b"other", handle)
    assert handle.await_count == 1
    with database.read() as transaction:
        assert b"asthma" not in rows.first(transaction, REQUESTS).response


async def test_concurrent_requests_run_the_handler_once(database):
    handle = returning()
    results = await asyncio.gather(*(IdempotentRequests(database).run(b"k", b"", handle) for _ in range(5)))
    assert sorted(is_replay for _, is_replay in results) == [False, True, True, True, True]
    assert handle.await_count == 1


async def test_a_failed_attempt_runs_again_with_the_same_secrets(database):
    requests, secrets = IdempotentRequests(database), []

    async def handle(attempt):
        secrets.append(attempt.secret("id"))
        if len(secrets) == 1:
            raise Refused("rpc.timeout")
        return DONE._replace(status=503) if len(secrets) == 2 else DONE

    with pytest.raises(Refused, match=r"rpc\.timeout"):
        await requests.run(b"k", b"", handle)
    assert (await requests.run(b"k", b"", handle))[0].status == 503
    assert await requests.run(b"k", b"", handle) == (DONE, False)
    await requests.run(b"another key", b"", handle)
    assert secrets[0] == secrets[1] == secrets[2] != secrets[3]


@pytest.mark.parametrize("is_sent", [True, False])
async def test_a_retry_resumes_the_transaction_of_a_crashed_attempt(database, is_sent):
    requests, wallets = IdempotentRequests(database), []
    async with empty_network() as care:

        async def enrol(keep):
            async def keep_and_crash(signed):
                await keep(signed)
                if not is_sent:
                    raise ConnectionError

            wallets.append(wallet_of(f"nurse {len(wallets)}"))
            operations = [records.enrolment(care.north, identity.PRACTITIONER, wallets[-1])]
            await care.north.submit(operations, keep=keep_and_crash)
            raise ConnectionError

        async def handle(attempt):
            committed = await attempt.once(care.north, "enrol", enrol)
            return DONE._replace(body=committed.id)

        with pytest.raises(ConnectionError):
            await requests.run(b"k", b"", handle)
        await requests.run(b"k", b"", handle)
        assert len(wallets) == 1
        assert (await care.north.identity_of(wallets[0].identity)).kind == identity.PRACTITIONER
    with database.read() as transaction:
        assert rows.count(transaction, STEPS) == 0


async def test_a_frozen_gateway_loses_its_lease_and_cannot_submit(database):
    began, thaw, submitted = asyncio.Event(), asyncio.Event(), []

    async def submit(keep):
        await keep(mock.Mock(raw=b"signed"))
        submitted.append(True)

    async def frozen(attempt):
        began.set()
        await thaw.wait()
        await attempt.once(mock.Mock(), "pay", submit)

    first = asyncio.create_task(IdempotentRequests(database).run(b"k", b"", frozen))
    await began.wait()
    with later(2 * LEASE_MS):
        assert await IdempotentRequests(database).run(b"k", b"", returning()) == (DONE, False)
    thaw.set()
    with pytest.raises(Refused, match=r"gateway\.in_progress"):
        await first
    assert submitted == []


async def test_an_erasure_deletes_every_response_that_may_concern_the_patient(database):
    requests = IdempotentRequests(database)
    named = {b"ada": (ADA,), b"both": (ADA, BEN), b"unknown": (), b"ben": (BEN,)}
    for key, patients in named.items():
        await requests.run(key, b"", returning(DONE._replace(patients=patients)))

    async def overtaken(attempt):
        await database.run(database.erase, ADA, [SCHEMA])
        return DONE._replace(patients=(ADA,))

    await requests.run(b"running", b"", overtaken)
    again = returning()
    for key in (b"ada", b"both", b"unknown", b"running"):
        with pytest.raises(Refused, match=r"gateway\.response_gone"):
            await requests.run(key, b"", again)
    assert (await requests.run(b"ben", b"", again))[0].body == DONE.body
    again.assert_not_awaited()


async def test_retries_during_a_long_outage_keep_the_request_and_its_transaction(database):
    requests, attempts = IdempotentRequests(database), []

    async def time_out(attempt):
        if not attempts:
            await attempt._save("book", b"signed")
        attempts.append((attempt.secret("token"), await attempt._load("book")))
        raise Refused("rpc.timeout")

    for number in range(4):
        with later(number * (KEY_RETENTION_MS - 60_000)):
            requests.sweep()
            with pytest.raises(Refused, match=r"rpc\.timeout"):
                await requests.run(b"k", b"", time_out)
    assert attempts == [(attempts[0][0], b"signed")] * 4


async def test_idempotency_keys_expire(database):
    requests = IdempotentRequests(database)
    await requests.run(b"k", b"", returning(DONE._replace(patients=(ADA,))))
    with later(KEY_RETENTION_MS + 1):
        assert await requests.run(b"k", b"another body", returning()) == (DONE, False)
    with later(3 * KEY_RETENTION_MS):
        requests.sweep()
    with database.read() as transaction:
        assert [rows.count(transaction, table) for table in (REQUESTS, MENTIONS)] == [0, 0]
