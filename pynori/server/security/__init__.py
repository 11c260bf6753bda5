"""The audit log, the master key and the certificate of a node."""
