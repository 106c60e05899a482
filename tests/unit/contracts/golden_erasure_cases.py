"""The golden cases of retention and erasure. As `golden_cases`, which merges them with its own."""

from __future__ import annotations

from collections.abc import Callable

import msgspec

from consilium.contracts.custody.erasure_restoration import DestroyKey, RestoreErasure
from consilium.contracts.erasure import erasure_types, retention
from consilium.contracts.erasure.erasure import CONTEST_MS
from consilium.contracts.erasure.retention_rules import DeclareRetention
from consilium.contracts.kernel.classes import (
    HIV,
    VIOLENCE,
)
from consilium.ledger import codec
from consilium.testkit import contracts as w
from consilium.testkit.contracts import NORTH, PAUL, PETRA, SOUTH, WEST, Actor, ContractHarness, some
from tests.unit.contracts.erasure.lost_blocks import lost_branch, receipt_of
from tests.unit.contracts.golden_care_cases import Case, by

RECORD = w.anchoring("r", PETRA)
SENSITIVE = w.anchoring("h", PETRA, bundle="h", classes=(HIV, VIOLENCE))


def erasing(
    label: str = "e",
    *,
    patient: Actor = PETRA,
    records: list[bytes] | None = None,
    compartment: bytes | None = None,
    epoch: int | None = None,
    basis: erasure_types.ErasureBasis = "consent-withdrawn",
) -> erasure_types.RequestErasure:
    return erasure_types.RequestErasure(erasure(label), patient.id, records, compartment, epoch, basis)


def erasure(label: str = "e") -> bytes:
    return some(f"erasure/{label}")


def holding(
    label: str = "h",
    *,
    patient: Actor = PETRA,
    compartment: bytes | None = None,
    everything: bool = False,
    basis: retention.HoldBasis = "legal-obligation",
    not_after: int = w.START_MS + 365 * w.DAY_MS,
) -> retention.PlaceHold:
    return retention.PlaceHold(some(f"hold/{label}"), patient.id, compartment, everything, basis, not_after)


ONE = erasing(records=[RECORD.record])
ORDERED = erasing(records=[RECORD.record], basis="recorded-in-error")
PLACE = w.compartment_of(PETRA)


CATEGORY = erasing(compartment=PLACE, epoch=0)


def _receipt(
    sender: Actor, request: erasure_types.RequestErasure
) -> Callable[[ContractHarness], RestoreErasure]:
    """Return a function that makes a request in a block that is then lost, and returns the erasure's receipt."""

    def lose(world: ContractHarness) -> RestoreErasure:
        branch = lost_branch(world)
        branch.ok(sender, request)
        return receipt_of(branch, request.erasure)

    return lose


def _when_due(world: ContractHarness) -> tuple[bytes, codec.Wire]:
    sender, _ = by(NORTH, ORDERED, (NORTH, RECORD), (NORTH, ORDERED))(world)
    world.time_ms += CONTEST_MS
    return sender, erasure_types.CarryOutErasure(erasure())


