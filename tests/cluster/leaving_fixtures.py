"""Fixtures and sample data that `test_leaving.py` shares with other test modules."""

LEAVE, REMOVE, FINISH = "Leave the network", "Remove a member", "Finish a repair"
