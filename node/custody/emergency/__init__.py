"""Emergency access on a node: overdue break-glass reviews, and summaries that can be opened without a quorum."""
