"""Who asks the same again and again is a machine; people open charts."""

from __future__ import annotations

import pytest

from consilium.gateway.shared.charts import polling
from consilium.gateway.shared.charts.polling import POLLED_MIN, REQUEST_KEY, PollingDetector
from consilium.ledger.errors import Refused


def opens(polls: PollingDetector[str], question: str) -> bool:
    REQUEST_KEY.set(question)
    try:
        polls.reject_polling("ada")
    except Refused:
        return False
    polls.count_request("ada")
    return True


def asked(polls: PollingDetector[str], question: str, times: int) -> None:
    REQUEST_KEY.set(question)
    for _ in range(times):
        polls.count_request("ada")


def test_a_polled_request_cannot_reopen_an_expired_chart_but_other_requests_can() -> None:
    polls: PollingDetector[str] = PollingDetector()
    assert opens(polls, "results")
    asked(polls, "results", POLLED_MIN)
    asked(polls, "letters", POLLED_MIN - 1)
    asked(polls, "", 100)
    polls.record_expiry("ada")
    assert not opens(polls, "results")
    assert not opens(polls, "results")
    assert opens(polls, "letters")
    # the chart is open again, for everybody
    polls.record_expiry("ada")
    assert opens(polls, "results")
    asked(polls, "", 100)
    polls.record_expiry("ada")
    assert opens(polls, "")


def test_any_request_can_reopen_a_chart_that_was_evicted_before_it_expired() -> None:
    polls: PollingDetector[str] = PollingDetector()
    asked(polls, "results", 100)
    polls.forget("ada")
    assert opens(polls, "results")


def test_the_number_of_remembered_expired_charts_is_limited(monkeypatch) -> None:
    monkeypatch.setattr(polling, "ENDED_MAX", 3)
    polls: PollingDetector[int] = PollingDetector()
    REQUEST_KEY.set("results")
    for chart in range(10):
        for _ in range(POLLED_MIN):
            polls.count_request(chart)
        polls.record_expiry(chart)
    polls.reject_polling(0)
    with pytest.raises(Refused):
        polls.reject_polling(9)
