"""What the ledger decides of trials: whose they are, which version follows which, and who approved what."""

from __future__ import annotations

from collections.abc import Callable
from hashlib import sha256

import pytest
from hypothesis import given, settings, strategies as st

from consilium.applications.register import contract
from consilium.applications.register.tests import cases
from consilium.applications.register.tests.cases import (
    FILE,
    NUMBER,
    OTHER,
    SALT,
    SECOND,
    SECOND_TRIAL,
    TODAY,
    TRIAL,
)
from consilium.contracts.network import documents
from consilium.ledger import codec
from consilium.testkit import contracts as w
from consilium.testkit.contracts import NORTH, SOUTH, WEST, Actor, ContractHarness

ACTS: dict[str, Callable[[int], codec.Wire]] = {
    "amend": cases.amending,
    "commit": cases.committing,
    "open": cases.opening,
}


@pytest.fixture
def world() -> ContractHarness:
    made = ContractHarness().populate()
    made.ok(NORTH, cases.entering())
    return made


def publish(world: ContractHarness, who: Actor, content: bytes = FILE, version: int = 1) -> None:
    for _, body in cases.published(who, content, version):
        world.ok(who, body)  # type: ignore[arg-type]


def test_an_amendment_leaves_the_earlier_versions_time_and_hash_unchanged(world: ContractHarness) -> None:
    publish(world, NORTH)
    world.ok(NORTH, cases.amending())
    said_ms = world.time_ms
    world.time_ms += w.DAY_MS
    publish(world, NORTH, SECOND, 2)
    world.ok(NORTH, cases.amending(2, content=SECOND, of=2))
    first = contract.version_of(world.state, TRIAL, 1)
    assert (first.said_ms, first.file) == (said_ms, sha256(FILE).digest())
    assert contract.trial_of(world.state, TRIAL).versions == 2


def test_a_protocol_can_be_withdrawn_but_a_registration_cannot(world: ContractHarness) -> None:
    publish(world, NORTH)
    publish(world, NORTH, SECOND, 2)
    world.ok(NORTH, cases.amending())
    world.ok(NORTH, cases.amending(2, "protocol", content=SECOND, of=2))
    assert world.refused(NORTH, documents.Withdraw(cases.document(NORTH))) == "documents.kept"
    world.ok(NORTH, documents.Withdraw(cases.document(NORTH, SECOND, 2)))
    # That it was there, and which file it was, stays to be seen.
    assert contract.version_of(world.state, TRIAL, 2).file == sha256(SECOND).digest()


def test_registrations_do_not_count_towards_the_document_quota(
    monkeypatch: pytest.MonkeyPatch, world: ContractHarness
) -> None:
    """They are never withdrawn: an institution with many trials could publish nothing any more."""
    monkeypatch.setattr(documents, "HELD_BYTES_MAX", len(FILE) + 1)
    publish(world, NORTH)
    world.ok(NORTH, cases.amending())
    world.ok(NORTH, cases.amending(2))  # the same document counts once
    publish(world, NORTH, FILE, 2)
    world.ok(NORTH, documents.Withdraw(cases.document(NORTH, FILE, 2)))
    publish(world, NORTH, FILE, 3)
    assert world.refused(NORTH, documents.Supply(w.some("more", 32), 0, FILE)) == "documents.too_many"


def test_a_copied_commitment_cannot_be_opened_in_another_trial(world: ContractHarness) -> None:
    """Whoever copies one would otherwise have known a protocol before its author published it."""
    world.ok(NORTH, cases.committing())
    world.ok(SOUTH, contract.Enter(OTHER, []))
    copied = cases.committing()
    world.ok(SOUTH, contract.Commit(OTHER, 1, copied.paper, copied.commitment))
    publish(world, SOUTH)
    body = contract.Open(OTHER, 1, cases.document(SOUTH), SALT)
    assert world.refused(SOUTH, body) == "register.other_file"


def test_a_committed_version_is_published_once_and_keeps_its_commitment_time(world: ContractHarness) -> None:
    world.ok(NORTH, cases.committing())
    said_ms = world.time_ms
    world.time_ms += 400 * w.DAY_MS
    publish(world, NORTH)
    world.ok(NORTH, cases.opening())
    opened = contract.version_of(world.state, TRIAL, 1)
    assert (opened.said_ms, opened.opened_ms) == (said_ms, world.time_ms)
    assert world.refused(NORTH, cases.opening()) == "register.open_already"


def test_a_revoked_approval_stays_in_the_history(world: ContractHarness) -> None:
    world.ok(NORTH, cases.committing())
    world.ok(SOUTH, cases.approving())
    world.ok(WEST, cases.approving(from_day=TODAY - 30))
    world.ok(SOUTH, cases.revoking())
    revoked_ms = world.time_ms
    world.ok(SOUTH, cases.approving(from_day=TODAY + 7))
    found = contract.approvals_of(world.state, TRIAL, 1)
    assert [(one.committee, one.from_day, one.revoked_ms) for one in found] == [
        (SOUTH.id, TODAY, revoked_ms),
        (WEST.id, TODAY - 30, None),
        (SOUTH.id, TODAY + 7, None),
    ]


def test_the_approvals_per_committee_are_limited(world: ContractHarness) -> None:
    world.ok(NORTH, cases.committing())
    for _ in range(contract.APPROVALS_PER_COMMITTEE_MAX):
        world.ok(SOUTH, cases.approving())
        world.ok(SOUTH, cases.revoking())
    assert world.refused(SOUTH, cases.approving()) == "register.too_many"
    world.ok(WEST, cases.approving())


