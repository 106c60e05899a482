"""Only `runtime.transient_errors` says whether an error will pass. Other code keeps no list or prefix of such codes."""

from __future__ import annotations

import ast

import pytest

from consilium.runtime.transient_errors import NATURES, NODE_AREAS, Nature
from tests.architecture.rules import PACKAGE, files_matching, parse, walk

AREAS = NODE_AREAS | {"database", "following", "institutions", "notices", "receiving", "store", "transaction"}
TRANSIENT_CODES = {code for code, nature in NATURES.items() if nature is not Nature.FINAL}

OTHER_QUESTIONS = {
    "The module owns the table.": ("runtime/transient_errors.py",),
    "The list fixes a command's released exit status.": ("appkit/cli/output.py",),
    "The list says whether one node has answered or run a call, so that the caller asks it again or asks another.": (
        "cli/network/recover.py",
        "cli/node/repair.py",
        "client/custody/deposit_batches.py",
        "client/custody/fanout.py",
        "client/custody/routing.py",
        "client/recipients.py",
        "client/rpc/client.py",
        "node/remote/validators.py",
        "node/services/private_data/forwarding.py",
    ),
    "The list holds the answers with which a node says that it has no block with a transaction.": (
        "client/operations/charts/files.py",
        "client/session.py",
        "node/remote/ledger.py",
    ),
    "The list recognises one cause, in order to report it or to use a fallback.": (
        "appkit/cli/stores.py",
        "cli/inspect/command.py",
        "client/custody/resharing.py",
        "client/operations/charts/access_results.py",
        "client/operations/charts/erasure.py",
        "client/operations/charts/parts.py",
        "client/private_data.py",
        "client/rpc/own_writes.py",
        "gateway/protocols/connector/submission.py",
        "gateway/workflows/oversight/access_indexer.py",
        "ingest/repair/originals.py",
        "node/app/tasks.py",
    ),
}


def _texts(nodes):
    return [node.value for node in nodes if isinstance(node, ast.Constant) and isinstance(node.value, str)]


def private_rules(tree):
    """Yield the line of each prefix of the infrastructure's codes, and of each list of several transient codes."""
    for node in walk(tree):
        if isinstance(node, ast.Tuple | ast.List | ast.Set):
            texts = _texts(node.elts)
            has_codes = any(isinstance(element, ast.Starred) for element in node.elts) and "CODES" in {
                part.attr for part in ast.walk(node) if isinstance(part, ast.Attribute)
            }
            has_prefix = {"mempool", "rpc"} <= {*texts} or (isinstance(node, ast.Set) and "rpc" in texts)
            is_list = len(TRANSIENT_CODES.intersection(texts)) + has_codes > 1
        elif isinstance(node, ast.Call) and getattr(node.func, "attr", "") == "startswith":
            texts, has_prefix, is_list = _texts(node.args), False, False
        else:
            continue
        if is_list or has_prefix or any(text.endswith(".") and text[:-1] in AREAS for text in texts):
            yield node.lineno


def test_no_module_keeps_its_own_list_of_transient_errors():
    modules = {
        path.relative_to(PACKAGE).as_posix()
        for path in files_matching(rf'"({"|".join(sorted(AREAS))})[."]')
        if "tests" not in path.parts and any(private_rules(parse(path)))
    }
    exempt_modules = {module for names in OTHER_QUESTIONS.values() for module in names}
    assert sorted(modules) == sorted(exempt_modules)


@pytest.mark.parametrize(
    ("source", "is_private_rule"),
    [
        ('code.startswith("rpc.")', True),
        ('OUTAGES = ("database.", "custodian.stale")', True),
        ('code in {"rpc.timeout", "mempool.full"}', True),
        ('area in {"mempool", "rpc"}', True),
        ('RETRIED = {"receiving.full", *errors.CODES}', True),
        ('is_transient_error(refusal) or refusal.code == "database.damaged"', False),
        ('code in ("vault.unknown", "vault.deleted")', False),
    ],
)
def test_the_check_finds_lists_and_prefixes_but_allows_a_single_exception(source, is_private_rule):
    assert any(private_rules(ast.parse(source))) == is_private_rule
