"""The deterministic core: transactions, blocks, proofs and state. It uses no clock, randomness or I/O."""
