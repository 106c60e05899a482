"""Ways to submit transactions: in batches, atomically, as a dry run, or through an outbox."""

from consilium.client.transactions.outbox import Outbox, OutboxStore

__all__ = ["Outbox", "OutboxStore"]
