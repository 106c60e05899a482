"""Insurance claims that stay private and cannot be billed twice."""
