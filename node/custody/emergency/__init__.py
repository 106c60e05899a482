"""Emergencies as a node sees them: overdue reviews, and summaries that open without a quorum."""
