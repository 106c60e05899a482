"""Map X12 transactions to the claims workflows, and their results back to X12. `formats/x12` has the syntax."""
