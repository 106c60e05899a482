"""Bodies of trials for tests, the cases of its golden files, and what happened in a world that was lived in.

North is the sponsor, South its site and the ethics committee, West keeps the list, opens the blind and monitors.
"""

from __future__ import annotations

from hashlib import sha256

from consilium.applications.trials.contract import (
    data,
    documents as papers,
    participants,
    randomisation as drawing,
    recruitment,
    trial,
    version_2,
)
from consilium.client.operations.identity import carried
from consilium.contracts.network import documents
from consilium.ledger.crypto import SigningKey
from consilium.testkit import contracts as w
from consilium.testkit.contracts import DORA, NORTH, SOUTH, WEST, Actor, ContractHarness
from tests.unit.contracts.golden_care_cases import Body, Case, Prepare, by

TRIAL = w.some("trial")
ANN, BOB = SigningKey(w.some("ann's slip", 32)), SigningKey(w.some("bob's slip", 32))
FRESH = SigningKey(w.some("ann's own slip", 32))
FORM, SECOND_FORM, REPORT = b"I take part.", b"I take part, and know of the new risk.", b"It helps."
DESIGN = trial.Design([1, 1], [4], 2, 8)
SEED, OTHER_SEED = w.some("north's seed", 32), w.some("south's seed", 32)
OUTCOMES = papers.outcomes_of(["pain score at week 12"])
LETTER = w.some("letter", 32)
TAG = w.some("tag", 32)
REACTION = w.some("reaction")
INVITATION = w.some("invitation")
HOUR = w.START_MS // drawing.HOUR_MS * drawing.HOUR_MS


def drawn(*, blind: bool = True, **changed: object) -> trial.Drawing:
    parts = {"design": DESIGN, "seeders": [NORTH.id, SOUTH.id], "keeper": WEST.id, "desk": WEST.id}
    return trial.Drawing(**{**parts, "monitors": WEST.id, "blind": blind, **changed})  # type: ignore[arg-type]


def beginning(drawing: trial.Drawing | None = None, *, numbered: bool = False) -> trial.Begin:
    return trial.Begin(TRIAL, SOUTH.id, numbered, [], drawing or drawn())


def publishing(content: bytes, name: str) -> tuple[tuple[Actor, Body], ...]:
    body = w.publishing(NORTH, content, name)
    return (NORTH, documents.Supply(body.document, 0, content)), (NORTH, body)


def document(content: bytes, name: str) -> bytes:
    return w.publishing(NORTH, content, name).document


def submitting(paper: str = "form", version: int = 1, content: bytes = FORM) -> papers.Submit:
    name = f"form-{version}"
    digest = document(content, name) if paper == "form" else w.some(f"protocol {version}", 32)
    return papers.Submit(TRIAL, paper, version, digest)  # type: ignore[arg-type]


def approving(paper: str = "form", version: int = 1) -> papers.Approve:
    return papers.Approve(TRIAL, paper, version)  # type: ignore[arg-type]


def registering(texts: bytes = FORM) -> papers.Register:
    return papers.Register(TRIAL, document(texts, "form-1"), OUTCOMES)


def consenting(
    form: int = 1, key: SigningKey = ANN, whose: SigningKey | None = None, site: Actor = SOUTH
) -> Body:
    participant = participants.participant_of((whose or key).public)
    body = participants.Consent(TRIAL, participant, site.id, form, key.public, carried.UNSIGNED)

    def signed(world: ContractHarness) -> participants.Consent:
        until_ms = world.time_ms + w.DAY_MS
        return carried.sign(key, world.chain_id, "trials.consent", body, not_after_ms=until_ms).body

    return signed


def leaving(key: SigningKey = ANN, whose: SigningKey | None = None) -> Body:
    body = participants.Leave(participants.participant_of((whose or key).public), carried.UNSIGNED)

    def signed(world: ContractHarness) -> participants.Leave:
        until_ms = world.time_ms + w.DAY_MS
        return carried.sign(key, world.chain_id, "trials.leave", body, not_after_ms=until_ms).body

    return signed


