"""Break one rule of the exchange between providers, replay a story, and print the violation.

Usage: `python -m tests.simulation.exchange_faults FAULT`. The simulator needs a process of its own.
"""

import json
import sys
from pathlib import Path
from unittest.mock import patch

from consilium.client.discovery import permissions
from consilium.testkit.simulation.actions import exchange
from consilium.testkit.simulation.runner import run_story

STORIES = Path(__file__).with_name("stories")
UNDONE_LINK = "a_third_hospital_does_not_restore_an_undone_link"
REFUSAL = "a_refusal_outlasts_an_outage_a_restore_and_an_erasure"


def steps_of(story):
    return json.loads((STORIES / f"{story}.json").read_text())["steps"]


def link_twins():
    """Let the matching see one person in both twins, whom two hospitals have admitted."""
    vote, mirela_at_north, _, twin_at_south, *_ = steps_of(UNDONE_LINK)
    message = exchange.Admit._message

    def message_as_mirela(action, world, allergy):
        return message(action, world, allergy).replace(b"^Marela", b"^Mirela").replace(b"-1011", b"-1010")

    return patch.object(exchange.Admit, "_message", message_as_mirela), [vote, mirela_at_north, twin_at_south]


def forget_undone_links():
    return patch("consilium.database.exchange.matches.conflicts", return_value=False), steps_of(UNDONE_LINK)


def keep_refusals_local():
    wanted_copy = permissions.wanted_copy

    def copy_only_agreements(*arguments):
        choice = wanted_copy(*arguments)
        return choice if choice and choice.decision == "agreed" else None

    return patch.object(permissions, "wanted_copy", copy_only_agreements), steps_of(REFUSAL)


FAULTS = {"twin": link_twins, "undone": forget_undone_links, "refusal": keep_refusals_local}

if __name__ == "__main__":
    fault, steps = FAULTS[sys.argv[1]]()
    with fault, patch.object(exchange, "SETTLE_PAUSES_S", (4, 5, 10, 20)):
        outcome = run_story(1, steps)
    print(json.dumps([outcome.invariant, outcome.detail]))
