"""North's portal listener shows South and its doctor Dora only what concerns South. West writes a sensitive record."""

from unittest.mock import Mock

import pytest

from consilium.contracts.access import accounting, consent, emergency
from consilium.contracts.kernel import keys
from consilium.contracts.people import teams
from consilium.contracts.records import records
from consilium.contracts.writing import corrections
from consilium.ledger import codec
from consilium.ledger.errors import Refused
from consilium.ledger.execution import Event
from consilium.node.portal.listener import Host, portal_methods
from consilium.runtime.clock import NodeClock
from consilium.testkit import contracts as kit
from consilium.testkit.contracts import APP, DAN, DORA, NORTH, PAUL, PETRA, SOUTH, WEST
from tests.unit.contracts import care
from tests.unit.node.portal.listener_fixtures import GENERAL, SENSITIVE, Listener, named_in

either_visitor = pytest.mark.parametrize("visitor", [DORA, SOUTH], ids=["practitioner", "institution"])


@pytest.fixture
def listener():
    return Listener()


@pytest.mark.parametrize("caller", [DORA, SOUTH, APP, PAUL, DAN, NORTH], ids=lambda caller: caller.name)
async def test_only_the_hosts_staff_look_up_strangers(listener, caller):
    queries = [{}, {"kinds": ["records.anchored", "governance.voted"]}]
    queries += [{"subject": subject.hex()} for subject in (PETRA.id, WEST.id, DAN.id, consent.EVERYBODY)]
    calls = [(name, query) for name in ("events.list", "events.subscribe") for query in queries]
    for key in (
        records.PATIENTS.key(PETRA.id),
        consent.GRANTS.key(PETRA.id, WEST.id),
        emergency.REVIEWS.key(WEST.id),
    ):
        calls += [("state.get", {"key": key.hex()}), ("receipt.get", {"kind": "state", "key": key.hex()})]
    assert {await listener.allows(caller, name, **params) for name, params in calls} == {
        caller in (DAN, NORTH)
    }


@either_visitor
async def test_a_consent_shows_the_permitted_records_but_no_other_carer(listener, visitor):
    listener.world.ok(PETRA, kit.granting("south", SOUTH, compartments=[GENERAL]), kit.granting("west", WEST))
    listener.world.ask(WEST, compartments=[GENERAL])
    events = await listener.events(visitor, PETRA)
    assert named_in(events) == {PETRA.id, NORTH.id, SOUTH.id}
    assert {event.kind for event in events} >= {"records.anchored", "records.completed", "consent.granted"}
    assert await listener.events(visitor, PETRA, limit=2) == events[:2]
    assert await listener.allows(visitor, "state.get", key=records.PATIENTS.key(PETRA.id).hex())
    for key in (keys.TREATING + PETRA.id + WEST.id, keys.ACCOUNTING + PETRA.id):
        assert not await listener.allows(visitor, "state.get", key=key.hex())


async def test_a_reader_learns_that_a_sensitive_record_has_corrected_a_general_one(listener):
    listener.world.ok(PETRA, kit.granting("south", SOUTH, compartments=[GENERAL]))
    listener.write(NORTH, "correction", SENSITIVE)
    assert len(await listener.events(DORA, PETRA, kinds=["records.anchored"])) == 1
    listener.world.ok(NORTH, corrections.Correct(kit.record_id("correction"), kit.record_id("pressure"), []))
    kinds = [event.kind for event in await listener.events(DORA, PETRA)]
    assert [
        kinds.count(kind) for kind in ("records.anchored", "records.completed", "corrections.corrected")
    ] == [2, 2, 1]


@pytest.mark.parametrize("blocked", [DORA, SOUTH], ids=["practitioner", "institution"])
async def test_a_block_hides_the_patient_even_among_the_members_own_events(listener, blocked):
    listener.world.ok(PETRA, kit.granting("south", SOUTH))
    assert named_in(await listener.events(DORA, SOUTH)) >= {PETRA.id, PAUL.id}
    listener.world.ok(PETRA, kit.granting("block", blocked, effect="deny", purposes=None))
    assert named_in(await listener.events(DORA, SOUTH)) & {PETRA.id, PAUL.id} == {PAUL.id}
    assert not await listener.allows(DORA, "events.list", subject=PETRA.id.hex())
    assert not await listener.allows(DORA, "state.get", key=consent.GRANTS.key(PETRA.id, SOUTH.id).hex())


async def test_a_guests_subscription_ends_with_the_invitation(listener):
    listener.world.ok(PETRA, care.inviting(listener.world))
    listener.world.ok(PETRA, kit.granting("link", care.GUEST))
    await listener.call(care.GUEST, "events.subscribe", subject=PETRA.id.hex())
    event_filter = listener.subscriber.subscribe.call_args.args[-1]
    assert await event_filter(listener.rows[-1:])
    listener.world.time_ms += 400 * kit.DAY_MS
    listener.write(NORTH, "later", GENERAL)
    with pytest.raises(Refused, match=r"portal\.unauthorised"):
        await event_filter(listener.rows[-1:])


async def test_a_visiting_clinician_can_prepare_and_use_an_emergency(listener):
    care.with_licence(listener.world)
    for key in (keys.PREFERENCES + PETRA.id, keys.GLASSES_OF + PETRA.id + DORA.id):
        assert await listener.allows(DORA, "state.get", key=key.hex())
    listener.world.ok(DORA, care.declaring(listener.world))
    assert len(await listener.events(DORA, PETRA, kinds=["records.anchored"])) == 2


