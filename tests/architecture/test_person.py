"""Only `database.people` decides which accounts belong to a person."""

import re

from tests.support.suites import PROJECT

DIRECT_LOOKUP = re.compile(
    r"staff_merges\.(patient_of|patients_among|are_merged|other_accounts)\(|account_links\.(among|LINKS)\b"
    r"|\.(merged_accounts|joined_accounts|merged_patients)\("
)
EXCEPTIONS = {
    "database/people.py": "It owns the question.",
    "database/staff_merges.py": "It stores the merges.",
    "gateway/shared/gate/gate.py": "It resolves retired record numbers, which a link never shares.",
    "gateway/shared/gate/ledger_limits.py": "It reads the merges for the gate.",
    "gateway/protocols/ihe/directory.py": "The IHE profiles describe each merge and its retired record numbers.",
    "gateway/workflows/review/merge_service.py": "It makes and undoes merges.",
    "ingest/matching/duplicates.py": "It proposes merges.",
    "ingest/matching/journal.py": "It matches record numbers, which a link never shares.",
    "services/patient_data/service.py": "It tells a patient when staff merged her account.",
}
SINGLE_ACCOUNT_READERS = {
    "prescription/routes/order_details.py": "It reads only the Patient.",
    "prescription/routes/ordering.py": "It reads each merged account, so that a refill can end its earlier order.",
    "vaccination/routes/cards.py": "It reads each merged account, because a card names its account's Patient.",
    "vaccination/workflows/charts.py": "It reads each merged account, and stores a dose under its own account.",
}


def test_only_the_owner_reads_the_stores_of_merges_and_links():
    readers = {
        path.relative_to(root).as_posix()
        for root in (PROJECT / "src/consilium", PROJECT / "node")
        for path in root.rglob("*.py")
        if "tests" not in path.relative_to(root).parts and DIRECT_LOOKUP.search(path.read_text())
    }
    assert readers == EXCEPTIONS.keys(), "Ask `People`, `gate.person` or `context.person` instead."


def test_an_application_reads_a_single_account_only_for_a_stated_reason():
    root = PROJECT / "src/consilium/applications"
    readers = {
        path.relative_to(root).as_posix()
        for path in root.rglob("*.py")
        if "tests" not in path.relative_to(root).parts and "context.chart(" in path.read_text()
    }
    assert readers == SINGLE_ACCOUNT_READERS.keys(), "Ask `context.person_chart` instead."
