"""The cases of the golden files, made by running each operation on a small world and writing down what it did.

`pre` has the state entries that the operation read, and no others: they are its whole pre-state. A case without `post`
must be refused, with the code it names.
"""

from __future__ import annotations

import importlib
from collections.abc import Callable
from typing import Any

import msgspec

from consilium.appkit import plugins
from consilium.contracts.access import readings
from consilium.contracts.kernel.classes import (
    HIV,
    VIOLENCE,
)
from consilium.contracts.kernel.settings import DEFAULTS
from consilium.contracts.network.adoption import Adopt
from consilium.contracts.network.allowances import ProposeAllowance
from consilium.contracts.network.ballot import (
    AddValidator,
    ChangeReplication,
    ChangeResearch,
    ChangeRoles,
    ChangeSettings,
    GrantAllowance,
    RemoveValidator,
    ReportEvidence,
    Returned,
)
from consilium.contracts.network.documents import Supply, Withdraw
from consilium.contracts.network.replication import ProposeReplication
from consilium.contracts.network.research import ProposeResearch
from consilium.contracts.network.rules import Equipped, FoundRules, Rules, SwitchRules
from consilium.contracts.people import identity
from consilium.contracts.registry import SHARED, Registry
from consilium.ledger import codec
from consilium.ledger.errors import Refused
from consilium.ledger.execution import OperationContext
from consilium.ledger.genesis import FOUNDER
from consilium.ledger.state import Overlay, StateReader
from consilium.ledger.transaction import Operation
from consilium.ledger.validators import Validator, ValidatorSet
from consilium.testkit import contracts as w
from consilium.testkit.contracts import APP, DORA, NOBODY, NORTH, PAUL, PETRA, SOUTH, ContractHarness
from tests.unit.contracts import (
    golden_care_cases,
    golden_custody_cases,
    golden_death_cases,
    golden_disclosure_cases,
    golden_erasure_cases,
    golden_key_cases,
    golden_lost_key_cases,
    golden_managed_cases,
    golden_offline_key_cases,
    golden_operator_cases,
    golden_sharing_cases,
    golden_writing_cases,
)
from tests.unit.contracts.records.records_fixtures import _SHARED, beginning, sharing

_FIRST = Registry((*SHARED[1], *(plugins.versions(name)[-1] for name in plugins.names())))
_NINTH = Registry(SHARED[9])

Case = tuple[str, Callable[[ContractHarness], tuple[bytes, codec.Wire]]]
"""A name, and what prepares the world and returns (sender, body)."""


class Recording:
    """Reads through, and remembers which entries were there."""

    def __init__(self, base: StateReader) -> None:
        self.base = base
        self.read: dict[bytes, bytes] = {}

    def get(self, key: bytes) -> bytes | None:
        value = self.base.get(key)
        if value is not None:
            self.read[key] = value
        return value


def perform(state: StateReader, case: dict[str, Any]) -> dict[str, Any]:
    """Run the operation of a case on `state`; returns the part of the case that says what came of it."""
    overlay = Overlay(state)
    context = OperationContext(
        overlay,
        case["height"],
        case["time_ms"],
        bytes.fromhex(case["chain_id"]),
        bytes.fromhex(case["sender"]),
        bytes.fromhex(case["key"]),
        bytes.fromhex(case["transaction"]),
        case["index"],
        validators=_validators(case),
        ancestor=lambda height: _ancestors(case).get(height),
    )
    operation = Operation(case["operation"], bytes.fromhex(case["body"]))
    try:
        result = _rules(case).run(operation, context)
    except Refused as refusal:
        return {"refused": refusal.code}
    return {
        "post": {key.hex(): value.hex() if value is not None else None for key, value in overlay.changes()},
        "result": result.hex(),
        "events": [
            {"kind": e.kind, "subjects": [s.hex() for s in e.subjects], "data": e.data.hex()}
            for e in context.events
        ],
    }


