"""Receipts under a witness policy, and the text formats that carry the proof."""

from __future__ import annotations

import pytest

from consilium.client.witnessing.checkpoints import LOG_KEY, Checkpoint, VerifierKey, WitnessProof
from consilium.client.witnessing.policy import WitnessPolicy
from consilium.client.witnessing.publications import require_consistent
from consilium.client.witnessing.verification import earliest_by_log, verify_witnessed
from consilium.ledger.errors import Refused
from consilium.ledger.receipt import verify_receipt
from tests.support.tables import for_each
from tests.unit.client.witnessing.cases import cases, cosigned
from tests.unit.ledger import receipts_world
from tests.unit.ledger.world import key_of

CASES = {case.name: case for case in cases()}


def outcome(case, proof=None):
    try:
        policy = WitnessPolicy.parse(case.policy.encode())
        return verify_witnessed(
            case.receipt, proof or case.proof.encode(), policy, case.genesis
        ).cosigned.time_ms
    except Refused as error:
        return error.code


@for_each("name", list(CASES))
def test_each_receipt_verification_case_gives_its_expected_result(name):
    assert outcome(CASES[name]) == CASES[name].expected


def test_verification_without_witnesses_accepts_a_receipt_from_a_forked_history():
    forged, genesis = CASES["second history with the true proof"].receipt, receipts_world.quiet().genesis
    assert (
        verify_receipt(forged, genesis).time_ms
        == verify_receipt(CASES["verdict"].receipt, genesis).time_ms - 1000
    )


def test_a_forged_history_in_one_witnessed_log_is_rejected_if_two_logs_are_required():
    """A witness cosigns any first checkpoint of a log that it knows."""
    case, key = CASES["second history without cosignatures"], key_of("idle log")
    proof = WitnessProof.parse(case.proof.encode())
    origin = proof.checkpoint.origin.replace("north", "idle")
    first = cosigned(Checkpoint(origin, proof.checkpoint.size, proof.checkpoint.root).signed(key.seed))
    forged = str(WitnessProof(proof.index, proof.path, first)).encode()
    assert outcome(case, forged) == "receipt.bad_header", "the policy does not list the log"

    policy = WitnessPolicy.parse(f"log {VerifierKey(origin, LOG_KEY, key.public)}\n{case.policy}".encode())
    in_one_log = verify_witnessed(case.receipt, forged, policy)
    with pytest.raises(Refused, match=r"receipt\.bad_header: .* only 1 of 2 required logs"):
        earliest_by_log([in_one_log, in_one_log], logs_min=2)


def test_a_failure_without_a_policy_also_names_the_invalid_part():
    case = CASES["bad validator signatures with genesis"]
    with pytest.raises(Refused, match=r"receipt\.invalid: the header is wrong"):
        verify_receipt(case.receipt, case.genesis)


def test_no_changed_byte_of_a_proof_yields_an_earlier_time():
    case = CASES["without extra data"]
    raw = case.proof.encode()
    results = {outcome(case, raw[:at] + bytes([raw[at] ^ 1]) + raw[at + 1 :]) for at in range(0, len(raw), 3)}
    # A changed name hides one cosignature. The other two still form a quorum, at the same time or a later one.
    assert results == {200_000, 300_000, "receipt.bad_path", "receipt.bad_header", "receipt.wrong_chain"}


def test_a_policy_error_names_its_line():
    with pytest.raises(Refused, match="line 5: z is not defined"):
        WitnessPolicy.parse(CASES["policy: undefined name"].policy.encode())


def test_logs_of_one_chain_must_agree_at_equal_sizes():
    north, south = Checkpoint("north/aa", 5, b"1" * 32), Checkpoint("south/aa", 5, b"1" * 32)
    assert require_consistent([north, south, Checkpoint("south/bb", 5, b"2" * 32)]) == 1
    with pytest.raises(Refused, match=r"witness\.inconsistent: north/aa and south/aa"):
        require_consistent([north, Checkpoint("south/aa", 5, b"2" * 32)])
