"""Two accounts of one person: linked by who may, found by who may read, with the denials of both, and parted again."""

from __future__ import annotations

import asyncio
from collections.abc import AsyncIterator
from dataclasses import dataclass

import msgspec
import pytest

from consilium.appkit.cli.output import Report
from consilium.cli.patients import linked_erasure
from consilium.client.linking import document
from consilium.client.linking.document import Link
from consilium.client.operations.charts import (
    access,
    charts,
    erasure,
    linked_denials,
    linking,
    moving,
    patient_data,
    unlinking,
)
from consilium.client.operations.charts.linking import LocalAccount
from consilium.client.operations.consent import consent, representation, treatment
from consilium.client.operations.identity import keys, managed
from consilium.client.operations.network import history
from consilium.client.operations.records import records
from consilium.client.operations.records.records import Payload
from consilium.client.rpc.disclosure_log import MergedAccount
from consilium.client.rpc.values import Hex16
from consilium.client.session import Session
from consilium.client.wallet import Wallet
from consilium.client.wallet.managed import ManagedWallet
from consilium.contracts.kernel.classes import GENERAL, HIV, PSYCHIATRY
from consilium.contracts.people import choices
from consilium.contracts.records import records as entries
from consilium.ledger.errors import Refused
from consilium.node.membership.keys.renewal_store import NewKeys
from consilium.testkit.memory.chain import wallet_of
from consilium.testkit.memory.network import HEADER, MemoryNetwork, empty_network, note
from tests.support.quantum_chain import break_keys, chain_of, confirms_link, copied_denial_id

pytestmark = [pytest.mark.integration, pytest.mark.extended]

DAY_MS = 24 * 60 * 60 * 1000


@dataclass
class Two:
    """`ada` was enrolled by the north, `eve` by the south: one person."""

    care: MemoryNetwork
    ada: Wallet
    eve: Wallet

    def of(self, wallet: Wallet) -> Session:
        return self.care.session(wallet)

    async def link(self) -> Link:
        linked = await linking.link(self.care.north, self.ada, self.eve, "came with both cards")
        await self.care.tick()
        return linked

    async def deny(self, wallet: Wallet, whom: Session, *classes: int) -> bytes:
        """For ten days, all classes or these."""
        return await self._grant(wallet, whom, "deny", classes)

    async def permit(self, wallet: Wallet, whom: Session, *classes: int) -> bytes:
        return await self._grant(wallet, whom, "permit", classes or (GENERAL,))

    async def _grant(self, wallet: Wallet, whom: Session, effect: str, classes: tuple[int, ...]) -> bytes:
        class_map = await records.class_map_from(self.care.north, wallet)
        now_ms = self.care.node.clock.wall_ms
        identifier, _ = await consent.grant(
            self.of(wallet),
            whom.identity,
            ["TREAT"],
            not_before_ms=now_ms - 1,
            not_after_ms=now_ms + 10 * DAY_MS,
            compartments=sorted(class_map.compartment(code) for code in classes) or None,
            effect=effect,  # type: ignore[arg-type]
        )
        await self.care.tick()
        return identifier

    async def keep_up(self) -> None:
        for one, other in ((self.ada, self.eve), (self.eve, self.ada)):
            await linked_denials.keep_up(self.of(one), other.identity, other)
        await self.care.tick()

    async def basis(self, wallet: Wallet, reader: Session, code: int = GENERAL) -> str:
        """On what the ledger decides for a reader of a class."""
        class_map = await records.class_map_from(self.care.north, wallet)
        asked = await access.request(reader, "TREAT", compartments=[class_map.compartment(code)])
        return asked.decision.verdicts[0].basis

    async def found(self, wallet: Wallet) -> list[document.VerifiedLink]:
        """The links that whoever reads the chart finds."""
        opened = []
        for line in await history.records_of(self.care.rpc, wallet.identity):  # type: ignore[arg-type]
            known = await self.care.north.state(entries.RECORDS, line.record)
            assert known is not None
            if line.visible:
                author = self.care.north if known.author == self.care.north.identity else self.care.south
                opened.append(await moving.open_own(author, line.record, known))
        return await linking.found(self.care.north, opened)


@pytest.fixture
async def two() -> AsyncIterator[Two]:
    async with empty_network() as care:
        made = []
        for name, hospital in (("ada", care.north), ("eve", care.south)):
            wallet = wallet_of(name)
            await records.enrol(hospital, "patient", wallet)
            made.append(
                await records.open_compartments(
                    care.session(wallet), wallet, care.north.identity, lambda wallet: None
                )
            )
        await care.tick()
        yield Two(care, *made)