def _rules(case: dict[str, Any]) -> Registry:
    """Return version 1 of all rules if it has the operation, unless the case names another version."""
    if case.get("shared") == 3:
        return _NINTH  # Versions 3 to 9 agree on these cases.
    is_first = case["operation"] in _FIRST.operations and "shared" not in case
    return _FIRST if is_first else plugins.registry()


def _validators(case: dict[str, Any]) -> ValidatorSet | None:
    named = case.get("validators")
    if named is None:
        return None
    return ValidatorSet([Validator(bytes.fromhex(key), bytes.fromhex(of)) for key, of in named])


def _ancestors(case: dict[str, Any]) -> dict[int, bytes]:
    return {int(height): bytes.fromhex(value) for height, value in case.get("ancestors", {}).items()}


def build() -> dict[str, list[dict[str, Any]]]:
    """Every golden file: operation name -> cases."""
    everything = {
        **CASES,
        **golden_care_cases.CASES,
        **golden_custody_cases.CASES,
        **golden_death_cases.CASES,
        **golden_disclosure_cases.CASES,
        **golden_erasure_cases.CASES,
        **golden_key_cases.CASES,
        **golden_lost_key_cases.CASES,
        **golden_managed_cases.CASES,
        **golden_offline_key_cases.CASES,
        **golden_operator_cases.CASES,
        **golden_sharing_cases.CASES,
        **golden_writing_cases.CASES,
    }
    for name in plugins.names():
        everything |= of_application(name).CASES
    golden = {name: [_case(name, *case) for case in cases] for name, cases in everything.items()}
    for name, cases in golden_writing_cases.AMENDED.items():
        kept = [case for case in everything[name] if case[0] not in golden_writing_cases.GONE]
        golden[f"third/{name}"] = [_case(name, *case, shared=3) for case in (*kept, *cases)]
    for name, cases in golden_sharing_cases.AMENDED.items():
        golden[f"tenth/{name}"] = [_case(name, *case, shared=10) for case in cases]
    return golden


def of_application(name: str) -> Any:
    """The module `tests/cases.py` of an application: its golden `CASES`, and `live(world)`, which makes entries."""
    return importlib.import_module(f"consilium.applications.{name}.tests.cases")


def _case(
    operation: str, name: str, prepare: Callable[[ContractHarness], tuple[bytes, codec.Wire]], **more: int
) -> dict[str, Any]:
    world = _SHARED.copy()
    sender, body = prepare(world)
    known = identity.IDENTITIES.get(world.state, sender)
    height = 0 if sender == FOUNDER else 9
    inputs = {
        "name": name,
        "operation": operation,
        "height": height,
        "time_ms": world.time_ms + w.STEP_MS,
        "chain_id": world.chain_id.hex(),
        "sender": sender.hex(),
        "key": (known.keys[0] if known is not None else bytes(32)).hex(),
        "transaction": w.some("golden transaction", 32).hex(),
        "index": 2,
        "body": codec.encode(body).hex(),
        **more,
    }
    if operation.startswith(
        (
            "custody.",
            "documents.adopt",
            "erasure.destroy_key",
            "erasure.restore",
            "federation.end",
            "federation.recognise",
            "governance.",
            "keys.",
            "offline_key.",
            "operators.",
            "allowance.",
            "replication.",
            "research.",
            "rules.",
            "sharing.propose",
            "writing.stop",
        )
    ):
        inputs["validators"] = [[v.key.hex(), v.institution.hex()] for v in world.validators.validators]
        inputs["ancestors"] = {"8": w.some("block/8", 32).hex()}
    recording = Recording(world.state)
    outcome = perform(recording, inputs)
    pre = {key.hex(): recording.read[key].hex() for key in sorted(recording.read)}
    return {**inputs, "pre": pre, **outcome}


def _as(
    who: w.Actor, make: Callable[[ContractHarness], codec.Wire]
) -> Callable[[ContractHarness], tuple[bytes, codec.Wire]]:
    return lambda world: (who.id, make(world))


