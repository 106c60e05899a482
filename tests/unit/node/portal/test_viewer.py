"""Roles, blocks and the log apply to lookups at North's portal listener. Dan works for North, and Dora for South."""

from unittest.mock import AsyncMock

import msgspec
import pytest

from consilium.appkit.policy.access import Access
from consilium.client.linking.person import AccountGraph
from consilium.client.rpc.results import Committed, Submission
from consilium.contracts.access import access, accounting
from consilium.contracts.kernel import keys
from consilium.contracts.people import identity
from consilium.contracts.records import records
from consilium.ledger import codec
from consilium.ledger.errors import Refused
from consilium.ledger.execution import EVENT_BYTES_MAX, Event
from consilium.node.portal import lookups
from consilium.node.portal.viewer import Viewer
from consilium.testkit import contracts as kit
from consilium.testkit.contracts import DAN, DORA, NORTH, PAUL, PETRA, SOUTH, WEST
from tests.unit.contracts import care
from tests.unit.node.portal.listener_fixtures import GENERAL, SENSITIVE, Listener, named_in

AUNT = kit.actor("aunt")
CHART = records.PATIENTS.key(PETRA.id).hex()


@pytest.fixture
def listener():
    return Listener()


def block(listener, blocked, patient=PETRA, **scope):
    listener.world.ok(
        patient, kit.granting("block", blocked, patient=patient, effect="deny", purposes=None, **scope)
    )


def log_of(listener, patient=PETRA):
    return [
        (bytes.fromhex(read.reader), read.is_refused)
        for account, read in listener.logged
        if account == patient.id and read.source == "ledger"
    ]


async def test_each_lookup_by_staff_is_in_the_patients_log_but_her_own_is_not(listener):
    listener.world.ok(PETRA, kit.granting("south", SOUTH))
    for caller in (PETRA, DAN, DORA, DAN):
        assert await listener.events(caller, PETRA)
    assert await listener.allows(SOUTH, "state.get", key=CHART)
    assert log_of(listener) == [(DAN.id, False), (DORA.id, False), (SOUTH.id, False)]
    listener.world.time_ms += lookups.PERSON_PERIOD_MS
    assert await listener.allows(DAN, "state.get", key=CHART)
    assert log_of(listener)[3:] == [(DAN.id, False)]


async def test_a_list_of_all_events_is_logged_for_each_patient_and_omits_a_blocker(listener):
    block(listener, DAN, PAUL)
    events = [row.event for row in (await listener.call(DAN, "events.list", limit=1000)).events]
    assert named_in(events) & {PETRA.id, PAUL.id} == {PETRA.id}
    assert (log_of(listener), log_of(listener, PAUL)) == ([(DAN.id, False)], [])


async def test_staff_need_a_role_that_allows_lookups(listener):
    listener.api.staff_access.return_value = Access(())
    for name, params in (("events.list", {"subject": PETRA.id.hex()}), ("state.get", {"key": CHART})):
        with pytest.raises(Refused, match=r"policy\.denied"):
            await listener.call(DAN, name, **params)


async def test_a_blocked_employee_of_the_host_sees_nothing_and_the_attempt_is_logged(listener):
    block(listener, DAN)
    assert not await listener.allows(DAN, "events.list", subject=PETRA.id.hex())
    assert not await listener.allows(DAN, "state.get", key=(keys.TREATING + PETRA.id + WEST.id).hex())
    assert log_of(listener) == [(DAN.id, True)]


@pytest.mark.parametrize("caller", [DAN, NORTH], ids=["practitioner", "institution"])
async def test_a_blocked_host_sees_only_the_records_that_it_wrote(listener, caller):
    listener.world.ok(NORTH, care.attesting(listener.world, institution=NORTH))
    block(listener, NORTH)
    events = await listener.events(caller, PETRA)
    assert named_in(events) == {PETRA.id, NORTH.id}
    assert [event.kind for event in events].count("records.anchored") == 1
    assert not await listener.allows(caller, "state.get", key=(keys.TIES + PETRA.id + WEST.id).hex())


@pytest.mark.parametrize("caller", [DAN, DORA, AUNT], ids=["own staff", "visitor", "relative"])
async def test_a_block_in_a_merged_account_applies_to_every_kind_of_reader(listener, caller):
    listener.world.ok(NORTH, listener.world.enrolment(AUNT, NORTH, "patient"))
    listener.world.ok(PETRA, kit.granting("aunt", AUNT, purposes=["PATRQT"]), kit.granting("south", SOUTH))
    block(listener, caller, PAUL)
    assert await listener.allows(caller, "events.list", subject=PETRA.id.hex())
    listener.graph = AccountGraph({PETRA.id: (PETRA.id, PAUL.id)})
    assert not await listener.allows(caller, "events.list", subject=PETRA.id.hex())
    assert not await listener.allows(caller, "state.get", key=CHART)


