"""Commands that grant and revoke access, and that show the access log."""
