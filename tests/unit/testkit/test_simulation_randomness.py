"""A story's random values must not depend on which modules and queries earlier stories have left in the process."""

import os
import random
import sys
from contextlib import ExitStack
from unittest.mock import patch

import sqlalchemy as sa

from consilium.testkit.simulation.randomness import seeded_randomness

MODULE_NAME = "draws_when_loaded"


def values_after(work):
    with ExitStack() as stack:
        stack.callback(random.setstate, random.getstate())
        random.seed("story")
        for owner, name, replacement in seeded_randomness("story"):
            stack.enter_context(patch.object(owner, name, replacement))
        work()
        return os.urandom(16), random.random()


def test_the_first_import_of_a_module_does_not_change_a_storys_random_values(tmp_path, monkeypatch):
    (tmp_path / f"{MODULE_NAME}.py").write_text("import os, random\nos.urandom(16)\nrandom.random()\n")
    monkeypatch.syspath_prepend(tmp_path)
    try:
        assert values_after(lambda: __import__(MODULE_NAME)) == values_after(lambda: None)
    finally:
        sys.modules.pop(MODULE_NAME, None)


def test_building_a_query_with_an_alias_does_not_change_a_storys_random_values():
    assert values_after(sa.table("devices").alias) == values_after(lambda: None)
