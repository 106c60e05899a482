from __future__ import annotations

import re

import pytest

from consilium.runtime.logging.console import SENTENCES, console_renderer
from tests.architecture.rules import product_files

KEY = "ab" * 32


def line(colours: bool = False, **event: object) -> str:
    """Without the time."""
    return console_renderer(colours=colours)(None, "", dict(event)).partition("  ")[2]


def test_the_waiting_message_names_the_unreachable_validators() -> None:
    said = line(event="node.waiting", level="warning", whom="b, c and d", reachable=1, validators=4, needed=3)
    assert said == "waiting for b, c and d: 1 of 4 validators reachable, 3 are needed"


def test_known_peers_are_logged_by_name() -> None:
    away = {"event": "p2p.dial_failed", "peer": KEY, "address": "a:1", "error": "timeout"}
    assert line(**away, peer_name="St. Anna") == "St. Anna is unreachable: timeout (a:1)"
    assert line(**away) == "node abababababab… is unreachable: timeout (a:1)"


def test_an_event_without_a_usable_message_template_shows_its_fields() -> None:
    assert line(event="chain.pruned", level="info", heights=7, peer=KEY) == (
        "chain.pruned  heights=7  peer=abababababab…"
    )
    assert line(event="node.waiting", reachable=1) == "node.waiting  reachable=1"


def test_escape_sequences_in_logged_values_are_removed() -> None:
    assert "\x1b" not in line(event="p2p.dial_failed", peer=KEY, address="a:1", error="\x1b[2J\x07")
    assert line(colours=True, event="x", level="error") == "\x1b[31merror: x\x1b[0m"


def test_a_traceback_is_printed_below_the_log_line() -> None:
    assert line(event="x", exception="Traceback\n  ZeroDivisionError").splitlines()[1:] == [
        "Traceback",
        "  ZeroDivisionError",
    ]


@pytest.mark.parametrize("event", SENTENCES)
def test_every_message_template_belongs_to_a_logged_event(event: str) -> None:
    found = [path for path in product_files("config", "node", "p2p", "runtime") if path.name != "console.py"]
    assert any(re.search(rf'"{re.escape(event)}"', path.read_text("utf-8")) for path in found)