def vetoing(key: SigningKey = ANN, new_key: SigningKey = FRESH) -> Body:
    body = version_2.Veto(participants.participant_of(ANN.public), new_key.public, carried.UNSIGNED)

    def signed(world: ContractHarness) -> version_2.Veto:
        until_ms = world.time_ms + w.DAY_MS
        return carried.sign(key, world.chain_id, "trials.veto", body, not_after_ms=until_ms).body

    return signed


def replacing(key: SigningKey = ANN, new_key: SigningKey = FRESH, whose: SigningKey = ANN) -> Body:
    body = version_2.ReplaceCode(participants.participant_of(whose.public), new_key.public, carried.UNSIGNED)

    def signed(world: ContractHarness) -> version_2.ReplaceCode:
        until_ms = world.time_ms + w.DAY_MS
        return carried.sign(key, world.chain_id, "trials.replace_code", body, not_after_ms=until_ms).body

    return signed


def leaving_with_old_key(key: SigningKey = ANN, signer: SigningKey | None = None) -> Body:
    body = version_2.LeaveWithOldCode(participants.participant_of(ANN.public), key.public, carried.UNSIGNED)

    def signed(world: ContractHarness) -> version_2.LeaveWithOldCode:
        name, until_ms = "trials.leave_with_old_code", world.time_ms + w.DAY_MS
        return carried.sign(signer or key, world.chain_id, name, body, not_after_ms=until_ms).body

    return signed


def enrolling(key: SigningKey = ANN, tag: bytes | None = None, protocol: int = 1) -> participants.Enrol:
    return participants.Enrol(participants.participant_of(key.public), protocol, tag)


def randomising(key: SigningKey = ANN, stratum: int = 0) -> drawing.Randomise:
    return drawing.Randomise(participants.participant_of(key.public), stratum)


def assigning(key: SigningKey = ANN) -> drawing.Assign:
    return drawing.Assign(participants.participant_of(key.public), LETTER)


def unblinding(hour_ms: int = HOUR) -> drawing.Unblind:
    return drawing.Unblind(participants.participant_of(ANN.public), hour_ms, LETTER)


def committing(seed: bytes = SEED) -> drawing.Commit:
    return drawing.Commit(TRIAL, sha256(seed).digest(), LETTER)


def revealing(who: Actor = NORTH, seed: bytes = SEED) -> drawing.Reveal:
    return drawing.Reveal(TRIAL, who.id, seed)


def recording_(number: int = 1, entries: int = 3, corrections: int = 1) -> data.Record:
    return data.Record(TRIAL, number, entries, corrections, w.some("root", 32), LETTER)


def reporting(outcomes: bytes = OUTCOMES) -> data.Report:
    return data.Report(TRIAL, document(REPORT, "report"), outcomes)


def answering(sealed: bytes | None = LETTER, site: Actor = SOUTH) -> Body:
    body = recruitment.Answer(INVITATION, site.id, ANN.public, sealed, carried.UNSIGNED)

    def signed(world: ContractHarness) -> recruitment.Answer:
        until_ms = world.time_ms + w.DAY_MS
        return carried.sign(ANN, world.chain_id, "trials.answer", body, not_after_ms=until_ms).body

    return signed


WANTED = document(b"{}", recruitment.CALL)
CALLED = publishing(b"{}", recruitment.CALL)
INVITE = recruitment.Invite(INVITATION, TRIAL, WANTED, BOB.public, LETTER)
PLAN = data.Plan(TRIAL, w.some("plan", 32))
LOCK = data.Lock(TRIAL)
DRAW = drawing.Draw(TRIAL, w.some("list", 32))
ALERT = data.Alert(TRIAL, REACTION, 7)
NOTIFY = data.Notify(REACTION, LETTER)
INTERIM = drawing.Interim(TRIAL, 1, LETTER)
ADMIT = trial.Admit(TRIAL, SOUTH.id, WEST.id)

