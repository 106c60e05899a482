"""What an institution records is whole or not there, and whatever was cut off can be begun again."""

from __future__ import annotations

from collections.abc import AsyncIterator
from typing import Any, cast

import pytest
from hypothesis import given, strategies as st

from consilium.cli.identity.enrolment import enrolment_phrase
from consilium.client import session
from consilium.client.custody import fanout
from consilium.client.operations.records import records as recording
from consilium.client.operations.records.records import Payload
from consilium.client.rpc import RpcClient
from consilium.client.wallet import Wallet
from consilium.contracts.kernel.classes import (
    CLASSES,
    GENERAL,
    HIV,
    PSYCHIATRY,
)
from consilium.contracts.people import identity
from consilium.contracts.records import records
from consilium.ledger import codec
from consilium.ledger.errors import Refused
from consilium.storage import schema
from consilium.storage.chain import Place
from consilium.testkit.memory.chain import wallet_of
from consilium.testkit.memory.network import HEADER, MemoryNetwork, empty_network, note


class Crash(Exception):
    """The program ends here."""


@pytest.fixture
async def care() -> AsyncIterator[MemoryNetwork]:
    async with empty_network() as made:
        yield made


@pytest.fixture
async def admitted(care: MemoryNetwork) -> MemoryNetwork:
    await care.admit_petra()
    return care


def request_of(care: MemoryNetwork, wallet: Wallet, encryption_key: bytes) -> dict[str, str]:
    digest = identity.enrolment_digest(
        chain_id=care.north.chain_id,
        sponsor=care.north.identity,
        kind="patient",
        key=wallet.signing.public,
        encryption_key=encryption_key,
    )
    fields = {
        "key": wallet.signing.public,
        "encryption_key": encryption_key,
        "proof": wallet.signing.sign(digest),
    }
    return {name: value.hex() for name, value in fields.items()}


async def test_a_request_with_the_wrong_role_commits_no_transaction(care: MemoryNetwork) -> None:
    request = request_of(care, care.petra, care.petra.encryption_public)
    height = (await care.north.rpc.status())["height"]
    with pytest.raises(Refused, match="expected the role practitioner") as refused:
        await recording.enrol_signed(care.north, request, "practitioner")
    assert "--role" in refused.value.entry.remedy
    assert (await care.north.rpc.status())["height"] == height


async def test_only_the_same_valid_request_can_be_repeated(care: MemoryNetwork) -> None:
    request = request_of(care, care.petra, care.petra.encryption_public)
    for phrase in ("is enrolled", "was already enrolled"):
        assert await enrolment_phrase(care.north, request) == phrase
        assert await recording.enrol_signed(care.north, request) == care.petra.identity
    with pytest.raises(Refused, match=r"identity\.bad_proof"):
        await recording.enrol_signed(care.north, request | {"proof": "00" * 64})
    other_request = request_of(care, care.petra, Wallet.create("other").encryption_public)
    with pytest.raises(Refused, match="has another encryption key"):
        await recording.enrol_signed(care.north, other_request)


def code_of(refused: pytest.ExceptionInfo[Refused]) -> str:
    return refused.value.code


def payloads(count: int, size: int = 20) -> list[Payload]:
    return [Payload(note("p", index)[:size], HEADER) for index in range(count)]


async def visible(care: MemoryNetwork, patient: bytes) -> list[bytes]:
    """The patient's records that a reader could be allowed to see."""
    store = care.node.executor.store
    found = []
    for _, event in store.events_of(patient, Place(-1, -1), 10_000):
        if event.kind == records.ANCHORED.name:
            anchored = codec.decode(event.data, records.Anchored, 1 << 16)
            if records.visible_record(store.state, anchored.record) is not None:
                found.append(anchored.record)
    return found


# --- enrolling ------------------------------------------------------------------------------------------------------


async def test_enrolling_twice_succeeds(care: MemoryNetwork) -> None:
    doctor = wallet_of("doctor")
    for _ in range(2):
        assert await recording.enrol(care.north, "practitioner", doctor) == doctor.identity
    known = await care.north.identity_of(doctor.identity)
    assert (known.kind, known.sponsor, known.encryption_key) == (
        "practitioner",
        care.north.identity,
        doctor.encryption_public,
    )


