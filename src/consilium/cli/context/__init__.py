"""What commands share: the node that they address, custodians, wallets and display names."""