def refused(code: str) -> pytest.RaisesExc[Refused]:
    return pytest.RaisesExc(Refused, check=lambda refusal: refusal.code == code)


# --- linking --------------------------------------------------------------------------------------------------------


async def test_a_reader_of_one_chart_learns_of_the_linked_account(two: Two) -> None:
    await two.link()
    for one, other in ((two.ada, two.eve), (two.eve, two.ada)):
        (known,) = await two.found(one)
        assert (known.other, known.stands, known.link.reason) == (
            other.identity,
            True,
            "came with both cards",
        )
        assert [linked.account for linked in await linking.links_of(two.care.north, one)] == [other.identity]


async def test_protected_accounts_are_linked_and_share_denials_only_with_their_institutions_keys(
    two: Two,
) -> None:
    await two.deny(two.eve, two.care.west)
    paired_wallets = []
    for wallet, hospital in ((two.ada, two.care.north), (two.eve, two.care.south)):
        await managed.opt_in(hospital)
        await managed.protect(hospital, wallet)
        paired_wallets.append(ManagedWallet(wallet, hospital.wallet))
    with refused("managed.countersignature_needed"):
        await two.link()
    assert not any(link.stands for link in await two.found(two.ada) + await two.found(two.eve))
    two.ada, two.eve = paired_wallets
    await two.link()
    assert [link.other for link in await two.found(two.ada)] == [two.eve.identity]
    assert await two.basis(two.ada, two.care.west) == await two.basis(two.eve, two.care.west) == "denied"


async def test_the_records_that_link_two_accounts_have_a_confirmed_write_authorisation(two: Two) -> None:
    """The north has no reason to write into a chart of the south's, but that the patient is there."""
    await two.link()
    for wallet in (two.ada, two.eve):
        (line,) = await history.records_of(two.care.rpc, wallet.identity)  # type: ignore[arg-type]
        assert line.written is not None
        assert line.written.is_confirmed


async def test_no_transaction_refers_to_both_accounts(two: Two, monkeypatch: pytest.MonkeyPatch) -> None:
    """What the chain has of one account shares no id with what it has of the other."""
    await two.deny(two.ada, two.care.west)
    sent: list[bytes] = []
    submit = two.care.rpc.submit

    async def submitted(transactions: list[bytes]) -> object:
        sent.extend(transactions)
        return await submit(transactions)

    monkeypatch.setattr(two.care.rpc, "submit", submitted)
    linked = await two.link()
    ids = []
    for wallet in (two.ada, two.eve):
        opened = await two.care.north.state(entries.PATIENTS, wallet.identity)
        half = linked.half(wallet.identity)
        assert opened is not None
        assert half is not None
        ids.append({wallet.identity, half.record, half.end, *opened.compartments})
    assert len(sent) >= 3
    for raw in sent:
        assert not all(any(one in raw for one in of_account) for of_account in ids)


async def test_linking_again_changes_nothing(two: Two) -> None:
    await two.deny(two.ada, two.care.west)
    await two.link()
    before = await history.records_of(two.care.rpc, two.ada.identity)  # type: ignore[arg-type]
    consents = await history.consents_of(two.care.rpc, two.eve.identity)  # type: ignore[arg-type]
    await two.link()
    assert await history.records_of(two.care.rpc, two.ada.identity) == before  # type: ignore[arg-type]
    assert await history.consents_of(two.care.rpc, two.eve.identity) == consents  # type: ignore[arg-type]


@pytest.mark.parametrize("at", range(0, 120, 9))
async def test_interrupted_linking_resumes(two: Two, at: int) -> None:
    await two.deny(two.ada, two.care.west)
    calls, called = 0, two.care.rpc._called

    def cut(method: str) -> None:
        nonlocal calls
        calls += 1
        if calls > at:
            raise ConnectionError
        called(method)

    two.care.rpc._called = cut  # type: ignore[method-assign]
    with pytest.raises(ConnectionError):
        await two.link()
    two.care.rpc._called = called  # type: ignore[method-assign]
    await two.care.tick()
    found = [known.stands for known in await two.found(two.ada)]
    assert found in ([], [False], [True])
    await two.link()
    assert [known.stands for one in (two.ada, two.eve) for known in await two.found(one)] == [True, True]
    assert await two.basis(two.eve, two.care.west) == "denied"


