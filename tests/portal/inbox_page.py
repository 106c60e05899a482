"""Steps on the inbox's page."""

from playwright.async_api import Page, expect

SETTLED = "() => new Promise((resolve) => setTimeout(resolve, 410))"
"""The page refuses to acknowledge an item that has only just appeared."""


async def acknowledge_selected(page: Page, text: str) -> None:
    """Acknowledge the selected item, which must show this text, and wait until it has left the list."""
    await expect(page.locator(".item-content")).to_contain_text(text)
    await page.evaluate(SETTLED)
    await page.get_by_role("button", name="Acknowledge and next").click()
    await expect(page.locator(".item-row", has_text=text)).to_have_count(0)