def _after(
    who: w.Actor, *before: tuple[w.Actor, codec.Wire], body: codec.Wire
) -> Callable[[ContractHarness], tuple[bytes, codec.Wire]]:
    def prepare(world: ContractHarness) -> tuple[bytes, codec.Wire]:
        for actor, earlier in before:
            world.ok(actor, earlier)
        return who.id, body

    return prepare


def _adding(who: w.Actor, new: w.Actor) -> Callable[[ContractHarness], codec.Wire]:
    def make(world: ContractHarness) -> codec.Wire:
        digest = identity.addition_digest(chain_id=world.chain_id, identity=who.id, key=new.key.public)
        return identity.AddKey(new.key.public, new.key.sign(digest))

    return make


def _with_second_key(
    body: Callable[[w.Actor], codec.Wire],
) -> Callable[[ContractHarness], tuple[bytes, codec.Wire]]:
    def prepare(world: ContractHarness) -> tuple[bytes, codec.Wire]:
        second = w.actor("second")
        world.ok(DORA, _adding(DORA, second)(world))
        return DORA.id, body(second)

    return prepare


def _new_patient(world: ContractHarness) -> tuple[bytes, codec.Wire]:
    world.ok(NORTH, world.enrolment(NOBODY, NORTH, "patient"))
    return NORTH.id, w.opening(NOBODY)


NEW = w.actor("founded later")
FOUND = identity.FoundInstitution(NEW.key.public, NEW.encryption_key, w.some_point("point/new"), ["author"])
GRANT = w.granting("g", SOUTH, purposes=["TREAT", "HPAYMT"], compartments=[w.compartment_of(PETRA)])
READ = readings.CommitReadings(readings.FIRST, w.some("line 3", 32), 3, w.some("root", 32))
READ_ON = readings.CommitReadings(READ.last, w.some("line 4", 32), 1, w.some("another root", 32))
R0, R1 = w.anchoring("r0", PETRA, position=0, count=2), w.anchoring("r1", PETRA, position=1, count=2)
ASK = w.asking(records_=[R0.record, R1.record, w.record_id("none")])

SECOND = w.actor("second validator")
ADDITION = w.proposing("add", AddValidator(SECOND.key.public, SOUTH.id))


def _candidate(
    make: Callable[[ContractHarness], codec.Wire],
) -> Callable[[ContractHarness], tuple[bytes, codec.Wire]]:
    def prepare(world: ContractHarness) -> tuple[bytes, codec.Wire]:
        world.ok(NORTH, ADDITION)
        return SOUTH.id, make(world)

    return prepare


def _open_in_two(*, approve: bool) -> Callable[[ContractHarness], tuple[bytes, codec.Wire]]:
    def prepare(world: ContractHarness) -> tuple[bytes, codec.Wire]:
        world.validators = ValidatorSet(
            [Validator(NORTH.key.public, NORTH.id), Validator(SOUTH.key.public, SOUTH.id)]
        )
        world.ok(NORTH, ADDITION)
        return SOUTH.id, w.voting("add", approve=approve)

    return prepare


def _withdrawing(who: w.Actor) -> Callable[[ContractHarness], tuple[bytes, codec.Wire]]:
    def prepare(world: ContractHarness) -> tuple[bytes, codec.Wire]:
        _open_in_two(approve=True)(world)
        return who.id, w.withdrawing("add")

    return prepare


def _signed_by_another(world: ContractHarness) -> codec.Wire:
    return msgspec.structs.replace(w.ready(world, NOBODY, SOUTH, 8), key=SECOND.key.public)


def _replacing_alone(world: ContractHarness) -> codec.Wire:
    signed = w.replacing(world, NORTH, NORTH, SECOND)
    return msgspec.structs.replace(signed, old_signature=signed.new_signature)


def _forged(world: ContractHarness) -> codec.Wire:
    true = w.evidence(world, NORTH, 5)
    return ReportEvidence(msgspec.structs.replace(true, second_signature=true.first_signature))


