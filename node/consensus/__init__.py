"""Consensus performed: votes, batches and blocks, from the network to the disk and back."""
