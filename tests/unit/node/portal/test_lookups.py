"""A database that hangs delays no urgent lookup, and loses no entry."""

import threading
from types import SimpleNamespace

import pytest

from consilium.node.portal.lookups import LookupLog

pytestmark = pytest.mark.integration


async def test_an_urgent_lookup_returns_while_its_entry_is_still_being_stored():
    has_recovered, saved = threading.Event(), []

    def save(entries):
        has_recovered.wait(60)
        saved.extend(entries)

    log = LookupLog(save)
    lookup = SimpleNamespace(time_ms=0, is_automated=False, reader="lee", is_refused=False)
    for patient in (b"ada", b"ben"):
        await log.add([patient], lookup, is_urgent=True)
    assert saved == []
    has_recovered.set()
    await log.flush()
    assert saved == [(b"ada", lookup), (b"ben", lookup)]
