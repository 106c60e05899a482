"""Check that a clinician's banner stays on a laptop's screen."""

from playwright.async_api import expect

from tests.portal.visitor import Visitor


async def check_banner(visitor: Visitor, name: str, *alerts: str) -> None:
    """Check that the name, the alerts and the next visit remain visible at the end of the page."""
    page = visitor.page
    await page.set_viewport_size({"width": 1440, "height": 900})
    await page.locator(".chart-appointment").first.wait_for()
    await visitor.loaded()
    await visitor.take_picture(name)
    await page.evaluate("scrollTo(0, document.body.scrollHeight)")
    texts = [page.locator(".alerts").get_by_text(alert) for alert in alerts]
    for element in (page.locator(".patient-banner h2"), page.locator(".chart-appointment").first, *texts):
        await expect(element).to_be_in_viewport(ratio=1)
