"""The workflows with which the gateway and the commands certify doses, revoke them and issue health cards."""
