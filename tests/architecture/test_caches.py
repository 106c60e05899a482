"""Caches come from `runtime.cache`, and no other code evicts the oldest entry of a dictionary by hand."""

from __future__ import annotations

import re

import pytest

from tests.architecture.rules import PACKAGE, files_matching

EVICTION = (
    r"\.popitem\(last=False\)|\.move_to_end\(|(del [\w.]+\[|\.pop\(|_uncache\()next\(iter\("
    r"|islice\([\w.]+, max\(0, len\("
)

EXCEPTIONS = {
    "These are the kernel's queues and protocol limits, whose order must not depend on reads.": (
        "consensus/other_heights.py",
        "node/consensus/evidence_reporter.py",
        "node/consensus/freshness.py",
        "node/consensus/inbox.py",
        "node/mempool/pool.py",
        "node/sync/synchroniser.py",
    ),
    "The entries are a result that lists the most recent items in order. Nothing computes them again.": (
        "applications/agreements/client/queries.py",
        "gateway/protocols/connector/submission.py",
    ),
    "The entries are measurements in progress, which must stay in the order of their start.": (
        "node/rpc/latency.py",
    ),
    "An entry is the earlier state from which `save` computes a wallet's changes, so it cannot be computed again.": (
        "ingest/managed_accounts.py",
    ),
    "The fullest requester's chart is evicted first, and each eviction updates an index and the polling counts.": (
        "gateway/shared/charts/cache.py",
    ),
    "The parser reads this dictionary of eight segments for every field, so it needs a plain lookup.": (
        "ingest/readers/hl7v2/syntax/segments.py",
    ),
}


def _files_with(pattern: str) -> set[str]:
    return {path.relative_to(PACKAGE).as_posix() for path in files_matching(pattern)}


@pytest.mark.parametrize(
    "source",
    [
        "self._results.popitem(last=False)",
        "self._results.move_to_end(key)",
        "del self._results[next(iter(self._results))]",
        "results.pop(next(iter(results)))",
        "for key in list(islice(results, max(0, len(results) - RESULTS_MAX))):",
    ],
)
def test_the_check_recognises_an_eviction(source: str) -> None:
    assert re.search(EVICTION, source)


def test_only_the_listed_files_evict_by_hand() -> None:
    listed_files = {name for names in EXCEPTIONS.values() for name in names}
    assert _files_with(EVICTION) == listed_files, (
        "Use `runtime.cache`, and remove converted files from the lists."
    )


def test_only_one_module_imports_cachetools() -> None:
    assert _files_with(r"(from|import) cachetools\b") == {"runtime/cache.py"}
