"""Words stand for something until their time is over, and there are never too many."""

from __future__ import annotations

import pytest

from consilium.gateway.shared.state.expiring_map import ExpiringMap
from consilium.ledger.errors import Refused


def test_an_entry_is_gone_after_it_is_taken_or_expires(database) -> None:
    now = [0]
    words = ExpiringMap(database, "codes", str, 2, lambda: now[0])
    words.add("a", "Ada", 10)
    words.add("b", "Ben", 20)
    with pytest.raises(Refused, match="at most 2 codes"):
        words.add("c", "Cy", 20)
    now[0] = 10
    assert [words.find(one) for one in "abc"] == [None, "Ben", None]
    words.add("c", "Cy", 20)
    words.replace("c", "Cyd")
    assert [words.take("c"), words.take("c")] == ["Cyd", None]
    assert words.find("c") is None
