"""Fixtures and sample data that `test_facts.py` shares with other test modules."""

from __future__ import annotations

import json
from collections.abc import Callable
from pathlib import Path
from typing import Any

import msgspec

from consilium.applications.register.model import facts
from consilium.applications.register.model.facts import RecordedRegistration
from consilium.applications.register.tests.samples import published


def in_a_browser(run_node: Callable[..., str], said: list[list[RecordedRegistration]]) -> list[Any]:
    script = str(Path(__file__).with_name("facts.mjs"))
    found: list[Any] = json.loads(run_node(script, given=json.dumps(list(map(published, said)))))
    return found


def told(said: list[RecordedRegistration]) -> Any:
    return json.loads(msgspec.json.encode(facts.facts(said)))
