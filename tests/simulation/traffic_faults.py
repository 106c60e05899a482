"""Remove the bounds on forwarded freshness responses, replay a story, and print the broken invariant.

Usage: `python -m tests.simulation.traffic_faults`. The simulator needs a process of its own.
"""

import json
from pathlib import Path
from unittest.mock import patch

from consilium.testkit.simulation.runner import run_story
from tests.simulation.traffic import UnboundedFreshness

STORY = Path(__file__).with_name("stories") / "five_nodes_are_quiet_after_a_partition.json"

if __name__ == "__main__":
    with patch("consilium.node.app.kernel.Freshness", UnboundedFreshness):
        outcome = run_story(1, json.loads(STORY.read_text())["steps"])
    print(json.dumps([outcome.invariant, outcome.detail]))
