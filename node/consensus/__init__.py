"""The host side of consensus, which connects the state machine to the network, the mempool and the disk."""
