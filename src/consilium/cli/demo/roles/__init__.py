"""The roles that a visitor can try in the demo, such as doctor or pharmacist.

This package creates their data in the background and serves the page that logs in as any of them.
"""