async def test_an_emergency_does_not_need_the_database(listener):
    world, graph_of = listener.world, Mock(side_effect=Refused("database.unreachable"))
    listener.methods = portal_methods(
        NodeClock(lambda: world.time_ms), Host(NORTH.id, lambda: world.state, graph_of)
    )
    care.with_licence(world)
    world.ok(PETRA, kit.granting("south", SOUTH, compartments=[GENERAL]))
    for key in (keys.PREFERENCES + PETRA.id, keys.GLASSES_OF + PETRA.id + DORA.id):
        assert await listener.allows(DORA, "state.get", key=key.hex())
    with pytest.raises(Refused, match=r"database\.unreachable"):
        await listener.events(DORA, PETRA)
    world.ok(DORA, care.declaring(world))
    graph_of.reset_mock()
    assert [event.kind for event in await listener.events(DORA, PETRA)].count("records.anchored") == 2
    assert await listener.allows(DORA, "state.get", key=records.PATIENTS.key(PETRA.id).hex())
    graph_of.assert_not_called()
    with pytest.raises(Refused, match=r"database\.unreachable"):
        await listener.events(SOUTH, PETRA)
    world.time_ms += 2 * kit.DAY_MS
    with pytest.raises(Refused, match=r"database\.unreachable"):
        await listener.events(DORA, PETRA)


async def test_the_employers_roles_apply_to_a_visitor(listener):
    listener.api.require_visitor_role.side_effect = Refused("policy.denied")
    with pytest.raises(Refused, match=r"policy\.denied"):
        await listener.events(DORA, SOUTH)
    assert await listener.allows(SOUTH, "events.list", kinds=["governance.proposed"])


async def test_a_team_with_a_chosen_id_opens_nothing_of_others(listener, monkeypatch):
    monkeypatch.setattr(teams, "teams_of", lambda *_: [WEST.id, PETRA.id[8:] + WEST.id[:8]])
    assert not await listener.allows(DORA, "events.list", subject=WEST.id.hex())
    assert not await listener.allows(DORA, "state.get", key=(keys.TREATING + PETRA.id + WEST.id).hex())


@either_visitor
async def test_a_custodian_does_not_see_the_reads_and_erasures_that_it_only_attests(listener, visitor):
    attestations = [
        ("disclosure.attested", [PETRA.id, SOUTH.id, DAN.id, NORTH.id]),
        ("erasure.attested", [PETRA.id, kit.some("erasure"), SOUTH.id]),
        ("disclosure.attested", [PAUL.id, SOUTH.id, DORA.id, SOUTH.id]),
    ]
    release = accounting.RecordsReleased(
        PAUL.id, 7, SOUTH.id, DORA.id, SOUTH.id, bytes(32), 0, 0, GENERAL, [], 1, 0
    )
    listener.world.history = [
        Event(kind, subjects, bytes(32), 0, 0, codec.encode(release)) for kind, subjects in attestations
    ]
    assert named_in(await listener.events(visitor, SOUTH)) == {PAUL.id, SOUTH.id, DORA.id}


@pytest.mark.parametrize("reader", [care.GUEST, PAUL], ids=["guest", "relative"])
async def test_a_guest_or_relative_sees_the_shared_records_but_no_other_carer(listener, reader):
    sharing = kit.granting("shared", reader, compartments=[GENERAL], purposes=["PATRQT"])
    listener.world.ok(PETRA, care.inviting(listener.world), sharing, kit.granting("west", WEST))
    events = await listener.events(reader, PETRA)
    assert named_in(events) == {PETRA.id, NORTH.id, reader.id}
    assert {event.kind for event in events} >= {"records.anchored", "records.completed", "consent.granted"}
    for prefix in (keys.TREATING, keys.TIES, keys.GRANTS, keys.SUMMARY, keys.MANDATED):
        assert not await listener.allows(reader, "state.get", key=(prefix + PETRA.id + WEST.id).hex())
    for grantee in (reader.id, consent.EVERYBODY):
        assert await listener.allows(reader, "state.get", key=consent.GRANTS.key(PETRA.id, grantee).hex())
    listener.world.ok(PETRA, kit.granting("block", reader, effect="deny", purposes=None))
    assert len(await listener.events(reader, PETRA, kinds=["consent.granted"])) == 2


async def test_a_representative_sees_the_patients_events_except_those_of_sensitive_records(listener):
    listener.world.ok(PETRA, care.appointing(PAUL))
    own_events = await listener.events(PETRA, PETRA)
    assert len(own_events) == sum(PETRA.id in event.subjects for event in listener.world.history)
    about_west = [event for event in own_events if WEST.id in map(bytes, event.subjects)]
    assert {event.kind for event in about_west} >= {"records.anchored", "records.completed"}
    assert await listener.events(PAUL, PETRA) == [event for event in own_events if event not in about_west]


async def test_a_later_page_does_not_read_the_chart_again(listener):
    listener.world.ok(PETRA, kit.granting("south", SOUTH, compartments=[GENERAL]))
    await listener.events(DORA, PETRA)
    cursor = listener.rows[-1].cursor
    listener.write(NORTH, "later", GENERAL)
    listener.pages.clear()
    assert await listener.events(DORA, PETRA, after=str(cursor))
    assert all(row.cursor > cursor for page in listener.pages for row in page)


async def test_a_small_limit_skips_hidden_events_in_large_pages(listener):
    release = Event("disclosure.attested", [PETRA.id, SOUTH.id, DAN.id], bytes(32), 0, 0, b"")
    listener.world.history = [release] * 50
    assert await listener.events(DORA, SOUTH, limit=1) == []
    assert [len(page) for page in listener.pages] == [1, 49]