async def test_an_identity_enrolled_by_another_institution_cannot_be_enrolled(care: MemoryNetwork) -> None:
    doctor = wallet_of("doctor")
    await recording.enrol(care.north, "practitioner", doctor)
    for who, kind in ((care.south, "practitioner"), (care.north, "patient")):
        with pytest.raises(Refused) as refused:
            await recording.enrol(who, kind, doctor)  # type: ignore[arg-type]
        assert code_of(refused) == "identity.key_taken"


async def test_an_enrolment_proves_possession_of_the_key_for_this_sponsor(care: MemoryNetwork) -> None:
    doctor = wallet_of("doctor")
    norths = recording.enrolment(care.north, "practitioner", doctor)
    with pytest.raises(Refused) as refused:
        await care.south.submit([norths])
    assert code_of(refused) == "identity.bad_proof"
    assert await care.south.state(identity.IDENTITIES, doctor.identity) is None


# --- opening compartments -------------------------------------------------------------------------------------------


async def open_for(care: MemoryNetwork, patient: Wallet, saved: list[Wallet]) -> Wallet:
    return await recording.open_compartments(
        care.session(patient), patient, care.harness.wallets[0].identity, saved.append
    )


async def test_every_category_gets_a_compartment_whose_secret_is_in_the_wallet(care: MemoryNetwork) -> None:
    patient = wallet_of("paul")
    await recording.enrol(care.north, "patient", patient)
    saved: list[Wallet] = []
    opened = await open_for(care, patient, saved)
    state = await care.north.state(records.PATIENTS, patient.identity)
    assert state is not None
    assert len(state.compartments) == len(CLASSES)
    assert sorted(kept.compartment for kept in opened.compartments) == state.compartments
    assert [one.compartments for one in saved] == [opened.compartments]
    general, number, epoch = await recording.general_compartment(care.north, patient.identity)
    secret = opened.compartment_secret(general, number)
    assert secret is not None
    assert epoch.point == secret.point
    assert care.custodian.compartments == len(CLASSES)


async def test_each_custodian_is_looked_up_once_for_all_shares(
    admitted: MemoryNetwork, monkeypatch: pytest.MonkeyPatch
) -> None:
    patient, asked = admitted.patient, []
    states = patient.states

    def noting_states(table, keys, **options):
        asked.extend(keys if table is identity.IDENTITIES else ())
        return states(table, keys, **options)

    monkeypatch.setattr(patient, "states", noting_states)
    assert (
        await recording.deliver_shares(patient, admitted.petra, {admitted.north.identity: admitted.rpc}) == ()
    )
    assert admitted.north.identity in asked
    assert len(asked) == len(set(asked))


async def test_compartments_are_not_published_before_their_secrets_are_saved(care: MemoryNetwork) -> None:
    """A crash while the wallet is being saved: nothing is on the chain, and it can be begun again."""
    patient = wallet_of("paul")
    await recording.enrol(care.north, "patient", patient)

    def crash(wallet: Wallet) -> None:
        raise Crash

    with pytest.raises(Crash):
        await recording.open_compartments(care.session(patient), patient, care.north.identity, crash)
    assert await care.north.state(records.PATIENTS, patient.identity) is None
    await open_for(care, patient, [])


@pytest.mark.parametrize("at", range(12))
async def test_creating_compartments_resumes_after_a_crash(care: MemoryNetwork, at: int) -> None:
    """Cut off at any call to the node, with the wallet as it was saved last, and begun again."""
    patient = wallet_of("paul")
    await recording.enrol(care.north, "patient", patient)
    saved = [patient]
    calls = 0

    def cut(method: str) -> None:
        nonlocal calls
        calls += 1
        if calls == 1 + 3 * at:
            raise Crash

    whole, care.rpc._called = care.rpc._called, cut  # type: ignore[method-assign]
    try:
        await open_for(care, patient, saved)
    except Crash:
        care.rpc._called = whole  # type: ignore[method-assign]
        await care.tick()
        await open_for(care, saved[-1], saved)
    else:
        care.rpc._called = whole  # type: ignore[method-assign]
    general, number, epoch = await recording.general_compartment(care.north, patient.identity)
    secret = saved[-1].compartment_secret(general, number)
    assert secret is not None
    assert epoch.point == secret.point
    assert care.custodian.compartments == len(CLASSES)


# --- importing ------------------------------------------------------------------------------------------------------


