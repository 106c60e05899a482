"""Commands that create and govern a network, publish documents and verify receipts."""