def test_a_registry_number_lists_the_trials_of_both_institutions(world: ContractHarness) -> None:
    world.ok(SOUTH, cases.entering(OTHER))
    world.ok(SOUTH, cases.entering(OTHER))  # said again, it is the same
    assert contract.trials_under(world.state, NUMBER) == [
        contract.Namesake(TRIAL, NORTH.id),
        contract.Namesake(OTHER, SOUTH.id),
    ]


def test_the_trials_per_institution_under_one_number_are_limited(world: ContractHarness) -> None:
    for number in range(1, contract.NAMESAKES_PER_OWNER_MAX):
        world.ok(NORTH, cases.entering(contract.trial_id(NORTH.id, w.some(f"trial {number}"))))
    assert world.refused(NORTH, cases.entering(SECOND_TRIAL)) == "register.too_many"
    world.ok(SOUTH, cases.entering(OTHER))


def test_a_registry_number_with_many_trials_accepts_only_institutions_that_have_none_under_it(
    monkeypatch: pytest.MonkeyPatch, world: ContractHarness
) -> None:
    monkeypatch.setattr(contract, "FURTHER_NAMESAKES_MAX", 2)
    world.ok(NORTH, cases.entering(SECOND_TRIAL))
    world.ok(SOUTH, cases.entering(OTHER))
    further = contract.trial_id(SOUTH.id, w.some("further"))
    assert world.refused(SOUTH, cases.entering(further)) == "register.too_many"
    world.ok(WEST, cases.entering(contract.trial_id(WEST.id, w.some("trial"))))


def test_the_versions_per_trial_are_limited(monkeypatch: pytest.MonkeyPatch, world: ContractHarness) -> None:
    """Who looks its number up reads it all, beside the trials of others."""
    monkeypatch.setattr(contract, "VERSIONS_MAX", 2)
    for version in (1, 2):
        world.ok(NORTH, cases.committing(version))
    assert world.refused(NORTH, cases.committing(3)) == "register.too_many"


def test_a_registry_number_can_be_added_after_registration(world: ContractHarness) -> None:
    world.ok(SOUTH, contract.Enter(OTHER, []))
    world.ok(SOUTH, contract.Enter(OTHER, ["ISRCTN12345678", "ISRCTN12345678"]))
    assert contract.trial_of(world.state, OTHER).numbers == ["ISRCTN12345678"]
    more = [f"DRKS{number:08}" for number in range(contract.NUMBERS_MAX)]
    assert world.refused(SOUTH, contract.Enter(OTHER, more)) == "register.too_many"


def test_every_trial_is_listed_page_by_page(monkeypatch: pytest.MonkeyPatch, world: ContractHarness) -> None:
    monkeypatch.setattr(contract, "PAGE_TRIALS", 2)
    added = [contract.trial_id(SOUTH.id, w.some(f"trial {number}")) for number in range(4)]
    for one in added:
        world.ok(SOUTH, contract.Enter(one, []))
    last = contract.LAST.get(world.state)
    assert last is not None
    pages = [contract.PAGES.get(world.state, contract.place_of(page)) for page in range(last.page + 1)]
    assert [one for page in pages if page for one in page.trials] == [TRIAL, *added]


@pytest.mark.parametrize(
    "number", ["nct99000001", "NCT 9900", "N" * 41, "ABC", "-NCT99000001", "NCT99000001\n"]
)
def test_a_registry_number_in_non_canonical_form_is_rejected(world: ContractHarness, number: str) -> None:
    assert world.refused(NORTH, contract.Enter(TRIAL, [number])) == "codec.malformed"


@settings(max_examples=50, deadline=None)
@given(
    st.lists(
        st.tuples(
            st.sampled_from((NORTH, SOUTH)),
            st.sampled_from(("amend", "commit", "open")),
            st.integers(1, 4),
        ),
        max_size=12,
    )
)
def test_a_trials_versions_are_append_only(steps: list[tuple[Actor, str, int]]) -> None:
    """Whatever is tried, and by whomever: what was said before stands as it was."""
    world = ContractHarness()
    world.ok(NORTH, cases.entering())
    publish(world, NORTH)
    before: list[contract.TrialVersion] = []
    for who, act, version in steps:
        body = ACTS[act](version)
        done = world.leaf(who, body).code == "ok"
        assert not done or who is NORTH
        count = contract.trial_of(world.state, TRIAL).versions
        after = [contract.version_of(world.state, TRIAL, number) for number in range(1, count + 1)]
        for old, new in zip(before, after, strict=False):
            assert (old.paper, old.said_ms, old.commitment) == (new.paper, new.said_ms, new.commitment)
            assert old.file in (None, new.file)
        assert count - len(before) == (done and act != "open")
        before = after


def test_state_keys_and_events_keep_the_byte_layout_that_other_clients_rely_on() -> None:
    """Programs in other languages look there (`web/client/trials.js`)."""
    assert contract.number_key("NCT99000001") == b"NCT99000001" + b" " * 29
    assert contract.VERSIONS.key(TRIAL, contract.place_of(258))[-4:] == b"\0\0\x01\x02"
    assert codec.encode(contract.Said(TRIAL, None))[:1] == b"\x92"
