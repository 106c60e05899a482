"""The mempool: verifying and admitting transactions, batching them, and packing batches into blocks."""
