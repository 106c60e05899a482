"""The outbox gives an operation exactly one effect despite crashes, lost responses, expiry and failovers."""

from __future__ import annotations

from typing import NamedTuple

import pytest

from consilium.client.rpc import Submission
from consilium.client.session import RefusedByLedger, new_id
from consilium.client.transactions import Outbox
from consilium.client.wallet import Wallet
from consilium.contracts.people import teams
from consilium.contracts.registry import operation
from consilium.ledger.errors import Refused
from consilium.ledger.transaction import VALIDITY_MAX_MS, sign_transaction
from consilium.testkit.memory.network import code_of, network
from tests.unit.client.faults import FAILOVER_CODES, fail_over, lose_response

STEPS = ("before save", "after save", "after admission", "after commit", "after delivery")


class Crash(BaseException):
    """Ends a run without any error handling."""


class Entry(NamedTuple):
    transaction: bytes
    private_data: bytes


class Program:
    """Forms a team with a fresh id, so that a repeated operation shows as a second team. It is its own outbox store."""

    def __init__(self, care):
        self.care = care
        self.session = care.north
        self.entry = None
        self.crash_at = None
        self.teams = []
        self.delivered = set()
        self.outcomes = []

    async def save(self, entry):
        self._step("before save")
        self.entry = entry
        self._step("after save")
        if self.crash_at == "after admission":
            self.care.rpc.fail["wait"] = [Crash()]

    async def settle(self, entry, outcome):
        assert entry == self.entry
        self.entry = None
        self.outcomes.append(outcome)

    async def run(self):
        outbox = Outbox(self.session, self)
        if self.entry is None or await outbox.resume(self.entry) is None:
            self.teams.append(team := new_id())
            await outbox.submit(
                [operation("teams.form", teams.FormTeam(team, "role"))], lambda raw: Entry(raw, team)
            )
        self._step("after commit")
        self.delivered.add(outbox.pending.private_data)
        self._step("after delivery")
        await outbox.complete()

    def _step(self, name):
        if self.crash_at == name:
            raise Crash

    async def assert_one_effect(self):
        await self.care.tick()
        found = await self.session.states(teams.TEAMS, self.teams)
        formed = [team for team, state in zip(self.teams, found, strict=True) if state is not None]
        assert (len(formed), self.delivered, self.entry) == (1, set(formed), None)


@pytest.fixture
async def program(monkeypatch):
    monkeypatch.setattr("consilium.client.session.UNDECIDED_S", 0.2)
    async with network() as care:
        care.rpc.submit_to_all = lambda raw: care.service.submit([raw])
        yield Program(care)


@pytest.mark.parametrize("restart_after_ms", [0, VALIDITY_MAX_MS + 1])
@pytest.mark.parametrize("step", STEPS)
async def test_an_operation_takes_effect_exactly_once_after_a_crash_at_any_step(
    program, step, restart_after_ms
):
    program.crash_at = step
    with pytest.raises(Crash):
        await program.run()
    program.crash_at = None
    await program.care.tick()
    await program.care.pass_time(restart_after_ms)
    await program.run()
    await program.assert_one_effect()
    has_expired = step == "after save" and restart_after_ms
    assert program.outcomes == (["expired", "committed"] if has_expired else ["committed"])


@pytest.mark.parametrize("method", ["submit", "wait"])
async def test_an_outbox_entry_stays_pending_after_a_lost_response(program, method):
    for _ in range(2):
        lose_response(program.care, method)
        assert await code_of(program.run()) == "rpc.timeout"
    await program.run()
    await program.assert_one_effect()
    assert len(program.teams) == 1


@pytest.mark.parametrize("code", FAILOVER_CODES)
async def test_an_admission_error_after_a_failover_is_not_final(program, code):
    fail_over(program.care, code)
    assert await code_of(program.run()) == code
    assert program.outcomes == []
    await program.run()
    await program.assert_one_effect()


async def test_a_node_that_lacks_old_blocks_cannot_declare_an_entry_expired(program):
    lose_response(program.care, "submit")
    await code_of(program.run())
    await program.care.pass_time(VALIDITY_MAX_MS + 1)
    program.care.rpc.fail["transaction"] = [Refused("chain.before_snapshot")]
    assert await code_of(program.run()) == "chain.before_snapshot"
    assert (program.outcomes, len(program.teams)) == ([], 1)


@pytest.mark.parametrize("is_response_lost", [False, True])
async def test_a_rejection_by_the_ledger_settles_the_entry(program, is_response_lost):
    program.session = program.care.patient  # Patients cannot form teams.
    if is_response_lost:
        lose_response(program.care)
        await code_of(program.run())
    with pytest.raises(RefusedByLedger):
        await program.run()
    assert program.outcomes == ["rejected"] * (1 + is_response_lost)


async def test_an_entry_signed_by_an_unknown_key_is_settled_as_rejected_if_there_is_only_one_node(program):
    program.care.rpc.urls = ("only",)
    program.session = program.care.session(Wallet.create("stranger"))
    assert (await code_of(program.run())).startswith("identity.")
    assert program.outcomes == ["rejected"]


async def test_a_transaction_that_no_node_admits_is_rejected(program):
    async def too_heavy(transactions):
        return [Submission(None, "transaction.too_heavy", "")]

    program.care.rpc.submit = too_heavy
    assert await code_of(program.run()) == "transaction.too_heavy"
    assert program.outcomes == ["rejected"]


async def test_an_entry_of_another_network_is_reported_and_kept(program):
    signed = sign_transaction(
        program.session.wallet.signing,
        chain_id=bytes(32),
        sender=program.session.identity,
        nonce=new_id(),
        valid_until=1,
        operations=[operation("teams.form", teams.FormTeam(new_id(), "role"))],
    )
    program.entry = Entry(signed.raw, b"")
    assert await code_of(program.run()) == "transaction.wrong_chain"
    assert program.outcomes == []
    assert program.entry == Entry(signed.raw, b"")


async def test_a_damaged_entry_is_reported_and_kept(program):
    program.entry = damaged = Entry(b"damaged", b"")
    assert (await code_of(program.run())).startswith("codec.")
    assert (program.entry, program.teams) == (damaged, [])
