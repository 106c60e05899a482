"""The node process: consensus driver, mempool, synchronisation, stores, custody, services and RPC."""
