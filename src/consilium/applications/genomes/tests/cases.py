"""The contract has no operations, so it has no golden cases and adds no state for the fuzzer."""

CASES = {}


def live(world):
    """Leave the world unchanged."""
