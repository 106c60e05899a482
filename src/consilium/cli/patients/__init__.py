"""Commands about a patient's account: discovery, linking, sharing and erasure."""
