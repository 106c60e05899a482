"""Nothing on the agreed path may differ between two nodes; nothing in the product may vanish under `-O` or grow."""

from __future__ import annotations

import ast
from collections.abc import Callable
from pathlib import Path

import pytest

from consilium.appkit import contract_digests
from tests.architecture import rules
from tests.architecture.rules import Finding

Rule = Callable[[ast.Module], list[Finding]]


def _findings(paths: list[Path], *given: Rule) -> list[str]:
    assert paths, "the rules would have looked at nothing"
    found: list[str] = []
    for path in paths:
        tree = rules.parse(path)  # most of the time goes here
        found += [line for rule in given for line in rules.show(path, rule(tree))]
    return found


def test_the_deterministic_core_uses_no_nondeterministic_constructs() -> None:
    assert (
        _findings(rules.agreed_files(), rules.set_iteration, rules.unstable_values, rules.exception_text)
        == []
    )


@pytest.mark.integration
def test_product_code_has_no_asserts_unbounded_queues_or_bare_layer_imports() -> None:
    may_import_a_layer = rf"(from|import) (\S+( as \w+)?, )*({'|'.join(rules.FLOORS)})\b"
    assert _findings(rules.files_matching("assert"), rules.assert_statements) == []
    assert _findings(rules.files_matching(may_import_a_layer), rules.bare_floor_imports) == []
    assert _findings(rules.files_matching("Queue"), rules.unbounded_queues) == []


def test_only_the_signature_module_trusts_the_verifier_process() -> None:
    """A caller of `mark_verified` creates a `Verified` from a result that it supplies itself."""
    named = [
        path.relative_to(rules.PACKAGE).as_posix()
        for path in rules.files_matching("mark_verified")
        if any(
            isinstance(node, ast.Name | ast.alias)
            and "mark_verified" in (getattr(node, "id", ""), getattr(node, "name", ""))
            for node in ast.walk(rules.parse(path))
        )
    ]
    assert named == ["ledger/transaction.py", "node/mempool/signatures.py"]


def test_a_contracts_own_imports_belong_to_the_deterministic_core() -> None:
    """Else two nodes could differ in it, and call their rules the same."""
    own = contract_digests.agreed_files("supply")
    assert [path.name for path in own] == ["__init__.py", "packs.py", "version_2.py", "version_3.py"]
    assert set(own) <= set(rules.agreed_files())