BEGUN: tuple[tuple[Actor, Body], ...] = ((NORTH, beginning()), (NORTH, ADMIT))
APPROVED: tuple[tuple[Actor, Body], ...] = (
    *BEGUN,
    (NORTH, submitting("protocol")),
    (SOUTH, approving("protocol")),
    *publishing(FORM, "form-1"),
    (NORTH, submitting()),
    (SOUTH, approving()),
)
SEEDS: tuple[tuple[Actor, Body], ...] = ((NORTH, committing()), (SOUTH, committing(OTHER_SEED)))
DRAWN: tuple[tuple[Actor, Body], ...] = (*APPROVED, *SEEDS, (WEST, DRAW))
ENROLLED: tuple[tuple[Actor, Body], ...] = (*DRAWN, (SOUTH, consenting()), (SOUTH, enrolling()))
RANDOMISED: tuple[tuple[Actor, Body], ...] = (*ENROLLED, (SOUTH, randomising()))
LOCKED: tuple[tuple[Actor, Body], ...] = (*RANDOMISED, (NORTH, PLAN), (NORTH, LOCK))
REVEALED: tuple[tuple[Actor, Body], ...] = (
    *LOCKED,
    (NORTH, revealing()),
    (WEST, revealing(SOUTH, OTHER_SEED)),
)


def live(world: ContractHarness) -> None:
    """A trial in which somebody takes part."""
    for who, body in (*RANDOMISED, (SOUTH, recording_()), (NORTH, ALERT), *CALLED, (WEST, INVITE)):
        world.ok(who, body if not callable(body) else body(world))


def _after(
    before: tuple[tuple[Actor, Body], ...], who: Actor, body: Body, *more: tuple[Actor, Body]
) -> Prepare:
    return by(who, body, *before, *more)


SECOND = (*publishing(SECOND_FORM, "form-2"), (NORTH, submitting("form", 2, SECOND_FORM)))
TOO_SOON = papers.Enforce(TRIAL, 2, w.START_MS, w.START_MS)
ENFORCE = papers.Enforce(TRIAL, 2, w.START_MS + w.DAY_MS, w.START_MS + 30 * w.DAY_MS)

