"""A long comparison of the native verifier with libsodium, from a fresh seed."""

import secrets

import pytest

from tests.support.compiled_path import needs_compiled
from tests.support.signature_cases import fuzz

pytestmark = [pytest.mark.soak, pytest.mark.timeout(3600)]


@needs_compiled
def test_a_million_random_cases_get_the_verdict_of_libsodium() -> None:
    seed = secrets.randbelow(1_000_000_000)
    print(f"To replay this run, call tests.support.signature_cases.fuzz({seed}, 2000).")
    assert fuzz(seed, rounds=2000).total() == 1_000_000