def _opting_out(world: object) -> ProposeResearch:
    return ProposeResearch(w.some("proposal/research"), ChangeResearch(True, 1_000_000))


def _allowing(institution: bytes) -> ProposeAllowance:
    return ProposeAllowance(w.some("proposal/allowance"), GrantAllowance(institution, 1024**3))


def _replicating(factor: int) -> ProposeReplication:
    return ProposeReplication(w.some("proposal/replication"), ChangeReplication(factor))


def _admitting(world: ContractHarness) -> codec.Wire:
    return w.proposing("admit", w.admission(world, NEW))


def _switching(world: ContractHarness) -> SwitchRules:
    return SwitchRules("alpha", 1, w.START_MS + 30 * w.DAY_MS)


def _equipping(who: w.Actor) -> Callable[[ContractHarness], tuple[bytes, codec.Wire]]:
    return _after(who, (NORTH, _switching(w.ContractHarness())), body=Equipped("alpha", 1, NORTH.key.public))


RULES = b"Who is treated twice on one day is billed once.\n"
DOCUMENT = w.publishing(NORTH, RULES)
SUPPLY = Supply(DOCUMENT.document, 0, RULES)
NEWER = w.publishing(NORTH, RULES, version=2)
ADOPT = Adopt("claims.rules", DOCUMENT.document)


