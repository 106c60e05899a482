"""Fixtures and sample data that `test_fuzz.py` shares with other test modules."""

from __future__ import annotations

import copy
import functools
import json
import os
import random
from collections.abc import Mapping
from typing import Any

import msgspec
from hypothesis import settings, strategies as st

from consilium.appkit import plugins
from consilium.contracts.access import consent, delegation, mandates, summaries, treatment
from consilium.contracts.access.emergency import Declare
from consilium.contracts.erasure import retention
from consilium.contracts.erasure.erasure_types import RequestErasure
from consilium.contracts.network import ballot
from consilium.contracts.people import credentials, guests, identity, sessions, teams
from consilium.contracts.people.representation import Appoint, account_of
from consilium.contracts.records import records, takeover
from consilium.contracts.registry import Registry
from consilium.contracts.writing import contributions, writing
from consilium.ledger import codec
from consilium.ledger.crypto import SigningKey
from consilium.ledger.state import MemoryState
from consilium.ledger.transaction import OPERATION_BODY_BYTES_MAX, Operation
from consilium.testkit import contracts as w
from consilium.testkit.contracts import DAN, DORA, NORTH, PAUL, PETRA, SOUTH, WEST, ContractHarness
from tests.unit.contracts import (
    care,
    fuzzing,
    golden_cases,
    golden_erasure_cases,
    golden_writing_cases,
    summarising,
)
from tests.unit.contracts.fuzzing import ACTORS, SPARE, Drawing, Pool
from tests.unit.contracts.golden_fixtures import file_of
from tests.unit.contracts.records.records_fixtures import _SHARED

