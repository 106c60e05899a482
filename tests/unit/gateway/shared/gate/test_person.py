"""Blocks and deaths reach all of a person's accounts, for as long as her merges and links are in effect."""

from functools import partial
from types import SimpleNamespace
from unittest.mock import Mock

import pytest

from consilium.appkit import deaths
from consilium.client.certified_state import CertifiedState
from consilium.client.linking.blocks import Extent, blocked_extent
from consilium.client.operations.charts import erasure, linked_denials, linking
from consilium.client.operations.consent import consent
from consilium.client.operations.records import records
from consilium.contracts.access.consent import Provision
from consilium.contracts.kernel.classes import GENERAL
from consilium.database import account_links, people, staff_merges
from consilium.gateway.shared.core.requester import FhirRequester
from consilium.gateway.shared.gate.gate import Gate
from consilium.gateway.shared.gate.ledger_limits import LedgerLimits
from consilium.gateway.workflows.referrals.refresh import Refresher
from consilium.node.portal import viewer
from consilium.node.portal.access import Credentials, visitor_of
from consilium.testkit.memory.chain import wallet_of
from consilium.testkit.memory.network import EVERY_ROLE, empty_network


@pytest.fixture
async def accounts(database):
    """Petra's account is merged with a duplicate, and only the duplicate is linked to her distant account."""
    async with empty_network(EVERY_ROLE) as care:
        await care.admit_petra()
        await records.enrol(care.north, "practitioner", wallet_of("lee"))
        wallets = []
        for wallet in map(wallet_of, ("duplicate", "distant")):
            await records.enrol(care.north, "patient", wallet)
            wallets.append(
                await records.open_compartments(care.session(wallet), wallet, care.north.identity, Mock())
            )
        await care.tick()
        link = await linking.link(care.north, *wallets)
        await people.People(care.north, database).add_link(link)
        with database.write() as transaction:
            decision = staff_merges.Decision("Lee", 0, "She is one person.")
            staff_merges.merge_accounts(transaction, care.petra.identity, wallets[0].identity, decision)
        yield SimpleNamespace(
            care=care, own=care.petra.identity, duplicate=wallets[0], distant=wallets[1], link=link
        )


def restarted_gate(accounts, database):
    return Gate(LedgerLimits(accounts.care.north, database))


async def provide(care, wallet, effect, reader):
    await care.tick()
    provision = Provision(
        0, effect, [reader], ["TREAT"], None, 0, care.node.clock.now_ms() + 86_400_000, False
    )
    await consent.grant_provisions(care.session(wallet), [provision])
    await care.tick()


async def withdraw_link(accounts):
    session, half = accounts.care.session(accounts.distant), accounts.link.half(accounts.distant.identity)
    await erasure.request(
        session,
        "no-longer-needed",
        record_ids=[bytes(half.record)],
        identifier=bytes(half.end),
        keeps_binaries=True,
    )
    await accounts.care.tick()


async def test_a_block_crosses_a_link_and_a_merge_until_the_link_is_withdrawn(accounts, database):
    lee = FhirRequester(accounts.care.session(wallet_of("lee")))
    await provide(accounts.care, accounts.distant, "deny", lee.session.identity)
    gate = restarted_gate(accounts, database)
    person = await gate.person(accounts.duplicate.identity)
    assert (person.survivor, person.linked) == (accounts.own, (accounts.distant.identity,))
    assert await gate.readable(lee, person) == []
    await withdraw_link(accounts)
    assert await gate.hidden_patients(lee, [accounts.own]) == set()
    with database.write() as transaction:
        assert people.person_in(transaction, accounts.own).linked == ()
        account_links.save(transaction, accounts.link, is_active=True)  # A restore brings the old rows back.
    assert (await gate.person(accounts.own)).linked == ()


async def test_a_denial_of_another_category_counts_until_the_patient_has_copied_it(accounts, database):
    care, lee, wallets = accounts.care, wallet_of("lee").identity, (accounts.duplicate, accounts.distant)
    for position, wallet in enumerate(wallets):
        await care.tick()
        class_map = await records.class_map_from(care.north, wallet)
        category = [entry for entry in class_map.entries if entry.class_code != GENERAL][position]
        denial = Provision(0, "deny", [lee], None, [category.compartment], 0, 2**48, False)
        await consent.grant_provisions(care.session(wallet), [denial])

    async def extents():
        await care.tick()
        graph = await people.People(care.north, database).graph([accounts.own])
        extent_in = partial(blocked_extent, lee, graph, lee, "TREAT")
        state, time_ms = care.node.executor.store.state, care.node.clock.now_ms()
        return [extent_in(wallet.identity, time_ms, state) for wallet in wallets]

    assert await extents() == [Extent.SENSITIVE] * 2
    for wallet, other in (wallets, reversed(wallets)):
        await linked_denials.keep_up(care.session(wallet), other.identity, other)
        await care.tick()
    assert await extents() == [Extent.NONE] * 2


async def test_a_death_counts_in_a_linked_account_until_the_link_is_withdrawn(
    accounts, database, monkeypatch
):
    monkeypatch.setattr(
        "consilium.database.recorded_deaths.among", lambda _, asked: {accounts.distant.identity} & set(asked)
    )
    assert await deaths.has_died(accounts.care.north, database, [accounts.own])
    await withdraw_link(accounts)
    assert not await deaths.has_died(accounts.care.north, database, [accounts.own])


async def test_an_erasure_deletes_the_link_under_both_accounts(accounts, database):
    database.erase(accounts.distant.identity, [account_links.SCHEMA])
    with database.read() as transaction:
        assert transaction.execute(account_links.LINKS.select()).all() == []


@pytest.mark.parametrize("blocking_account", ["duplicate", "distant"])
async def test_a_referrals_sender_and_the_portal_listener_apply_another_accounts_block(
    accounts, database, blocking_account
):
    care, south = accounts.care, accounts.care.south.identity
    services = SimpleNamespace(session=care.north, database=database, gate=restarted_gate(accounts, database))
    refresher = Refresher(services, Mock(), Mock())

    def is_involved(credentials, patient, state):
        return visitor_of(credentials, state).is_involved(state, patient)

    async def access_of_south():
        credentials = Credentials(
            care.south.wallet.signing.public, care.node.clock.now_ms(), care.north.identity, lambda _: graph
        )
        return (
            bool((await refresher._peer_scope(south, accounts.own)).permitted),
            await viewer._is_allowed(CertifiedState(care.rpc), is_involved, credentials, accounts.own),
        )

    graph = await services.gate.account_graph([accounts.own])
    await provide(care, care.petra, "permit", south)
    assert await access_of_south() == (True, True)
    await provide(care, getattr(accounts, blocking_account), "deny", south)
    assert await access_of_south() == (False, False)
