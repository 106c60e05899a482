"""A minute's share is used up, fills again evenly, and is each key's own."""

from __future__ import annotations

from itertools import count

import pytest

from consilium.node.services.relay import allowance
from consilium.node.services.relay.allowance import Allowance, Later

ONE, OTHER = b"one", b"other"


def test_a_share_fills_again_while_time_passes() -> None:
    now = [0.0]
    of_ten = Allowance(10, lambda: now[0])
    of_ten.take(ONE, 8)
    with pytest.raises(Later, match="again in 6 s") as refused:
        of_ten.take(ONE, 3)
    assert refused.value.retry_after_ms == 6_001
    of_ten.take(OTHER, 10)
    now[0] += refused.value.retry_after_ms / 1000
    of_ten.take(ONE, 3)
    with pytest.raises(Later):
        of_ten.take(ONE, 1)
    now[0] += 3_600
    of_ten.take(ONE, 10)  # never more than a minute's
    with pytest.raises(Later):
        of_ten.take(ONE, 1)


def test_who_was_silent_for_longest_is_forgotten(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(allowance, "KEYS_MAX", 3)
    numbers = count()
    of_one = Allowance(1, lambda: next(numbers) / 1000)
    for number in range(20):
        of_one.take(bytes([number]), 1)
    assert len(of_one._left) == 3