async def test_a_link_needs_both_accounts_to_sign_and_record_it(two: Two) -> None:
    north, south, west = two.care.north, two.care.south, two.care.west
    ada, eve = LocalAccount(two.ada, kept=True), LocalAccount(two.eve, kept=True)
    drawn = await linking.propose(north, two.ada.identity, two.eve.identity, "same person")
    # An institution speaks for what it manages, with the wallet that it keeps.
    with refused("links.not_managed"):
        await linking.sign(north, drawn, [eve])
    proposed = await linking.sign(north, drawn, [ada])
    assert proposed.lacks == f"the signature of account {two.eve.identity.hex()}"
    with refused("links.incomplete"):
        await linking.enter(north, proposed, [ada])
    accepted = await linking.sign(south, document.read_link(proposed.to_json()), [eve])
    assert accepted.lacks is None
    await linking.enter(south, accepted, [eve])
    await two.care.tick()
    assert [known.stands for known in await two.found(two.eve)] == [False]
    await linking.enter(north, accepted, [ada])
    await two.care.tick()
    assert [known.stands for one in (two.ada, two.eve) for known in await two.found(one)] == [True, True]
    with refused("links.other_account"):
        await linking.sign(west, drawn, [LocalAccount(wallet_of("another"))])


async def test_linking_two_managed_accounts_needs_a_second_institution(two: Two) -> None:
    """It manages both accounts, as where somebody was enrolled twice: another institution signs too."""
    north = two.care.north
    twice = wallet_of("twice")
    await records.enrol(north, "patient", twice)
    twice = await records.open_compartments(two.of(twice), twice, north.identity, lambda wallet: None)
    await two.care.tick()
    held = [LocalAccount(two.ada, kept=True), LocalAccount(twice, kept=True)]
    drawn = await linking.sign(north, await linking.propose(north, two.ada.identity, twice.identity), held)
    assert drawn.lacks == "the signature of a second institution"
    vouched = await linking.sign(two.care.west, drawn, [])
    assert vouched.lacks is None
    await linking.enter(north, vouched, held)
    await two.care.tick()
    assert [known.other for known in await two.found(twice)] == [two.ada.identity]


async def test_only_the_patient_can_link_an_account_after_claiming_it(two: Two) -> None:
    """The institution may have kept the old wallet: it speaks for nobody any more."""
    north, eve = two.care.north, LocalAccount(two.eve, kept=True)
    taken = await representation.take_over(two.of(two.ada), wallet_of("ada herself"), lambda wallet: None)
    await two.care.tick()
    drawn = await linking.sign(
        two.care.south, await linking.propose(north, two.ada.identity, two.eve.identity), [eve]
    )
    with refused("links.not_managed"):
        await linking.sign(north, drawn, [LocalAccount(two.ada, kept=True)])
    with refused("links.bad_document"):
        await linking.sign(north, drawn, [LocalAccount(two.ada)])
    whole = await linking.sign(north, drawn, [LocalAccount(taken.wallet)])
    assert whole.lacks is None
    forged = msgspec.structs.replace(whole, reason="another reason")
    with refused("links.bad_document"):
        await linking.enter(north, forged, [LocalAccount(taken.wallet)])


async def test_invalid_link_operations_fail_with_their_error_codes(two: Two) -> None:
    north = two.care.north
    with refused("links.one_account"):
        await linking.link(north, two.ada, two.ada)
    with refused("records.not_a_patient"):
        await linking.propose(north, two.ada.identity, north.identity)
    with refused("links.bad_document"):
        await linking.propose(north, two.ada.identity, two.eve.identity, "x" * 501)
    with refused("links.unknown"):
        await unlinking.unlink(north, two.ada, two.eve, {})
    with refused("links.unknown"):
        await linked_denials.keep_up(two.of(two.ada), two.eve.identity)
    third = wallet_of("third")
    await records.enrol(north, "patient", third)
    third = await records.open_compartments(two.of(third), third, north.identity, lambda wallet: None)
    await two.link()
    await linking.link(north, two.eve, third)
    await two.care.tick()
    with refused("links.linked_already"):
        await linking.link(north, two.ada, third)


@pytest.mark.parametrize(
    "raw", [b"", b"{}", b"[" * 9_000, b"\xff", b'{"format": "consilium-account-link"}', b"x" * 20_000]
)
def test_a_malformed_link_document_is_rejected(raw: bytes) -> None:
    with refused("links.bad_document"):
        document.read_link(raw)


