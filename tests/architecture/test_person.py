"""Only `database.people` decides which accounts belong to a person."""

import re

from tests.support.suites import PROJECT

DIRECT_LOOKUP = re.compile(
    r"staff_merges\.(patient_of|patients_among|are_merged)\(|account_links\.(among|LINKS)\b"
    r"|\.(merged_accounts|joined_accounts)\("
)
EXCEPTIONS = {
    "database/people.py": "It owns the question.",
    "database/staff_merges.py": "It stores the merges.",
    "gateway/gate/ledger_limits.py": "The IHE profiles describe each merge and its retired record numbers.",
    "gateway/review/merge_service.py": "It makes and undoes merges.",
    "ingest/matching/duplicates.py": "It proposes merges.",
    "ingest/matching/journal.py": "It matches record numbers, which a link never shares.",
}


def test_only_the_owner_reads_the_stores_of_merges_and_links():
    readers = {
        path.relative_to(root).as_posix()
        for root in (PROJECT / "src/consilium", PROJECT / "node")
        for path in root.rglob("*.py")
        if "tests" not in path.relative_to(root).parts and DIRECT_LOOKUP.search(path.read_text())
    }
    assert readers == EXCEPTIONS.keys(), "Ask `People`, `gate.person` or `context.person` instead."