CASES: dict[str, list[Case]] = {
    "trials.begin": [
        ("a blind trial in two strata", by(NORTH, beginning())),
        ("by somebody of the staff", by(DORA, beginning())),
        ("whose sponsor keeps the list", by(WEST, beginning())),
        (
            "whose blocks hold no whole shares",
            by(NORTH, beginning(drawn(design=trial.Design([1, 1], [5], 1, 8)))),
        ),
    ],
    "trials.admit": [
        ("a site with a pharmacy", by(NORTH, ADMIT, BEGUN[0])),
        ("who keeps the list", by(NORTH, trial.Admit(TRIAL, WEST.id, WEST.id), BEGUN[0])),
        ("that is told its arms itself", by(NORTH, trial.Admit(TRIAL, SOUTH.id, SOUTH.id), BEGUN[0])),
    ],
    "trials.dismiss": [
        ("a site", _after(BEGUN, NORTH, trial.Dismiss(TRIAL, SOUTH.id))),
        ("by itself", _after(BEGUN, SOUTH, trial.Dismiss(TRIAL, SOUTH.id))),
    ],
    "trials.submit": [
        ("a protocol that stays in the house", _after(BEGUN, NORTH, submitting("protocol"))),
        ("a published form", _after(BEGUN, NORTH, submitting(), *publishing(FORM, "form-1"))),
        ("a form that nobody can read", _after(BEGUN, NORTH, submitting())),
        ("out of order", _after(BEGUN, NORTH, submitting("protocol", 2))),
    ],
    "trials.approve": [
        ("a protocol", _after(BEGUN, SOUTH, approving("protocol"), (NORTH, submitting("protocol")))),
        ("by the sponsor", _after(BEGUN, NORTH, approving("protocol"), (NORTH, submitting("protocol")))),
        ("twice", _after(APPROVED, SOUTH, approving())),
    ],
    "trials.revoke": [
        ("a form", _after(APPROVED, SOUTH, papers.Revoke(TRIAL, "form", 1))),
        ("what is not there", _after(BEGUN, SOUTH, papers.Revoke(TRIAL, "form", 1))),
    ],
    "trials.enforce": [
        (
            "a second form, to be signed again",
            _after(APPROVED, NORTH, ENFORCE, *SECOND, (SOUTH, approving("form", 2))),
        ),
        ("before it is approved", _after(APPROVED, NORTH, ENFORCE, *SECOND)),
        (
            "without time to sign it",
            _after(APPROVED, NORTH, TOO_SOON, *SECOND, (SOUTH, approving("form", 2))),
        ),
    ],
    "trials.register": [
        ("what was published", _after(APPROVED, NORTH, registering())),
        ("by another", _after(APPROVED, SOUTH, registering())),
    ],
    "trials.commit": [
        ("a seed", _after(BEGUN, SOUTH, committing())),
        ("by who is to give none", _after(BEGUN, WEST, committing())),
    ],
    "trials.draw": [
        ("with both seeds", _after(BEGUN, WEST, DRAW, *SEEDS)),
        ("with one", _after(BEGUN, WEST, DRAW, SEEDS[0])),
    ],
    "trials.consent": [
        ("to the form in force", _after(DRAWN, SOUTH, consenting())),
        ("to a form that is not approved", _after(DRAWN, SOUTH, consenting(2))),
        ("with another's signature", _after(ENROLLED, NORTH, consenting(1, BOB, ANN))),
    ],
    "trials.enrol": [
        ("who has consented", _after(DRAWN, SOUTH, enrolling(tag=TAG), (SOUTH, consenting()))),
        ("who has not", _after(DRAWN, SOUTH, enrolling())),
        ("before there is a list", _after(APPROVED, SOUTH, enrolling(), (SOUTH, consenting()))),
    ],
    "trials.leave": [
        ("handed in by another member", _after(ENROLLED, WEST, leaving())),
        ("with another key", _after(ENROLLED, SOUTH, leaving(BOB, ANN))),
    ],
    "trials.veto": [
        ("by the current key", _after(ENROLLED, WEST, vetoing(), (SOUTH, consenting(1, FRESH, ANN)))),
        ("by the new key", _after(ENROLLED, WEST, vetoing(FRESH), (SOUTH, consenting(1, FRESH, ANN)))),
        ("without a replacement", _after(ENROLLED, WEST, vetoing())),
    ],
    "trials.replace_code": [
        ("by the current key", _after(ENROLLED, WEST, replacing())),
        ("by another key", _after(ENROLLED, WEST, replacing(BOB))),
        (
            "with another participant's key",
            _after(ENROLLED, WEST, replacing(), (SOUTH, consenting(1, FRESH))),
        ),
    ],
    "trials.leave_with_old_code": [
        ("by an old key", _after(ENROLLED, WEST, leaving_with_old_key(), (WEST, replacing()))),
        ("by another key", _after(ENROLLED, WEST, leaving_with_old_key(BOB), (WEST, replacing()))),
    ],
    "trials.discharge": [
        ("by the site", _after(ENROLLED, SOUTH, participants.Discharge(enrolling().participant))),
        ("by the sponsor", _after(ENROLLED, NORTH, participants.Discharge(enrolling().participant))),
    ],
    "trials.randomise": [
        ("who is enrolled", _after(ENROLLED, SOUTH, randomising())),
        ("again", _after(RANDOMISED, SOUTH, randomising())),
        ("in a stratum that is not there", _after(ENROLLED, SOUTH, randomising(stratum=2))),
    ],
    "trials.assign": [
        ("by the keeper", _after(RANDOMISED, WEST, assigning())),
        ("by the site", _after(RANDOMISED, SOUTH, assigning())),
    ],
    "trials.unblind": [
        ("an hour that has been", _after(RANDOMISED, WEST, unblinding())),
        ("to the minute", _after(RANDOMISED, WEST, unblinding(HOUR + 60_000))),
    ],
    "trials.interim": [
        ("the first", _after(RANDOMISED, WEST, INTERIM)),
        ("by the sponsor", _after(RANDOMISED, NORTH, INTERIM)),
    ],
    "trials.record": [
        ("the first batch", _after(ENROLLED, SOUTH, recording_())),
        ("after the lock", _after(LOCKED, SOUTH, recording_())),
        ("out of order", _after(ENROLLED, SOUTH, recording_(2))),
    ],
    "trials.plan": [
        ("before the arms are known", _after(ENROLLED, NORTH, PLAN)),
        ("afterwards", _after(REVEALED, NORTH, PLAN)),
    ],
    "trials.lock": [
        ("by the sponsor", _after(ENROLLED, NORTH, LOCK)),
        ("by the site", _after(ENROLLED, SOUTH, LOCK)),
    ],
    "trials.reveal": [
        ("the committed seed", _after(LOCKED, NORTH, revealing())),
        ("another", _after(LOCKED, NORTH, revealing(seed=OTHER_SEED))),
        ("without a plan", _after(RANDOMISED, NORTH, revealing(), (NORTH, LOCK))),
    ],
    "trials.report": [
        (
            "on the registered outcome",
            _after(
                DRAWN,
                NORTH,
                reporting(),
                (NORTH, registering()),
                (NORTH, PLAN),
                (NORTH, LOCK),
                (NORTH, revealing()),
                (SOUTH, revealing(SOUTH, OTHER_SEED)),
                *publishing(REPORT, "report"),
            ),
        ),
        (
            "on another",
            _after(REVEALED, NORTH, reporting(w.some("another", 32)), *publishing(REPORT, "report")),
        ),
    ],
    "trials.alert": [
        ("a reaction", _after(ENROLLED, NORTH, ALERT)),
        ("twice", _after(ENROLLED, NORTH, ALERT, (NORTH, ALERT))),
    ],
    "trials.notify": [
        ("the committee", _after(ENROLLED, NORTH, NOTIFY, (NORTH, ALERT))),
        ("of what nobody learnt of", _after(ENROLLED, NORTH, NOTIFY)),
    ],
    "trials.count": [
        ("twenty at least", _after(BEGUN, WEST, recruitment.Count(TRIAL, WANTED, 20), *CALLED)),
        ("none, or a few", _after(BEGUN, WEST, recruitment.Count(TRIAL, WANTED, 0), *CALLED)),
        ("ten", _after(BEGUN, WEST, recruitment.Count(TRIAL, WANTED, 10), *CALLED)),
        ("to the person", _after(BEGUN, WEST, recruitment.Count(TRIAL, WANTED, 23), *CALLED)),
        (
            "for what is no call",
            _after(APPROVED, WEST, recruitment.Count(TRIAL, document(FORM, "form-1"), 20)),
        ),
    ],
    "trials.invite": [
        ("patients of an institution", _after(APPROVED, WEST, INVITE, *CALLED)),
        ("before anything is approved", _after(BEGUN, WEST, INVITE, *CALLED)),
    ],
    "trials.answer": [
        ("yes, by any member", _after(APPROVED, SOUTH, answering(), *CALLED, (WEST, INVITE))),
        (
            "that takes a yes back",
            _after(APPROVED, SOUTH, answering(None), *CALLED, (WEST, INVITE), (SOUTH, answering())),
        ),
        ("to who is no site", _after(APPROVED, SOUTH, answering(site=NORTH), *CALLED, (WEST, INVITE))),
        ("to what nobody asked", _after(APPROVED, SOUTH, answering())),
    ],
}
