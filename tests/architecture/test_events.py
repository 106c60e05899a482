"""Product code reads events through `client/events.py`, so that no second cursor can skip an uncertified event."""

import re

from tests.architecture.rules import PACKAGE, files_matching, source_of

DIRECT_READ = re.compile(r"\b_?(?:rpc|client)\.(?:subscribe|events)\(|\bcertified_events_of\(")
ALLOWED = {
    "client/events.py": "It implements the cursor.",
    "client/operations/network/history.py": "It defines the released name `certified_events_of`.",
    "client/rpc/batching.py": "It passes its callers' requests on, and stores no position.",
    "gateway/shared/charts/watcher.py": "A revocation closes charts without waiting for the next block.",
    "gateway/shared/charts/listing.py": "It reads one certified block's anchors, and stores no position.",
    "applications/accounts/client/queries.py": "A binary search reads single events.",
    "applications/accounts/client/statements.py": "It reads the time of the oldest event.",
    "applications/prescription/client/queries.py": "Each move of a token has another subject.",
    "applications/prescription/client/suspensions.py": "A binary search reads single events.",
    "applications/trials/client/recruiting.py": "A binary search reads single events, and no position is stored.",
    "applications/vaccination/client.py": "It lists one certificate's events and stores no position.",
    "gateway/workflows/oversight/event_scan.py": "It reads a period for one response, and stores no position.",
    "gateway/workflows/oversight/explorer.py": "It displays one page of events.",
    "gateway/workflows/oversight/feed.py": "A binary search reads single events.",
}


def test_only_the_listed_modules_read_events_directly():
    """If this fails for a new module, use `EventCursor`, or `events_of` if the module stores no position."""
    found = {
        path.relative_to(PACKAGE).as_posix()
        for path in files_matching("events|subscribe")
        if DIRECT_READ.search(source_of(path))
    }
    assert found == ALLOWED.keys()
