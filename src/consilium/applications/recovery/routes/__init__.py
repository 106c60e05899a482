"""The reception desk: the gateway routes with which staff enrol patients, appoint guardians and start recoveries."""
