"""A validator's key is replaced by its institution, one at a time, and no fault is washed off."""

from __future__ import annotations

from itertools import pairwise

import msgspec
import pytest

from consilium.contracts.network import ballot, replacement
from consilium.contracts.network.ballot import AddValidator, RemoveValidator, ReportEvidence
from consilium.contracts.registry import SHARED
from consilium.testkit import contracts as w
from tests.unit.contracts.network.governance_fixtures import SMALL_ORDER_KEYS, A, B, C, Council, D, keys_of

NEW, NEWER = w.actor("a new key"), w.actor("a newer key")


@pytest.fixture
def council() -> Council:
    return Council()


def later(council: Council) -> None:
    council.time_ms += replacement.OWN_SPACING_MS


def test_a_replacement_changes_only_one_key_in_the_validator_set(council: Council) -> None:
    before, old = keys_of(council), council.node(A).key.public
    council.ok(A, w.replacing(council, A, council.node(A), NEW))
    assert council.kinds() == ["governance.validator"] * 2
    assert keys_of(council) == before - {old} | {NEW.key.public}
    assert [one.institution for one in council.validators.validators].count(A.id) == 1
    retired = ballot.RETIRED.get(council.state, old)
    assert retired == ballot.Retired(A.id, council.height + ballot.TAKES_EFFECT_HEIGHTS)
    assert ballot.newest_key(council.state, old) == NEW.key.public


def test_every_former_key_resolves_to_the_newest_key(council: Council) -> None:
    keys = [council.node(A), *(w.actor(f"key {number}") for number in range(4))]
    for old, new in pairwise(keys):
        council.ok(A, w.replacing(council, A, old, new))
        later(council)
    found = {ballot.newest_key(council.state, one.key.public) for one in keys}
    assert found == {keys[-1].key.public}


def test_a_replacement_must_be_signed_by_both_keys_and_the_institution(council: Council) -> None:
    signed = w.replacing(council, A, council.node(A), NEW)
    for name, other in (("old_signature", signed.new_signature), ("new_signature", signed.old_signature)):
        alone = msgspec.structs.replace(signed, **{name: other})
        assert council.refused(A, alone) == "governance.bad_signature"
    assert council.refused(B, signed) == "governance.not_validator"
    assert council.refused(B, w.replacing(council, B, council.node(A), NEW)) == "governance.not_validator"


def test_only_one_key_can_be_replaced_at_a_time(council: Council) -> None:
    outcome = council.block(
        [
            council.sign(who, w.replacing(council, who, council.node(who), new))
            for who, new in ((A, NEW), (B, NEWER))
        ]
    )
    assert len({*outcome.next_validators.keys} & {NEW.key.public, NEWER.key.public}) == 1
    second = w.replacing(council, C, council.node(C), w.actor("another"))
    assert council.refused(C, second) == "governance.changing"
    later(council)
    council.ok(C, second)


def test_repeated_replacements_by_one_institution_do_not_starve_the_others(council: Council) -> None:
    council.ok(A, w.replacing(council, A, council.node(A), NEW))
    council.time_ms += replacement.SPACING_MS
    assert council.refused(A, w.replacing(council, A, NEW, NEWER)) == "governance.changing"
    council.ok(B, w.replacing(council, B, council.node(B), w.actor("another")))
    council.time_ms += replacement.SPACING_MS
    council.ok(A, w.replacing(council, A, NEW, NEWER))


def test_a_replacement_key_must_be_valid_and_never_used_by_a_validator(council: Council) -> None:
    council.ok(A, w.replacing(council, A, council.node(A), NEW))
    later(council)
    for taken in (council.node(A), council.node(C), NEW):
        back = w.replacing(council, B, council.node(B), taken)
        assert council.refused(B, back) == "governance.already_validator"
    council.decide("add", AddValidator(NEWER.key.public, A.id), A, B, C)
    assert (
        council.refused(B, w.replacing(council, B, council.node(B), NEWER)) == "governance.already_validator"
    )
    weak = msgspec.structs.replace(w.replacing(council, B, council.node(B), NEWER), new=SMALL_ORDER_KEYS[0])
    assert council.refused(B, weak) == "governance.bad_key"


