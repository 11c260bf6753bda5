"""Certificates, TLS and keys. Most modules need the extra `security`, so others import them at first use."""