def test_a_link_from_a_newer_release_is_reported_as_newer() -> None:
    with refused("codec.newer_version"):
        document.read_link(b'{"format": "consilium-account-link", "version": 2}')


async def test_a_forged_link_document_does_not_link_accounts(two: Two) -> None:
    """Any author may put any document into a chart. Readers believe the accounts' own keys, where they say it."""
    linked = await two.link()
    other = wallet_of("other")
    await records.enrol(two.care.north, "patient", other)
    await records.open_compartments(two.of(other), other, two.care.north.identity, lambda wallet: None)
    await two.care.tick()
    half = linked.half(two.ada.identity)
    assert half is not None
    lies = [
        linked,
        msgspec.structs.replace(linked, accounts=(Hex16(bytes(16)), linked.accounts[1])),
        msgspec.structs.replace(linked, halves=(half,)),
    ]
    for lie in lies:
        payload = Payload(lie.to_json(), document.HEADER)
        await records.import_records(two.care.south, other.identity, [payload])
    await two.care.tick()
    assert await two.found(other) == []


# --- denials --------------------------------------------------------------------------------------------------------


async def test_a_denial_on_either_account_applies_to_both(two: Two) -> None:
    await two.deny(two.ada, two.care.west)
    await two.deny(two.eve, two.care.south, HIV)
    await two.link()
    assert await two.basis(two.eve, two.care.west) == "denied"
    assert await two.basis(two.ada, two.care.south, HIV) == "denied"
    assert await two.basis(two.ada, two.care.south, PSYCHIATRY) == "no-basis"


async def test_linking_does_not_remove_existing_access(two: Two) -> None:
    """And once the permit is revoked, the denial counts where it left a gap."""
    permit = await two.permit(two.eve, two.care.west)
    await two.deny(two.ada, two.care.west)
    await two.deny(two.eve, two.care.south)
    until_ms = two.care.node.clock.wall_ms + DAY_MS
    await treatment.attest(two.care.south, two.ada.identity, until_ms, witness=two.ada)
    await two.care.tick()
    await two.link()
    assert await two.basis(two.ada, two.care.south) == "policy"
    assert await two.basis(two.eve, two.care.west) == "consent"
    assert await two.basis(two.eve, two.care.west, HIV) == "denied"
    await consent.revoke(two.of(two.eve), permit)
    await two.care.tick()
    await two.keep_up()
    assert await two.basis(two.eve, two.care.west) == "denied"


async def test_later_denials_are_copied_and_are_removed_with_the_original(two: Two) -> None:
    await two.permit(two.eve, two.care.west)
    await two.link()
    denial = await two.deny(two.ada, two.care.west)
    await two.keep_up()
    # It is the denial that hides, and not the link.
    assert await two.basis(two.eve, two.care.west) == "denied"
    await consent.revoke(two.of(two.ada), denial)
    await two.care.tick()
    await two.keep_up()
    await two.keep_up()
    assert await two.basis(two.eve, two.care.west) == "consent"
    assert await two.basis(two.ada, two.care.west) == "no-basis"


async def test_a_copied_denial_is_still_found_after_both_patients_keys_are_replaced(two: Two) -> None:
    await two.permit(two.eve, two.care.west)
    await two.link()
    denial = await two.deny(two.ada, two.care.west)
    await two.keep_up()
    renewed = []
    for number, old in enumerate((two.ada, two.eve)):
        renewed.append(NewKeys(bytes([number]) * 32, bytes([number + 2]) * 32, []).added_to(old))
        manager = (await two.care.north.identity_of(old.identity)).sponsor
        (session,) = (one for one in (two.care.north, two.care.south) if one.identity == manager)
        await keys.replace_patient(session, old, renewed[-1], [])
    two = Two(two.care, *renewed)
    await consent.revoke(two.of(two.ada), denial)
    await two.care.tick()
    await two.keep_up()
    assert await two.basis(two.eve, two.care.west) == "consent"


async def test_without_a_category_map_a_sensitive_denial_covers_all_sensitive_records(two: Two) -> None:
    await two.link()
    await two.deny(two.ada, two.care.west, HIV)
    kept = await linked_denials.keep_up(two.of(two.eve), two.ada.identity)
    assert len(kept.granted) == 1
    await two.care.tick()
    assert await two.basis(two.eve, two.care.west, PSYCHIATRY) == "denied"
    assert await two.basis(two.eve, two.care.west) == "no-basis"


# --- parting --------------------------------------------------------------------------------------------------------


