"""The contracts that re-share compartment keys, and the rules that choose their new custodians."""