async def test_an_import_is_one_bundle_in_the_order_of_the_payloads(admitted: MemoryNetwork) -> None:
    progress: list[tuple[int, int]] = []
    imported = await recording.import_records(
        admitted.north,
        admitted.petra.identity,
        payloads(5),
        lambda done, total: progress.append((done, total)),
    )
    assert await visible(admitted, admitted.petra.identity) == list(imported.records)
    assert len(set(imported.records)) == 5
    await admitted.tick()
    for position, identifier in enumerate(imported.records):
        record = await admitted.north.state(records.RECORDS, identifier)
        assert record is not None
        assert (record.position, record.author, record.compartment) == (
            position,
            admitted.north.identity,
            imported.compartment,
        )
        assert await admitted.service.get_envelope(record.envelope)
    assert progress[0][0] == 5
    assert progress[-1] == (10, 10)
    assert [done for done, _ in progress] == sorted(done for done, _ in progress)


async def test_no_byte_of_a_payload_reaches_chain_or_vault_in_the_clear(admitted: MemoryNetwork) -> None:
    secret = b"a canary that must not be found anywhere"
    await recording.import_records(
        admitted.north, admitted.petra.identity, [Payload(secret, HEADER), Payload(secret, HEADER)]
    )
    for kv in (admitted.node.executor.store._store, admitted.service._custody.vault._store):  # type: ignore[attr-defined]
        assert all(secret not in value for _, value in kv.iterate(b""))
        assert all(HEADER.media_type.encode() not in value for _, value in kv.iterate(b""))


@pytest.mark.integration
@pytest.mark.parametrize("at", range(10))
async def test_an_interrupted_import_leaves_nothing_visible_and_can_be_repeated(
    admitted: MemoryNetwork, monkeypatch: pytest.MonkeyPatch, at: int
) -> None:
    monkeypatch.setattr(session, "SLICE_OPERATIONS_MAX", 3)
    monkeypatch.setattr(recording, "ENVELOPES_PER_CALL_MAX", 3)
    calls: list[str] = []

    def cut(method: str) -> None:
        calls.append(method)
        if method in ("put_envelopes", "submit", "wait") and calls.count(method) > at // 3:
            kinds = ("put_envelopes", "submit", "wait")
            if method == kinds[at % 3]:
                raise Crash

    whole, admitted.rpc._called = admitted.rpc._called, cut  # type: ignore[method-assign]
    finished = False
    try:
        await recording.import_records(admitted.north, admitted.petra.identity, payloads(8))
        finished = True
    except Crash:
        pass
    admitted.rpc._called = whole  # type: ignore[method-assign]
    await admitted.tick()
    seen = await visible(admitted, admitted.petra.identity)
    # The last word may have reached the ledger though its answer was lost: then it is all there.
    assert len(seen) in ((8,) if finished else (0, 8))
    again = await recording.import_records(admitted.north, admitted.petra.identity, payloads(8))
    assert (await visible(admitted, admitted.petra.identity))[len(seen) :] == list(again.records)


async def test_envelopes_are_stored_before_they_are_anchored(admitted: MemoryNetwork) -> None:
    admitted.rpc.calls.clear()
    await recording.import_records(admitted.north, admitted.petra.identity, payloads(3))
    calls = admitted.rpc.calls
    assert calls.index("put_envelopes") < calls.index("submit")
    vault: Any = admitted.service._custody.vault
    assert vault._store.unsynced_writes == 0


