"""A person's accounts are found by following links, also in a cycle and past an account that does not open."""

from consilium.client.linking.person import ACCOUNTS_MAX, Person, accounts_of


async def test_each_account_is_opened_once_and_an_unreadable_one_is_reported():
    links, opened = {b"a": [b"b", b"b"], b"b": [b"a", b"c", b"d"], b"d": [b"a"]}, []

    async def links_in(account):
        opened.append(account)
        return links.get(account)

    assert await accounts_of(b"a", links_in) == Person((b"a", b"b", b"c", b"d"), (b"c",))
    assert opened == [b"a", b"b", b"c", b"d"]


async def test_an_endless_chain_of_links_is_cut_off():
    async def links_in(account):
        return [account + b"+"]

    person = await accounts_of(b"a", links_in)
    assert (len(person.accounts), person.unreached) == (ACCOUNTS_MAX + 1, person.accounts[-1:])
