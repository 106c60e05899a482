"""The parts of `scripts/deployment`, which runs four institutions on separate hosts."""
