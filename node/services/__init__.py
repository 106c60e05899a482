"""Off-chain services that a node offers to clients and to other institutions."""
