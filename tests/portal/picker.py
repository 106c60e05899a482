"""Choose a patient in the portal's patient picker."""

from playwright.async_api import Locator, Page


async def pick_patient(container: Page | Locator, text: str, name: str) -> None:
    """Search for a text in the first open picker, and pick the match that has this name."""
    search_box = container.locator("cs-patient-picker input[type=search]").first
    await search_box.fill(text)
    await search_box.press("Enter")
    await container.locator(".patient-matches").get_by_role("button", name=name).click()
