"""Who asks the same again and again is a machine; people open charts."""

from __future__ import annotations

import pytest

from consilium.gateway.charts import polling
from consilium.gateway.charts.polling import POLLED_MIN, QUESTION, PollingDetector
from consilium.ledger.errors import Refused


def opens(polls: PollingDetector[str], question: str) -> bool:
    QUESTION.set(question)
    try:
        polls.require_hand("ada")
    except Refused:
        return False
    polls.note("ada")
    return True


def asked(polls: PollingDetector[str], question: str, times: int) -> None:
    QUESTION.set(question)
    for _ in range(times):
        polls.note("ada")


def test_what_was_polled_opens_no_chart_that_ended_and_all_else_does() -> None:
    polls: PollingDetector[str] = PollingDetector()
    assert opens(polls, "results")
    asked(polls, "results", POLLED_MIN)
    asked(polls, "letters", POLLED_MIN - 1)
    asked(polls, "", 100)
    polls.ended("ada")
    assert not opens(polls, "results")
    assert not opens(polls, "results")
    assert opens(polls, "letters")
    # the chart is open again, for everybody
    polls.ended("ada")
    assert opens(polls, "results")
    asked(polls, "", 100)
    polls.ended("ada")
    assert opens(polls, "")


def test_a_chart_that_was_closed_for_another_reason_is_opened_by_anybody() -> None:
    polls: PollingDetector[str] = PollingDetector()
    asked(polls, "results", 100)
    polls.forget("ada")
    assert opens(polls, "results")


def test_only_so_much_is_remembered(monkeypatch) -> None:
    monkeypatch.setattr(polling, "ENDED_MAX", 3)
    polls: PollingDetector[int] = PollingDetector()
    QUESTION.set("results")
    for chart in range(10):
        for _ in range(POLLED_MIN):
            polls.note(chart)
        polls.ended(chart)
    polls.require_hand(0)
    with pytest.raises(Refused):
        polls.require_hand(9)
