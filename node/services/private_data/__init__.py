"""Sealed letters: what a node keeps off the chain for things in state, and gives to those whom they name."""