async def test_unlinking_requires_assigning_each_new_record_to_an_account(two: Two) -> None:
    care = two.care
    before = await records.import_records(care.north, two.ada.identity, [Payload(note("old", 0), HEADER)])
    await two.deny(two.ada, care.west)
    await two.link()
    await two.permit(two.ada, care.south)
    assert await two.basis(two.ada, care.south) == "consent"
    made = await records.import_records(
        care.north, two.ada.identity, [Payload(note("new", one), HEADER) for one in range(3)]
    )
    await care.tick()
    ada, eve = await unlinking.since(care.north, two.ada, two.eve)
    assert {line.record for line in ada.written} == {*made.records}
    assert before.records[0] not in made.records
    assert [line.reader for line in ada.read] == [care.south.identity]
    assert (eve.read, eve.written) == ((), ())
    stays, goes, also = made.records
    with refused("links.unanswered"):
        await unlinking.unlink(care.north, two.ada, two.eve, {stays: False})
    moved = await unlinking.unlink(care.north, two.ada, two.eve, {stays: False, goes: True, also: True})
    await care.tick()
    assert [(one.old, one.patient, one.is_done) for one in moved] == [
        (goes, two.eve.identity, True),
        (also, two.eve.identity, True),
    ]
    assert [*await two.found(two.ada), *await two.found(two.eve)] == []
    assert await linking.links_of(care.north, two.ada) == []
    assert await two.basis(two.eve, care.west) == "no-basis"
    assert await two.basis(two.ada, care.west) == "denied"
    with refused("links.unknown"):
        await unlinking.since(care.north, two.ada, two.eve)
    # They can be linked again.
    await two.link()
    assert [known.stands for known in await two.found(two.ada)] == [True]


async def test_unlinking_can_keep_the_copied_denials(two: Two) -> None:
    await two.deny(two.ada, two.care.west)
    await two.link()
    await unlinking.unlink(two.care.north, two.ada, two.eve, {}, keep_denials=True)
    await two.care.tick()
    assert await two.basis(two.eve, two.care.west) == "denied"


async def test_either_account_alone_can_end_the_link(two: Two) -> None:
    await two.link()
    await unlinking.unlink(two.care.north, two.ada, two.eve.identity, {})
    await two.care.tick()
    assert await two.found(two.ada) == []
    assert [known.stands for known in await two.found(two.eve)] == [False]


async def test_a_patient_who_claims_an_account_can_find_and_end_its_links(two: Two) -> None:
    """The fresh wallet does not know what follows from the old one: the chart tells."""
    await two.link()
    taken = await representation.take_over(
        two.of(two.ada),
        wallet_of("ada herself"),
        lambda wallet: None,
        custodians={two.care.north.identity: two.care.rpc},  # type: ignore[dict-item]
    )
    await two.care.tick()
    assert await linking.links_of(two.care.north, taken.wallet) == []
    custodians = [two.care.rpc]
    (known,) = await charts.links_in(two.care.north, taken.wallet, custodians)  # type: ignore[arg-type]
    assert known.account == two.eve.identity
    await two.deny(two.eve, two.care.west)
    await linked_denials.keep_up(taken.session, known.account, two.eve, linked=known)
    assert await two.basis(taken.wallet, two.care.west) == "denied"
    (happened,) = await unlinking.since(two.care.north, taken.wallet, two.eve.identity, custodians)  # type: ignore[arg-type]
    assert happened.written == ()
    await unlinking.unlink(two.care.north, taken.wallet, two.eve.identity, {}, custodians=custodians)  # type: ignore[arg-type]
    await two.care.tick()
    assert await charts.links_in(two.care.north, taken.wallet, custodians) == []  # type: ignore[arg-type]
    assert [one.stands for one in await two.found(two.eve)] == [False]


async def test_a_link_ends_even_if_a_legal_hold_retains_its_record(two: Two) -> None:
    await two.link()
    await erasure.hold(
        two.care.north,
        two.ada.identity,
        "legal-obligation",
        not_after_ms=two.care.node.clock.wall_ms + DAY_MS,
    )
    await two.care.tick()
    await unlinking.unlink(two.care.north, two.ada, two.eve, {})
    await two.care.tick()
    assert [known.stands for known in await two.found(two.ada)] == [False]
    assert await linking.links_of(two.care.north, two.ada) == []


