"""A network begins: cards of its founders, the terms they agree on, and the genesis file."""
