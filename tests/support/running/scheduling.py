"""Order tests so that xdist's work stealing does not leave the long ones for the end.

xdist cuts the list into one consecutive share for each worker, and an idle worker steals from the end of another's
share. If all long tests were in the first share, the run would end with a few of them and an idle core.
"""

from __future__ import annotations

from itertools import groupby


def deal_out(tests, worker_count, is_long):
    """Return the tests in an order in which each worker's share begins with some of the long ones.

    Consecutive long tests of one file stay together, because they may share a fixture.
    """
    shares = [[] for _ in range(worker_count)]
    for _, file_tests in groupby(filter(is_long, tests), key=lambda test: test.path):
        min(shares, key=len).extend(file_tests)
    short_tests = [test for test in tests if not is_long(test)]
    ordered_tests = []
    for index, long_tests in enumerate(shares):
        share_size = (len(tests) - len(ordered_tests)) // (worker_count - index)
        short_count = max(0, share_size - len(long_tests))
        ordered_tests += long_tests + short_tests[:short_count]
        del short_tests[:short_count]
    return ordered_tests
