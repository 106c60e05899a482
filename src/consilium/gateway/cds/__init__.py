"""Clinical decision support over the network's chart, as a CDS Hooks 2.0 service.

`formats.decision_support` has the rules. This package authenticates the caller, opens the chart, and records overrides.
"""
