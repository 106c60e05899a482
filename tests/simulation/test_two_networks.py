"""An insurer gets the same answers from two networks that differ only in three visits to an addiction clinic."""

import json
import subprocess
import sys
from functools import cache

import pytest

from consilium.node.portal.listener import Host, portal_methods, private_methods
from consilium.node.portal.remote_members import member_methods
from consilium.runtime.clock import NodeClock
from tests.simulation import insurer_probes, two_networks
from tests.support.suites import PROJECT


def runs_networks(test):
    tier_marks = (pytest.mark.integration, pytest.mark.extended)
    for mark in (*tier_marks, pytest.mark.timeout(1_200), pytest.mark.xdist_group("two networks")):
        test = mark(test)
    return test


@cache
def results_of(mode):
    command = [sys.executable, "-m", two_networks.__name__, mode]
    return json.loads(subprocess.run(command, cwd=PROJECT, stdout=subprocess.PIPE, check=True).stdout)


def test_every_method_that_needs_no_bearer_token_is_covered():
    listener_methods = portal_methods(NodeClock(lambda: 0), Host(None, dict))
    methods = [*listener_methods.values(), *private_methods(listener_methods).values()]
    methods += member_methods(NodeClock(lambda: 0), dict, None).values()
    assert {
        method.name for method in methods if not method.privileged
    } - insurer_probes.COVERED_METHODS == set()


@runs_networks
def test_the_insurer_cannot_tell_the_networks_apart():
    without_visits, with_visits = (dict(results_of(mode)) for mode in ("stay-home", "visit"))
    assert (without_visits["errors"], with_visits["errors"]) == (None, None)
    assert with_visits.pop("control") > without_visits.pop("control")  # North's operator does see the visit.
    assert with_visits.keys() == without_visits.keys()
    assert {
        question: (answer, with_visits[question])
        for question, answer in without_visits.items()
        if answer != with_visits[question]
    } == {}
    assert [question for question, answer in with_visits.items() if answer == "rpc.invalid_params"] == []


@runs_networks
def test_an_aimed_state_proof_does_not_list_the_treatment():
    assert results_of("visit")["aimed proof"] is False


@runs_networks
@pytest.mark.parametrize(
    "name",
    [*(check.__name__ for check in (*two_networks.DISCOVERY_CHECKS, *two_networks.CARE_CHECKS)), "errors"],
)
def test_care_works_while_every_node_requires_its_token(name):
    assert results_of("care")[name] is None, results_of("care")[name]
