"""Who may enter, and what others cannot read: certificates, TLS, keys and encrypted files."""