CASES: dict[str, list[Case]] = {
    "retention.hold": [
        ("by an author", by(NORTH, holding())),
        ("by an authority, on everything", by(WEST, holding(everything=True, basis="court-order"))),
        ("on everything, by an author", by(NORTH, holding(everything=True))),
        ("by no author", by(WEST, holding())),
        ("of another's compartment", by(NORTH, holding(compartment=w.compartment_of(PAUL)))),
        ("until yesterday", by(NORTH, holding(not_after=w.START_MS - 1))),
    ],
    "retention.declare": [
        ("by an institution", by(NORTH, DeclareRetention("claims", "legal-obligation", w.DAY_MS))),
        ("by a patient", by(PETRA, DeclareRetention("claims", "legal-obligation", w.DAY_MS))),
    ],
    "retention.lift": [
        ("by its holder", by(NORTH, retention.LiftHold(some("hold/h")), (NORTH, holding()))),
        ("by the patient", by(PETRA, retention.LiftHold(some("hold/h")), (NORTH, holding()))),
        ("an unknown one", by(NORTH, retention.LiftHold(some("hold/x")))),
    ],
    "erasure.request": [
        ("a record, by the patient", by(PETRA, ONE, (NORTH, RECORD))),
        (
            "two records, of which a hold keeps one",
            by(
                PETRA,
                erasing(records=[RECORD.record, SENSITIVE.record]),
                (NORTH, RECORD),
                (SOUTH, SENSITIVE),
                (NORTH, holding()),
            ),
        ),
        ("a record under a hold", by(PETRA, ONE, (NORTH, RECORD), (NORTH, holding()))),
        (
            "a compartment",
            by(PETRA, erasing(compartment=PLACE, epoch=0), (NORTH, RECORD), (SOUTH, SENSITIVE)),
        ),
        (
            "a class that another record is of as well",
            by(PETRA, erasing(compartment=w.compartment_of(PETRA, VIOLENCE), epoch=0), (SOUTH, SENSITIVE)),
        ),
        ("everything", by(PETRA, erasing(), (NORTH, RECORD), (SOUTH, SENSITIVE))),
        ("everything, but one author's", by(PETRA, erasing(), (NORTH, RECORD), (NORTH, holding()))),
        (
            "everything, under an authority's hold",
            by(PETRA, erasing(), (WEST, holding(everything=True, basis="legal-claims"))),
        ),
        ("by its author, to be contested", by(NORTH, ORDERED, (NORTH, RECORD))),
        ("by a stranger", by(SOUTH, ONE, (NORTH, RECORD))),
        ("everything, by the manager", by(NORTH, erasing(), (NORTH, RECORD))),
        (
            "another patient's record",
            by(PAUL, msgspec.structs.replace(ONE, patient=PAUL.id), (NORTH, RECORD)),
        ),
        ("an epoch to come", by(PETRA, erasing(compartment=PLACE, epoch=1))),
        (
            "a second time",
            by(PETRA, erasing("again", records=[RECORD.record]), (NORTH, RECORD), (PETRA, ONE)),
        ),
    ],
    "erasure.contest": [
        (
            "by the patient",
            by(PETRA, erasure_types.ContestErasure(erasure()), (NORTH, RECORD), (NORTH, ORDERED)),
        ),
        (
            "by another",
            by(PAUL, erasure_types.ContestErasure(erasure()), (NORTH, RECORD), (NORTH, ORDERED)),
        ),
        (
            "one that is done",
            by(PETRA, erasure_types.ContestErasure(erasure()), (NORTH, RECORD), (PETRA, ONE)),
        ),
    ],
    "erasure.carry_out": [
        ("when it is due", _when_due),
        ("too early", by(NORTH, erasure_types.CarryOutErasure(erasure()), (NORTH, RECORD), (NORTH, ORDERED))),
        (
            "a contested one",
            by(
                NORTH,
                erasure_types.CarryOutErasure(erasure()),
                (NORTH, RECORD),
                (NORTH, ORDERED),
                (PETRA, erasure_types.ContestErasure(erasure())),
            ),
        ),
    ],
    "erasure.restore": [
        ("a patient", by(SOUTH, _receipt(PETRA, erasing()), (NORTH, RECORD))),
        ("a record", by(SOUTH, _receipt(PETRA, ONE), (NORTH, RECORD))),
        ("a category", by(SOUTH, _receipt(PETRA, CATEGORY), (NORTH, RECORD))),
        ("a pending erasure", by(SOUTH, _receipt(NORTH, ORDERED), (NORTH, RECORD))),
        ("sent by a patient", by(PAUL, _receipt(PETRA, erasing()))),
    ],
    "erasure.destroy_key": [
        ("a restored category", by(NORTH, DestroyKey(erasure()), (SOUTH, _receipt(PETRA, CATEGORY)))),
        ("no validator", by(SOUTH, DestroyKey(erasure()), (SOUTH, _receipt(PETRA, CATEGORY)))),
        ("an ordinary erasure", by(NORTH, DestroyKey(erasure()), (PETRA, CATEGORY))),
    ],
    "erasure.attest": [
        ("the only holder", by(NORTH, erasure_types.AttestErasure(erasure()), (NORTH, RECORD), (PETRA, ONE))),
        (
            "one of two",
            by(NORTH, erasure_types.AttestErasure(erasure()), (SOUTH, RECORD), (PETRA, ONE)),
        ),
        ("no holder", by(SOUTH, erasure_types.AttestErasure(erasure()), (NORTH, RECORD), (PETRA, ONE))),
        (
            "a second time",
            by(
                NORTH,
                erasure_types.AttestErasure(erasure()),
                (NORTH, RECORD),
                (PETRA, ONE),
                (NORTH, erasure_types.AttestErasure(erasure())),
            ),
        ),
    ],
}
