"""The client library: RPC, wallets, encryption, transactions and a function for each ledger operation."""
