"""Formal models of consensus, and the tests that check them with Spin."""
