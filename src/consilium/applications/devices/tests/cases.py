"""Minutes, plans and looks for tests, the cases of the golden files, and what has happened in a world that was lived
in.

App is a gateway of South, where Dora works; Dan works for North."""

from __future__ import annotations

from collections.abc import Sequence

from consilium.applications.devices import contract
from consilium.ledger import codec, merkle
from consilium.testkit.contracts import (
    APP,
    DAN,
    DORA,
    NORTH,
    PETRA,
    SOUTH,
    START_MS,
    Actor,
    ContractHarness,
    some,
)
from tests.unit.contracts.golden_care_cases import Case, Prepare, by

NOW = START_MS // contract.MINUTE_MS
"""The minute in which the world begins."""
TURN_MINUTES = 15


def anchoring(*spans: tuple[int, int], root: str = "what came in") -> contract.Anchor:
    """The last of these minutes, after the others. Each is the first and the last, counted from now."""
    history = merkle.MountainRange()
    for first, last in spans:
        history = history.append(contract.minute_leaf(NOW + first, NOW + last, some(root, 32)))
    first, last = spans[-1]
    return contract.Anchor(NOW + first, NOW + last, some(root, 32), history.root())


def planning(responders: Sequence[Actor] = (DORA, SOUTH), plan: str = "plan") -> contract.Plan:
    return contract.Plan(some(plan), some("rules", 32), [one.id for one in responders], TURN_MINUTES)


def flagging(look: str = "look", plan: str = "plan") -> contract.Flag:
    return contract.Flag(some(look), some(plan))


ANSWERING = contract.Answer(some("look"))
CLOSING = contract.Close(some("look"))
ANCHORED = (APP, anchoring((0, 0)))
PLANNED = (SOUTH, planning())
FLAGGED = (APP, flagging())
ANSWERED = (DORA, ANSWERING)


def live(world: ContractHarness) -> None:
    """A gateway has anchored, and one of two looks is answered."""
    for who, body in (ANCHORED, PLANNED, FLAGGED, (APP, flagging("another")), ANSWERED):
        world.ok(who, body)


def _later(minutes: int, prepare: Prepare) -> Prepare:
    """The same so many minutes after it was prepared."""

    def prepared(world: ContractHarness) -> tuple[bytes, codec.Wire]:
        made = prepare(world)
        world.time_ms += minutes * contract.MINUTE_MS
        return made

    return prepared


CASES: dict[str, list[Case]] = {
    "devices.anchor": [
        ("the first minute", by(APP, anchoring((0, 0)))),
        ("the next one", _later(1, by(APP, anchoring((0, 0), (1, 1)), ANCHORED))),
        ("again, because no answer came", by(APP, anchoring((0, 0)), ANCHORED)),
        ("after a gap", _later(9, by(SOUTH, anchoring((0, 0), (5, 7)), (SOUTH, anchoring((0, 0)))))),
        ("a minute that is anchored, with something else", by(APP, anchoring((0, 0), root="else"), ANCHORED)),
        ("after minutes that it never anchored", _later(9, by(APP, anchoring((1, 1), (2, 2)), ANCHORED))),
        ("tomorrow's minute", by(APP, anchoring((1_440, 1_440)))),
        ("by a practitioner", by(DORA, anchoring((0, 0)))),
    ],
    "devices.plan": [
        ("two are asked", by(SOUTH, planning())),
        ("changed by who works there", by(DORA, planning([DORA]), PLANNED)),
        ("ended", by(SOUTH, planning([]), PLANNED)),
        ("one is asked twice", by(SOUTH, planning([DORA, DORA]))),
        ("another's", by(NORTH, planning(), PLANNED)),
        ("ended before it began", by(SOUTH, planning([]))),
        ("by a gateway", by(APP, planning())),
    ],
    "devices.flag": [
        ("by a gateway", by(APP, flagging(), PLANNED)),
        ("without a plan", by(APP, flagging())),
        ("by another's plan", by(NORTH, flagging(), PLANNED)),
        ("twice", by(APP, flagging(), PLANNED, FLAGGED)),
        ("by a patient", by(PETRA, flagging(), PLANNED)),
    ],
    "devices.answer": [
        ("by who is asked", by(DORA, ANSWERING, PLANNED, FLAGGED)),
        ("by who is asked next, too early", by(SOUTH, ANSWERING, PLANNED, FLAGGED)),
        ("by who is asked next, in time", _later(TURN_MINUTES, by(SOUTH, ANSWERING, PLANNED, FLAGGED))),
        ("by somebody else", by(DAN, ANSWERING, PLANNED, FLAGGED)),
        ("a second time", by(SOUTH, ANSWERING, PLANNED, FLAGGED, ANSWERED)),
        ("of nothing", by(DORA, ANSWERING, PLANNED)),
    ],
    "devices.close": [
        ("after an answer", by(DORA, CLOSING, PLANNED, FLAGGED, ANSWERED)),
        ("before it", by(DORA, CLOSING, PLANNED, FLAGGED)),
        ("by somebody else", by(DAN, CLOSING, PLANNED, FLAGGED, ANSWERED)),
        (
            "by the plan's institution, which asked another",
            by(SOUTH, CLOSING, (SOUTH, planning([DORA])), FLAGGED),
        ),
    ],
}
