"""What the ledger erased is destroyed, stays away whoever brings it, and is attested to once it has left the disk."""

from __future__ import annotations

import asyncio
from contextlib import nullcontext

import msgspec
import pytest

from consilium.appkit import PrivacyHooks, plugins
from consilium.cli.node import database as database_commands
from consilium.client.crypto.envelope import envelope_digest
from consilium.config.layout import wallet_path
from consilium.contracts.erasure import erasure_types
from consilium.contracts.records import records
from consilium.ingest.matching.journal import IntakeJournal, KnownPerson
from consilium.ledger.errors import Refused
from consilium.node.app.erasures import reapply_erasures
from consilium.node.custody import eraser as erasing, replication
from consilium.node.custody.eraser import recall_erasures
from consilium.node.custody.erasure_guard import (
    ErasureGuard,
    GuardedShares,
    GuardedVault,
)
from consilium.node.custody.replication import CLOCKS_APART_MS_MAX
from consilium.node.stores import disk
from consilium.storage.kv import MemoryKV
from consilium.storage.scrubbing import unscrubbed
from consilium.storage.vault.anchors import AnchoredInState
from tests.unit.node.custody.eraser_fixtures import of_patient, of_record
from tests.unit.node.custody.replication_fixtures import (
    COMPARTMENT,
    ERASURE,
    KEYS,
    NOW_MS,
    PATIENT,
    Chain,
    Node,
    rounds,
    sealed,
)


@pytest.fixture
def chain() -> Chain:
    return Chain()


@pytest.fixture
def nodes(chain: Chain) -> list[Node]:
    net: dict[bytes, Node] = {}
    return [Node(net, place, chain) for place in range(4)]


def of_compartment(epoch: int = 0) -> erasure_types.Erased:
    return erasure_types.Erased(ERASURE, PATIENT, None, [], COMPARTMENT, epoch)


def guarded(node: Node, chain: Chain) -> GuardedVault:
    return GuardedVault(
        node.vault, ErasureGuard(node.index, lambda: chain.state, lambda: node.replicator.current)
    )


def code_of(vault: GuardedVault, digest: bytes) -> str:
    with pytest.raises(Refused) as refused:
        vault.get(digest)
    return refused.value.code


async def test_erasing_a_record_deletes_only_that_record(chain: Chain, nodes: list[Node]) -> None:
    custodian, author = nodes[:2]
    for number in (1, 2):
        author.put(sealed(number))
        chain.anchor(number, sealed(number))
    await rounds(author, custodian)
    chain.erase(of_record(1, sealed(1)))
    await rounds(author, custodian)
    for node in (author, custodian):
        assert not node.vault.has(envelope_digest(sealed(1)))
        assert node.vault.erased(envelope_digest(sealed(1)))
        assert node.vault.get(envelope_digest(sealed(2))) == sealed(2)
        assert code_of(guarded(node, chain), envelope_digest(sealed(1))) == "vault.deleted"


@pytest.mark.parametrize("told", [of_compartment(), of_patient()])
async def test_erasing_a_compartment_or_patient_also_deletes_the_key_shares(
    chain: Chain, nodes: list[Node], told: erasure_types.Erased
) -> None:
    custodian, author = nodes[:2]
    for number in (1, 2):
        author.put(sealed(number))
        chain.anchor(number, sealed(number))
    await rounds(author, custodian)
    custodian.shares.put_share(COMPARTMENT, 0, b"parcel")
    custodian.shares.put_share(b"another" + bytes(9), 0, b"parcel")
    chain.erase(told)
    await rounds(author, custodian)
    assert author.vault.totals().envelopes == custodian.vault.totals().envelopes == 0
    assert custodian.shares.share(COMPARTMENT, 0) is None
    assert custodian.shares.share_count() == 1
    assert custodian.forgotten == [(COMPARTMENT, 0)]


