"""The suite of `scripts/faults`: inject infrastructure faults into one of four nodes, and check its error messages."""