@pytest.mark.parametrize(("compartments", "is_allowed"), [(None, False), ([SENSITIVE], True)])
async def test_a_blocked_relative_sees_the_ledger_only_while_she_may_read_some_records(
    listener, compartments, is_allowed
):
    listener.world.ok(NORTH, listener.world.enrolment(AUNT, NORTH, "patient"))
    listener.world.ok(PETRA, kit.granting("aunt", AUNT, purposes=["PATRQT"]))
    block(listener, AUNT, compartments=compartments)
    listener.world.ok(PETRA, care.appointing(PAUL))
    kinds = {event.kind for event in await listener.events(AUNT, PETRA)}
    assert kinds >= {"consent.granted"}
    assert ("representation.appointed" in kinds) == is_allowed
    assert await listener.allows(AUNT, "state.get", key=CHART) == is_allowed


async def test_a_blocked_relative_still_sees_what_she_and_her_ward_have_granted_to_the_blocker(listener):
    listener.world.ok(NORTH, listener.world.enrolment(AUNT, NORTH, "patient"))
    listener.world.ok(PETRA, kit.granting("aunt", AUNT, purposes=["PATRQT"]), care.appointing(PAUL))
    for blocked in (PETRA, PAUL):
        listener.world.ok(
            AUNT,
            kit.granting(f"block {blocked.id.hex()}", blocked, patient=AUNT, effect="deny", purposes=None),
        )
        assert await listener.allows(blocked, "state.get", key=(keys.GRANTS + PETRA.id + AUNT.id).hex())
        assert not await listener.allows(blocked, "state.get", key=(keys.GRANTS + AUNT.id + NORTH.id).hex())


async def test_the_hosts_staff_work_without_the_database_and_are_logged_later(listener, monkeypatch):
    monkeypatch.setattr(lookups, "OUTAGE_S", 0)
    listener.database_error = Refused("database.unreachable")
    assert await listener.events(DAN, PETRA)
    listener.database_error = None
    assert await listener.events(PETRA, PETRA)
    assert log_of(listener) == [(DAN.id, False)]


async def test_lookups_stop_when_too_many_are_not_logged(listener, monkeypatch):
    monkeypatch.setattr(lookups, "UNSAVED_MAX", 1)
    listener.database_error = Refused("database.unreachable")
    assert await listener.events(DAN, PETRA)
    with pytest.raises(Refused, match=r"rpc\.busy"):
        await listener.events(DAN, PAUL)


async def test_a_patients_identity_is_hidden_from_strangers(listener):
    key = identity.IDENTITIES.key(PETRA.id).hex()
    callers = (None, PAUL, WEST, PETRA, DAN)
    assert [caller for caller in callers if await listener.allows(caller, "state.get", key=key)] == [
        PETRA,
        DAN,
    ]


@pytest.mark.parametrize(
    ("key", "readers"),
    [
        (keys.KEEPERS + SENSITIVE + bytes(2), [PETRA, DAN]),
        (keys.KEEPERS + PETRA.id + bytes(2), [PETRA, DAN]),
        (keys.ERASED_COMPARTMENT + SENSITIVE, [PETRA, DAN]),
        (keys.ERASED_COMPARTMENT + GENERAL, [PETRA, PAUL, DAN, DORA]),
    ],
    ids=["authors", "holders of summaries", "sensitive tombstones", "general tombstones"],
)
async def test_a_compartments_id_does_not_lead_to_its_authors(listener, key, readers):
    listener.world.ok(PETRA, kit.granting("south", SOUTH, compartments=[GENERAL]), care.appointing(PAUL))
    callers = (None, PETRA, PAUL, DAN, DORA, WEST)
    assert [
        caller for caller in callers if await listener.allows(caller, "state.get", key=key.hex())
    ] == readers


async def test_a_denied_request_tells_no_counts(listener):
    listener.world.ask(WEST, compartments=[GENERAL])
    verdicts = listener.world.ask(DORA, compartments=[GENERAL, SENSITIVE]).verdicts
    assert [(verdict.allow, verdict.records) for verdict in verdicts] == [(False, None)] * 2
    decisions = [
        codec.decode(event.data, accounting.AccessDecided, EVENT_BYTES_MAX)
        for caller in (DORA, PETRA)
        for event in (await listener.events(caller, caller, kinds=["access.decided"]))[-1:]
    ]
    assert [decision.first for decision in decisions] == [0, 2]
    assert [line.records for line in decisions[0].lines] == [None, None]