@pytest.mark.parametrize("at", range(0, 96, 8))
async def test_interrupted_unlinking_resumes(two: Two, at: int) -> None:
    await two.deny(two.ada, two.care.west)
    await two.link()
    made = await records.import_records(two.care.north, two.ada.identity, [Payload(note("new", 0), HEADER)])
    await two.care.tick()
    calls, called = 0, two.care.rpc._called

    def cut(method: str) -> None:
        nonlocal calls
        calls += 1
        if calls > at:
            raise ConnectionError
        called(method)

    two.care.rpc._called = cut  # type: ignore[method-assign]
    answers = {made.records[0]: True}
    with pytest.raises(ConnectionError):
        await unlinking.unlink(two.care.north, two.ada, two.eve, answers)
    two.care.rpc._called = called  # type: ignore[method-assign]
    await two.care.tick()
    await unlinking.unlink(two.care.north, two.ada, two.eve, answers)
    await two.care.tick()
    assert await linking.links_of(two.care.north, two.eve) == []
    lines = await history.records_of(two.care.rpc, two.eve.identity)  # type: ignore[arg-type]
    assert sum(line.visible for line in lines) == 2  # the record, and the note beside it


@pytest.mark.parametrize("is_old_copy", [True, False])
async def test_private_keys_confirm_a_link_only_from_an_old_copy(two: Two, monkeypatch, is_old_copy) -> None:
    ada_keys, eve_keys = break_keys(two.ada), break_keys(two.eve)

    async def old_ids(*_):
        return [copied_denial_id(eve_keys, ada_keys)]

    await two.link()
    denial = await two.deny(two.ada, two.care.west)
    with monkeypatch.context() as patch:
        if is_old_copy:
            patch.setattr(linked_denials, "_unused_ids", old_ids)
        (copy_id,) = (await linked_denials.keep_up(two.of(two.eve), two.ada.identity)).granted
    assert confirms_link(chain_of(two.care), ada_keys, eve_keys) == is_old_copy
    # Each account recognises the copy without the other's wallet.
    assert (await linked_denials.keep_up(two.of(two.ada), two.eve.identity)).granted == ()
    await consent.revoke(two.of(two.ada), denial)
    await two.care.tick()
    assert (await linked_denials.keep_up(two.of(two.eve), two.ada.identity)).revoked == (copy_id,)


async def test_an_erasure_names_the_linked_account_that_keeps_its_records(two):
    await two.link()
    result = await erasure.request(two.of(two.ada), "consent-withdrawn")
    verdict, _ = result
    assert (verdict.outcome, result.linked_accounts) == ("carried-out", (two.eve.identity,))


@pytest.mark.parametrize("delay_s", [0, 3_600])
async def test_an_erasure_finds_her_own_link_although_the_chart_does_not_open(two, monkeypatch, delay_s):
    async def state(session, slot, *key, **options):
        return "opt-in" if slot is choices.RULE else await read_state(session, slot, *key, **options)

    async def fetch_slice(*_, **__):
        await asyncio.sleep(delay_s)
        raise Refused("vault.unknown")

    await two.link()
    read_state, ada = Session.state, two.of(two.ada)
    monkeypatch.setattr(Session, "state", state)
    monkeypatch.setattr(charts, "_fetch_slice", fetch_slice)
    monkeypatch.setattr(charts, "PROVIDER_LINKS_TIMEOUT_S", 0.1)
    assert await linked_erasure.linked_accounts(ada, two.eve, Report(as_json=True)) == [two.eve.identity]
    result = await erasure.request(ada, "consent-withdrawn")
    assert result[0].outcome == "carried-out"
    assert (result.linked_accounts, result.has_unread_links) == ((two.eve.identity,), True)


@pytest.mark.parametrize("delay_s", [0, 3_600])
async def test_an_erasure_names_the_merged_accounts_unless_the_members_are_too_slow(
    two, monkeypatch, delay_s
):
    async def merged_accounts_of(session):
        await asyncio.sleep(delay_s)
        assert not await patient_data.is_erased(session, session.identity)
        merges = [MergedAccount(two.eve.identity.hex(), 0)]
        return patient_data.Collected(
            {b"north": merges, b"east": merges}, {b"south": Refused("rpc.unreachable")}
        )

    monkeypatch.setattr(erasure, "merged_accounts_of", merged_accounts_of)
    result = await erasure.request(two.of(two.ada), "consent-withdrawn")
    expected = (None, ()) if delay_s else ((two.eve.identity,), (b"south",))
    assert (result[0].outcome, result.merged_accounts, result.unreached_institutions) == (
        "carried-out",
        *expected,
    )