async def test_erased_shares_are_swept_from_a_restored_share_store(chain: Chain, nodes: list[Node]) -> None:
    custodian = nodes[0]
    chain.anchor(1, sealed(1))
    chain.erase(of_compartment())
    await rounds(custodian)
    custodian.shares.put_share(COMPARTMENT, 0, b"parcel")  # as an operator put the old folder back
    custodian.shares.put_share(b"unknown" + bytes(9), 0, b"parcel")
    custodian.eraser.settle()
    assert list(custodian.shares.stored_epochs()) == [(b"unknown" + bytes(9), 0)]


async def test_erased_data_cannot_return_by_upload_peer_or_restore(chain: Chain, nodes: list[Node]) -> None:
    """Not an upload, a share delivered again, a peer that still has it, or a vault from before."""
    custodian, author = nodes[:2]
    digest = author.put(sealed(1))
    chain.anchor(1, sealed(1))
    await rounds(author)
    chain.erase(of_compartment())
    await rounds(custodian)  # the author has not followed yet, and still has it
    assert author.vault.has(digest)
    assert custodian.asked == 0
    vault = guarded(custodian, chain)
    for bring in (
        lambda: vault.put_many([(digest, sealed(1))]),
        lambda: vault.receive(digest),
        lambda: custodian.vault.put_many([(digest, sealed(1))]),
    ):
        with pytest.raises(Refused) as refused:
            bring()
        assert refused.value.code == "vault.deleted"
    guard = ErasureGuard(custodian.index, lambda: chain.state, lambda: True)
    shares = GuardedShares(custodian.shares, guard)
    for use in (
        lambda: shares.put_shares({(COMPARTMENT, 0): b"parcel"}),
        lambda: shares.share(COMPARTMENT, 0),
    ):
        with pytest.raises(Refused) as refused:
            use()
        assert refused.value.code == "erasure.erased"
    # The author's own guard refuses it though the bytes are there.
    assert code_of(guarded(author, chain), digest) == "vault.deleted"
    await rounds(author)
    assert not author.vault.has(digest)


async def test_a_restored_vault_serves_nothing_until_its_node_has_caught_up(
    chain: Chain, nodes: list[Node]
) -> None:
    net: dict[bytes, Node] = {}
    author = nodes[1]
    digest = author.put(sealed(1))
    chain.anchor(1, sealed(1))
    await rounds(author)
    assert guarded(author, chain).get(digest) == sealed(1)
    restored = Node(net, 1, chain)
    restored.store, restored.vault = author.store, author.vault
    restored.index = author.index
    for key in KEYS:
        restored.replicator.tip_claimed(key, 5)  # the others are further
    await rounds(restored)
    assert not restored.replicator.current
    guard = ErasureGuard(author.index, lambda: chain.state, lambda: restored.replicator.current)
    vault = GuardedVault(author.vault, guard)
    assert code_of(vault, digest) == "vault.behind"
    with pytest.raises(Refused):
        vault.read(digest)
    with pytest.raises(Refused):
        vault.piece(digest, 0)
    with pytest.raises(Refused):
        GuardedShares(author.shares, guard).share(COMPARTMENT, 0)
    assert vault.has(digest)
    for key in KEYS:
        restored.replicator.tip_claimed(key, 1)
    await rounds(restored)
    assert restored.replicator.current
    assert vault.get(digest) == sealed(1)


async def test_catching_up_follows_the_quorums_height_and_ignores_one_false_height(
    chain: Chain, nodes: list[Node]
) -> None:
    author = nodes[1]
    author.put(sealed(1))
    chain.anchor(1, sealed(1))
    author.replicator.tip_claimed(KEYS[0], 10**9)
    author.replicator.tip_claimed(b"n" * 32, 10**9)
    await rounds(author)
    assert author.replicator.current
    lonely = Node({}, 1, chain)
    lonely.replicator._tips.clear()
    lonely.replicator.tip_claimed(KEYS[0], 1)
    await rounds(lonely)
    assert not lonely.replicator.current