async def test_other_vaults_get_envelopes_in_full_batches_before_any_anchor(
    admitted: MemoryNetwork, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(recording, "ENVELOPES_PER_CALL_MAX", 3)
    given_at_once: list[int] = []

    class Other:
        async def put_envelopes(self, envelopes: list[bytes]) -> None:
            assert "submit" not in admitted.rpc.calls
            given_at_once.append(len(envelopes))

    place = await recording.place_for(admitted.north, admitted.petra.identity)
    shared = place._replace(custodians=(*place.custodians, admitted.south.wallet.encryption_public))

    async def places(*given: Any, **options: bool):
        return place, {(GENERAL,): place, (HIV,): shared}

    monkeypatch.setattr(recording, "_encryption_targets", places)
    mixed = [*payloads(2), Payload(b"x", HEADER, (HIV,))] * 5
    admitted.rpc.calls.clear()
    await recording.import_records(
        admitted.north, admitted.petra.identity, mixed, vaults=[cast(RpcClient, Other())]
    )
    assert given_at_once == [3, 2]


async def test_an_error_from_a_vault_stops_the_import(admitted: MemoryNetwork) -> None:
    admitted.rpc.fail["put_envelopes"] = [Refused("vault.oversized")]
    with pytest.raises(Refused):
        await recording.import_records(admitted.north, admitted.petra.identity, payloads(2))
    assert await visible(admitted, admitted.petra.identity) == []


async def test_an_invalid_import_is_refused_before_anything_is_stored(admitted: MemoryNetwork) -> None:
    nobody = wallet_of("nobody").identity
    sensitive = [Payload(b"x", HEADER, (HIV, PSYCHIATRY))]
    for patient, given_payloads, code in (
        (admitted.petra.identity, [], "records.bundle_too_large"),
        (admitted.petra.identity, payloads(1) * (records.BUNDLE_RECORDS_MAX + 1), "records.bundle_too_large"),
        (nobody, payloads(1), "records.unknown_compartment"),
        (admitted.petra.identity, sensitive, "records.class_map_missing"),
    ):
        admitted.rpc.calls.clear()
        with pytest.raises(Refused) as refused:
            await recording.import_records(admitted.north, patient, given_payloads)
        assert code_of(refused) == code
        assert "put_envelopes" not in admitted.rpc.calls
    assert list(admitted.service._custody.vault._store.iterate(schema.ENVELOPE)) == []  # type: ignore[attr-defined]


@given(st.lists(st.integers(0, 9), max_size=40), st.integers(1, 12), st.integers(1, 7))
def test_payload_groups_keep_their_order_and_respect_the_limits(
    sizes: list[int], bytes_max: int, count_max: int
) -> None:
    with pytest.MonkeyPatch.context() as patch:
        patch.setattr(recording, "ENVELOPE_CALL_BYTES", bytes_max)
        patch.setattr(recording, "ENVELOPES_PER_CALL_MAX", count_max)
        given_payloads = [Payload(bytes(size), HEADER) for size in sizes]
        groups = recording._group_payloads(given_payloads)
    assert [one for group in groups for one in group] == given_payloads
    for group in groups:
        assert 1 <= len(group) <= count_max
        assert len(group) == 1 or sum(len(one.raw) for one in group) <= bytes_max


class Behind:
    """A custodian's node that is behind for so many calls."""

    def __init__(self, calls: int, code: str = "vault.behind") -> None:
        self.left, self.code = calls, code
        self.taken: list[bytes] = []

    async def deposit_share(self, parcel: bytes, *more: bytes) -> None:
        if self.left:
            self.left -= 1
            raise Refused(self.code)
        self.taken += [parcel, *more]

    async def wait(self, transaction: bytes, timeout_s: float, certified: bool) -> None:
        self.left = 0


async def test_shares_are_sent_again_after_a_custodian_has_certified_their_compartments() -> None:
    parcels = [bytes([number]) for number in range(20)]
    lagging = Behind(5, "custodian.not_ours")
    await fanout.deposit(cast(RpcClient, lagging), parcels, bytes(32))
    assert lagging.taken == parcels


async def test_a_node_of_an_earlier_release_gets_one_share_per_call(monkeypatch: pytest.MonkeyPatch) -> None:
    taken = []

    async def call(method, params, kind, privileged):
        if "more" in params:
            raise Refused("rpc.invalid_params")
        taken.append(params["parcel"])

    client = RpcClient("http://127.0.0.1:1")
    monkeypatch.setattr(client, "_call", call)
    await client.deposit_share(b"a", b"b", b"c")
    assert taken == [b"a", b"b", b"c"]


async def test_a_share_deposit_is_retried_while_the_custodian_catches_up(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    monkeypatch.setattr(fanout, "DEPOSIT_RETRY", fanout.DEPOSIT_RETRY._replace(first_s=0.0))
    late = Behind(fanout.DEPOSIT_RETRY.attempts - 1)
    await fanout.deposit(cast(RpcClient, late), [b"parcel"])
    assert late.taken == [b"parcel"]
    for refusing in (Behind(fanout.DEPOSIT_RETRY.attempts), Behind(1, "custodian.disabled")):
        with pytest.raises(Refused) as refused:
            await fanout.deposit(cast(RpcClient, refusing), [b"parcel"])
        assert code_of(refused) == refusing.code
        assert refusing.taken == []
