"""The contracts for erasure, legal holds and attestations of destruction."""
