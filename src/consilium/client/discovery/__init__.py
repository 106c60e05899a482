"""The protocol with which providers find a patient at each other, and carry her choice (docs/adr/0247)."""
