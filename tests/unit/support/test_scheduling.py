"""Each worker starts with long tests, and no test is lost or repeated."""

from typing import NamedTuple

from hypothesis import given, strategies as st

from tests.support.running.scheduling import deal_out


class Sample(NamedTuple):
    name: str
    path: str
    is_long: bool


def is_long(test):
    return test.is_long


def test_each_share_begins_with_the_long_tests_of_whole_files():
    tests = [
        Sample(name, name[0], name.isupper())
        for name in ["A1", "A2", "B1", "C1", "d1", "d2", "e1", "e2", "f1"]
    ]
    assert [test.name for test in deal_out(tests, 3, is_long)] == [
        "A1",
        "A2",
        "d1",
        "B1",
        "d2",
        "e1",
        "C1",
        "e2",
        "f1",
    ]


@given(st.lists(st.tuples(st.sampled_from("abc"), st.booleans()), max_size=20), st.integers(1, 8))
def test_every_test_appears_once(properties, worker_count):
    tests = [Sample(str(index), *test_properties) for index, test_properties in enumerate(properties)]
    assert sorted(deal_out(tests, worker_count, is_long)) == sorted(tests)
