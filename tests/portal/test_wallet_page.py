"""A patient logs in, and finds the wallet again: by passphrase, by passkey, from a file and from words."""

from __future__ import annotations

from typing import Any

import pytest

from consilium.client.wallet import Wallet, recovery_words
from consilium.ledger.genesis import genesis_to_json
from tests.portal.visitor import PASSPHRASE, Visitor
from tests.unit.node.fake_node import GENESIS

pytestmark = [pytest.mark.cluster, pytest.mark.timeout(300), pytest.mark.extended]

WRONG = "another sentence of words"
MOVED = """
(genesis) => new Promise((done) => {
  indexedDB.open("consilium").onsuccess = ({ target: { result } }) => {
    const wallets = result.transaction("wallets", "readwrite").objectStore("wallets");
    wallets.getAll().onsuccess = ({ target: { result: [kept] } }) => {
      wallets.put({ ...kept, genesis }).onsuccess = done;
    };
  };
})
"""
"""As if the browser's wallet had been made on the network of a genesis."""


async def test_a_wallet_is_restored_from_recovery_words_and_exported_in_the_browser(
    one_node: Any, visitor: Visitor
) -> None:
    page = visitor.page
    ada = one_node.patient.wallet
    await visitor.go(one_node)
    await visitor.look("welcome")

    await page.get_by_role("button", name="I have my 24 words").click()
    await page.get_by_label("Your 24 words").fill("words " * 24)
    await page.get_by_label("What is your name?").fill("Ada")
    await page.get_by_label("Choose a passphrase").fill(PASSPHRASE)
    await page.get_by_role("button", name="Open").click()
    await page.get_by_text("These are not the 24 words").wait_for()
    await page.get_by_role("button", name="Back").click()
    await page.get_by_role("button", name="I have a wallet file").click()
    await page.get_by_label("Wallet file").set_input_files(__file__)
    await page.get_by_label("Its passphrase").fill(PASSPHRASE)
    await page.get_by_role("button", name="Open").click()
    await page.get_by_text("This is not a wallet file").wait_for()

    await visitor.log_in(one_node, ada, "wallet")
    await visitor.look("wallet")

    await page.reload()
    await page.get_by_label("Passphrase").fill(WRONG)
    await page.get_by_role("button", name="Unlock").click()
    await page.get_by_text("This is not the passphrase").wait_for()
    await visitor.look("unlock")
    await page.get_by_label("Passphrase").fill(PASSPHRASE)
    await page.keyboard.press("Enter")
    await visitor.loaded()

    # The device has a passkey, which a virtual authenticator stands for.
    devtools = await page.context.new_cdp_session(page)
    await devtools.send("WebAuthn.enable")
    options = {
        "protocol": "ctap2",
        "ctap2Version": "ctap2_1",
        "transport": "internal",
        "hasResidentKey": True,
        "hasUserVerification": True,
        "isUserVerified": True,
        "hasPrf": True,
    }
    await devtools.send("WebAuthn.addVirtualAuthenticator", {"options": options})
    await page.get_by_role("button", name="Unlock with a passkey").click()
    await page.get_by_text("Your passkey unlocks it").wait_for()
    await page.get_by_role("button", name="Lock", exact=True).click()
    await page.get_by_role("button", name="Use my passkey").click()
    await visitor.loaded()

    await page.get_by_role("button", name="Save a copy as a file").click()
    await page.get_by_label("Choose a passphrase").fill(WRONG)
    async with page.expect_download() as saving:
        await page.get_by_role("button", name="Save the file").click()
    copy = Wallet.opened((await (await saving.value).path()).read_bytes(), WRONG)
    assert (copy.identity, copy.compartments) == (ada.identity, ada.compartments)

    await page.get_by_role("button", name="Show my 24 words").click()
    assert (await page.locator("ol.words").inner_text()).split() == recovery_words.words_of(ada).split()

    await page.get_by_role("button", name="Forget it on this device").click()
    await visitor.look("forget")
    await page.get_by_label("I have a copy").check()
    await page.get_by_role("button", name="Forget it", exact=True).click()
    await page.get_by_role("heading", name="Your health records, in your hands").wait_for()


async def test_a_wallet_from_another_network_cannot_be_unlocked(one_node: Any, visitor: Visitor) -> None:
    page = visitor.page
    await visitor.log_in(one_node, one_node.patient.wallet, "wallet")
    await page.evaluate(MOVED, genesis_to_json(GENESIS).decode())
    await page.reload()
    await page.get_by_label("Passphrase").fill(PASSPHRASE)
    await page.get_by_role("button", name="Unlock").click()
    await page.get_by_text("Your wallet belongs to another network").wait_for()
