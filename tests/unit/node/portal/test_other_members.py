"""North's portal listener shows South and its doctor Dora only what concerns South. West writes a sensitive record."""

from types import SimpleNamespace
from unittest.mock import AsyncMock, Mock

import msgspec
import pytest

from consilium.client.rpc.results import EventAt
from consilium.client.rpc.values import Cursor, from_json_value
from consilium.contracts.access import consent, emergency
from consilium.contracts.kernel import keys
from consilium.contracts.people import identity, teams
from consilium.contracts.records import records
from consilium.contracts.writing import corrections
from consilium.ledger import codec
from consilium.ledger.errors import Refused
from consilium.ledger.execution import Event
from consilium.node.portal import access
from consilium.node.portal.listener import Host, portal_methods
from consilium.node.rpc.dispatch import Caller, Context
from consilium.runtime.clock import NodeClock
from consilium.testkit import contracts as kit
from consilium.testkit.contracts import APP, DAN, DORA, NORTH, PAUL, PETRA, SOUTH, WEST, ContractHarness
from tests.unit.contracts import care

GENERAL, SENSITIVE = kit.compartment_of(PETRA), kit.compartment_of(PETRA, 1)
either_visitor = pytest.mark.parametrize("visitor", [DORA, SOUTH], ids=["practitioner", "institution"])


class LedgerWithHistory(ContractHarness):
    history = ()

    def _apply(self, outcome):
        super()._apply(outcome)
        self.history = (*self.history, *self.events)


class Listener:
    def __init__(self):
        self.world = world = LedgerWithHistory().populate()
        self.api = AsyncMock(genesis=world, events=self._events, state=self._state)
        self.api.staff_access.return_value = SimpleNamespace(require=lambda operation_class: None)
        self.subscriber = AsyncMock()
        self.methods = portal_methods(NodeClock(lambda: world.time_ms), Host(NORTH.id, lambda: world.state))
        self.pages = []
        west = identity.require(world.state, WEST.id)
        author = msgspec.structs.replace(west, roles=sorted([*west.roles, "author"]))
        world.state.apply([(identity.IDENTITIES.key(WEST.id), codec.encode(author))])
        self.write(WEST, "addiction", SENSITIVE)
        self.write(NORTH, "pressure", GENERAL)

    def write(self, author, label, compartment):
        body = kit.anchoring(label, PETRA, bundle=label)
        self.world.ok(author, msgspec.structs.replace(body, compartment=compartment))

    @property
    def rows(self):
        return [EventAt(Cursor(height, 0), event) for height, event in enumerate(self.world.history, 1)]

    async def _state(self, key):
        return self.world.state.get(key), 1

    async def _events(self, after, limit, kinds, subject):
        rows = [row for row in self.rows if row.cursor > after and subject in (None, *row.event.subjects)]
        self.pages.append([row for row in rows if kinds is None or row.event.kind in kinds][:limit])
        return self.pages[-1]

    async def call(self, caller, name, **params):
        world, key, methods = self.world, caller.key, self.methods
        signature = key.sign(access.token_digest(world.chain_id, key.public, world.time_ms))
        params["token"] = f"{key.public.hex()}.{world.time_ms}.{signature.hex()}"
        context = Context(self.api, Caller(False, self.subscriber), methods)
        return await methods[name].handler(context, from_json_value(params, methods[name].params))

    async def allows(self, caller, name, **params):
        try:
            await self.call(caller, name, **params)
        except Refused as refusal:
            if refusal.code != "portal.unauthorised":
                raise
            return False
        return True

    async def events(self, caller, subject, **params):
        page = await self.call(caller, "events.list", subject=subject.id.hex(), **params)
        return [row.event for row in page.events]


@pytest.fixture
def listener():
    return Listener()


def named_in(events):
    return {bytes(subject) for event in events for subject in event.subjects}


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
    listener.world.history = [Event(kind, subjects, bytes(32), 0, 0, b"") for kind, subjects in attestations]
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


async def test_the_patient_and_her_representative_see_all_of_her_events(listener):
    listener.world.ok(PETRA, care.appointing(PAUL))
    event_count = sum(PETRA.id in event.subjects for event in listener.world.history)
    assert [len(await listener.events(caller, PETRA)) for caller in (PETRA, PAUL)] == [event_count] * 2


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
