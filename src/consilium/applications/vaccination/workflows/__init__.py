"""What the gateway and the commands do with the stored doses: certify them, revoke them and issue cards."""