EXAMPLES = int(os.environ.get("CONSILIUM_FUZZ_EXAMPLES", "30"))
SEEDS = st.integers(0, 2**32 - 1)
SLOW = settings(max_examples=EXAMPLES)
FEW_EXAMPLES = max(1, EXAMPLES // 4)
"""For a test in which each example runs hundreds of operations. The soak tier repeats it with EXAMPLES."""
FRESH_IDS: Mapping[type[codec.Wire], str] = {
    ballot.Propose: "proposal",
    consent.GrantConsent: "consent",
    contributions.Contribute: "record",
    credentials.IssueCredential: "credential",
    delegation.PassOn: "consent",
    Declare: "glass",
    RequestErasure: "erasure",
    mandates.IssueMandate: "mandate",
    records.AnchorRecord: "record",
    retention.PlaceHold: "hold",
    summaries.SetSummaryKey: "key",
    teams.FormTeam: "team",
    treatment.AttestTreatment: "relationship",
    writing.PlaceOrder: "order",
}
"""The field of a body that names what it makes."""
Template = tuple[bytes, codec.Wire]


@functools.cache
def lived(application: str | None = None) -> ContractHarness:
    """A world in which much has happened: an entry of nearly every kind, of one application too."""
    world = summarising.switch_on(_SHARED.copy())
    first = w.anchoring("r", PETRA)
    sensitive = w.anchoring("h", PETRA, bundle="h", classes=(3, 6))
    care.with_licence(world)
    for who, body in (
        (NORTH, first),
        (SOUTH, sensitive),
        (SOUTH, golden_writing_cases.STRANGE),
        (PETRA, golden_writing_cases.ordering()),
        (PETRA, w.granting("c", SOUTH, transferable=True)),
        (PETRA, w.granting("all", None, purposes=["PATRQT"])),
        (SOUTH, care.passing_on()),
        (SOUTH, care.forming()),
        (SOUTH, teams.AdmitMember(care.TEAM, DORA.id)),
        (SOUTH, teams.AdmitMember(care.TEAM, DAN.id)),
        (PETRA, w.granting("team", care.TEAM)),
        (PETRA, care.appointing(PAUL)),
        (PETRA, care.appointing(DAN, changes=1)),
        (NORTH, golden_erasure_cases.holding()),
        (
            PAUL,
            golden_erasure_cases.erasing("places", patient=PAUL, compartment=w.compartment_of(PAUL), epoch=0),
        ),
        (SOUTH, summarising.setting_key(world)),
        (PETRA, summarising.placing(world)),
        (SOUTH, summarising.reporting(world)),
        (DORA, w.asking(records_=[first.record, sensitive.record])),
        (SOUTH, w.asking(compartments=[w.compartment_of(PETRA)])),
    ):
        world.ok(who, body)
    world.ok(SOUTH, care.attesting(world))
    world.ok(WEST, care.mandating(world))
    world.ok(DORA, care.declaring(world))
    if application is not None:
        golden_cases.of_application(application).live(world)
    world.ok(SOUTH, care.beginning_session(world, SPARE[0]))
    world.ok(PETRA, care.inviting(world, SPARE[1]))
    return world


@functools.cache
def cases(name: str) -> list[dict[str, Any]]:
    found: list[dict[str, Any]] = json.loads(file_of(name).read_text(encoding="ascii"))
    return found


@functools.cache
def templates() -> dict[str, list[Template]]:
    """The bodies of the golden cases, by operation, each with its sender."""
    return {
        name: [
            (bytes.fromhex(case["sender"]), codec.decode(bytes.fromhex(case["body"]), spec.body, 1 << 20))
            for case in cases(name)
        ]
        for name, spec in plugins.registry().operations.items()
    }


def pool_of(world: ContractHarness) -> Pool:
    pool = Pool(world.registry)
    pool.learn(sorted(world.state.values.items()))
    return pool


def draw(
    rng: random.Random,
    name: str,
    pool: Pool,
    state: MemoryState,
    chain_id: bytes,
    time_ms: int,
    by: bytes | None = None,
) -> tuple[bytes, Operation]:
    """A sender and an operation: bytes, a drawn body, or one of the golden cases with fields changed."""
    drawing = Drawing(rng, pool, time_ms)
    sender, template = rng.choice(templates()[name])
    sender = by if by is not None else sender
    way = rng.random()
    if way < 0.45:
        body = template
        if rng.random() < 0.9:
            body = drawing.changed(body)
    else:
        body = drawing.body(type(template))
    if by is None and rng.random() < 0.25:
        sender = rng.choice(ACTORS).id
    if rng.random() < 0.8:
        body = _timely(_plausible(body, rng, state), rng, time_ms)
        body = fuzzing.mended(body, name, sender, chain_id, state, rng, pool.registry)
    raw = codec.encode(body)
    if way > 0.95 or len(raw) > OPERATION_BODY_BYTES_MAX:
        raw = fuzzing.spoilt(rng, raw[:OPERATION_BODY_BYTES_MAX])
    return sender, Operation(name, raw)


def _plausible(body: codec.Wire, rng: random.Random, state: MemoryState) -> codec.Wire:
    """What chance would never draw: the fields of one body that must fit each other."""
    if isinstance(body, takeover.TakeOver):
        epochs = fuzzing.epochs_for(state, body.patient, rng)
        hidden = [rng.randbytes(32) for _ in epochs] if rng.random() < 0.5 else []
        body = msgspec.structs.replace(
            body, epochs=epochs, class_commitments=hidden, key=rng.choice(SPARE).key.public
        )
    elif isinstance(body, (guests.Invite, sessions.BeginSession)):
        body = msgspec.structs.replace(body, key=rng.choice(SPARE).key.public)
    elif isinstance(body, records.AnchorRecord):
        known = records.COMPARTMENTS.get(state, body.compartment)
        body = msgspec.structs.replace(body, epoch=known.epoch if known is not None else body.epoch)
    elif isinstance(body, Appoint):
        body = msgspec.structs.replace(body, changes=account_of(state, body.patient).changes)
    elif isinstance(body, summaries.ReportOpening):
        reported = summaries.openings_of(state, SOUTH.id)
        entry = msgspec.structs.replace(
            body.entry,
            version=summaries.OPENING_VERSION,
            institution=SOUTH.id,
            sequence=reported.count + 1,
            previous=reported.last,
        )
        signature = SOUTH.key.sign(entry.hash)
        body = summaries.ReportOpening(
            entry, SOUTH.key.public, signature, max(entry.opened_ms, body.returned_ms)
        )
    fresh = FRESH_IDS.get(type(body))
    if fresh is not None and rng.random() < 0.8:
        body = msgspec.structs.replace(body, **{fresh: rng.randbytes(16)})
    return body


def _timely(body: codec.Wire, rng: random.Random, time_ms: int) -> codec.Wire:
    """Periods that begin by now and end in time, mostly: those of the cases are over when a run has gone on."""
    if rng.random() < 0.2:
        return body
    ends = [time_ms + length for length in (1, care.HOUR_MS, 4 * care.HOUR_MS, 20 * w.DAY_MS)]
    if isinstance(getattr(body, "not_after", None), int):
        body = msgspec.structs.replace(body, not_after=rng.choice([*ends, care.QUARTER_DAY]))
    if isinstance(body, consent.GrantConsent):
        provisions = [
            msgspec.structs.replace(one, not_before=rng.choice((0, time_ms)), not_after=rng.choice(ends))
            for one in body.provisions
        ]
        body = msgspec.structs.replace(body, provisions=provisions)
    return body


def signer_of(rng: random.Random, sender: bytes, state: MemoryState) -> SigningKey:
    """A key that speaks for the sender now, where one is at hand; now and then anybody's."""
    known = identity.IDENTITIES.get(state, sender)
    found = [one for one in (known.keys if known is not None else []) if one in fuzzing.KEYS]
    if found and rng.random() < 0.95:
        return fuzzing.KEYS[rng.choice(found)]
    return rng.choice((*ACTORS, *SPARE)).key


def forget(registry: Registry) -> None:
    for slot in registry.slots.values():
        slot.memory.clear()


@functools.cache
def crowded(room: int, application: str | None = None) -> ContractHarness:
    """The same world with every list filled up to `room` places."""
    world = copy.copy(lived(application))
    world.state = MemoryState(fuzzing.crowded(world.registry, world.state.values, room))
    return world
