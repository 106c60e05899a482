"""The demo's roles: their data, which is seeded in the background, and the page that logs in as any of them."""
