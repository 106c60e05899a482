"""The gateway searches each followed account for its earlier links once."""

from consilium.database import account_links
from consilium.gateway.workflows.inbox import link_search


def test_an_account_counts_as_searched_only_after_its_search(database):
    database.prepare(account_links.SCHEMA)
    searched, other = b"s" * 16, b"o" * 16
    link_search.finish(database, searched)
    assert [link_search.is_finished(database, account) for account in (searched, other)] == [True, False]