async def test_a_decision_about_several_patients_is_only_for_its_reader(listener):
    leaf = listener.world.ok(DORA, kit.asking(compartments=[GENERAL, kit.compartment_of(PAUL)]))
    key = access.decision_key(leaf.transaction, 0).hex()
    callers = (None, PETRA, WEST, DORA, SOUTH)
    assert [caller for caller in callers if await listener.allows(caller, "state.get", key=key)] == [
        DORA,
        SOUTH,
    ]


@pytest.mark.parametrize(
    ("patient", "compartment", "readers"),
    [(PETRA, GENERAL, [PETRA, DORA]), (PETRA, SENSITIVE, [PETRA]), (PAUL, kit.compartment_of(PAUL), [])],
    ids=["readable", "sensitive", "another patient's"],
)
async def test_a_receipt_needs_permission_for_every_record_in_its_transaction(
    listener, monkeypatch, patient, compartment, readers
):
    listener.world.ok(PETRA, kit.granting("south", SOUTH, compartments=[GENERAL]))
    second = msgspec.structs.replace(
        kit.anchoring("second", patient, bundle="second"), compartment=compartment
    )
    leaf = listener.world.ok(NORTH, kit.anchoring("first", PETRA, bundle="first"), second)
    # The fixture gives each event a block of its own, so the transaction's block is the last one.
    listener.api.transaction.return_value = Committed(leaf.transaction, len(listener.rows), 0, 0, leaf, True)
    rows = [row for row in listener.rows if row.event.transaction == leaf.transaction]
    monkeypatch.setattr("consilium.node.portal.viewer.transaction_events", AsyncMock(return_value=rows))
    monkeypatch.setattr(Viewer, "_is_sender", AsyncMock(return_value=False))
    query = {"kind": "verdict", "transaction": leaf.transaction.hex()}
    assert [
        caller for caller in (None, PETRA, DORA) if await listener.allows(caller, "receipt.get", **query)
    ] == readers


@pytest.mark.parametrize(
    ("application", "slot", "kind"),
    [
        ("trials", "trials", "trials.enrolled"),
        ("rewards", "programmes", "rewards.earned"),
        ("accounts", "programmes", "accounts.booked"),
    ],
)
async def test_a_published_id_does_not_list_its_events(listener, application, slot, kind):
    listed_id, participant = kit.some("listed"), kit.some("participant")
    listener.world.state.apply([(keys.prefix_of(application, slot) + listed_id, b"\x90")])
    listener.world.history = [Event(kind, [participant, listed_id], bytes(32), 0, 0, b"")]
    for caller in (None, PETRA, SOUTH):
        assert not await listener.allows(caller, "events.list", subject=listed_id.hex(), kinds=[kind])
    assert (await listener.call(None, "events.list", subject=participant.hex(), kinds=[kind])).events


async def test_a_practitioners_part_2_credential_is_not_listed_for_strangers(listener):
    licence = care.licensing(listener.world)
    programme = msgspec.structs.replace(
        licence, credential=kit.some("part 2"), kind="part2", holder=None, proof=None
    )
    listener.world.ok(WEST, licence, programme)
    assert len(await listener.events(None, DORA, kinds=["credential.issued"])) == 1
    assert len(await listener.events(SOUTH, DORA, kinds=["credential.issued", "session.begun"])) == 2


async def test_only_the_first_wait_after_a_submission_needs_no_token(listener, monkeypatch):
    leaf = listener.world.ok(
        NORTH, kit.anchoring("first", PETRA, bundle="first"), kit.anchoring("second", PAUL, bundle="second")
    )
    leaf = msgspec.structs.replace(leaf, results=[b"\x90"])
    listener.api.wait.return_value = Committed(leaf.transaction, len(listener.rows), 0, 0, leaf, True)
    listener.api.submit.return_value = [Submission(leaf.transaction, None, "")]
    rows = [row for row in listener.rows if row.event.transaction == leaf.transaction]
    monkeypatch.setattr("consilium.node.portal.viewer.transaction_events", AsyncMock(return_value=rows))

    async def may_wait():
        return await listener.allows(None, "transaction.wait", id=leaf.transaction.hex())

    assert not await may_wait()
    await listener.call(None, "transaction.submit", transactions=["AA=="])
    assert [await may_wait(), await may_wait()] == [True, False]
