"""Recovery from a lost quorum (docs/internals/consensus.md, "Recovery")."""
