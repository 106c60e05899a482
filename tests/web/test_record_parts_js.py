"""The browser finds the parts that the shared vectors name, and has the SDK's table of actions."""

import json

import pytest

from consilium.client.operations.charts.family import PARTS_BY_ACTION
from tests.support.record_parts import CASES


@pytest.fixture(scope="module")
def answer(run_node, web_packages):
    return json.loads(run_node("record_parts.ts", given=json.dumps(CASES)))


@pytest.mark.parametrize("name", CASES)
def test_each_action_takes_the_parts_that_the_vector_names(answer, name):
    assert answer["outcomes"][name] == CASES[name]["expected"]


def test_the_table_is_the_same_in_both_languages(answer):
    assert answer["table"] == {action: rules._asdict() for action, rules in PARTS_BY_ACTION.items()}
