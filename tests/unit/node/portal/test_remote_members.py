"""An insurer asks North's listener about Petra, whom West may have treated."""

from unittest.mock import AsyncMock

import pytest
from msgspec.structs import replace

from consilium.client.rpc.portal_client import token_digest
from consilium.client.rpc.values import decode_json, encode_json
from consilium.contracts.access import death
from consilium.contracts.erasure import retention
from consilium.contracts.erasure.erasure_types import ERASURES, RequestErasure
from consilium.contracts.erasure.retention_rules import DeclareRetention, retained_by
from consilium.contracts.kernel.calendar import DAY_MS
from consilium.contracts.people import identity, vital_status
from consilium.contracts.records import records
from consilium.contracts.records.tombstones import ERASED_PATIENTS, patient_erased
from consilium.ledger import codec
from consilium.ledger.errors import Refused
from consilium.node.portal.remote_members import member_methods
from consilium.node.rpc.dispatch import Caller, Context
from consilium.node.services.proxy.mailbox import Mailbox
from consilium.runtime.clock import NodeClock
from consilium.testkit import contracts as kit
from consilium.testkit.contracts import DAN, DORA, NORTH, PAUL, PETRA, SOUTH, WEST, ContractHarness
from tests.unit.node.portal.listener_fixtures import SENSITIVE, Listener

INSURER = kit.actor("insurer")
ERASURE = kit.some("erasure")
PETRAS_KEYS = [
    slot.key(PETRA.id) for slot in (identity.IDENTITIES, vital_status.STATUSES, ERASED_PATIENTS, ERASURES)
]


async def call(world, caller, name, **params):
    methods = member_methods(NodeClock(lambda: world.time_ms), lambda: world.state, Mailbox())
    if caller is not None:
        signature = caller.key.sign(token_digest(world.chain_id, caller.key.public, world.time_ms))
        params["token"] = f"{caller.key.public.hex()}.{world.time_ms}.{signature.hex()}"
    context = Context(AsyncMock(genesis=world), Caller(False), methods)
    return await methods[name].handler(context, decode_json(encode_json(params), methods[name].params))


def admit_insurer(world):
    """Add a member that runs no validator, and so is no holder of an erasure."""
    entry = replace(identity.require(world.state, SOUTH.id), keys=[INSURER.key.public], roles=[])
    world.state.apply(
        [
            (identity.IDENTITIES.key(INSURER.id), codec.encode(entry)),
            (identity.KEYS.key(INSURER.key.public), codec.encode(identity.KeyEntry(INSURER.id, 0, None))),
        ]
    )


async def entries_of(world, keys):
    admit_insurer(world)
    return dict(zip(keys, (await call(world, INSURER, "members.entries", keys=keys)).values, strict=True))


async def blocks_of(world, reader=DORA):
    patients = [PETRA.id.hex(), PAUL.id.hex()]
    return (
        await call(
            world, SOUTH, "members.blocks", reader=reader.id.hex(), purpose="HPAYMT", patients=patients
        )
    ).extents


def erase(world):
    world.ok(PETRA, RequestErasure(ERASURE, PETRA.id, None, None, None, "objected"))


@pytest.mark.parametrize(
    "caller", [None, PETRA, DORA, kit.NOBODY], ids=["anonymous", "patient", "employee", "stranger"]
)
async def test_only_an_institutions_own_key_may_call(caller):
    world = ContractHarness().populate()
    for name, params in {
        "members.entries": {"keys": PETRAS_KEYS},
        "members.check_key": {"signer": PETRA.id.hex(), "key": PETRA.key.public.hex()},
        "members.blocks": {"reader": DORA.id.hex(), "purpose": "HPAYMT", "patients": []},
        "members.calls": {},
        "members.answer": {"id": ERASURE.hex(), "sealed": None},
    }.items():
        with pytest.raises(Refused, match=r"portal\.unauthorised"):
            await call(world, caller, name, **params)


async def test_a_visit_and_a_clinics_hold_change_no_answer():
    treated, untreated = Listener().world, ContractHarness().populate()
    treated.ok(PETRA, kit.granting("clinic", WEST))
    treated.ok(
        WEST,
        retention.PlaceHold(kit.some("hold"), PETRA.id, None, False, "court-order", treated.time_ms + DAY_MS),
    )
    untreated.time_ms, answers = treated.time_ms, []
    for world in (treated, untreated):
        before = await entries_of(world, PETRAS_KEYS), await blocks_of(world)
        erase(world)
        answers.append((before, await entries_of(world, PETRAS_KEYS)))
    assert answers[0] == answers[1]


async def test_an_erasure_keeps_the_members_own_retention_rule_and_names_no_other_institution():
    world = Listener().world
    admit_insurer(world)
    for institution in (INSURER, WEST):
        world.ok(institution, DeclareRetention("claims", "legal-obligation", DAY_MS))
    erase(world)
    tombstone_entry = await entries_of(world, [ERASED_PATIENTS.key(PETRA.id)])
    (tombstone,) = ERASED_PATIENTS.get(tombstone_entry, PETRA.id).stones
    entries = tombstone_entry | await entries_of(world, [*PETRAS_KEYS, ERASURES.key(tombstone.erasure)])
    assert patient_erased(entries, PETRA.id)
    assert retained_by(entries, INSURER.id, PETRA.id) == retained_by(world.state, INSURER.id, PETRA.id) != {}
    answer = b"".join(filter(None, entries.values()))
    assert not [hidden for hidden in (NORTH.id, SOUTH.id, WEST.id, ERASURE) if hidden in answer]


async def test_a_reported_death_does_not_name_the_hospital():
    world = ContractHarness().populate()
    world.ok(NORTH, death.AttestDeath(PETRA.id))
    entries = await entries_of(world, [vital_status.STATUSES.key(PETRA.id)])
    assert vital_status.status_of(entries, PETRA.id).stage(world.time_ms) == "attested"
    assert NORTH.id not in b"".join(entries.values())


async def test_a_chart_has_no_redacted_form():
    with pytest.raises(Refused, match=r"portal\.unauthorised"):
        await entries_of(ContractHarness().populate(), [records.PATIENTS.key(PETRA.id)])


@pytest.mark.parametrize(("scope", "extent"), [({}, 2), ({"compartments": [SENSITIVE]}, 1)])
async def test_a_member_learns_of_blocks_against_its_own_staff_only(scope, extent):
    world = ContractHarness().populate()
    for blocked in (DORA, DAN):
        world.ok(PETRA, kit.granting(blocked.id.hex(), blocked, effect="deny", purposes=None, **scope))
    assert await blocks_of(world) == [extent, 0]
    with pytest.raises(Refused, match=r"portal\.unauthorised"):
        await blocks_of(world, DAN)


async def test_a_key_signs_only_for_its_owner():
    world = ContractHarness().populate()
    codes = [
        (
            await call(world, SOUTH, "members.check_key", signer=PETRA.id.hex(), key=owner.key.public.hex())
        ).code
        for owner in (PETRA, PAUL)
    ]
    assert codes == [None, "identity.key_not_authorised"]
