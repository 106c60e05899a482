"""The PBFT consensus state machine. It is pure: it takes inputs, returns effects, and performs no I/O."""
