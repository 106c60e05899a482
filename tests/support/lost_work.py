"""Let the node's comparison run on an in-memory network, as it does after a restore."""

from consilium.config.unconfirmed_periods import UnconfirmedPeriod
from consilium.node.backup import losses


def compare(care, database, institution, since_ms=0):
    """Record what the database lacks of the institution's operations since a time, and return the report's items."""
    chain = care.node.executor.store
    period = UnconfirmedPeriod(since_ms, chain.tip.time_ms)
    losses.examine(database, chain, chain.state, institution, period)
    return remaining(care, database)


def remaining(care, database):
    """Return the items that `consilium backup missing` lists."""
    return losses.list_losses(database, care.node.executor.store.state)["losses"]