CASES: dict[str, list[Case]] = {
    "documents.adopt": [
        ("by the only validator", _after(NORTH, (NORTH, SUPPLY), (NORTH, DOCUMENT), body=ADOPT)),
        (
            "none any more",
            _after(
                NORTH, (NORTH, SUPPLY), (NORTH, DOCUMENT), (NORTH, ADOPT), body=Adopt("claims.rules", None)
            ),
        ),
        ("what nobody published", _as(NORTH, lambda world: ADOPT)),
        ("by who runs no validator", _after(SOUTH, (NORTH, SUPPLY), (NORTH, DOCUMENT), body=ADOPT)),
    ],
    "documents.supply": [
        ("the first piece", _as(NORTH, lambda world: SUPPLY)),
        (
            "another piece in its place",
            _after(NORTH, (NORTH, Supply(DOCUMENT.document, 0, b"?")), body=SUPPLY),
        ),
        ("of what is published", _after(NORTH, (NORTH, SUPPLY), (NORTH, DOCUMENT), body=SUPPLY)),
        ("by a practitioner", _as(DORA, lambda world: SUPPLY)),
    ],
    "documents.publish": [
        ("the first version", _after(NORTH, (NORTH, SUPPLY), body=DOCUMENT)),
        (
            "the second version",
            _after(
                NORTH,
                (NORTH, SUPPLY),
                (NORTH, DOCUMENT),
                (NORTH, Supply(NEWER.document, 0, RULES)),
                body=NEWER,
            ),
        ),
        ("without its bytes", _as(NORTH, lambda world: DOCUMENT)),
        ("with other bytes", _after(NORTH, (NORTH, Supply(DOCUMENT.document, 0, b"?")), body=DOCUMENT)),
        ("in another's place", _after(SOUTH, (SOUTH, SUPPLY), body=DOCUMENT)),
    ],
    "documents.withdraw": [
        (
            "a document",
            _after(NORTH, (NORTH, SUPPLY), (NORTH, DOCUMENT), body=Withdraw(DOCUMENT.document)),
        ),
        ("pieces of none", _after(NORTH, (NORTH, SUPPLY), body=Withdraw(DOCUMENT.document))),
        (
            "another's",
            _after(SOUTH, (NORTH, SUPPLY), (NORTH, DOCUMENT), body=Withdraw(DOCUMENT.document)),
        ),
    ],
    "rules.found": [
        ("two", lambda world: (FOUNDER, FoundRules([Rules("alpha", 1), Rules("shared", 2)]))),
        ("out of order", lambda world: (FOUNDER, FoundRules([Rules("shared", 2), Rules("alpha", 1)]))),
        ("none that every network has", lambda world: (FOUNDER, FoundRules([Rules("alpha", 1)]))),
        ("not after genesis", _as(NORTH, lambda world: FoundRules([Rules("shared", 2)]))),
    ],
    "rules.switch": [
        ("proposed", _as(NORTH, lambda world: _switching(world))),
        ("at another time", _as(NORTH, lambda world: SwitchRules("alpha", 1, 0))),
        ("by who runs no validator", _as(SOUTH, lambda world: _switching(world))),
        (
            "of what is in force",
            _as(NORTH, lambda world: SwitchRules("recovery", 1, world.time_ms + w.DAY_MS)),
        ),
    ],
    "rules.equipped": [
        ("the only validator", _equipping(NORTH)),
        ("another's", _equipping(SOUTH)),
        ("what nobody proposes", _as(NORTH, lambda world: Equipped("alpha", 1, NORTH.key.public))),
    ],
    "identity.found": [
        ("an institution of genesis", lambda world: (FOUNDER, FOUND)),
        ("not after genesis", _as(NORTH, lambda world: FOUND)),
        (
            "roles out of order",
            lambda world: (FOUNDER, msgspec.structs.replace(FOUND, roles=["manager", "author"])),
        ),
    ],
    "identity.enrol": [
        ("a patient by its manager", _as(NORTH, lambda world: world.enrolment(NOBODY, NORTH, "patient"))),
        ("a practitioner", _as(SOUTH, lambda world: world.enrolment(NOBODY, SOUTH, "practitioner"))),
        ("a proof for another", _as(NORTH, lambda world: world.enrolment(NOBODY, SOUTH, "patient"))),
        ("a taken key", _as(NORTH, lambda world: world.enrolment(DORA, NORTH, "practitioner"))),
        ("not by a practitioner", _as(DORA, lambda world: world.enrolment(NOBODY, DORA, "application"))),
    ],
    "identity.add_key": [
        ("a second key", _as(DORA, _adding(DORA, NOBODY))),
        ("a proof for another", _as(PETRA, _adding(DORA, NOBODY))),
        ("a taken key", _as(DORA, _adding(DORA, PETRA))),
    ],
    "identity.revoke_key": [
        ("the second key", _with_second_key(lambda second: identity.RevokeKey(second.key.public))),
        ("the first of two", _with_second_key(lambda _: identity.RevokeKey(DORA.key.public))),
        ("the last key", _as(DORA, lambda world: identity.RevokeKey(DORA.key.public))),
        ("another's key", _as(DORA, lambda world: identity.RevokeKey(PETRA.key.public))),
    ],
    "identity.suspend": [
        ("an employee", _as(SOUTH, lambda world: identity.Suspend(DORA.id))),
        ("another's employee", _as(NORTH, lambda world: identity.Suspend(DORA.id))),
        ("a patient", _as(NORTH, lambda world: identity.Suspend(PETRA.id))),
    ],
    "identity.reinstate": [
        ("an employee", _after(SOUTH, (SOUTH, identity.Suspend(DORA.id)), body=identity.Reinstate(DORA.id))),
        ("who is not suspended", _as(SOUTH, lambda world: identity.Reinstate(DORA.id))),
    ],
    "records.open_compartments": [
        ("every class of a new patient", _new_patient),
        ("a second time", _as(NORTH, lambda world: w.opening(PETRA))),
        ("by another institution", _as(SOUTH, lambda world: w.opening(PETRA))),
        (
            "two of one custodian",
            lambda world: (
                _new_patient(world)[0],
                sharing(w.opening(NOBODY), commitments=[w.some_point("one"), w.some_point("two")]),
            ),
        ),
        (
            "a sensitive class of one custodian",
            lambda world: (
                _new_patient(world)[0],
                sharing(w.opening(NOBODY), general=False, commitments=[w.some_point("one")]),
            ),
        ),
    ],
    "records.begin_epoch": [
        ("by the patient", _as(PETRA, lambda world: beginning(PETRA))),
        ("by a stranger", _as(PAUL, lambda world: beginning(PETRA))),
        ("with the old key", _as(NORTH, lambda world: beginning(PETRA, "C/petra"))),
    ],
    "records.anchor": [
        ("the first of two", _as(NORTH, lambda world: R0)),
        ("of two classes", _as(NORTH, lambda world: w.anchoring("h", PETRA, classes=(HIV, VIOLENCE)))),
        ("the last of two", _after(NORTH, (NORTH, R0), body=R1)),
        ("a taken position", _after(NORTH, (NORTH, R0), body=msgspec.structs.replace(R1, position=0))),
        ("a taken id", _after(NORTH, (NORTH, R0), body=msgspec.structs.replace(R1, record=R0.record))),
        ("an ended epoch", _after(NORTH, (NORTH, beginning(PETRA)), body=R0)),
        ("not by a practitioner", _as(DORA, lambda world: R0)),
    ],
    "consent.grant": [
        ("to an institution", _as(PETRA, lambda world: GRANT)),
        ("a second one", _after(PETRA, (PETRA, w.granting("f", SOUTH)), body=GRANT)),
        ("not by the manager", _as(NORTH, lambda world: GRANT)),
        ("a foreign compartment", _as(PAUL, lambda world: msgspec.structs.replace(GRANT, patient=PAUL.id))),
        ("an unknown purpose", _as(PETRA, lambda world: w.granting("g", SOUTH, purposes=["CURE"]))),
        ("a period that is over", _as(PETRA, lambda world: w.granting("g", SOUTH, not_after=1))),
    ],
    "readings.commit": [
        ("the first lines", _as(NORTH, lambda world: READ)),
        ("more", _after(NORTH, (NORTH, READ), body=READ_ON)),
        ("the same again", _after(NORTH, (NORTH, READ), body=READ)),
        ("a gap", _as(NORTH, lambda world: READ_ON)),
        ("by a person", _as(DORA, lambda world: READ)),
    ],
    "consent.revoke": [
        (
            "one of two",
            _after(PETRA, (PETRA, w.granting("f", SOUTH)), (PETRA, GRANT), body=w.revoking("g")),
        ),
        ("by a third party", _after(PAUL, (PETRA, GRANT), body=w.revoking("g"))),
        ("an unknown one", _as(PETRA, lambda world: w.revoking("g"))),
        ("a second time", _after(PETRA, (PETRA, GRANT), (PETRA, w.revoking("g")), body=w.revoking("g"))),
    ],
    "access.request": [
        ("allowed, and unknown", _after(SOUTH, (NORTH, R0), (NORTH, R1), (PETRA, GRANT), body=ASK)),
        ("denied for want of consent", _after(DORA, (NORTH, R0), (NORTH, R1), body=ASK)),
        (
            "a compartment, denied by the patient",
            _after(
                DORA,
                (PETRA, GRANT),
                (PETRA, w.granting("no", DORA, effect="deny")),
                body=w.asking(compartments=[w.compartment_of(PETRA), w.compartment_of(PAUL)]),
            ),
        ),
        ("an unknown purpose", _as(SOUTH, lambda world: w.asking(records_=[R0.record], purpose="CURE"))),
        ("nothing named", _as(SOUTH, lambda world: w.asking())),
        ("by the patient", _as(PETRA, lambda world: w.asking(records_=[R0.record], purpose="PATRQT"))),
        ("not by an application", _as(APP, lambda world: ASK)),
        (
            "through an application, by a machine",
            _as(
                DORA,
                lambda world: msgspec.structs.replace(
                    w.asking(records_=[R0.record]), application=APP.id, automated=True
                ),
            ),
        ),
        (
            "through another's application",
            _as(NORTH, lambda world: msgspec.structs.replace(ASK, application=APP.id)),
        ),
    ],
    "governance.admit": [
        ("with its validator", _as(NORTH, lambda world: w.admitting(world, NEW, SECOND))),
        ("without one", _as(NORTH, lambda world: w.admitting(world, NEW, None))),
        ("whose validator is another's", _as(NORTH, lambda world: w.admitting(world, NEW, NORTH))),
        ("by who runs no validator", _as(SOUTH, lambda world: w.admitting(world, NEW, SECOND))),
    ],
    "allowance.propose": [
        ("accepted by its proposer alone", _as(NORTH, lambda world: _allowing(SOUTH.id))),
        ("for a patient", _as(NORTH, lambda world: _allowing(PETRA.id))),
        ("by an institution without a validator", _as(SOUTH, lambda world: _allowing(SOUTH.id))),
    ],
    "research.propose": [
        ("accepted by its proposer alone", _as(NORTH, _opting_out)),
        ("by an institution without a validator", _as(SOUTH, _opting_out)),
    ],
    "replication.propose": [
        ("accepted by its proposer alone", _as(NORTH, lambda world: _replicating(4))),
        ("two custodians", _as(NORTH, lambda world: _replicating(2))),
        ("by an institution without a validator", _as(SOUTH, lambda world: _replicating(4))),
    ],
    "governance.propose": [
        ("accepted by its proposer alone", _as(NORTH, lambda world: ADDITION)),
        ("an institution", _as(NORTH, _admitting)),
        ("the last validator", _as(NORTH, lambda world: w.proposing("p", RemoveValidator(NORTH.key.public)))),
        ("by who runs no validator", _as(SOUTH, lambda world: ADDITION)),
        ("roles", _as(NORTH, lambda world: w.proposing("p", ChangeRoles(SOUTH.id, ["author", "issuer"])))),
        ("settings", _as(NORTH, lambda world: w.proposing("p", ChangeSettings(DEFAULTS)))),
        (
            "unsorted roles",
            _as(NORTH, lambda world: w.proposing("p", ChangeRoles(SOUTH.id, ["issuer", "author"]))),
        ),
        ("a taken id", _after(NORTH, (NORTH, ADDITION), body=ADDITION)),
    ],
    "governance.vote": [
        ("the approval that decides", _open_in_two(approve=True)),
        ("a rejection", _open_in_two(approve=False)),
        ("when it is decided", _after(NORTH, (NORTH, ADDITION), body=w.voting("add"))),
        ("an unknown one", _as(NORTH, lambda world: w.voting("none"))),
    ],
    "governance.withdraw": [
        ("by its proposer", _withdrawing(NORTH)),
        ("by another", _withdrawing(SOUTH)),
        ("what is decided", _after(NORTH, (NORTH, ADDITION), body=w.withdrawing("add"))),
        ("an unknown one", _as(NORTH, lambda world: w.withdrawing("none"))),
    ],
    "governance.ready": [
        ("a candidate", _candidate(lambda world: w.ready(world, SECOND, SOUTH, 8))),
        ("an unknown block", _candidate(lambda world: w.ready(world, SECOND, SOUTH, 7))),
        ("another's signature", _candidate(lambda world: _signed_by_another(world))),
    ],
    "governance.report_evidence": [
        ("two seals", _as(SOUTH, lambda world: ReportEvidence(w.evidence(world, NORTH, 5)))),
        ("of no validator", _as(SOUTH, lambda world: ReportEvidence(w.evidence(world, SECOND, 5)))),
        ("of a height to come", _as(SOUTH, lambda world: ReportEvidence(w.evidence(world, NORTH, 50)))),
        ("forged", _as(SOUTH, lambda world: _forged(world))),
    ],
    "governance.replace_key": [
        ("its own", _as(NORTH, lambda world: w.replacing(world, NORTH, NORTH, SECOND))),
        ("another's", _as(SOUTH, lambda world: w.replacing(world, SOUTH, NORTH, SECOND))),
        ("without the old key's signature", _as(NORTH, lambda world: _replacing_alone(world))),
    ],
    "governance.returned": [
        ("a validator", _as(NORTH, lambda world: Returned(NORTH.key.public))),
        ("another's validator", _as(SOUTH, lambda world: Returned(NORTH.key.public))),
    ],
}