async def test_a_node_catches_up_although_the_chain_keeps_growing(chain: Chain) -> None:
    """The others are a block ahead whenever they are asked; what they had when this node began is enough."""
    busy = Node({}, 1, chain)
    chain.anchor(1, sealed(1))
    for key in KEYS:
        busy.replicator.tip_claimed(key, chain.tip.height + 1)
    await rounds(busy)
    assert not busy.replicator.current
    chain.anchor(2, sealed(2))
    for key in KEYS:
        busy.replicator.tip_claimed(key, chain.tip.height + 1)
    await rounds(busy)
    assert busy.replicator.current


async def test_a_starting_node_counts_as_caught_up_once_peers_announce_their_heights(
    chain: Chain, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(replication, "PAUSE_S", 3_600.0)
    starting = Node({}, 1, chain)
    starting.replicator._tips.clear()
    chain.anchor(1, sealed(1))
    running = asyncio.create_task(starting.replicator.run())
    try:
        await asyncio.sleep(0.05)
        assert not starting.replicator.current
        for key in KEYS:
            starting.replicator.tip_claimed(key, chain.tip.height)
        async with asyncio.timeout(10):
            while not starting.replicator.current:  # noqa: ASYNC110 - nobody is told
                await asyncio.sleep(0.01)
    finally:
        running.cancel()
        await asyncio.gather(running, return_exceptions=True)


async def test_an_observer_with_only_observer_peers_counts_as_caught_up_after_a_new_block(
    chain: Chain, nodes: list[Node]
) -> None:
    alone = Node({}, 1, chain)
    alone.replicator._tips.clear()
    chain.time_ms = NOW_MS + CLOCKS_APART_MS_MAX
    await rounds(alone)
    assert not alone.replicator.current
    chain.time_ms += 1
    await rounds(alone)
    assert alone.replicator.current


async def test_an_erasure_is_attested_once_the_bytes_have_left_the_disk(
    chain: Chain, nodes: list[Node], monkeypatch: pytest.MonkeyPatch
) -> None:
    author, stranger = nodes[1], nodes[2]
    author.put(sealed(1))
    chain.anchor(1, sealed(1))
    chain.erase(of_record(1, sealed(1)))
    await rounds(author, stranger)
    assert (author.owed.pending_ids(), stranger.owed.pending_ids()) == ([ERASURE], [])
    assert (author.eraser.unattested, stranger.eraser.unattested) == (1, 0)
    submitter = author.submitter
    with monkeypatch.context() as patched:
        patched.setattr(MemoryKV, "purge", lambda self, prefixes: False)  # somebody reads
        await author.eraser.round()
    assert submitter.submitted == []
    author.cleared = 0
    await author.eraser.round()
    assert [one.name for one in submitter.submitted] == ["erasure.attest"]
    assert author.cleared == 1
    assert author.owed.pending_ids() == []
    assert author.eraser.unattested == 0
    await author.eraser.round()
    assert len(submitter.submitted) == 1


async def test_every_institution_erases_a_whole_patient_from_its_database_even_after_an_outage(
    chain: Chain, nodes: list[Node]
) -> None:
    """The stranger holds no record and owes no attestation."""
    faults, erased = [Refused("database.unreachable")] * 2, []

    def erase_patient(patient: bytes) -> None:
        if faults:
            raise faults.pop()
        erased.append(patient)

    both = author, stranger = nodes[1:3]
    for node in both:
        node.eraser._erase_patient = erase_patient
    chain.erase(of_patient())
    await rounds(*both)
    for node in both:
        await node.eraser.round()
    assert (erased, author.submitter.submitted) == ([], [])
    assert stranger.eraser.problem.startswith("database.unreachable")
    for node in both * 2:
        await node.eraser.round()
    assert erased == [PATIENT, PATIENT]
    assert [len(node.submitter.submitted) for node in both] == [1, 0]


@pytest.mark.parametrize("error", [KeyError("bug"), Refused("database.damaged")], ids=repr)
async def test_a_patient_whose_erasure_fails_holds_up_no_other(
    chain: Chain, nodes: list[Node], error
) -> None:
    author, other_patient, erased = nodes[1], b"o" * 16, []
    faults = {other_patient: error}

    def erase_patient(patient: bytes) -> None:
        if patient in faults:
            raise faults.pop(patient)
        erased.append(patient)

    author.eraser._erase_patient = erase_patient
    chain.erase(msgspec.structs.replace(of_patient(), erasure=bytes(16), patient=other_patient))
    chain.erase(of_patient())
    await rounds(author)
    with pytest.raises(KeyError) if isinstance(error, KeyError) else nullcontext():
        await author.eraser.round()
    assert (erased, len(author.submitter.submitted), author.eraser.unattested) == ([PATIENT], 1, 1)
    await author.eraser.round()
    assert erased == [PATIENT, other_patient]


def test_erasures_are_applied_again_to_a_restored_database(chain: Chain, database) -> None:
    journal, other = IntakeJournal(database), b"o" * 16
    for account in (PATIENT, other):
        journal.note_known(KnownPerson(account, account.hex()))
    chain.erase(of_patient())
    assert [reapply_erasures(database, chain, b"i" * 16) for _ in range(2)] == [1, 1]
    assert (journal.person(PATIENT), journal.person(other)) == (None, other.hex())


def test_a_restore_erases_the_copies_of_erased_records_again(chain: Chain, database, monkeypatch) -> None:
    calls = []

    def erase_copies(transaction, patient, is_erased):
        calls.append((patient, [is_erased(number.to_bytes(16, "big")) for number in (1, 2)]))

    hooks = PrivacyHooks(erase=None, export=None, account=None, erase_copies=erase_copies)
    monkeypatch.setattr(plugins, "privacy_hooks", lambda: {"messages": hooks})
    for number in (1, 2):
        chain.anchor(number, b"envelope")
    chain.erase(of_record(1, b"envelope"))
    assert reapply_erasures(database, chain, b"i" * 16) == 0
    assert calls == [(PATIENT, [True, False])]


def test_a_migration_erases_the_patients_that_an_earlier_release_kept(chain, database, monkeypatch):
    journal = IntakeJournal(database)
    journal.note_known(KnownPerson(PATIENT, PATIENT.hex()))
    chain.erase(of_patient())
    wallet_path(database.config).touch()
    monkeypatch.setattr(database_commands, "wallet_of", lambda config: database.wallet)
    monkeypatch.setattr(disk, "open_chain", lambda config: nullcontext(chain))
    _, _, deleted_rows = database_commands.migrate_database(database.config)
    assert journal.person(PATIENT) is None
    assert list(deleted_rows.values()) == [2]
    assert database_commands.migrate_database(database.config)[2] == {}


async def test_a_failed_attestation_stays_pending_until_the_ledger_has_it(
    chain: Chain, nodes: list[Node]
) -> None:
    author = nodes[1]
    author.put(sealed(1))
    chain.anchor(1, sealed(1))
    chain.erase(of_record(1, sealed(1)))
    await rounds(author)
    submitter = author.submitter
    submitter.code = "rpc.timeout"
    await author.eraser.round()
    assert (author.owed.pending_ids(), author.eraser.problem_code) == ([ERASURE], "rpc.timeout")
    codes_while_waiting = []

    async def submit(_operation):
        codes_while_waiting.append(author.eraser.problem_code)
        return "rpc.timeout"

    submitter.submit = submit
    await author.eraser.round()
    chain.attest(ERASURE, submitter.institution)  # it was decided after all
    await author.eraser.round()
    assert (codes_while_waiting, author.eraser.problem_code) == (["rpc.timeout"], "")
    assert (len(submitter.submitted), author.owed.pending_ids()) == (1, [])


async def test_without_an_institutions_wallet_nothing_is_attested(chain: Chain, nodes: list[Node]) -> None:
    author = nodes[1]
    author.put(sealed(1))
    chain.anchor(1, sealed(1))
    chain.erase(of_record(1, sealed(1)))
    await rounds(author)
    author.eraser._submitter = None
    await author.eraser.round()
    assert (author.submitter.submitted, author.owed.pending_ids()) == ([], [ERASURE])


async def test_applying_an_erasure_is_idempotent_and_its_pending_attestation_survives_a_crash(
    chain: Chain, nodes: list[Node]
) -> None:
    author = nodes[1]
    author.put(sealed(1))
    chain.anchor(1, sealed(1))
    chain.erase(of_record(1, sealed(1)))
    await rounds(author)
    author.eraser.apply(of_record(1, sealed(1)))
    assert author.vault.totals().envelopes == 0
    assert author.owed.pending_ids() == [ERASURE]
    again = type(author.owed)(author.store.crash())
    assert again.pending_ids() == [ERASURE]


async def test_a_chain_that_began_with_a_snapshot_applies_the_erasures_in_its_state(
    chain: Chain, nodes: list[Node]
) -> None:
    author = nodes[1]
    digests = [author.put(sealed(number)) for number in (1, 2, 3)]
    for number in (1, 2, 3):
        chain.anchor(number, sealed(number))
    await rounds(author)
    chain.erase(of_record(1, sealed(1)))
    events, chain._events = chain._events, []
    chain.base = len(events)
    recall_erasures(chain, author.eraser)  # type: ignore[arg-type]
    assert [author.vault.has(digest) for digest in digests] == [False, True, True]
    assert author.owed.pending_ids() == [ERASURE]
    # What is erased later covers what was anchored before the snapshot.
    for number in (2, 3):
        record = records.RECORDS.get(chain.state, number.to_bytes(16, "big"))
        assert record is not None
        author.index.follow_state(
            [AnchoredInState(record.envelope, number.to_bytes(16, "big"), COMPARTMENT, 5)]
        )
    chain.erase(of_patient())
    author.eraser.apply(of_patient())
    assert author.vault.totals().envelopes == 0


async def test_the_sweep_deletes_an_erased_envelope_whose_event_was_missed(
    chain: Chain, nodes: list[Node]
) -> None:
    author = nodes[1]
    digest = author.put(sealed(1))
    chain.anchor(1, sealed(1))
    await rounds(author)
    chain.erase(of_record(1, sealed(1)))
    chain._events.pop()
    await rounds(author)
    assert not author.vault.has(digest)
    assert author.vault.erased(digest)


async def test_erased_data_is_scrubbed_from_disk_at_once_and_other_deleted_data_later(
    chain: Chain, nodes: list[Node]
) -> None:
    """What was collected or replaced leaves the disk by and by: a busy vault is not written anew all the time."""
    author = nodes[1]
    author.put(sealed(1))
    author.put(sealed(2))
    chain.anchor(1, sealed(1))
    await rounds(author)
    author.eraser.settle()  # at the start, for what a crash may have left
    author.vault.forget([envelope_digest(sealed(2))])
    for _ in range(2, erasing.IDLE_ROUNDS):
        author.eraser.settle()
    assert unscrubbed(author.store)
    author.eraser.settle()
    assert not unscrubbed(author.store)
    author.put(sealed(2))
    author.vault.forget([envelope_digest(sealed(2))])
    chain.erase(of_record(1, sealed(1)))
    await rounds(author)
    assert unscrubbed(author.store)
    author.eraser.settle()
    assert not unscrubbed(author.store)


async def test_scrubbing_erased_data_is_retried_if_the_store_is_unavailable(
    chain: Chain, nodes: list[Node], monkeypatch: pytest.MonkeyPatch
) -> None:
    author = nodes[1]
    author.put(sealed(1))
    chain.anchor(1, sealed(1))
    chain.erase(of_record(1, sealed(1)))
    await rounds(author)

    for code in ("vault.unavailable", "patients.directory_unusable"):

        def away(code: str = code) -> bool:
            raise Refused(code)

        with monkeypatch.context() as patched:
            patched.setattr(author.vault, "scrub", away)
            await author.eraser.round()
            assert unscrubbed(author.store)
    await author.eraser.round()
    assert not unscrubbed(author.store)


async def test_an_envelope_that_was_never_stored_leaves_nothing_to_scrub(
    chain: Chain, nodes: list[Node]
) -> None:
    custodian, author = nodes[:2]
    chain.anchor(1, sealed(1))
    await rounds(author, custodian, custodian)
    assert custodian.asked > 0
    assert not unscrubbed(custodian.store)
