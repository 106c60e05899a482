"""Code that visits every element of a FHIR resource uses the walkers in `formats.fhir.values`."""

from __future__ import annotations

import ast
import re

import pytest

from tests.architecture.rules import PACKAGE, files_matching, source_of, statements

OWN_WALKERS = {
    "The module owns the shared walkers.": ("formats/fhir/values.py",),
    "The values are not FHIR resources.": (
        "applications/agreements/model/analysis.py",
        "applications/claims/model/plan_terms.py",
        "applications/prescription/formats/ncpdp.py",
        "applications/register/formats/readers.py",
        "applications/register/model/partial.py",
        "applications/register/model/registration.py",
        "applications/supply/formats/epcis_json.py",
        "applications/supply/formats/epcis_writer.py",
        "applications/supply/formats/event_bodies.py",
        "applications/supply/formats/redaction.py",
        "cli/demo/canaries.py",
        "cli/demo/roles/institutions.py",
        "cli/member/member_file.py",
        "cli/node/chain.py",
        "cli/node/commands.py",
        "cli/records/repair.py",
        "cli/sharing/matches.py",
        "client/rpc/disclosure_log.py",
        "config/loader.py",
        "gateway/protocols/applications/openapi.py",
        "node/rpc/openrpc.py",
        "runtime/logging/setup.py",
        "testkit/mutations.py",
        "testkit/simulation/remains.py",
    ),
    "The result decides stored fingerprints, record ids or duplicates.": (
        "formats/fhir/builders.py",
        "ingest/matching/fingerprints.py",
        "ingest/matching/moved_copies.py",
        "ingest/readers/cda/builder.py",
    ),
    "The walker checks or limits untrusted input, or tracks which of its fields were read.": (
        "formats/fhir/strict.py",
        "formats/fhir/strict_json.py",
        "formats/input_limits.py",
        "formats/strict.py",
        "formats/views/runner.py",
    ),
    "The classifier runs for every message, and its own walkers are faster.": (
        "ingest/classification/classifier.py",
        "ingest/classification/links.py",
        "ingest/classification/texts.py",
    ),
    "The walker treats an element according to its name or its parent, or writes text.": (
        "appkit/filing.py",
        "applications/claims/formats/fhir_payer_transfer.py",
        "client/documents/export_page.py",
        "gateway/workflows/moves/moved_content.py",
        "testkit/synthetic/layout.py",
    ),
    "The result depends on the walker's order, which is not document order.": (
        "formats/clinical/records.py",
        "gateway/protocols/connector/versions.py",
    ),
    "Consent intake has not been converted yet.": ("gateway/protocols/consent/drafts.py",),
}


def has_walker(source: str) -> bool:
    """Return whether a function descends into dictionaries and lists, by recursion or with a stack."""
    lines = source.split("\n")
    for node in statements(ast.parse(source)):
        if isinstance(node, ast.FunctionDef):
            body = "\n".join(lines[node.body[0].lineno - 1 : node.end_lineno])
            descends = rf"(?<![\w.])(self\.)?{node.name}\(|map\({node.name},|(?s:while .*\.pop\(\))"
            patterns = (
                r"isinstance\(.*\b(dict|Mapping)\b",
                r"isinstance\(.*\blist\b",
                r"\.(items|values)\(",
                descends,
            )
            if all(re.search(pattern, body) for pattern in patterns):
                return True
    return False


@pytest.mark.parametrize("descent", ["walk(child)", "while stack: stack.pop()"])
def test_the_check_recognises_a_walker(descent: str) -> None:
    assert has_walker(
        "def walk(value):\n"
        "    if isinstance(value, dict): value = list(value.values())\n"
        "    for child in value if isinstance(value, list) else ():\n"
        f"        {descent}\n"
    )


@pytest.mark.integration
def test_only_the_listed_files_have_their_own_walker() -> None:
    paths = [path for path in files_matching(r"isinstance\(.*\blist\b") if has_walker(source_of(path))]
    listed_files = {name for names in OWN_WALKERS.values() for name in names}
    assert {path.relative_to(PACKAGE).as_posix() for path in paths} == listed_files, (
        "Use `objects`, `references` or `rewritten`, and remove converted files from the lists."
    )
