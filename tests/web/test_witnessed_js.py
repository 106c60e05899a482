"""The browser's verifier gives the same results under a witness policy as the Python verifier."""

from __future__ import annotations

import json

from consilium.ledger.genesis import genesis_to_json
from tests.unit.client.witnessing.cases import cases


def test_javascript_verifies_each_witness_proof_with_the_expected_result(run_node):
    given = [
        {
            "receipt": case.receipt.hex(),
            "proof": case.proof,
            "policy": case.policy,
            "genesis": case.genesis and genesis_to_json(case.genesis).decode(),
        }
        for case in cases()
    ]
    results = json.loads(run_node("witnessed.mjs", given=json.dumps(given)))
    assert dict(zip((case.name for case in cases()), results, strict=True)) == {
        case.name: case.expected for case in cases()
    }
