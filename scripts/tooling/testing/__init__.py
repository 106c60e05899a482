"""Run the tiers of tests for `scripts/test`, and the mutation tests for `scripts/mutants`."""