def test_a_key_with_a_proved_fault_cannot_be_replaced(council: Council) -> None:
    council.ok(B, ReportEvidence(w.evidence(council, council.node(A), 1)))
    assert council.refused(A, w.replacing(council, A, council.node(A), NEW)) == "governance.key_at_fault"


def test_a_fault_that_is_proved_later_counts_for_the_new_key(council: Council) -> None:
    old = council.node(A)
    council.ok(A, w.replacing(council, A, old, NEW))
    later(council)
    council.ok(A, w.replacing(council, A, NEW, NEWER))
    council.ok(B, ReportEvidence(w.evidence(council, old, 1)))
    assert council.refused(C, ReportEvidence(w.evidence(council, old, 1))) == "governance.evidence_known"
    for key in (old, NEWER):
        faults = ballot.FAULTS.get(council.state, key.key.public)
        assert faults == ballot.Faults(1, 1)
    later(council)
    assert council.refused(A, w.replacing(council, A, NEWER, w.actor("x"))) == "governance.key_at_fault"
    counted = council.decide("remove", RemoveValidator(NEWER.key.public), B, C)
    assert (counted.needed, counted.outcome) == (2, "accepted")


def test_a_readmitted_keys_faults_do_not_count_against_its_successor(council: Council) -> None:
    old = council.node(A)
    council.ok(A, w.replacing(council, A, old, NEW))
    council.decide("back", AddValidator(old.key.public, A.id), A, B, C)
    assert ballot.newest_key(council.state, old.key.public) == old.key.public
    council.ok(A, w.ready(council, old, A, 2))
    assert ballot.newest_key(council.state, old.key.public) == old.key.public
    council.ok(B, ReportEvidence(w.evidence(council, old, 1)))
    assert ballot.FAULTS.get(council.state, old.key.public) == ballot.Faults(1, 1)
    assert ballot.FAULTS.get(council.state, NEW.key.public) is None


def test_a_readmitted_key_starts_a_separate_replacement_lineage(council: Council) -> None:
    old = council.node(A)
    council.ok(A, w.replacing(council, A, old, NEW))
    council.decide("back", AddValidator(old.key.public, B.id), A, B, C)
    council.ok(B, w.ready(council, old, B, 2))
    later(council)
    others = w.actor("of the one that came back"), w.actor("of the other")
    council.ok(B, w.replacing(council, B, old, others[0]))
    later(council)
    council.ok(A, w.replacing(council, A, NEW, others[1]))
    newest = [ballot.newest_key(council.state, one.key.public) for one in (old, NEW)]
    assert newest == [one.key.public for one in others]


def test_replacing_a_key_does_not_evade_a_removal_vote(council: Council) -> None:
    old = council.node(A).key.public
    council.ok(B, w.proposing("out", RemoveValidator(old)))
    council.ok(C, w.voting("out"))
    council.ok(A, w.replacing(council, A, council.node(A), NEW))
    assert council.counted(council.ok(D, w.voting("out"))).outcome == "accepted"
    assert not {old, NEW.key.public} & keys_of(council)


def test_a_removal_vote_can_name_any_former_key_of_a_validator(council: Council) -> None:
    old = council.node(A).key.public
    council.ok(A, w.replacing(council, A, council.node(A), NEW))
    assert council.decide("out", RemoveValidator(old), B, C, D).outcome == "accepted"
    assert NEW.key.public not in keys_of(council)
    assert council.refused(B, w.proposing("again", RemoveValidator(old))) == "governance.not_validator"


def test_key_replacement_is_unavailable_in_earlier_protocol_versions() -> None:
    having = [
        version
        for version, contracts in SHARED.items()
        if any(one.name == "governance.replace_key" for contract in contracts for one in contract.operations)
    ]
    assert min(having) == 4
