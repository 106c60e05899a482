"""The HTTP routes behind the staff portal's pages for billing clerks and claims reviewers."""
